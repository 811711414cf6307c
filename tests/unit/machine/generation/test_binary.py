"""Binaries from a real mirror on the loopback: by published or pinned sums, never fetched nor read twice."""

import base64
import builtins
import errno
import hashlib
import http.server
import io
import json
import os
import shutil
import sys
import tarfile

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.machine.generation import binaries
from k8s_core.system import checksums
from k8s_core.system import mirror as system_mirror
from tests.support.authority import Authority

CONTENT = b"#!/bin/sh\necho kubectl\n"


def digest(content, algorithm="sha512"):
    return hashlib.new(algorithm, content).hexdigest()


@pytest.fixture
def download(mirror, tmp_path):
    """A download whose file and sum the mirror has."""
    mirror.files |= {"/kubectl": CONTENT, "/kubectl.sha512": digest(CONTENT).encode()}
    return mirror.row("kubectl", tmp_path / "bin")


def test_a_binary_is_installed_when_its_published_sum_is_right(node, download, mirror, tmp_path):
    assert binaries.missing(download) == {"kubectl": "missing"}
    assert node.run(binaries.install, download) == ["kubectl"]
    path = tmp_path / "bin/kubectl"
    assert path.read_bytes() == CONTENT
    assert path.stat().st_mode & 0o7777 == 0o755
    assert binaries.missing(download) == {}
    assert mirror.asked == ["/kubectl.sha512", "/kubectl"]
    assert sorted(file.name for file in path.parent.iterdir()) == [".installed.json", "kubectl"]


@pytest.mark.parametrize("link", ["live", "good"])
def test_what_a_generation_runs_from_is_not_exchanged_for_another_file(node, download, mirror, tmp_path, link):
    node.run(binaries.install, download)
    path, home = tmp_path / "bin/kubectl", tmp_path / "home"
    (home / "generations/a").mkdir(parents=True)
    (home / link).symlink_to("generations/a")
    used = digest(CONTENT, "sha256")
    (home / "generations/a/start").write_text(f"#!/bin/sh\n# kubectl 1.37.2 sha256:{used}\nexec {path} \\\n  --v=2\n")
    mirror.files["/kubectl"] = b"another build"
    other = digest(b"another build", "sha256")
    download |= {"checksum": f"sha256:{other}", "homes": [str(home)]}
    with pytest.raises(CommandExecutionError, match=rf"{home}/{link} runs from it with sha256 {used}, and .* has {other}"):
        node.run(binaries.install, download)
    assert path.read_bytes() == CONTENT
    path.unlink()
    mirror.files["/kubectl"] = CONTENT  # what is lost is put back
    download["checksum"] = f"sha256:{used}"
    assert node.run(binaries.install, download) == ["kubectl"]


@pytest.mark.parametrize(
    "published",
    [
        *("{sha512}", "{sha512}\n", "{SHA512}", "sha256:{sha256}", "{sha256}  -", "SHA2-256(stdin)= {sha256}"),
        *("{sha256}  kubectl\n", "{sha256} *kubectl", "{sha256}\tkubectl", "{sha256}  ./kubectl", "{sha256}  /tmp/out/kubectl"),
        *("SHA256 (kubectl) = {sha256}", "SHA2-512(./kubectl)= {sha512}", "SHA512   {SHA512}   C:\\Downloads\\kubectl"),
        "SHA256 hash of kubectl:\n{sha256}\nCertUtil: -hashfile command completed successfully.",
        *(
            "0000  other\n{sha512}  kubectl\n",
            "{other}  arm64/kubectl\n{sha256}  kubectl",
            "{other}  my-kubectl\n{sha256}  kubectl",
        ),
        *("SHA3-256 (kubectl) = {other}\nSHA256 (kubectl) = {sha256}", "# {other}  kubectl\n{sha256}  kubectl"),
    ],
)
def test_published_sums_come_in_several_forms(node, download, mirror, published):
    sums = {"sha512": digest(CONTENT), "sha256": digest(CONTENT, "sha256"), "SHA512": digest(CONTENT).upper()}
    mirror.files["/kubectl.sha512"] = published.format(**sums, other="0" * 64).encode()
    assert node.run(binaries.install, download) == ["kubectl"]


