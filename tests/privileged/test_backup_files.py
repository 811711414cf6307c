"""The files of backups: what is read and refused, whose keys count, and what the timer writes."""

import bz2
import contextlib
import gzip
import hashlib
import io
import json
import lzma
import os
import random
import re
import signal
import ssl
import struct
import subprocess
import tarfile
import tempfile
import time
import zipfile
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest
import yaml
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from k8s_core.errors import FormulaError
from k8s_core.machine.backup import part as node_part
from k8s_core.machine.backup import records, room, source, timer
from k8s_core.machine.generation import keys as generation_keys
from k8s_core.master.backup import catalog, drill, keys, part, reading, signing
from k8s_core.master.backup import identity as master_identity
from k8s_core.master.backup.identity import Encryption
from k8s_core.master.engine.step import Run
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.remote import Replies
from k8s_core.model.backups import backup
from k8s_core.model.config.derive import schedule
from k8s_core.model.pki import pem
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.system import archives, backups, processes, run, waiting
from k8s_core.system.pki import fingerprints

NO_IDENTITY = Encryption(["age1other"], None)
PAGE, PAGES = 4096, 20
PKI = {"authorities/kubernetes-ca.key": b"secret CA", "shared/encryption-key1": b"secret key"}
PLANTED = {"pki/authorities/kubernetes-ca.key": b"planted", "pki/shared/planted": b"planted", "pillar.sls": b"planted"}


def database(pages):
    """Return two meta pages of bbolt, and data that do not shrink."""
    meta = struct.pack("<16xIII28xQQ", 0xED0CDAED, 2, PAGE, pages, 1).ljust(PAGE, b"\0")
    return 2 * meta + random.Random(1).randbytes((pages - 2) * PAGE)


def with_checksum(data):
    return data + hashlib.sha256(data).digest()


DATABASE = database(PAGES)
SNAPSHOT = with_checksum(DATABASE)
COMPRESSED = gzip.compress(SNAPSHOT)


def tar(members):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, data in members.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode, entry.mtime = len(data), 0o600, 1.5  # a PAX header, as for a file of the disk
            archive.addfile(entry, io.BytesIO(data))
    return buffer.getvalue()


def zipped(*contents, names=("0.db", "1.db")):
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, data in zip(names, contents, strict=False):
            archive.writestr(name, data)
    return buffer.getvalue()


def zip_with(offset, value):
    """Return a zipped snapshot with another byte in its entry of the central directory."""
    data = bytearray(zipped(SNAPSHOT))
    data[data.rindex(b"PK\x01\x02") + offset] = value
    return bytes(data)


# As earlier releases wrote it.
OLD_SET = tar(
    {"facts.json": b'{"made": "2026-12-17", "revision": 7}', "pillar.sls": b"secret pillar", "etcd.db.gz": COMPRESSED}
    | {f"pki/{path}": data for path, data in PKI.items()}
)


def new_identity(path):
    subprocess.run(["age-keygen", "-o", path], check=True, capture_output=True)
    recipient = path.read_text().split("public key: ")[1].split()[0]

    def encrypt(data, *options):
        return subprocess.run(["age", "-r", recipient, *options], input=data, check=True, capture_output=True).stdout

    return SimpleNamespace(path=str(path), recipient=recipient, encrypt=encrypt)


@pytest.fixture
def identity(tmp_path):
    return new_identity(tmp_path / "identity")


@pytest.fixture(autouse=True)
def own(tmp_path, monkeypatch):
    """The identity of the master on which the test runs. ``identity`` is another one, of the operator's."""
    monkeypatch.setattr(master_identity, "USUAL", str(tmp_path / "backup.key"))
    return new_identity(tmp_path / "backup.key")


@pytest.fixture
def read(tmp_path, identity):
    """Return a function that reads these bytes as a file. ``read.staged`` has the snapshot then."""

    def read(data, identity=identity.path, **options):
        (tmp_path / "file").write_bytes(data)
        return reading.read(str(tmp_path / "file"), str(tmp_path / "staged"), identity, **options)

    read.staged = lambda: gzip.decompress((tmp_path / "staged").read_bytes())
    return read


def refusal(function, *arguments, **options):
    with pytest.raises(FormulaError) as error:
        function(*arguments, **options)
    message = str(error.value)
    assert "\n" not in message
    assert "secret" not in message.lower()
    return message


# -- reading ----------------------------------------------------------------------------------------------------------

KINDS = {
    "plain": lambda encrypt: SNAPSHOT,
    "copied db": lambda encrypt: DATABASE,
    "gzip": lambda encrypt: COMPRESSED,
    "xz": lambda encrypt: lzma.compress(SNAPSHOT, preset=0),
    "bzip2": lambda encrypt: bz2.compress(SNAPSHOT),
    "zip": lambda encrypt: zipped(SNAPSHOT),
    "zip of macOS": lambda encrypt: zipped(SNAPSHOT, b"attributes", names=("db", "__MACOSX/._db")),
    "tar.xz": lambda encrypt: lzma.compress(tar({"etcd.db": SNAPSHOT}), preset=0),
    "tar.gz": lambda encrypt: gzip.compress(tar({"member/wal/0.wal": b"log", "./member/snap/db": DATABASE})),
    "age": lambda encrypt: encrypt(SNAPSHOT),
    "armored": lambda encrypt: encrypt(SNAPSHOT, "--armor"),
    "old scheduled": lambda encrypt: encrypt(COMPRESSED),
    "old set": lambda encrypt: OLD_SET,
    "encrypted old set": lambda encrypt: encrypt(OLD_SET),
}


