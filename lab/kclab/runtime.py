"""Put containerd 2 and runc into the lab's mirror, in the layout of their releases: downloaded, or built from Go modules."""

import functools
import os
import tarfile
import tempfile
from pathlib import Path

from . import binaries, host
from .binaries import ARCH
from .shell import run, say

# containerd 2.3.9, which the manual names, needs a Go module that not every module proxy serves, so it cannot always be built.
CONTAINERD, RUNC = "2.3.7", "1.5.4"
SITE = "https://github.com/{}/releases/download"
CONTAINERD_MODULE, RUNC_MODULE = "github.com/containerd/containerd/v2", "github.com/opencontainers/runc"
ARCHIVE = f"containerd-{CONTAINERD}-linux-{ARCH}.tar.gz"


def ensure() -> Path:
    """Return the root of the mirror, which then has ``containerd/vRELEASE`` and ``runc/vRELEASE``."""
    cache = binaries.default_cache().absolute()
    for project, version, name, sums, build in (
        ("containerd/containerd", CONTAINERD, ARCHIVE, f"{ARCHIVE}.sha256sum", _build_containerd),
        ("opencontainers/runc", RUNC, f"runc.{ARCH}", "runc.sha256sum", _build_runc),
    ):
        directory, url = cache / "mirror" / project.partition("/")[2] / f"v{version}", f"{SITE.format(project)}/v{version}"
        if (directory / sums).exists():
            continue
        directory.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=cache) as work:
            target = Path(work, name)
            try:
                # runc's list begins with the header of its signature.
                with binaries._open(f"{url}/{sums}", binaries.CONNECT_TIMEOUT) as response:
                    text = response.read().decode()
                binaries._download(f"{url}/{name}", target, {"SHA256SUMS": text})
            except binaries.Unreachable as exc:
                say(f"{url} cannot be reached ({exc}): building {name} from its Go module")
                build(binaries._toolchain(cache, Path(work)), target)
                text = binaries._sum_file(target, "SHA256SUMS")
            Path(work, sums).write_text(text)
            for file in (name, sums):
                os.replace(Path(work, file), directory / file)
    return cache / "mirror"


def _build_containerd(toolchain: str, target: Path) -> None:
    go, work = functools.partial(binaries._go, toolchain), target.parent
    packages = [f"{CONTAINERD_MODULE}/cmd/{name}" for name in ("containerd", "containerd-shim-runc-v2", "ctr")]
    binaries._fetch(go, work, packages, CONTAINERD)
    flags = f"-s -w -X {CONTAINERD_MODULE}/version.Version=v{CONTAINERD}"
    go(["build", "-mod=mod", "-trimpath", "-ldflags", flags, "-o", f"{work}/bin/", *packages], work, "compiling containerd")
    with tarfile.open(target, "w:gz", compresslevel=1) as tar:
        tar.add(work / "bin", "bin")


def _build_runc(toolchain: str, target: Path) -> None:
    """Link it statically with libseccomp, as its releases are."""
    host.install(["gcc", "libc6-dev", "libseccomp-dev", "pkg-config"])
    binaries._fetch(functools.partial(binaries._go, toolchain), target.parent, [RUNC_MODULE], RUNC)
    options = ["-mod=mod", "-trimpath", "-tags", "seccomp netgo osusergo", "-ldflags", "-s -w -extldflags -static"]
    environment = {**os.environ, "CGO_ENABLED": "1", "GOWORK": "off", "GOROOT": ""}
    run([toolchain, "build", *options, "-o", target, RUNC_MODULE], cwd=target.parent, env=environment)
