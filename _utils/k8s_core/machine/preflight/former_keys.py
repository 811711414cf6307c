"""Refuse a generation that would write with a former encryption key. This also covers a ``state.apply``."""

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.cluster import encrypted
from k8s_core.machine.generation import cluster_mark, disk
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.types import Component
from k8s_core.model.keys import configuration
from k8s_core.system import files
from k8s_core.system.pki import fingerprints


def refusals(component: Component, directory: str) -> list[str]:
    """Return an error for each former key with which a staged generation would begin to write."""
    former = cluster_mark.past_keys(component).get("former", ())
    present = files.text(disk.flags(component["home"]).get(encrypted.FLAG, "")) if former else ""
    if not present:
        return []
    staged, live = _writers(files.text(disk.staged_flags(component, directory).get(encrypted.FLAG, ""))), _writers(present)
    return [
        f"{PILLAR}:encryption: {name} is a former key, and never encrypts again. Take a new key: docs/encryption.md."
        for fingerprint, name in staged.items()
        if fingerprint in former and fingerprint not in live
    ]


def _writers(text: str) -> dict[str, str]:
    """Return the names of the keys that an EncryptionConfiguration writes with, by their fingerprints."""
    with suppress(FormulaError):  # another check reports it
        providers = [provider for entry in configuration.parse(text, "") for provider in entry["providers"][:1]]
        first = [options or {} for provider in providers for options in provider.values()]
        return {fingerprints.of_secret(key["secret"]): key["name"] for options in first for key in options.get("keys", [])[:1]}
    return {}
