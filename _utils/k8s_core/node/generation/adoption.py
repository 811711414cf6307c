"""A component that runs but was not started by this formula."""

import os

from k8s_core.model.config.schema import API, MANAGER
from k8s_core.model.config.types import Component, Settings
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
