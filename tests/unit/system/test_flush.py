"""What is reported as done is on disk. tests/soak/power proves it with real power cuts."""

import errno
import os
from dataclasses import dataclass
from unittest import mock

import pytest

from k8s_core.machine.operations import orders
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.report import store
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system import files, mounts, synced

FLUSH = files.flush  # conftest.py replaces it while tests run


@pytest.fixture
def syncfs(monkeypatch):
    function = mock.Mock(return_value=0)
    monkeypatch.setattr(files, "flush", FLUSH)
    monkeypatch.setattr(files.ctypes, "CDLL", lambda *_, **__: mock.Mock(syncfs=function))
    return function


def test_each_file_system_is_flushed_once(tmp_path, syncfs):
    (tmp_path / "directory").mkdir()
    files.flush([str(tmp_path / "missing"), str(tmp_path), str(tmp_path / "directory"), "/proc"])
    assert syncfs.call_count == 2


def test_failed_flush_names_its_path(tmp_path, syncfs, monkeypatch):
    syncfs.return_value = -1
    monkeypatch.setattr(files.ctypes, "get_errno", lambda: errno.EIO)
    with pytest.raises(OSError, match="Input/output") as error:
        files.flush([str(tmp_path)])
    assert error.value.filename == str(tmp_path)


def test_disks_leave_out_servers_and_volumes_of_pods(tmp_path, monkeypatch):
    lines = ["overlay / overlay", "/dev/sdb /var/lib/etcd xfs", "nas:/b /backups nfs4", "/dev/rbd0 /var/lib/kubelet/pods/1 ext4"]
    (tmp_path / "mounts").write_text("\n".join(lines))
    monkeypatch.setattr(mounts, "MOUNTS", str(tmp_path / "mounts"))
    assert mounts.disks() == ["/", "/var/lib/etcd"]


def test_code_is_flushed_before_it_replaces_other_code(tmp_path, syncfs):
    synced.install(str(tmp_path), ["runners"], {"runners/k8s_rollout.py": b"old"})
    runner, contents = tmp_path / "runners/k8s_rollout.py", []
    syncfs.side_effect = lambda _: contents.append({path.read_bytes() for path in runner.parent.iterdir()})
    synced.install(str(tmp_path), ["runners"], {"runners/k8s_rollout.py": b"new"})
    assert contents == [{b"old", b"new"}]
    assert runner.read_bytes() == b"new"


def test_record_is_flushed_before_its_rename_and_the_directory_after(tmp_path, monkeypatch):
    path, flushed = store.create(str(tmp_path), "2026-12-28T10:00:00Z"), []
    monkeypatch.setattr(os, "fsync", lambda handle: flushed.append((os.fstat(handle), os.path.getsize(f"{path}.json"))))
    store.save(path, {"retcode": 0})
    record = os.stat(f"{path}.json")
    assert [(status.st_ino, size) for status, size in flushed] == [(record.st_ino, 0), (tmp_path.stat().st_ino, record.st_size)]
    assert flushed[0][0].st_size == record.st_size


@dataclass(frozen=True)
class Change(Step):
    def execute(self, run):
        return Result("Removed.", changes={"key": "removed"})


@pytest.mark.parametrize(("test", "outcome"), [(False, Outcome.FAILED), (True, Outcome.OK)])
def test_step_fails_unless_its_changes_are_flushed(test, outcome):
    flush = mock.Mock(side_effect=OSError(errno.EIO, "Input/output error"))
    run = Run(Request(Workflow.DEPLOY, test=test), {}, mock.Mock(), mock.Mock(), flush=flush)
    assert Change("The key is gone").attempt(run).outcome is outcome


def test_snapshot_stays_removed_after_a_step_of_a_restore(tmp_path, syncfs, monkeypatch):
    snapshot, exists = tmp_path / "restore-20261228T100000Z.db", []
    snapshot.write_text("secrets")
    monkeypatch.setattr(orders, "LOCK", str(tmp_path / "lock"))
    monkeypatch.setattr(mounts, "disks", lambda: [str(tmp_path)])
    syncfs.side_effect = lambda _: exists.append(snapshot.exists())
    with orders.exclusive(name := "20261228T100000Z"):
        orders.clear({"etcd": {"snapshots": {"directory": str(tmp_path)}}}, name)
    assert exists == [False]
