"""
Stand-ins for what a test run lacks because a real run creates it first: new binaries, and files that the master replaces.

The live file stands in for such a file. So all else can be compared and checked, and nothing checks a file that the next run
replaces anyway.
"""

import base64
import hashlib
import os
from collections.abc import Iterable
from typing import Any

from k8s_core.machine.generation import disk
from k8s_core.model.config.types import Component
from k8s_core.model.pki import pem
from k8s_core.system.pki import kubeconfig

# In the pillar of a test run: what ``forecast.coming`` returned on the master.
COMING = "kubernetes_controller_coming"
OF_KUBECONFIG = ("authority", "certificate", "key")  # what may lie beside one
NO_CHECKSUM = "0" * 64


def absent(component: Component) -> bool:
    """Tell whether this is a test run, and a real one would first fetch a binary to replace the live one."""
    if not component["job"].test or not component["binary_managed"] or os.path.lexists(component["binary"]):
        return False
    return disk.binary(component["home"]) is not None


def checksum(component: Component) -> str:
    """Return what stands for the checksum of an absent binary: that of the live one if it was the same file."""
    live = disk.binary(component["home"])
    return live.sha256 if live and live.path == component["binary"] else NO_CHECKSUM


def secret(component: Component, name: str) -> str | None:
    """Return a stand-in for an encryption key that the master would create or replace, so that the preflight can check it."""
    file = component["pki"]["files"].get(name, name)
    return base64.b64encode(hashlib.sha256(file.encode()).digest()).decode() if file in _forecast(component) else None


def texts(component: Component, name: str, references: Iterable[str]) -> dict[str, str]:
    """Return the stand-ins for a file made of ``references``, and for those beside it, by name; {} if it needs none."""
    due = _due(component, references)
    present = disk.read(os.path.join(component["home"], "live")) if due else {}
    live = {entry: present[entry].text for entry in (name, *(f"{name}.{part}" for part in OF_KUBECONFIG)) if entry in present}
    if name not in live or all(_is_live(entry, live) for entry in due):
        return live if name in live else {}
    sans = _names(due)
    sans = [] if {*sans} == {*pem.valid_for(live[name])} else sans
    return {entry: pem.stand_in(text, sans) for entry, text in live.items()}


def marked_if_pending(component: Component, references: Iterable[str], text: str) -> str:
    """Return the text of a file that has no live one to stand for it, so that only the names count if another one comes."""
    due = _due(component, references)
    return pem.stand_in(text, _names(due)) if due else text


def _due(component: Component, references: Iterable[str]) -> list[dict[str, Any]]:
    """Return the master's forecast for the material that is yet to be created."""
    forecast, known = _forecast(component), (component["pki"]["files"].get(reference, reference) for reference in references)
    return [forecast[file] for file in known if file in forecast]


def _names(due: list[dict[str, Any]]) -> list[str]:
    return next((entry["sans"] for entry in due if entry["sans"]), [])


def _forecast(component: Component) -> dict[str, Any]:
    """Return what the master tells a test run of this controller's files; {} for a real run."""
    return component["job"].pillar.get(COMING, {}).get(component["minion"], {}) if component["job"].test else {}


def _is_live(pending: dict[str, Any], live: dict[str, str]) -> bool:
    """Tell whether the pending material is a previous pair that a rollback brings back, and is live."""
    keys = [key for text in live.values() for key in pem.public_keys(text if pem.BLOCK.search(text) else _certificate(text))]
    return pending["key"] in keys


def _certificate(text: str) -> str:
    return kubeconfig.certificate(text) if "client-certificate-data" in text else ""
