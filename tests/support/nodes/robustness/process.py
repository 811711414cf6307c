"""A command on the salt-master, and the steps that it has reached."""

import os
import re
import shlex
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from kclab.node import ENVIRONMENT

RECORDS = "var/log/kubernetes_controller"
MASTER_STEP = re.compile(r"\S+  master +(?P<name>.+?): starts(?: on (?P<node>[\w-]+).*)?")
NODE_STEP = re.compile(r"\S+  (?P<node>controller-\d) +(?P<component>\S+) +(?P<phase>mark good|\S+) *(?P<text>.*)")
TIMEOUT_S = 1500


@dataclass(frozen=True)
class Step:
    """One of the master, or with ``component`` a phase of a controller's change. ``node`` is the first that it works on."""

    name: str
    node: str | None
    component: str = ""
    text: str = ""

    def __str__(self):
        return f"{self.name} of {self.component} on {self.node}" if self.component else self.name


class Process:
    def __init__(self, lab, words, output):
        self.words, self.output_path, self.records = words, output, lab.master.root / RECORDS
        self.former_logs, self.lines_read = set(self.records.glob("*.log")), 0
        self.steps, self.reported_at = [], time.time()
        self.deadline = time.monotonic() + TIMEOUT_S
        output.write_text(f"$ {shlex.join(words)}\n")
        with open(output, "a") as file:
            command = lab.master.command(words)
            self.popen = subprocess.Popen(command, env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    @property
    def running(self):
        assert time.monotonic() < self.deadline, f"{shlex.join(self.words)} did not end within {TIMEOUT_S} s"
        return self.popen.poll() is None

    @property
    def output(self):
        return self.output_path.read_text(errors="replace").partition("\n")[2]

    @property
    def succeeded(self):
        return self.wait() == 0

    def wait(self):
        while self.running:
            time.sleep(0.05)
        return self.popen.returncode

    def send(self, number: signal.Signals):
        """Signal the command itself, which is the only child of nsenter."""
        try:
            for child in Path(f"/proc/{self.popen.pid}/task/{self.popen.pid}/children").read_text().split():
                os.kill(int(child), number)
        except (FileNotFoundError, ProcessLookupError):  # it has just ended
            pass

    def follow(self, timeout_s=TIMEOUT_S):
        """Yield each step when it begins, until the command ends. All files from before ``reported_at`` are finished work."""
        deadline = time.monotonic() + timeout_s
        while self.running:
            yield from self._new_steps()
            if time.monotonic() > deadline:
                return
            time.sleep(0.02)
        self.reported_at = time.time()

    def _new_steps(self):
        logs = sorted(set(self.records.glob("*.log")) - self.former_logs)
        lines = [line for log in logs for line in log.read_text().split("\n")[:-1]]
        lines, self.lines_read = lines[self.lines_read :], len(lines)
        steps = []
        for line in lines:
            if match := MASTER_STEP.fullmatch(line):
                steps.append(Step(match["name"], match["node"] or next(iter(re.findall(r"worker-\d", match["name"])), None)))
            elif match := NODE_STEP.fullmatch(line):
                steps.append(Step(match["phase"], match["node"], match["component"], match["text"]))
        if lines and MASTER_STEP.fullmatch(lines[-1]):
            self.reported_at = logs[-1].stat().st_mtime
        self.steps += steps
        return steps
