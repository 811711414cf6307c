"""
Remembers which files of tests on nodes have passed for which version, so that ``tests/run --long`` resumes.

A fix does not void these results. Whoever makes it runs the files that it touches, and the summary counts the older results.
The tests of a file may build on each other, so a file is run again unless all of them passed.
"""

import functools
import hashlib
import json
import os
import subprocess
from collections import Counter
from pathlib import Path

import pytest
import yaml

from tests.support import ROOT

PRODUCT = ("kubernetes_controller", "_modules", "_states", "_pillar", "_runners", "_utils", "_grains", "tools", "FORMULA")


def digest(paths):
    return hashlib.sha256(b"".join(bytes(path) + b"\0" + (ROOT / path).read_bytes() for path in paths)).hexdigest()[:16]


@functools.cache
def product_digest():
    command = ["git", "-c", f"safe.directory={ROOT}", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *PRODUCT]
    names = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split("\0")
    return digest(Path(name) for name in sorted(names) if (ROOT / name).is_file())


@functools.cache
def version():
    return yaml.safe_load((ROOT / "kubernetes_controller/defaults.yaml").read_text())["version"]


@functools.cache
def code_of(file):
    """Return what a result of this file holds for: the version, the file, and the system that the nodes run."""
    system = [os.environ.get(f"KUBERNETES_CONTROLLER_LAB_{name}", "") for name in ("SUITE", "MINION_SALT")]
    return "-".join(filter(None, [version(), digest([Path(file)]), *system]))


def file_of(nodeid):
    return nodeid.partition("::")[0]


class Results:
    """A plugin. It adds a line to ``path`` whenever a test ends, and deselects the files that have passed."""

    def __init__(self, config, path):
        self.config, self.path = config, path
        self.failed, self.seconds = set(), Counter()
        self.counts = {}

    def read(self):
        """Return the last result of each test on each code. A line that a kill cut short is left out."""
        results = {}
        for line in self.path.read_text().splitlines() if self.path.exists() else ():
            try:
                result = json.loads(line)
            except ValueError:
                continue
            results.pop((result["id"], result["code"]), None)
            results[result["id"], result["code"]] = result
        return results

    def select(self, items):
        """Return the items that are still to run, the longest files first so that the lanes end together."""
        results = self.read()
        passed = {key for key, result in results.items() if result["passed"]}
        due = {file_of(item.nodeid) for item in items if (item.nodeid, code_of(file_of(item.nodeid))) not in passed}
        latest = {result["id"]: result["seconds"] for result in results.values()}
        seconds = Counter()
        for item in items:
            seconds[file_of(item.nodeid)] += latest.get(item.nodeid, 0)
        selected = [item for item in items if file_of(item.nodeid) in due]
        kept = [results[item.nodeid, code_of(file_of(item.nodeid))] for item in items if file_of(item.nodeid) not in due]
        self.counts = {
            "all": len(items),
            "before": len(kept),
            "older": sum(result["product"] != product_digest() for result in kept),
        }
        return sorted(selected, key=lambda item: -seconds[file_of(item.nodeid)])

    def pytest_runtest_logreport(self, report):
        if hasattr(self.config, "workeroutput"):
            return
        self.seconds[report.nodeid] += report.duration
        if not report.passed:
            self.failed.add(report.nodeid)
        if report.when == "teardown":
            result = {"id": report.nodeid, "code": code_of(file_of(report.nodeid)), "passed": report.nodeid not in self.failed}
            with open(self.path, "a") as file:
                file.write(
                    "\n" + json.dumps(result | {"product": product_digest(), "seconds": round(self.seconds[report.nodeid], 1)})
                )

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        self.counts = getattr(node, "workeroutput", {}).get("counts", self.counts)

    def pytest_sessionfinish(self, session):
        if hasattr(self.config, "workeroutput"):
            self.config.workeroutput["counts"] = self.counts
        elif session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.counts.get("before"):
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter):
        if self.counts:
            before, now = self.counts["before"], len(set(self.seconds) - self.failed)
            terminalreporter.write_line(
                f"{before + now} of {self.counts['all']} tests on nodes have passed for version {version()}:"
                f" {before} in earlier runs, {self.counts['older']} of these before the last change of the formula ({self.path})"
            )
