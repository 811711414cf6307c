"""This module warns of containerd settings that have no effect."""

import json
import re
from collections.abc import Mapping
from typing import Any

from k8s_core.errors import suppress
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import election, runtime, workers
from k8s_core.model.config.derive.runtime import CRI, IMAGES, RUNTIME, SANDBOX_IMAGES
from k8s_core.model.config.grammar.kinds import Notes, Path
from k8s_core.model.config.parse import fields
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import NodeSettings
from k8s_core.model.util import messages

RUNC = "io.containerd.runc.v2"
MOVED = ("containerd", "cni", "registry", "sandbox_image")  # out of the CRI's section, in version 3
RUNC_OPTIONS = (
    *("BinaryName", "CriuImagePath", "CriuPath", "CriuWorkPath", "IoGid", "IoUid", "NoNewKeyring", "NoPivotRoot", "Root"),
    *("ShimCgroup", "SystemdCgroup", "TaskApiAddress", "TaskApiVersion"),
)


def notes(own: NodeSettings, pool: Mapping[str, Any]) -> Notes:
    """Yield the notes on the runtime of some nodes. ``pool`` is their pool as it is written, or empty."""
    entries = []
    with suppress(ValueError, RecursionError):  # containerd reports a text that is no TOML
        entries = [*_containerd(own)] or [*_cgroups(own)]  # a misplaced section would cause both
    for path in SANDBOX_IMAGES if own["sandbox_image"] and "sandbox_image" not in pool else ():
        if value_at(pool, "containerd", *path) not in (None, own["sandbox_image"]):
            entries.append((path, f"is overruled by {PILLAR}:worker:sandbox_image. Write it as this pool's `sandbox_image`."))
    yield from ((("containerd", *path), text) for path, text in entries)


def _cgroups(own: NodeSettings) -> Notes:
    """Yield a note if the default's SystemdCgroup is gone, unless the pillar chooses a driver, or an import may."""
    kubelet = election.parsed(own["files"].get("kubelet.yaml"))
    is_chosen = value_at(kubelet, "cgroupDriver") or "cgroup-driver" in own["flags"]
    is_set = re.search(r"SystemdCgroup|imports[\" ]*[:=] *\[[^]]", json.dumps(own["containerd"]), re.I)
    if not is_chosen and not is_set and workers.socket(own, kubelet) == node_schema.CONTAINERD:
        yield (), "lacks the default's SystemdCgroup, so pods get cgroupfs beside systemd. Copy runc's entry from defaults.yaml."


def _containerd(own: NodeSettings) -> Notes:
    document, file = runtime.parsed(own), node_schema.RUNTIME_CONFIG
    if document is None:
        return
    yield from ((path, fields.unknown(file, path, "containerd")) for path in fields.ignored(file, document))
    version, plugins = document.get("version", 1), document.get("plugins")
    for name, section in plugins.items() if isinstance(plugins, dict) and isinstance(version, int) else ():
        yield from _plugin(name, section, version, bool(runtime.releases(own)))
    if version == 2 and value_at(plugins, IMAGES, "registry") and (own["registries"] or value_at(plugins, CRI, "registry")):
        yield ("plugins", IMAGES, "registry"), f"is replaced by that of {CRI}, which `registries` sets, too. Write it there."
    for name in (name for name in (CRI, RUNTIME) if value_at(plugins, name, "cni", "bin_dirs")):
        path = ("plugins", name, "cni", "bin_dirs")
        if name == CRI and not runtime.releases(own):
            yield path, "only containerd 2 reads this. Write `bin_dir`, or set `runtime:release`."
        elif version == 2 and value_at(plugins, CRI, "cni", "bin_dir"):
            yield path, f"is overruled by {CRI}:cni:bin_dir, which the default has. Set that to null."


def _plugin(name: str, section: Any, version: int, is_downloaded: bool) -> Notes:
    path, known = ("plugins", name), (CRI, IMAGES, RUNTIME)
    is_foreign = re.fullmatch(r"io\.containerd\..*\bv\d+\..+", name) and "cri" not in name.split(".")
    if version == 1 and name.startswith("io.containerd."):
        yield ("version",), "is missing or 1, so containerd ignores the sections of plugins. Write `version = 2`."
    elif version > 1 and name not in known and not is_foreign:
        yield path, f"containerd has no such plugin{messages.hint(name, known) or f' (nearest: {CRI})'}."
    elif version == 2 and name in (IMAGES, RUNTIME) and not is_downloaded:
        yield path, f"only containerd 2 reads this. Write it below {CRI}, or set `runtime:release`."
    elif version > 2 and name == CRI and any(value_at(section, key) for key in MOVED):
        yield (
            ("version",),
            f"is {version}, which containerd 1 cannot read, and which has moved the settings of {CRI}. Keep version 2, or move "
            f"them to {RUNTIME} and {IMAGES}, and set that section to null.",
        )
    yield from _handlers(path, section)


def _handlers(path: Path, section: Any) -> Notes:
    runtimes = value_at(section, "containerd", "runtimes")
    for handler, entry in runtimes.items() if isinstance(runtimes, dict) else ():
        options, place = value_at(entry, "options"), (*path, "containerd", "runtimes", handler)
        if value_at(entry, "runtime_type") in (None, RUNC) and isinstance(options, dict | None):
            for key in (key for key in options or () if key.lower() not in map(str.lower, RUNC_OPTIONS)):
                yield (*place, "options", key), f"runc has no such option, and ignores it{messages.hint(key, RUNC_OPTIONS)}."
            if runtime.systemd_cgroup(value_at(runtimes, "runc")) is True and not runtime.systemd_cgroup(entry):
                yield (*place, "options"), "lacks `SystemdCgroup: true`, so its pods would be outside of the kubelet's cgroups."
