#!/usr/bin/env -S tests/run --python
"""
Measure the speed targets side by side: the floor, the last release and the working tree.

Creates its own lab and removes it. The exit status is 1 if a command did not do the work that it was timed for.
A missed target does not change it. See tests/bench/README.md.
"""

import argparse
import contextlib
import json
import os
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from kclab import master
from kclab.lab import Lab
from kclab.shell import LabError, last_lines, say

from tests.support import interface
from tests.support.nodes.cluster import Cluster

HERE = Path(__file__).resolve().parent
ROWS = ("noop", "rollout", "flag", "growth", "silent")
CONTENDERS = ("floor", "release", "tree")
COMPONENTS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
SMALL, LARGE = 3, 7  # controllers
TIMEOUT_S = 600
RELEASE_DIR = "/srv/release"
RESTART = "systemctl restart kube-apiserver; until curl -ksf -o /dev/null https://{}:6443/readyz; do sleep 0.1; done"


class Line(NamedTuple):
    """A line of the table. Its ratio is to the floor's seconds, or to the same contender's seconds for ``relative_to``."""

    row: str
    title: str
    work: str
    floor: str | None
    target: str
    relative_to: str | None = None


TABLE = (
    Line("noop", "deploy, nothing to do", "deploy", "nop", "1.5x"),
    Line("noop", "plan, nothing to do", "plan", "nop", "1.5x"),
    Line("noop", "status", "status", "nop", "1.5x"),
    Line("rollout", "first rollout", "rollout", "rollout", "1.5x"),
    Line("flag", "one API server flag", "flag", "flag", "1.8x"),
    Line("growth", f"nothing to do, {LARGE} against {SMALL}", "deploy-large", "nop-large", "flat", relative_to="deploy"),
    Line("silent", "a silent minion", "silent", None, "15 s"),
)


def cpu_seconds(nodes):
    """Return the user and system time of the nodes' cgroups, or 0 on a host without cgroup v2."""
    paths = [directory / "cpu.stat" for node in nodes for directory in node.cgroup.directories]
    lines = [line for path in paths if path.exists() for line in path.read_text().splitlines()]
    return sum(int(line.split()[1]) for line in lines if line.startswith("usage_usec ")) / 1e6  # only cgroup v2 has it


def clocks(lab):
    return {"seconds": time.monotonic(), "nodes_cpu_s": cpu_seconds(lab.nodes), "master_cpu_s": cpu_seconds([lab.master])}


def running_processes(lab):
    """Return the PID of each running component, by node and component."""
    pids = {}
    for node in lab.nodes:
        output = node.exec(["systemctl", "show", "--value", "--property=MainPID", *COMPONENTS]).stdout
        pids |= {(node.name, name): pid for name, pid in zip(COMPONENTS, output.split(), strict=True) if pid != "0"}
    return pids


def expect(what, actual, expected):
    if actual != expected:
        raise LabError(f"{what}: expected {expected}, got {actual}")


def on_all_nodes(lab, components):
    return sorted((node.name, name) for node in lab.nodes for name in components)


