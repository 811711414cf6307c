"""This module defines what a roll learns from the API before each wave."""

from collections.abc import Collection
from typing import TypedDict

from k8s_core.model.nodes import failing_pods, node_health, waves
from k8s_core.model.nodes.cluster_state import ClusterState
from k8s_core.model.nodes.failing_pods import FailingPods
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.nodes.waves import Forecast, WaveOrder


class Outlook(TypedDict):
    """Holds the Nodes, the waves that are left, and the pods that fail on the nodes that were changed."""

    nodes: dict[str, NodeObject]
    gone: list[str]  # the candidates, changed nodes and nodes that were asked for that have no Node
    forecast: Forecast
    failing: dict[str, FailingPods]


def of_cluster(
    cluster: ClusterState, order: WaveOrder, changed: Collection[str], asked: Collection[str] | None = None
) -> Outlook:
    """
    Return the outlook for a roll. If ``asked`` is None, it has all Nodes, waves and blockers.

    Otherwise its size does not grow with the cluster. It then has the next wave, the blockers that block, and the Nodes that
    are candidates, are asked for, are cordoned or fail a check.
    """
    nodes = {name: node.summary for name, node in cluster.nodes.items()}
    wanted = {*(candidate["name"] for candidate in order["candidates"]), *(asked or ())}
    return {
        "nodes": {name: node for name, node in nodes.items() if asked is None or name in wanted or _is_notable(node)},
        "gone": sorted({*wanted, *changed} - nodes.keys()),
        "forecast": waves.plan(cluster, order, only_next=asked is not None),
        "failing": failing_pods.find(cluster, changed),
    }


def _is_notable(node: NodeObject) -> bool:
    return bool(node["cordon"] or node_health.failures(node_health.of_object(node)))
