"""Which Go builds the lab's binaries where they cannot be downloaded; no registry is asked."""

import hashlib
import json
import os
import tarfile
from pathlib import Path

import pytest
from kclab import addons, binaries
from kclab.shell import LabError


@pytest.fixture
def path(monkeypatch, tmp_path):
    """A PATH on which there is no Go."""
    directory = tmp_path / "bin"
    directory.mkdir()
    monkeypatch.setenv("PATH", str(directory))
    monkeypatch.setattr(binaries, "USUAL_GO", str(tmp_path / "nowhere/go"))
    return directory


@pytest.fixture
def toolchain(tmp_path):
    """A function that asks for a Go; it returns its path."""
    for name in ("cache", "work"):
        (tmp_path / name).mkdir()
    return lambda: binaries._toolchain(tmp_path / "cache", tmp_path / "work")


@pytest.fixture
def download(tmp_path):
    """What `go mod download -json` prints for the toolchain, whose files are in place."""
    root = tmp_path / "module"
    for name in ("bin/go", "pkg/tool/linux/compile", "src/_go.mod"):
        (root / name).parent.mkdir(parents=True)
        (root / name).touch(0o444)
    return {"Dir": str(root), "Sum": binaries.GO_SUMS[binaries.ARCH]}


def go(directory, version, download=None):
    path, status = directory / "go", int(not download or "Error" in download)
    path.write_text(
        f'#!/bin/sh\n[ "$1" = version ] && echo go version go{version} linux/amd64 && exit\n'
        f"echo '{json.dumps(download or {})}'; exit {status}\n"
    )
    path.chmod(0o755)
    return str(path)


@pytest.mark.parametrize("version", ["1.27", "1.27.5", "1.28rc1", "1.30.0", "2.0"])
def test_recent_go_is_used(path, toolchain, version):
    installed = go(path, version)
    assert toolchain() == installed


def test_old_go_fetches_the_pinned_one_once(path, toolchain, download, tmp_path):
    root = tmp_path / "cache" / f"go{binaries.GO_VERSION}"
    go(path, "1.19.8", download)
    assert toolchain() == str(root / "bin/go")
    assert all(os.access(root / name, os.X_OK) for name in ("bin/go", "pkg/tool/linux/compile"))
    assert (root / "src/go.mod").exists()
    go(path, "1.19.8", {"Error": "asked again"})
    assert toolchain() == str(root / "bin/go")


def test_missing_go_is_installed_to_fetch_the_pinned_one(path, toolchain, download, monkeypatch):
    monkeypatch.setattr(binaries.host, "install", lambda packages: packages == ["golang-go"] and go(path, "1.19.8", download))
    assert Path(toolchain()).is_file()


@pytest.mark.parametrize(("fault", "reason"), [({"Error": "404 Not Found"}, "404 Not Found"), ({"Sum": "h1:other"}, "h1:other")])
def test_failed_or_wrong_download_is_not_kept(path, toolchain, download, tmp_path, fault, reason):
    go(path, "1.19.8", download | fault)
    with pytest.raises(LabError, match=reason):
        toolchain()
    assert not list((tmp_path / "cache").iterdir())


def test_conformance_tests_are_downloaded_and_only_their_helpers_are_built(tmp_path, monkeypatch):
    site, target, built = tmp_path / "site/v1.37.2", tmp_path / "tests", []
    programs = site / "kubernetes/test/bin"
    for directory in (programs, target):
        directory.mkdir(parents=True)
    for name in ("e2e.test", "ginkgo"):
        (programs / name).write_text(name)
    archive = site / f"kubernetes-test-linux-{binaries.ARCH}.tar.gz"
    with tarfile.open(archive, "w:gz") as tar:
        tar.add(site / "kubernetes", "kubernetes")
    (site / f"{archive.name}.sha256").write_text(hashlib.sha256(archive.read_bytes()).hexdigest())
    monkeypatch.setitem(binaries.SITES, "Kubernetes", (tmp_path / "site").as_uri())
    monkeypatch.setattr(binaries, "_toolchain", lambda *_: "go")
    monkeypatch.setattr(binaries, "_build_kubernetes", lambda go, version, work, names: built.extend(names) or [])
    binaries.ensure_tests("1.37.2", target)
    texts = {path.name: path.read_text() for path in target.iterdir()}
    assert texts == {"e2e.test": "e2e.test", "ginkgo": "ginkgo"}
    assert built == ["agnhost", "sample-apiserver"]


@pytest.fixture
def releases(tmp_path, monkeypatch):
    """The directory that stands in for the releases on GitHub. The lab's cache is empty."""
    monkeypatch.setattr(addons, "SITE", f"{tmp_path.as_uri()}/{{}}")
    monkeypatch.setenv("KUBERNETES_CONTROLLER_LAB_CACHE", str(tmp_path / "cache"))
    return tmp_path


def test_flanneld_is_downloaded_once_into_the_layout_of_its_releases(releases):
    published = releases / f"flannel-io/flannel/v{addons.FLANNEL}" / addons.FLANNELD
    published.parent.mkdir(parents=True)
    published.write_text("flanneld")
    assert addons.flanneld() == releases / f"cache/mirror/flannel/v{addons.FLANNEL}" / addons.FLANNELD
    published.unlink()
    assert addons.flanneld().read_text() == "flanneld"


def test_coredns_is_kept_only_with_its_published_checksum(releases):
    archive = releases / f"coredns/coredns/v{addons.COREDNS}/coredns_{addons.COREDNS}_linux_{binaries.ARCH}.tgz"
    archive.parent.mkdir(parents=True)
    (releases / "program").write_text("CoreDNS")
    with tarfile.open(archive, "w:gz") as tar:
        tar.add(releases / "program", "coredns")
    sums = Path(f"{archive}.sha256")
    sums.write_text(f"{'0' * 64}  {archive.name}\n")
    with pytest.raises(LabError, match="it was not kept"):
        addons.coredns()
    sums.write_text(f"{hashlib.sha256(archive.read_bytes()).hexdigest()}  {archive.name}\n")
    assert (addons.coredns().read_text(), os.access(addons.coredns(), os.X_OK)) == ("CoreDNS", True)
