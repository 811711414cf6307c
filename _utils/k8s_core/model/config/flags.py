"""The flags of a component: what the pillar's ``settings`` become on its command line."""

import re
from collections.abc import Mapping
from typing import Any

from k8s_core.model.config import placeholders, schema
from k8s_core.model.config.rows import Settings

# Flags that Kubernetes takes once per element and never splits at commas: stringArray, namedCertKey and a mapStringString
# that is not split, in k8s.io/kubernetes pkg/kubeapiserver/options and k8s.io/apiserver pkg/server/options. Rendering has no
# binary to ask; the preflight asks it, and a test compares this with all of them.
REPEATED = ("oidc-required-claim", "service-account-issuer", "service-account-key-file", "tls-sni-cert-key")


def of_settings(settings: Mapping[str, Any], words: Mapping[str, Any], here: str) -> tuple[Settings, list[str]]:
    """
    Return the flags as strings, sorted by name, and a sentence for each that cannot be one.

    settings
        The values by name: lists are joined by commas, dictionaries as k=v. A flag that Kubernetes repeats becomes a list of
        strings if it has more than one element.
    words
        Values of placeholders.
    here
        The place of ``settings`` in the pillar.
    """
    flags: Settings = {}
    errors = []
    for flag, value in sorted((str(flag), value) for flag, value in settings.items()):
        place = f"{here}:{flag}"
        if not re.fullmatch(r"[a-z0-9][a-z0-9.-]*", flag):
            errors.append(f"{place}: not a flag name; write it without leading dashes.")
            continue
        errors += placeholders.unknown(value, words, place)
        filled = placeholders.fill(value, words)
        elements = _elements(filled) if flag in REPEATED else [as_text(filled)]
        written = [element for element in elements if element is not None]
        if len(written) < len(elements):
            errors.append(f"{place}: expected a string, number, boolean, list or dictionary of those.")
        elif not elements:
            errors.append(f"{place}: is empty. Name an element, or set it to null.")
        else:
            errors += [f"{place}: a flag cannot have a line break."] * any("\n" in element for element in written)
            flags[flag] = written if len(written) > 1 else written[0]
    return flags, errors


def as_text(value: Any) -> str | None:
    """
    Return a value of the pillar as programs write it, or None if none can.

    value
        A string, number or boolean, or a list or dictionary of those.
    """
    if isinstance(value, dict):
        pairs = {name: _scalar(part) for name, part in value.items()}
        return None if None in pairs.values() else ",".join(f"{name}={part}" for name, part in sorted(pairs.items()))
    if isinstance(value, list):
        parts = [_scalar(part) for part in value]
        return None if None in parts else ",".join(map(str, parts))
    return _scalar(value)


def _scalar(value: Any) -> str | None:
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value) if isinstance(value, (str, int, float)) else None


def _elements(value: Any) -> list[str | None]:
    """Return what a repeated flag is written with, once each (None: not a flag's value)."""
    if isinstance(value, dict):
        return [as_text({name: part}) for name, part in sorted(value.items())]
    return [_scalar(part) for part in schema.listed(value)]
