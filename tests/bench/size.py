#!/usr/bin/env -S tests/run --python
"""
What the size of etcd's data does to a rollout: one flag of the API servers changes with 5 MB, 500 MB and 2 GB of objects.

    tests/run --python tests/bench/size.py --name LAB [--mb N ...] [--json FILE]

The lab must be up (``./lab/lab --name LAB up``). Its API servers are given ConfigMaps, Secrets and Events until etcd has as much
as each row asks for; they stay there. Prints how long the rollout and the rehearsals took, and what the nodes needed of memory
meanwhile. See tests/bench/README.md.
"""

import argparse
import base64
import contextlib
import datetime
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from kclab import network
from kclab.cgroup import ROOT
from kclab.lab import Lab
from kclab.shell import LabError, say

HERE = Path(__file__).resolve().parent
MB, EVERY_S, STUCK_S = 10**6, 0.25, 60
OVERLAY, RECORD = "srv/pillar/overlay.sls", "var/log/kubernetes_controller/last.json"
QUOTA = 8 << 30  # of etcd: without it, 2 GB of data are nearly all that it takes
SLICE = "kubernetes_rehearsal.slice"
ETCDCTL = """
. /dev/stdin; export ETCDCTL_ENDPOINTS=https://$1:2379
export ETCDCTL_CACERT=$D/etcd-ca.crt ETCDCTL_CERT=$D/peer.crt ETCDCTL_KEY=$D/peer.key
exec /opt/etcd/*/bin/etcdctl endpoint status --write-out=json
"""


def data_mb(lab):
    """Return how large the first member's data are."""
    node = lab.nodes[0]
    said = node.exec(["sh", "-c", ETCDCTL, "sh", node.address], input="D=/var/lib/kubernetes-etcd/live").stdout
    return round(json.loads(said)[0]["Status"]["dbSize"] / MB)


def fill(lab, wanted_mb):
    """Create objects by all API servers until etcd has ``wanted_mb``."""
    view = json.loads(lab.kubectl("config", "view", "--raw", "--flatten", "--output=json").stdout)
    cluster, user = view["clusters"][0]["cluster"], view["users"][0]["user"]
    keys = {"ca.crt": cluster["certificate-authority-data"], "tls.crt": user["client-certificate-data"]}
    with tempfile.TemporaryDirectory() as credentials:
        for name, text in {**keys, "tls.key": user["client-key-data"]}.items():
            Path(credentials, name).write_bytes(base64.b64decode(text))
        enter = ["nsenter", f"--net={network.NETNS / lab.netns}", sys.executable, HERE / "size_objects.py"]
        writers = [
            subprocess.Popen([*enter, f"https://{node.address}:6443", credentials, f"{node.name}-{time.time():.0f}-{number}"])
            for node in lab.nodes
            for number in range(2)
        ]
        try:
            while (found := data_mb(lab)) < wanted_mb:
                if any(writer.poll() is not None for writer in writers):
                    raise LabError("A writer ended; what it said is above.")
                time.sleep(0.1 if found > 0.9 * wanted_mb else 1)
        finally:
            for writer in writers:
                writer.kill()
                writer.wait()


class Memory(threading.Thread):
    """
    Samples what a node needs of memory: what its processes hold, and files in /run. What the kernel has cached of a disk is left
    out, as it gives that back.
    """

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node, self.samples, self.over = node, [], threading.Event()
        self.cgroup, self.run_directory = _accounted(node), f"/proc/{node.pid}/root/run"
        self.live = sum(held_mb(pid)[1] for pid in node.cgroup.pids())
        self.start()

    def run(self):
        while not self.over.wait(EVERY_S):
            self.samples.append((time.time(), self.now_mb(), self.rehearsed_mb()))

    def now_mb(self):
        stat = dict(line.split() for line in (self.cgroup / "memory.stat").read_text().splitlines())
        names = ("anon", "shmem") if "anon" in stat else ("total_rss", "total_shmem")
        return sum(int(stat[name]) for name in names) / MB

    def rehearsed_mb(self):
        """Return what each process of the rehearsal holds, and the files in /run."""
        found = {}
        for path in self.node.cgroup.directories[0].glob(f"**/{SLICE}/**/cgroup.procs"):
            with contextlib.suppress(OSError):  # it ended meanwhile
                for name, held in map(held_mb, path.read_text().split()):
                    found[name] = found.get(name, 0) + held
        for path in (self.run_directory, f"{self.run_directory}/kubernetes-rehearsal/data"):
            with contextlib.suppress(OSError):
                room = os.statvfs(path)
                found[path.partition("/root")[2]] = (room.f_blocks - room.f_bfree) * room.f_frsize / MB
        return found

    def end(self, begin, end):
        """Return by how much it grew between two moments, at most, and who held how much then."""
        self.over.set()
        self.join()
        before = [total for moment, total, _ in self.samples if moment < begin][-1]
        _, most, parts = max((sample for sample in self.samples if begin <= sample[0] <= end), key=lambda sample: sample[1])
        return {"live_mb": round(self.live), "grew_mb": round(most - before), "of_it": {k: round(v) for k, v in parts.items()}}


