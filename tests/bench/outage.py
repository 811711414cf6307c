#!/usr/bin/env -S tests/run --python
"""
Measure ``status`` and a restore's preview while etcd is down, side by side with the healthy cluster.

The lab must be up, with three controllers (``./lab/lab --name LAB up``). See tests/bench/README.md.
"""

import argparse
import json
import statistics
import sys
import time

from kclab.lab import Lab
from kclab.shell import LabError, last_lines

STOP, FREEZE, RESTART = ["stop"], ["kill", "--signal=STOP"], ["restart", "--no-block"]
FAULTS = {  # what systemctl does to the member of each controller
    "healthy": [None, None, None],
    "two members stopped": [None, STOP, STOP],
    "two stopped, the third restarted": [RESTART, STOP, STOP],
    "one member frozen": [FREEZE, None, None],
    "all members frozen": [FREEZE, FREEZE, FREEZE],
}
TARGETS = {"status": 5, "preview": 2}
SETTLE_S, RECOVERY_TRIES = 5, 30


def command(lab, name, *words):
    """Return the record of a command, and its seconds."""
    began = time.monotonic()
    process = lab.salt_run(f"k8s_rollout.{name}", *words, "--out=json", check=False)
    if process.returncode and name != "status":
        raise LabError(f"{name} failed: {last_lines(process.stderr, 15)}")
    return json.loads(process.stdout), time.monotonic() - began


def recover(lab):
    for node in lab.nodes:
        node.exec(["systemctl", "kill", "--signal=CONT", "etcd"], check=False)
        node.exec(["systemctl", "start", "--no-block", "etcd"])
    if all(command(lab, "status")[0]["problems"] for _ in range(RECOVERY_TRIES)):
        raise LabError("The cluster has not recovered.")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--name", default="lab", help="of the lab")
    parser.add_argument("--runs", type=int, default=3, help="of each command, whose median counts")
    arguments = parser.parse_args()
    lab = Lab(arguments.name)
    commands, healthy = {"status": ["status"], "preview": ["restore", command(lab, "backup")[0]["backup"]]}, {}
    for fault, actions in FAULTS.items():
        try:
            for node, action in reversed([*zip(lab.nodes, actions, strict=True)]):
                if action:
                    node.exec(["systemctl", *action, "etcd"])
            time.sleep(SETTLE_S)
            for name, words in commands.items():
                records, samples = zip(*(command(lab, *words) for _ in range(arguments.runs)), strict=True)
                seconds = statistics.median(samples)
                ratio = seconds / healthy.setdefault(name, seconds)
                causes = ", ".join(
                    dict.fromkeys(problem["cause"] for record in records for problem in record.get("problems", ()))
                )
                print(f"{fault:34} {name:8} {seconds:5.1f} s  {ratio:.1f}x (target {TARGETS[name]}x)  {causes}", flush=True)
        finally:
            recover(lab)


if __name__ == "__main__":
    try:
        main()
    except LabError as exc:
        sys.exit(f"Error: {exc}")