def test_published_sums_are_read_or_their_encoding_is_named(node, download, mirror, saved):
    mirror.files["/kubectl.sha512"] = saved(f"{digest(CONTENT)}  kubectl\n# für alle\n")
    if b"\0" in mirror.files["/kubectl.sha512"]:
        with pytest.raises(CommandExecutionError, match="kubectl.sha512: .*UTF-16"):
            node.run(binaries.install, download)
    else:
        assert node.run(binaries.install, download) == ["kubectl"]


@pytest.mark.parametrize(
    "pin",
    [
        *("sha256:{sha256}", "sha512:{sha512}", "{sha256}", "{sha512}", "SHA256:{sha256}", " sha256:{sha256} ", "{SHA512}"),
        *("sha256={sha256}", "SHA-256: {sha256}", "{sha256}  kubectl\n", "SHA256 (kubectl) = {sha256}"),
    ],
)
def test_a_pinned_sum_needs_no_published_one(node, download, mirror, pin):
    del mirror.files["/kubectl.sha512"]
    pin = pin.format(sha512=digest(CONTENT), sha256=digest(CONTENT, "sha256"), SHA512=digest(CONTENT).upper())
    assert node.run(binaries.install, {**download, "checksum": pin}) == ["kubectl"]
    assert binaries.missing({**download, "checksum": pin}) == {}
    assert mirror.asked == ["/kubectl"]


@pytest.mark.parametrize(
    ("files", "changed", "says"),
    [
        (
            {"/kubectl": b"evil"},
            {},
            ["sha512 is " + digest(b"evil"), "/kubectl.sha512 says " + digest(CONTENT), "Nothing was installed"],
        ),
        ({}, {"checksum": "sha256:" + "0" * 64}, ["kubernetes_controller:binaries:checksums:kubectl says 000"]),
        (
            {},
            {"checksum": "md5:" + "0" * 32},
            ["kubernetes_controller:binaries:checksums:kubectl", "expected sha256:HEX or sha512:HEX"],
        ),
        ({}, {"checksum": "sha256:" + "0" * 128}, ["is not a checksum"]),
        ({}, {"checksum": "sha256:" + "g" * 64}, ["is not a checksum"]),
        (
            {"/kubectl.sha512": b"<html>"},
            {},
            ["has no checksum for kubectl", "Pin one in kubernetes_controller:binaries:checksums:kubectl"],
        ),
        ({"/kubectl.sha512": digest(CONTENT).encode() + b"  kubelet\n"}, {}, ["has no checksum for kubectl"]),
        ({"/kubectl.sha512": b"s" * 64}, {}, ["has no checksum for kubectl"]),
        ({"/kubectl.sha512": b"%064d  a/kubectl\n%064d  b/kubectl" % (1, 2)}, {}, ["has 2 different checksums for kubectl"]),
        ({}, {"checksum": f"{1:064}\n{2:064}"}, ["is not a checksum"]),
        ({"/kubectl": None}, {}, ["kubernetes_controller:binaries:mirror: cannot fetch", "/kubectl: 404"]),
        ({"/kubectl.sha512": None}, {}, ["kubernetes_controller:binaries:mirror: cannot fetch", "/kubectl.sha512: 404"]),
        ({"/kubectl": ConnectionAbortedError}, {}, ["kubernetes_controller:binaries:mirror: ", "/kubectl was interrupted"]),
    ],
)
def test_a_fault_names_the_pillar_key_and_changes_nothing(node, download, mirror, helpers, tmp_path, files, changed, says):
    node.run(binaries.install, download)
    before = helpers.tree(tmp_path)
    for name, content in files.items():
        mirror.files[name] = content
    with pytest.raises(CommandExecutionError) as raised:
        node.run(binaries.install, {**download, **changed})
    assert [words for words in says if words not in str(raised.value)] == [], str(raised.value)
    assert {path: facts for path, facts in helpers.tree(tmp_path).items()} == before


def test_file_without_any_checksum_is_installed_only_if_it_is_a_program(node, mirror, tmp_path):
    row = mirror.row("flanneld", tmp_path / "bin") | {"sums": ""}
    mirror.files["/flanneld"] = b"<html>Please log in</html>"
    with pytest.raises(CommandExecutionError, match="binaries:mirror: .*/flanneld is not a program"):
        node.run(binaries.install, row)
    assert not (tmp_path / "bin/flanneld").exists()
    mirror.files["/flanneld"] = b"\x7fELF and more"
    with pytest.raises(CommandExecutionError, match="Nothing was installed"):
        node.run(binaries.install, row | {"checksum": "0" * 64})
    assert (node.run(binaries.install, row), node.run(binaries.missing, row)) == (["flanneld"], {})