@pytest.mark.parametrize("kind", KINDS)
def test_read(read, identity, tmp_path, kind):
    contents = read(KINDS[kind](identity.encrypt))
    assert read.staged() == SNAPSHOT
    assert (tmp_path / "staged").stat().st_mode & 0o777 == 0o600
    assert {path: file.data for path, file in contents.pki.items()} == (PKI if "set" in kind else {})
    assert "secret" not in repr(contents)


@pytest.mark.parametrize("pages", [255, 256, 257, 512])
def test_read_across_blocks(read, pages):
    data = database(pages)
    for file in (data, with_checksum(data)):
        assert read(file).size == len(file)
        assert read.staged() == with_checksum(data)


@pytest.mark.parametrize("kind", KINDS)
def test_truncated(read, identity, kind):
    data = KINDS[kind](identity.encrypt)
    end = len(data.rstrip(b"\0")) if kind == "old set" else len(data)  # the padding of a tar has no content
    for length in (10, 30, 100, 600, PAGE, 3 * PAGE, end // 2, end - 2048, end - 600, end - 5):
        refusal(read, data[:length])


def test_set_truncated_between_members(read):
    with tarfile.open(fileobj=io.BytesIO(OLD_SET)) as archive:
        offsets = [member.offset for member in archive][1:]
    for offset in offsets:
        assert "incomplete" in refusal(read, OLD_SET[:offset])


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", "empty"),
        (b"secret: text\n", "neither"),
        (gzip.compress(b""), "neither"),
        (tar({"notes": b"secret"}), "no snapshots"),
        (tar({"a.db": SNAPSHOT, "b.db": SNAPSHOT}), "2 snapshots"),
        (zipped(SNAPSHOT, SNAPSHOT), "2 files"),
        (b"\x28\xb5\x2f\xfd" + bytes(100), "zstd"),
        (b"7z\xbc\xaf\x27\x1c" + bytes(100), "7-Zip"),
        (gzip.compress(zipped(SNAPSHOT)), "packed with zip"),
        (COMPRESSED[:60], "is incomplete"),
        (zip_with(8, 1), "password"),
        (zip_with(6, 255), "damaged"),  # needs version 25.5
        (zip_with(46, 0), "damaged"),  # has no name
        (SNAPSHOT[:9000] + b"flipped" + SNAPSHOT[9007:], "damaged"),
        (tar({"etcd.db.gz": COMPRESSED, "facts.json": b"secret"}), "facts.json"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_foreign_file(read, data, reason):
    assert reason in refusal(read, data)


def test_missing_file(tmp_path):
    assert "No such file" in refusal(reading.read, str(tmp_path / "missing"))
    assert "directory" in refusal(reading.read, str(tmp_path))


def test_wrong_identity(read, identity, tmp_path):
    data, damaged = identity.encrypt(OLD_SET), tmp_path / "damaged"
    damaged.write_text(Path(identity.path).read_text()[:-5])
    assert "identity=FILE" in refusal(read, data, identity="")
    assert "is not a file" in refusal(read, data, identity=str(tmp_path / "missing"))
    assert "another key" in refusal(read, data, identity=new_identity(tmp_path / "other").path)
    assert "no private key" in refusal(read, data, identity=str(damaged))


def test_identity_is_read_however_it_was_saved(read, identity, tmp_path, saved):
    path = tmp_path / "saved"
    path.write_bytes(saved(f"    # signer: sha256-1\n# für alle\n  {Path(identity.path).read_text().strip()} \n"))
    read(identity.encrypt(SNAPSHOT), identity=str(path))
    assert read.staged() == SNAPSHOT
    assert signing.trusted("", str(path), "") == {"sha256-1", *signing.trusted("", identity.path, "")}


# -- signatures -------------------------------------------------------------------------------------------------------


@pytest.fixture
def new_master(resolve, identity, tmp_path):
    """Return a function that makes a master with these keys. ``members`` is its sealed part."""

    def new_master(name, pki, recipients=(identity.recipient,)):
        directory = str(tmp_path / name)
        config = resolve({"pki": {"directory": directory}, "backups": {"recipients": [*recipients]}}, node=None)
        encryption = master_identity.encryption(config, {})
        archives.write_directory(directory, {path: backup.ArchivedFile(0o600, data) for path, data in pki.items()})
        signing.ensure_key(directory, encryption)
        own = part.Part(archives.read_directory(directory), f"pillar of {name}", [])
        sealed = part.seal(config, encryption, own, {"formula": name})
        members = {path: file.data for path, file in sealed.items()}
        return SimpleNamespace(
            config=config,
            part=own,
            members=members,
            archive=archives.pack(sealed),
            signer=signing.own_signer(directory),
            encryption=encryption,
        )

    return new_master


@pytest.fixture
def master(new_master):
    return new_master("master", PKI)


@pytest.fixture
def pack(identity):
    """What any controller can do: encrypt a snapshot and some members for the recipients."""
    return lambda members: identity.encrypt(tar({**members, "etcd.db.gz": COMPRESSED}))


@pytest.fixture
def empty_pki(resolve, tmp_path):
    (tmp_path / "new").mkdir()
    return resolve({"pki": {"directory": str(tmp_path / "new")}}, node=None)["pki"]


def test_signed_keys_are_adopted(read, pack, master, empty_pki):
    contents = read(pack(master.members), signers=[master.signer])
    keys.require_either(contents, empty_pki)
    for _ in range(2):
        assert keys.adopt(contents.pki, empty_pki, contents.label).warnings == []
        assert archives.read_directory(empty_pki["directory"]).items() >= master.part.pki.items()
    assert signing.own_signer(empty_pki["directory"]) == master.signer


def test_members_beside_signed_part_are_ignored(read, pack, master):
    planted = {**PLANTED, "facts.json": b'{"formula": "planted", "keys": {}}'}
    for members in ({**planted, **master.members}, {**master.members, **planted}):
        contents = read(pack(members), signers=[master.signer])
        assert (contents.pki, contents.pillar) == (master.part.pki, b"pillar of master")
        assert (contents.facts["formula"], "keys" in contents.facts) == ("master", False)


@pytest.mark.parametrize("case", ["unsigned", "old signature", "replaced", "other signer", "other's key", "stripped"])
def test_forged_keys_are_never_adopted(read, pack, master, new_master, empty_pki, identity, tmp_path, case):
    other, signature = new_master("other", {"shared/planted": b"planted"}), master.members[backup.SIGNATURE]
    claimed = {**json.loads(other.members[backup.SIGNATURE]), "public": json.loads(signature)["public"]}
    members = {
        "unsigned": PLANTED,
        "old signature": {**PLANTED, backup.SIGNATURE: signature},
        "replaced": {**other.members, backup.SIGNATURE: signature},
        "other signer": other.members,
        "other's key": {**other.members, backup.SIGNATURE: json.dumps(claimed).encode()},
        "stripped": {**PLANTED, backup.KEYS: master.members[backup.KEYS]},
    }[case]
    assert "sign" in refusal(lambda: keys.require_either(read(pack(members), signers=[master.signer]), empty_pki))
    assert not os.listdir(empty_pki["directory"])
    refusal(catalog.unpack, str(tmp_path / "file"), str(tmp_path / "out"), identity.path, master.signer, {})
    assert not (tmp_path / "out").exists()


def claiming(other, authority):
    """Return the private key of another CA, in a file that names the public key of this one."""
    own, claimed = (
        pair.private.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint) for pair in (other, authority)
    )
    data = other.private.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()).replace(own, claimed)
    return ssl.DER_cert_to_PEM_cert(data).replace("CERTIFICATE", "PRIVATE KEY")


