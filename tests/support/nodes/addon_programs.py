"""Builds metrics-server and kwok from their Go modules, and keeps them in the lab's cache."""

import functools
import tempfile
from pathlib import Path

from kclab import binaries

PROGRAMS = {
    "metrics-server": ("sigs.k8s.io/metrics-server/cmd/metrics-server", "0.8.1"),
    "kwok": ("sigs.k8s.io/kwok/cmd/kwok", "0.8.0"),
}


def ensure(name: str) -> Path:
    """Return the path of a program, and build it first if the cache lacks it."""
    package, version = PROGRAMS[name]
    cache = binaries.default_cache()
    target = cache / f"{name}-{version}"
    if not target.exists():
        with tempfile.TemporaryDirectory(dir=cache) as temporary:
            work = Path(temporary)
            go = functools.partial(binaries._go, binaries._toolchain(cache, work))
            binaries._fetch(go, work, [package], version)
            flags = f"-X k8s.io/client-go/pkg/version.gitVersion=v{version}" if name == "metrics-server" else ""
            binaries._compile(go, package, work / name, version, work, flags).rename(target)
    return target
