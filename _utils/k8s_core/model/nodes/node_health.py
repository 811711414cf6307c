"""
This module has the one list of checks by which a node is judged.

Whoever observes a node reports an error or "" under the name of a check: the machine itself, the Node object, a controller that
probes it, or the master that compares it with the pillar. The gate, the preflight, ``plan``, ``status``, the metrics and the
choice of spare nodes all read ``CHECKS`` to learn what a failure means.
"""

import enum
from collections.abc import Collection, Mapping
from typing import NamedTuple

from k8s_core.model.config import node_schema
from k8s_core.model.config.node_schema import FLANNEL, KUBELET, PROXY, ROUTER, ROUTER_GUARD
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.controllers.causes import Cause
from k8s_core.model.nodes.node_reports import Host, Machine, NodeObject

RUNTIME, DISK, ADDRESS, FORWARDING, POD_RULES = "container runtime", "disk", "address", "forwarding", "pod rules"
SWAP, CGROUP, BOOT_SETTINGS, FILES = "swap", "cgroup version", "boot settings", "files"
READY, PRESSURE, NETWORK, IN_SERVICE, INITIALIZED = "Ready", "pressure", "pod network", "in service", "initialized"
SANDBOX, NEW_POD, LOGS = "sandbox", "new pod", "logs"
DECLARED_ADDRESS, PREPARED = "declared address", "prepared"
POD_TRAFFIC, INBOUND, SERVICES, NAMES = "pod traffic", "inbound traffic", "Services", "names"
LARGE_PACKETS, OTHER_FAMILY = "large packets", "dual stack"
BRIDGE, POLICIES, ENFORCEMENT = "bridge", "policies", "enforcement"  # the last concerns a new pod
OF_TRAFFIC = (POD_TRAFFIC, SERVICES, INBOUND, LARGE_PACKETS, OTHER_FAMILY, NAMES, ENFORCEMENT)
OF_OBJECT = (READY, PRESSURE, NETWORK, IN_SERVICE, INITIALIZED)
UNITS = (KUBELET, PROXY, FLANNEL, ROUTER, "containerd")  # whose exits count against a change

OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
OTHER_CNI_LIST = "its new pods get another network than that of flanneld"
SETTINGS = f"{PILLAR}:worker:files:kubelet.yaml"
Errors = Mapping[str, str]  # as minions report checks: by name an error, or "" for a pass


class Stuck(str):
    """Is an error of a check that a restart of its unit cures. A machine reports these checks as ``stuck``."""

    __slots__ = ()


NO_TABLE = Stuck("the nftables table of kube-proxy is gone, as after `nft flush ruleset`")
NO_MASQUERADING = Stuck("the nftables table of flanneld is gone, as after `nft flush ruleset`, so pods reach nothing outside")
NO_POLICY_RULES = Stuck("the firewall rules of kube-router are gone, so no NetworkPolicy is enforced")
NO_CNI_LIST = Stuck("the CNI list of flanneld is gone, so no pod can start")


class Impact(enum.IntEnum):
    """Says how a failed check affects the node. Each impact includes the lesser ones."""

    NONE = 0
    RISK = 1  # it works, but would not after a restart, or is not as declared
    IMPAIRED = 2  # something fails for its running pods, but it can take more
    UNFIT = 3  # it must take no more pods
    CUT_OFF = 4  # its running pods do not serve
    DOWN = 5  # it cannot even terminate pods


class Cure(enum.Enum):
    """Says what a deploy does about a failed check."""

    NONE = enum.auto()
    UPDATE = enum.auto()  # it passes again if the node gets new files
    DEPLOY = enum.auto()  # every deploy mends it


class NodeCheck(NamedTuple):
    """Holds what a failure of a check means."""

    impact: Impact
    cause: Cause
    subject: str = ""  # for the cause's next command
    needs: tuple[str, ...] = ()  # the checks whose failure explains it
    bars_start: bool = False  # the preflight refuses to start or restart the kubelet
    cure: Cure = Cure.NONE