@pytest.mark.parametrize(
    "case", ["own key", "other key", "no certificate", "certificate as key", "key as certificate", "claimed key"]
)
def test_unknown_signer_is_vouched_for_only_by_the_private_key_of_the_ca(read, pack, new_master, authorities, case):
    """Every controller has the CA's certificate."""
    ca, other = authorities["kubernetes"], authorities["etcd"]
    certificate, key = {
        "own key": (ca.crt + other.crt, ca.key),
        "other key": (ca.crt, other.key),
        "no certificate": ("", ca.key),
        "certificate as key": (ca.crt, ca.crt),
        "key as certificate": (other.key + ca.crt, other.key),
        "claimed key": (ca.crt, claiming(other, ca)),
    }[case]
    pki = {"authorities/kubernetes-ca.crt": certificate.encode(), "authorities/kubernetes-ca.key": key.encode()}
    message = refusal(read, pack(new_master("unknown", pki).members))
    assert (pem.fingerprint(ca.crt) in message) is (case == "own key")


def test_signer_of_an_identity_file_stays_valid(tmp_path):
    """Operators keep the fingerprint for years. The key is that of RFC 8032, 7.1, test 1."""
    key = Ed25519PrivateKey.from_private_bytes(bytes.fromhex("9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60"))
    (tmp_path / signing.KEY).write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    assert signing.trusted(str(tmp_path), "", "") == {"sha256-21fe31dfa154a261626bf854046fd2271b7bed4b"}


def test_signing_key_in_the_working_directory_is_not_trusted(tmp_path, monkeypatch):
    signing.ensure_key(str(tmp_path), NO_IDENTITY)
    monkeypatch.chdir(tmp_path)
    assert signing.trusted("", "", "") == set()


def test_damaged_signing_key_is_not_replaced(tmp_path):
    (tmp_path / signing.KEY).write_text("secret")
    assert signing.KEY in refusal(signing.ensure_key, str(tmp_path), NO_IDENTITY)
    assert (tmp_path / signing.KEY).read_text() == "secret"


@pytest.mark.parametrize("quorum", [True, False])
def test_facts_of_the_snapshot_stay_beside_signed_ones(read, pack, master, quorum):
    facts = {"made": "2026-12-27", "cluster": "aa", "quorum": quorum}
    contents = read(pack({**master.members, "facts.json": json.dumps(facts).encode()}), signers=[master.signer])
    assert contents.facts.items() >= facts.items()
    assert (contents.facts["sealed"] in contents.taken, "QUORUM" in contents.taken) == (True, not quorum)


