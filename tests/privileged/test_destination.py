"""The destination of backups, with the real rclone. The master and the timers share this code."""

import concurrent.futures
import contextlib
import json
import os
import shutil
import socket
import subprocess
import time
from pathlib import Path

import pytest

from k8s_core.errors import FormulaError
from k8s_core.model.backups import backup
from k8s_core.model.formats import rclone
from k8s_core.system import destination, mounts, processes
from k8s_core.system.destination import Destination

OURS, THEIRS = "aaaa", "bbbb"


@pytest.fixture(autouse=True)
def no_pause(monkeypatch):
    monkeypatch.setattr(destination, "PAUSE_S", 0)


@pytest.fixture
def place(tmp_path):
    (tmp_path / "place").mkdir()
    return tmp_path / "place"


@pytest.fixture
def new_backup(tmp_path):
    def new_backup(day, cluster=OURS, directory=None):
        directory = directory or tmp_path / cluster
        directory.mkdir(exist_ok=True)
        path = directory / f"kubernetes-202001{day:02}T020000Z.tar.age"
        path.write_text(f"data of {cluster}")
        note = backup.note({"cluster": cluster, "etcd_cluster": "1", "quorum": True}, "1.37.2", complete=True)
        (directory / f"{path.name.partition('.')[0]}.json").write_text(json.dumps({**note, "size": path.stat().st_size}))
        return str(path)

    return new_backup


@pytest.fixture
def wrap_rclone(tmp_path, monkeypatch):
    """Return a function that puts lines of the shell before each call of rclone."""

    def wrap(lines):
        (tmp_path / "bin").mkdir()
        (tmp_path / "bin/rclone").write_text(f'#!/bin/bash\n{lines}\nexec {shutil.which("rclone")} "$@"\n')
        (tmp_path / "bin/rclone").chmod(0o755)
        monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")

    return wrap


def days(directory):
    return sorted(int(path.name[17:19]) for path in directory.glob("*.age"))


@pytest.mark.parametrize("spelling", ["{place}", "{place}/", "here:{place}", "alias:"])
def test_only_own_backups_are_pruned_and_named(place, new_backup, spelling):
    for day, cluster in {1: THEIRS, 2: THEIRS, 3: OURS, 4: OURS}.items():
        new_backup(day, cluster, place)
    config = rclone.config({"here": {"type": "local"}, "alias": {"type": "alias", "remote": str(place)}})
    upload = Destination(spelling.format(place=place), config).upload(new_backup(5), keep=2)
    assert days(place) == [1, 2, 4, 5]
    assert ["kubernetes-20200103T020000Z.tar.age" in line for line in upload.pruned] == [True]
    assert ["another cluster (2," in line for line in upload.warnings] == [True]


def test_backup_of_the_same_second_is_not_overwritten(place, new_backup):
    theirs = Path(new_backup(1, THEIRS, place))
    upload = Destination(str(place), "").upload(new_backup(1), keep=1)
    assert (theirs.read_text(), Path(upload.path).read_text()) == (f"data of {THEIRS}", f"data of {OURS}")
    assert [copy["cluster"] for copy in Destination(str(place), "").copies()] == [THEIRS, OURS]


@pytest.mark.parametrize("read", ["exit 1", "exit 0", "echo $RANDOM$RANDOM; exit 0"], ids=["error", "missing", "garbled"])
def test_copy_that_cannot_be_checked_stays(place, new_backup, wrap_rclone, read):
    new_backup(1, directory=place)
    wrap_rclone(f'if [[ "$*" == *" cat "*.age ]]; then {read}; fi')
    with pytest.raises(FormulaError, match="cannot be verified"):
        Destination(str(place), "").upload(new_backup(2), keep=1)
    assert days(place) == [1, 2]


def test_lagging_listing_and_one_failed_read_do_no_harm(place, new_backup, wrap_rclone, tmp_path):
    wrap_rclone(f"""case "$*" in *" lsjson "*) echo []; exit ;; *" cat "*.age) mkdir {tmp_path}/once && exit 1 ;; esac""")
    assert Path(Destination(str(place), "").upload(new_backup(2), keep=1).path).exists()


