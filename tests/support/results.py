"""
Remembers the results of the long tests and the scenarios, and gives their files turns: this is the rota of ``tests/run --long``.

A fix does not void a result. Whoever makes it runs the files that it touches, and the summary counts the older results.
The tests of a file may build on each other, so a file runs as a whole, and has passed only if all of its tests have.
"""

import functools
import hashlib
import json
import math
import os
import subprocess
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support import ROOT

PRODUCT = ("kubernetes_controller", "_modules", "_states", "_pillar", "_runners", "_utils", "_grains", "tools", "FORMULA")
DAY_S = 24 * 3600
EXPIRY_DAYS = 21
UNKNOWN_S = 300  # for a file of which no test has ever ended


@dataclass(frozen=True)
class Result:
    """A line of the results file. A test gets one that has not passed when it begins, in case the run is killed."""

    id: str
    system: str
    code: str  # the digest of the test's file
    product: str
    at: float
    passed: bool
    seconds: float | None


@dataclass(frozen=True)
class File:
    """What the results say about a file of tests."""

    name: str
    passed: bool  # all its tests have, as they are now, and no result has expired
    ran_at: float  # 0 if it has never run
    seconds: float


def digest(paths: Iterable[Path]) -> str:
    return hashlib.sha256(b"".join(bytes(path) + b"\0" + (ROOT / path).read_bytes() for path in paths)).hexdigest()[:16]


@functools.cache
def product_digest() -> str:
    command = ["git", "-c", f"safe.directory={ROOT}", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *PRODUCT]
    names = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split("\0")
    return digest(Path(name) for name in sorted(names) if (ROOT / name).is_file())


@functools.cache
def code_of(file: str) -> str:
    return digest([Path(file)])


def system() -> str:
    """Return what the nodes run; "" for the lab's default."""
    return "-".join(filter(None, (os.environ.get(f"KUBERNETES_CONTROLLER_LAB_{name}") for name in ("SUITE", "MINION_SALT"))))


def file_of(nodeid: str) -> str:
    return nodeid.partition("::")[0]


def read(path: Path, until: float) -> dict[str, Result]:
    """Return the last result of each test on this system. Lines that a kill cut short, or of another format, are left out."""
    results = {}
    for line in path.read_text().splitlines() if path.exists() else ():
        try:
            result = Result(**json.loads(line))
        except (ValueError, TypeError):
            continue
        if result.system == system() and result.at <= until:
            results[result.id] = result
    return results


def files_of(nodeids: Iterable[str], results: Mapping[str, Result], now: float) -> list[File]:
    tests = defaultdict(list)
    for nodeid in nodeids:
        tests[file_of(nodeid)].append(results.get(nodeid))
    files = []
    for name, own in tests.items():
        known = [result for result in own if result]
        valid = [result for result in known if result.code == code_of(name) and now - result.at < EXPIRY_DAYS * DAY_S]
        durations = [result.seconds for result in known if result.seconds is not None]
        passed = sum(result.passed for result in valid) == len(own)
        ran_at = max((result.at for result in known), default=0)
        files.append(File(name, passed, ran_at, sum(durations) if durations else UNKNOWN_S))
    return files


def queue(files: Iterable[File], budget_s: float) -> list[File]:
    """
    Return the files in the order of their turns.

    With a budget, those that have not passed come first, and in both groups the oldest. The first file runs even if it does not
    fit. So none starves: once its result has expired, it is ahead of all that have run since, also of those that always fail.

    Without a budget, only those that have not passed run, the longest first so that the lanes end together.
    """
    if budget_s == math.inf:
        return sorted((file for file in files if not file.passed), key=lambda file: -file.seconds)
    return sorted(files, key=lambda file: (file.passed, file.ran_at))


def may_start(file: File, files: Sequence[File], left_s: float) -> bool:
    """Tell whether a file of the queue ``files`` may begin while ``left_s`` of the budget are left."""
    return file == files[0] or file.seconds <= left_s


def with_fresh_lab_first(files: Sequence[File], name: str, room_s: float) -> list[File]:
    """Move the file ``name`` to the front, if its turn comes within the ``room_s`` that all lanes have together."""
    for index, file in enumerate(files):
        room_s -= file.seconds
        if file.name == name and room_s >= 0:
            return [file, *files[:index], *files[index + 1 :]]
    return list(files)


