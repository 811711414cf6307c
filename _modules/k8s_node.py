"""
This module has a node's metrics, the functions that the master calls on nodes, and those that it calls on a controller to read
or change Node objects. ``k8s_core.model.nodes.node_reports`` describes the results.
"""

import contextlib
import json
import os
import shlex
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import FormulaError
from k8s_core.machine.cluster import canary, conditions, dns_server, eviction, nodes, policies, probes, workloads
from k8s_core.machine.cluster import manifests as manifest_files
from k8s_core.machine.kubelet import bridge, flannel, layout, lifecycle, machine, plugins, traffic, verification, vitals
from k8s_core.machine.operations import boot
from k8s_core.machine.report import metrics as as_metrics
from k8s_core.machine.report import support
from k8s_core.model.config.node_schema import MANIFEST, SHARE, Dns, DnsServer, Marks
from k8s_core.model.config.schema import API
from k8s_core.model.config.sections import WaveCondition
from k8s_core.model.config.types import Component, Download
from k8s_core.model.nodes import node_files
from k8s_core.model.nodes.displacement import Limits
from k8s_core.model.nodes.dns_change import DnsPod, DnsProgress, DnsSurvey
from k8s_core.model.nodes.drain import Floor, RemainingPod
from k8s_core.model.nodes.node_check import Complaint
from k8s_core.model.nodes.node_gate import Observation, WorkloadReadiness
from k8s_core.model.nodes.node_reports import Machine, NodeObject, SurveyRequest, Trip, Update, Vitals
from k8s_core.model.nodes.outlook import Outlook
from k8s_core.model.nodes.traffic import TrafficOrder
from k8s_core.model.nodes.waves import WaveOrder
from k8s_core.model.objects.outcome import DaemonProgress, FileReport, Task
from k8s_core.system import files, salt_minion, synced
from k8s_core.system.loader import CALL, __salt__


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
    remove()
    return "The kubelet is uninstalled. Reboot the machine to clear the mounts and network of its pods."


def survey(
    code: dict[str, str],
    question: SurveyRequest,
    servers: dict[str, str],
    downloads: dict[str, list[Download]],
    wait: bool = True,
) -> Machine | str:
    """
    Internal. Return the state of this node, or a message if its modules differ from the digests in ``code``.

    ``servers`` has the API URL of each node that does not use the URL in ``question``. With ``wait``, the function first waits
    for a running change to end. Without, as for the status, it also sends packets from the running pods.
    """
    if not code.items() <= synced.installed(CALL.opts["extension_modules"]).items():
        return "It has another version of the formula's modules."
    question = {**question, "server": servers.get(CALL.minion, question["server"])}
    if wait:
        with layout.locked():
            return machine.survey(CALL, question, downloads)
    trips = traffic.of_running_pods(CALL)
    return machine.survey(CALL, question, downloads) | {"traffic": trips()}


def manages_runtime(socket: str) -> bool:
    """Internal. Return whether the formula has installed containerd here, or this machine has no runtime for ``socket``."""
    return machine.installs_runtime(socket)


def needs() -> machine.Needs:
    """Internal. Return what the SLS ``runtime`` has to install or configure on this node."""
    return machine.needs(CALL, json.loads(salt_minion.opened(CALL, CALL.pillar)[SHARE][MANIFEST]))


def exposed() -> list[str]:
    """Internal. Return this node's files that may contain a password, and that accounts other than root can read."""
    return layout.exposed()


def untrusted_plugins() -> str:
    """Internal. Return why it is unsafe for root to run this node's CNI plugins; empty if it is safe."""
    return plugins.untrusted()


def fetch(downloads: dict[str, list[Download]]) -> bool:
    """Internal. Download and verify this node's programs. ``downloads`` is by architecture."""
    with layout.locked():
        lifecycle.fetch(CALL.bind(downloads[salt_minion.architecture(CALL)]))
    return True


