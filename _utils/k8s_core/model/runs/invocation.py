"""This module writes a command and its arguments as one line for the record of a run, without secrets."""

import json
import shlex
from collections.abc import Mapping

from k8s_core.model.config import masking
from k8s_core.model.config.parse.clusters import CLUSTER
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.runs.request import ARGUMENTS

# The keys of ``pillar={...}`` whose values are shown. They are arguments of the command, and name machines, files or checks.
SHOWN = {
    *((name,) for name in (*ARGUMENTS, CLUSTER)),
    *((f"{PILLAR}_reboot", name) for name in ("nodes", "sls", "skip")),
    *((f"{PILLAR}_restore", "source", name) for name in ("file", "from", "former")),
    (f"{PILLAR}_worker", "name"),
    (PILLAR, "rollout", "ignore"),
}


def line(command: str, arguments: Mapping[str, object]) -> str:
    """Return a command with its arguments by name, as they follow ``salt-run``. Those that are None are left out."""
    words = [f"{name}={_value(name, value)}" for name, value in arguments.items() if value is not None]
    return " ".join([command, *words])


def _value(name: str, value: object) -> str:
    if name == "identity":  # meant to be a path, but may be a passphrase that was typed in its place
        return masking.MASK
    if isinstance(value, Mapping):
        return shlex.quote(json.dumps(masking.redact(_masked(value, ()), ()), default=str))
    text = ",".join(map(str, value)) if isinstance(value, (list, tuple)) else str(value)
    return shlex.quote(masking.redact(text, ()))


def _masked(value: object, path: tuple[str, ...]) -> object:
    """Return the keys of a pillar with only the values that cannot be a password."""
    if isinstance(value, Mapping):
        return {str(key): _masked(item, (*path, str(key))) for key, item in value.items()}
    return value if path in SHOWN or value is None or isinstance(value, bool) else masking.MASK