def test_a_dead_mirror_is_one_sentence(node, download):
    with pytest.raises(CommandExecutionError) as raised:
        node.run(binaries.install, {**download, "sums": "http://127.0.0.1:1/kubectl.sha512"})
    said = str(raised.value)
    assert said.startswith("kubernetes_controller:binaries:mirror: cannot fetch http://127.0.0.1:1/kubectl.sha512: ")
    assert "Connection refused" in said
    assert "0x" not in said


def test_unwritable_directory_is_named_in_the_error(node, download, tmp_path):
    (tmp_path / "bin").write_text("a file")
    with pytest.raises(CommandExecutionError, match=str(tmp_path / "bin")):
        node.run(binaries.install, download)


# -- mirrors as companies have them -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("bound", "value", "says"),
    [
        ("MOST_MIB", 0, "/kubectl is larger than 0 MiB; download aborted."),
        ("WHOLE", -1, "/kubectl is too slow: 0.0 MiB came in -5 s, -1 times kubernetes_controller:binaries:timeout_s."),
    ],
)
def test_a_download_without_an_end_is_ended(node, download, tmp_path, monkeypatch, bound, value, says):
    download["checksum"] = digest(CONTENT)
    monkeypatch.setattr(system_mirror, bound, value)
    with pytest.raises(CommandExecutionError) as raised:
        node.run(binaries.install, download)
    assert str(raised.value).startswith("kubernetes_controller:binaries:mirror: ")
    assert str(raised.value).endswith(says)
    assert list((tmp_path / "bin").iterdir()) == []


def test_a_download_leaves_the_disk_the_room_that_the_components_are_to_have(node, download, tmp_path):
    download["min_free_mib"] = 10**9
    with pytest.raises(CommandExecutionError) as raised:
        node.run(binaries.install, download)
    said = str(raised.value)
    assert "MiB free, expected at least 1000000000 (kubernetes_controller:rollout:preflight:min_free_mib), so http://" in said
    assert "/kubectl was not fetched." in said
    assert list((tmp_path / "bin").iterdir()) == []


