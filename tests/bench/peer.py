#!/usr/bin/env -S tests/run --python
"""
Measure the working tree against kubeadm on the same machines, and its idle commands against one Salt job.

Creates its own lab and removes it. The exit status is 1 if a command did not do the work that it was timed for.
A missed target does not change it. See tests/bench/README.md.
"""

import argparse
import contextlib
import json
import os
import secrets
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import speed
import yaml
from kclab import master, packages, worker
from kclab.lab import Lab
from kclab.node import Node
from kclab.shell import LabError, say

from tests.support.nodes import kubeadm

Sample = dict[str, Any]
CONFIG, FLAG, VALUE = "/root/kubeadm.yaml", "audit-log-maxage", "100"
# The bracket keeps pgrep from finding this shell. An API server that stops is still ready, so it must be gone.
READY = """\
until [ "$(pgrep -c '^kube-apiserver')" = 1 ] && pgrep -f '[k]ube-apiserver .*{flag}' >/dev/null &&
  curl -ksf -m 2 -o /dev/null https://{address}:6443/readyz; do sleep 0.2; done
"""


class Line(NamedTuple):
    """Describes a line of the table: the formula's ``work`` against the samples of a peer."""

    title: str
    work: str
    peer: str
    peers_work: str
    target: float


TABLE = (
    Line("three new controllers", "rollout", "kubeadm", "rollout", 1 / 2),
    Line("one flag of the API servers", "flag", "kubeadm", "flag", 1 / 3),
    Line("deploy, nothing to do", "deploy", "floor", "nop", 1.5),
    Line("plan, nothing to do", "plan", "floor", "nop", 1.5),
    Line("status", "status", "floor", "nop", 1.5),
)


class Kubeadm:
    """Builds a control plane with kubeadm, and changes one of its flags. ``samples`` has the measurements by work."""

    def __init__(self, lab: Lab, samples: dict[str, list[Sample]]) -> None:
        self.lab, self.samples = lab, samples

    def measure(self) -> None:
        packages.offer(self.lab, worker.PACKAGES)
        with tempfile.TemporaryDirectory() as directory:
            kubeadm.furnish(self.lab.nodes, Path(directory), master.RELEASE)
        first, *others = self.lab.nodes
        key = secrets.token_hex(32)
        self.configure(first, certificateKey=key)
        with self.timed("rollout"):
            first.exec(["kubeadm", "init", f"--config={CONFIG}", "--upload-certs", "--skip-phases=addon", kubeadm.ANYWAY])
            for node in others:
                kubeadm.join(node, "--control-plane", f"--certificate-key={key}", f"--apiserver-advertise-address={node.address}")
            for node in self.lab.nodes:
                self.wait(node)
        for node in self.lab.nodes:
            self.configure(node, {"name": FLAG, "value": VALUE})
        with self.timed("flag"):
            for node in self.lab.nodes:
                node.exec(["kubeadm", "init", "phase", "control-plane", "apiserver", f"--config={CONFIG}"])
                self.wait(node, f"--{FLAG}={VALUE}")

    def configure(self, node: Node, *flags: dict[str, str], **settings: str) -> None:
        """Write a node's configuration of kubeadm, with more ``flags`` of the API server and more ``settings`` of init."""
        cluster, kubelet = yaml.safe_load_all(kubeadm.CONFIG)
        cluster |= {"kubernetesVersion": f"v{master.RELEASE}", "controlPlaneEndpoint": f"{self.lab.nodes[0].address}:6443"}
        cluster["apiServer"]["extraArgs"] += flags
        init = {"apiVersion": cluster["apiVersion"], "kind": "InitConfiguration", **settings}
        node.write(
            CONFIG, yaml.safe_dump_all([init | {"localAPIEndpoint": {"advertiseAddress": node.address}}, cluster, kubelet])
        )

    def wait(self, node: Node, flag: str = "") -> None:
        node.exec(["sh", "-c", READY.format(flag=flag, address=node.address)], timeout=speed.TIMEOUT_S)

    @contextlib.contextmanager
    def timed(self, work: str) -> Iterator[None]:
        load, start = round(os.getloadavg()[0], 1), speed.clocks(self.lab)
        yield
        sample = {"load": load} | {name: round(value - start[name], 2) for name, value in speed.clocks(self.lab).items()}
        self.samples[work] = [sample]
        say(f"kubeadm {work}: {sample['seconds']:.1f} s, load {load}")


def format_table(samples: dict[str, dict[str, list[Sample]]]) -> str:
    """Return the medians of each line that both sides have finished, with their ratios."""

    def median(found: list[Sample], *fields: str) -> float:
        return float(statistics.median(sum(sample[field] for field in fields) for sample in found))

    lines = [["work", "peer", "formula", "ratio", "target", "ratio of processor time"]]
    for line in TABLE:
        ours, theirs = samples["tree"].get(line.work), samples[line.peer].get(line.peers_work)
        if ours and theirs:
            seconds, reference = median(ours, "seconds"), median(theirs, "seconds")
            busy = median(ours, "nodes_cpu_s", "master_cpu_s"), median(theirs, "nodes_cpu_s", "master_cpu_s")
            name = "one Salt job" if line.peer == "floor" else line.peer
            ratios = [f"{seconds / reference:.2f}", f"{line.target:.2f}", f"{busy[0] / busy[1]:.2f}" if busy[1] else "-"]
            lines.append([line.title, f"{reference:.1f} s ({name})", f"{seconds:.1f} s", *ratios])
    return str(speed.align(lines))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--noop-runs", type=speed.positive, default=5, help="repetitions of the idle commands (default: 5)")
    parser.add_argument("--name", default=os.environ.get("KC_LAB", "peer"), help="of the new lab (default: $KC_LAB or peer)")
    parser.add_argument("--json", metavar="FILE", type=Path, help="write all samples there")
    parser.set_defaults(rows=("rollout", "noop", "flag"), runs=1)
    options = parser.parse_args()
    lab = Lab(options.name)
    if lab.record:
        raise LabError(f"Lab {lab.name} exists already. Choose another --name.")
    bench, started = speed.Bench(lab, options), time.monotonic()
    bench.samples["kubeadm"] = {}
    try:
        bench.boot(speed.SMALL, kubelets=True)
        with bench.keep_going("tree"):
            bench.measure_formula("tree")
        with bench.keep_going("kubeadm"):
            bench.reset()
            Kubeadm(lab, bench.samples["kubeadm"]).measure()
    finally:  # also after Ctrl-C
        lab.down()
        if options.json:
            results = {"processors": os.cpu_count(), "errors": bench.errors, "samples": bench.samples}
            options.json.write_text(json.dumps(results, indent=1) + "\n")
        profiles = [speed.format_profile(work, samples) for work, samples in bench.samples["tree"].items() if samples]
        print(*profiles, format_table(bench.samples), *(f"Error: {error}" for error in bench.errors), sep="\n\n")
        say(f"took {(time.monotonic() - started) / 60:.1f} min")
    return 1 if bench.errors else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except LabError as exc:
        sys.exit(f"Error: {exc}")
