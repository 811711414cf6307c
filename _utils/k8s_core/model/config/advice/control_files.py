"""This module warns of configuration files of the control plane that nothing reads, or that do not do what they seem to."""

import json
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.config import masking
from k8s_core.model.config.derive import election
from k8s_core.model.config.grammar import compounds, flags
from k8s_core.model.config.grammar.kinds import Notes
from k8s_core.model.config.parse import fields, placeholders
from k8s_core.model.config.parse.fields import POLICY
from k8s_core.model.config.schema import API, PILLAR, ComponentKey, listed
from k8s_core.model.config.sections import Shared
from k8s_core.model.util import messages

ADMISSION = "apiserver.config.k8s.io/AdmissionConfiguration"
FLAGS = {  # the flag of the API server that names a file of each kind
    POLICY: "audit-policy-file",
    ADMISSION: "admission-control-config-file",
    "apiserver.config.k8s.io/AuthenticationConfiguration": "authentication-config",
    "apiserver.config.k8s.io/AuthorizationConfiguration": "authorization-config",
    "apiserver.config.k8s.io/TracingConfiguration": "tracing-config-file",
    "apiserver.k8s.io/EgressSelectorConfiguration": "egress-selector-config-file",
}
# The admission plugins that take a configuration, and whether Kubernetes enables them by itself.
PLUGINS = {
    **dict.fromkeys(("EventRateLimit", "ImagePolicyWebhook", "PodNodeSelector", "PodTolerationRestriction"), False),
    **dict.fromkeys(("PodSecurity", "ResourceQuota", "MutatingAdmissionWebhook", "ValidatingAdmissionWebhook"), True),
    **dict.fromkeys(("MutatingAdmissionPolicy", "ValidatingAdmissionPolicy"), True),
}
SELECTORS = ("users", "userGroups", "verbs", "resources", "namespaces", "nonResourceURLs")  # of an audit rule
VERBS = (  # of resources, and the HTTP methods for other paths
    *("get", "list", "watch", "create", "update", "patch", "delete", "deletecollection", "proxy", "connect"),
    *("head", "options", "post", "put"),
)
SHORT_GROUPS = ("apps", "autoscaling", "batch", "extensions", "policy")  # the API groups without a dot
AUDITED = (*compounds.CORE_RESOURCES, "bindings", "componentstatuses", "*")  # the resources of the core API group


def notes(cfg: Shared, key: ComponentKey, declared: Mapping[str, Any]) -> Iterator[str]:
    """Yield the notes on a component's files. ``declared`` is its section as it is written."""
    words = {**placeholders.values(cfg, None), "live": "/live", "id": "id", "address": "address"}
    for name in (name for name in declared.get("files", {}) if name in cfg[key]["files"]):
        file, place = cfg[key]["files"][name], f"{PILLAR}:{key}:files:{name}"
        source = "yaml" if "yaml" in file else "text"
        if masking.has_private_key(file.get(source)):
            yield f"{place}: contains a private key, which reaches logs from here. Use the source `pillar` or `pki`."
        document = election.parsed(placeholders.fill(file.get(source), words))
        kind = _kind(document)
        if kind in FLAGS and (text := _unread(cfg, key, name, FLAGS[kind])):
            yield f"{place}: {text}"
        elif "yaml" in file and not _may_be_named(cfg, key, name):
            yield f'{place}: has no effect, as no flag and no other file names it. Refer to it as "{{live}}/{name}".'
        else:
            yield from (f"{':'.join((place, source, *path))}: {text}" for path, text in _problems(cfg, kind, document))


def _kind(document: Any) -> str:
    """Return the API group and kind of a configuration file, as GROUP/KIND."""
    return f"{str(fields.value_at(document, 'apiVersion')).rpartition('/')[0]}/{fields.value_at(document, 'kind')}"


def _may_be_named(cfg: Shared, key: ComponentKey, name: str) -> bool:
    """Tell whether a component's flags, unit or files name a file. The content of a secret file is not known here."""
    files = [*cfg[key]["files"].values()]
    places = [cfg[key]["settings"], cfg[key]["unit"], cfg["unit"], cfg["scheduler"]["config"], files]
    return name in json.dumps(places) or any("pillar" in file for file in files)


def _unread(cfg: Shared, key: ComponentKey, name: str, flag: str) -> str:
    """Return a note on a file that only this flag of the API server could name; "" if it does."""
    if key != "apiserver":
        return f"has no effect, as only {API} reads such a file. Move it to {PILLAR}:apiserver:files."
    current = str(cfg[key]["settings"].get(flag, "")).rpartition("/")[2]
    if current == name:
        return ""
    advice = f'Set {PILLAR}:{key}:settings:{flag} to "{{live}}/{name}"'
    if current in cfg[key]["files"]:
        return f"has no effect, as {API} reads {current} instead. {advice}, or write the content into that file."
    return f"has no effect, as no flag names it. {advice}."


