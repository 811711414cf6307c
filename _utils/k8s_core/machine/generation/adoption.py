"""
Keep the record of a predecessor: a component that runs, but was not started by this formula.

``k8s_rollout.adopt`` records it as the predecessor. Until the adoption is finished, the record stands in for a good generation
where there is none: a rollback starts it again.
"""

import json
import os
from typing import Literal, TypedDict, cast

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.generation import disk
from k8s_core.model.adoption.inspection import Predecessor, parse_flags
from k8s_core.model.config.schema import API, MANAGER, ORDER
from k8s_core.model.config.types import Component, Components, Instance, Settings
from k8s_core.model.pki import contents, pem
from k8s_core.system import files, processes

HOME = "/var/lib/kubernetes-adoption"
SIGNER = {"signer.crt": "cluster-signing-cert-file", "signer.key": "cluster-signing-key-file"}
Stage = Literal["pending", "adopted", "finishing"]


class _Permissions(TypedDict, total=False):
    """User, group and mode from before the adoption, by path. Records of release 1.1.0 lack these fields."""

    entries: dict[str, list[int]]  # of the component's files and its home
    places: dict[str, list[int]]  # of the directories that all components share: those of logs and releases


class AdoptionRecord(Predecessor, _Permissions):
    paths: list[str]  # of the files that it needs to start
    owners: dict[str, list[int]]  # user, group and mode of the directories that the formula's account gets
    finishing: bool  # there is no way back any more


def load(name: str) -> AdoptionRecord | None:
    return cast(AdoptionRecord, files.load(f"{HOME}/{name}.json")) or None


def save(name: str, record: AdoptionRecord) -> None:
    os.makedirs(HOME, mode=0o700, exist_ok=True)
    files.write(f"{HOME}/{name}.json", json.dumps(record, indent=1) + "\n")


def forget(name: str) -> None:
    if not os.path.isdir(HOME):
        return
    files.remove(f"{HOME}/{name}.json")
    if not any(map(load, ORDER)):
        files.remove_empty(HOME)
    files.flush([os.path.dirname(HOME)])


def predecessor(component: Instance) -> AdoptionRecord | None:
    """Return what a component can go back to."""
    record = load(component["name"])
    return record if record and not record["finishing"] else None


def pending(component: Instance) -> AdoptionRecord | None:
    """Return the predecessor if no generation has passed its gate in its place, so that it may still run."""
    return None if disk.target(component["home"], "good") else predecessor(component)


def stages(components: Components) -> dict[str, Stage]:
    return {
        name: "finishing" if record["finishing"] else "pending" if pending(component) else "adopted"
        for name, component in components.items()
        if (record := load(name))
    }


def flags(component: Instance) -> Settings:
    """Return the flags of the live generation, or else of the predecessor; {} without either."""
    if live := disk.flags(component["home"]):
        return live
    return record["flags"] if (record := pending(component)) else {}


def adopted(component: Component) -> Settings:
    """Return the flags of the process that is to be adopted, by ``k8s_rollout.adopt`` or ``rollout:adopt``; {} for none."""
    if record := pending(component):
        return record["flags"]
    if not component["adopt"] or component["name"] not in (API, MANAGER):
        return {}
    unit = processes.of_unit(component["name"])
    running = unit if unit.pid else processes.listener(component["port"])  # of a static pod
    if not running or os.path.basename(running.binary or "") != component["name"]:
        return {}
    return parse_flags(files.text(f"/proc/{running.pid}/cmdline").split("\0")[1:])


def signer(component: Component) -> dict[str, str]:
    """
    Return the files with which a controller manager signs requests while there is a way back, by their names in a generation.

    They are the predecessor's, because its API servers do not know the formula's signer. {} if it could not sign.
    """
    if component["name"] != MANAGER or not (record := predecessor(component)):
        return {}
    texts = {name: files.text(record["flags"].get(flag, "")) for name, flag in SIGNER.items()}
    with suppress(FormulaError):
        return texts if texts["signer.key"] and contents.is_authority(pem.certificates(texts["signer.crt"])[0]) else {}
    return {}
