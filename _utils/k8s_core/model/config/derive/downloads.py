"""This module lists the files that a machine downloads, with their sources, checksums and links, and the releases to keep."""

import re
from typing import Literal

from k8s_core.model.config import sections
from k8s_core.model.config.derive import flannel, kube_router, runtime, workers
from k8s_core.model.config.derive.releases import unsupported
from k8s_core.model.config.node_schema import FLANNEL, ROUTER
from k8s_core.model.config.schema import ARCHITECTURES, PILLAR
from k8s_core.model.config.sections import Shared
from k8s_core.model.config.types import Component, Components, Download, Releases
from k8s_core.model.util import messages

ETCD_TOOLS = ("etcd", "etcdctl", "etcdutl")
CONTAINERD_TOOLS = ("containerd", "containerd-shim-runc-v2", "ctr")
RUNTIME_FILE = re.compile(  # as in pins
    r"(containerd-\d[\w.+-]+-linux-|kube-router_\d[\w.+-]+_linux_)\w+\.tar\.gz|(runc|flanneld)-\d[\w.+-]+\.[a-z]\w+"
)


def rows(cfg: Shared, arch: str, components: Components) -> list[Download]:
    """Return a row for each file that a controller downloads: the Kubernetes binaries, and etcd's archive."""
    downloads = [_binary(cfg, arch, components.get("kube-apiserver"), name) for name in cfg["binaries"]["names"]]
    base = f"{cfg['etcd']['mirror']}/v{cfg['etcd']['release']}"
    source = f"{base}/{etcd_archive(cfg, arch)}"
    return [*downloads, _row(cfg, arch, components.get("etcd"), "etcd", "etcd", source, f"{base}/SHA256SUMS")]


def of_nodes(cfg: Shared, arch: str, release: str, pool: str = "", enforces_by_default: bool = True) -> list[Download]:
    """Return the downloads of a pool's nodes. They get no links, and are stored apart from the control plane's releases."""
    own: Shared = {**cfg, "release": release, "release_dir": cfg["worker"]["release_dir"]}
    settings, key = workers.settings(cfg, pool), f"{PILLAR}:worker:release_dir"
    result = [_binary(own, arch, None, name) for name in workers.programs(settings)]
    result += [_runtime(own, arch, pool, name) for name in runtime.releases(settings)]
    result += [_kube_router(own, arch)] if kube_router.is_on(cfg, enforces_by_default) else []
    result += [_flannel(own, arch)] if cfg["flannel"]["managed"] else []
    return [{**row, "directory_key": key, "homes": [], "links": {}} for row in result]


def _flannel(cfg: Shared, arch: str) -> Download:
    """Return the download of flanneld, for which no checksum is published."""
    release = cfg["flannel"]["release"]
    return {
        **_row(cfg, arch, None, "binaries", FLANNEL, f"{FLANNEL}-{release}.{arch}", ""),
        "program": _program(FLANNEL, release, arch),
        "source": f"{cfg['flannel']['mirror']}/v{release}/{FLANNEL}-{arch}",
        "directory": flannel.directory(cfg),
        "mirror_key": f"{flannel.KEY}:mirror",
    }


def _kube_router(cfg: Shared, arch: str) -> Download:
    settings = cfg["flannel"]["kube_router"]
    base, file = f"{settings['mirror']}/v{settings['release']}", f"{ROUTER}_{settings['release']}_linux_{arch}.tar.gz"
    return {
        **_row(cfg, arch, None, "binaries", ROUTER, f"{base}/{file}", f"{base}/checksums.txt"),
        "program": _program(ROUTER, settings["release"], arch),
        "directory": kube_router.directory(cfg),
        "mirror_key": f"{flannel.KEY}:kube_router:mirror",
        "members": {ROUTER: ROUTER},
    }


