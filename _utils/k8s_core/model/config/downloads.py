"""The files that a node fetches (source, checksum, and the links that lead to them), and the releases that it keeps."""

import os
from collections.abc import Callable

from k8s_core.model import messages
from k8s_core.model.config.kinds import ARCHITECTURES
from k8s_core.model.config.releases import unsupported
from k8s_core.model.config.rows import Config, Download, Releases
from k8s_core.model.config.schema import CONTROL_PLANE, PILLAR

ETCD_TOOLS = ("etcd", "etcdctl", "etcdutl")


def rows(cfg: Config) -> list[Download]:
    """
    Return a row for each file of a mirror that a node fetches: the binaries of Kubernetes, and etcd's archive.

    cfg
        The configuration, with ``node`` and ``components``.
    """
    binaries, etcd, arch, found = cfg["binaries"], cfg["etcd"], cfg["node"]["arch"], []
    for name in binaries["names"]:
        source = f"{binaries['mirror'].rstrip('/')}/v{cfg['release']}/bin/linux/{arch}/{name}"
        found.append(_row(cfg, "binaries", name, source, f"{source}.{binaries['algorithm']}"))
    base = f"{etcd['mirror'].rstrip('/')}/v{etcd['release']}"
    return [*found, _row(cfg, "etcd", "etcd", f"{base}/{etcd_archive(cfg, arch)}", f"{base}/SHA256SUMS")]


def releases(cfg: Config) -> list[Releases]:
    """Return a row for each directory of releases: what is declared, and how many others may be kept."""
    return [
        {
            "directory": owner["release_dir"],
            "declared": owner["release"],
            "homes": _homes(cfg),
            "keep": cfg["rollout"]["keep_releases"],
        }
        for owner in (cfg, cfg["etcd"])
    ]


def notes(cfg: Config, exists: Callable[[str], bool] = os.path.exists) -> list[str]:
    """
    Return a sentence if this node lacks files that no pinned checksum vouches for; none once they are there.

    cfg
        The configuration of a node.
    exists
        Tells whether this node has a path.
    """
    unpinned = [
        row["name"]
        for row in cfg["downloads"]
        if not row["checksum"]
        and not row["source"].startswith("salt://")
        and not exists(f"{row['directory']}/{next(iter(row['members']), row['name'])}")
    ]
    if not unpinned:
        return []
    return [
        f"Not verified: {', '.join(unpinned)}. No checksum is pinned, so this node trusts those of the mirror. To pin them, run "
        f"`salt-run k8s_release.pin {cfg['release']}` on the master. If cosign is there, this also verifies signatures."
    ]


def etcd_archives(cfg: Config) -> list[str]:
    """Return the names of etcd's archives for all architectures."""
    return [etcd_archive(cfg, arch) for arch in sorted(ARCHITECTURES.values())]


def etcd_archive(cfg: Config, arch: str) -> str:
    """Return the name of etcd's archive for an architecture as etcd names it."""
    return f"etcd-v{cfg['etcd']['release']}-linux-{arch}.tar.gz"


def _row(cfg: Config, section: str, name: str, source: str, sums: str) -> Download:
    """Return the row of the file at ``source``, whose mirror and pins are in this section of the pillar."""
    is_etcd, file = section == "etcd", source.rpartition("/")[2]
    owner, tools = (cfg["etcd"], ETCD_TOOLS) if is_etcd else (cfg, (name,))
    directory = f"{owner['release_dir']}/{owner['release']}/bin"
    awaited = cfg["components"].get("etcd" if is_etcd else "kube-apiserver")
    return {
        "name": name,
        "directory": directory,
        "source": source,
        "sums": sums,
        "checksum": _pinned(cfg, section, file),
        "checksum_key": f"{PILLAR}:{section}:checksums:{file}",
        "mirror_key": f"{PILLAR}:{section}:mirror",
        "unsupported": _unsupported(cfg, "etcd:release" if is_etcd else "release", owner["release"]),
        "directory_key": f"{PILLAR}:{'etcd:' * is_etcd}release_dir",
        "release_dir": owner["release_dir"],
        "homes": _homes(cfg),
        "members": {tool: f"{file.removesuffix('.tar.gz')}/{tool}" for tool in tools} if is_etcd else {},
        "timeout_s": cfg["binaries"]["timeout_s"],
        "ca": cfg["binaries"]["ca"],
        "min_free_mib": cfg["rollout"]["preflight"]["min_free_mib"],
        "adopt": cfg["rollout"]["adopt"],
        "ignore": cfg["rollout"]["ignore"],
        "mode": cfg["rollout"]["mode"],
        "runs": {key: awaited[key] for key in ("name", "home", "release")} if awaited else None,
        "links": {f"{cfg['bin_dir']}/{tool}": f"{directory}/{tool}" for tool in tools},
    }


def _pinned(cfg: Config, section: str, file: str) -> str:
    """Return the checksum that the pillar has for a file, for all architectures or for this node's; "" without one."""
    found = cfg[section]["checksums"].get(file, "")
    return found.get(cfg["node"]["arch"], "") if isinstance(found, dict) else found


def _unsupported(cfg: Config, key: str, release: str) -> str:
    """Return why a release is not fetched, with the override, or ""."""
    said = unsupported(key, release) if "release" not in cfg["rollout"]["ignore"] else ""
    return f"{said} {messages.override('release')}" if said else ""


def _homes(cfg: Config) -> list[str]:
    """Return where generations may be: also those of a component that is not declared here any more, and still runs."""
    return [cfg[key].get("conf_dir", cfg["conf_dir"]) for key in CONTROL_PLANE]
