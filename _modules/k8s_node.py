"""This module has a node's metrics, and what the master calls on nodes. ``model.nodes.node_reports`` has the results."""

import json
import os
import shlex

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import FormulaError
from k8s_core.machine.kubelet import bridge, flannel, layout, lifecycle, machine, plugins, traffic, verification, vitals
from k8s_core.machine.kubelet import resolvers as dns_resolvers
from k8s_core.machine.operations import boot, patch
from k8s_core.machine.probe import dependents
from k8s_core.machine.report import metrics as as_metrics
from k8s_core.machine.report import support
from k8s_core.model.config.node_schema import MANIFEST, SHARE
from k8s_core.model.config.types import Download
from k8s_core.model.nodes import node_files
from k8s_core.model.nodes.node_check import Complaint
from k8s_core.model.nodes.node_reports import Machine, SurveyRequest, Trip, Update, Vitals
from k8s_core.model.nodes.patch import Fingerprint
from k8s_core.model.nodes.traffic import TrafficOrder
from k8s_core.model.runs.call import CallOptions
from k8s_core.system import calls, files, salt_minion, synced
from k8s_core.system.calls import offer
from k8s_core.system.loader import CALL


def metrics(path: str | None = None) -> str:
    """
    Return the health of this node's machine and programs as Prometheus metrics, or write them to a file.

    path
        Absolute path of a ``.prom`` file in the node exporter's textfile collector directory (default: return the metrics).

    docs/monitoring.md lists the metrics and shows how to schedule this function.

    CLI Example:

    .. code-block:: bash

        salt-call k8s_node.metrics /var/lib/prometheus/node-exporter/kubernetes_node.prom
    """
    text = as_metrics.formatted(as_metrics.of_kubelet(CALL))
    if path:
        files.write(path, text, mode="0644")
    return path or text


def uninstall(test: bool = False) -> str:
    """
    Stop the kubelet of a node that was removed while it was down, and delete its programs, keys and passwords.

    test
        True: change nothing (default False).

    A node that has not been removed with ``salt-run k8s_rollout.deploy remove=NAME`` is refused.

    CLI Example:

    .. code-block:: bash

        salt worker-3 k8s_node.uninstall
    """
    if salt_minion.present_pillar(CALL).get(SHARE):
        raise FormulaError(
            f"{CALL.minion} is still a node. Remove it first: salt-run k8s_rollout.deploy remove={shlex.quote(CALL.minion)}"
        )
    if test or CALL.forbids_changes:
        return "The kubelet would be uninstalled."
    with layout.locked():
        lifecycle.remove(CALL)
    return "The kubelet is uninstalled. Reboot the machine to clear the mounts and network of its pods."


def run(function: str, options: CallOptions) -> dict[str, object]:
    """Internal. Call a function that this module offers to the master."""
    return calls.serve(CALL, globals(), function, options)


def needs() -> machine.Needs:
    """Internal. Return what the SLS ``runtime`` has to install or configure on this node."""
    return machine.needs(CALL, json.loads(salt_minion.opened(CALL, CALL.pillar)[SHARE][MANIFEST]))


@offer
def survey(
    code: dict[str, str],
    question: SurveyRequest,
    servers: dict[str, str],
    downloads: dict[str, list[Download]],
    wait: bool = True,
) -> Machine:
    """
    Return the state of this node. Raises FormulaError if its modules differ from the digests in ``code``.

    ``servers`` has the API URL of each node that does not use the URL in ``question``. With ``wait``, the function first waits
    for a running change to end. Without, as for the status, it also sends packets from the running pods.
    """
    if not code.items() <= synced.installed(CALL.opts["extension_modules"]).items():
        raise FormulaError("It has another version of the formula's modules.")
    question = {**question, "server": servers.get(CALL.minion, question["server"])}
    if wait:
        with layout.locked():
            return machine.survey(CALL, question, downloads)
    trips = traffic.of_running_pods(CALL)
    return machine.survey(CALL, question, downloads) | {"traffic": trips()}


@offer
def fetch(downloads: dict[str, list[Download]]) -> None:
    """Download and verify this node's programs. ``downloads`` is by architecture."""
    with layout.locked():
        lifecycle.fetch(CALL.bind(downloads[salt_minion.architecture(CALL)]))


@offer
def check(expected: dict[str, dict[str, str]], previews: dict[str, dict[str, str]]) -> list[Complaint]:
    """
    Return the complaints of kubelet, kube-proxy and containerd about this node's new files.

    ``expected`` has the fingerprints of the delivered files, by node. If ``previews`` has files for this node, which the master
    has not delivered, those are checked instead.
    """
    return verification.complaints(previews.get(CALL.minion) or lifecycle.delivered(CALL, expected[CALL.minion]))


