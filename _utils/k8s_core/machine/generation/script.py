"""Render a generation's ``start`` script and systemd unit."""

from typing import Any

from k8s_core.model.config import schema
from k8s_core.model.config.grammar.flags import as_text
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.formats import shell, systemd

SECRET_SOURCES = ("encryption", "kubeconfig", "pillar")


def arguments(flags: Settings) -> list[str]:
    """Return the command line that ``flags`` mean, in their order; one with a list is there once per element."""
    return [f"--{flag}={part}" for flag, value in flags.items() for part in schema.listed(value)]


def start_script(component: Component, checksum: str) -> str:
    """Return a generation's ``start``: the exact binary, and one flag per line. It has the checksum so that the digest does."""
    secret = " ".join(sorted(name for name, file in component["files"].items() if set(file) & set(SECRET_SOURCES)))
    head = f"#!/bin/sh\n# {component['name']} {component['release']} sha256:{checksum}\n# never shown: {secret}\n"
    return head + shell.exec_command([component["binary"], *arguments(component["settings"])])


def unit_text(unit: dict[str, dict[str, Any]]) -> str:
    """Return the text of a component's systemd unit. An option whose value is a list is written once per entry."""
    # Not the order of the dictionary: rendering an SLS sorts it, and the digest must not change.
    sections = {
        section: [(option, as_text(part)) for option, value in sorted(unit[section].items()) for part in schema.listed(value)]
        for section in (*schema.SECTIONS, "Slice", "Mount")
        if section in unit
    }
    return systemd.unit("Written by the formula kubernetes_controller; a copy of live/unit.\n", sections)
