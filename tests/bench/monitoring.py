#!/usr/bin/env -S tests/run --python
"""
Measure the slowest write of a large etcd, with and without the monitoring recipe of docs/monitoring.md.

The lab must be up and new (``./lab/lab --name LAB up``). It keeps the data that are written here. See tests/bench/README.md.
"""

import argparse
import base64
import concurrent.futures
import http.client
import itertools
import json
import os
import re
import ssl
import statistics
import sys
import threading
import time
from typing import Any

import yaml
from kclab import network
from kclab.lab import Lab
from kclab.node import Node
from kclab.shell import LabError, say

from tests.support import ROOT

MB, VALUE_BYTES, BATCH = 10**6, 3500, 128  # etcd takes no more operations in a transaction
SECRET_EVERY = 20  # batches
PAUSE_S, JOB_TIMEOUT_S = 0.02, 180
COUNTERS = ("etcd_mvcc_hash_rev_duration_seconds_count", "etcd_network_client_grpc_sent_bytes_total")


class Member:
    """One connection to the JSON gateway of a node's member."""

    def __init__(self, node: Node) -> None:
        live = node.root / "var/lib/kubernetes-etcd/live"
        context = ssl.create_default_context(cafile=live / "etcd-ca.crt")
        context.load_cert_chain(live / "peer.crt", live / "peer.key")
        self.connection = http.client.HTTPSConnection(node.address, 2379, context=context, timeout=120)

    def request(self, path: str, body: dict[str, Any] | None = None) -> str:
        self.connection.request("GET" if body is None else "POST", path, None if body is None else json.dumps(body))
        response = self.connection.getresponse()
        text = response.read().decode()
        if response.status != 200:
            raise LabError(f"{path}: {response.status} {text[:300]}")
        return text

    def put(self, key: str, value: str) -> int:
        return int(json.loads(self.request("/v3/kv/put", pair(key, value)))["header"]["revision"])

    def size_mb(self) -> int:
        return round(int(json.loads(self.request("/v3/maintenance/status", {}))["dbSizeInUse"]) / MB)


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def pair(key: str, value: str) -> dict[str, str]:
    return {"key": encoded(key), "value": encoded(value)}


def fill(lab: Lab, size_mb: int) -> None:
    """Most keys are outside Kubernetes' prefix: three API servers that cache them all would be the load, not the monitoring."""
    payload, prefix, batches = encoded("x" * (VALUE_BYTES * 3 // 4)), f"bench-{time.time():.0f}", itertools.count()

    def entry(batch: int, number: int) -> dict[str, str]:
        name = f"{prefix}-{batch}-{number}"
        if batch % SECRET_EVERY:
            return pair(f"/bench/{name}", payload)
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": "default"}}
        return pair(f"/registry/secrets/default/{name}", json.dumps(secret | {"data": {"text": payload}}))

    def write(node: Node) -> None:
        member = Member(node)
        while member.size_mb() < size_mb:
            batch = next(batches)
            member.request("/v3/kv/txn", {"success": [{"requestPut": entry(batch, number)} for number in range(BATCH)]})

    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(write, lab.nodes))


def compact(member: Member) -> None:
    """Compact twice as API servers do, so that the members have hashes to compare, as after a quarter of an hour."""
    revision = member.put("compact_rev_key", "0")
    for _ in range(2):
        former, revision = revision, member.put("compact_rev_key", str(revision))
        member.request("/v3/kv/compaction", {"revision": former, "physical": True})


def declare_recipe(lab: Lab) -> tuple[str, str]:
    """Declare the job of the documentation, switched off. Returns its name, and the file that it writes."""
    pillar = yaml.safe_load(re.findall(r"```yaml\n(schedule:.*?)```", (ROOT / "docs/monitoring.md").read_text(), re.S)[0])
    name, job = next((name, job) for name, job in pillar["schedule"].items() if job["function"] == "k8s_health.metrics")
    lab.pillar(json.dumps({"schedule": {name: job | {"enabled": False}}}))
    for node in lab.nodes:
        node.exec(["mkdir", "-p", os.path.dirname(job["args"][0])])
    lab.salt("controller-*", "saltutil.refresh_pillar", "wait=True")
    return name, job["args"][0]


def run_recipe(lab: Lab, name: str, path: str) -> None:
    """Let each minion's scheduler start the job now, and wait for the metrics."""
    files, deadline = [node.root / path.lstrip("/") for node in lab.nodes], time.monotonic() + JOB_TIMEOUT_S
    for file in files:
        file.unlink(missing_ok=True)
    lab.salt("controller-*", "schedule.run_job", name, "force=True")
    while not all(file.exists() for file in files):
        if time.monotonic() > deadline:
            raise LabError(f"No metrics were written within {JOB_TIMEOUT_S} s.")
        time.sleep(0.2)
    if failures := [
        line for file in files for line in re.findall(r"^kubernetes_controller_healthy.* 0$", file.read_text(), re.M)
    ]:
        say(f"failed checks: {', '.join(failures)}")


def write_until(node: Node, ended: threading.Event) -> list[float]:
    """Return the duration of each write, in milliseconds."""
    os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), -20)  # the client's own wait for a core is not etcd's
    member, durations = Member(node), []
    member.size_mb()  # the handshake
    while not ended.wait(PAUSE_S):
        began = time.monotonic()
        member.put(f"/bench/probe/{node.name}", "x")
        durations.append(1000 * (time.monotonic() - began))
    return durations


