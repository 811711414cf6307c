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


def _parsed(arguments: list[str]) -> Settings:
    """Parse a command line into flags, as ``disk.flags`` does. It also knows --NAME VALUE."""
    flags: dict[str, list[str]] = {}
    arguments = [argument for argument in arguments if argument]
    for position, argument in enumerate(arguments):
        if not argument.startswith("-"):
            continue
        name, equals, value = argument.lstrip("-").partition("=")
        following = arguments[position + 1] if position + 1 < len(arguments) else "-"
        if not equals:
            value = "true" if following.startswith("-") else following
        flags.setdefault(name, []).append(value)
    return {name: values if len(values) > 1 else values[0] for name, values in flags.items()}
