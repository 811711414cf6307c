"""Compare `deploy`, `plan` and `status` with those of a release, by runs that alternate. See tests/bench/README.md."""

import argparse
import contextlib
import itertools
import statistics
import sys

from kclab import worker
from kclab.lab import Lab
from kclab.shell import LabError

from tests.bench import speed

CONTENDERS = ("release", "tree")
COMMANDS = ("deploy", "plan", "status")


def pods_with_events(lab):
    """Return the names of the pods that have existed lately. Events outlast their pods."""
    options = ["--all-namespaces", "--field-selector=involvedObject.kind=Pod", "--output=jsonpath={..involvedObject.name}"]
    return {*lab.kubectl("get", "events", *options).stdout.split()}


@contextlib.contextmanager
def cluster(contender, options):
    """Yield a bench with one controller and one worker."""
    lab = Lab(f"noop-{contender}")
    if lab.record:
        raise LabError(f"Lab {lab.name} exists already. Take it down first.")
    try:
        bench = speed.Bench(lab, options)
        bench.boot(1)
        lab.boot_with_mirror(workers=1)
        bench.install(contender)
        worker.declare(lab, flannel=False, coredns=False)  # as releases without them need it
        lab.salt_run("k8s_rollout.deploy", timeout=speed.TIMEOUT_S)
        worker.connect(lab)
        yield bench
    finally:
        lab.down()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", metavar="COMMIT")
    parser.add_argument("--pairs", type=int, default=20, help="of runs; at least 2 (default: 20)")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        benches = {contender: stack.enter_context(cluster(contender, options)) for contender in CONTENDERS}
        before = {contender: pods_with_events(bench.lab) for contender, bench in benches.items()}
        for number in range(options.pairs):
            for work, contender in itertools.product(COMMANDS, sorted(CONTENDERS, reverse=bool(number % 2))):
                if work == "status":
                    benches[contender].status(contender)
                else:
                    benches[contender].command(contender, work, function=work)
        for contender, bench in benches.items():
            speed.expect(f"Pods that {contender} has started", pods_with_events(bench.lab) - before[contender], set())
    for work in COMMANDS:
        release, tree = ([sample["seconds"] for sample in bench.samples[name][work]] for name, bench in benches.items())
        low, median, high = statistics.quantiles(new / old for old, new in zip(release, tree, strict=True))
        print(f"{work}: release {statistics.median(release):.1f} s, tree {statistics.median(tree):.1f} s")
        print(f"  Ratio within a pair: {median:.2f} (quartiles {low:.2f} and {high:.2f})")
    print("No pod was started.")


if __name__ == "__main__":
    try:
        main()
    except LabError as exc:
        sys.exit(f"Error: {exc}")