def check(expected: dict[str, dict[str, str]], previews: dict[str, dict[str, str]]) -> list[Complaint]:
    """
    Internal. Return the complaints of kubelet, kube-proxy and containerd about this node's new files.

    ``expected`` has the fingerprints of the delivered files, by node. If ``previews`` has files for this node, which the master
    has not delivered, those are checked instead.
    """
    return verification.complaints(previews.get(CALL.minion) or lifecycle.delivered(CALL, expected[CALL.minion]))


def update(
    expected: dict[str, dict[str, str]],
    timeout_s: float,
    ready: list[str],
    keep: dict[str, int],
    trials: list[str] | None = None,
    pulls: bool = False,
) -> Update:
    """
    Internal. Switch this node to the files whose fingerprints ``expected`` has by node.

    The nodes in ``ready`` must become Ready again. On the nodes in ``trials``, the change is provisional until ``conclude``. With
    ``pulls``, those nodes must also still reach their registries.
    """
    with layout.locked():
        return lifecycle.update(
            CALL, expected[CALL.minion], CALL.minion in ready, timeout_s, keep, CALL.minion in (trials or ()), pulls
        )


def conclude(errors: dict[str, str], timeout_s: float, ready: list[str], keep: dict[str, int]) -> Update:
    """Internal. Keep the change of ``update``, or roll it back if ``errors`` has an error for this node."""
    with layout.locked():
        return lifecycle.conclude(CALL, errors[CALL.minion], CALL.minion in ready, timeout_s, keep)


def revert(errors: dict[str, str], timeout_s: float, ready: list[str], keep: dict[str, int]) -> Update:
    """Internal. Roll back the change that ``conclude`` has kept last, because of this node's entry in ``errors``."""
    with layout.locked():
        return lifecycle.revert(CALL, errors[CALL.minion], CALL.minion in ready, timeout_s, keep)


def update_plugins() -> bool:
    """Internal. Replace the copies of the CNI plugins whose package has changed."""
    with layout.locked():
        plugins.update()
    return True


def conclude_plugins(failed: list[str]) -> bool:
    """Internal. Keep the change of ``update_plugins``, or roll it back if this node is among the ``failed``."""
    with layout.locked():
        plugins.conclude(CALL.minion in failed)
    return True


def renew(expected: dict[str, dict[str, str]], timeout_s: float, servers: dict[str, str] | None = None) -> bool:
    """
    Internal. Install the credentials whose fingerprints ``expected`` has by node. A node in ``servers`` registers at the API URL
    given there.
    """
    with layout.locked():
        lifecycle.renew(CALL, expected[CALL.minion], timeout_s, (servers or {}).get(CALL.minion, ""))
    return True


def health(sends: bool = False) -> Vitals:
    """
    Internal. Return the results of the checks that this node makes itself, and what the test pod needs. With ``sends``, it also
    sends packets from the running pods.
    """
    trips = traffic.of_running_pods(CALL) if sends else lambda: None
    return vitals.report(CALL) | {"traffic": trips()}


def send(orders: dict[str, TrafficOrder]) -> list[Trip]:
    """Internal. Send packets from this node's test pod, as its entry in ``orders`` says, and return what has become of them."""
    return traffic.of_test_pod(CALL, orders[CALL.minion])


def resolve(servers: list[str], names: list[str]) -> dict[str, dict[str, str]]:
    """Internal. Return by DNS server and name why this machine gets no address for the name; empty if it gets one."""
    return traffic.lookups(servers, names)


def texts() -> dict[str, str]:
    """Internal. Return the files of the live generation, without any content that may be secret."""
    return {name: node_files.public(name, text) for name, text in layout.in_place(layout.read("live")).items()}


def clear_network(ranges: list[str]) -> bool:
    """Internal. Delete the bridge that has one of these former pod ``ranges``."""
    bridge.clear(ranges)
    if not os.path.exists(bridge.FLANNEL):
        flannel.restart()
    return True


def restart_flanneld() -> bool:
    """Internal. Restart the formula's flanneld, so that it annotates its Node again."""
    with layout.locked():
        flannel.restart()
    return True


def journals() -> dict[str, Any]:
    """Internal. Return the support data of kubelet, kube-proxy and containerd, in the format of ``k8s_support.collect``."""
    return support.of_kubelet()


