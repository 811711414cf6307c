"""Start a binary with the declared flags where it can reach nothing; it exits before it serves."""

import json
import os
import re
import stat
import subprocess
from typing import Any, TypedDict

from k8s_core.errors import log_ignored, suppress
from k8s_core.machine.generation import build, disk, script
from k8s_core.model.config import schema
from k8s_core.model.config.derive import election
from k8s_core.model.config.parse import fields
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.nodes import node_check
from k8s_core.model.util import messages
from k8s_core.system import confined, files, run

TRIES = 6  # a component reports one error at a time
EVERYWHERE = re.compile(r"^(0\.0\.0\.0|127\..*|::|::1|localhost|)$")
EVERYWHERE_URL = re.compile(r"(://)(?:0\.0\.0\.0|127\.[\d.]+|\[::1?\]|localhost)(?=[:/,]|$)")
BOUND = re.compile(r"cannot assign requested address|address already in use|failed to create listener|address family not supp")
# Errors that come from the missing network, or from files that cannot be read or written, are not the flags' fault.
CAUSED_BY_ISOLATION = re.compile(
    r"\bdial (tcp|udp|unix)|\blookup |network is unreachable|no such host|default route|read-only file system|permission denied"
)
FATAL = (
    re.compile(r"^Error: (.*)$", re.M),
    re.compile(r'"command failed" err="((?:[^"\\]|\\.)*)"'),
    re.compile(r"^((?:invalid value .* for flag -|flag provided but not defined: -).*)$", re.M),
    re.compile(r"^((?:panic|fatal error|runtime): .*)$", re.M),
)
POLICY_FLAG = "audit-policy-file"
# The API server reads its audit policy only after it has opened its port. With these flags and those of its certificate and
# service accounts, it opens one on its own loopback, reads the policy, and exits at the webhook's file.
POLICY_FLAGS = {
    "advertise-address": confined.NOWHERE,
    "bind-address": "127.0.0.1",
    "etcd-servers": "http://127.0.0.1:1",
    "audit-webhook-config-file": "/nonexistent/kubeconfig",
}
POLICY_NEEDS = re.compile(rf"{POLICY_FLAG}|tls-(cert|private-key)-file|service-account-(issuer|key-file|signing-key-file)")
CERTIFICATES = ".certificates"
STREAMS = ("/dev/null", "/dev/stdout", "/dev/stderr")


class Flag(TypedDict):
    type: str
    help: str


class Known(TypedDict):
    """What a binary says in ``--help``."""

    flags: dict[str, Flag]
    gates: list[str]
    plugins: list[str]  # of admission


def pillar_key(component: Component, flag: str | None = None) -> str:
    if flag == "config" and component["name"] == "kube-scheduler":
        return "kubernetes_controller:scheduler:config"  # where the content of that file is declared
    return f"kubernetes_controller:{component['key']}:settings" + (f":{flag}" if flag else "")


def title(component: Component) -> str:
    return f"{component['name']} {component['release']}"


def problems(component: Component, directory: str, settings: Settings, known: Known) -> tuple[list[str], list[str]]:
    """Return the errors and the warnings of the binary's start."""
    errors: list[str] = []
    warnings: list[str] = []
    seen: set[str] = set()
    for _ in range(TRIES):
        output = _start(component, directory, settings)
        if output is None:
            unchecked = "values and feature gates are not checked before the rehearsal"
            return errors, [f"{title(component)}: this controller cannot create namespaces, so {unchecked}."]
        warnings += re.findall(r"^(Flag --.* has been deprecated, .*)$", output, re.M)
        complaint = _complaint(output)
        if not complaint or complaint in seen:
            break
        seen.add(complaint)
        error, rest = _error_for(component, settings, known, complaint)
        errors.append(error)
        if rest is None:
            break
        settings = rest
    warnings = [f"{pillar_key(component, _blamed(line, settings))}: {line}" for line in dict.fromkeys(warnings)]
    if not errors and POLICY_FLAG in settings:
        errors, ignored = _ignored_fields(component, directory, settings)
        warnings += ignored
    unlisted = _gates(settings) - set(known["gates"]) if known["gates"] and not errors else set()
    return errors, warnings + [
        f"{pillar_key(component, 'feature-gates')}: {title(component)} does not list {name} any "
        f"more{messages.hint(name, known['gates'])}, and a later release will refuse it."
        for name in sorted(unlisted)
    ]