class Bench:
    """Runs the measurements. ``samples`` has them by contender and work."""

    def __init__(self, lab, options):
        self.lab, self.options = lab, options
        self.samples = {contender: {} for contender in CONTENDERS}
        self.errors = []
        self.bare = True

    def run(self):
        rows, contenders = set(self.options.rows), self.options.contenders
        formulas = [contender for contender in contenders if contender != "floor"]
        self.boot(SMALL)
        if "floor" in contenders and rows & {"rollout", "flag"}:
            with self.keep_going("floor"):
                self.measure_floor()
        for contender in formulas:
            with self.keep_going(contender):
                self.measure_formula(contender)
        if "growth" in rows and formulas:
            self.lab.down()
            self.boot(LARGE)
            for contender in formulas:
                with self.keep_going(f"{contender}, {LARGE} controllers"):
                    self.measure_large(contender)

    def boot(self, count, kubelets=None):
        """The lab's master does not cache its list of files. Salt then lets simultaneous state runs sleep a second for a lock."""
        self.lab.boot_with_mirror(count, kubelets=kubelets)
        path = self.lab.master.root / "etc/salt/master.d/bench.conf"
        path.parent.mkdir(exist_ok=True)
        path.write_text("fileserver_list_cache_time: 20\n")  # Salt's default
        self.lab.master.exec(["systemctl", "restart", "salt-master"])
        for node in self.lab.nodes:  # or they take a minute to notice
            node.exec(["systemctl", "restart", "salt-minion"])
        master.wait_for_minions(self.lab.master, self.lab.nodes, 60)
        self.bare = True

    def measure_floor(self):
        import floor  # imports the working tree's core, which the release does not need

        self.install("tree")
        for _ in range(self.runs("rollout") or 1):
            self.reset()
            with tempfile.TemporaryDirectory() as directory:
                kit = floor.prepare(self.lab, directory)
                with self.timed("floor", "rollout", restarts=COMPONENTS) as sample:
                    sample["phases"] = floor.run(self.lab, kit)[1]
        for _ in range(self.runs("flag")):
            # Nothing waits here for a leader that has lost its lease to run again.
            with self.timed("floor", "flag", restarts=["kube-apiserver"], components=("etcd", "kube-apiserver")):
                for node in self.lab.nodes:
                    node.exec(["sh", "-ec", RESTART.format(node.address)], timeout=120)
        if self.runs("rollout") and "tree" in self.options.contenders:
            expect("What the formula would change after the floor", floor.differences(self.lab), [])

    def measure_formula(self, contender):
        rows = self.options.rows
        self.install(contender)
        for _ in range(self.runs("rollout") or 1):
            self.reset()
            self.command(contender, "rollout", restarts=COMPONENTS)
        for _ in range(self.options.noop_runs if "noop" in rows or "growth" in rows else 0):
            self.nop("nop")
            self.command(contender, "deploy")
            if "noop" in rows:
                self.command(contender, "plan", function="plan")
                self.status(contender)
        for number in range(self.runs("flag")):
            self.change_flag(contender, 100 + number)
        for _ in range(self.runs("silent")):
            self.silence_minion(contender)

    def measure_large(self, contender):
        self.install(contender)
        self.reset()
        self.command(contender, "rollout-large", restarts=COMPONENTS)
        for _ in range(self.options.runs):
            self.nop("nop-large")
            self.command(contender, "deploy-large")

    def nop(self, work):
        with self.timed("floor", work):
            words = ["salt.execute", "controller-*", "state.single", "arg=[test.nop, name=floor]", "timeout=60", "--out=json"]
            responses = json.loads(self.lab.salt_run(*words, timeout=TIMEOUT_S).stdout)
            passed = [node for node, states in responses.items() if all(state["result"] for state in states.values())]
            expect("Minions that ran the state", sorted(passed), [node.name for node in self.lab.nodes])

    def status(self, contender):
        with self.timed(contender, "status") as sample:
            output = self.lab.salt_run("k8s_rollout.status", "--out=json", timeout=TIMEOUT_S).stdout
            expect("Nodes in the status", [node.name for node in self.lab.nodes if node.name not in output], [])
            sample["steps"] = json.loads(output).get("steps", [])

    def change_flag(self, contender, value):
        """Each run needs a value of its own, because a generation that passed its rehearsal is not rehearsed again."""
        self.lab.pillar(json.dumps({"kubernetes_controller": {"apiserver": {"settings": {"audit-log-maxage": value}}}}))
        with self.discard_on_error(contender, "flag"):
            self.command(contender, "flag", restarts=["kube-apiserver"])
            pids = running_processes(self.lab)
            for node in self.lab.nodes:
                argv = node.exec(["cat", f"/proc/{pids[node.name, 'kube-apiserver']}/cmdline"]).stdout.split("\0")
                expect(f"{node.name} runs with the new flag", f"--audit-log-maxage={value}" in argv, True)

    def silence_minion(self, contender):
        node = self.lab.nodes[-1]
        node.exec(["systemctl", "stop", "salt-minion"])
        try:
            with self.discard_on_error(contender, "silent"):
                record = self.command(contender, "silent", status=1)
                expect(f"The failure names {node.name}", node.name in json.dumps(record["failures"]), True)
        finally:
            node.exec(["systemctl", "start", "salt-minion"])
            master.wait_for_minions(self.lab.master, [node], 60)

    def command(self, contender, work, function="deploy", restarts=(), status=0):
        """Time a runner, check that its record has the expected restarts, and return the record."""
        with self.timed(contender, work, restarts) as sample:
            process = self.lab.salt_run(f"k8s_rollout.{function}", "--out=json", check=False, timeout=TIMEOUT_S)
            if process.returncode != status:
                raise LabError(f"{work}: exit status {process.returncode}, not {status}: {last_lines(process.stderr, 15)}")
            record = json.loads(process.stdout)
            changed = sorted((row["node"], row["component"]) for row in record["rows"] if row["process"])
            expect(f"{work}: components changed in the record", changed, on_all_nodes(self.lab, restarts))
            sample |= {field: record.get(field, []) for field in ("steps", "progress")}
        return record

    @contextlib.contextmanager
    def timed(self, contender, work, restarts=(), components=COMPONENTS):
        """Time the block. The sample is kept if, of ``components``, exactly ``restarts`` have a new process on every node."""
        lab, sample = self.lab, {"load": round(os.getloadavg()[0], 1)}
        before, start = running_processes(lab), clocks(lab)
        yield sample
        sample |= {name: round(value - start[name], 2) for name, value in clocks(lab).items()}
        after = {key: pid for key, pid in running_processes(lab).items() if key[1] in components}
        expect(f"{work}: running components", sorted(after), on_all_nodes(lab, components))
        replaced = {key for key in after if after[key] != before.get(key)}
        if "kube-apiserver" in restarts:  # a leader exits if its API server takes long to start: see docs/concepts.md
            leaders = {key for key in replaced & before.keys() if Cluster(lab).lost_lease(*key, [f"MainPID={before[key]}"])}
            sample["lost_leases"] = sorted(leaders)
            replaced -= leaders
        expect(f"{work}: new processes", sorted(replaced), on_all_nodes(lab, restarts))
        self.samples[contender].setdefault(work, []).append(sample)
        say(f"{contender} {work}: {sample['seconds']:.1f} s, load {sample['load']}")

    @contextlib.contextmanager
    def discard_on_error(self, contender, work):
        """Drop the samples that the block took if one of its later checks fails."""
        samples = self.samples[contender].setdefault(work, [])
        count = len(samples)
        try:
            yield
        except LabError:
            del samples[count:]
            raise

    @contextlib.contextmanager
    def keep_going(self, name):
        """A contender that fails must not cost the others their results."""
        try:
            yield
        except (LabError, LookupError, ValueError) as exc:
            self.errors.append(f"{name}: {exc if isinstance(exc, LabError) else repr(exc)}")
            say(self.errors[-1])

    def runs(self, row):
        return self.options.runs if row in self.options.rows else 0

    def reset(self):
        """Provide bare nodes. Those of a new lab are bare already."""
        if not self.bare:
            self.lab.reset()
        self.bare = False

    def install(self, contender):
        """Give the master this contender's formula and no trace of another. It syncs its own modules before any clock starts."""
        root = self.lab.master.root
        caches = [f"/var/cache/salt/master/{name}" for name in ("extmods", "file_lists")]
        for directory in (RELEASE_DIR, "/var/log/kubernetes_controller", *caches):
            shutil.rmtree(root / directory[1:], ignore_errors=True)
        master.link_formula(self.lab.master)
        if contender == "release":
            (root / RELEASE_DIR[1:]).mkdir()
            interface.export(self.options.release, root / RELEASE_DIR[1:])
            for part in master.FORMULA_PARTS:
                link = root / master.FORMULA[1:] / part
                link.unlink(missing_ok=True)
                if (root / RELEASE_DIR[1:] / part).is_dir():
                    link.symlink_to(f"{RELEASE_DIR}/{part}")
        self.lab.salt_run("saltutil.sync_all", timeout=TIMEOUT_S)


