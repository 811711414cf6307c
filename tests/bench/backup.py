#!/usr/bin/env -S tests/run --python
"""
Measure backups side by side with etcdctl, and restores with a release and with the runbook's manual restore.

See tests/bench/README.md.
"""

import argparse
import base64
import concurrent.futures
import contextlib
import functools
import json
import os
import re
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import NamedTuple

from kclab import master, network, tasks
from kclab.lab import Lab
from kclab.shell import LabError, last_lines, say

from tests.bench import backup_data, size, speed
from tests.bench.size import data_mb
from tests.support import ROOT

SECRET_BYTES, SECRETS_AT_ONCE = 900_000, 10
IDENTITY, TOOLS = tasks.IDENTITY, "/root/floor"
# Three API servers that cache all Secrets would leave the one machine of the lab no memory for files.
UNCACHED = {"apiserver": {"settings": {"watch-cache-sizes": "secrets#0"}}}
SCANS = "etcd_mvcc_hash_rev_duration_seconds_count"


class Case(NamedTuple):
    data: str  # a kind of backup_data
    delay_ms: int  # each way, between the master and the controller


CASES = {"typical": Case("typical", 0), "random": Case("random", 0), "far": Case("random", 75)}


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
    """Return what Salt's processes on a node hold, beside files. What a forked job shares with its parent counts once."""
    total = 0
    for pid in node.cgroup.pids():
        with contextlib.suppress(OSError, TypeError):  # it ended meanwhile
            if re.search("salt|^python|^age", Path(f"/proc/{pid}/comm").read_text()):
                total += int(re.search(r"^Pss_Anon: +(\d+)", Path(f"/proc/{pid}/smaps_rollup").read_text(), re.M)[1])
    return total * 1024 / size.MB


def timed(lab, *words):
    """Run a command of the formula. Returns its record and its seconds."""
    began = time.monotonic()
    process = lab.salt_run(f"k8s_rollout.{words[0]}", *words[1:], "--out=json", check=False, timeout=speed.TIMEOUT_S)
    seconds = time.monotonic() - began
    if process.returncode:
        raise LabError(f"{words[0]} failed: {last_lines(process.stderr, 15)}")
    for line in re.findall(r"^.*MiB/s$", process.stderr, re.M)[-1:]:
        print(line)
    return json.loads(process.stdout), seconds


def peaks_mb(lab, *words):
    """
    Run a command of the formula, and return the most memory on the master and on a controller.

    The sampling takes CPU from the command, so this run is not timed. The memory of a rehearsal, which reports the first progress
    of a preview, does not count.
    """
    began = time.monotonic()
    with Peak(lambda: (salt_memory_mb(lab.master), max(map(salt_memory_mb, lab.nodes)))) as memory:
        record, seconds = timed(lab, *words)
    after_s = record["seconds"] - record["progress"][0]["after_s"] if words[0] == "restore" else 0
    values = [value for moment, value in memory.samples if moment - began <= seconds - after_s]
    return [max(value[index] for value in values) for index in (0, 1)]


def set_up(lab, declared):
    """Deploy a cluster whose backups are encrypted to the master's identity, and give the master etcdctl."""
    recipient = lab.master.exec(["age-keygen", "-y", IDENTITY]).stdout.strip()  # which a release before 2.0 must be told
    lab.pillar(json.dumps({"kubernetes_controller": {**declared, "backups": {"recipients": [recipient], "keep": 1}}}))
    timed(lab, "deploy")
    archive = f"/srv/mirror/etcd/v{master.ETCD_RELEASE}/*.tar.gz"
    lab.master.exec(["sh", "-ec", f"mkdir -p {TOOLS}; tar -xf {archive} -C {TOOLS} --strip-components=1"])
    for name in backup_data.CREDENTIALS:
        lab.master.write(f"{TOOLS}/{name}", lab.nodes[0].exec(["cat", f"/var/lib/kubernetes-etcd/live/{name}"]).stdout, 0o600)


def fill(lab, size_mb):
    def secret():
        data = {"random": base64.b64encode(os.urandom(SECRET_BYTES)).decode()}
        return {"apiVersion": "v1", "kind": "Secret", "metadata": {"generateName": "random-"}, "data": data}

    while data_mb(lab) < size_mb:
        for _ in range(SECRETS_AT_ONCE):
            lab.kubectl("create", "--raw=/api/v1/namespaces/default/secrets", "-f", "-", input=json.dumps(secret()))


