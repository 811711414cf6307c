"""
Measures the master's costs of a deploy with nothing to do, by the number of workers. It needs no lab.

Pillar validation, engine, transport, certificates and record are the real ones. Minions and Salt's event bus are simulated.
"""

import argparse
import collections
import gc
import re
import statistics
import tempfile
import time
import tracemalloc
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple
from unittest import mock

import salt.payload

from k8s_core.master.backup import transfer
from k8s_core.master.engine import loop
from k8s_core.master.engine.reporter import Reporter
from k8s_core.master.minions import minion_keys
from k8s_core.master.minions.transport import Transport
from k8s_core.master.report import summary
from k8s_core.master.workflows.catalog import WORKFLOWS
from k8s_core.model.runs.request import Request, Workflow
from tests.support.simulated import simulated_age, simulated_data, simulated_pillar, simulation

JOB_S = 2  # that pass on the simulated clock for each job, since the record is also saved when it gets old


class Cost(NamedTuple):
    jobs: int
    seconds: float  # of the processor
    written: int  # bytes


def bootstrap(directory, count):
    names = [f"w{number}" for number in range(1, count + 1)]
    cluster = simulation.Cluster(directory, ["c1", "c2", "c3"], {"workers": {name: simulation.address(name) for name in names}})
    cluster.machines |= {name: simulation.Machine() for name in names}
    cluster.responses["k8s_controller.health"] = {"serving": True, "certificates": {}}
    assert cluster.run("deploy").errors == []
    return cluster


def bytes_written():
    return int(re.search(r"wchar: (\d+)", Path("/proc/self/io").read_text())[1])


def respond(cluster, jid, job):
    """Return the packed events of the minions by their tags. As in Salt, each repeats the arguments of the job."""
    nodes, function, arguments, keywords = salt.payload.loads(job)
    cluster.wait(JOB_S)
    if function == "state.sls":
        returns = cluster.apply(nodes, arguments[0].split(","), keywords["pillar"], keywords["test"])
    else:
        returns = cluster.call(nodes, function, *arguments, **keywords)
    shared = {"jid": jid, "fun": function, "fun_args": [*arguments, keywords]}
    return {f"salt/job/{jid}/ret/{node}": salt.payload.dumps({"id": node, "return": returns[node], **shared}) for node in returns}


def run(cluster, request, responses):
    """
    Run a command, and return its record and what it has cost the master. The time of the simulation is left out.

    The simulation computes each of the ``responses`` only once.
    """
    jobs, events, simulated_s = [], collections.deque(), []

    class Simulated(Transport):
        machines = cluster.machines  # where the simulated transfer leaves the keys of backups

        def _connect(self):
            self._client = SimpleNamespace(opts={"timeout": 5, "gather_job_timeout": 10}, destroy=lambda: None)

        def _publish(self, nodes, function, arguments, keywords):
            jid, cluster.view, job = str(len(jobs)), self.view, salt.payload.dumps([nodes, function, arguments, keywords])
            jobs.append(function)
            if jid not in responses:
                began = time.process_time()
                responses[jid] = respond(cluster, jid, job)
                simulated_s.append(time.process_time() - began)
            events.extend(responses[jid].items())
            return jid

        def _next_event(self):
            tag, data = events.popleft()
            return tag, salt.payload.loads(data)

    workflow, declaration = WORKFLOWS[request.workflow], simulated_pillar.Pillar(cluster)
    with (
        mock.patch.object(loop, "Transport", Simulated),
        mock.patch.object(minion_keys, "_list", lambda _: cluster.salt_keys),
        mock.patch.multiple(transfer, **simulated_data.TRANSFER),
        simulated_age.installed(),
        simulated_data.movable_part(cluster.directory),
        cluster.clock(),
    ):
        reporter = Reporter("1", workflow.noun, request, lambda line: None, print)
        gc.collect()
        gc.freeze()  # a master does not hold the simulation, so its collector does not visit that
        began, written = time.process_time(), bytes_written()
        loop.run(workflow.phases, request, declaration, reporter)
        cost = Cost(len(jobs), time.process_time() - began - sum(simulated_s), bytes_written() - written)
        gc.unfreeze()
    text = summary.summary(reporter.record)
    assert not reporter.record["failures"] and "Scheduled backups lack" not in text, text
    return cost, reporter.record


def idle(cluster, responses):
    cost, record = run(cluster, Request(Workflow.DEPLOY), responses)
    assert "Nothing to do." in summary.summary(record)
    return cost


def peak_bytes(case):
    tracemalloc.start()
    idle(*case)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    return peak


def median(costs):
    return Cost(*map(statistics.median, zip(*costs, strict=True)))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--workers", type=int, nargs="+", default=[100, 1000])
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cases = {count: (bootstrap(Path(directory, f"pki-{count}"), count), {}) for count in options.workers}
        rounds = [{count: idle(*case) for count, case in cases.items()} for _ in range(options.runs)]
        rows = {count: (median([own[count] for own in rounds]), peak_bytes(case)) for count, case in cases.items()}
    print("| workers | jobs | processor time | memory |\n|---|---|---|---|")
    base, base_bytes = next(iter(rows.values()))
    for count, (cost, size) in rows.items():
        memory = f"{size / (1 << 20):.1f} MiB ({size / base_bytes:.1f}×)"
        print(f"| {count:,} | {cost.jobs:,.0f} | {cost.seconds:.1f} s ({cost.seconds / base.seconds:.1f}×) | {memory} |")


if __name__ == "__main__":
    main()
