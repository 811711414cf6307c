"""Put flanneld, kube-router and CoreDNS into the lab's cache: downloaded from their releases, or built from their Go modules."""

import functools
import hashlib
import json
import re
import shutil
import tarfile
import tempfile
from pathlib import Path

from . import binaries, image, master
from .binaries import ARCH
from .shell import say

FLANNEL, PREVIOUS_FLANNEL, COREDNS = "0.28.11", "0.28.10", "1.14.7"
ROUTER = "2.12.1"
ROUTER_ARCHIVE = f"kube-router_{ROUTER}_linux_{ARCH}.tar.gz"
SITE = "https://github.com/{}/releases/download"
FLANNELD = f"flanneld-{ARCH}"
# One needs a module that not every module proxy serves, and the other a C compiler.
BACKENDS_LEFT_OUT = ("tencentvpc", "udp")
# Its router and its service proxy, whose libraries for BGP and AWS take most of a full build.
ROUTER_LEFT_OUT = (
    "pkg/cmd/kube-router.go",
    r'\t"\S+/pkg/controllers/(proxy|routing)"\n|\tn[sr]c(?: := \w+\.\w+\{\}|\.Cleanup\(\))\n'
    r"|\n\tif kr\.Config\.Run(Router|ServiceProxy) \{\n(?s:.*?)\n\t\}\n",
)
# Most of a full build goes into the plugins for cloud providers.
PLUGINS = (
    "acl", "any", "autopath", "bind", "bufsize", "cache", "cancel", "debug", "errors", "file", "forward", "header", "health",
    "hosts", "kubernetes", "loadbalance", "log", "loop", "metadata", "metrics", "minimal", "ready", "reload", "rewrite", "root",
    "template", "whoami",
)  # fmt: skip


def flanneld(release=FLANNEL) -> Path:
    """Return the path of a release's flanneld in the mirror, which has the layout of Flannel's releases below ``flannel``."""
    return _once(binaries.default_cache().absolute() / f"mirror/flannel/v{release}", _get_flanneld, release) / FLANNELD


def kube_router() -> Path:
    """Return the path of kube-router's archive in the mirror, which has the layout of its releases below ``kube-router``."""
    directory = _once(binaries.default_cache().absolute() / f"mirror/kube-router/v{ROUTER}", _get_kube_router, ROUTER)
    if not (sums := directory / "checksums.txt").exists():
        sums.write_text(f"{hashlib.sha256((directory / ROUTER_ARCHIVE).read_bytes()).hexdigest()}  {ROUTER_ARCHIVE}\n")
    return directory / ROUTER_ARCHIVE


def coredns() -> Path:
    """Return the path of CoreDNS."""
    return _once(binaries.default_cache().absolute() / f"coredns/v{COREDNS}", _get_coredns, COREDNS) / "coredns"


def _once(directory, get, release):
    """Return ``directory``, which has the program that ``get`` returns."""

    def fill(target):
        with tempfile.TemporaryDirectory(dir=binaries.default_cache().absolute()) as work:
            program, made = get(release, Path(work)), Path(work, "made")
            made.mkdir()
            program.rename(made / program.name)
            made.rename(target)

    return image.once(directory, fill)


def _get_flanneld(release, work):
    url = f"{SITE.format('flannel-io/flannel')}/v{release}/{FLANNELD}"
    try:
        binaries._open(url, binaries.CONNECT_TIMEOUT).close()
    except binaries.Unreachable as exc:
        say(f"{url} cannot be reached ({exc}): building flanneld from its Go module")
        module = "github.com/flannel-io/flannel"
        unwanted = rf"/pkg/backend/({'|'.join(BACKENDS_LEFT_OUT)})"
        return _build(
            module,
            release,
            work / FLANNELD,
            ("main.go", _imports(module, unwanted)),
            f"-X {module}/pkg/version.Version=v{release}",
        )
    return binaries._download(url, work / FLANNELD, {})  # Flannel publishes no checksums


def _get_kube_router(release, work):
    base = f"{SITE.format('cloudnativelabs/kube-router')}/v{release}"
    try:
        sums = {"SHA256SUMS": binaries._read(f"{base}/checksums.txt")}
    except binaries.Unreachable as exc:
        say(f"{base} cannot be reached ({exc}): building kube-router from its Go module")
        module = "github.com/cloudnativelabs/kube-router/v2"
        flags = f"-X {module}/pkg/version.Version={release}"
        program = _build(module, release, work / "kube-router", ROUTER_LEFT_OUT, flags, "./cmd/kube-router")
        with tarfile.open(work / ROUTER_ARCHIVE, "w:gz", compresslevel=1) as tar:
            tar.add(program, program.name)
        return work / ROUTER_ARCHIVE
    return binaries._download(f"{base}/{ROUTER_ARCHIVE}", work / ROUTER_ARCHIVE, sums)


def _get_coredns(release, work):
    url = f"{SITE.format('coredns/coredns')}/v{release}/coredns_{release}_linux_{ARCH}.tgz"
    target = work / "coredns"
    try:
        sums = {"SHA256SUMS": binaries._read(f"{url}.sha256")}
    except binaries.Unreachable as exc:
        say(f"{url} cannot be reached ({exc}): building CoreDNS from its Go module")
        unwanted = rf'/plugin/(?!({"|".join(PLUGINS)})")\w+'
        module = "github.com/coredns/coredns"
        return _build(module, release, target, ("core/plugin/zplugin.go", _imports(module, unwanted)))
    with tarfile.open(binaries._download(url, work / url.rpartition("/")[2], sums)) as tar:
        target.write_bytes(tar.extractfile("coredns").read())
    target.chmod(0o755)
    return target


def _imports(module, packages):
    """Return the pattern of the imports that only register some of a module's packages."""
    return rf'\t_ "{re.escape(module)}{packages}"\n'


def _build(module, release, target, left_out, flags="", package="."):
    """
    Build the program of a module. ``left_out`` is one of its files, and a pattern for the lines that this file loses.

    Each library that Kubernetes has, too, is taken in Kubernetes' version. So Go's cache already has most of the program.
    """
    work, source = target.parent, target.parent / "source"
    go = functools.partial(binaries._go, binaries._toolchain(binaries.default_cache().absolute(), work))
    fetched = json.loads(go(["mod", "download", "-json", f"{module}@v{release}"], work, f"fetching {module}"))["Dir"]
    shutil.copytree(fetched, source, copy_function=shutil.copyfile)
    path, unwanted = source / left_out[0], left_out[1]
    path.write_text(re.sub(unwanted, "", path.read_text()))

    binaries._kubernetes_module(go, master.RELEASE, work)
    required = json.loads(go(["mod", "edit", "-json"], work, "reading go.mod"))["Require"]
    shared = {entry["Path"]: entry["Version"] for entry in required if entry["Path"] != "k8s.io/kubernetes"}
    # Go ignores a requirement of an excluded version, and would otherwise take the highest one that any module asks for.
    asked = {word.partition("@")[::2] for word in go(["mod", "graph"], source, "fetching modules").split()}
    edits = [f"-exclude={name}@{version}" for name, version in sorted(asked) if shared.get(name, version) != version]
    edits += [f"-require={name}@{version}" for name, version in shared.items() if name in dict(asked)]
    go(["mod", "edit", *edits], source, "writing go.mod")
    return binaries._compile(go, package, target, release, source, flags)