def summarize(samples, rows):
    """Return the table: for each line and contender, the median seconds and the ratio. None stands for not measured."""

    def median(contender, work):
        values = [sample["seconds"] for sample in samples[contender].get(work, [])]
        return round(statistics.median(values), 2) if values else None

    def cell(contender, line):
        if contender == "floor":
            seconds, reference = median("floor", line.floor), line.relative_to and median("floor", "nop")
        else:
            seconds = median(contender, line.work)
            reference = median(contender, line.relative_to) if line.relative_to else median("floor", line.floor)
        return {"seconds": seconds, "ratio": round(seconds / reference, 2) if seconds and reference else None}

    return [
        {"work": line.title, **{contender: cell(contender, line) for contender in CONTENDERS}, "target": line.target}
        for line in TABLE
        if line.row in rows
    ]


def align(lines):
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return "\n".join("  ".join(map(str.ljust, line, widths)).rstrip() for line in lines)


def format_table(table):
    def text(cell):
        return (
            "-" if cell["seconds"] is None else f"{cell['seconds']:.1f} s" + (f" ({cell['ratio']:.2f}x)" if cell["ratio"] else "")
        )

    lines = [["work", *CONTENDERS, "target"]]
    lines += [[line["work"], *(text(line[contender]) for contender in CONTENDERS), line["target"]] for line in table]
    return align(lines)


