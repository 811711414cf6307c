"""
Run Salt's commands in processes forked from one that has imported Salt, but nothing of the formula.

Those imports are a large part of a short ``salt-run``. ``Parent`` runs this file as that process.
"""

import importlib
import json
import os
import runpy
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

MODULES = (
    *("salt.scripts", "salt.cli.run", "salt.cli.salt", "salt.runner", "salt.auth", "salt.client", "salt.client.ssh"),
    *("salt.state", "salt.output", "salt.transport.tcp", "salt.transport.zeromq", "salt.utils.templates"),
)


class Parent:
    """Runs one command at a time."""

    def __init__(self, environment: dict[str, str], timeout_s: int) -> None:
        command = [sys.executable, __file__, str(timeout_s)]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment)

    def run(self, script: str, *arguments: str) -> subprocess.CompletedProcess:
        """Run a script of pytest-salt-factories. After the timeout, it is killed."""
        with tempfile.NamedTemporaryFile("r") as stdout, tempfile.NamedTemporaryFile("r") as stderr:
            print(json.dumps([[script, *arguments], stdout.name, stderr.name]), file=self._process.stdin, flush=True)
            status = int(self._process.stdout.readline())
            return subprocess.CompletedProcess([script, *arguments], status, stdout.read(), stderr.read())

    def close(self) -> None:
        self._process.communicate()


def _serve(timeout_s: int) -> None:
    for name in MODULES:
        importlib.import_module(name)
    for argv, stdout, stderr in map(json.loads, sys.stdin):
        if not (pid := os.fork()):
            for descriptor, path in enumerate((os.devnull, stdout, stderr)):
                os.dup2(os.open(path, os.O_RDWR | os.O_APPEND), descriptor)
            sys.argv, sys.path[0] = argv, str(Path(argv[0]).parent)
            runpy.run_path(argv[0], run_name="__main__")
            sys.exit()
        signal.signal(signal.SIGALRM, lambda *_, pid=pid: os.kill(pid, signal.SIGKILL))
        signal.alarm(timeout_s)
        _, status = os.waitpid(pid, 0)
        signal.alarm(0)
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        print(os.waitstatus_to_exitcode(status), flush=True)


if __name__ == "__main__":
    _serve(int(sys.argv[1]))
