"""This module explains how and why the flags of a declared component differ from those that the former installer set."""

from collections.abc import Collection, Iterator

from k8s_core.model.adoption import outdated, settings
from k8s_core.model.config.components import FIRST_START
from k8s_core.model.config.grammar import flags
from k8s_core.model.config.schema import API_CLIENTS, SCHEDULER
from k8s_core.model.config.types import Component, Settings

MOVED = "The formula keeps the file with each generation, and issues certificates anew where it has their CA."
DECLARED, MAJORITY, DEFAULT = "The pillar says so.", "Other controllers have it that way.", "It is the formula's default."
KUBECONFIGS = ("authentication-kubeconfig", "authorization-kubeconfig", "kubeconfig")
# For the controller manager and the scheduler, the files that these flags name get new content, not only a new path.
OF_CLIENTS = ("cluster-signing-", "client-ca-file", "requestheader-", *KUBECONFIGS)
MAX_VALUE = 60  # a longer value is left out of the list of changes
# The reason for each change, by prefixes of flag names. The first match counts.
REASONS = {
    ("admission-control-config-file",): "Pods beyond the Pod Security level baseline get a warning, and are still admitted.",
    ("audit-log-path",): "The audit log needs a directory of its own. Earlier logs stay where they are.",
    ("audit-",): "The formula keeps an audit log.",
    ("cluster-signing-",): (
        "When the adoption is finished, a separate CA signs CSRs, so no controller needs the cluster CA's key."
    ),
    ("encryption-provider-config",): "The formula manages encryption at rest, with the same providers as now.",
    ("etcd-servers",): "An API server that knows all members outlasts a restart of one.",
    ("goaway-chance", "shutdown-"): "A load balancer can then spread clients, and a restart fails no request.",
    ("profiling", "tls-cipher-suites", "cipher-suites", "tls-min-version", "use-service-account-credentials"): (
        "Hardening (docs/cis.md)."
    ),
    ("client-cert-auth", "peer-client-cert-auth"): "Only clients and members with a certificate may connect.",
    ("proxy-client-", "requestheader-"): "The formula and aggregated APIs authenticate through the front proxy.",
    ("tls-", "cert-dir", "client-ca-file"): "The formula provides the serving certificate and the CAs of clients.",
    (*KUBECONFIGS, "master"): "It uses the API server of its own controller.",
    ("advertise-address", "secure-port", "service-cluster-ip-range", "cluster-", "terminated-pod-gc-threshold"): (
        "The formula sets this explicitly."
    ),
}
OF_COMPONENT: dict[str, dict[tuple[str, ...], str]] = {
    "etcd": {
        (*FIRST_START, *settings.DISCOVERY, "force-new-cluster"): "Only a member without data reads it.",
        ("name",): "A member is named after its minion. Its ID stays.",
        settings.OBSOLETE: "etcd has no such flag any more.",
        (outdated.EXPERIMENTAL, *outdated.RENAMED): "etcd 3.7 has only the successors of experimental flags.",
        ("feature-gates",): "A member checks its data when it starts, and gates replace experimental flags.",
    },
    SCHEDULER: {("config", "kubeconfig", "leader-elect", "kube-api-"): "These move to the scheduler's configuration file."},
}


def of_flags(old: Settings, component: Component, proposed: Component, differing: Collection[str]) -> Iterator[str]:
    """
    Yield one line for each reason why flags change, with the flags that change for that reason.

    ``old`` holds the former installer's flags, and ``proposed`` is the component as the generated pillar would declare it.
    ``differing`` names the flags whose values are not the same on all controllers.
    """
    new, live, groups = component["settings"], f"{component['home']}/live/", dict[str, list[str]]()
    for flag in sorted({*old, *new}):
        before, after = old.get(flag), new.get(flag)
        if _is_same(flag, before, after):
            continue
        is_file = live in flags.as_text(after)
        if after != proposed["settings"].get(flag):
            reason = DECLARED
        elif before and is_file and not (component["name"] in API_CLIENTS and flag.startswith(OF_CLIENTS)):
            reason = MOVED
        else:
            reason = MAJORITY if flag in differing else _reason(component["name"], flag)
        change = flag if reason == MOVED else _change(flag, before, after, is_file)
        groups.setdefault(reason, []).append(settings.generalised(change, component["address"]))
    for reason, changes in sorted(groups.items(), key=lambda group: group[0] == MOVED):
        yield f"{', '.join(changes)}. {reason}"


def _is_same(flag: str, before: str | list[str] | None, after: str | list[str] | None) -> bool:
    if flag == "bind-address":
        before = before or "0.0.0.0"  # noqa: S104 (what a component does without the flag)
    if flag.endswith("-urls") and before and after:
        return {*str(before).split(",")} == {*str(after).split(",")}
    return (settings.plain(before) or None) == (settings.plain(after) or None)


def _reason(name: str, flag: str) -> str:
    reasons = {**OF_COMPONENT.get(name, {}), **REASONS}
    return next((reason for beginnings, reason in reasons.items() if flag.startswith(beginnings)), DEFAULT)


def _change(flag: str, before: object, after: object, is_file: bool) -> str:
    """Describe the change of one flag: ``-flag`` if it is removed, ``+flag`` if it is added, and no sign otherwise."""
    if not after:
        return f"-{flag}"
    value = "" if is_file or len(flags.as_text(after)) > MAX_VALUE else f"={flags.as_text(after)}"
    if not before:
        return f"+{flag}{value}"
    return flag if is_file else f"{flag}{value} (until now {flags.as_text(before)})"