def etcdctl(lab, node, *words):
    access = [f"--cacert={TOOLS}/etcd-ca.crt", f"--cert={TOOLS}/peer.crt", f"--key={TOOLS}/peer.key"]
    return lab.master.exec([f"{TOOLS}/etcdctl", f"--endpoints={node.address}:2379", *access, *words]).stdout


def floor_s(lab):
    """Return the median seconds of ``etcdctl snapshot save`` on the master."""
    samples = []
    for node in lab.nodes:
        began = time.monotonic()
        etcdctl(lab, node, "snapshot", "save", f"{TOOLS}/db")
        samples.append(time.monotonic() - began)
        lab.master.exec(["rm", f"{TOOLS}/db"])
    return statistics.median(samples)


def scans(lab):
    """Return how often the members have read all their data for a hash, which pauses their writes."""
    script = f"curl -s --cacert {TOOLS}/etcd-ca.crt --cert {TOOLS}/peer.crt --key {TOOLS}/peer.key https://$1:2379/metrics"
    texts = [lab.master.exec(["sh", "-c", script, "sh", node.address]).stdout for node in lab.nodes]
    return sum(int(re.search(rf"^{SCANS} (\d+)", text, re.M)[1]) for text in texts)


def compact(lab):
    """Compact twice as API servers do, so that the members have hashes to compare, as after a quarter of an hour."""

    def put(value):
        return json.loads(etcdctl(lab, lab.nodes[0], "put", "compact_rev_key", str(value), "-w", "json"))["header"]["revision"]

    revision = put(0)
    for _ in range(2):
        former, revision = revision, put(revision)
        etcdctl(lab, lab.nodes[0], "compaction", "--physical", "--command-timeout=5m", str(former))


def medians(samples):
    return {name: statistics.median(row[name] for row in samples) for name in samples[0]}


def sample_backup(lab):
    os.sync()
    floor = floor_s(lab)
    record, seconds = timed(lab, "backup")
    return {"floor_s": floor, "backup_s": seconds, "file_mb": (lab.master.root / record["backup"][1:]).stat().st_size / size.MB}


def measure_case(lab, delay_ms, runs):
    with lab.master.delayed(delay_ms) if delay_ms else contextlib.nullcontext():
        master_mb, controller_mb = peaks_mb(lab, "backup")
        row = medians([sample_backup(lab) for _ in range(runs)])
    row |= {"mb": data_mb(lab), "master_mb": master_mb, "controller_mb": controller_mb, "load": os.getloadavg()[0]}
    say(json.dumps({name: round(value, 1) for name, value in row.items()}))
    return row


def describe(name, row, empty):
    """Return a case's line of the table. The times are there as a whole, and as what the data add to an empty cluster's."""
    more = {key: row[key] - empty[key] for key in row}
    cells = [name, f"{more['mb']} MB", f"{row['file_mb']:.0f} MB"]
    for times in (more, row):
        cells += [f"{times['floor_s']:.1f} s", f"{times['backup_s']:.1f} s ({times['backup_s'] / times['floor_s']:.1f} x)"]
    return f"| {' | '.join(cells)} | {more['master_mb']:.0f} MB, {more['controller_mb']:.0f} MB |"


def cases(bench):
    """Measure backups of one controller. Cases with the same data share them."""
    lab, options = bench.lab, bench.options
    chosen = {name: case for name, case in CASES.items() if name in options.cases}
    bench.boot(1)
    set_up(lab, {})
    empty = {delay_ms: measure_case(lab, delay_ms, options.runs) for delay_ms in {case.delay_ms for case in chosen.values()}}
    store = backup_data.Store(lab, lab.master.root / TOOLS[1:], functools.partial(etcdctl, lab, lab.nodes[0]))
    lines = []
    for name, case in chosen.items():
        for size_mb in options.mb:
            say(f"{name}, with {size_mb} MB")
            store.hold(case.data, size_mb)
            lines.append(describe(name, measure_case(lab, case.delay_ms, options.runs), empty[case.delay_ms]))
            say(lines[-1])
    print("\n| Case | Data | File | etcdctl | Backup | etcdctl, whole | Backup, whole | More memory: master, controller |")
    print("\n".join(["|---" * 8 + "|", *lines]))


def sample(lab):
    """A delivery lasts from opening the file until the snapshot is verified, and its rehearsal begins."""
    os.sync()
    row = {"floor_s": floor_s(lab), "scans": -scans(lab)}
    record, row["backup_s"] = timed(lab, "backup")
    row["scans"] += scans(lab)
    preview, row["preview_s"] = timed(lab, "restore", record["backup"], f"identity={IDENTITY}")
    opening, trial = preview["steps"][0], preview["steps"][-1]
    row["delivery_s"] = opening["seconds"] + preview["progress"][0]["after_s"] - trial["after_s"]
    say(json.dumps({name: round(value, 1) for name, value in row.items()}))
    return row, record["backup"], re.search(r"confirm=\w+", preview["summary"])[0]