@pytest.mark.parametrize("location", ["destination", "controller-1"])
def test_fetched_backup_is_checked_against_own_signer(pack, master, identity, tmp_path, monkeypatch, location):
    (tmp_path / "fetched").write_bytes(pack(master.members))
    monkeypatch.setattr(catalog, "_fetched", lambda run, copy: contextlib.nullcontext(str(tmp_path / "fetched")))
    config = {**master.config, "backups": {**master.config["backups"], "sets": str(tmp_path / "sets")}}
    copy = {"location": location, "path": "/backups/kubernetes-20261217T020000Z.tar.age", "opened_by": None}
    assert "identity=FILE" in refusal(catalog.open_backup, Run(Request(Workflow.RESTORE), config, Declaration({}), None), copy)
    contents = catalog.open_backup(Run(Request(Workflow.RESTORE, identity=identity.path), config, Declaration({}), None), copy)
    assert (contents.pki, contents.distrust) == (master.part.pki, "")
    assert contents.label == (copy["path"] if location == "destination" else f"controller-1:{copy['path']}")


def test_state_that_knows_only_the_pki_opens_a_signed_backup(pack, master, identity, tmp_path, monkeypatch):
    (tmp_path / "file").write_bytes(pack(master.members))
    monkeypatch.chdir(tmp_path)
    before = os.listdir()
    run = Run(Request(Workflow.RESTORE, identity=identity.path), {"pki": master.config["pki"]}, Declaration({}), None)
    assert (catalog.open_backup(run, str(tmp_path / "file")).pki, os.listdir()) == (master.part.pki, before)


def test_unsigned_set_counts_only_from_the_operator(read, identity, tmp_path):
    for name in ("set.tar", "set.tar.age"):
        (tmp_path / name).write_bytes(OLD_SET)
    assert not reading.read(str(tmp_path / "set.tar")).distrust
    assert reading.read(str(tmp_path / "set.tar"), identity=identity.path).distrust  # the operator takes it for encrypted
    assert reading.read(str(tmp_path / "set.tar.age")).distrust
    assert read(OLD_SET, label="controller-1:/backups/set.tar").distrust
    assert read(identity.encrypt(OLD_SET)).distrust
    assert not read(identity.encrypt(OLD_SET), signers=[signing.UNSIGNED]).distrust


@pytest.mark.parametrize(
    ("place", "with_identity", "trusted"), [("sets", False, True), ("sets", True, False), ("shared", False, False)]
)
@pytest.mark.parametrize("by", ["name", "path"])
def test_unsigned_set_counts_alike_by_name_and_by_path(resolve, identity, tmp_path, place, with_identity, trusted, by):
    settings = {"sets": f"{tmp_path}/sets", "destination": f"{tmp_path}/shared", "recipients": [identity.recipient]}
    config, name = (
        resolve({"backups": settings, "pki": {"directory": f"{tmp_path}/pki"}}, node=None),
        "kubernetes-20261217T020000Z",
    )
    (tmp_path / place).mkdir()
    (tmp_path / place / f"{name}.tar").write_bytes(OLD_SET)
    request = Request(Workflow.RESTORE, identity=identity.path * with_identity)
    run = Run(request, config, SimpleNamespace(declared=lambda *_: {}, opts={}), None)
    contents = catalog.open_backup(run, name if by == "name" else f"{tmp_path}/{place}/{name}.tar")
    assert (not contents.distrust, "2026-12-17" in contents.taken) == (trusted, trusted)


@pytest.mark.parametrize("signed", [{}, {"made": "2026-01-01"}], ids=["timer", "master"])
def test_date_is_a_signed_one(read, pack, master, monkeypatch, signed):
    monkeypatch.setattr(part.clock, "timestamp", lambda _: "2026-01-01T00:00:00Z")
    members = {path: file.data for path, file in part.seal(master.config, master.encryption, master.part, signed).items()}
    contents = read(pack({**members, "facts.json": b'{"made": "2026-12-27"}'}), signers=[master.signer])
    assert ("2026-01-01" in contents.taken, "2026-12-27" in contents.taken) == (True, False)


def test_name_means_this_clusters_backup(resolve, identity, tmp_path):
    name, settings = "kubernetes-20200101T020000Z", {"sets": f"{tmp_path}/bb", "destination": f"{tmp_path}/aa"}
    config = resolve(
        {"backups": {**settings, "recipients": [identity.recipient]}, "pki": {"directory": str(tmp_path)}}, node=None
    )
    for cluster in ("aa", "bb"):
        (tmp_path / cluster).mkdir()
        (tmp_path / cluster / f"{name}.tar.age").touch()
        (tmp_path / cluster / f"{name}.json").write_text(json.dumps({"cluster": cluster}))
    transport = SimpleNamespace(ask=lambda nodes, *_, **__: Replies(nodes, {node: {} for node in nodes}, {}))
    run = Run(Request(Workflow.DRILL), config, SimpleNamespace(declared=lambda *_: {}), transport)
    for cluster in ("aa", "bb"):
        (tmp_path / "cluster.json").write_text(json.dumps({"state": "founded", "kube_system": cluster}))
        assert [
            copy["cluster"] for copy in (catalog.find(run, name), *(drill.choose(run, source)[0] for source in (name, "")))
        ] == [cluster] * 3
    run.request = Request(Workflow.DRILL, scheduled=True)
    assert f"no complete backup at {tmp_path}/aa" in refusal(drill.choose, run, "")


def test_snapshot_gives_no_keys(read, empty_pki):
    snapshot = read(SNAPSHOT)
    assert (snapshot.pki, snapshot.pillar) == ({}, b"")
    for contents, label in ((None, ""), (snapshot, snapshot.label)):
        with pytest.raises(FormulaError, match=f"{label}.*\n  salt-run k8s_rollout.deploy$"):
            keys.require_either(contents, empty_pki)
    assert not os.listdir(empty_pki["directory"])