class Rota:
    """A plugin. It orders the files, leaves out those that do not fit the budget, and adds each result to ``path``."""

    def __init__(self, config: pytest.Config, path: Path, minutes: float, needs_fresh_lab: str) -> None:
        self.config, self.path, self.budget_s, self.needs_fresh_lab = config, path, minutes * 60, needs_fresh_lab
        self.lane = getattr(config, "workerinput", {})
        self.started_at = self.lane.get("started_at", time.time())  # shared, as all lanes must come to the same order
        self.before = read(path, self.started_at)
        self.nodeids: list[str] = []
        self.queue: list[File] = []
        self.runs: dict[str, bool] = {}
        self.failed: set[str] = set()
        self.skipped: set[str] = set()
        self.seconds: Counter[str] = Counter()

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        node.workerinput["started_at"] = self.started_at

    @pytest.hookimpl(trylast=True)  # after -k has chosen
    def pytest_collection_modifyitems(self, items):
        self.nodeids = [item.nodeid for item in items]
        if self.lane:
            self.config.workeroutput["nodeids"] = self.nodeids
        self.queue = queue(files_of(self.nodeids, self.before, self.started_at), self.budget_s)
        order = with_fresh_lab_first(self.queue, self.needs_fresh_lab, self.budget_s * self.lane.get("workercount", 1))
        items[:] = [item for file in order for item in items if file_of(item.nodeid) == file.name]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item):
        name = file_of(item.nodeid)
        if name not in self.runs:
            file = next(file for file in self.queue if file.name == name)
            self.runs[name] = may_start(file, self.queue, self.started_at + self.budget_s - time.time())
        return None if self.runs[name] else True  # with a result, pytest takes the test as dealt with

    def record(self, nodeid: str, passed: bool, seconds: float | None) -> None:
        result = Result(nodeid, system(), code_of(file_of(nodeid)), product_digest(), time.time(), passed, seconds)
        with open(self.path, "a") as file:
            file.write("\n" + json.dumps(vars(result)))

    def pytest_runtest_logstart(self, nodeid):
        if not self.lane:
            self.record(nodeid, False, self.before[nodeid].seconds if nodeid in self.before else None)

    def pytest_runtest_logreport(self, report):
        if self.lane:
            return
        self.seconds[report.nodeid] += report.duration
        if not report.passed:
            (self.failed if report.failed else self.skipped).add(report.nodeid)
        if report.when == "teardown":
            self.record(report.nodeid, report.nodeid not in self.failed | self.skipped, round(self.seconds[report.nodeid], 1))

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        self.nodeids = getattr(node, "workeroutput", {}).get("nodeids", self.nodeids)

    def pytest_sessionfinish(self, session):
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.nodeids:  # all have passed before
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter):
        if self.nodeids:
            terminalreporter.section("rota")
            for line in self.summary(time.time()):
                terminalreporter.write_line(line)

    def summary(self, now: float) -> Iterable[str]:
        results = read(self.path, now)
        files = files_of(self.nodeids, results, now)
        ran, failed, skipped = ({*map(file_of, nodeids)} for nodeids in (self.seconds, self.failed, self.skipped))
        for file in (file for file in files if file.name in ran):
            outcome = (
                "FAILED" if file.name in failed else "skipped" if file.name in skipped else "passed" if file.passed else "cut off"
            )
            yield f"{outcome:7} {file.seconds:5.0f} s  {file.name}"
        yield f"{len(ran)} files ran in {(now - self.started_at) / 60:.0f} min, and {len(failed)} failed."
        if known := [file for file in files if file.ran_at]:
            oldest = min(known, key=lambda file: file.ran_at)
            yield f"The oldest result is {(now - oldest.ran_at) / DAY_S:.1f} days old ({oldest.name})."
        if len(known) < len(files):
            yield f"{len(files) - len(known)} files have never run."
        passed = {file.name for file in files if file.passed}
        tests = [results[nodeid] for nodeid in self.nodeids if file_of(nodeid) in passed]
        older = {file_of(result.id) for result in tests if result.product != product_digest()}
        yield (
            f"{len(passed)} of {len(files)} files have passed in the last {EXPIRY_DAYS} days,"
            f" {len(older)} of them before the last change of the formula ({self.path})."
        )
