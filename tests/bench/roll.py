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


def deploy(cluster, count):
    pods = cluster.config["worker"]["files"]["kubelet.yaml"].get("maxPods", 110)
    cluster.declare(worker={"files": {"kubelet.yaml": {"maxPods": pods + 1}}})
    return Request(Workflow.DEPLOY, batch_size=1)


def reboot(cluster, count):
    return Request(Workflow.REBOOT, confirm=True, batch_size=1, reboot=RebootArguments(nodes=("w*",)))


def measure(cluster, count, command):
    request = command(cluster, count)
    with mock.patch.object(Nodes, "outlook", outlook_of_few):
        cost, record = workers.run(cluster, request, {})
    assert [wave["result"] for wave in record["waves"]] == ["passed"] * count and not cluster.violations
    return cost


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=100, help="of the smaller cluster")
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    print("| command | nodes | jobs | processor time | written |\n|---|---|---|---|---|")
    ratios = []
    with tempfile.TemporaryDirectory() as directory:
        counts = (options.nodes, 10 * options.nodes)
        clusters = {count: workers.bootstrap(Path(directory, f"pki-{count}"), count) for count in counts}
        for command in (deploy, reboot):
            rounds = [{count: measure(clusters[count], count, command) for count in counts} for _ in range(options.runs)]
            costs = {count: workers.median([own[count] for own in rounds]) for count in counts}
            base = costs[options.nodes]
            for count, cost in costs.items():
                ratios.append(cost.seconds / base.seconds)
                written = f"{cost.written / (1 << 20):.0f} MiB ({cost.written / base.written:.1f}×)"
                cells = f"{cost.jobs:,.0f} | {cost.seconds:.1f} s ({ratios[-1]:.1f}×) | {written}"
                print(f"| {command.__name__} | {count:,} | {cells} |", flush=True)
    print(f"\nThe largest ratio of processor time is {max(ratios):.1f}. The target is {TARGET} or less.")


if __name__ == "__main__":
    main()
