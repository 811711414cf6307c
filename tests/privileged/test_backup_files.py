"""The files of backups: what is read and refused, whose keys count, what the timer writes, and what expires."""

import bz2
import gzip
import hashlib
import io
import json
import lzma
import os
import random
import struct
import subprocess
import tarfile
import zipfile
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from k8s_core.errors import FormulaError
from k8s_core.master.backup import archives, catalog, keys, making, part, reading, signing
from k8s_core.master.backup.destination import Destination
from k8s_core.master.step import Run
from k8s_core.model import backup
from k8s_core.model.config import schedule
from k8s_core.model.request import Request, Workflow
from k8s_core.node.backup import scheduled

PAGE, PAGES = 4096, 20
PKI = {"authorities/kubernetes-ca.key": b"secret CA", "shared/encryption-key1": b"secret key"}
PLANTED = {"pki/authorities/kubernetes-ca.key": b"planted", "pki/shared/planted": b"planted", "pillar.sls": b"planted"}
MEMBER = """\
#!/bin/sh
# A member of etcd for one caller: its keys are files.
here=$(dirname "$0")
case " $* " in
  *" get "*) cat "$here/told" 2>/dev/null ;;
  *" endpoint status "*) echo '[{"Status":{"dbSize":4096}}]' ;;
  *" snapshot save "*) [ ! -e "$here/down" ] && cat "$here/data" > "${5:-$4}" && echo "$ETCDCTL_ENDPOINTS" > "$here/asked" ;;
  *" put "*) for told; do :; done; echo "$told" > "$here/told" ;;
esac
"""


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
    assert "no file" in refusal(read, data, identity=str(tmp_path / "missing"))
    assert "another key" in refusal(read, data, identity=new_identity(tmp_path / "other").path)
    assert "no private key" in refusal(read, data, identity=str(damaged))


def test_identity_is_read_however_it_was_saved(read, identity, tmp_path, saved):
    path = tmp_path / "saved"
    path.write_bytes(saved(f"# signer: sha256-1\n# für alle\n  {Path(identity.path).read_text().strip()} \n"))
    read(identity.encrypt(SNAPSHOT), identity=str(path))
    assert read.staged() == SNAPSHOT
    assert signing.trusted("", str(path), "") == {"sha256-1"}


# -- signatures -------------------------------------------------------------------------------------------------------