def remove() -> bool:
    """Internal. Stop and remove kubelet and kube-proxy, and their credentials."""
    with layout.locked():
        lifecycle.remove(CALL)
    return True


def reboot(boot_id: str | dict[str, str]) -> bool:
    """Internal. Reboot this worker, unless its boot ID already differs from ``boot_id``, which may be by node."""
    with layout.locked():
        boot.reboot_worker(boot_id if isinstance(boot_id, str) else boot_id[CALL.minion])
    return True


def listed(names: list[str] | None = None, kubelets: list[str] | None = None) -> dict[str, NodeObject]:
    """
    Internal. On a controller: return the named Nodes, or all Nodes. With ``kubelets``, the Nodes are probed too, and the API
    server tries to reach these kubelets.
    """
    api = _api()
    objects = nodes.listed(api, names)
    with contextlib.suppress(FormulaError):  # the Nodes are needed for a repair, even if no event can be read
        return objects if kubelets is None else probes.probed(api, objects, kubelets)
    return objects


def mark(marks: dict[str, tuple[Marks, Marks]], obstacles: dict[str, str] | None = None) -> dict[str, Any]:
    """
    Internal. On a controller: set the labels and taints of Nodes. ``marks`` has the declared and the previous ones by node.
    ``obstacles`` has the reason for each node that must not accept pods.
    """
    nodes.mark(_api(), marks, obstacles or {})
    return {}


def observe(
    names: list[str], images: dict[str, str], owners: dict[str, list[str]], timeout_s: float, witnesses: list[str] | None = None
) -> dict[str, Observation]:
    """Internal. On a controller: check what works on these nodes. ``k8s_core.machine.cluster.canary`` has the details."""
    return canary.observe(_api(), names, images, owners, timeout_s, witnesses)


def delete_test_pods() -> dict[str, Any]:
    """Internal. On a controller: delete the test pods that ``observe`` has left running."""
    canary.delete_all(_api())
    return {}


def dns_service(address: str) -> Dns:
    """Internal. On a controller: return the state of the Service at the address that pods ask for names."""
    return probes.dns(_api(), address)


def restricted() -> dict[str, list[str]]:
    """Internal. On a controller: return the namespaces that have network policies."""
    return {"namespaces": policies.restricted(_api())}


def test_pod_error(name: str, image: str) -> dict[str, str]:
    """Internal. On a controller: return why the API would refuse a test pod with this image on a node."""
    return {"error": canary.refusal(_api(), name, image)}


def unscheduled(owners: list[str]) -> dict[str, str]:
    """Internal. On a controller: return why the scheduler finds no node for a pod of these workloads."""
    return workloads.unscheduled(_api(), owners)


def handler_users(handlers: dict[str, list[str]]) -> dict[str, dict[str, list[str]]]:
    """Internal. On a controller: return by node the pods that use these runtimes of containerd. "" is the default runtime."""
    return workloads.handler_users(_api(), handlers)


def network_installers() -> dict[str, list[str]]:
    """Internal. On a controller: return the ``names`` of the DaemonSets that write CNI lists, as pod networks do."""
    return {"names": nodes.network_installers(_api())}


def stranded_claims(names: list[str]) -> dict[str, list[str]]:
    """Internal. On a controller: return by node the claims whose volumes no node could reach if these nodes were removed."""
    return nodes.stranded(_api(), names)


def readiness(owners: list[str]) -> dict[str, WorkloadReadiness]:
    """Internal. On a controller: return how ready these workloads are."""
    return workloads.readiness(_api(), owners)


def displaced(limits: dict[str, Limits]) -> dict[str, str]:
    """Internal. On a controller: return why these new limits of nodes would push running pods out."""
    return workloads.displaced(_api(), limits)


def unreleased(names: list[str]) -> dict[str, list[str]]:
    """Internal. On a controller: return the volumes of drained pods that these nodes still use."""
    return nodes.unreleased(_api(), names)


def unmet(condition: WaveCondition) -> dict[str, list[str]]:
    """Internal. On a controller: return why an entry of ``worker:between_waves`` does not hold; no reason if it holds."""
    return {"reasons": conditions.unmet(_api(), condition)}


