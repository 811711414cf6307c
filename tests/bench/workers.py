"""
The master's time and memory for a rollout with nothing to do, by the number of workers. Needs no lab.

Pillar validation, engine, transport, certificates and record are the real ones. Minions and Salt's event bus are simulated.
"""

import argparse
import collections
import json
import statistics
import sys
import tempfile
import time
import tracemalloc
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / directory) for directory in ("_utils", "tests/unit")]

import simulation  # noqa: E402

from k8s_core.master.engine import loop  # noqa: E402
from k8s_core.master.engine.reporter import Reporter  # noqa: E402
from k8s_core.master.minions import minion_keys  # noqa: E402
from k8s_core.master.minions.transport import Transport  # noqa: E402
from k8s_core.master.report import summary  # noqa: E402
from k8s_core.master.workflows import deploy  # noqa: E402
from k8s_core.model.request import Request, Workflow  # noqa: E402


def found(directory, count):
    names = [f"w{number}" for number in range(1, count + 1)]
    cluster = simulation.Cluster(directory, ["c1", "c2", "c3"], {"workers": {name: simulation.address(name) for name in names}})
    cluster.machines |= {name: simulation.Machine() for name in names}
    assert cluster.run("deploy").errors == []
    return cluster


def roll_out(cluster, responses):
    """Run a deploy, and return the functions of its jobs. The simulation computes each of the ``responses`` only once."""
    jobs, events = [], collections.deque()

    class Simulated(Transport):
        def _connect(self):
            self._client = SimpleNamespace(opts={"timeout": 5, "gather_job_timeout": 10}, destroy=lambda: None)

        def _publish(self, nodes, function, arguments, keywords):
            jid = str(len(jobs))
            jobs.append(function)
            if jid not in responses:
                returns = cluster.call(nodes, function, *arguments, **keywords)
                responses[jid] = {node: json.dumps({"id": node, "jid": jid, "return": value}) for node, value in returns.items()}
            events.extend((f"salt/job/{jid}/ret/{node}", data) for node, data in responses[jid].items())
            return jid

        def _next_event(self):
            tag, data = events.popleft()
            return tag, json.loads(data)

    declaration = SimpleNamespace(
        formula=simulation.FORMULA,
        opts={"id": "master", "cachedir": str(cluster.state)},
        record_dir=lambda name: str(cluster.state),
        declared=lambda *_: None,
        resolve=lambda _: cluster.declare() or cluster.config,
    )
    request = Request(Workflow.DEPLOY)
    reporter = Reporter("1", "rollout", request, lambda line: None, print)
    with mock.patch.object(loop, "Transport", Simulated), mock.patch.object(minion_keys, "_list", lambda _: cluster.salt_keys):
        loop.run(deploy.deploy, request, declaration, reporter)
    assert (text := summary.summary(reporter.record)).endswith("Nothing to do."), text
    return jobs


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--workers", type=int, nargs="+", default=[100, 1000])
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cases = {count: (found(Path(directory, f"pki-{count}"), count), {}) for count in options.workers}
        jobs, seconds = {count: roll_out(*case) for count, case in cases.items()}, collections.defaultdict(list)
        for _ in range(options.runs):
            for count, case in cases.items():
                began = time.process_time()
                roll_out(*case)
                seconds[count].append(time.process_time() - began)
        print("| workers | jobs | processor time | memory |\n|---|---|---|---|")
        first = None
        for count, case in cases.items():
            tracemalloc.start()
            roll_out(*case)
            figures = statistics.median(seconds[count]), tracemalloc.get_traced_memory()[1] / (1 << 20)
            tracemalloc.stop()
            first = first or figures
            cells = [
                f"{value:.1f} {unit} ({value / base:.1f}×)"
                for value, base, unit in zip(figures, first, ("s", "MiB"), strict=True)
            ]
            print(f"| {count:,} | {len(jobs[count])} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
