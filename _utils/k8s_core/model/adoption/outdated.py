"""This module advises how to upgrade a release that is too old to adopt, and translates etcd's experimental flags."""

from k8s_core.model.adoption.inspection import Predecessor
from k8s_core.model.config.derive import releases
from k8s_core.model.config.grammar import flags as flag_kinds
from k8s_core.model.config.types import Settings

EXPERIMENTAL = "experimental-"
# etcd 3.6 has these successors of its experimental flags, and 3.7 has only them.
GATES = {
    "compact-hash-check-enabled": "CompactHashCheck",
    "enable-lease-checkpoint": "LeaseCheckpoint",
    "enable-lease-checkpoint-persist": "LeaseCheckpointPersist",
    "initial-corrupt-check": "InitialCorruptCheck",
    "stop-grpc-service-on-defrag": "StopGRPCServiceOnDefrag",
    "txn-mode-write-with-shared-buffer": "TxnModeWriteWithSharedBuffer",
}
RENAMED = (
    *("bootstrap-defrag-threshold-megabytes", "compact-hash-check-time", "compaction-batch-limit", "compaction-sleep-interval"),
    *("corrupt-check-time", "downgrade-check-time", "enable-distributed-tracing", "max-learners", "memory-mlock"),
    *(f"distributed-tracing-{name}" for name in ("address", "instance-id", "sampling-rate", "service-name")),
    *("peer-skip-client-san-verification", "snapshot-catchup-entries", "warning-apply-duration"),
    *("warning-unary-request-duration", "watch-progress-notify-interval"),
)
OF_V2 = ("enable-v2", "experimental-enable-v2v3", "proxy")  # prefixes of the flags that etcd 3.6 rejects


def etcd_flags(flags: Settings) -> Settings:
    """Replace etcd's experimental flags by their successors, unless those are set. A flag without a successor is dropped."""
    current = {flag: value for flag, value in flags.items() if not flag.startswith(EXPERIMENTAL)}
    for flag in sorted(flags.keys() - current.keys()):
        name, gates = flag.removeprefix(EXPERIMENTAL), current.get("feature-gates", "")
        if name in RENAMED:
            current.setdefault(name, flags[flag])
        elif name in GATES and f"{GATES[name]}=" not in gates:
            enabled = "true" if flag_kinds.is_on(flags[flag]) else "false"
            current["feature-gates"] = f"{gates},{GATES[name]}={enabled}".lstrip(",")
    return current


def advice(key: str, predecessor: Predecessor) -> str:
    """
    Return why the running release is not supported, and the steps to a supported release; "" if it is supported.

    ``key`` is the pillar key of the release: ``release`` or ``etcd:release``.
    """
    release, (oldest, newest) = predecessor["release"], releases.SUPPORTED[key]
    if not releases.unsupported(key, release):
        return ""
    if not release:
        return "its members do not use TLS with each other."  # only such an etcd is not asked for its release
    product = "Kubernetes" if key == "release" else "etcd"
    reason = f"{product} {release} runs, and the formula supports {oldest} to {newest}."
    present, wanted = releases.minor(release), releases.minor(oldest)
    if present > wanted:
        return f"{reason} Update the formula first."
    major, last = divmod(wanted, 1000)
    stops = ", then ".join(f"{major}.{minor}" for minor in range(max(last - (wanted - present) + 1, 0), last + 1))
    steps = _kubernetes_steps(predecessor) if key == "release" else _etcd_steps(predecessor)
    return f"{reason} Take a snapshot of etcd, and upgrade with the former installer to {stops}. {steps} Then run this again."


def _kubernetes_steps(api: Predecessor) -> str:
    if api["unit"]:
        return "For each step, set that release in the installer, run it on one controller at a time, and upgrade the kubelets."
    return (
        "For each step, install that kubeadm, run `kubeadm upgrade apply` on one controller and `kubeadm upgrade node` on all "
        "other machines, and upgrade the kubelets. With kubespray, run upgrade-cluster.yml of each of its releases instead."
    )


def _etcd_steps(etcd: Predecessor) -> str:
    steps = "Go to the latest patch release before each step, and restart one member at a time."
    rejected = ", ".join(f"--{flag}" for flag in etcd["flags"] if flag.startswith(OF_V2))
    return f"{steps} Remove {rejected} before 3.6, which has no such flag." if rejected else steps
