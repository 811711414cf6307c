"""
This module finds the files of a controller that somebody has edited on the machine.

Such an edit may be what keeps the cluster running, so a renewal leaves it to an operator's deploy. ``decision.kept_edits`` has
the exceptions: the component is down, or its certificate would expire otherwise.
"""

import os

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.generation import build, difference, disk, service
from k8s_core.model.config.types import Component
from k8s_core.model.pki import pem
from k8s_core.model.runs.request import KEEP_EDITS
from k8s_core.model.util.job import Job
from k8s_core.system import files

# A generation that a renewal has made from an edited one matches its digest again, so this file marks it.
MARK, MARK_TEXT = ".edited", "This generation has files that were edited on this machine.\n"


def are_kept(job: Job) -> bool:
    """Tell whether this state run belongs to a renewal, which tries to keep edited files."""
    return bool(job.pillar.get(KEEP_EDITS))


def of_component(component: Component) -> list[str]:
    """
    Return the paths of a component's edited files.

    A generation has one digest for all its files. If that is wrong, each file that differs from the pillar counts as edited.
    A generation with a deleted file, or with a key or certificate that cannot be read, is damaged and not edited.
    """
    if not (name := _settled(component["home"])):
        return []
    paths, live = _unit(component), build.as_prepared(component, name)
    if _is_edited(live, name):
        with suppress(CommandExecutionError):  # the preflight reports what keeps the declared generation from being built
            declared = build.contents(component)
            names = sorted({*difference.beyond_renewal(live, declared), *_of_other_issuers(live, declared)})
            if any(_is_damaged(file, live, declared) for file in names):
                return []
            paths += [f"{component['home']}/live/{file}" for file in names if file != MARK and file in live]
    return paths


def of_endpoint(home: str, units: tuple[str, ...]) -> list[str]:
    """Return the paths of the edited ``units`` of HAProxy and keepalived, and of their generation if it was edited."""
    if not (name := _settled(home)):
        return []
    paths = [path for unit in units for path in _edited_copy(unit, f"{home}/live/{unit}.service")]
    return [*paths, f"{home}/live/"] if _is_edited(disk.read(f"{home}/live"), name) else paths


def carried(component: Component, live: disk.Files, name: str) -> disk.Files:
    """Return the files that a copy of the live generation needs to keep the edits, that of systemd's unit included."""
    group = live["start"].group
    mark = {MARK: disk.GenerationFile(MARK_TEXT, "0640", "root", group, secret=False)}
    if _settled(component["home"]) and (paths := _unit(component)):
        return {"unit": disk.GenerationFile(files.text(paths[0]), "0644", "root", group, secret=False), **mark}
    return mark if _is_edited(live, name) else {}


def _settled(home: str) -> str | None:
    """Return the name of the live generation, unless its promotion is unfinished: then systemd may still have the former unit."""
    links = disk.links(home)
    return links["live"] if links["live"] == links["good"] and os.path.isdir(f"{home}/live") else None


def _is_edited(generation: disk.Files, name: str) -> bool:
    return MARK in generation or not disk.is_intact(generation, name)


def _unit(component: Component) -> list[str]:
    return _edited_copy(component["name"], f"{component['home']}/live/unit")


def _edited_copy(unit: str, original: str) -> list[str]:
    """Return the path of systemd's copy of a live file, if it differs; otherwise nothing."""
    path = f"{service.UNITS}/{unit}.service"
    return [path] if service.copy_differs(unit, original) and files.text(path) else []


def _of_other_issuers(live: disk.Files, declared: disk.Files) -> list[str]:
    """Return the names of the live certificates that another CA has issued than the declared ones."""
    pairs = {name: (live[name].text, file.text) for name, file in declared.items() if name in live and pem.is_file(file.text)}
    leaves = {name: texts for name, texts in pairs.items() if all(map(pem.purpose, texts))}
    return [name for name, (old, new) in leaves.items() if pem.certificates(old)[0].issuer != pem.certificates(new)[0].issuer]


def _is_damaged(file: str, live: disk.Files, declared: disk.Files) -> bool:
    if file not in live:  # which may also be a file that the pillar adds
        return file in difference.FIXED or f"/live/{file}" in disk.text_of(live, "start")
    return bool(pem.public_keys(disk.text_of(declared, file))) and not pem.public_keys(live[file].text)
