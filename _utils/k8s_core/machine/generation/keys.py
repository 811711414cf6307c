"""Read the fingerprints of the keys that a controller's live generations use. The master collects them."""

import os

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.model.config.types import Components
from k8s_core.model.keys import configuration
from k8s_core.model.keys.pairs import InUse
from k8s_core.system import files
from k8s_core.system.pki import fingerprints


def in_use(components: Components) -> InUse:
    """Return the fingerprints of this controller's keys. Files that do not come from the master's directory are left out."""
    encryption: dict[str, str] = {}
    trusted: dict[str, set[str]] = {}
    for component in components.values():
        for name, file in component["files"].items():
            text = files.text(os.path.join(component["home"], "live", name))
            if text and "encryption" in file:
                encryption |= _secrets(text)
            for reference in file.get("pki", ()) if text else ():
                if reference.endswith("-ca.crt") or reference == "service-account.pub":
                    keys = fingerprints.of_public_keys(text)
                    trusted[reference] = trusted.get(reference, keys) & keys  # a bundle has other CAs, too
    return {"encryption": encryption, "trusted": {reference: sorted(keys) for reference, keys in trusted.items()}}


def _secrets(text: str) -> dict[str, str]:
    with suppress(CommandExecutionError):  # a damaged file is what the rollout is about to repair
        providers = [provider for entry in configuration.parse(text, "") for provider in entry["providers"]]
        keys = [key for provider in providers for options in provider.values() for key in (options or {}).get("keys") or []]
        return {key["name"]: fingerprints.of_secret(key["secret"]) for key in keys}
    return {}