def _ignored_fields(component: Component, directory: str, settings: Settings) -> tuple[list[str], list[str]]:
    """
    Return the errors and warnings for the fields of the audit policy that the API server ignores.

    As on nodes, such a field is an error if this change adds it to a running component. One that the pillar spells out has a
    note already, and so gets no warning.
    """
    name = str(settings[POLICY_FLAG]).removeprefix(f"{component['home']}/live/")
    file, live = component["files"].get(name, {}), disk.flags(component["home"])
    former = files.text(str(live.get(POLICY_FLAG, "")))
    if "yaml" in file and (not live or former == files.text(f"{directory}/{name}")):  # so there is nothing to add to the notes
        return [], []
    own = {flag: value for flag, value in settings.items() if POLICY_NEEDS.fullmatch(flag)}
    output, before = _start(component, directory, own | POLICY_FLAGS, may_bind=True) or "", election.parsed(former)
    key = f"{schema.PILLAR}:{component['key']}:files:{name}" if file else pillar_key(component, POLICY_FLAG)
    errors, warnings = [], []
    for path in node_check.unknown_fields(output):
        text = f"{key}: {':'.join(path)}: {fields.unknown(fields.POLICY, path, title(component))}"
        if live and not fields.has(before, path) and "unknown-fields" not in component["ignore"]:
            errors.append(f"{text} The audit log would not be as declared. {messages.override('unknown-fields')}")
        elif not fields.has(election.parsed(file.get("yaml", file.get("text"))), path):
            warnings.append(text)
    for repeated in re.findall(r'key \\*"(\w+)\\*" already set|duplicate field \\*"([^"\\]+)', output):
        warnings.append(f"{key}: has {''.join(repeated)} twice in one place, and {title(component)} reads only the last.")
    return errors, warnings


def _error_for(component: Component, settings: Settings, known: Known, complaint: str) -> tuple[str, Settings | None]:
    """Return the error for a complaint, and the settings without its cause; None for them if it hides all other errors."""
    gate = re.search(r"unrecognized feature gate: (\w+)|cannot set feature gate (\w+)|invalid value of (\w+)=", complaint)
    if gate and "feature-gates" in settings:
        name, pairs = next(filter(None, gate.groups())), settings["feature-gates"].split(",")
        unknown = f"{title(component)} has no feature gate {name}{messages.hint(name, known['gates'])}. Remove it"
        kept = [pair for pair in pairs if _gate(pair) != name]
        rest = {**settings, "feature-gates": ",".join(kept)} if kept != pairs else None
        return f"{pillar_key(component, 'feature-gates')}: {unknown if gate[1] else complaint}.", rest
    flag = _blamed(complaint, settings)
    is_syntax_error = "invalid argument" in complaint or "invalid value" in complaint
    others = {name: value for name, value in settings.items() if name != flag}
    error = f"{pillar_key(component, flag)}: {title(component)} refuses it: {complaint}."
    return error, others if flag and is_syntax_error else None


def _gate(pair: str) -> str:
    return pair.partition("=")[0].rpartition(":")[2]


def _gates(settings: Settings) -> set[str]:
    return {_gate(pair) for pair in settings.get("feature-gates", "").split(",") if pair}


def _start(component: Component, directory: str, settings: Settings, may_bind: bool = False) -> str | None:
    """
    Start the binary where it can reach, bind and write nothing; return its output, or None if that is not possible.

    The directories that it writes to need not be there yet: each has a place in the draft, and so have pipes and devices. With
    ``may_bind``, it keeps its address, which can be that of the loopback that only this process has.
    """
    moved = [*_special_files(settings), *sorted(component["directories"], reverse=True)]
    places = {path: f"{directory}/.place-{number:02}" for number, path in enumerate(moved)}
    account = run.Credentials(run.NOBODY.user, build.group_id(component))
    for path, place in {**places, "": f"{directory}/{CERTIFICATES}"}.items():
        if path in component["directories"] or not path:
            os.makedirs(place, mode=0o700, exist_ok=True)
        else:
            os.close(os.open(place, os.O_CREAT | os.O_WRONLY, 0o600))
        os.chown(place, *account)  # the directory above it is root's, so it cannot be replaced
    harmless = _without_effect(component, directory, settings, places)
    arguments = script.arguments(harmless | ({"bind-address": settings["bind-address"]} if may_bind else {}))
    try:
        output = confined.run([component["binary"], *arguments], writable=directory, account=account)["output"]
    except subprocess.SubprocessError as exc:
        log_ignored(exc)
        return None
    for path, place in places.items():
        output = output.replace(place, path)
    return output.replace(directory, f"{component['home']}/live")