def format_profile(work, samples):
    """Return the steps of the median run."""
    sample = sorted(samples, key=lambda sample: sample["seconds"])[len(samples) // 2]
    title = f"{work}: {sample['seconds']:.1f} s (CPU: nodes {sample['nodes_cpu_s']:.1f} s, master {sample['master_cpu_s']:.1f} s)"
    steps = [(step["seconds"], step["name"]) for step in sample["steps"]]
    steps.append((sample["seconds"] - sum(seconds for seconds, _ in steps), "(outside the steps)"))
    return "\n".join([title, *(f"  {seconds:6.2f}  {name}" for seconds, name in steps)])


def positive(text):
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_options():
    *_, latest = interface.releases().values()
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=ROWS, help="default: all")
    parser.add_argument("--contenders", nargs="+", choices=CONTENDERS, default=CONTENDERS, help="default: all")
    parser.add_argument("--runs", type=positive, default=1, help="repetitions (default: 1)")
    parser.add_argument("--noop-runs", type=positive, default=3, help=f"those of a no-op on {SMALL} controllers (default: 3)")
    parser.add_argument("--release", metavar="COMMIT", default=latest["commit"], help="default: the last release")
    parser.add_argument("--name", default=os.environ.get("KC_LAB", "speed"), help="of the new lab (default: $KC_LAB or speed)")
    parser.add_argument("--json", metavar="FILE", type=argparse.FileType("w"), help="write the table and all samples there")
    return parser.parse_args()


def main():
    options = parse_options()
    lab = Lab(options.name)
    if lab.record:
        raise LabError(f"Lab {lab.name} exists already. Choose another --name.")
    bench = Bench(lab, options)
    try:
        with bench.keep_going("lab"):
            bench.run()
    finally:  # also after Ctrl-C
        lab.down()
        table = summarize(bench.samples, options.rows)
        if options.json:
            results = {"processors": os.cpu_count(), "release": options.release, "table": table, "errors": bench.errors}
            with options.json as file:
                print(json.dumps(results | {"samples": bench.samples}, indent=1), file=file)
        profiles = [format_profile(f"tree {work}", samples) for work, samples in bench.samples["tree"].items() if samples]
        print(*profiles, format_table(table), *(f"Error: {error}" for error in bench.errors), sep="\n\n")
    return 1 if bench.errors else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except LabError as exc:
        sys.exit(f"Error: {exc}")