def start_times(names: list[str]) -> dict[str, float]:
    """Internal. On a controller: return when these kubelets started."""
    return nodes.start_times(_api(), names)


def delete_stale_pods(name: str | list[str], ranges: list[str]) -> dict[str, Any]:
    """Internal. On a controller: delete the pods that keep the former pod ``ranges`` of one Node, or of several, in use."""
    by_node = workloads.delete_stale(_api(), name if isinstance(name, list) else [name], ranges)
    return {"deleted": [pod for pods in by_node.values() for pod in pods], "by_node": by_node}


def evict(
    names: list[str], force: bool | list[str], uids: list[str] | None = None, floors: dict[str, Floor] | None = None
) -> dict[str, list[RemainingPod]]:
    """Internal. On a controller: cordon and drain nodes. ``k8s_core.machine.cluster.eviction`` has the details."""
    forced = force if isinstance(force, list) else names if force else []
    return eviction.evict(_api(), names, forced, uids, floors or {})


def unmanaged(names: list[str]) -> dict[str, list[RemainingPod]]:
    """Internal. On a controller: return the pods on these nodes that no Deployment or other owner would recreate."""
    return eviction.unmanaged(_api(), names)


def outlook(order: WaveOrder, changed: list[str], is_brief: bool = False) -> Outlook:
    """Internal. On a controller: return the Nodes, the waves for an ``order``, and the failing pods of the ``changed`` nodes."""
    return workloads.outlook(_api(), order, changed, is_brief)


def cordon(names: list[str]) -> dict[str, Any]:
    """Internal. On a controller: cordon nodes without draining them."""
    nodes.cordon(_api(), names)
    return {}


def uncordon(names: list[str]) -> dict[str, list[str]]:
    """Internal. On a controller: uncordon those of the nodes that ``evict`` has cordoned."""
    return {"uncordoned": nodes.uncordon(_api(), names)}


def delete(name: str) -> dict[str, Any]:
    """Internal. On a controller: delete a Node."""
    nodes.delete(_api(), name)
    return {}


def manifests(task: Task, ignore: list[str], digests: dict[str, str], wait_s: float = 0) -> dict[str, FileReport]:
    """Internal. On a controller: ``read``, ``compare`` or ``apply`` the files of ``objects``, and return the report of each."""
    api, config = _api(), __salt__["k8s_config.in_force"]()
    return manifest_files.converge(CALL, api, config | {"rollout": config["rollout"] | {"ignore": ignore}}, task, wait_s, digests)


def daemon_sets(names: list[str]) -> dict[str, DaemonProgress]:
    """Internal. On a controller: return how far these DaemonSets are updated."""
    return manifest_files.progress(_api(), names)


def dns_survey(server: DnsServer, leaving: list[str]) -> DnsSurvey:
    """Internal. On a controller: compare the cluster's DNS with ``server``, for a cluster without the ``leaving`` nodes."""
    return dns_server.survey(_api(), server, leaving)


def dns_apply(documents: list[dict[str, Any]]) -> dict[str, Any]:
    """Internal. On a controller: apply these objects of CoreDNS."""
    dns_server.apply(_api(), documents)
    return {}


def dns_progress(timeout_s: float) -> DnsProgress:
    """Internal. On a controller: return the state of the pods of CoreDNS, once they are all updated or after ``timeout_s``."""
    return dns_server.progress(_api(), timeout_s)


def dns_test_pod(pod: dict[str, Any] | None, timeout_s: float) -> dict[str, DnsPod]:
    """Internal. On a controller: replace the test pod of CoreDNS by ``pod``, and return it by its name once it has started."""
    return dns_server.replace_test_pod(_api(), pod, timeout_s)


def _api() -> Component:
    salt_minion.refresh(CALL)
    # Through Salt's loader, so that a worker's jobs need not import the code that resolves a pillar.
    api: Component | None = __salt__["k8s_config.in_force"]().get("components", {}).get(API)
    if not api:
        raise FormulaError("no API server of the formula is declared here")
    return CALL.bind(api)
