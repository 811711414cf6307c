"""How another program is run: for a time, with an environment of its own, and however much it says."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from k8s_core.system import run, waiting
from tests.support import TIMEOUT_S


def sh(script, **words):
    return run.program(["sh", "-c", script], **words)


def test_a_program_has_a_path_and_what_is_given_and_nothing_else(monkeypatch):
    monkeypatch.setenv("SECRET", "of this process")
    names = {line.partition("=")[0] for line in sh("env", env={"ETCDCTL_CERT": "a"}).stdout.splitlines()}
    assert names - {"PWD", "SHLVL", "_"} == {"PATH", "ETCDCTL_CERT"}


def test_both_streams_are_read_while_it_runs():
    answer = sh("yes | head -c 1000000; yes no | head -c 1000000 >&2; exit 3")
    assert (answer.returncode, len(answer.stdout), len(answer.stderr)) == (3, 1000000, 1000000)


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


@pytest.mark.parametrize(
    ("script", "limit", "reason"),
    [
        ("sleep 3600", {"timeout_s": 1}, "timed out after 1 s"),
        ("exec sleep 3600 >&- 2>&-", {"timeout_s": 1}, "timed out after 1 s"),
        ("while :; do echo on; done", {"timeout_s": 1}, "timed out after 1 s"),
        ("exec yes", {"most_mib": 1}, "killed: output exceeded 1 MiB"),
    ],
)
def test_limit_kills_the_command_and_its_children(script, limit, reason, tmp_path):
    script = f"sleep 3600 >&- 2>&- & echo $$ $! >{tmp_path}/pids; {script}"
    deadline = time.monotonic() + TIMEOUT_S
    with pytest.raises(run.ProgramError) as raised:
        sh(script, **limit)
    assert (raised.value.reason, str(raised.value)) == (reason, f"sh -c {script}: {reason}")
    shell, child = (tmp_path / "pids").read_text().split()
    while (is_running(shell) or is_running(child)) and time.monotonic() < deadline:
        time.sleep(0.01)
    assert time.monotonic() < deadline


def test_a_program_that_is_not_there_is_named():
    with pytest.raises(run.ProgramError, match="^/none --a --b --c …: No such file or directory$"):
        run.program(["/none", "--a", "--b", "--c", "--d"])


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("echo some; echo 'Error: no space\n' >&2; exit 3", "Error: no space"),
        ("echo no space; exit 3", "no space"),
        ("exit 3", "status 3"),
        ("kill -KILL $$", "it was killed by SIGKILL (is this machine out of memory?)"),
        ("kill -SEGV $$", "it was killed by SIGSEGV"),
    ],
)
def test_what_a_program_said_last_is_why_it_failed(script, reason):
    with pytest.raises(run.ProgramError) as raised:
        run.output(sh(script))
    assert raised.value.reason == reason
    assert run.output(sh("echo fine")) == "fine\n"


HOLDER = """
import sys, time
from k8s_core.system import run
companion = run.Companion([sys.argv[1], "3600"])
print(companion.pid, flush=True)
run.program(["sleep", "3600"], within="system.slice")
"""


def test_what_runs_beside_this_process_or_long_ends_with_it(tmp_path):
    """Killed as the kernel does, with no chance to end anything."""
    program = tmp_path / "systemd-run"
    program.write_text(f'#!/bin/sh\necho $$ > {tmp_path}/pid\nwhile [ "$1" != -- ]; do shift; done; shift\nexec "$@"\n')
    program.chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "PYTHONPATH": str(Path(run.__file__).parents[2])}
    holder = subprocess.Popen([sys.executable, "-c", HOLDER, "sleep"], env=environment, stdout=subprocess.PIPE)
    companion, deadline = int(holder.stdout.readline()), waiting.Deadline(TIMEOUT_S)
    assert waiting.until(lambda: (tmp_path / "pid").exists() and (tmp_path / "pid").read_text(), deadline.left_s, 0.05)
    started = [companion, int((tmp_path / "pid").read_text())]
    assert all(os.path.exists(f"/proc/{pid}") for pid in started)
    name = Path(f"/proc/{companion}/comm")  # It changes once setpriv has set the signal and started the program.
    assert waiting.until(lambda: not _runs(companion) or name.read_text() == "sleep\n", deadline.left_s, 0.05)
    holder.send_signal(signal.SIGKILL)
    holder.wait()
    holder.stdout.close()
    assert waiting.until(lambda: not any(_runs(pid) for pid in started), deadline.left_s, 0.05)


def _runs(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False
