"""This module has what the master reads and changes in Kubernetes, through a controller's API server."""

import contextlib

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import FormulaError
from k8s_core.machine.cluster import (
    conditions,
    csr,
    dns_server,
    drain,
    migration,
    nodes,
    planning,
    policies,
    probes,
    review,
    test_pod,
    usage,
    workloads,
)
from k8s_core.machine.cluster import manifests as manifest_files
from k8s_core.model.config.types import Component
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.objects.outcome import Order, Reply
from k8s_core.model.runs.call import CallOptions
from k8s_core.model.runs.view import View
from k8s_core.system import calls, deployed, pillar, salt_minion
from k8s_core.system.calls import offer, offer_with
from k8s_core.system.loader import CALL


def run(function: str, options: CallOptions, view: View | None = None) -> dict[str, object]:
    """Internal. Call a function that this module offers to the master, with the configuration that ``view`` names."""
    with deployed.viewing(CALL, view):
        return calls.serve(CALL, globals(), function, options)


def _api() -> Component:
    """Return the API server by this run's configuration."""
    salt_minion.refresh(CALL)
    return pillar.api_server(CALL)


def _running() -> Component:
    """Return the API server as it is deployed, whichever configuration this run uses."""
    with deployed.viewing(CALL, None):
        return _api()


@offer
def listed(names: list[str] | None = None, kubelets: list[str] | None = None) -> dict[str, NodeObject]:
    """Return the named Nodes, or all. With ``kubelets``, they are probed too, and the API server tries to reach those."""
    api = _running()
    objects = nodes.listed(api, names)
    with contextlib.suppress(FormulaError):  # the Nodes are needed for a repair, even if no event can be read
        return objects if kubelets is None else probes.probed(api, objects, kubelets)
    return objects


@offer
def manifests(order: Order, ignore: list[str], digests: dict[str, str]) -> Reply:
    """Work on the files of ``objects`` for some seconds, and return the report of each."""
    api, config = _api(), pillar.valid(CALL)
    config["rollout"] = config["rollout"] | {"ignore": ignore}
    return manifest_files.work(CALL, api, config, order, digests)


# Nodes
mark = offer_with(_running, nodes.mark)
cordon = offer_with(_running, nodes.cordon)
uncordon = offer_with(_running, nodes.uncordon)
delete = offer_with(_running, nodes.delete)
start_times = offer_with(_running, nodes.start_times)
network_installers = offer_with(_running, nodes.network_installers)
stranded_claims = offer_with(_running, nodes.stranded)

# Drains and waves
outlook = offer_with(_running, planning.outlook)
debts_of = offer_with(_running, drain.debts_of)
begin_drain = offer_with(_running, drain.begin)
evict = offer_with(_running, drain.evict)
shortfalls = offer_with(_running, drain.shortfalls)
unreleased = offer_with(_running, nodes.unreleased)
displaced = offer_with(_running, workloads.displaced)
handler_users = offer_with(_running, workloads.handler_users)
delete_stale_pods = offer_with(_running, workloads.delete_stale)
unmet = offer_with(_running, conditions.unmet)

# The gate of a node
observe = offer_with(_running, test_pod.observe)
test_pod_error = offer_with(_running, test_pod.refusal)
delete_test_pods = offer_with(_running, test_pod.delete)
dns_service = offer_with(_running, probes.dns)
restricted = offer_with(_running, policies.restricted)
isolated = offer_with(_running, policies.isolated)

# Add-ons
dns_survey = offer_with(_running, dns_server.survey)
dns_state = offer_with(_running, dns_server.state)
dns_evict = offer_with(_running, dns_server.evict)
dns_apply = offer_with(_running, dns_server.apply)
dns_progress = offer_with(_running, dns_server.progress)
dns_test_pod = offer_with(_running, dns_server.replace_test_pod)

# Upgrades, rotations and evictions
api_usage = offer_with(_api, usage.collect)
migrate = offer_with(_api, migration.migrate)
key_users = offer_with(_api, workloads.key_users)
privileged = offer_with(_api, review.listed)

# A timer asks for these, so they spare the master a compilation of the pillar.
waiting_requests = offer_with(lambda: pillar.api_server(CALL), csr.waiting)
answer_request = offer_with(lambda: pillar.api_server(CALL), csr.answer)
