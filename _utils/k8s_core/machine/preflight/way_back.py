"""Check whether a declared generation can take the place of its predecessor, and give it back."""

import os
import re
from collections.abc import Iterator

from k8s_core.machine.generation import adoption, disk, live
from k8s_core.machine.generation.adoption import AdoptionRecord
from k8s_core.machine.preflight import trust
from k8s_core.machine.probe import installer
from k8s_core.model.adoption.inspection import origin
from k8s_core.model.adoption.settings import RETENTION, retention
from k8s_core.model.checks import guarantees, overlap
from k8s_core.model.config.derive.releases import minor
from k8s_core.model.config.schema import API, PILLAR, listed
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.pki import pem
from k8s_core.system import files, namespaces

FINISH = "Revert that, or finish the adoption first: `salt-run k8s_rollout.adopt finish=True`"


def refusals(component: Component, directory: str) -> Iterator[str]:
    """
    Yield why a generation and its predecessor cannot replace each other. ``directory`` has the draft. Old and new serve side by
    side during an adoption, and the old may follow until its end.
    """
    if not (record := adoption.predecessor(component)):
        return
    name, is_pending = component["name"], bool(adoption.pending(component))
    advice = "Declare what runs now, and change it after the adoption." if is_pending else FINISH
    if record["release"] and minor(record["release"]) != minor(component["release"]):
        key = "etcd:release" if name == "etcd" else "release"
        yield (
            f"{PILLAR}:{key}: {component['release']} is declared, but the former installer uses {record['release']}, so the "
            f"adoption could no longer be abandoned. {advice}"
        )
    declared = disk.staged_flags(component, directory)
    for flag in ("data-dir", "wal-dir") if name == "etcd" else ():
        old, new = (os.path.realpath(flags.get(flag) or "/") for flags in (record["flags"], declared))
        if old != new:
            present = record["flags"].get(flag) or "none"
            yield f"{PILLAR}:etcd: its {origin(record)} has a different --{flag} than the pillar ({present}). {advice}"
    if name == "etcd" and live.address(component, record["flags"])[1] != component["port"]:
        yield f"{PILLAR}:etcd:client_port: its {origin(record)} listens on another port. {advice}"
    if name == API and "overlap" not in component["ignore"]:
        accepted = trust.of_predecessor(component)
        for credential in trust.writes(component, directory).values():
            if overlap.refusals({"": credential}, {"": accepted}):
                yield f"{PILLAR}: the former installer's API servers do not accept {credential.message}. {advice}"
    if is_pending:
        yield from (*obstacles(component, record), *_closed_sockets(component, declared))
    if is_pending and name == "etcd":
        yield from _other_data(record)


def lost_audit_logs(component: Component) -> Iterator[str]:
    """Yield an error for each limit by which an API server would delete audit logs of the process that it replaces."""
    old, new = {} if disk.target(component["home"], "good") else adoption.adopted(component), component["settings"]
    if not namespaces.is_same(old.get("audit-log-path", ""), new.get("audit-log-path", "")):
        return
    for flag in RETENTION:
        if retention(flag, new.get(flag)) < retention(flag, old.get(flag)):
            yield (
                f"{PILLAR}:apiserver:settings:{flag}: {new.get(flag, 'null')} would delete audit logs that the running API "
                f"server keeps. Set it to {old.get(flag, 'null')}, and change it after the adoption."
            )


def _other_data(record: AdoptionRecord) -> Iterator[str]:
    """Yield an error if a rollback would start etcd on other data than it serves now."""
    present, following = record["flags"].get("data-dir", ""), installer.next_data_directory(record)
    if following and not namespaces.is_same(following, present):
        yield (
            f"etcd runs on {present}, but in a rollback its {origin(record)} would start it on {following}. Correct that in "
            f"{', '.join(record['sources']) or 'the unit'}, or in the file with its settings."
        )


def _closed_sockets(component: Component, flags: Settings) -> Iterator[str]:
    """
    Yield an error for each socket that the API server may not use. A rehearsal hides the sockets of an egress selector, and the
    gate passes without them. A predecessor may run as root.
    """
    groups = {component["group"], *" ".join(listed(component["unit"]["Service"].get("SupplementaryGroups", []))).split()}
    for path in re.findall(r"udsName: ['\"]?([^\s'\"]+)", files.text(flags.get("egress-selector-config-file", ""))):
        status = os.stat(path)
        user, group = files.owner(status)
        if not (component["user"] in (user, "root") or status.st_mode & (0o022 if group in groups else 0o002)):
            yield (
                f"{PILLAR}:apiserver:unit: {component['user']} may not write to {path}, so the API server would reach no node. "
                "Give the socket a group with write access, and name that group in SupplementaryGroups."
            )


def obstacles(component: Component, record: AdoptionRecord) -> Iterator[str]:
    """Yield why the predecessor would not start again."""
    subject = f"{component['name']} could not be rolled back to its {origin(record)}"
    if not record["unit"] and not installer.running("kubelet"):
        yield f"{subject}: no kubelet runs here. Start it."
    if missing := [path for path in record["paths"] if not os.path.exists(path)]:
        yield f"{subject}: {', '.join(missing)} is gone. Put it back."
    paths = [record["flags"].get(flag, "") for flag in ("tls-cert-file", "etcd-certfile", "cert-file", "peer-cert-file")]
    for path in guarantees.split(paths):
        if pem.is_file(text := files.text(path)) and (problems := pem.problems(text)):
            yield f"{subject}: {path}: {problems[0]}. Renew it with its installer."