def test_copy_that_differs_is_deleted(place, new_backup, wrap_rclone):
    new_backup(1, directory=place)
    wrap_rclone('if [[ "$*" == *" cat "*.age ]]; then echo flipped >"${@: -1}"; fi')
    with pytest.raises(FormulaError, match="differed"):
        Destination(str(place), "").upload(new_backup(2), keep=1)
    assert len(os.listdir(place)) == 2 and days(place) == [1]


def test_failed_copy_leaves_no_fragment(place, new_backup, wrap_rclone):
    wrap_rclone('if [[ "$*" == *" copyto "*.age ]]; then echo x >"${@: -1}"; echo "Failed to copy: full" >&2; exit 1; fi')
    with pytest.raises(FormulaError, match="full"):
        Destination(str(place), "").upload(new_backup(2), keep=1)
    assert os.listdir(place) == []


def test_interrupted_copy_is_not_listed(place, new_backup):
    Path(new_backup(1, directory=place)).write_text("da")
    assert Destination(str(place), "").copies() == []


def test_copies_are_readable_by_others_and_so_become_those_of_1_0_0(place, new_backup):
    new_backup(1, directory=place)
    plain = place / "kubernetes-20190101T020000Z.tar"
    plain.touch()
    for path in place.iterdir():
        path.chmod(0o600)
    umask = os.umask(0o077)
    try:
        Destination(str(place), "").upload(new_backup(2), keep=5)
    finally:
        os.umask(umask)
    assert {path for path in place.iterdir() if path.stat().st_mode & 0o777 != 0o644} == {plain}


def test_unreadable_note_hides_no_backup(place, new_backup, wrap_rclone):
    new_backup(1, directory=place)
    wrap_rclone('if [[ "$*" == *" copy "* ]]; then echo "Failed to copy: permission denied" >&2; exit 1; fi')
    copies = Destination(str(place), "").copies()
    assert (len(copies), backup.usable(copies, OURS, time.time())) == (1, [])


def test_notes_that_cannot_be_fetched_are_an_error(place, new_backup, wrap_rclone):
    new_backup(1, directory=place)
    wrap_rclone('if [[ "$*" == *" copy "* ]]; then echo "Failed to copy: 503" >&2; exit 1; fi')
    assert "not pruned" in Destination(str(place), "").upload(new_backup(2), keep=1).warnings[0]
    with pytest.raises(FormulaError, match="503"):
        Destination(str(place), "").copies()


def test_clusters_that_upload_at_once_keep_their_copies(place, new_backup):
    clusters = [OURS, THEIRS, "cccc"]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        uploads = [
            *pool.map(lambda path: Destination(str(place), "").upload(path, 1), [new_backup(1, name) for name in clusters])
        ]
    assert [Path(upload.path).read_text() for upload in uploads] == [f"data of {name}" for name in clusters]
    assert len(os.listdir(place)) == 6


def test_dead_file_system_is_an_error_and_holds_up_no_other(place, tmp_path, wrap_rclone, monkeypatch):
    wrap_rclone("")
    (tmp_path / "bin/stat").write_text('#!/bin/sh\ncase "$*" in */nfs*) sleep 600 ;; esac\n')
    (tmp_path / "bin/stat").chmod(0o755)
    (tmp_path / "fstab").write_text(f"nas:/ {tmp_path}/nfs nfs\n")
    monkeypatch.setattr(mounts, "FSTAB", str(tmp_path / "fstab"))
    assert Destination(str(place), "").copies() == []
    monkeypatch.setattr(mounts, "TIMEOUT_S", 1)
    with pytest.raises(FormulaError, match="does not respond"):
        Destination(f"{tmp_path}/nfs", "").copies()


@pytest.mark.parametrize("spelling", ["{place}/prod", "{link}", "here:{place}/prod", "alias:prod"])
@pytest.mark.parametrize("declared_in", ["fstab", "unit"])
def test_mount_must_be_mounted(new_backup, tmp_path, monkeypatch, spelling, declared_in):
    place, escaped = tmp_path / "my backups", f"{tmp_path}/my\\040backups"
    (place / "prod").mkdir(parents=True)
    (tmp_path / "link").symlink_to(place / "prod")
    for name, path in {"FSTAB": "fstab", "UNITS": "unit", "MOUNTS": "mounts"}.items():
        monkeypatch.setattr(mounts, name, str(tmp_path / path))
    (tmp_path / declared_in).write_text(f"nas:/b {escaped} nfs noauto\n" if declared_in == "fstab" else f"Where={place}\n")
    config = rclone.config({"here": {"type": "local"}, "alias": {"type": "alias", "remote": str(place)}})
    target = Destination(spelling.format(place=place, link=tmp_path / "link"), config)
    for table in ("", f"systemd-1 {escaped} autofs rw\n"):
        (tmp_path / "mounts").write_text(table)
        with pytest.raises(FormulaError, match="is not mounted"):
            target.upload(new_backup(1), keep=1)
        with pytest.raises(FormulaError, match="is not mounted"):
            target.copies()
    assert days(place / "prod") == []
    (tmp_path / "mounts").write_text(f"nas:/b {escaped} nfs rw\n")
    target.upload(new_backup(1), keep=1)
    assert days(place / "prod") == [1]


