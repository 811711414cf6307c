#!/usr/bin/env -S tests/run --python
"""
Measure backups and restores side by side with etcdctl and with the runbook's manual restore.

The lab must be up and new (``./lab/lab --name LAB up``). It keeps the Secrets that are made here. See tests/bench/README.md.
"""

import argparse
import base64
import concurrent.futures
import contextlib
import json
import os
import re
import subprocess
import sys
import threading
import time

from kclab import master, network, packages
from kclab.lab import Lab
from kclab.shell import LabError, last_lines, say

from tests.bench.size import data_mb, held_mb
from tests.support import ROOT

SECRET_BYTES, SECRETS_AT_ONCE = 900_000, 10
IDENTITY, TOOLS = "/root/backup.key", "/root/floor"


class Peak(threading.Thread):
    """Samples a function until the block ends, and keeps each value with its time."""

    def __init__(self, function):
        super().__init__(daemon=True)
        self.function, self.samples, self.ended = function, [], threading.Event()

    def run(self):
        while not self.ended.wait(0.25):
            value = self.function()
            self.samples.append((time.monotonic(), value))

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.ended.set()
        self.join()


def salt_memory_mb(node):
    """Return what Salt's processes on a node hold, beside files."""
    return sum(held for name, held in map(held_mb, node.cgroup.pids()) if "salt" in name or name.startswith(("python", "age")))


def command(lab, *words):
    """Run a command of the formula. Returns its record, its seconds, and the most memory on the master and on a controller."""
    began = time.monotonic()
    with Peak(lambda: (salt_memory_mb(lab.master), max(map(salt_memory_mb, lab.nodes)))) as memory:
        process = lab.salt_run(f"k8s_rollout.{words[0]}", *words[1:], "--out=json", check=False)
    if process.returncode:
        raise LabError(f"{words[0]} failed: {last_lines(process.stderr, 15)}")
    print(*re.findall(r"^.*MiB/s$", process.stderr, re.M)[-1:], sep="\n")
    peaks = [max(value[index] for _, value in memory.samples) for index in (0, 1)]
    return json.loads(process.stdout), time.monotonic() - began, peaks


def set_up(lab):
    packages.offer(lab, ["age"])
    node, archive = lab.nodes[0], f"/srv/mirror/etcd/v{master.ETCD_RELEASE}/*.tar.gz"
    script = (
        f"apt-get -qq update && apt-get -qqy install age; mkdir -p {TOOLS}; tar -xf {archive} -C {TOOLS} --strip-components=1"
    )
    lab.master.exec(["sh", "-ec", f"{script}; [ -e {IDENTITY} ] || age-keygen -o {IDENTITY}"])
    for name in ("etcd-ca.crt", "peer.crt", "peer.key"):
        lab.master.write(f"{TOOLS}/{name}", node.exec(["cat", f"/var/lib/kubernetes-etcd/live/{name}"]).stdout, 0o600)
    recipient = lab.master.exec(["age-keygen", "-y", IDENTITY]).stdout.strip()
    lab.pillar(json.dumps({"kubernetes_controller": {"backups": {"recipients": [recipient], "keep": 1}}}))


def fill(lab, size_mb):
    def secret():
        data = {"random": base64.b64encode(os.urandom(SECRET_BYTES)).decode()}
        return {"apiVersion": "v1", "kind": "Secret", "metadata": {"generateName": "random-"}, "data": data}

    while data_mb(lab) < size_mb:
        for _ in range(SECRETS_AT_ONCE):
            lab.kubectl("create", "--raw=/api/v1/namespaces/default/secrets", "-f", "-", input=json.dumps(secret()))


