"""This module warns of containerd settings that ``containerd config dump`` accepts, but that have no effect."""

import json
import re
from typing import Any

from k8s_core.errors import suppress
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import election, runtime, workers
from k8s_core.model.config.grammar.kinds import Notes, Path
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.sections import NodeSettings
from k8s_core.model.util import messages

RUNC = "io.containerd.runc.v2"
RUNC_OPTIONS = (
    *("BinaryName", "CriuImagePath", "CriuPath", "CriuWorkPath", "IoGid", "IoUid", "NoNewKeyring", "NoPivotRoot", "Root"),
    *("ShimCgroup", "SystemdCgroup", "TaskApiAddress", "TaskApiVersion"),
)


def notes(own: NodeSettings) -> Notes:
    """Yield the notes on the runtime of some nodes."""
    with suppress(ValueError, RecursionError):  # containerd reports a text that is no TOML
        entries = [*_containerd(own)] or [*_cgroups(own)]  # a missing version would cause both
        yield from ((("containerd", *path), text) for path, text in entries)


def _cgroups(own: NodeSettings) -> Notes:
    """Yield a note if the default's SystemdCgroup is gone, unless the pillar chooses a driver, or an import may."""
    kubelet = election.parsed(own["files"].get("kubelet.yaml"))
    is_chosen = value_at(kubelet, "cgroupDriver") or "cgroup-driver" in own["flags"]
    is_set = re.search(r"SystemdCgroup|imports[\" ]*[:=] *\[[^]]", json.dumps(own["containerd"]), re.I)
    if not is_chosen and not is_set and workers.socket(own, kubelet) == node_schema.CONTAINERD:
        yield (), "lacks the default's SystemdCgroup, so pods get cgroupfs beside systemd. Copy runc's entry from defaults.yaml."


def _containerd(own: NodeSettings) -> Notes:
    document = runtime.parsed(own)
    for name, section in plugins.items() if isinstance(plugins := value_at(document, "plugins"), dict) else ():
        if value_at(document, "version") in (None, 1) and name.startswith("io.containerd."):
            yield ("version",), "is missing or 1, so containerd ignores the sections of plugins. Write `version = 2`."
        yield from _handlers(("plugins", name), section)


def _handlers(path: Path, section: Any) -> Notes:
    runtimes = value_at(section, "containerd", "runtimes")
    for handler, entry in runtimes.items() if isinstance(runtimes, dict) else ():
        options, place = value_at(entry, "options"), (*path, "containerd", "runtimes", handler)
        if value_at(entry, "runtime_type") in (None, RUNC) and isinstance(options, dict | None):
            for key in (key for key in options or () if key.lower() not in map(str.lower, RUNC_OPTIONS)):
                yield (*place, "options", key), f"runc has no such option, and ignores it{messages.hint(key, RUNC_OPTIONS)}."
            if runtime.systemd_cgroup(value_at(runtimes, "runc")) is True and not runtime.systemd_cgroup(entry):
                yield (*place, "options"), "lacks `SystemdCgroup: true`, so its pods would be outside of the kubelet's cgroups."