RUNNING = (KUBELET, RUNTIME, READY)
FORWARDS = (*RUNNING, ADDRESS, FORWARDING, NETWORK, FLANNEL, BRIDGE)
CHECKS = {  # causes come before their symptoms
    DISK: NodeCheck(Impact.UNFIT, Cause.NODE_DISK_FULL),
    RUNTIME: NodeCheck(Impact.DOWN, Cause.KUBELET, "containerd"),
    KUBELET: NodeCheck(Impact.DOWN, Cause.KUBELET, KUBELET, (RUNTIME,)),
    ADDRESS: NodeCheck(Impact.CUT_OFF, Cause.NODE_ADDRESS, cure=Cure.UPDATE),
    FORWARDING: NodeCheck(Impact.CUT_OFF, Cause.NODE_FORWARDING, cure=Cure.DEPLOY),
    FLANNEL: NodeCheck(Impact.UNFIT, Cause.FLANNEL, FLANNEL, (KUBELET, RUNTIME, ADDRESS)),
    BRIDGE: NodeCheck(Impact.CUT_OFF, Cause.NODE_BRIDGE, needs=(KUBELET, RUNTIME)),
    ROUTER: NodeCheck(Impact.UNFIT, Cause.ROUTER, ROUTER, (KUBELET, RUNTIME, ADDRESS)),
    ROUTER_GUARD: NodeCheck(Impact.UNFIT, Cause.ROUTER, ROUTER_GUARD, (KUBELET, RUNTIME)),
    READY: NodeCheck(Impact.CUT_OFF, Cause.NODE_NOT_READY, needs=(KUBELET, RUNTIME, FLANNEL)),
    NETWORK: NodeCheck(Impact.CUT_OFF, Cause.NO_POD_NETWORK, needs=RUNNING),
    PROXY: NodeCheck(Impact.UNFIT, Cause.PROXY, PROXY, (KUBELET, RUNTIME)),
    PRESSURE: NodeCheck(Impact.UNFIT, Cause.NODE_PRESSURE, needs=RUNNING),
    IN_SERVICE: NodeCheck(Impact.UNFIT, Cause.NODE_OUT_OF_SERVICE, needs=RUNNING),
    INITIALIZED: NodeCheck(Impact.UNFIT, Cause.NODE_TAINTED, needs=RUNNING, cure=Cure.DEPLOY),
    SANDBOX: NodeCheck(Impact.UNFIT, Cause.SANDBOX, needs=(*RUNNING, ROUTER)),
    NEW_POD: NodeCheck(Impact.UNFIT, Cause.SANDBOX, needs=(*RUNNING, ROUTER, SANDBOX)),
    POD_TRAFFIC: NodeCheck(Impact.CUT_OFF, Cause.NODE_TRAFFIC, needs=FORWARDS),
    SERVICES: NodeCheck(Impact.CUT_OFF, Cause.NODE_TRAFFIC, needs=(*FORWARDS, PROXY, POD_TRAFFIC)),
    INBOUND: NodeCheck(Impact.CUT_OFF, Cause.NODE_TRAFFIC, needs=(*FORWARDS, POD_TRAFFIC, SERVICES)),
    LARGE_PACKETS: NodeCheck(Impact.UNFIT, Cause.NODE_MTU, needs=(*FORWARDS, POD_TRAFFIC, INBOUND)),
    OTHER_FAMILY: NodeCheck(Impact.UNFIT, Cause.NODE_TRAFFIC, needs=(*FORWARDS, POD_TRAFFIC, INBOUND)),
    NAMES: NodeCheck(Impact.UNFIT, Cause.NODE_NAMES, needs=(*FORWARDS, PROXY, POD_TRAFFIC, SERVICES)),
    POLICIES: NodeCheck(Impact.UNFIT, Cause.ROUTER, ROUTER, (*RUNNING, ROUTER)),
    ENFORCEMENT: NodeCheck(Impact.UNFIT, Cause.ROUTER, ROUTER, (*RUNNING, ROUTER, POLICIES)),
    LOGS: NodeCheck(Impact.IMPAIRED, Cause.NODE_UNREACHABLE, needs=(*RUNNING, ADDRESS)),
    POD_RULES: NodeCheck(Impact.IMPAIRED, Cause.NODE_POD_RULES, needs=(KUBELET, RUNTIME)),
    SWAP: NodeCheck(Impact.RISK, Cause.NODE_SETTING, "mount.swaps", bars_start=True),
    CGROUP: NodeCheck(Impact.RISK, Cause.NODE_SETTING, "file.read /proc/cmdline", bars_start=True),
    DECLARED_ADDRESS: NodeCheck(Impact.RISK, Cause.NODE_ADDRESS, needs=(ADDRESS,), bars_start=True),
    BOOT_SETTINGS: NodeCheck(Impact.RISK, Cause.NODE_SETTING),
    FILES: NodeCheck(Impact.RISK, Cause.NODE_FILES, cure=Cure.UPDATE),
    PREPARED: NodeCheck(Impact.RISK, Cause.NODE_UNPREPARED, needs=(FORWARDING,), cure=Cure.DEPLOY),
}


def failures(results: Errors) -> dict[str, str]:
    """Return the errors in the order of the list. A name that the list lacks is dropped, because a worker is not trusted."""
    return {name: results[name] for name in CHECKS if results.get(name)}


def roots(results: Errors) -> dict[str, str]:
    """Return the errors that no other error explains."""
    errors = failures(results)
    return {name: error for name, error in errors.items() if errors.keys().isdisjoint(CHECKS[name].needs)}


def impact(results: Errors) -> Impact:
    """Return the gravest impact of the failed checks."""
    return max((CHECKS[name].impact for name in failures(results)), default=Impact.NONE)