def test_own_directory_is_no_destination(new_backup, tmp_path):
    path = new_backup(1)
    (tmp_path / "link").symlink_to(os.path.dirname(path))
    with pytest.raises(FormulaError, match="no second copy"):
        Destination(str(tmp_path / "link"), "").upload(path, keep=1)


def test_old_rclone_is_refused_with_a_host_key(wrap_rclone):
    wrap_rclone('[ "${@: -1}" = version ] && echo rclone v1.53.3-DEV; exit 0')
    remotes = {"sftp": {"type": "sftp", "known_hosts_file": "/k"}, "crypt": {"type": "crypt", "remote": "sftp:b"}}
    for path in ("sftp:b", "crypt:"):
        with pytest.raises(FormulaError, match="v1.53 .* ignores known_hosts_file"):
            Destination(path, rclone.config(remotes)).copies()


def test_s3_does_not_create_the_bucket():
    assert "no_check_bucket = true" in rclone.config({"s3": {"type": "s3"}})
    assert "no_check_bucket = false" in rclone.config({"s3": {"type": "s3", "no_check_bucket": False}})


@pytest.mark.parametrize(("own", "used"), [({}, "http://127.0.0.1:3128"), ({"no_proxy": "*"}, "none")])
def test_command_without_a_proxy_of_its_own_takes_that_of_the_salt_master(place, wrap_rclone, monkeypatch, own, used):
    """A scheduled drill has no more variables than systemd gives each service."""
    shown = {"salt-master.service": "Environment=HTTPS_PROXY=http://me:hunter2@127.0.0.1:3128\n"}
    monkeypatch.setattr(processes, "systemctl", lambda verb, unit, *_: shown[unit])
    wrap_rclone('echo "Failed to use ${HTTPS_PROXY:-none}" >&2; exit 1')
    monkeypatch.setattr(os, "environ", {"PATH": os.environ["PATH"], **own})
    with pytest.raises(FormulaError, match=f"Failed to use {used}\\.$"):
        Destination(str(place), "").copies()


def test_silent_server_times_out():
    with socket.create_server(("127.0.0.1", 0)) as server:
        remote = {"type": "webdav", "url": f"http://127.0.0.1:{server.getsockname()[1]}"}
        with pytest.raises(FormulaError, match="timed out"):
            Destination("silent:", rclone.config({"silent": remote}), timeout_s=1).copies()


@pytest.fixture
def sftp(place, tmp_path):
    """The options of a remote for rclone's own SFTP server, without the password."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    options = [f"--addr=127.0.0.1:{port}", "--user=operator", "--pass=hunter2", f"--cache-dir={tmp_path}", "--dir-cache-time=0"]
    with subprocess.Popen(["rclone", "serve", "sftp", *options, place], stderr=subprocess.DEVNULL) as server:
        try:
            for _ in range(600):
                with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                    break
                time.sleep(0.1)
            yield {"type": "sftp", "host": "127.0.0.1", "port": port, "user": "operator"}
        finally:
            server.kill()


def test_sftp_with_a_password(sftp, place, new_backup):
    with pytest.raises(FormulaError, match="rclone obscure") as error:
        Destination("sftp:", rclone.config({"sftp": {**sftp, "pass": "hunter2"}})).copies()
    assert "hunter2" not in str(error.value)
    obscured = subprocess.run(["rclone", "obscure", "-"], input="hunter2", capture_output=True, text=True, check=True).stdout
    new_backup(1, directory=place)
    Destination("sftp:", rclone.config({"sftp": {**sftp, "pass": obscured.strip()}})).upload(new_backup(2), keep=1)
    assert days(place) == [2]
