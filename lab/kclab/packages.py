"""Packages of Debian for nodes, which reach no mirror but that of the lab."""

import fcntl
import hashlib
import shutil
import tempfile
from pathlib import Path

from . import binaries, master
from .shell import LabError, run


def offer(lab, names):
    """Let the nodes of a lab install packages, with all that these need beyond the image; without names, those offered before."""
    if not lab.record:
        raise LabError(f"There is no lab {lab.name}; `lab --name {lab.name} boot` makes it.")
    mirror = fetch(Path(lab.record["image"]), names)
    for node in lab.machines:
        node.write("/etc/apt/sources.list", f"deb [trusted=yes] {master.MIRROR}/debian/{mirror.name} ./\n")
    lab.note(packages=True)


def install(node, image, name):
    """Install a package that has no scripts and needs nothing beyond the image, on a node that need not run."""
    (path, *_) = fetch(Path(image), [name]).glob(f"{name}_*.deb")
    shutil.copyfile(path, node.root / path.name)
    run(["chroot", node.root, "env", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "dpkg", "-i", f"/{path.name}"])
    (node.root / path.name).unlink()


def fetch(image, names):
    """Return the directory of the mirror that has these packages. What one image lacks, another may have."""
    mirror = binaries.default_cache().absolute() / "mirror/debian" / image.name
    mirror.mkdir(parents=True, exist_ok=True)
    with open(mirror / "lock", "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another lab may have copied the packages, but not listed them yet
        if not all(any(mirror.glob(f"{name}_*.deb")) for name in names):
            _fetch(image, mirror, names)
    return mirror


def _fetch(image, mirror, names):
    """Download packages as a node would, by the image's own sources and list of what is installed."""
    with tempfile.TemporaryDirectory() as work:
        places = {
            "State": f"{work}/state", "State::status": image / "var/lib/dpkg/status", "Cache": f"{work}/cache",
            "Etc::SourceList": image / "etc/apt/sources.list", "Etc::SourceParts": "/dev/null",
            "Etc::TrustedParts": image / "etc/apt/trusted.gpg.d",
        }  # fmt: skip
        apt = ["apt-get", "-qy", "-o", "APT::Sandbox::User=root"]
        apt += [word for key, place in places.items() for word in ("-o", f"Dir::{key}={place}")]
        for directory in ("state/lists/partial", "cache/archives/partial"):
            Path(work, directory).mkdir(parents=True)
        run([*apt, "update"])
        run([*apt, "--no-install-recommends", "--download-only", "install", *names])
        for path in Path(work, "cache/archives").glob("*.deb"):
            shutil.copyfile(path, mirror / path.name)
    entries = [
        f"{run(['dpkg-deb', '--field', path]).stdout}Filename: ./{path.name}\nSize: {path.stat().st_size}\n"
        f"SHA256: {hashlib.sha256(path.read_bytes()).hexdigest()}\n"
        for path in sorted(mirror.glob("*.deb"))
    ]
    (mirror / "Packages").write_text("\n".join(entries), encoding="utf-8")