def floor_s(lab):
    """Return the median seconds of ``etcdctl snapshot save`` on the master."""
    access = [f"--cacert={TOOLS}/etcd-ca.crt", f"--cert={TOOLS}/peer.crt", f"--key={TOOLS}/peer.key"]
    samples = []
    for node in lab.nodes:
        began = time.monotonic()
        lab.master.exec([f"{TOOLS}/etcdctl", f"--endpoints={node.address}:2379", *access, "snapshot", "save", f"{TOOLS}/db"])
        samples.append(time.monotonic() - began)
        lab.master.exec(["rm", f"{TOOLS}/db"])
    return sorted(samples)[len(samples) // 2]


def measure(lab):
    """A delivery lasts from opening the file until all controllers have verified the snapshot."""
    row = {"mb": data_mb(lab), "floor_s": floor_s(lab)}
    record, row["backup_s"], backup_peaks = command(lab, "backup")
    preview, _, restore_peaks = command(lab, "restore", record["backup"], f"identity={IDENTITY}")
    opening, trial = preview["steps"][0], preview["steps"][-1]
    row["delivery_s"] = opening["seconds"] + preview["progress"][0]["after_s"] - trial["after_s"]
    row |= {"preview_s": preview["seconds"], "memory_mb": [*backup_peaks, *restore_peaks]}
    say(json.dumps(row))
    return row, record["backup"], re.search(r"confirm=\w+", preview["summary"])[0]


@contextlib.contextmanager
def outage(lab, results, name):
    def is_ready():
        curl = ["nsenter", f"--net={network.NETNS / lab.netns}", "curl", "-ks", "-m1", "-Z", "-w", "%{http_code} "]
        urls = [word for node in lab.nodes for word in ("-o/dev/null", f"https://{node.address}:6443/readyz")]
        return "200" in subprocess.run([*curl, *urls], capture_output=True, text=True, check=False).stdout

    with Peak(is_ready) as probe:
        time.sleep(1)
        yield
        time.sleep(1)
    ready = [moment for moment, answer in probe.samples if answer]
    results[name] = max(later - earlier for earlier, later in zip(ready, ready[1:], strict=False))
    say(f"outage, {name}: {results[name]:.1f} s")


def compare_outages(lab, backup, confirm):
    """The manual recipe is typed without a pause, on all controllers at once."""
    results = {}
    with outage(lab, results, "command"):
        command(lab, "restore", backup, confirm)
    blocks = dict(
        re.findall(
            r"^```bash restore: every controller, (\w+)\n(.*?)^```", (ROOT / "docs/runbook-by-hand.md").read_text(), re.M | re.S
        )
    )
    snapshot = lab.master.root / "root/etcd.db"
    lab.master.exec(["sh", "-ec", f"age -d -i {IDENTITY} {backup} | tar -xO etcd.db.gz | gunzip >/root/etcd.db"])
    for node in lab.nodes:
        (node.root / "root/etcd.db").write_bytes(snapshot.read_bytes())
    with outage(lab, results, "manual"), concurrent.futures.ThreadPoolExecutor() as pool:
        for block in (blocks["stop"], blocks["restore"]):
            scripts = [re.sub(r"NAME=\S+ ADDRESS=\S+", f"NAME={node.name} ADDRESS={node.address}", block) for node in lab.nodes]
            list(pool.map(lambda node, script: node.exec(["bash", "-ec", script]), lab.nodes, scripts))
        command(lab, "deploy")
    return results


def show(rows, outages, controllers):
    base = rows[0]
    print("\n| Secrets | etcdctl | backup | delivery, each controller | more memory: master, controller |\n|---|---|---|---|---|")
    for row in rows[1:]:
        floor, backup, delivery = (row[key] - base[key] for key in ("floor_s", "backup_s", "delivery_s"))
        more = [now - before for now, before in zip(row["memory_mb"], base["memory_mb"], strict=True)]
        cells = [f"{row['mb'] - base['mb']} MB", f"{floor:.1f} s"]
        cells += [f"{seconds:.1f} s ({seconds / floor:.1f} x)" for seconds in (backup, delivery / controllers)]
        print(f"| {' | '.join(cells)} | {max(more[::2]):.0f} MB, {max(more[1::2]):.0f} MB |")
    print(f"Without Secrets: backup {base['backup_s']:.1f} s, delivery {base['delivery_s']:.1f} s")
    if outages:
        ratio = outages["command"] / outages["manual"]
        print(f"API unavailable: {outages['command']:.1f} s by the command, {outages['manual']:.1f} s by hand ({ratio:.2f} x)")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--name", default="lab", help="of the lab (default: lab)")
    parser.add_argument(
        "--mb", type=int, nargs="*", default=[100, 1000], help="sizes of the Secrets, growing (default: 100 1000)"
    )
    parser.add_argument("--no-outage", action="store_true", help="leave out the two restores")
    options = parser.parse_args()
    lab = Lab(options.name)
    if not lab.nodes:
        raise LabError(f"There is no lab {lab.name}; `./lab/lab --name {lab.name} up` makes it.")
    set_up(lab)
    command(lab, "backup")  # which also syncs the code, and makes the signing key
    base, backup, confirm = measure(lab)
    rows, outages = [base], {} if options.no_outage else compare_outages(lab, backup, confirm)
    for size_mb in options.mb:
        say(f"filling etcd with {size_mb} MB of Secrets")
        fill(lab, base["mb"] + size_mb)
        rows.append(measure(lab)[0])
    show(rows, outages, len(lab.nodes))


if __name__ == "__main__":
    try:
        main()
    except LabError as exc:
        sys.exit(f"Error: {exc}")