def _runtime(cfg: Shared, arch: str, pool: str, name: str) -> Download:
    """Return the download of containerd or runc. Its checksum's key includes the release, which may differ between pools."""
    settings, is_runc = workers.settings(cfg, pool), name == "runc"
    release, key = runtime.releases(settings)[name], "runc_mirror" if is_runc else "mirror"
    base = f"{settings['runtime'].get(key)}/v{release}"
    file = f"runc-{release}.{arch}" if is_runc else f"containerd-{release}-linux-{arch}.tar.gz"
    return {
        **_row(cfg, arch, None, "binaries", name, file, f"{base}/{name if is_runc else file}.sha256sum"),
        "program": _program(name, release, arch),
        "source": f"{base}/runc.{arch}" if is_runc else f"{base}/{file}",
        "directory": runtime.directories(cfg, settings)[name],
        "mirror_key": workers.key(cfg, pool, "runtime", key),
        "members": {} if is_runc else {tool: f"bin/{tool}" for tool in CONTAINERD_TOOLS},
    }


def releases(cfg: Shared) -> list[Releases]:
    """Return a row for each directory of releases, with the declared release and the number of releases to keep."""
    homes, keep = sections.homes(cfg).values(), cfg["rollout"]["keep_releases"]
    return [
        {"directory": owner["release_dir"], "declared": owner["release"], "homes": list(homes), "keep": keep}
        for owner in (cfg, cfg["etcd"])
    ]


def etcd_archives(cfg: Shared) -> list[str]:
    """Return the names of etcd's archives for all architectures."""
    return [etcd_archive(cfg, arch) for arch in sorted(ARCHITECTURES.values())]


def etcd_archive(cfg: Shared, arch: str) -> str:
    """Return the name of etcd's archive for an architecture as etcd names it."""
    return f"etcd-v{cfg['etcd']['release']}-linux-{arch}.tar.gz"


def _binary(cfg: Shared, arch: str, awaited: Component | None, name: str) -> Download:
    source = f"{cfg['binaries']['mirror']}/v{cfg['release']}/bin/linux/{arch}/{name}"
    return _row(cfg, arch, awaited, "binaries", name, source, f"{source}.{cfg['binaries']['algorithm']}")


def _row(
    cfg: Shared, arch: str, awaited: Component | None, section: Literal["binaries", "etcd"], name: str, source: str, sums: str
) -> Download:
    """Return the row of the file at ``source``, whose mirror and pins are in this section of the pillar."""
    is_etcd, file = section == "etcd", source.rpartition("/")[2]
    owner = cfg["etcd"] if is_etcd else cfg
    tools = ETCD_TOOLS if is_etcd else (name,)
    directory = f"{owner['release_dir']}/{owner['release']}/bin"
    pinned = cfg[section]["checksums"].get(file, "")  # for all architectures, or for each
    return {
        "name": name,
        "program": _program(name, owner["release"], arch),
        "directory": directory,
        "source": source,
        "sums": sums,
        "checksum": pinned.get(arch, "") if isinstance(pinned, dict) else pinned,
        "recorded": None,
        "checksum_key": f"{PILLAR}:{section}:checksums:{file}",
        "mirror_key": f"{PILLAR}:{section}:mirror",
        "unsupported": _unsupported(cfg, "etcd:release" if is_etcd else "release", owner["release"]),
        "directory_key": f"{PILLAR}:etcd:release_dir" if is_etcd else f"{PILLAR}:release_dir",
        "release_dir": owner["release_dir"],
        "homes": list(sections.homes(cfg).values()),
        "members": {tool: f"{file.removesuffix('.tar.gz')}/{tool}" for tool in tools} if is_etcd else {},
        "timeout_s": cfg["binaries"]["timeout_s"],
        "ca": cfg["binaries"]["ca"],
        "min_free_mib": cfg["rollout"]["preflight"]["min_free_mib"],
        "adopt": cfg["rollout"]["adopt"],
        "ignore": cfg["rollout"]["ignore"],
        "mode": cfg["rollout"]["mode"],
        "runs": {"name": awaited["name"], "home": awaited["home"], "release": awaited["release"]} if awaited else None,
        "links": {f"{cfg['bin_dir']}/{tool}": f"{directory}/{tool}" for tool in tools},
    }


def _program(name: str, release: str, arch: str) -> str:
    return f"{name} {release} ({arch})"


def _unsupported(cfg: Shared, key: str, release: str) -> str:
    """Return why a release is not fetched, with the override, or ""."""
    reason = unsupported(key, release) if "release" not in cfg["rollout"]["ignore"] else ""
    return f"{reason} {messages.override('release')}" if reason else ""
