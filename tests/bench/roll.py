"""
Measures the master's processor time for a roll of one node at a time, by the number of nodes. It needs no lab.

The engine, the roll, the transport, the record and the master's files are the real ones. The minions are simulated.
"""

import argparse
import tempfile
from pathlib import Path
from unittest import mock

import workers

from k8s_core.model.runs.request import RebootArguments, Request, Workflow
from tests.support.simulated.simulated_nodes import Nodes

TARGET = 12
SHORT_ROLLS = 3  # of the smaller cluster, before and after each roll of the larger one
SPARE = 4  # further nodes that a controller sees, so that drained pods have a place
whole_outlook = Nodes.outlook


def outlook_of_few(nodes, minion, order, changed, asked):
    """Plan the next wave among the nodes that are asked for. That gives the same response much sooner."""
    if asked is None:
        return whole_outlook(nodes, minion, order, changed, asked)
    machines = nodes.cluster.machines
    names = [*(candidate["name"] for candidate in order["candidates"]), *asked, *nodes.cluster.controllers, *[*machines][-SPARE:]]
    with mock.patch.object(nodes.cluster, "machines", {name: machines[name] for name in names}):
        return whole_outlook(nodes, minion, order, [name for name in changed if name in names], asked)


def deploy(cluster):
    pods = cluster.config["worker"]["files"]["kubelet.yaml"].get("maxPods", 110)
    cluster.declare(worker={"files": {"kubelet.yaml": {"maxPods": pods + 1}}})
    return Request(Workflow.DEPLOY, batch_size=1)


def reboot(cluster):
    return Request(Workflow.REBOOT, confirm=True, batch_size=1, reboot=RebootArguments(nodes=("w*",)))


def measure(cluster, command):
    with mock.patch.object(Nodes, "outlook", outlook_of_few):
        cost, record = workers.run(cluster, command(cluster), {})
    assert [wave["result"] for wave in record["waves"]] == ["passed"] * len(cluster.config["workers"])
    assert not cluster.violations
    return cost


def compare(small, large, command, runs):
    """Return the median cost for each cluster. The short rolls surround each long one, since the machine's speed varies."""
    short, long = [measure(small, command) for _ in range(SHORT_ROLLS)], []
    for _ in range(runs):
        long.append(measure(large, command))
        short += [measure(small, command) for _ in range(SHORT_ROLLS)]
    return workers.median(short), workers.median(long)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=100, help="of the smaller cluster")
    parser.add_argument("--runs", type=int, default=3, help="of the larger cluster")
    options = parser.parse_args()
    print("| command | nodes | jobs | processor time | written |\n|---|---|---|---|---|")
    counts, ratios = (options.nodes, 10 * options.nodes), []
    with tempfile.TemporaryDirectory() as directory:
        clusters = [workers.bootstrap(Path(directory, f"pki-{count}"), count) for count in counts]
        for command in (deploy, reboot):
            base, _ = costs = compare(*clusters, command, options.runs)
            for count, cost in zip(counts, costs, strict=True):
                ratios.append(cost.seconds / base.seconds)
                written = f"{cost.written / (1 << 20):.0f} MiB ({cost.written / base.written:.1f}×)"
                cells = f"{cost.jobs:,.0f} | {cost.seconds:.1f} s ({ratios[-1]:.1f}×) | {written}"
                print(f"| {command.__name__} | {count:,} | {cells} |", flush=True)
    print(f"\nThe largest ratio of processor time is {max(ratios):.1f}. The target is {TARGET} or less.")


if __name__ == "__main__":
    main()
