"""Plan the waves of a roll on a controller, because a cluster's pods would not fit into a response."""

import time
from collections.abc import Collection

from k8s_core.machine.clients.apiserver import Client
from k8s_core.machine.cluster.nodes import NODES, TRIES
from k8s_core.model.config.types import Instance
from k8s_core.model.nodes.cluster_state import ClusterState
from k8s_core.model.nodes.outlook import Outlook, of_cluster
from k8s_core.model.nodes.waves import WaveOrder


def outlook(api: Instance, order: WaveOrder, changed: Collection[str], asked: Collection[str] | None) -> Outlook:
    """Read the cluster, and return what a roll has to know before its next wave. If ``asked`` is None, plan all waves."""
    with Client(api, TRIES) as client:
        if asked is not None and not order["reads_pods"]:
            return of_cluster(ClusterState(client.items(NODES), (), (), (), time.time()), order, changed, asked)
        nodes, budgets, volumes = map(client.items, (NODES, "/apis/policy/v1/poddisruptionbudgets", "/api/v1/persistentvolumes"))
        pods = client.items("/api/v1/pods", "status.phase!=Succeeded,status.phase!=Failed")
        return of_cluster(ClusterState(nodes, budgets, volumes, pods, time.time()), order, changed, asked)