def measure(bench, contender):
    """Return the medians of a contender's samples, and its memory."""
    lab = bench.lab
    say(f"measuring the {contender} with {data_mb(lab)} MB")
    bench.install(contender)
    backup = timed(lab, "backup")[0]["backup"]  # which syncs the code
    master_mb, controller_mb = map(max, peaks_mb(lab, "restore", backup, f"identity={IDENTITY}"), peaks_mb(lab, "backup"))
    row = medians([sample(lab)[0] for _ in range(bench.options.runs)])
    return row | {"mb": data_mb(lab), "master_mb": master_mb, "controller_mb": controller_mb}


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
        timed(lab, "restore", backup, confirm)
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
        timed(lab, "deploy")
    return results


def show(results):
    """Print what the data add to each contender's first row, except for the preview, whose whole time counts."""
    print("\n| Code | Data | etcdctl | Backup | Delivery | Preview | More memory: master, controller | Scans |")
    print("|---" * 8 + "|")
    for contender, (base, *rows) in results.items():
        for row in rows:
            more = {name: row[name] - base[name] for name in row}
            cells = [contender, f"{more['mb']} MB", f"{more['floor_s']:.1f} s"]
            cells += [f"{more[name]:.1f} s ({more[name] / more['floor_s']:.1f} x)" for name in ("backup_s", "delivery_s")]
            cells += [f"{row['preview_s']:.0f} s", f"{more['master_mb']:.0f} MB, {more['controller_mb']:.0f} MB"]
            print(f"| {' | '.join(cells)} | {row['scans']:.0f} |")
    for contender, (base, *_) in results.items():
        times = ", ".join(f"{name} {base[f'{name}_s']:.1f} s" for name in ("backup", "delivery", "preview"))
        print(f"The {contender} without these data: {times}")
    if "release" in results:
        print(f"The preview takes {results['tree'][-1]['preview_s'] / results['release'][-1]['preview_s']:.2f} x the release's")


def compare(bench):
    """Build a cluster with the older contender, and measure each on it as its data grow."""
    lab, options = bench.lab, bench.options
    results = {contender: [] for contender in (["release", "tree"] if options.release else ["tree"])}
    bench.boot(speed.SMALL)
    bench.install(next(iter(results)))
    set_up(lab, UNCACHED)
    timed(lab, "backup")  # which makes the signing key
    empty_mb = data_mb(lab)
    for size_mb in [0, *options.mb]:
        say(f"filling etcd with {size_mb} MB of Secrets")
        fill(lab, empty_mb + size_mb)
        compact(lab)
        for contender, rows in results.items():
            rows.append(measure(bench, contender))
    show(results)


def restore(bench):
    """Restore an almost empty cluster by the command and by hand."""
    bench.boot(speed.SMALL)
    set_up(bench.lab, UNCACHED)
    row, backup, confirm = sample(bench.lab)
    by_command, by_hand = compare_outages(bench.lab, backup, confirm).values()
    print(f"Preview: {row['preview_s']:.1f} s")
    print(f"API unavailable: {by_command:.1f} s by the command, {by_hand:.1f} s by hand ({by_command / by_hand:.2f} x)")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--name", default="backup", help="of the lab that this creates and removes (default: backup)")
    parser.add_argument("--cases", choices=CASES, nargs="+", default=[*CASES], help="of backups (default: all)")
    parser.add_argument("--mb", type=int, nargs="+", default=[1000], help="sizes of the data, growing (default: 1000)")
    parser.add_argument("--runs", type=int, default=3, help="of each measurement (default: 3)")
    instead = parser.add_mutually_exclusive_group()
    instead.add_argument("--preview", action="store_true", help="measure three controllers and the preview of a restore instead")
    instead.add_argument("--outage", action="store_true", help="measure the outage of a restore instead")
    parser.add_argument("--release", metavar="COMMIT", help="with --preview: measure this release, too")
    options = parser.parse_args()
    if options.release and not options.preview:
        parser.error("--release needs --preview")
    lab = Lab(options.name)
    if lab.record:
        raise LabError(f"Lab {lab.name} exists already. Take it down first.")
    try:
        (restore if options.outage else compare if options.preview else cases)(speed.Bench(lab, options))
    finally:
        lab.down()


if __name__ == "__main__":
    try:
        main()
    except LabError as exc:
        sys.exit(f"Error: {exc}")
