"""This module warns of containerd settings that containerd cannot read, or that have no effect."""

import json
import re
from collections.abc import Mapping
from typing import Any

from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import election, runtime, workers
from k8s_core.model.config.derive.runtime import CRI, IMAGES, RUNTIME, SANDBOX_IMAGES
from k8s_core.model.config.grammar.kinds import Notes, Path
from k8s_core.model.config.parse import fields
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR, listed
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
    try:
        document = runtime.parsed(own)
    except (ValueError, RecursionError) as exc:
        yield (), f"is not TOML{''.join(re.findall(r' .at line .*', str(exc)))}, so containerd would not start."
        return
    if document is None:
        return
    yield from fields.problems(node_schema.RUNTIME_CONFIG, document)
    if {"cri", CRI} & {*map(str, listed(document.get("disabled_plugins")))}:
        yield ("disabled_plugins",), "has the CRI, without which no kubelet starts."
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
    if name == CRI and value_at(section, "systemd_cgroup") is True:
        note = "is for a former runtime, and stops the CRI of containerd 1. runc has the option SystemdCgroup."
        yield (*path, "systemd_cgroup"), note
    if value_at(section, "registry", "config_path") and value_at(section, "registry", "mirrors"):
        yield (*path, "registry", "mirrors"), "stops the CRI if `config_path` is set, too. Write `registries` in place of both."
    yield from _handlers(path, section, is_downloaded or version > 2)


def _handlers(path: Path, section: Any, has_default_type: bool) -> Notes:
    runtimes, default = (value_at(section, "containerd", key) for key in ("runtimes", "default_runtime_name"))
    if isinstance(default, str) and default != "runc" and not value_at(runtimes, default):
        yield (*path, "containerd", "default_runtime_name"), "names none of the `runtimes`, so no pod would start."
    for handler, entry in runtimes.items() if isinstance(runtimes, dict) else ():
        options, place = value_at(entry, "options"), (*path, "containerd", "runtimes", handler)
        kind = value_at(entry, "runtime_type") or (RUNC if handler == "runc" and has_default_type else "")
        if not kind:
            yield place, f"lacks `runtime_type`, such as {RUNC}, so its pods would not start."
        elif kind == RUNC and isinstance(options, dict | None):
            for key, value in (options or {}).items():
                if key.lower() not in map(str.lower, RUNC_OPTIONS):
                    yield (*place, "options", key), f"runc has no such option, and ignores it{messages.hint(key, RUNC_OPTIONS)}."
                elif key.lower() == "systemdcgroup" and not isinstance(value, bool):
                    yield (*place, "options", key), "must be true or false, without quotes, or no pod starts."
            if runtime.systemd_cgroup(value_at(runtimes, "runc")) is True and not runtime.systemd_cgroup(entry):
                yield (*place, "options"), "lacks `SystemdCgroup: true`, so its pods would be outside of the kubelet's cgroups."