def _problems(cfg: Shared, kind: str, document: Any) -> Notes:
    if kind == POLICY:
        for path in (ignored := fields.ignored(POLICY, document)):
            harm = " Its rule may then match every request." if path[0] == "rules" else ""
            yield path, fields.unknown(POLICY, path, API) + harm
        if not ignored:
            rules = _entries(document, "rules")
            yield from [*_audit_rules(rules)] or _silence(rules)
    elif kind == ADMISSION:
        yield from _plugins(cfg, _entries(document, "plugins"))


def _entries(document: Any, key: str) -> list[Mapping[str, Any]]:
    return [entry for entry in listed(document.get(key)) if isinstance(entry, Mapping)]


def _audit_rules(rules: list[Mapping[str, Any]]) -> Notes:
    """Yield the rules that match every request before others are asked, and those that match none."""
    for number, rule in enumerate(rules, 1):
        if number < len(rules) and not any(rule.get(name) for name in SELECTORS):
            yield ("rules",), f"rule {number} selects nothing, so it matches every request, and the later rules have no effect."
            return
        if empty := [name for name in SELECTORS if name in rule and not rule[name]]:
            yield ("rules", empty[0]), f"is empty in rule {number}, which then matches all of them. Name some, or remove the key."
        for verb in (verb for verb in map(str, listed(rule.get("verbs") or [])) if verb not in VERBS):
            advice = "Write such verbs as get, list, create and delete in lower case, or no `verbs` for all."
            yield ("rules", "verbs"), f"no request has the verb {verb!r}. {advice}"
        for key in ("users", "userGroups", "namespaces"):
            if any("*" in str(name) for name in listed(rule.get(key) or [])):
                note = f"takes no wildcard, so rule {number} does not match by it. Write each name, or no `{key}` for all."
                yield ("rules", key), note
        yield from (note for group in _entries(rule, "resources") for note in _audited_group(number, rule, group))


def _audited_group(number: int, rule: Mapping[str, Any], entry: Mapping[str, Any]) -> Notes:
    """Yield a note if an entry of a rule's ``resources`` matches no request, or more than it seems to."""
    group = str(entry.get("group") or "")
    names = [str(name).partition("/")[0] for name in listed(entry.get("resources") or [])]
    unknown = [name for name in names if (name != name.lower() if group else name not in AUDITED)]
    if group in ("core", "v1"):
        yield ("rules", "resources", "group"), f'no request has the API group {group}. Write "" for the core group.'
    elif group and "/" in group or group not in ("", "*", *SHORT_GROUPS) and "." not in group:
        yield ("rules", "resources", "group"), f"no request has the API group {group}. Write its full name, without a version."
    elif unknown:
        subject = f"the API group {group}" if group else "the core API group"
        hint = "" if group else messages.hint(unknown[0].lower(), AUDITED)
        yield (
            ("rules", "resources"),
            f"{subject} has no resource {unknown[0]}{hint}, so rule {number} does not match it. Write its plural in lower case, "
            "with its `group`.",
        )
    elif "resources" in entry and not names and rule.get("level") == "None":
        yield ("rules", "resources", "resources"), f"is empty in rule {number}, which then hides the whole API group."


def _silence(rules: list[Mapping[str, Any]]) -> Notes:
    if rules and all(rule.get("level") == "None" for rule in rules):
        note = "replaces the default rules, and each has the level None, so nothing is audited. End it with another level."
        yield ("rules",), note


def _plugins(cfg: Shared, plugins: list[Mapping[str, Any]]) -> Notes:
    """Yield the entries of an AdmissionConfiguration that the API server skips."""
    enabled, disabled = (
        flags.as_text(cfg["apiserver"]["settings"].get(f"{switch}-admission-plugins", "")).split(",")
        for switch in ("enable", "disable")
    )
    for plugin in plugins:
        name = str(plugin.get("name"))
        if name not in (*PLUGINS, *enabled):
            note = f"no plugin {name} takes a configuration{messages.hint(name, PLUGINS)}, so this is ignored."
            yield ("plugins", "name"), note
        elif name in disabled or not (name in enabled or PLUGINS[name]):
            yield ("plugins",), f"{name} is not enabled, so its configuration has no effect. Add it to enable-admission-plugins."