def _without_effect(component: Component, directory: str, settings: Settings, places: dict[str, str]) -> Settings:
    """Return the settings with files where they are staged, others where they may be written, and no address to bind."""
    staged = disk.staged_flags({"home": component["home"], "settings": settings}, directory)
    changed = {flag: _moved(value, places) for flag, value in staged.items()}
    if component["name"] == "etcd":
        for flag in ("listen-peer-urls", "listen-client-urls"):
            if flag in changed:
                changed[flag] = EVERYWHERE_URL.sub(rf"\g<1>{confined.NOWHERE}", changed[flag])
        return changed
    if EVERYWHERE.match(changed.get("bind-address", "")):
        changed["bind-address"] = confined.NOWHERE
    if "tls-cert-file" not in changed:
        changed["cert-dir"] = f"{directory}/{CERTIFICATES}"  # where it would put a certificate of its own making
    return changed


def _moved(value: Any, places: dict[str, str]) -> Any:
    """Return the value of a flag (a string, or a list of them) with paths below ``places`` at theirs."""
    if isinstance(value, list):
        return [_moved(part, places) for part in value]
    for path, place in places.items():  # the deepest first
        value = re.sub(rf"(?<![^,:=])((?:file://)?){re.escape(path)}(?=[/,]|$)", rf"\g<1>{place}", value)
    return value


def _special_files(settings: Settings) -> list[str]:
    """Return the pipes and devices that ``settings`` name. They accept writes even on a read-only mount."""
    elements = [part for value in settings.values() for entry in schema.listed(value) for part in re.split(r"[,=]", entry)]
    paths = dict.fromkeys(element.removeprefix("file://") for element in elements)
    kinds = (stat.S_ISFIFO, stat.S_ISCHR, stat.S_ISBLK)
    return [path for path in paths if path.startswith("/") and path not in STREAMS and confined.is_a(path, *kinds)]


def _complaint(output: str) -> str | None:
    """Return the error with which a component exited; None if it got as far as binding its address, or printed none."""
    if BOUND.search(output):
        return None
    complaints = [match for pattern in FATAL for match in pattern.findall(output)] + _logged(output)
    complaint = complaints[-1].replace('\\"', '"').strip().rstrip(".") if complaints else None
    return None if complaint and CAUSED_BY_ISOLATION.search(complaint) else complaint


def _logged(output: str) -> list[str]:
    """Return the errors of a log in JSON."""
    errors = []
    for line in output.splitlines():
        with suppress(ValueError):
            entry = json.loads(line) if line.startswith("{") else {}
            error = entry.get("error") or entry.get("err")
            if error and (entry.get("level") in ("warn", "error", "fatal", "panic") or entry.get("msg") == "command failed"):
                errors.append(str(error))
    return errors


def _blamed(complaint: str, settings: Settings) -> str | None:
    """Return the flag among ``settings`` that a complaint is about, or None: by its form, by the first name, by a file."""
    named = re.search(r'for "(?:-\w, )?--([\w-]+)" flag|for flag -([\w-]+)|^Flag --([\w-]+) has', complaint)
    if named:
        name = next(filter(None, named.groups()))
        return name if name in settings else None
    places = {flag: _place(complaint, flag, value) for flag, value in settings.items()}
    mentions = {flag: place for flag, place in places.items() if place}
    if mentions:
        return min(mentions, key=lambda flag: mentions[flag])
    if re.search(r"decoding error|KubeSchedulerConfiguration", complaint) and "config" in settings:
        return "config"
    quoted = set(re.findall(r'"([^"]+)"', complaint))
    parts = {flag: {part for entry in schema.listed(value) for part in entry.split(",")} for flag, value in settings.items()}
    return next((flag for flag in settings if quoted & parts[flag]), None)


def _place(complaint: str, flag: str, value: str | list[str]) -> tuple[int, int] | None:
    """Return where a complaint names a flag, to be compared with others: the first one counts, then the longest; last a file."""
    pattern = re.escape(flag).replace(r"\-", "[ -]")  # some say `cipher suites`
    named = re.search(rf"(?:^|[^\w-]|--){pattern}(?![\w-])", complaint)
    if named and ("-" in flag or "--" in named[0]):
        return named.start(), -len(flag)
    if any(path.startswith("/") and re.search(re.escape(path) + r"(?![\w.-])", complaint) for path in schema.listed(value)):
        return len(complaint), 0
    return None
