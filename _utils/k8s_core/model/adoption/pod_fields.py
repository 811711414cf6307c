"""
This module decides what becomes of each field in a former installer's static pod.

A field that is in none of the tables below is reported by its name only, because its value may be secret.
"""

import fnmatch
import math
import re
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.adoption import inspection
from k8s_core.model.adoption.inspection import Predecessor
from k8s_core.model.adoption.ledger import Ledger, Suggestion
from k8s_core.model.config.schema import listed
from k8s_core.model.formats import systemd
from k8s_core.model.util.paths import holds
from k8s_core.model.util.units import FACTORS

# A pattern matches a field and everything below it, or with `=` only one value. `container` is the component's container.
HARMLESS = (
    # They only describe the pod.
    *("apiVersion", "kind", "status", "container.name", "container.ports", "container.terminationMessage*"),
    *(f"metadata.{key}" for key in ("name", "namespace", "creationTimestamp", "uid", "resourceVersion")),
    *("metadata.labels.component", "metadata.labels.tier", "metadata.labels.k8s-app"),
    *("metadata.annotations.kubeadm.kubernetes.io/*", "metadata.annotations.kubernetes.io/config.*"),
    # Flags, variables and the release are read from the process.
    *("container.command", "container.args", "container.env", "container.image", "container.imagePullPolicy"),
    # A unit is not scheduled or preempted, and shares the host's network.
    *(f"spec.{key}" for key in ("priority", "priorityClassName", "preemptionPolicy", "tolerations", "nodeName", "schedulerName")),
    *("spec.hostNetwork", "spec.enableServiceLinks", "spec.automountServiceAccountToken", "spec.imagePullSecrets"),
    *("spec.dnsPolicy=Default", "spec.dnsPolicy=ClusterFirst", "container.resources.requests"),
    # The unit's restarts and the gate take their place.
    *("spec.restartPolicy", "spec.terminationGracePeriodSeconds"),
    *("container.livenessProbe", "container.readinessProbe", "container.startupProbe"),
    # The unit's account and sandbox are at least as strict.
    *(f"*.securityContext.{key}" for key in ("runAsUser", "runAsGroup", "runAsNonRoot", "readOnlyRootFilesystem")),
    *("*.securityContext.allowPrivilegeEscalation", "*.securityContext.capabilities.drop", "*.securityContext.privileged=False"),
    *("*.securityContext.seccompProfile.type=RuntimeDefault", "*.securityContext.seccompProfile.type=Unconfined"),
    *("*.securityContext.capabilities.add=NET_BIND_SERVICE", "spec.hostPID=False", "spec.hostIPC=False"),
    # ``_mounts`` judges the paths.
    *("volumes.*.name", "volumes.*.hostPath", *(f"mounts.*.{key}" for key in ("name", "mountPath", "readOnly", "subPath"))),
)
OWN_RESOLVER = ("ClusterFirstWithHostNet", "None")
# Go's standard library reads these files, although no flag names them.
SYSTEM_FILES = (
    *("/etc/ssl/certs", "/etc/ssl/cert.pem", "/etc/pki/tls", "/etc/pki/ca-trust", "/etc/ca-certificates"),
    *("/usr/share/ca-certificates", "/usr/local/share/ca-certificates"),
    *("/etc/hosts", "/etc/resolv.conf", "/etc/nsswitch.conf", "/etc/localtime"),
)
FLEX_VOLUMES = "/kubelet-plugins/volume/exec"  # kubeadm mounts it writable, though the controller manager only reads it
READ_ONLY_BINDS = ("unit", "Service", "BindReadOnlyPaths")


def account(predecessor: Predecessor, texts: Mapping[str, str]) -> Ledger:
    """
    Sort the fields of the running manifest into those that are carried over, offered to the operator, or only reported.

    ``texts`` holds the files that the components read, by path.
    """
    ledger = Ledger()
    for path, source in [*predecessor["sources"].items()][-1:]:
        pod = inspection.document(source["text"])
        spec = pod.get("spec") or {}
        container = (spec.pop("containers", None) or [{}])[0]  # the inspection refuses further ones
        _mounts(ledger, predecessor, texts, spec, container)
        _resolver(ledger, predecessor, spec)
        _limits(ledger, (container.get("resources") or {}).get("limits") or {})
        _hosts_and_preparations(ledger, spec)
        volumes = {volume.get("name"): volume for volume in spec.pop("volumes", None) or []}
        mounts = {mount.get("mountPath"): mount for mount in container.pop("volumeMounts", None) or []}
        if names := [*_unknown({**pod, "container": container, "volumes": volumes, "mounts": mounts})]:
            ledger.notes.append(f"nothing replaces these fields of {path}: {', '.join(names)}. Check what depends on them.")
    return ledger


