"""This module warns of configuration files of the control plane that nothing reads, or that do not do what they seem to."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.config import masking
from k8s_core.model.config.derive import election
from k8s_core.model.config.grammar import compounds, flags
from k8s_core.model.config.grammar.kinds import Notes
from k8s_core.model.config.parse import fields, placeholders
from k8s_core.model.config.parse.fields import POLICY
from k8s_core.model.config.schema import API, CONTROL_PLANE, PILLAR, ComponentKey, listed
from k8s_core.model.config.sections import DeclaredFile, Shared
from k8s_core.model.pki import contents
from k8s_core.model.util import messages

AUTHENTICATION = "apiserver.config.k8s.io/AuthenticationConfiguration"
ADMISSION = "apiserver.config.k8s.io/AdmissionConfiguration"
FLAGS = {  # the flag of the API server that names a file of each kind
    POLICY: "audit-policy-file",
    ADMISSION: "admission-control-config-file",
    AUTHENTICATION: "authentication-config",
    "apiserver.config.k8s.io/AuthorizationConfiguration": "authorization-config",
    "apiserver.config.k8s.io/TracingConfiguration": "tracing-config-file",
    "apiserver.k8s.io/EgressSelectorConfiguration": "egress-selector-config-file",
}
NAMING = (FLAGS[ADMISSION], "authorization-config")  # the flags whose files name other configuration files
FIRST_KEY, NEXT_DOCUMENT = re.compile(r"^\w", re.M), re.compile(r"^---\s*^[ \t]*[\w-]", re.M)
CONFIGURATION_NAME = re.compile(r".*(\.(ya?ml|json|conf|csv)|kubeconfig)")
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
    files, program = cfg[key]["files"], CONTROL_PLANE[key]
    names = [name for name in declared.get("files", {}) if name in files]
    read = _read(cfg, key) if names else {}
    words = {**placeholders.values(cfg, None), "live": "/live", "id": "id", "address": "address"}
    for name in names:
        file, place = files[name], f"{PILLAR}:{key}:files:{name}"
        source = "yaml" if "yaml" in file else "text"
        if masking.has_private_key(file.get(source)):
            yield f"{place}: contains a private key, which reaches logs from here. Use the source `pillar` or `pki`."
        document = election.parsed(placeholders.fill(file.get(source), words))
        if name not in read and (text := _unread(cfg, key, name, document, read)):
            yield f"{place}: {text}"
            continue
        if _has_second_document(file.get("text") or "") and re.search(r"^kind: *Policy\b", file["text"], re.M):
            yield f"{place}:text: {program} reads only the first YAML document. Remove the line `---`."
        yield from (f"{':'.join((place, source, *path))}: {text}" for path, text in _problems(cfg, document, program))


def _has_second_document(text: str) -> bool:
    """Tell whether content follows a line ``---`` that itself follows content."""
    first = FIRST_KEY.search(text)  # one pattern for both would search the rest of the text again from each line
    return bool(first and NEXT_DOCUMENT.search(text, first.end()))


def _read(cfg: Shared, key: ComponentKey) -> dict[str, DeclaredFile]:
    """Return the files that a component's flags and unit name, and those that these files name in turn."""
    files, command = cfg[key]["files"], json.dumps([cfg[key]["settings"], cfg[key]["unit"], cfg["unit"]])
    texts = re.findall(r"live\}?/([\w.-]+)", command)
    read: dict[str, DeclaredFile] = {}
    while texts:
        for name in {*re.findall(r"[\w.-]+", texts.pop())} & files.keys() - read.keys():
            read[name] = files[name]
            content = cfg["scheduler"]["config"] if "config" in files[name] else files[name].get("yaml")
            texts.append(files[name].get("text") or json.dumps(content))
    return read


def _unread(cfg: Shared, key: ComponentKey, name: str, document: Any, read: Mapping[str, DeclaredFile]) -> str:
    """Return a note on a file that nothing is known to name; "" if it is no configuration, or a secret file may name it."""
    file, kind = cfg[key]["files"][name], fields.kind_of(document)
    if flag := FLAGS.get(kind):
        if key != "apiserver":
            return f"has no effect, as only {API} reads such a file. Move it to {PILLAR}:apiserver:files."
        advice = f'Set {PILLAR}:{key}:settings:{flag} to "{{live}}/{name}"'
        if (current := str(cfg[key]["settings"].get(flag)).removeprefix("{live}/")) in read:
            return f"has no effect, as {API} reads {current} instead. {advice}, or write the content into that file."
        return f"has no effect, as no flag names it. {advice}."
    is_configuration = kind or "yaml" in file or (CONFIGURATION_NAME.fullmatch(name) and {"text", "pillar"} & {*file})
    parents = [str(path).removeprefix("{live}/") for flag in NAMING if (path := cfg[key]["settings"].get(flag))]
    is_hidden = any(parent not in read or "pillar" in read[parent] for parent in parents)
    if not is_configuration or is_hidden:
        return ""
    return f'has no effect, as no flag and no other file names it. Refer to it as "{{live}}/{name}".'


def _problems(cfg: Shared, document: Any, program: str) -> Notes:
    kind = fields.kind_of(document)
    if problems := [*fields.of_kind(document, program)]:
        for path, text in problems:
            is_selector = kind == POLICY and path[0] == "rules"
            yield path, f"{text} Its rule may then match every request." if is_selector else text
    elif kind == POLICY:
        if not any(cfg["apiserver"]["settings"].get(flag) for flag in ("audit-log-path", "audit-webhook-config-file")):
            yield (), "has no effect, as neither audit-log-path nor audit-webhook-config-file is set."
        rules = _entries(document, "rules")
        yield from [*_audit_rules(rules)] or _silence(rules)
    elif kind == AUTHENTICATION:
        for issuer in _entries(document, "jwt"):
            text = str(fields.value_at(issuer, "issuer", "certificateAuthority") or "")
            if contents.without_private_keys(text) != text:
                note = f"{API} would miss a certificate in it. Give each BEGIN and END a line of its own, equally indented."
                yield ("jwt", "issuer", "certificateAuthority"), note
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
    """Yield the entries of an AdmissionConfiguration that the API server skips, and the fields that it ignores in the others."""
    enabled, disabled = (
        flags.as_text(cfg["apiserver"]["settings"].get(f"{switch}-admission-plugins", "")).split(",")
        for switch in ("enable", "disable")
    )
    seen = set()
    for plugin in plugins:
        name = str(plugin.get("name"))
        if name not in (*PLUGINS, *enabled):
            note = f"no plugin {name} takes a configuration{messages.hint(name, PLUGINS)}, so this is ignored."
            yield ("plugins", "name"), note
        elif name in disabled or not (name in enabled or PLUGINS[name]):
            yield ("plugins",), f"{name} is not enabled, so its configuration has no effect. Add it to enable-admission-plugins."
        elif name in seen:
            yield ("plugins",), f"has {name} twice, and {API} reads only the first entry."
        elif plugin.get("path") and plugin.get("configuration"):
            yield ("plugins", "path"), f"is ignored for {name}, which has a `configuration`, too."
        seen.add(name)
        problems = fields.of_kind(plugin.get("configuration"), API)
        yield from ((("plugins", "configuration", *path), text) for path, text in problems)