@pytest.fixture
def new_master(resolve, identity, tmp_path):
    """Return a function that makes a master with these keys. ``members`` is its sealed part."""

    def new_master(name, pki):
        directory = str(tmp_path / name)
        config = resolve({"pki": {"directory": directory}, "backups": {"recipients": [identity.recipient]}}, node=None)
        archives.write_directory(directory, {path: backup.File(0o600, data) for path, data in pki.items()})
        signing.ensure_key(directory)
        own = part.Part(archives.read_directory(directory), f"pillar of {name}", [])
        sealed = part.seal(config, own, {"formula": name})
        members = {path: file.data for path, file in sealed.items()}
        return SimpleNamespace(
            config=config, part=own, members=members, archive=part.as_archive(sealed), signer=signing.own_signer(directory)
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
    assert keys.adopt(contents, empty_pki) == 3
    assert archives.read_directory(empty_pki["directory"]) == master.part.pki
    assert signing.own_signer(empty_pki["directory"]) == master.signer
    assert keys.adopt(read(tar({**PLANTED, "etcd.db.gz": COMPRESSED})), empty_pki) == 0
    assert archives.read_directory(empty_pki["directory"]) == master.part.pki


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
    assert "sign" in refusal(lambda: keys.adopt(read(pack(members), signers=[master.signer]), empty_pki))
    assert not os.listdir(empty_pki["directory"])
    refusal(catalog.unpack, str(tmp_path / "file"), str(tmp_path / "out"), identity.path, master.signer)
    assert not (tmp_path / "out").exists()


def test_unsigned_set_counts_only_from_the_operator(read, identity, tmp_path):
    for name in ("set.tar", "set.tar.age"):
        (tmp_path / name).write_bytes(OLD_SET)
    assert not reading.read(str(tmp_path / "set.tar")).distrust
    assert reading.read(str(tmp_path / "set.tar"), identity=identity.path).distrust  # the operator takes it for encrypted
    assert reading.read(str(tmp_path / "set.tar.age")).distrust
    assert read(OLD_SET, label="controller-1:/backups/set.tar").distrust
    assert read(identity.encrypt(OLD_SET)).distrust
    assert not read(identity.encrypt(OLD_SET), signers=[signing.UNSIGNED]).distrust


def test_snapshot_gives_no_keys(read, empty_pki):
    for contents in (None, read(SNAPSHOT)):
        with pytest.raises(FormulaError, match="k8s_rollout.deploy"):
            keys.adopt(contents, empty_pki)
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
    assert f"signer={master.signer}" in refusal(catalog.unpack, str(file), str(target), identity.path, "")
    if named_in == "identity":
        with open(identity.path, "a") as stream:
            stream.write(f"# signer: {master.signer}\n")
    catalog.unpack(str(file), str(target), identity.path, master.signer if named_in == "argument" else "")
    assert archives.read_directory(str(target / "pki")) == master.part.pki
    assert (target / "pki/brought").is_dir()  # empty, so not in the backup
    assert (target / "pillar.sls").read_text() == "pillar of master"
    assert gzip.decompress((target / "etcd.db.gz").read_bytes()) == SNAPSHOT
    assert not [path for path in (target, *target.rglob("*")) if path.stat().st_mode & 0o077]


def test_paths_stay_in_the_directory(read):
    assert read(tar({"pki/../../outside": b"x", "/pki/absolute": b"x", "etcd.db.gz": COMPRESSED})).pki == {}


# -- the master's part ------------------------------------------------------------------------------------------------


def test_collect(resolve, declared, master):
    files = {"a": {"pillar": "site:audit"}, "b": {"pillar": "hosts:{id}:token"}, "c": {"pillar": "absent:key"}}
    own = {**declared, "pki": {"directory": master.config["pki"]["directory"]}, "apiserver": {"files": files}}
    hosts = {"controller-1": {"token": "one"}, "controller-2": {"token": "two"}}
    stored = {"kubernetes_controller": own, "site": {"audit": "policy", "other": 1}, "hosts": hosts, "unrelated": 1}
    run = Run(Request(Workflow.BACKUP), resolve(own, node=None), SimpleNamespace(stored=stored), None)
    collected = part.collect(run, {"kube-apiserver": "1.36.4", "etcd": "3.6.5"})
    pinned = {**own, "release": "1.36.4", "etcd": {"managed": True, "release": "3.6.5"}}
    assert yaml.safe_load(collected.pillar) == {"kubernetes_controller": pinned, "site": {"audit": "policy"}, "hosts": hosts}
    assert collected.pki == master.part.pki
    assert ["absent:key" in warning for warning in collected.warnings] == [True]
    assert yaml.safe_load(part.collect(run, {}).pillar)["kubernetes_controller"]["release"] == declared["release"]


def test_controller_reports_digest(master, tmp_path):
    config, path = {"conf_dir": str(tmp_path)}, tmp_path / schedule.KEYS
    assert scheduled.keys_digest(config) == ""
    path.write_bytes(master.archive)
    assert scheduled.keys_digest(config) == master.part.digest(master.config)
    assert b"secret" not in master.archive
    path.write_bytes(master.archive.replace(b"X25519", b"X25518"))
    assert scheduled.keys_digest(config) == ""


# -- the timer --------------------------------------------------------------------------------------------------------


@pytest.fixture
def take(resolve, disk, tmp_path):
    """Return a function: run the scheduled backup as a controller's unit does, and return the finished process."""
    tools = tmp_path / "opt/etcd/3.7.3/bin"
    tools.mkdir(parents=True)
    (tools / "etcdctl").write_text(MEMBER)
    (tools / "etcdutl").write_text('#!/bin/sh\necho \'{"hash":1,"revision":7,"totalKey":5,"totalSize":4096}\'\n')
    for path in tools.iterdir():
        path.chmod(0o755)
    (tools / "data").write_bytes(SNAPSHOT)
    tools.chmod(0o777)  # they run as nobody, and write down here what they are told
    start = tmp_path / "lib/kubernetes/live/start"
    start.parent.mkdir(parents=True)
    servers = "https://10.8.0.102:2379,https://10.8.0.101:2379"
    start.write_text(
        f"#!/bin/sh\nexec /opt/1.37.2/bin/kube-apiserver \\\n  --etcd-cafile=/ca \\\n  --etcd-servers={servers} \\\n  --v=1\n"
    )

    def run(node="controller-1", **declared):
        settings = {"schedule": "02:00", "directory": str(tmp_path / "backups"), **declared}
        cfg = resolve(disk, {"backups": settings}, node=node)
        recipients, service, _ = cfg["scheduled"]
        Path(recipients).write_text(cfg["scheduled"][recipients])
        lines = [line for line in cfg["scheduled"][service].splitlines() if line.startswith("Environment=")]
        told = dict(json.loads(line.removeprefix("Environment=")).replace("%%", "%").split("=", 1) for line in lines)
        script = Path(__file__).parents[2] / "kubernetes_controller/files/backup.sh"
        words = {**told, "TOOLS": str(tools), "DELAY_S": "0", "PATH": os.environ["PATH"]}
        return subprocess.run(["sh", script], env=words, capture_output=True, text=True, check=False)

    run.tools, run.kept, run.conf_dir = tools, tmp_path / "backups", start.parents[1]
    return run


def test_the_first_controller_takes_the_backup_and_the_others_see_it(take):
    done = take(command='test -s "$1" && echo "$1" 50% > ' + str(take.tools / "copied"))
    assert done.returncode == 0, done.stderr
    (kept,) = take.kept.glob("*.gz")
    assert kept.stat().st_mode & 0o777 == 0o600
    assert take.kept.stat().st_mode & 0o777 == 0o700
    assert gzip.decompress(kept.read_bytes()) == SNAPSHOT
    assert (take.tools / "copied").read_text() == f"{kept} 50%\n"
    assert (take.tools / "asked").read_text().strip() == "https://10.8.0.101:2379", "not the member of this node"
    told = json.loads((take.tools / "told").read_text())
    assert (told["node"], told["file"], told["keys"]) == ("controller-1", str(kept), 5)
    second = take("controller-2")
    assert second.returncode == 0
    assert "another controller has taken" in second.stderr
    assert len(list(take.kept.glob("*.gz"))) == 1


@pytest.mark.parametrize("at", ["4102444800", "99999999999999999999999"])
def test_a_backup_of_a_wrong_clock_does_not_end_all_others(take, at):
    (take.tools / "told").write_text(f'{{"at": {at}, "node": "controller-2"}}')
    (take.tools / "told").chmod(0o666)
    done = take()
    assert done.returncode == 0
    assert "another controller" not in done.stderr
    assert json.loads((take.tools / "told").read_text())["node"] == "controller-1"


def test_a_backup_whose_copy_failed_does_not_count_and_the_next_controller_takes_it(take):
    failed = take(command="exit 3")
    assert failed.returncode == 1
    assert "kubernetes_controller:backups:command failed with status 3" in failed.stderr
    assert not (take.tools / "told").exists()
    assert take("controller-2").returncode == 0
    assert json.loads((take.tools / "told").read_text())["node"] == "controller-2"


def test_where_no_member_gives_its_data_nothing_is_left_and_nothing_told(take):
    (take.tools / "down").touch()
    failed = take()
    assert failed.returncode == 1
    assert "no member of etcd gives its data" in failed.stderr
    assert not list(take.kept.iterdir())


def test_only_so_many_backups_are_kept(take):
    take.kept.mkdir()
    for day in range(10, 15):
        (take.kept / f"etcd-202611{day}T020000Z.db.gz").touch()
    (take.kept / "somebody-elses").touch()
    assert take(keep=3).returncode == 0
    names = sorted(path.name for path in take.kept.iterdir())
    assert names[:2] == ["etcd-20261113T020000Z.db.gz", "etcd-20261114T020000Z.db.gz"]
    assert len(names) == 5  # with the new one, its index, and the foreign file


def test_timer_makes_complete_backup(take, read, master, identity, tmp_path):
    (take.conf_dir / schedule.KEYS).write_bytes(master.archive)
    (destination := tmp_path / "destination").mkdir()
    process = take(recipients=[identity.recipient], destination=str(destination))
    assert process.returncode == 0, process.stderr
    assert archives.read_directory(str(destination)).keys() == archives.read_directory(str(take.kept)).keys()
    (copy,) = Destination(uploader(str(destination))).copies()
    assert (copy["complete"], copy["revision"], copy["release"]) == (True, 7, "1.37.2")
    contents = read(Path(copy["path"]).read_bytes(), signers=[master.signer])
    assert (contents.pki, contents.pillar, contents.distrust) == (master.part.pki, b"pillar of master", "")
    assert read.staged() == SNAPSHOT


@pytest.mark.parametrize("has_part", [True, False], ids=["changed recipients", "no part"])
def test_timer_without_usable_part(take, read, master, tmp_path, has_part):
    if has_part:
        (take.conf_dir / schedule.KEYS).write_bytes(master.archive)
    other = new_identity(tmp_path / "other")
    process = take(recipients=[other.recipient])
    assert (process.returncode, "no keys" in process.stderr) == (0, True)
    (file,) = take.kept.glob("etcd-*.db.gz.age")
    assert read(file.read_bytes(), identity=other.path).pki == {}
    assert read.staged() == SNAPSHOT


def test_failed_upload_does_not_count(take, identity, tmp_path):
    assert take(recipients=[identity.recipient], destination=str(tmp_path / "unmounted")).returncode == 1
    assert not (take.tools / "told").exists()
    assert not (tmp_path / "unmounted").exists()
    assert len([*take.kept.glob("*.age")]) == 1


# -- retention --------------------------------------------------------------------------------------------------------

STAYING = [
    *("kubernetes-20200101T000000Z.tar", "notes.txt"),  # without an index
    *(f"kubernetes-20200103T000000Z.{suffix}" for suffix in ("tar.age", "json", "proven")),  # the last proven one
    *(f"kubernetes-20200105T000000Z.{suffix}" for suffix in ("tar.age", "json")),  # the last complete one
    "kubernetes-20200106T000000Z.json",  # somebody has moved its backup away
    *(f"etcd-20200108T000000Z.{suffix}" for suffix in ("db.gz.age", "json")),
    *(f"etcd-29990101T000000Z.{suffix}" for suffix in ("db.gz.age", "json")),
]
EXPIRING = [
    *(f"kubernetes-20200102T000000Z.{suffix}" for suffix in ("tar.age", "json", "proven")),
    *(f"kubernetes-20200104T000000Z.{suffix}" for suffix in ("tar", "json")),
    *(f"etcd-20200107T000000Z.{suffix}" for suffix in ("db.gz.age", "json")),
]


def fill(directory):
    directory.mkdir()
    for name in STAYING + EXPIRING:
        (directory / name).touch()
    return directory


def uploader(destination):
    config = {"backups": {"destination": destination, "keep": 2}}
    return Run(Request(Workflow.BACKUP), config, SimpleNamespace(declared=lambda *_: {}), None)


def test_timer_prunes(take, identity, tmp_path):
    directories = fill(take.kept), fill(tmp_path / "destination")
    assert take(keep=2, recipients=[identity.recipient], destination=str(directories[1])).returncode == 0
    for directory in directories:
        assert {*STAYING, *EXPIRING} - {*os.listdir(directory)} == {*EXPIRING}


def test_master_uploads_and_prunes(tmp_path):
    destination, names = fill(tmp_path / "destination"), ["etcd-20210101T000000Z.db.gz.age", "etcd-20210101T000000Z.json"]
    for name in names:
        (tmp_path / name).write_text("{}")
    assert making.upload(uploader(str(destination)), str(tmp_path / names[0])) == str(destination / names[0])
    assert {*os.listdir(destination)} == {*STAYING, *names}
    assert "mount" in refusal(making.upload, uploader(str(tmp_path / "unmounted")), str(tmp_path / names[0]))


def test_timer_and_master_agree(helpers):
    lines = (helpers.root / "kubernetes_controller/files/backup.sh").read_text().partition("\nbegan=")[0]
    generator, stamp = random.Random(1), "20200115T000000Z"
    for _ in range(30):
        newest, keep = f"{generator.choice(['etcd', 'kubernetes'])}-{stamp}", generator.randint(1, 4)
        files = [f"{newest}.tar.age", f"{newest}.json"]
        for day in generator.sample([*range(1, 15), 16, 17], generator.randint(0, 12)):
            name = f"{generator.choice(['etcd', 'kubernetes'])}-202001{day:02}T000000Z"
            chances = {generator.choice(["tar", "tar.age", "db.gz"]): 0.8, "json": 0.8, "proven": 0.3, "tar.part": 0.1}
            files += [f"{name}.{suffix}" for suffix, chance in chances.items() if generator.random() < chance]
        script = f"{lines}\nKEEP={keep} stamp={stamp} name={newest}\nexpired '\\.json$'"
        process = subprocess.run(["sh", "-c", script], input="\n".join(files), capture_output=True, text=True, check=True)
        assert sorted(process.stdout.split()) == sorted(backup.expired(files, keep, newest))
