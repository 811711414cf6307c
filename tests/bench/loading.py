"""Compare the processor time in which a job loads the formula with that of a release. See tests/bench/README.md."""

import argparse
import contextlib
import statistics
import sys
import tempfile
from pathlib import Path

from tests.support import ROOT, forked_job, interface

# title: (function, whether the minion has the master's code, target)
JOBS = {
    "a worker, with the code that a rollout sends": ("k8s_node.run", False, "0.5"),
    "a worker, after Salt's own sync": ("k8s_node.run", True, "0.5"),
    "a controller, with the code that a rollout sends": ("k8s_controller.run", False, "none"),
}


def compare(formulas, function, with_master, pairs):
    """Return the loads of each formula, by jobs that take turns."""
    with contextlib.ExitStack() as stack:
        directory, parents = Path(stack.enter_context(tempfile.TemporaryDirectory())), {}
        for contender, formula in formulas.items():
            parent = forked_job.Parent(forked_job.install(formula, directory / contender, with_master))
            parents[contender] = stack.enter_context(contextlib.closing(parent))
            parent.load(function)  # writes the bytecode
        loads = {contender: [] for contender in formulas}
        for number in range(pairs):
            for contender in sorted(formulas, reverse=bool(number % 2)):
                loads[contender].append(parents[contender].load(function))
    return loads


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", metavar="COMMIT")
    parser.add_argument("--pairs", type=int, default=20, help="of jobs; at least 2 (default: 20)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as release:
        interface.export(options.release, Path(release))
        for title, (function, with_master, target) in JOBS.items():
            loads = compare({"release": Path(release), "tree": ROOT}, function, with_master, options.pairs)
            print(f"{function} on {title}")
            for contender, samples in loads.items():
                count = sum(module.startswith("k8s_core") for module in samples[0].modules)
                seconds = statistics.median(sample.seconds for sample in samples)
                print(f"  {contender}: {seconds * 1000:.0f} ms, {count} modules of the core")
            low, median, high = statistics.quantiles(new.seconds / old.seconds for old, new in zip(*loads.values(), strict=True))
            print(f"  Ratio within a pair: {median:.2f} (quartiles {low:.2f} and {high:.2f}). Target: {target}")


if __name__ == "__main__":
    try:
        main()
    except LookupError as exc:
        sys.exit(f"Error: {exc}")