def test_existing_file_that_matches_its_pin_is_used_without_a_mirror(node, download, mirror, tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/kubectl").write_bytes(CONTENT)
    mirror.files.clear()
    download["checksum"] = f"sha256:{digest(CONTENT, 'sha256')}"
    assert node.run(binaries.install, download) == ["kubectl"]
    assert binaries.missing(download) == {}
    assert mirror.asked == []


def test_an_archive_that_somebody_put_there_is_taken_too(node, archive, mirror, tmp_path):
    (tmp_path / "etcd/bin").mkdir(parents=True)
    (tmp_path / "etcd/bin/etcd.tar.gz").write_bytes(content := mirror.files["/etcd.tar.gz"])
    assert node.run(binaries.install, {**archive, "checksum": digest(content)}) == ["etcd", "etcdctl"]
    assert mirror.asked == []


def test_a_file_that_does_not_fit_its_pin_is_fetched(node, download, mirror, tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/kubectl").write_bytes(b"another")
    download["checksum"] = digest(CONTENT)
    assert node.run(binaries.install, download) == ["kubectl"]
    assert (tmp_path / "bin/kubectl").read_bytes() == CONTENT


@pytest.fixture
def salt_download(node, download, tmp_path):
    """A download from a mirror on the master's file server, and the place of its files there."""
    served = tmp_path / "served"
    served.mkdir()

    def cached(path, saltenv="base", **_):
        found = served / path.rpartition("/")[2]
        return str(found) if found.exists() else ""

    node.fake("cp.cache_file", side_effect=cached)
    return {**download, "source": "salt://k8s/kubectl", "sums": "salt://k8s/kubectl.sha256"}, served


def test_releases_can_come_from_the_master(node, salt_download, tmp_path):
    download, served = salt_download
    (served / "kubectl").write_bytes(CONTENT)
    (served / "kubectl.sha256").write_text(digest(CONTENT, "sha256"))
    assert node.run(binaries.install, download) == ["kubectl"]
    assert (tmp_path / "bin/kubectl").read_bytes() == CONTENT
    assert (served / "kubectl").exists(), "only what lies in the minion's cache is removed"


def test_what_the_master_does_not_have_is_named(node, salt_download):
    with pytest.raises(CommandExecutionError) as raised:
        node.run(binaries.install, salt_download[0])
    said = (
        "kubernetes_controller:binaries:mirror: salt://k8s/kubectl.sha256 is not on the master's file server (environment base)."
    )
    assert str(raised.value) == said


class Company(http.server.BaseHTTPRequestHandler):
    """A mirror with TLS that wants a login."""

    def do_GET(self):
        wanted = "Basic " + base64.b64encode(b"robot:S3cret").decode()
        right = self.headers.get("Authorization") == wanted
        self.send_response(200 if right else 401)
        self.send_header("Content-Length", str(len(CONTENT) if right else 0))
        self.end_headers()
        self.wfile.write(CONTENT if right else b"")


def test_a_mirror_with_a_ca_and_a_login_of_the_company(node, download, https_server, authorities, tmp_path, monkeypatch):
    """Each that is missing is a sentence that says how to give it, and the password is in none."""
    company = Authority("company", strict=True)
    port = https_server(Company, company.issue("mirror", ["serverAuth"], ["127.0.0.1"]), company, required=False)
    download |= {"source": f"https://127.0.0.1:{port}/kubectl", "checksum": digest(CONTENT)}
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "ca.pem").write_text(company.crt)
    with pytest.raises(CommandExecutionError, match="Put the mirror's CA on each machine, and its path into .*:binaries:ca$"):
        node.run(binaries.install, download)
    download["ca"] = str(tmp_path / "public.pem")
    (tmp_path / "public.pem").write_text(authorities["kubernetes"].crt)
    with pytest.raises(CommandExecutionError, match=r"Only the CAs in .*/public\.pem count .* Add this mirror's CA to that file"):
        node.run(binaries.install, download)
    download["ca"] = str(tmp_path / "ca.pem")
    with pytest.raises(CommandExecutionError, match=r": 401 .*The mirror requires a login: put it into \.netrc"):
        node.run(binaries.install, download)
    (tmp_path / ".netrc").write_text("machine 127.0.0.1 login robot password S3cret\n")
    assert node.run(binaries.install, download) == ["kubectl"]
    download["ca"] = "/not/there.pem"
    (tmp_path / "bin/kubectl").unlink()
    with pytest.raises(
        CommandExecutionError, match="^kubernetes_controller:binaries:ca: there is no file /not/there.pem on this"
    ):
        node.run(binaries.install, download)


@pytest.mark.skipif(sys.version_info < (3, 13), reason="older Pythons accept such a certificate")
def test_incomplete_certificate_of_a_mirror_is_not_blamed_on_a_missing_ca(node, download, https_server, tmp_path):
    company = Authority("company")
    port = https_server(Company, company.issue("mirror", ["serverAuth"], ["127.0.0.1"]), company, required=False)
    (tmp_path / "ca.pem").write_text(company.crt)
    download |= {"source": f"https://127.0.0.1:{port}/kubectl", "checksum": digest(CONTENT), "ca": str(tmp_path / "ca.pem")}
    with pytest.raises(CommandExecutionError, match=r"kubectl: Missing Authority Key Identifier\. Salt's Python requires"):
        node.run(binaries.install, download)


def test_a_mirror_is_reached_by_the_proxy_of_the_minions_environment(node, download, mirror, monkeypatch):
    proxy = download["source"].removesuffix("/kubectl")
    download |= {"source": "http://mirror.invalid/kubectl", "checksum": digest(CONTENT)}
    mirror.files["http://mirror.invalid/kubectl"] = CONTENT
    monkeypatch.delenv("no_proxy", raising=False)
    monkeypatch.setenv("http_proxy", proxy)
    assert node.run(binaries.install, download) == ["kubectl"]
    assert mirror.asked == ["http://mirror.invalid/kubectl"]


# -- archives ---------------------------------------------------------------------------------------------------------


@pytest.fixture
def archive(mirror, tmp_path):
    """The download of an archive with etcd and etcdctl."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as tar:
        for name in ("etcd", "etcdctl", "README.md"):
            entry = tarfile.TarInfo(f"etcd-v3/{name}")
            entry.size = len(name)
            tar.addfile(entry, io.BytesIO(name.encode()))
        tar.addfile(tarfile.TarInfo("etcd-v3/dir/"))
    content = packed.getvalue()
    mirror.files |= {"/etcd.tar.gz": content, "/SHA256SUMS": f"{digest(content, 'sha256')}  etcd.tar.gz\n".encode()}
    download = mirror.row("etcd", tmp_path / "etcd/bin", source="/etcd.tar.gz", sums="/SHA256SUMS")
    return {**download, "members": {name: f"etcd-v3/{name}" for name in ("etcd", "etcdctl")}}


def test_only_the_listed_members_of_an_archive_are_installed(node, archive, tmp_path):
    assert node.run(binaries.install, archive) == ["etcd", "etcdctl"]
    assert (tmp_path / "etcd/bin/etcdctl").read_text() == "etcdctl"
    assert sorted(path.name for path in (tmp_path / "etcd/bin").iterdir()) == [".installed.json", "etcd", "etcdctl"]
    assert binaries.missing(archive) == {}


@pytest.mark.parametrize("member", ["etcd-v3/etcdutl", "etcd-v3/dir"])
def test_an_archive_without_its_members_installs_nothing(node, archive, tmp_path, member):
    with pytest.raises(CommandExecutionError, match=r"etcd\.tar\.gz: not the expected archive"):
        node.run(binaries.install, {**archive, "members": {**archive["members"], "etcdutl": member}})
    assert list((tmp_path / "etcd/bin").iterdir()) == []


def test_what_is_no_archive_is_said(node, archive, mirror):
    mirror.files |= {"/etcd.tar.gz": b"x", "/SHA256SUMS": digest(b"x", "sha256").encode()}
    with pytest.raises(CommandExecutionError, match="not the expected archive"):
        node.run(binaries.install, archive)


def test_a_full_disk_is_not_blamed_on_the_archive(node, archive, tmp_path, monkeypatch):
    def full(source, target, length):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(shutil, "copyfileobj", full)
    with pytest.raises(CommandExecutionError, match=f"^{tmp_path}/etcd/bin: No space left on device$"):
        node.run(binaries.install, archive)
    assert list((tmp_path / "etcd/bin").iterdir()) == []


@pytest.mark.parametrize("present", ["kubectl", ".installed.json"])
def test_a_directory_in_the_place_of_a_file_is_named(node, download, tmp_path, present):
    (tmp_path / "bin" / present).mkdir(parents=True)
    with pytest.raises(CommandExecutionError, match=f"^{tmp_path}/bin.*: Is a directory$"):
        node.run(binaries.install, download)


# -- later ------------------------------------------------------------------------------------------------------------


def test_a_replaced_file_is_detected_with_both_digests(node, download, tmp_path):
    node.run(binaries.install, download)
    (tmp_path / "bin/kubectl").write_bytes(b"evil")
    old, new = digest(CONTENT, "sha256"), digest(b"evil", "sha256")
    assert binaries.missing(download) == {"kubectl": f"replaced: sha256 {new} instead of {old}"}
    assert checksums.checksum(str(tmp_path / "bin/kubectl")) == new


def test_a_file_that_was_changed_in_place_with_its_size_and_time_kept_is_detected(node, download, tmp_path):
    node.run(binaries.install, download)
    path = tmp_path / "bin/kubectl"
    before = path.stat()
    with open(path, "r+b") as handle:
        handle.write(bytes([CONTENT[0] ^ 1]))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    after = path.stat()
    assert (after.st_size, after.st_mtime_ns, after.st_ino) == (before.st_size, before.st_mtime_ns, before.st_ino)
    assert binaries.missing(download)["kubectl"].startswith("replaced: sha256 ")


def test_a_file_that_the_formula_did_not_install_is_not_trusted(download, tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/kubectl").write_bytes(CONTENT)
    assert binaries.missing(download) == {"kubectl": "not installed by the formula"}


def test_a_new_pin_is_a_reason_to_fetch_again(node, download):
    node.run(binaries.install, download)
    pinned = {**download, "checksum": "sha256:" + "0" * 64}
    assert binaries.missing(pinned) == {"kubectl": f"pinned: sha256 {'0' * 64} instead of {digest(CONTENT, 'sha256')}"}


@pytest.mark.parametrize(("published", "pinned"), [("sha256", "sha512"), ("sha512", "sha256"), ("sha512", "sha512")])
def test_a_right_pin_of_another_algorithm_is_read_once(node, download, mirror, tmp_path, monkeypatch, published, pinned):
    mirror.files["/kubectl.sha512"] = digest(CONTENT, published).encode()
    node.run(binaries.install, download)
    path, opened, real = str(tmp_path / "bin/kubectl"), [], builtins.open
    monkeypatch.setattr(builtins, "open", lambda file, *a, **kw: opened.append(str(file)) or real(file, *a, **kw))
    for _ in range(2):
        assert binaries.missing({**download, "checksum": f"{pinned}:{digest(CONTENT, pinned)}"}) == {}
    assert opened.count(path) == (1 if (published, pinned) == ("sha256", "sha512") else 0)


def test_a_wrong_pin_of_another_algorithm_is_not_remembered(node, download, mirror, helpers, tmp_path):
    mirror.files["/kubectl.sha512"] = digest(CONTENT, "sha256").encode()
    node.run(binaries.install, download)
    before = helpers.tree(tmp_path)
    pinned = {**download, "checksum": "sha512:" + "0" * 128}
    assert binaries.missing(pinned) == {"kubectl": f"pinned: sha512 {'0' * 128} instead of {digest(CONTENT)}"}
    assert helpers.tree(tmp_path) == before


def test_archive_is_downloaded_again_for_a_pin_of_another_algorithm(node, archive, mirror):
    node.run(binaries.install, archive)
    pin = digest(mirror.files["/etcd.tar.gz"])
    pinned = {**archive, "checksum": f"sha512:{pin}"}
    assert binaries.missing(pinned) == dict.fromkeys(("etcd", "etcdctl"), f"pinned: sha512 {pin} instead of another")
    node.run(binaries.install, pinned)
    assert binaries.missing(pinned) == {}


@pytest.mark.parametrize("record", ["", "{"])
def test_a_damaged_record_means_fetching_again(node, download, tmp_path, record):
    node.run(binaries.install, download)
    (tmp_path / "bin/.installed.json").write_text(record)
    assert binaries.missing(download) == {"kubectl": "not installed by the formula"}
    assert checksums.checksum(str(tmp_path / "bin/kubectl")) == digest(CONTENT, "sha256")


def test_an_unchanged_file_is_not_read_again(node, download, tmp_path, monkeypatch):
    node.run(binaries.install, download)
    path, opened, real = str(tmp_path / "bin/kubectl"), [], builtins.open
    monkeypatch.setattr(builtins, "open", lambda file, *a, **kw: opened.append(str(file)) or real(file, *a, **kw))
    assert checksums.checksum(path) == digest(CONTENT, "sha256")
    assert binaries.missing(download) == {}
    assert path not in opened
    os.utime(path, (1, 1))
    assert checksums.checksum(path) == digest(CONTENT, "sha256")
    assert path in opened


def test_a_file_that_only_got_another_time_is_read_once(node, download, tmp_path):
    node.run(binaries.install, download)
    os.utime(tmp_path / "bin/kubectl", (1, 1))
    assert binaries.missing(download) == {}
    record = json.loads((tmp_path / "bin/.installed.json").read_text())
    assert record["kubectl"]["stat"][1] == 1_000_000_000


def test_the_checksum_of_nothing_names_the_file():
    with pytest.raises(CommandExecutionError, match="/nowhere/kubectl: No such file or directory. Apply kubernetes_controller"):
        checksums.checksum("/nowhere/kubectl")


def test_nothing_is_fetched_by_plain_http_without_a_pin(minion, download, mirror, testmode):
    """Whoever answers for the file would answer for its checksum, too."""
    one = minion()
    ret = one.state("k8s_binary.installed", "kubectl", test=testmode, row={**download, "ignore": []})
    assert (ret.result, ret.changes, mirror.asked) == (False, {}, [])
    assert ret.comment.startswith("kubernetes_controller:binaries:mirror: http://127.0.0.1:")
    assert "pin the file: kubernetes_controller:binaries:checksums:kubectl" in ret.comment
    assert '"ignore": ["plain-mirror"]' in ret.comment
    pinned = {**download, "ignore": [], "checksum": digest(CONTENT)}
    assert one.state("k8s_binary.installed", "kubectl", test=testmode, row=pinned).result is (None if testmode else True)
    if not testmode:  # what is in place needs no mirror
        assert one.state("k8s_binary.installed", "kubectl", row={**download, "ignore": []}).result is True


def test_the_check_of_a_mirror_follows_redirects(node, download, mirror):
    mirror.files["/kubectl"] = "/asset?sig=SIGNATURE"
    assert node.run(system_mirror.unreachable, download) is None
    mirror.files["/asset?sig=SIGNATURE"] = "http://127.0.0.1:1/asset?sig=SIGNATURE"
    error = node.run(system_mirror.unreachable, download)
    assert "/kubectl (redirected to http://127.0.0.1:1): [Errno 111] Connection refused" in error
    assert "SIGNATURE" not in error


@pytest.mark.parametrize(
    ("location", "expected"),
    [
        ("http://user:SIGNATURE@127.0.0.1:1/asset", "(redirected to http://127.0.0.1:1): [Errno 111]"),
        ("ftp://127.0.0.1:1/asset", "(redirected to ftp://127.0.0.1:1): "),
        ("http://[/asset", "redirects to an invalid URL"),
        ("/missing", "): 404 "),
        ("/broken", ") was interrupted"),
    ],
)
def test_a_failure_after_a_redirect_names_the_host_without_the_signature(node, download, mirror, location, expected):
    mirror.files.update({"/kubectl": f"{location}?sig=SIGNATURE", "/broken?sig=SIGNATURE": ConnectionAbortedError})
    with pytest.raises(CommandExecutionError) as error:
        node.run(binaries.install, download)
    assert expected in str(error.value)
    assert "SIGNATURE" not in str(error.value)


def test_no_redirect_leads_from_https_to_plain_http(node, download, mirror, https_server, tmp_path, monkeypatch):
    class Elsewhere(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(302)
            self.send_header("Location", download["source"])
            self.end_headers()

    company = Authority("company", strict=True)
    port = https_server(Elsewhere, company.issue("mirror", ["serverAuth"], ["127.0.0.1"]), company, required=False)
    (tmp_path / "ca.crt").write_text(company.crt)
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "ca.crt"))
    with pytest.raises(CommandExecutionError, match="redirects to plain http, which anybody could intercept"):
        node.run(binaries.install, {**download, "source": f"https://127.0.0.1:{port}/kubectl", "checksum": digest(CONTENT)})
    assert not (tmp_path / "bin/kubectl").exists()


def test_removal_deletes_downloads_of_all_releases_and_nothing_else(node, apply, download, tmp_path, testmode):
    releases = tmp_path / "opt"
    download |= {
        "directory": str(releases / "1.37.2/bin"),
        "release_dir": str(releases),
        "links": {str(tmp_path / "kubectl"): "kubectl"},
    }
    node.run(binaries.install, download)
    (tmp_path / "kubectl").symlink_to(releases / "1.37.2/bin/kubectl")
    (releases / "somebody-elses").mkdir()
    ret = apply(testmode, node, "k8s_binary.removed", "removed", rows=[download])
    assert ret.changes == {"removed": [str(tmp_path / "kubectl"), str(releases / "1.37.2")]}
    if not testmode:
        assert [one.name for one in releases.iterdir()] == ["somebody-elses"]
        assert not (tmp_path / "kubectl").is_symlink()


def test_pin_of_another_release_is_explained(node, download, resolve, tmp_path):
    config = resolve({"binaries": {"checksums": {"kubectl": f"sha512:{digest(b'the former release')}"}}})
    (declared,) = [entry for entry in config["downloads"] if entry["name"] == "kubectl"]
    download |= {key: declared[key] for key in ("checksum", "checksum_key")} | {"directory": str(tmp_path / "1.37.2/bin")}
    with pytest.raises(CommandExecutionError, match=r"fits only one release.*`salt-run k8s_release.pin 1.37.2`"):
        node.run(binaries.install, download)


def test_pin_of_another_etcd_release_is_explained(resolve):
    with pytest.raises(CommandExecutionError, match="change etcd:release and its pins together"):
        resolve({"etcd": {"checksums": {"etcd-v3.6.0-linux-amd64.tar.gz": f"sha512:{digest(b'')}"}}})
