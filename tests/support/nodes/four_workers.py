"""
This module sets up one controller and four workers with a Service, and watches what a roll does to them.

Four is the least for a wave of two: the canary goes alone, and its pods stay away, so a fourth node has to keep a replica.
"""

import contextlib
import json
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from kclab import worker

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes import webhook
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED, variant

WORKERS = ["worker-1", "worker-2", "worker-3", "worker-4"]
LIMITS = {"worker": {"drain_timeout_s": 60}}


def declare(bare):
    """Return the cluster with its pillar. It has no spare controller."""
    return variant(bare, UNREHEARSED, NO_SHUTDOWN_DELAY, LIMITS, controllers=1)


def deploy(bare):
    """Return the running cluster. Each worker has one pod of the Service at ``cluster.service``, whose budget keeps one pod."""
    lab = bare.lab
    lab.boot_with_mirror(workers=len(WORKERS))
    worker.declare(lab, coredns=False)  # where its pods land would decide the waves
    cluster = declare(bare)
    for spare in lab.nodes[1:]:
        spare.kill()
    assert cluster.orchestrate(sls=["k8s_rollout.deploy"]).returncode == 0
    cluster.service = webhook.serve(cluster.kubectl, replicas=len(WORKERS))[0]
    return cluster


class Outcome(NamedTuple):
    """Holds what a command has printed, in one line, and its record."""

    text: str
    record: dict

    @property
    def waves(self):
        return [wave["nodes"] for wave in self.record.get("waves", ())]

    def printed(self, prefix):
        """Return the argument that the command has suggested, without the full stop of its sentence."""
        return re.search(rf"{prefix}\S+", self.text)[0].removesuffix(".")

    @property
    def next(self):
        return re.search(r"Next: (.*)", self.record["failures"][-1]["said"])[1]


def run(cluster, command, status=0):
    """Run a line of the shell on the master, as an operator would paste it. Return what it has printed."""
    began = time.monotonic()
    process = cluster.lab.master.exec(["bash", "-c", f"{command} 2>&1"], check=False, timeout=COMMAND_TIMEOUT_S)
    print(f"$ {command}\n{process.stdout}exit status {process.returncode} after {time.monotonic() - began:.0f} s\n", flush=True)
    assert process.returncode == status, process.stdout[-3000:]
    return process.stdout


def record(cluster, command, status=0):
    """Return the JSON that a command of ``k8s_rollout`` prints."""
    process = cluster.lab.master.exec(["bash", "-c", f"{command} --out=json"], check=False, timeout=COMMAND_TIMEOUT_S)
    assert process.returncode == status, process.stderr[-3000:]
    return json.loads(process.stdout)


def roll(cluster, command, status=0):
    """Run a command of ``k8s_rollout``, and return its outcome."""
    text = " ".join(run(cluster, command, status).split())
    path = re.findall(r"/var/log/kubernetes_controller/\S+\.json", text)[-1]
    return Outcome(text, json.loads((cluster.lab.master.root / path[1:]).read_text()))


def boot_ids(cluster):
    return {node.name: node.exec(["cat", "/proc/sys/kernel/random/boot_id"]).stdout for node in cluster.lab.workers}


def changed(before, after):
    return [name for name in before if before[name] != after[name]]


def cordoned(cluster):
    return cluster.kubectl("get", "nodes", "--field-selector=spec.unschedulable=true", "-o", "name").stdout.split()


@contextlib.contextmanager
def ready_counts(cluster, app):
    """Yield a list that afterwards has the number of an app's ready pods after each of their changes. A watch misses none."""
    fields = '{.metadata.uid} {.status.conditions[?(@.type=="Ready")].status} {.metadata.deletionTimestamp}{"\\n"}'
    query, counts = ["get", "pods", f"--selector=app={app}", "-o"], []
    ready = {*cluster.kubectl(*query, "jsonpath={.items[*].metadata.uid}").stdout.split()}
    command = cluster.lab.kubectl_command(*query, f"jsonpath={fields}", "--watch")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watch, ThreadPoolExecutor(1) as reader:
        try:
            first, rest = watch.stdout.readline(), reader.submit(watch.stdout.readlines)
            yield counts
            assert watch.poll() is None, "The watch has ended early."
        finally:
            watch.terminate()
        for uid, *state in map(str.split, [first, *rest.result()]):
            ready = ready | {uid} if state == ["True"] else ready - {uid}
            counts.append(len(ready))