def counters(lab: Lab) -> list[float]:
    """Return how often the members have scanned their data for a hash, and the bytes that they have sent to clients."""
    text = "".join(Member(node).request("/metrics") for node in lab.nodes)
    return [sum(map(float, re.findall(rf"^{name} (\S+)$", text, re.M))) for name in COUNTERS]


def window(lab: Lab, seconds: float, recipe: tuple[str, str] | None) -> dict[str, Any]:
    before, ended, began = counters(lab), threading.Event(), time.monotonic()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        writers = [pool.submit(write_until, node, ended) for node in lab.nodes]
        try:
            if recipe:
                run_recipe(lab, *recipe)
            time.sleep(max(began + seconds - time.monotonic(), 0))
        finally:
            ended.set()
        durations = [duration for writer in writers for duration in writer.result()]
    elapsed_s = time.monotonic() - began
    scans, sent = (after - earlier for after, earlier in zip(counters(lab), before, strict=True))
    row = {
        "monitoring": bool(recipe),
        "seconds": round(elapsed_s, 1),
        "load": round(os.getloadavg()[0], 1),
        "writes": len(durations),
        "median_ms": round(statistics.median(durations), 1),
        "slowest_ms": round(max(durations), 1),
        "scans": round(scans),
        "sent_mb": round(sent / MB, 1),
    }
    print(json.dumps(row), flush=True)
    return row


def show(rows: list[dict[str, Any]]) -> None:
    print("| monitoring | slowest write | median of the windows' slowest | hash scans | sent by etcd |\n|---|---|---|---|---|")
    figures = {}
    for monitoring, label in ((False, "without"), (True, "with")):
        windows = [row for row in rows if row["monitoring"] is monitoring]
        slowest = [row["slowest_ms"] for row in windows]
        figures[label] = worst, usual = max(slowest), statistics.median(slowest)
        scans, sent_mb = (sum(row[key] for row in windows) for key in ("scans", "sent_mb"))
        print(f"| {label} | {worst:.0f} ms | {usual:.0f} ms | {scans} | {sent_mb:.0f} MB |")
    worst, usual = (monitored / alone for monitored, alone in zip(figures["with"], figures["without"], strict=True))
    print(f"| ratio (target: 2) | {worst:.1f} | {usual:.1f} | | |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--name", default="lab", help="the lab, default lab; it must be up")
    parser.add_argument("--mb", type=int, default=1000, help="size of the data, default 1000")
    parser.add_argument("--rounds", type=int, default=5, help="pairs of windows, default 5")
    parser.add_argument("--seconds", type=float, default=15, help="least length of a window, default 15")
    arguments = parser.parse_args()
    lab = Lab(arguments.name)
    if not lab.nodes:
        raise LabError(f"There is no lab {lab.name}; `./lab/lab --name {lab.name} up` makes it.")
    if not os.path.samefile(netns := network.NETNS / lab.netns, "/proc/self/ns/net"):
        os.execvp("nsenter", ["nsenter", f"--net={netns}", sys.executable, *sys.argv])
    say(f"filling etcd up to {arguments.mb} MB")
    fill(lab, arguments.mb)
    compact(Member(lab.nodes[0]))
    recipe = declare_recipe(lab)
    os.sync()
    run_recipe(lab, *recipe)  # the first run compiles Python files
    say(f"measuring with {Member(lab.nodes[0]).size_mb()} MB")
    rows = []
    for _ in range(arguments.rounds):
        rows.append(window(lab, arguments.seconds, recipe))
        rows.append(window(lab, rows[-1]["seconds"], None))
    lab.pillar(None)
    show(rows)


if __name__ == "__main__":
    try:
        main()
    except LabError as exc:
        sys.exit(f"Error: {exc}")
