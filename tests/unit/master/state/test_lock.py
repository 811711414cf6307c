"""The run lock."""

import os

import pytest

from k8s_core.master.state import lock


def never_wait(holder):
    raise AssertionError(f"{holder} has the lock")


def test_lock_names_its_holder(tmp_path):
    holders = []
    with lock.run_lock(str(tmp_path), "an earlier run with a long name", never_wait):
        pass
    with (
        lock.run_lock(str(tmp_path), "rollout", never_wait) as first,
        lock.run_lock(str(tmp_path), "backup", holders.append) as second,
    ):
        assert (first, second, holders) == (True, False, [f"rollout (process {os.getpid()})"])


def test_lock_is_acquired_after_a_wait(tmp_path, monkeypatch):
    monkeypatch.setattr(lock, "POLL_S", 0)
    first, holders = lock.run_lock(str(tmp_path), "rollout", never_wait), []
    first.__enter__()

    def release_at_third_poll(holder):
        holders.append(holder)
        if len(holders) == 3:
            first.__exit__(None, None, None)
        return len(holders) <= 3

    with lock.run_lock(str(tmp_path), "backup", release_at_third_poll) as acquired:
        assert (acquired, len(holders)) == (True, 3)
        assert (tmp_path / "running").read_text() == f"backup (process {os.getpid()})"


def test_lock_is_released_after_an_error(tmp_path):
    with pytest.raises(OSError, match="in the run"), lock.run_lock(str(tmp_path), "rollout", never_wait):
        raise OSError("in the run")
    with lock.run_lock(str(tmp_path), "backup", never_wait) as acquired:
        assert acquired


def test_lock_is_private(tmp_path):
    with lock.run_lock(str(tmp_path / "records"), "rollout", never_wait):
        assert [path.stat().st_mode & 0o077 for path in (tmp_path / "records", tmp_path / "records/running")] == [0, 0]


def test_repair_goes_on_without_a_lock(tmp_path, caplog):
    (tmp_path / "file").touch()
    with lock.run_lock(str(tmp_path / "file/records"), "rollout", never_wait) as acquired:
        assert acquired
    assert str(tmp_path / "file/records") in caplog.text
