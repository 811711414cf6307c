"""
This module predicts from the pillar alone what a new controller would refuse. ``tools/check-pillar`` reports the result.

A rollout leaves these checks to the controllers, which know more: a binary may already be installed, and a path may be a pipe.
"""

import posixpath
import re
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.config.grammar.flags import WRITTEN
from k8s_core.model.config.schema import API, PILLAR, listed
from k8s_core.model.config.types import Component, ControllerConfig
from k8s_core.model.util.paths import SHARED, holds

# With ProtectSystem=strict, a unit can write only to these paths, to ReadWritePaths, and to those of options that match MORE.
WRITABLE = ("/dev", "/proc", "/tmp", "/var/tmp")  # noqa: S108 (each unit has its own)
MORE = re.compile(r"(Bind|Cache|Logs|Root|Runtime|State|Temporary)[A-Z]\w*")
# systemd gives these directories to the unit's account, with all that is in them.
SYSTEMD_DIRECTORIES = {
    "CacheDirectory": "/var/cache",
    "LogsDirectory": "/var/log",
    "RuntimeDirectory": "/run",
    "StateDirectory": "/var/lib",
}
PRIVILEGED_PORTS = 1024


def errors(cfg: ControllerConfig) -> Iterator[str]:
    """Yield an error for each unsupported release, and each combination of flags that a binary rejects."""
    yield from filter(None, (component["unsupported"] for component in cfg["downloads"]))
    for component in cfg["components"].values():
        settings, here = component["settings"], f"{PILLAR}:{component['key']}:settings"
        if component["name"] == API and settings.get("authorization-config") and settings.get("authorization-mode"):
            yield f"{here}:authorization-mode: kube-apiserver does not take it beside authorization-config. Set it to null."
        if component["name"] == "etcd" and settings.get("tls-min-version") == "TLS1.3" and settings.get("cipher-suites"):
            yield f"{here}:cipher-suites: etcd does not take it with tls-min-version TLS1.3. Set it to null."


def systemd_directories(service: Mapping[str, Any]) -> dict[str, str]:
    """Return the options of ``SYSTEMD_DIRECTORIES`` that a unit has, by the paths that they name."""
    return {
        f"{parent}/{word.partition(':')[0].strip('/')}": option
        for option, parent in SYSTEMD_DIRECTORIES.items()
        for line in listed(service.get(option, []))
        for word in str(line).split()
    }


def unwritable(component: Component) -> dict[str, str]:
    """Return a message for each path that a flag names for writing, and that the unit makes read-only."""
    service, messages = component["unit"]["Service"], {}
    if service.get("ProtectSystem") != "strict" or any(map(MORE.fullmatch, service)):
        return {}
    places = [*WRITABLE, *(str(path).lstrip("-+") for path in listed(service.get("ReadWritePaths", [])))]
    for flag in WRITTEN:
        path = str(component["settings"].get(flag, ""))
        if not path.startswith("/") or any(holds(place, path) for place in places):
            continue
        above = path if flag.endswith("-dir") else posixpath.dirname(path)
        own = f"{above}/{component['name']}" if SHARED.fullmatch(above) else above
        messages[path] = (
            f"{PILLAR}:{component['key']}:settings:{flag}: {component['name']} may not write to {path}. Let it write to a "
            f'directory of its own, and name that in {PILLAR}:{component["key"]}:directories, such as `{own}: "0750"`.'
        )
    return messages
