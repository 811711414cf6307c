"""A component that runs but was not started by this formula."""

import os

from k8s_core.model import messages
from k8s_core.model.config.schema import API, MANAGER
from k8s_core.model.config.types import Component, Settings
from k8s_core.node.etcd import datadir
from k8s_core.node.generation import disk
from k8s_core.system import files, processes


def adopted(component: Component) -> Settings:
    """Return the flags of the process that is to be adopted, of a unit or a static pod; {} for none."""
    if not component["adopt"] or component["name"] not in (API, MANAGER):
        return {}
    unit = processes.of_unit(component["name"])
    running = unit if unit.pid else processes.listener(component["port"])  # of a static pod
    if not running or os.path.basename(running.binary or "") != component["name"]:
        return {}
    return _parsed(files.text(f"/proc/{running.pid}/cmdline").split("\0")[1:])


def foreign(component: Component) -> str | None:
    """
    Return a sentence if a process that this formula did not start runs in a component's place; it says how to adopt it.
    Otherwise, or if the operator adopts it, return None.
    """
    if component["adopt"] or disk.links(component["home"])["live"]:
        return None
    address = component["address"] if component["name"] == "etcd" else component["settings"].get("bind-address") or None
    unit, holder = processes.of_unit(component["name"]), processes.listener(component["port"], address)
    if unit.pid:
        pid, process = (
            unit.pid,
            f"unit {component['name']} runs with process {unit.pid} ({unit.binary}, from {unit.unit or 'no file'})",
        )
    elif holder:
        pid, process = holder.pid, f"port {component['port']} is held by process {holder.pid} ({holder.binary})"
    else:
        return None
    place = datadir.other_place(component, pid) if component["name"] == "etcd" else None
    if place:
        return (
            f"etcd: {process}, but not from this formula; it was not touched. Its data directory is {place}, and "
            f"kubernetes_controller:etcd:data_dir is {component['settings'].get('data-dir', 'none')}, so another cluster would "
            f"be founded in its place. Declare kubernetes_controller:etcd:data_dir: {place} first, and run this again."
        )
    return (
        f"{component['name']}: {process}, but not from this formula; it was not touched. To hand it over, stop it yourself, or, "
        f"if it is the unit {component['name']}, let the formula replace it once with {messages.once({'adopt': True})}."
    )


def _parsed(words: list[str]) -> Settings:
    """Return the flags in the words of a command line, as ``disk.flags`` does; --NAME VALUE is known, too."""
    flags: dict[str, list[str]] = {}
    words = [word for word in words if word]
    for position, word in enumerate(words):
        if not word.startswith("-"):
            continue
        name, given, value = word.lstrip("-").partition("=")
        following = words[position + 1] if position + 1 < len(words) else "-"
        if not given:
            value = "true" if following.startswith("-") else following
        flags.setdefault(name, []).append(value)
    return {name: values if len(values) > 1 else values[0] for name, values in flags.items()}