@offer
def update(
    expected: dict[str, dict[str, str]],
    timeout_s: float,
    ready: list[str],
    keep: dict[str, int],
    trials: list[str] | None = None,
    pulls: bool = False,
) -> Update:
    """
    Switch this node to the files whose fingerprints ``expected`` has by node.

    The nodes in ``ready`` must become Ready again. On the nodes in ``trials``, the change is provisional until ``conclude``. With
    ``pulls``, those nodes must also still reach their registries.
    """
    with layout.locked():
        return lifecycle.update(
            CALL, expected[CALL.minion], CALL.minion in ready, timeout_s, keep, CALL.minion in (trials or ()), pulls
        )


@offer
def conclude(errors: dict[str, str], timeout_s: float, ready: list[str], keep: dict[str, int]) -> Update:
    """Keep the change of ``update``, or roll it back if ``errors`` has an error for this node."""
    with layout.locked():
        return lifecycle.conclude(CALL, errors[CALL.minion], CALL.minion in ready, timeout_s, keep)


@offer
def revert(errors: dict[str, str], timeout_s: float, ready: list[str], keep: dict[str, int]) -> Update:
    """Roll back the change that ``conclude`` has kept last, because of this node's entry in ``errors``."""
    with layout.locked():
        return lifecycle.revert(CALL, errors[CALL.minion], CALL.minion in ready, timeout_s, keep)


@offer
def update_plugins() -> None:
    """Replace the copies of the CNI plugins whose package has changed."""
    with layout.locked():
        plugins.update()


@offer
def conclude_plugins(failed: list[str]) -> None:
    """Keep the change of ``update_plugins``, or roll it back if this node is among the ``failed``."""
    with layout.locked():
        plugins.conclude(CALL.minion in failed)


@offer
def renew(expected: dict[str, dict[str, str]], timeout_s: float, servers: dict[str, str] | None = None) -> None:
    """
    Install the credentials whose fingerprints ``expected`` has by node. A node in ``servers`` registers at the API URL
    given there.
    """
    with layout.locked():
        lifecycle.renew(CALL, expected[CALL.minion], timeout_s, (servers or {}).get(CALL.minion, ""))


@offer
def health(sends: bool = False) -> Vitals:
    """
    Return the results of the checks that this node makes itself, and what the test pod needs. With ``sends``, it also
    sends packets from the running pods.
    """
    trips = traffic.of_running_pods(CALL) if sends else lambda: None
    return vitals.report(CALL) | {"traffic": trips()}


@offer
def send(orders: dict[str, TrafficOrder]) -> list[Trip]:
    """Send packets from this node's test pod, as its entry in ``orders`` says, and return what has become of them."""
    return traffic.of_test_pod(CALL, orders[CALL.minion])


@offer
def texts() -> dict[str, str]:
    """Return the files of the live generation, without any content that may be secret."""
    return {name: node_files.public(name, text) for name, text in layout.in_place(layout.read("live")).items()}


@offer
def clear_network(ranges: list[str]) -> None:
    """Delete the bridge that has one of these former pod ``ranges``."""
    bridge.clear(ranges)
    if not os.path.exists(bridge.FLANNEL):
        flannel.restart()


@offer
def restart_flanneld() -> None:
    """Restart the formula's flanneld, so that it annotates its Node again."""
    with layout.locked():
        flannel.restart()


@offer
def remove() -> None:
    """Stop and remove kubelet and kube-proxy, and their credentials."""
    with layout.locked():
        lifecycle.remove(CALL)


@offer
def reboot(boot_ids: dict[str, str]) -> None:
    """Reboot this worker, unless its boot ID already differs from its entry in ``boot_ids``."""
    with layout.locked():
        boot.reboot_worker(boot_ids[CALL.minion])


@offer
def fingerprint(sls: list[str], known: dict[str, list[str]]) -> Fingerprint:
    """Return the fingerprint of the operator's SLS. ``known`` has, by machine, the files of an earlier one."""
    return patch.fingerprint(CALL, sls, known.get(CALL.minion, []))


@offer
def resolve_own(servers: dict[str, list[str]], names: list[str]) -> dict[str, dict[str, str]]:
    """Look names up like ``resolve``, but only at this node's entry in ``servers``."""
    return traffic.lookups(servers[CALL.minion], names)


resolve = offer(traffic.lookups)
resolvers = offer(dns_resolvers.report)
journals = offer(support.of_kubelet)
connect = offer(dependents.connection_error)
# These also run on a controller without a kubelet.
boot_status = offer(boot.status)
needs_reboot = offer(boot.is_required)