def test_lost_and_undeclared_keys(read, master):
    def encryption(*names):
        return [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": list(names)}}, {"identity": {}}]}]

    contents, pki = read(OLD_SET), master.config["pki"]
    contents.facts["encryption"] = encryption("encryption-key1")
    assert keys.undeclared(contents, encryption("new", "encryption-key1")) == []
    assert keys.undeclared(contents, encryption("new")) == ["secretbox encryption-key1"]
    assert keys.lost(contents, pki) == []
    Path(pki["directory"], "shared/encryption-key1").write_text("another")
    assert keys.lost(contents, pki) == ["encryption-key1"]


@pytest.mark.parametrize("named_in", ["identity", "argument"])
def test_unpack(pack, master, identity, tmp_path, named_in):
    file, target = tmp_path / "file", tmp_path / "out"
    file.write_bytes(pack(master.members))
    assert f"signer={master.signer}" in refusal(catalog.unpack, str(file), str(target), identity.path, "", {})
    if named_in == "identity":
        with open(identity.path, "a") as stream:
            stream.write(f"# signer: {master.signer}\n")
    catalog.unpack(str(file), str(target), identity.path, master.signer if named_in == "argument" else "", {})
    assert archives.read_directory(str(target / "pki")) == master.part.pki
    assert (target / "pki/brought").is_dir()  # empty, so not in the backup
    assert (target / "pillar.sls").read_text() == "pillar of master"
    assert gzip.decompress((target / "etcd.db.gz").read_bytes()) == SNAPSHOT
    assert not [path for path in (target, *target.rglob("*")) if path.stat().st_mode & 0o077]


def test_copy_from_the_installation_opens_every_cluster_on_a_new_master(new_master, own, identity, tmp_path):
    copy = tmp_path / "copy.key"
    copy.write_text(Path(own.path).read_text())
    clusters = {"default": new_master("a", PKI, []), "shared": new_master("b", PKI, [identity.recipient, own.recipient])}
    Path(own.path).unlink()
    new_identity(Path(own.path))
    for name, cluster in clusters.items():
        file = tmp_path / f"{name}.tar.age"
        file.write_bytes(own.encrypt(tar({**cluster.members, "etcd.db.gz": COMPRESSED})))
        (tmp_path / f"{name}.json").write_text(json.dumps(cluster.encryption.note))
        message = refusal(catalog.unpack, str(file), str(tmp_path / name), "", "", {})
        assert "another key" in message and f"It opens with {own.path}" in message and own.recipient in message
        catalog.unpack(str(file), str(tmp_path / name), str(copy), "", {})
        assert archives.read_directory(str(tmp_path / name / "pki")) == cluster.part.pki
    assert (clusters["default"].signer, bool(clusters["shared"].signer)) == ("", True)


def test_other_recipient_trusts_by_the_signers_line(read, pack, new_master, own, identity):
    cluster = new_master("shared", PKI, [own.recipient, identity.recipient])
    assert "signer=" in refusal(read, pack(cluster.members), signers=signing.trusted("", identity.path, ""))
    assert read(pack(cluster.members), signers=[cluster.signer]).pki == cluster.part.pki


def test_knowing_the_default_recipient_forges_nothing(new_master, own, tmp_path):
    file = tmp_path / "file"
    directory = str(tmp_path / "forger")
    os.mkdir(directory)
    signing.ensure_key(directory, forger := Encryption([own.recipient], None))
    config = new_master("master", PKI, []).config
    forged = part.seal({"pki": {**config["pki"], "directory": directory}}, forger, part.Part({}, "planted", []), {})
    file.write_bytes(own.encrypt(tar({**{path: member.data for path, member in forged.items()}, "etcd.db.gz": COMPRESSED})))
    assert "could have forged" in refusal(catalog.unpack, str(file), str(tmp_path / "out"), "", "", {})


@pytest.mark.parametrize("scheduled", [False, True])
def test_plain_backup_of_an_earlier_release_opens_beside_the_masters_identity(master, own, tmp_path, scheduled):
    (tmp_path / "set.tar").write_bytes(OLD_SET)
    request = Request(Workflow.DRILL, scheduled=scheduled, identity=own.path * scheduled)
    contents = catalog.open_backup(Run(request, {"pki": master.config["pki"]}, Declaration({}), None), str(tmp_path / "set.tar"))
    assert (bool(contents.pki), contents.distrust) == (True, "")


def test_public_key_is_that_of_age_keygen(own):
    assert master_identity.read({}).recipient == own.recipient


def test_unpack_writes_the_files_of_manifests(master, pack, identity, tmp_path):
    own = part.Part(master.part.pki, "", [], {"base/k8s/cilium.yaml": archives.text("kind: DaemonSet")})
    members = {path: file.data for path, file in part.seal(master.config, master.encryption, own, {}).items()}
    (tmp_path / "file").write_bytes(pack(members))
    catalog.unpack(str(tmp_path / "file"), str(tmp_path / "out"), identity.path, master.signer, {})
    assert (tmp_path / "out/files/base/k8s/cilium.yaml").read_text() == "kind: DaemonSet"


def test_paths_stay_in_the_directory(read):
    assert read(tar({"pki/../../outside": b"x", "/pki/absolute": b"x", "etcd.db.gz": COMPRESSED})).pki == {}


# -- the master's part ------------------------------------------------------------------------------------------------


def test_collect(resolve, declared, master):
    files = {"a": {"pillar": "site:audit"}, "b": {"pillar": "hosts:{id}:token"}, "c": {"pillar": "absent:key"}}
    own = {**declared, "pki": {"directory": master.config["pki"]["directory"]}, "apiserver": {"files": files}}
    hosts = {"controller-1": {"token": "one"}, "controller-2": {"token": "two"}}
    stored = {"kubernetes_controller": own, "site": {"audit": "policy", "other": 1}, "hosts": hosts, "unrelated": 1}
    declaration = Declaration({})
    declaration.stored = stored
    run = Run(Request(Workflow.BACKUP), resolve(own, node=None), declaration, None)
    collected = part.collect(run, {"kube-apiserver": "1.36.4", "etcd": "3.6.5"})
    pinned = {**own, "release": "1.36.4", "etcd": {"managed": True, "release": "3.6.5"}}
    assert yaml.safe_load(collected.pillar) == {"kubernetes_controller": pinned, "site": {"audit": "policy"}, "hosts": hosts}
    assert collected.pki == master.part.pki
    assert ["absent:key" in warning for warning in collected.warnings] == [True]
    assert yaml.safe_load(part.collect(run, {}).pillar)["kubernetes_controller"]["release"] == declared["release"]


def test_part_has_what_objects_take_from_the_pillar_and_the_file_server(resolve, declared, master, monkeypatch):
    """top.sls gives the Secret only to the controllers."""
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "namespace": "shop"}}
    objects = {"db": {"pillar": "site:db"}, "gone": {"pillar": "site:gone"}, "network": {"source": "salt://k8s/cilium.yaml"}}
    own = {**declared, "pki": {"directory": master.config["pki"]["directory"]}, "objects": objects}
    declaration = Declaration({})
    declaration.stored = {"kubernetes_controller": own}
    monkeypatch.setattr(declaration, "of_controller", lambda minion: {**declaration.stored, "site": {"db": secret}})
    monkeypatch.setattr(declaration, "file_content", lambda source, saltenv: b"kind: DaemonSet")
    run = Run(Request(Workflow.BACKUP), resolve(own, node=None), declaration, None)
    run.basis.copy = declaration.copy(None)
    collected = part.collect(run, {})
    assert yaml.safe_load(collected.pillar)["site"] == {"db": secret}
    assert collected.members["files/base/k8s/cilium.yaml"].data == b"kind: DaemonSet"
    assert ["site:gone" in warning for warning in collected.warnings] == [True]


