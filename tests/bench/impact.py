"""Measure what the check of workloads adds to a flag change, and how it grows with their number. See tests/bench/README.md."""

import argparse
import contextlib
import json
import statistics
import sys
import time

from kclab.shell import LabError

from tests.bench import noop, size, speed
from tests.support.nodes import busy

FAST = {  # so that thousands of pods are created and scheduled within minutes
    **busy.flags("controller_manager", kube_api_qps=200, kube_api_burst=200),
    "scheduler": {"config": {"clientConnection": {"qps": 200, "burst": 200}}},
}
SETTLE_S = 1200


def fill(lab, numbers):
    """Add workloads, and wait until their pods are scheduled and the controllers are idle."""

    def revision():
        return int(json.loads(lab.kubectl("get", "--raw", "/api/v1/pods?limit=1").stdout)["metadata"]["resourceVersion"])

    for first in range(0, len(numbers), 700):
        busy.create(lab.kubectl, *busy.mixed(numbers[first : first + 700]))
    # A controller manager that has just restarted is silent, too, until it has its lease.
    account = ["serviceaccount/default", f"--namespace=team-{numbers[-1] // 25}"]
    lab.kubectl("wait", "--for=create", *account, f"--timeout={speed.TIMEOUT_S}s")
    for _ in range(SETTLE_S // 5):
        before = revision()
        time.sleep(5)
        if revision() - before < 20:  # leases
            return
    raise LabError("The controllers are still busy.")


def flag_change(benches, pairs, first_value):
    for number in range(pairs):
        for contender in sorted(benches, reverse=bool(number % 2)):
            benches[contender].change_flag(contender, first_value + number)
    release, tree = ([sample["seconds"] for sample in bench.samples[name].pop("flag")] for name, bench in benches.items())
    ratios = [new / old for old, new in zip(release, tree, strict=True)]
    times = f"release {statistics.median(release):.1f} s, tree {statistics.median(tree):.1f} s"
    return f"{times}; ratio within a pair {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def rehearsal(lab, count):
    """Return the seconds of a rehearsal without its window, and by how many MB the node's memory grew."""
    change = {**busy.flags("apiserver", v=1), "rollout": {"rehearsal": {"window_s": 0}}}
    memory = size.Memory(lab.nodes[0])
    idle_mb = memory.now_mb()
    record = json.loads(lab.salt_run("k8s_rollout.rehearse", busy.once(change), "--out=json", timeout=speed.TIMEOUT_S).stdout)
    memory.over.set()
    expected = {"checked": count + 1, "affected": [], "already_failing": [], "not_checked": []}  # with the lab's pod network
    speed.expect("The result", str(record["workloads"] | expected), str(record["workloads"])[:1000])
    moments = [event["after_s"] for event in record["progress"]]
    return moments[-1] - moments[0], max(sample[1] for sample in memory.samples) - idle_mb


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", metavar="COMMIT")
    parser.add_argument("--pairs", type=speed.positive, default=5, help="of flag changes (default: 5)")
    parser.add_argument("--runs", type=speed.positive, default=3, help="of the rehearsal, for each size (default: 3)")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        benches = {contender: stack.enter_context(noop.cluster(contender, options)) for contender in noop.CONTENDERS}
        for bench in benches.values():
            busy.create(bench.lab.kubectl, busy.phantom())
            fill(bench.lab, range(100))
        print(f"Flag change, 100 workloads: {flag_change(benches, options.pairs, 100)}", flush=True)
        for bench in benches.values():
            bench.lab.kubectl("label", "node", busy.PHANTOM, "kubernetes.io/hostname-")
        print(f"While no new pod finds a node: {flag_change(benches, 1, 1000)}", flush=True)
        benches["release"].lab.down()
        lab, results = benches["tree"].lab, []
        lab.kubectl("label", "node", busy.PHANTOM, f"kubernetes.io/hostname={busy.PHANTOM}")
        lab.pillar(json.dumps({"kubernetes_controller": FAST}))
        lab.salt_run("k8s_rollout.deploy", timeout=speed.TIMEOUT_S)
        for numbers in (range(100, 500), range(500, 5000)):
            fill(lab, numbers)
            samples = [rehearsal(lab, numbers.stop) for _ in range(options.runs)]
            results.append([*map(statistics.median, zip(*samples, strict=True))])
            print("Rehearsal of {} workloads: {:.1f} s, {:.0f} MB".format(numbers.stop, *results[-1]), flush=True)
        print("Ratios: time {:.1f}, memory {:.1f}".format(*(large / small for small, large in zip(*results, strict=True))))


if __name__ == "__main__":
    try:
        main()
    except LabError as exc:
        sys.exit(f"Error: {exc}")