def held_mb(pid):
    """Return the name of a process, and what it holds of memory beside files."""
    try:
        status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
        return status["Name"].strip(), int(status["RssAnon"].split()[0]) * 1024 / MB
    except (OSError, KeyError):
        return "", 0  # it ended meanwhile


def _accounted(node):
    """Return the cgroup by which the kernel accounts for the memory of a node."""
    (path,) = [path for path in node.cgroup.directories if (path / "memory.stat").exists()][:1] or [ROOT / "memory" / node.unit]
    if not path.exists():  # cgroup v1, where a controller of the lab has no accounting: from now on it has
        path.mkdir()
    if path.parent == ROOT / "memory":
        while missing := node.cgroup.pids() - set(map(int, (path / "cgroup.procs").read_text().split())):
            for pid in missing:
                try:
                    (path / "cgroup.procs").write_text(str(pid))
                except ProcessLookupError:
                    continue
    return path


def rollout(lab, number):
    """Change a flag of the API servers; return what it took."""
    lab.pillar(json.dumps(declared(number)))
    load, watches = round(os.getloadavg()[0], 1), {node.name: Memory(node) for node in lab.nodes}
    time.sleep(4 * EVERY_S)
    done = lab.salt_run("k8s_rollout.deploy", check=False)
    if done.returncode:
        raise LabError(f"The rollout failed: {done.stdout[-3000:]}{done.stderr[-1000:]}")
    record = json.loads((lab.master.root / RECORD).read_text())
    nodes, begun = {}, datetime.datetime.fromisoformat(record["started"].replace("Z", "+00:00")).timestamp()
    for name, watch in watches.items():
        told = [one["after_s"] for one in record["progress"] if one["node"] == name and one["step"] == "rehearsal"]
        nodes[name] = {"rehearsal_s": round(told[-1] - told[0], 1), **watch.end(begun + told[0], begun + told[-1] + 1)}
    return {"load": load, "rollout_s": record["seconds"], "nodes": nodes}


def declared(number):
    """Return the pillar of the N-th rollout."""
    etcd = {"settings": {"quota-backend-bytes": QUOTA}}
    return {"kubernetes_controller": {"etcd": etcd, "apiserver": {"settings": {"audit-log-maxage": 40 + number}}}}


def show(rows):
    """Print the table of tests/bench/README.md."""
    print(
        "| data | load | rollout | rehearsal | its memory | beyond the first row | of the data |\n|---|---|---|---|---|---|---|"
    )
    for row in rows:
        slowest = max(node["rehearsal_s"] for node in row["nodes"].values())
        grew, first = (max(node["grew_mb"] for node in one["nodes"].values()) for one in (row, rows[0]))
        more, data = grew - first, row["data_mb"] - rows[0]["data_mb"]
        share = f"{more} MB | {more / data:.2f}" if data else "– | –"
        print(f"| {row['data_mb']} MB | {row['load']} | {row['rollout_s']:.0f} s | {slowest} s | {grew} MB | {share} |")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--name", default="lab", help="the lab, default lab; it must be up")
    parser.add_argument(
        "--mb", type=int, nargs="+", default=[5, 500, 2000], help="sizes of the data, growing; default 5 500 2000"
    )
    parser.add_argument("--json", metavar="FILE", type=Path, help="write the results there too")
    arguments = parser.parse_args()
    lab, rows = Lab(arguments.name), []
    if not lab.nodes:
        raise LabError(f"There is no lab {lab.name}; `./lab/lab --name {lab.name} up` makes it.")
    if str(QUOTA) not in (lab.master.root / OVERLAY).read_text():
        lab.pillar(json.dumps(declared(0)))
        lab.salt_run("k8s_rollout.deploy")
    for number, wanted in enumerate(arguments.mb, 1):
        say(f"filling etcd up to {wanted} MB")
        fill(lab, wanted)
        size = data_mb(lab)
        say(f"rollout with {size} MB")
        rows.append({"data_mb": size, **rollout(lab, int(time.time()) % 10000 + number)})
        print(json.dumps(rows[-1]), flush=True)
        if arguments.json:
            arguments.json.write_text(json.dumps(rows, indent=1) + "\n")
    show(rows)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except LabError as exc:
        sys.exit(f"Error: {exc}")