def test_controller_reports_digest(master, tmp_path):
    config, path = str(tmp_path), tmp_path / schedule.KEYS
    assert node_part.digest(config) == ""
    path.write_bytes(master.archive)
    assert node_part.digest(config) == master.part.digest(master.encryption)
    assert b"secret" not in master.archive
    path.write_bytes(master.archive.replace(b"X25519", b"X25518"))
    assert node_part.digest(config) == ""


# -- the timer --------------------------------------------------------------------------------------------------------


@pytest.fixture
def take(node, resolve, disk, tmp_path, monkeypatch, new_master):
    """Return a function: run a controller's scheduled backup, and return its exit status. ``etcd`` has the records."""
    etcd, in_use, facts = {}, {"encryption": {}, "trusted": {}}, {"cluster": "aa", "etcd_cluster": "e1", "quorum": True}

    def save(component, path, sources):
        Path(f"{path}.gz").write_bytes(gzip.compress(SNAPSHOT))
        return {"revision": 7, "totalKey": 5, "sha256": "0", **facts}

    node.fake(source.members, return_value=[backup.SnapshotSource("url", True, 7, "aa", "e1")])
    node.fake(records.read, side_effect=lambda _: {records.TAKEN: {}, **etcd})
    node.fake(records.write, side_effect=lambda _, name, entry, servers: etcd.update({name: entry}))
    node.fake(generation_keys.in_use, return_value=in_use)
    monkeypatch.setattr(schedule, "DELAY_S", 4)
    monkeypatch.setattr(waiting, "pause", lambda _: None)
    monkeypatch.setattr(tempfile, "tempdir", None)

    def run(minion="controller-1", masterless=False, **declared):
        cfg = resolve(disk, {"backups": {"schedule": "02:00", "directory": str(run.kept), **declared}}, node=minion)
        path = run.conf_dir / schedule.SETTINGS
        path.write_text(cfg["scheduled"][str(path)])
        return timer.main(str(run.conf_dir), masterless)

    run.save = node.fake(source.save, side_effect=save)
    run.etcd, run.in_use, run.facts = etcd, in_use, facts
    run.kept, run.conf_dir, run.destination = tmp_path / "backups", tmp_path / "lib/kubernetes", tmp_path / "destination"
    run.conf_dir.mkdir(parents=True)
    run.destination.mkdir()
    (run.conf_dir / schedule.KEYS).write_bytes(new_master("default", PKI, []).archive)
    return run


