"""
Load a function as a minion's job does, in a process forked from one that has Salt but nothing of the formula.

``Parent`` runs this file as that process, because the tests' own has imported the whole core.
"""

import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple


class Load(NamedTuple):
    """What it took to load a function."""

    seconds: float  # of the processor
    modules: list[str]  # those that the job has imported


def install(formula, directory, with_master=True):
    """Put a formula's code into a directory as Salt's sync does. Without the master's code, it is as a rollout sends it."""
    for kind in ("utils", "modules", "states"):
        shutil.copytree(formula / f"_{kind}", directory / kind, ignore=shutil.ignore_patterns("__pycache__"))
    if not with_master:
        shutil.rmtree(directory / "utils/k8s_core/master")
    return directory


class Parent:
    """A stand-in for the main process of a minion whose ``extension_modules`` is ``directory``."""

    def __init__(self, directory):
        command = [sys.executable, "-I", __file__, str(directory)]  # -I: with bytecode, and without the checkout in its path
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def load(self, function):
        print(function, file=self._process.stdin, flush=True)
        response = json.loads(self._process.stdout.readline())
        if isinstance(response, str):
            raise LookupError(response)
        return Load(*response)

    def close(self):
        self._process.communicate()


def _serve(directory):
    import salt.cli.daemons
    import salt.config
    import salt.loader
    import salt.minion
    import salt.transport.zeromq

    opts = salt.config.minion_config(None, minion_id="worker-1") | {
        "cachedir": str(directory / "cache"),
        "extension_modules": str(directory),
        "utils_dirs": [str(directory / "utils")],
        "grains": {},
    }
    functions = salt.loader.minion_mods(opts, utils=salt.loader.utils(opts))
    for function in map(str.strip, sys.stdin):
        if pid := os.fork():
            os.waitpid(pid, 0)
            continue
        try:
            before, start = set(sys.modules), time.process_time()
            is_loaded = function in functions
            load = Load(time.process_time() - start, sorted(sys.modules.keys() - before))
            print(json.dumps(load if is_loaded else functions.missing_fun_string(function)), flush=True)
        except Exception as exc:  # the reader would wait for a line forever
            print(json.dumps(repr(exc)), flush=True)
        finally:
            os._exit(0)


if __name__ == "__main__":
    _serve(Path(sys.argv[1]))
