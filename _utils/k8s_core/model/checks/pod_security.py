"""
This module tells what a pod needs beyond the Pod Security level ``baseline``.

An API server has the last word on that, but a plan comes before the first one runs, and before a file's namespace exists. The
rules are those of https://kubernetes.io/docs/concepts/security/pod-security-standards/, and test_manifests.py compares them
with the real API server. Pods come from files that nothing has validated yet, so a value of the wrong type counts as missing.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from k8s_core.model.checks.impact import NAMED, Subject
from k8s_core.model.config.derive.pod_security import BASELINE, EXEMPT, KEY, PRIVILEGED
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.util import grouping, messages

Object = Mapping[str, Any]
LABEL = "pod-security.kubernetes.io/enforce"
CAPABILITIES = (
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "SETFCAP", "SETGID",
    "SETPCAP", "SETUID", "SYS_CHROOT",
)  # fmt: skip
SYSCTLS = (
    "kernel.shm_rmid_forced",
    *(f"net.ipv4.{name}" for name in ("ip_local_port_range", "ip_local_reserved_ports", "ip_unprivileged_port_start")),
    *(f"net.ipv4.{name}" for name in ("ping_group_range", "tcp_syncookies", "tcp_fin_timeout", "tcp_rmem", "tcp_wmem")),
    *(f"net.ipv4.tcp_{name}" for name in ("keepalive_time", "keepalive_intvl", "keepalive_probes")),
    *(f"net.ipv4.tcp_{name}" for name in ("slow_start_after_idle", "notsent_lowat")),
)
SELINUX_TYPES = (None, "", "container_t", "container_init_t", "container_kvm_t", "container_engine_t")
APPARMOR = "container.apparmor.security.beta.kubernetes.io/"
HANDLERS = (("livenessProbe",), ("readinessProbe",), ("startupProbe",), ("lifecycle", "postStart"), ("lifecycle", "preStop"))


def beyond_baseline(pod: Object) -> list[str]:
    """Return the names of the settings of a pod, or of a template, that the level ``baseline`` forbids."""
    spec = value_at(pod, "spec")
    containers = [*_entries(spec, "initContainers"), *_entries(spec, "containers")]
    needs = [key for key in ("hostNetwork", "hostPID", "hostIPC") if value_at(spec, key)]
    if any(value_at(volume, "hostPath") for volume in _entries(spec, "volumes")):
        needs.append("hostPath")
    for container in containers:
        needs += _of_container(container, has_user_namespace=value_at(spec, "hostUsers") is False)
    for owner in (spec, *containers):
        needs += _of_context(value_at(owner, "securityContext"))
    if isinstance(annotations := value_at(pod, "metadata", "annotations"), Mapping):
        profiles = [str(profile or "") for key, profile in annotations.items() if str(key).startswith(APPARMOR)]
        if any(profile not in ("", "runtime/default") and not profile.startswith("localhost/") for profile in profiles):
            needs.append("appArmorProfile")
    return [*dict.fromkeys(needs)]


def level_of(namespace: Object | None) -> str:
    """Return the level that a Namespace's label enforces; "" without that label."""
    return str(value_at(namespace, "metadata", "labels", LABEL) or "")


def describe_unenforced(pods: Iterable[tuple[Subject, Object]], levels: Mapping[str, str]) -> list[str]:
    """
    Return a warning that lists the workloads which enforcement would refuse; [] if there are none.

    ``pods`` has the next pod of each workload, and ``levels`` has ``level_of`` each namespace.
    """
    needs = {subject: beyond_baseline(pod) for subject, pod in pods if subject.namespace != EXEMPT}
    refused = grouping.by_key(
        (subject.namespace, f"{subject.kind} {subject.name} ({', '.join(settings)})")
        for subject, settings in sorted(needs.items())
        if settings and not levels.get(subject.namespace)
    )
    if not refused:
        return []
    lines = [
        f"The Pod Security level {BASELINE} is not enforced. It would refuse the new pods of these workloads:",
        *(f"- in {namespace}: {messages.some(names, NAMED)}" for namespace, names in sorted(refused.items())),
        f"Adapt them, or give their namespaces the label {LABEL}={PRIVILEGED}. Then set {':'.join(KEY)}: enforce.",
    ]
    return ["\n".join(lines)]


def _of_container(container: object, has_user_namespace: bool) -> Iterator[str]:
    context = value_at(container, "securityContext")
    if value_at(context, "privileged"):
        yield "privileged"
    if any(value_at(port, "hostPort") for port in _entries(container, "ports")):
        yield "hostPort"
    yield from (f"capability {name}" for name in _entries(value_at(context, "capabilities"), "add") if name not in CAPABILITIES)
    if value_at(context, "procMount") not in (None, "Default") and not has_user_namespace:
        yield "procMount"
    if any(value_at(container, *path, action, "host") for path in HANDLERS for action in ("httpGet", "tcpSocket")):
        yield "a host in a probe or hook"


def _of_context(context: object) -> Iterator[str]:
    """Yield the forbidden settings of the securityContext of a pod or a container."""
    yield from (key for key in ("seccompProfile", "appArmorProfile") if value_at(context, key, "type") == "Unconfined")
    options = value_at(context, "seLinuxOptions")
    if value_at(options, "type") not in SELINUX_TYPES or value_at(options, "user") or value_at(options, "role"):
        yield "seLinuxOptions"
    if value_at(context, "windowsOptions", "hostProcess"):
        yield "hostProcess"
    names = (value_at(sysctl, "name") for sysctl in _entries(context, "sysctls"))
    yield from (f"sysctl {name}" for name in names if name not in SYSCTLS)


def _entries(owner: object, key: str) -> list[Any]:
    return entries if isinstance(entries := value_at(owner, key), list) else []