def test_first_controller_takes_the_backup_and_the_others_see_it(take, own, tmp_path):
    assert take(command=f'test -s "$1" && \\\n  echo "$1" 50% > {tmp_path}/copied') == 0
    (kept,) = take.kept.glob("*.tar.age")
    assert (kept.stat().st_mode & 0o777, take.kept.stat().st_mode & 0o777) == (0o600, 0o700)
    catalog.unpack(str(kept), str(tmp_path / "out"), "", "", {})
    assert gzip.decompress((tmp_path / "out/etcd.db.gz").read_bytes()) == SNAPSHOT
    (copy,) = backup.copies("", "", **backups.scan(str(take.kept)))
    assert (copy["complete"], copy["opened_by"]) == (True, f"{own.path} (public key {own.recipient})")
    assert (tmp_path / "copied").read_text() == f"{kept} 50%\n"
    taken = take.etcd[records.TAKEN]
    assert (taken["node"], taken["file"], taken["keys"]) == ("controller-1", str(kept), 5)
    taken["at"] = time.time()
    assert take("controller-2") == 0
    assert len(list(take.kept.glob("*.age"))) == 1


def test_existing_directory_keeps_its_mode(take):
    take.kept.mkdir()
    take.kept.chmod(0o755)
    assert (take(), take.kept.stat().st_mode & 0o777) == (0, 0o755)


@pytest.mark.parametrize(("when", "delay_s"), [("02:00", 1800), ("*:0/3", 120), ("2020-01-01", 1800)])
def test_last_controller_starts_its_backup_before_the_next_one_is_due(when, delay_s):
    assert timer.delay({"backups": {"schedule": when}, "place": 2, "controllers": 3}, time.time()) == delay_s


def test_backup_of_a_wrong_clock_does_not_end_all_others(take):
    take.etcd[records.TAKEN] = {"at": 4102444800, "node": "controller-3"}
    assert take("controller-2") == 0
    assert take.etcd[records.TAKEN]["node"] == "controller-2"


def test_failed_command_is_recorded_and_the_next_controller_tries(take):
    assert take(command="exit 3") == 1
    assert [*take.etcd] == [records.FAILED] and "status 3" in take.etcd[records.FAILED]["error"]
    assert take("controller-2") == 0
    assert take.etcd[records.TAKEN]["node"] == "controller-2"


def test_failing_command_does_not_shorten_the_history(take):
    assert take(schedule="2098-01-01", keep=2) == 0
    (earlier,) = take.kept.glob("*.age")
    take.etcd.clear()
    assert [take(f"controller-{number}", schedule="2099-01-01", keep=2, command="exit 3") for number in (1, 2, 3)] == [1] * 3
    assert earlier.exists()


def test_hanging_command_times_out_after_the_upload(take, master, identity, monkeypatch):
    (take.conf_dir / schedule.KEYS).write_bytes(master.archive)
    alarm = "sleep 1; kill -ALRM $PPID; exec sleep 600"  # the time is up, without the test depending on a clock
    monkeypatch.setattr(signal, "alarm", mock.Mock())
    assert take(recipients=[identity.recipient], destination=str(take.destination), command=alarm, timeout_s=77) == 1
    assert signal.alarm.call_args_list == [mock.call(77), mock.call(0)]
    assert [*take.etcd] == [records.UPLOADED, records.FAILED]
    assert re.search("Timed out after 77 s .* while running .*:command", take.etcd[records.FAILED]["error"])


def test_without_a_snapshot_nothing_is_left(take):
    take.save.side_effect = FormulaError("No member gives its data.")
    assert take() == 1
    assert (os.listdir(take.kept), [*take.etcd]) == ([], [records.FAILED])


def test_timer_makes_complete_backup_and_prunes(take, read, master, identity, capsys):
    (take.conf_dir / schedule.KEYS).write_bytes(master.archive)
    take.in_use["encryption"] = {"encryption-key1": fingerprints.of_secret("secret key")}
    for _ in range(2):
        assert take(keep=1, recipients=[identity.recipient], destination=str(take.destination)) == 0
    assert sorted(os.listdir(take.destination)) == sorted(os.listdir(take.kept))
    assert capsys.readouterr().err.count("Pruned from") == 2
    (copy,) = backup.copies("", str(take.destination), **backups.scan(str(take.destination)))
    assert (copy["complete"], copy["revision"], copy["cluster"], copy["quorum"]) == (True, 7, "aa", True)
    contents = read(Path(copy["path"]).read_bytes(), signers=[master.signer])
    assert (contents.pki, contents.pillar, contents.distrust) == (master.part.pki, b"pillar of master", "")
    assert read.staged() == SNAPSHOT


@pytest.mark.parametrize("flaw", ["no part", "damaged part", "other recipients", "new key", "new CA", "no quorum"])
def test_flawed_backup_is_stored_but_neither_counts_nor_prunes(take, read, master, identity, tmp_path, flaw):
    path, settings = take.conf_dir / schedule.KEYS, {"keep": 1, "destination": str(take.destination)}
    path.write_bytes(master.archive)
    assert take(recipients=[identity.recipient], **settings) == 0
    take.etcd.clear()
    if flaw == "other recipients":
        identity = new_identity(tmp_path / "other")
    elif flaw.endswith("part"):
        path.write_bytes(b"" if flaw == "no part" else master.archive.replace(b"X25519", b"X25518"))
    take.in_use["encryption"] = {"encryption-key2": "fingerprint"} if flaw == "new key" else {}
    take.in_use["trusted"] = {"kubernetes-ca.crt": ["fingerprint"]} if flaw == "new CA" else {}
    take.facts["quorum"] = flaw != "no quorum"
    assert (take(recipients=[identity.recipient], **settings), [*take.etcd]) == (1, [records.FAILED])
    for directory in (take.kept, take.destination):
        copies = backup.copies("", str(directory), **backups.scan(str(directory)))
        assert [copy["complete"] and copy["quorum"] for copy in copies] == [True, False]
    contents = read(Path(copies[1]["path"]).read_bytes(), identity=identity.path, signers=[master.signer])
    assert (read.staged(), "QUORUM" in contents.taken) == (SNAPSHOT, flaw == "no quorum")