def start_errors(results: Errors) -> list[str]:
    """Return the errors with which a kubelet must not be started or restarted."""
    return [f"{error}." for name, error in failures(results).items() if CHECKS[name].bars_start]


def stopped(unit: str) -> Stuck:
    """Return the error of a unit that somebody has stopped."""
    return Stuck(f"{unit} is stopped")


def stuck(results: Errors) -> list[str]:
    """Return the checks that a restart of their unit cures. Only the machine that has made them can tell."""
    return [name for name, error in results.items() if isinstance(error, Stuck)]


def is_mended_by_deploy(name: str, is_stuck: bool, is_updated: bool) -> bool:
    """Tell whether a deploy cures an error of a check. ``is_updated`` says whether that deploy updates the node."""
    cure = CHECKS[name].cure
    return cure is Cure.DEPLOY or is_updated and (cure is Cure.UPDATE or is_stuck)


def impact_after_deploy(results: Errors) -> Impact:
    """Return the gravest impact of the failed checks that not every deploy mends."""
    return impact({name: error for name, error in failures(results).items() if CHECKS[name].cure is not Cure.DEPLOY})


def of_object(node: NodeObject) -> dict[str, str]:
    """Return the results of the checks that need only the Node object."""
    is_out_of_service = any(node_schema.taint_object(taint)["key"] == OUT_OF_SERVICE for taint in node["taints"])
    obstacle = node["obstacle"] or "no rollout has finished its registration"
    return {
        READY: "" if node["ready"] else f"its Node is NotReady: {node['message']}",
        PRESSURE: f"its Node has {', '.join(node['pressure'])}" if node["pressure"] else "",
        NETWORK: f"its Node has NetworkUnavailable: {node['network_error']}" if node["network_error"] else "",
        IN_SERVICE: f"its Node still has the taint {OUT_OF_SERVICE}" if is_out_of_service else "",
        INITIALIZED: f"its Node is not initialized. Reason: {obstacle}" if node_schema.STARTUP_TAINT in node["taints"] else "",
    }


def of_host(host: Host) -> dict[str, str]:
    """Return the results of the checks of a machine's own settings."""
    full = ", ".join(f"{path} ({reason})" for path, reason in host["unwritable"].items())
    disabled = " and ".join(f"{name} is 0" for name in host["disabled"])
    undone = "; ".join(f"{path} undoes {name}" for name, path in host["overridden"].items())
    changed = [*(f"{path} was edited" for path in host["edited"]), *(f"{path} was deleted" for path in host["deleted"])]
    lost = _absent(host["kubelet_addresses"], host["addresses"])
    return {
        DISK: full and f"kubelet and pods cannot write to {full}",
        ADDRESS: lost and f"its kubelet uses an address that is gone, so nothing reaches its pods: {lost}",
        FORWARDING: disabled and f"{disabled}, so its pods reach neither Services nor other nodes",
        BOOT_SETTINGS: undone and f"{undone}, which pods need, at the next boot. Remove it there",
        FILES: f"{', '.join(changed)} on the machine" if changed else "",
        **of_start(host, host["tolerated"]),
    }


def of_start(host: Host, tolerated: Collection[str]) -> dict[str, str]:
    """Return the results of the checks that a kubelet makes at its start. Its settings turn the ``tolerated`` ones off."""
    results = dict.fromkeys((SWAP, CGROUP), "")
    if host["swap"] and "failSwapOn" not in tolerated:
        results[SWAP] = (
            f"swap is on ({', '.join(host['swap'])}), so the kubelet would not start. Run `swapoff -a` and remove it from "
            f"/etc/fstab, or set failSwapOn: false in {SETTINGS}"
        )
    if host["cgroup_v1"] and "failCgroupV1" not in tolerated:
        results[CGROUP] = (
            "uses cgroup v1, so the kubelet would not start. Boot with systemd.unified_cgroup_hierarchy=1, or set "
            f"failCgroupV1: false in {SETTINGS}"
        )
    return results


def of_declaration(addresses: Collection[str], machine: Machine) -> dict[str, str]:
    """Return the results of the checks that compare a machine with the pillar, which declares its ``addresses``."""
    absent, lacking = _absent(addresses, machine["addresses"]), machine["unprepared"] if machine["installed"] else []
    return {
        DECLARED_ADDRESS: absent and f"{PILLAR}:workers: {absent}",
        PREPARED: f"the machine lacks {', '.join(lacking)}" if lacking else "",
    }


def _absent(wanted: Collection[str], present: Collection[str]) -> str:
    """Describe the first of the ``wanted`` addresses that a machine lacks; "" if it has all."""
    if not (address := next((address for address in wanted if address not in present), "")):
        return ""
    usable = ", ".join(other for other in present if not other.startswith(("127.", "fe80:")) and other != "::1")
    return f"{address} is not an address of this machine, which has {usable or 'none'}"
