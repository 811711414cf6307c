"""Define all metrics, write them in Prometheus' text format, and collect those of a node."""

import time
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.generation import disk
from k8s_core.machine.kubelet import flannel, kube_router, layout, surroundings, traffic, vitals
from k8s_core.model.config.node_schema import KUBELET
from k8s_core.model.formats import prometheus
from k8s_core.model.nodes import node_health
from k8s_core.model.nodes.node_health import Impact
from k8s_core.model.nodes.traffic import DEAF_POD
from k8s_core.model.util.job import Job
from k8s_core.system import processes
from k8s_core.system.pki import issue

PREFIX = "kubernetes_controller"
HELP = {
    "healthy": "Whether a check of k8s_health.status passed; that command says why it did not.",
    "certificate_remaining_seconds": "Seconds until a certificate of a component expires, rounded to whole days.",
    "free_bytes": "Free space of the disk that a directory is on to which a component writes.",
    "release_info": "The release that a component runs from.",
    "pending": "Whether a component does not run as declared, so that a rollout would change it.",
    "failed": "Whether that change failed its gate before, and is not tried again by itself.",
    "cut_off": "Whether the last change of a component was interrupted; the next run continues it.",
    "endpoint_holders": "How many machines hold the shared address, as this controller sees it; 1 is healthy.",
    "backup_timestamp_seconds": "When the last scheduled backup was made; 0 if there is none.",
    "proven_backup_timestamp_seconds": "When the newest backup that passed a drill was made; 0 if none did.",
    "task_success_timestamp_seconds": "When a renewal, backup, upload or drill last succeeded; 0 if none did.",
    "task_due_timestamp_seconds": "When a scheduled task is overdue, unless it succeeds before.",
    "task_failed": "Whether the last run of a scheduled task failed or timed out.",
    "asked_timestamp_seconds": "When these metrics were collected.",
    "node_ready": "Whether a Node is Ready and may take pods; 0 for a declared node that is not registered.",
    "node_check_passed": "Whether a node passed a check that a controller makes through the API.",
    "dns_ready_endpoints": "How many endpoints of the cluster's DNS Service are ready; missing if there is no such Service.",
    "coredns_healthy": "Whether the formula's CoreDNS passed a check; k8s_rollout.status says why it did not.",
    "file_unproven": "Whether a file of manifests was applied, but no deploy has seen all of it work.",
    "network_policy_wanted": "Whether the formula's pod network should enforce NetworkPolicies; 0 if the pillar ignores them.",
    "node_enforces_policies": "Whether a node with the formula's Flannel has kube-router, which enforces NetworkPolicies.",
    "node_sandbox_failing": "Whether pods on a node cannot get a sandbox.",
    "node_healthy": "Whether a check of a node's machine or programs passed; k8s_rollout.status says why it did not.",
    "node_traffic_passed": "Whether a running pod of a node has reached a Service, a name, or a pod on another node.",
    "node_pod_deaf": "A pod of this node does not respond to the node itself, so that traffic to it proves nothing.",
    "namespace_restricted": "A namespace has network policies, which may explain why traffic from it or to it fails.",
    "node_at_risk": "Whether a node that works now would not after a restart; k8s_rollout.status says why.",
    "node_certificate_expiry_timestamp_seconds": "When the certificate that a kubelet serves with expires.",
    "node_asked_timestamp_seconds": "When a node collected its own metrics.",
}


class Metric(NamedTuple):
    """One value, with the labels that say of what."""

    name: str  # a key of HELP
    labels: Mapping[str, str]
    value: float


def formatted(metrics: Iterable[Metric]) -> str:
    """Return metrics in the text format, those of a name together."""
    samples: dict[str, list[tuple[Mapping[str, str], float]]] = {name: [] for name in HELP}
    for metric in metrics:
        samples[metric.name].append((metric.labels, metric.value))
    return "".join(prometheus.gauge(f"{PREFIX}_{name}", description, samples[name]) for name, description in HELP.items())


def of_kubelet(job: Job) -> Iterable[Metric]:
    """Yield what a node knows of itself. The expiry is a timestamp, so its alert also fires after the minion has stopped."""
    if not layout.has_kubelet_files() and not processes.of_unit(KUBELET).unit:
        return
    labels, links = {"node": layout.node_name(job.minion)}, disk.links(layout.HOME)
    trips = traffic.of_running_pods(job)
    for check, error in vitals.checks(surroundings.facts(job)).items():
        is_risk = node_health.CHECKS[check].impact is Impact.RISK
        yield Metric("node_at_risk" if is_risk else "node_healthy", {**labels, "check": check}, bool(error) is is_risk)
    yield Metric("node_healthy", {**labels, "check": "last change"}, links["live"] == links["good"])
    if flannel.of(good := layout.read("good")):
        yield Metric("node_enforces_policies", labels, bool(kube_router.of(good)))
    made = trips()
    if pings := [trip["is_linked"] for trip in made if trip["is_linked"] is not None]:  # which no policy excuses
        yield Metric(
            "node_traffic_passed", {**labels, "check": "ping", "pod_namespace": "", "peer": "", "peer_namespace": ""}, any(pings)
        )
    for namespace in sorted({trip["peer_namespace"] for trip in made if trip["check"] == DEAF_POD}):
        yield Metric("node_pod_deaf", {"peer": labels["node"], "peer_namespace": namespace}, 1)
    for trip in (trip for trip in made if trip["check"] != DEAF_POD):
        ends = {"pod_namespace": trip["namespace"], "peer": trip["peer"], "peer_namespace": trip["peer_namespace"]}
        yield Metric("node_traffic_passed", {**labels, "check": trip["check"], **ends}, not trip["error"])
    with suppress(CommandExecutionError, OSError, ValueError):  # another installer's kubelet has no such file
        expires = issue.read_certificate(layout.place("kubelet.crt")).not_valid_after_utc
        yield Metric("node_certificate_expiry_timestamp_seconds", labels, expires.timestamp())
    yield Metric("node_asked_timestamp_seconds", labels, round(time.time()))