def _unknown(fields: Mapping[str, Any], prefix: str = "") -> Iterator[str]:
    """Yield the dotted name of each field that is not HARMLESS."""
    for key, value in fields.items():
        name = f"{prefix}{key}"
        if value is None or _is_harmless(name):
            continue
        if isinstance(value, dict) and (value or not name.startswith("volumes.")):  # `emptyDir: {}` is empty, but counts
            yield from _unknown(value, f"{name}.")
        elif not all(_is_harmless(f"{name}={part}") for part in (value if isinstance(value, list) else [value])):
            yield name


def _is_harmless(name: str) -> bool:
    return any(fnmatch.fnmatchcase(name, pattern) for pattern in HARMLESS)


def _mounts(
    ledger: Ledger, predecessor: Predecessor, texts: Mapping[str, str], spec: Mapping[str, Any], container: Mapping[str, Any]
) -> None:
    """
    Record the pod's mounts that the unit needs, or may need.

    A path in a flag, or in a file that a flag names, is translated to the host's path, and so needs no mount.
    """
    values = [part for value in predecessor["flags"].values() for part in listed(value)]
    used = [*texts, *(path for value in values for path in inspection.PATH.findall(value))]
    sockets = [path for text in texts.values() for path in re.findall(r"""(?:unix://|udsName: *["']?)(/[^\s"',}]+)""", text)]
    used += inspection.on_host(predecessor["mounts"], sockets)
    writable = [mount["mountPath"].rstrip("/") for mount in container.get("volumeMounts") or [] if not mount.get("readOnly")]
    for point, declared in inspection.volumes(spec, container).items():
        source = predecessor["mounts"].get(point, declared)
        is_system = any(holds(path, point) or holds(point, path) for path in SYSTEM_FILES)
        is_used, bind = any(holds(source, path) for path in used), [systemd.bind(source, point)]
        if point in (source, declared):
            if point in writable and not (is_used or is_system or point.endswith(FLEX_VOLUMES)):
                reason = f"it can write to {point}, which no flag names. Its unit could not."
                ledger.offers.append(Suggestion(reason, ("unit", "Service", "ReadWritePaths"), [systemd.word(point)]))
        elif is_system:
            ledger.carry(f"the mount at {point}", READ_ONLY_BINDS, bind)
            ledger.notes.append(f"its unit mounts {source} at {point}. Keep that on every controller, readable by all accounts.")
        elif not is_used:
            path = ("unit", "Service", "BindPaths") if point in writable else READ_ONLY_BINDS
            ledger.offers.append(
                Suggestion(f"it has {source} at {point}, which no flag names. Its account needs access.", path, bind)
            )


def _resolver(ledger: Ledger, predecessor: Predecessor, spec: dict[str, Any]) -> None:
    """Give the unit the resolv.conf that the kubelet has made, and take the fields that this covers out of ``spec``."""
    if not (text := predecessor.get("resolver")) or not (spec.get("dnsPolicy") in OWN_RESOLVER or spec.get("dnsConfig")):
        return
    names = " and ".join(key for key in ("dnsPolicy", "dnsConfig") if spec.pop(key, None))
    ledger.entries["files", "resolv.conf", "text"] = text
    ledger.carry(names, READ_ONLY_BINDS, ["-{live}/resolv.conf:/etc/resolv.conf"])  # nothing is live in the first rehearsal
    ledger.notes.append(
        f"its unit mounts a resolv.conf for its {names}. Linux drops that mount if the host replaces its own file, as a DHCP "
        "client may. Prevent that, or restart the unit then."
    )


def _limits(ledger: Ledger, limits: dict[str, Any]) -> None:
    """Translate the memory and CPU limits into systemd directives, and remove them from ``limits``."""
    for resource, option in (("memory", "MemoryMax"), ("cpu", "CPUQuota")):
        match = re.fullmatch(r"(\d*\.?\d+)([A-Za-z]*)", str(limits.get(resource)))
        if match and match[2] in FACTORS:
            del limits[resource]
            if amount := float(match[1]) * FACTORS[match[2]]:  # 0 is no limit
                value = f"{math.ceil(round(amount * 100, 3))}%" if resource == "cpu" else f"{math.ceil(amount / 2**20)}M"
                ledger.carry(f"the {resource} limit", ("unit", "Service", option), value)


def _hosts_and_preparations(ledger: Ledger, spec: dict[str, Any]) -> None:
    """Add advice on ``hostAliases`` and ``initContainers`` to the notes, and remove both fields from ``spec``."""
    if aliases := spec.pop("hostAliases", None):
        lines = ", ".join(f"`{alias.get('ip')} {' '.join(alias.get('hostnames') or [])}`" for alias in aliases)
        ledger.notes.append(f"its unit does not get the pod's hostAliases. Add {lines} to /etc/hosts of every controller.")
    for container in spec.pop("initContainers", None) or []:
        is_sidecar = container.get("restartPolicy") == "Always"
        advice = "Give it a static pod of its own." if is_sidecar else "If it is needed, make it an ExecStartPre of the unit."
        ledger.notes.append(f"{container.get('name')} of its initContainers no longer runs. {advice}")
