"""Describe what differs between the declared generation and the live one, in words fit for an operator."""

import difflib
import re
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.generation import build, disk
from k8s_core.machine.generation.disk import Files, GenerationFile
from k8s_core.model.config import display
from k8s_core.model.config.derive import releases
from k8s_core.model.config.types import Component
from k8s_core.model.pki import pem
from k8s_core.system.pki import kubeconfig

FIXED = ("start", "unit")
NOT_SHOWN = "changed (secret, not shown)"
# Configurations that are shown, unless one of them has a key like SECRET_KEY.
PUBLIC = re.compile(r"^kind: (?:Policy|(?:KubeScheduler|Admission|Authentication|Authorization|Tracing)Configuration)$", re.M)
SECRET_KEY = re.compile(r"^[\s-]*\w*(?:token|password|secret|credential|keyData)\w*:", re.M | re.I)
PAIR = re.compile(r"client-(?:certificate|key)-data: .*")  # in a kubeconfig
VARIABLE = re.compile(r"^(Environment|SetCredential\w*|Exec(?!Start=)\w+)=.*$", re.M)


def differences(component: Component) -> dict[str, Any]:
    """
    Return how the declared generation differs from the live one, as a state's ``changes``: flags, files, never secrets.

    Changed owners and modes are no difference, as ``owners`` fixes them in place.
    """
    live = disk.target(component["home"], "live")
    wanted, present = build.contents(component), build.as_prepared(component, live)
    if present and disk.digest_of(wanted) == disk.digest_of(present):
        return {}
    changes: dict[str, Any] = {"generation": {"old": live, "new": disk.digest_of(wanted)}}
    old_start, new_start = disk.text_of(present, "start"), wanted["start"].text
    old, new = disk.flags_in(old_start), disk.flags_in(new_start)
    if not present:
        return changes | {"release": {"old": None, "new": component["release"]}}
    if _head(old_start) != _head(new_start):
        changes["release"] = {"old": releases.of_start(old_start), "new": component["release"]}
    flag_changes = {
        flag: {"old": display.flag(flag, old.get(flag)), "new": display.flag(flag, new.get(flag))}
        for flag in sorted({*old, *new})
        if old.get(flag) != new.get(flag)
    }
    if flag_changes:
        changes["flags"] = flag_changes
    if disk.text_of(present, "unit") != wanted["unit"].text:
        texts = (VARIABLE.sub(r"\1=(not shown)", text) for text in (disk.text_of(present, "unit"), wanted["unit"].text))
        changes["unit"] = diff(*texts) or "changed (variables or commands, not shown)"
    pairs = {name: (present.get(name), wanted.get(name)) for name in sorted({*present, *wanted} - {*FIXED})}
    if files := {name: _file_change(before, after) for name, (before, after) in pairs.items() if _facts(before) != _facts(after)}:
        changes["files"] = files
    if set(changes) == {"generation"}:
        changes["damage"] = "files of the live generation have changed since it was prepared"
    return changes


def only_renews(component: Component) -> bool:
    """
    Tell whether the declared generation differs from the live one in nothing but certificates that were renewed, and their keys.

    They are for the same names and uses. A certificate with another name is another change, and so is another CA.
    """
    live = disk.target(component["home"], "live")
    return not beyond_renewal(build.as_prepared(component, live), build.contents(component))


def beyond_renewal(live: Files, declared: Files) -> list[str]:
    """Return the names of the files that differ between two generations in more than a renewed certificate or its key."""
    old, new = _without_renewable(live), _without_renewable(declared)
    return [name for name in sorted({*old, *new}) if old.get(name) != new.get(name)]


def only_reconnects(component: Component) -> bool:
    """Tell whether the declared generation differs from the live one in nothing but keys, CAs and the members of etcd."""
    changes, wanted = differences(component), build.contents(component)
    keys = {name for name, file in wanted.items() if file.text.startswith("-----BEGIN")}
    keys |= {name for name, file in component["files"].items() if "kubeconfig" in file or "encryption" in file}
    has_same_flags = {*changes.get("flags", ())} <= {"etcd-servers"}
    return {*changes} <= {"generation", "files", "flags"} and has_same_flags and {*changes.get("files", ())} <= keys


def _without_renewable(files: Files) -> dict[str, GenerationFile]:
    """Return the files of a generation, each with its text reduced to what a renewal of certificates leaves unchanged."""
    texts = {name: pem.without_stand_in(file.text) for name, file in files.items()}
    purposes = {name: pem.purpose(file.text) if pem.is_file(file.text) else "" for name, file in files.items()}
    keys = {pem.public_keys(texts[name])[0] for name, purpose in purposes.items() if purpose}
    for name, text in texts.items():
        if "client-key-data: " in text:
            texts[name] = PAIR.sub("", text) + pem.purpose(kubeconfig.certificate(text))
        elif purposes[name] or keys & {*pem.public_keys(text)[:1]}:
            texts[name] = purposes[name]
    return {name: file._replace(text=texts[name], secret=False) for name, file in files.items()}


def _facts(file: GenerationFile | None) -> GenerationFile | None:
    """Return the part of a file that the digest covers."""
    return file and file._replace(secret=False)


def _head(start: str) -> list[str]:
    """Return the lines of a start script that name the release, its checksum and the binary."""
    return [line.removesuffix(" \\") for line in start.splitlines() if line.startswith("exec ") or " sha256:" in line]


def diff(old: str, new: str) -> str:
    return "\n".join(difflib.unified_diff(old.splitlines(), new.splitlines(), "live", "declared", lineterm="", n=1))


def _file_change(old: GenerationFile | None, new: GenerationFile | None) -> str | dict[str, str]:
    """Describe how one file changes: certificates by serial, what is for everybody to see by diff, and the rest by word."""
    if old is None or new is None:
        return "added" if old is None else "removed"
    if old.text == new.text:
        return f"{old.user}:{old.group} {old.mode} to {new.user}:{new.group} {new.mode}"
    if old.secret or new.secret:
        return NOT_SHOWN
    if pem.is_stand_in(new.text):
        return _to_be_made(old.text, new.text)
    if pem.is_file(new.text):
        return {"old": _described(old.text), "new": _described(new.text)}
    return display.without_logins(diff(old.text, new.text)) if _is_public(old.text) and _is_public(new.text) else NOT_SHOWN


def _to_be_made(old: str, new: str) -> str:
    """Describe a certificate that is yet to be made by the names that it gets and loses."""
    before, after = pem.valid_for(old), pem.valid_for(new)
    removed = [san.partition(":")[2] for san in before if san not in after]
    added = [san.partition(":")[2] for san in after if san not in before]
    parts = [f"{word} {', '.join(names)}" for word, names in (("with", added), ("without", removed)) if names]
    if not parts:
        return "a new one, for the same names" if before else "a new one"
    return f"a new one, {' and '.join(parts)}"


def _is_public(text: str) -> bool:
    return bool(PUBLIC.search(text)) and not SECRET_KEY.search(text)


def _described(text: str) -> str:
    """Return a line for each certificate of a text; a text without any is only said to be another."""
    end = "-----END CERTIFICATE-----"
    with suppress(CommandExecutionError):
        return "; ".join(pem.describe(part + end) for part in text.split(end) if part.strip())
    return "not a certificate"
