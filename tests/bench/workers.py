"""
The master's costs of a rollout with nothing to do, and of a whole change, by the number of workers. Needs no lab.

Pillar validation, engine, transport, certificates and record are the real ones. Minions and Salt's event bus are simulated.
"""

import argparse
import collections
import json
import re
import statistics
import tempfile
import time
import tracemalloc
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

from k8s_core.master.backup import transfer
from k8s_core.master.engine import loop
from k8s_core.master.engine.reporter import Reporter
from k8s_core.master.minions import minion_keys
from k8s_core.master.minions.transport import Transport
from k8s_core.master.report import summary
from k8s_core.master.workflows import deploy
from k8s_core.model.runs.request import Request, Workflow
from tests.support import calls
from tests.support.simulated import simulated_age, simulated_data, simulated_pillar, simulation


def bootstrap(directory, count):
    names = [f"w{number}" for number in range(1, count + 1)]
    cluster = simulation.Cluster(directory, ["c1", "c2", "c3"], {"workers": {name: simulation.address(name) for name in names}})
    cluster.machines |= {name: simulation.Machine() for name in names}
    cluster.responses["k8s_controller.health"] = {"serving": True, "certificates": {}}
    assert cluster.run("deploy").errors == []
    return cluster


def bytes_written():
    return int(re.search(r"wchar: (\d+)", Path("/proc/self/io").read_text())[1])


def roll_out(cluster, responses, ending="Nothing to do."):
    """
    Run a deploy, and return its jobs, processor time and bytes written, without the time of the simulation.

    The simulation computes each of the ``responses`` only once.
    """
    jobs, events, simulated_s = [], collections.deque(), []

    class Simulated(Transport):
        machines = cluster.machines  # where the simulated transfer leaves the keys of backups

        def _connect(self):
            self._client = SimpleNamespace(opts={"timeout": 5, "gather_job_timeout": 10}, destroy=lambda: None)

        def _publish(self, nodes, function, arguments, keywords):
            jid, cluster.view = str(len(jobs)), self.view
            jobs.append(calls.opened(function, arguments, keywords)[0])
            if jid not in responses:
                began = time.process_time()
                returns = cluster.call(nodes, function, *arguments, **keywords)
                responses[jid] = {node: json.dumps({"id": node, "jid": jid, "return": value}) for node, value in returns.items()}
                simulated_s.append(time.process_time() - began)
            events.extend((f"salt/job/{jid}/ret/{node}", data) for node, data in responses[jid].items())
            return jid

        def _next_event(self):
            tag, data = events.popleft()
            return tag, json.loads(data)

    declaration, request = simulated_pillar.Pillar(cluster), Request(Workflow.DEPLOY)
    reporter = Reporter("1", "rollout", request, lambda line: None, print)
    began, written = time.process_time(), bytes_written()
    with (
        mock.patch.object(loop, "Transport", Simulated),
        mock.patch.object(minion_keys, "_list", lambda _: cluster.salt_keys),
        mock.patch.multiple(transfer, **simulated_data.TRANSFER),
        simulated_age.installed(),
        simulated_data.movable_part(cluster.directory),
    ):
        loop.run(deploy.DEPLOY, request, declaration, reporter)
    assert (text := summary.summary(reporter.record)).count(ending) and "Scheduled backups lack" not in text, text
    return len(jobs), time.process_time() - began - sum(simulated_s), bytes_written() - written


def change(cluster, count):
    pods = cluster.config["worker"]["files"]["kubelet.yaml"].get("maxPods", 110)
    cluster.declare(worker={"files": {"kubelet.yaml": {"maxPods": pods + 1}}})
    return roll_out(cluster, {}, f": {count} components changed")


def peak_bytes(case):
    tracemalloc.start()
    roll_out(*case)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    return peak


def medians(runs, measure, cases):
    """Measure the cases in turn, and return the median of each figure by case."""
    rounds = [{count: measure(count) for count in cases} for _ in range(runs)]
    return {count: [*map(statistics.median, zip(*(figures[count] for figures in rounds), strict=True))] for count in cases}


def show(title, heading, rows):
    print(f"{title}:\n\n| workers | jobs | processor time | {heading} |\n|---|---|---|---|")
    _, base_s, base_bytes = next(iter(rows.values()))
    for count, (jobs, seconds, size) in rows.items():
        cells = f"{seconds:.1f} s ({seconds / base_s:.1f}×) | {size / (1 << 20):.1f} MiB ({size / base_bytes:.1f}×)"
        print(f"| {count:,} | {jobs:,.0f} | {cells} |")
    print(flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--workers", type=int, nargs="+", default=[100, 1000])
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cases = {count: (bootstrap(Path(directory, f"pki-{count}"), count), {}) for count in options.workers}
        idle = medians(options.runs, lambda count: roll_out(*cases[count]), cases)
        show("Nothing to do", "memory", {count: (*idle[count][:2], peak_bytes(case)) for count, case in cases.items()})
        changes = medians(options.runs, lambda count: change(cases[count][0], count), cases)
        show("A change of kubelet.yaml, one worker at a time", "written", changes)


if __name__ == "__main__":
    main()
