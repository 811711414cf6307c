"""This module finds the runtimes of containerd, which RuntimeClasses call handlers, that a change of its file would drop."""

import fnmatch
import posixpath
import re

from k8s_core.errors import suppress
from k8s_core.model.config import node_schema
from k8s_core.model.formats import toml
from k8s_core.model.nodes.node_reports import Machine

BUILT_IN = "runc"  # containerd has it whatever its file says
DEFAULT = ""  # stands for the runtime of the pods that name no RuntimeClass
PATH = node_schema.RUNTIME_PATHS[node_schema.RUNTIME_CONFIG]


def defined(text: str) -> set[str]:
    """Return the runtimes that a file of containerd defines."""
    names = {path[path.index("runtimes") + 1] for path in toml.keys(text) if "runtimes" in path[:-1]}
    with suppress(ValueError, AttributeError):  # only a parser sees into inline tables
        for plugin in (toml.load(text) or {}).get("plugins", {}).values():
            names.update(plugin.get("containerd", {}).get("runtimes", {}))
    return names


def default(text: str) -> str:
    """Return the runtime that a file makes the default; "" if it names none."""
    return "".join(re.findall(r"""^\s*"?default_runtime_name"?\s*=\s*["']([^"']*)""", text, re.M)[-1:])


def imports(text: str) -> list[str]:
    """Return the patterns of the files that containerd's main file imports."""
    entries = "".join(re.findall(r'^\s*"?imports"?\s*=\s*\[([^\]]*)', text, re.M))
    return [posixpath.join(posixpath.dirname(PATH), entry) for entry in re.findall(r"""["']([^"']+)["']""", entries)]


def dropped(machine: Machine, text: str) -> list[str]:
    """
    Return the runtimes that a machine would lose with ``text`` as containerd's file.

    The result has DEFAULT if somebody else has made one of these the default, because all other pods then use it.
    """
    kept, patterns = {BUILT_IN, *defined(text)}, imports(text)
    names = [
        name
        for name, path in machine["handlers"].items()
        if name not in kept and (path == PATH or not any(fnmatch.fnmatch(path, pattern) for pattern in patterns))
    ]
    is_foreign = PATH in machine["edited"] or node_schema.RUNTIME_CONFIG not in machine["files"]
    return [*names, DEFAULT] if is_foreign and machine["default_handler"] in names else names
