"""A search of the journal tells "no such line" from "cannot read"."""

import subprocess

import pytest

from k8s_core.system import processes, run

DAMAGED = "Journal file /var/log/journal/9668/system@0006-fcd8.journal~ is truncated, ignoring file.\n"


def search(monkeypatch, status, stdout, stderr):
    monkeypatch.setattr(run, "program", lambda command: subprocess.CompletedProcess(command, status, stdout, stderr))
    return processes.journal("etcd", pattern="slow fdatasync")


@pytest.mark.parametrize("stderr", ["", DAMAGED])
def test_file_damaged_by_a_power_cut_is_skipped(monkeypatch, stderr):
    assert search(monkeypatch, 1, "", stderr) == []
    assert search(monkeypatch, 0, "slow fdatasync\n", stderr) == ["slow fdatasync"]


@pytest.mark.parametrize("warning", ["", DAMAGED])
def test_unreadable_journal_is_an_error(monkeypatch, warning):
    with pytest.raises(run.ProgramError, match="Input/output error"):
        search(monkeypatch, 1, "", f"{warning}Failed to iterate through journal: Input/output error\n")
