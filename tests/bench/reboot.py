"""Compare a rolling reboot of workers with a script of kubectl, by runs that alternate on one lab. See tests/bench/README.md."""

import argparse
import collections
import json
import os
import re
import statistics
import sys
import time

from kclab.lab import Lab
from kclab.shell import LabError, last_lines

from tests.support import COMMAND_TIMEOUT_S, TIMEOUT_S
from tests.support.nodes import four_workers, webhook
from tests.support.nodes.cluster import Cluster
from tests.support.nodes.four_workers import WORKERS

TARGET = 1.4
WAIT = f"--timeout={TIMEOUT_S}s"
FIRMWARE = "/etc/systemd/system/sysinit.target.d/firmware.conf", "/etc/systemd/system/firmware.service"


def slow_down_boots(lab, seconds):
    """Make each boot of a worker that much longer. A container has no firmware, boot loader or kernel to wait for."""
    unit = f"[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nExecStart=/bin/sleep {seconds}\n"
    for node in lab.workers:
        node.write(FIRMWARE[0], "[Unit]\nWants=firmware.service\nAfter=firmware.service\n")
        node.write(FIRMWARE[1], unit)


def script(cluster, names):
    """Reboot the workers as a script would, and return the name and the seconds of each step."""
    steps = []

    def timed(title, function, *arguments):
        began = time.monotonic()
        function(*arguments)
        steps.append((title, time.monotonic() - began))

    def reboot(name):
        former = cluster.kubectl("get", "node", name, "-o", "jsonpath={.status.nodeInfo.bootID}").stdout
        cluster.lab.node(name).exec(["systemctl", "reboot"], check=False)  # the shutdown may end this command
        # After a quick boot the Node has never ceased to be Ready, so only its boot ID tells that the kubelet is back.
        query = ["get", "node", name, "-o", "jsonpath={.status.nodeInfo.bootID}"]
        cluster.wait_for(f"the boot of {name}", lambda: time.sleep(0.5) or cluster.kubectl(*query).stdout != former)
        cluster.kubectl("wait", "--for=condition=Ready", f"node/{name}", WAIT)

    for name in names:
        timed("Drain", cluster.kubectl, "drain", name, "--ignore-daemonsets", "--delete-emptydir-data", WAIT)
        timed("Reboot, and wait for Ready", reboot, name)
        timed("Uncordon", cluster.kubectl, "uncordon", name)
    return steps


def formula(cluster, names):
    """Reboot the workers with the formula, and return the name and the seconds of each step in its record."""
    arguments = ["k8s_rollout.reboot", ",".join(names), "confirm=True", "--out=json"]
    process = cluster.lab.salt_run(*arguments, check=False, timeout=COMMAND_TIMEOUT_S)
    if process.returncode:
        raise LabError(f"The reboot failed: {last_lines(process.stderr + process.stdout, 15)}")
    return [(re.sub(r"worker-\d", "NODE", step["name"]), step["seconds"]) for step in json.loads(process.stdout)["steps"]]


def sample(cluster, contender, names):
    """Return the seconds of one rolling reboot, and print them. Both contenders begin with a ready pod on each worker."""
    webhook.spread(cluster)
    before, began = four_workers.boot_ids(cluster), time.monotonic()
    steps = contender(cluster, names)
    seconds, totals = time.monotonic() - began, collections.Counter()
    if four_workers.changed(before, four_workers.boot_ids(cluster)) != names or four_workers.cordoned(cluster):
        raise LabError(f"The {contender.__name__} has not rebooted exactly {', '.join(names)}, or has left a cordon.")
    for title, duration in steps:
        totals[title] += duration
    totals["Outside of steps"] = seconds - totals.total()
    print(f"{contender.__name__}: {seconds:.1f} s, load {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    print(*(f"  {duration:6.1f} s  {title}" for title, duration in totals.most_common() if duration >= 0.3), sep="\n", flush=True)
    return seconds


def compare(cluster, names, pairs, boot_s):
    slow_down_boots(cluster.lab, boot_s)
    seconds = {script: [], formula: []}
    for number in range(pairs):
        for contender in [*seconds][:: -1 if number % 2 else 1]:
            seconds[contender].append(sample(cluster, contender, names))
    floor, own = map(statistics.median, seconds.values())
    ratios = [new / old for old, new in zip(*seconds.values(), strict=True)]
    print(f"== {len(names)} workers, boots {boot_s} s longer: script {floor:.0f} s, formula {own:.0f} s")
    print(f"== {(own - floor) / len(names):+.0f} s for each worker. Ratio within a pair: ", end="")
    print(f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}, target {TARGET})\n", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--name", default="reboot", help="of the lab, which must not exist yet")
    parser.add_argument("--pairs", type=int, default=3, help="of runs (default: 3)")
    parser.add_argument("--boot-s", type=int, nargs="+", default=[0, 60], help="added to each boot (default: 0 and 60)")
    options = parser.parse_args()
    if (lab := Lab(options.name)).record:
        raise LabError(f"Lab {lab.name} exists already. Take it down first.")
    try:
        lab.boot_with_mirror(1, workers=len(WORKERS))
        cluster = four_workers.deploy(Cluster(lab))
        for boot_s in options.boot_s:
            compare(cluster, WORKERS, options.pairs, boot_s)
    finally:
        lab.down()


if __name__ == "__main__":
    try:
        main()
    except LabError as exc:
        sys.exit(f"Error: {exc}")