def test_controller_without_the_masters_part_writes_nothing_plain(take):
    (take.conf_dir / schedule.KEYS).unlink()
    assert (take(), os.listdir(take.kept), take.save.called) == (1, [], False)
    assert "k8s_rollout.deploy" in take.etcd[records.FAILED]["error"]


def test_masterless_backup_needs_no_keys_and_is_uploaded_only_encrypted(take, identity):
    (take.conf_dir / schedule.KEYS).unlink()
    assert take(masterless=True) == 0
    assert (take(masterless=True, destination=str(take.destination)), os.listdir(take.destination)) == (1, [])
    assert take(masterless=True, destination=str(take.destination), recipients=[identity.recipient]) == 0


@pytest.mark.parametrize(("missing", "status", "left"), [(0, 0, 5), (1, 0, 4), (2, 0, 3), (3, 1, 4)])
def test_backup_makes_room_but_leaves_etcd_its_reserve(take, node, monkeypatch, tmp_path, missing, status, left):
    """The disk lacks the room of so many of the four backups."""
    for day in range(1, 5):
        name = f"kubernetes-2026120{day}T020000Z"
        take.kept.mkdir(exist_ok=True)
        (take.kept / f"{name}.tar.age").write_bytes(bytes(10_000))
        note = {"cluster": "aa", "etcd_cluster": "e1", "quorum": True, "complete": True}
        (take.kept / f"{name}.json").write_text(json.dumps(note))
    (tmp_path / "data/member/snap").mkdir(parents=True)
    (tmp_path / "data/member/snap/db").write_bytes(DATABASE)
    node.fake(room.disk.flags, return_value={"data-dir": str(tmp_path / "data")})
    free = room.SPARE + 3 * len(DATABASE) - missing * 10_000
    monkeypatch.setattr(room.shutil, "disk_usage", lambda _: SimpleNamespace(free=free))
    assert (take(), len([*take.kept.glob("*.age")])) == (status, left)
    assert (take.kept / "kubernetes-20261203T020000Z.tar.age").exists()
    assert not status or "kept free for etcd" in take.etcd[records.FAILED]["error"]


def test_scheduled_upload_goes_through_the_minions_proxy(take, node, master, identity, tmp_path, monkeypatch):
    (take.conf_dir / schedule.KEYS).write_bytes(master.archive)
    (tmp_path / "proxy.env").write_text("HTTPS_PROXY=http://me:hunter2@127.0.0.1:3128\nTOKEN=other\n")
    shown = {"salt-minion.service": f"Environment=NO_PROXY=.example\nEnvironmentFiles={tmp_path}/proxy.env (ignore_errors=no)\n"}
    node.fake(processes.systemctl, side_effect=lambda verb, unit, *_, **__: shown[unit])
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    program = node.fake(run.program, side_effect=timer.calendar.run.program)
    assert take(recipients=[identity.recipient], destination=str(take.destination)) == 0
    calls = [call.args for call in program.call_args_list if "rclone" in call.args[0]]
    assert {(env.get("HTTPS_PROXY"), env.get("NO_PROXY"), env.get("TOKEN")) for _, env, _ in calls} == {
        ("http://me:hunter2@127.0.0.1:3128", ".example", None)
    }
    assert not any("hunter2" in str(command) for command, _, _ in calls)


def test_failed_upload_does_not_count(take, master, identity, tmp_path):
    (take.conf_dir / schedule.KEYS).write_bytes(master.archive)
    assert take(recipients=[identity.recipient], destination=str(tmp_path / "missing")) == 1
    assert ([*take.etcd], (tmp_path / "missing").exists(), len([*take.kept.glob("*.age")])) == ([records.FAILED], False, 1)


def test_program_is_installed_once_and_systemd_is_reloaded(node, declared, apply, testmode, identity, tmp_path):
    node.reset({"kubernetes_controller": declared})
    reloads = []

    def systemctl(*arguments, check=True):
        reloads.extend(argument for argument in arguments if argument == "daemon-reload")
        return "no\n" if reloads else "yes\n"

    node.fake(processes.systemctl, side_effect=systemctl)
    result = apply(testmode, node, "k8s_etcd.backup_program", str(tmp_path), recipients=[identity.recipient])
    assert [os.path.basename(name) for name in result.changes] == [schedule.PROGRAM, schedule.LAUNCHER]
    result = apply(testmode, node, "k8s_etcd.backup_unit_loaded", "kubernetes-backup.service")
    assert (result.result, len(reloads)) == ((None, 0) if testmode else (True, 1))


def test_recipient_without_its_plugin_fails_the_rollout(node, declared, own, tmp_path):
    node.reset({"kubernetes_controller": declared})
    node.fake(processes.systemctl, return_value="no")
    recipient = "age1yubikey1qwqhctldvfg2jnmr2h7cqfhxvd9mxq7v5zxvlwfjz8a7rvnqjwszq3kdqp7"
    result = node.state("k8s_etcd.backup_program", str(tmp_path), recipients=[recipient])
    assert (result.result, "backups:recipients" in result.comment, [*tmp_path.glob("backup*")]) == (False, True, [Path(own.path)])
