"""
One lab for all system tests: three real systemd nodes, a real salt-master, real binaries.

Tests that take ``cluster`` share one control plane and leave it as they found it. Those that take ``disposable`` get a saved copy
of it, and those that take ``bare`` get nodes with nothing on them; both may leave the lab in any state, and run last.
With ``_shared``, the tests of a module go on from each other.
KC_LAB names the lab, and each lane of a whole run has one of its own; KC_KEEP=1 leaves it for a look around.
"""

import math
import os
import re
import textwrap
import time
from collections import Counter
from pathlib import Path

import pytest
from kclab import binaries, host
from kclab.lab import Lab

from tests.support import ROOT, loopback_api, results, scenarios
from tests.support.nodes import leaks
from tests.support.nodes.cluster import Cluster

HERE = Path(__file__).parent
SCENARIOS = scenarios.load()
LANES = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
INTACT = set()  # the labs that run the shared control plane as its rollout left it


def pytest_addoption(parser):
    parser.addoption("--scenarios", action="store_true", help="run exactly the tests of tests/scenarios.txt")
    parser.addoption("--rota", action="store_true", help="record the results, and choose the files by the earlier ones")
    parser.addoption("--minutes", type=float, default=math.inf, help="with --rota: start only the files that fit this budget")


@pytest.hookimpl(tryfirst=True)  # before -m and xdist read the markers
def pytest_collection_modifyitems(config, items):
    for item in items:
        if HERE in item.path.parents:
            item.add_marker("system")
            if not scenarios.find(SCENARIOS, item.nodeid):
                item.add_marker("long")
    # What a rollout left in /run is gone once a saved copy boots.
    items.sort(key=lambda item: (wipes_the_lab(item), item.path.name != "test_secrets.py", not has_rollout(item)))
    if config.getoption("scenarios", False):
        select_scenarios(config, items)


def wipes_the_lab(item):
    fixtures = getattr(item, "fixturenames", ())
    own = any(name.startswith(("bare", "disposable")) for name in fixtures)
    return own or ("lab" in fixtures and not has_rollout(item))


def has_rollout(item):
    return "watched_rollout" in getattr(item, "fixturenames", ())


def select_scenarios(config, items):
    unmatched = [scenario.id for scenario in SCENARIOS if not any(scenario.matches(item.nodeid) for item in items)]
    if unmatched:
        raise pytest.UsageError(f"tests/scenarios.txt: no test matches {', '.join(unmatched)}")
    config.hook.pytest_deselected(items=[item for item in items if not scenarios.find(SCENARIOS, item.nodeid)])
    items[:] = [item for item in items if scenarios.find(SCENARIOS, item.nodeid)]
    lanes = scenarios.assign_lanes(SCENARIOS, LANES, {item.nodeid.partition("::")[0] for item in items if has_rollout(item)})
    for item in items:
        item.add_marker(pytest.mark.xdist_group(f"lane{lanes[item.nodeid.partition('::')[0]]}"))


@pytest.hookimpl(wrapper=True, tryfirst=True)  # outermost, to see an expected failure as the skip that pytest makes of it
def pytest_runtest_makereport(item, call):
    report = yield
    if report.skipped and item.config.getoption("scenarios", False):
        report.outcome, report.longrepr = "failed", f"A scenario must not be skipped: {report.longrepr}"
        vars(report).pop("wasxfail", None)
        return report
    if report.failed and "lab" in item.fixturenames and "lab" in getattr(item, "funcargs", {}):
        directory = ROOT / "artifacts" / item.name.replace("/", "_")[:80]
        item.funcargs["lab"].evidence(directory)
        INTACT.discard(item.funcargs["lab"].name)
        report.sections.append(("evidence", str(directory)))
    return report


class Progress:
    """
    Prints each test of a lane when it ends, and a failure at once: a run that is cut off never comes to its summary.

    The summary has the duration of each scenario, and the number of scenarios and long tests that were not run.
    """

    def __init__(self, config):
        self.config, self.deselected, self.seconds = config, Counter(), Counter()

    def pytest_deselected(self, items):
        for item in items:
            if item.get_closest_marker("long"):
                self.deselected["long"] += 1
            elif item.get_closest_marker("system"):
                self.deselected["scenarios"] += 1

    def pytest_sessionfinish(self):
        if hasattr(self.config, "workeroutput"):
            self.config.workeroutput["deselected"] = dict(self.deselected)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        self.deselected = getattr(node, "workeroutput", {}).get("deselected", self.deselected)

    def pytest_terminal_summary(self, terminalreporter):
        if self.seconds:
            terminalreporter.section("scenarios, with their fixtures")
        for (lane, scenario), seconds in sorted(self.seconds.items()):
            terminalreporter.write_line(f"{lane:3} {seconds:5.0f} s  {scenario}")
        for tier, description in {"scenarios": "tests of the scenarios", "long": "long tests"}.items():
            if self.deselected.get(tier):
                terminalreporter.write_line(f"not run: {self.deselected[tier]} {description} (tests/run --{tier})")

    def pytest_runtest_logreport(self, report):
        terminal = self.config.pluginmanager.get_plugin("terminalreporter")
        if not terminal or hasattr(self.config, "workeroutput"):  # a lane sends its reports to the process that started it
            return
        lane, nodeid = getattr(report, "worker_id", ""), re.sub(r"@lane\d+$", "", report.nodeid)
        if scenario := scenarios.find(SCENARIOS, nodeid):
            self.seconds[lane, scenario.id] += report.duration
        if lane and nodeid.startswith("tests/system/") and report.duration > 10:
            terminal.write_line(f"\n{time.strftime('%H:%M:%S')}  {lane}  {report.when} {report.duration:.0f} s  {nodeid}")
        if report.failed:
            terminal.write_line(f"\n{nodeid}, {report.when}: {report.longreprtext[-2000:]}\n{report.capstdout[-4000:]}")


def pytest_configure(config):
    config.pluginmanager.register(Progress(config))
    minutes = config.getoption("minutes", math.inf)
    if not minutes > 0 or (minutes < math.inf and not config.getoption("rota")):
        raise pytest.UsageError("--minutes takes a positive number, and goes with --long: tests/run --long --minutes 60")
    if config.getoption("rota", False):
        path = binaries.default_cache() / "results.jsonl"
        config.pluginmanager.register(results.Rota(config, path, minutes, needs_fresh_lab="tests/system/test_secrets.py"))


def pytest_runtest_teardown(item):
    if wipes_the_lab(item):
        INTACT.clear()


@pytest.fixture(scope="session")
def code_blocks():
    """A function that returns the fenced code blocks of a document of the checkout: [(language and words, text)]."""
    fence = re.compile(r"^( *)```(\S[^\n]*)\n(.*?)^\1```$", re.M | re.S)  # in a list they are indented

    def blocks(document):
        return [(words, textwrap.dedent(text)) for _, words, text in fence.findall((ROOT / document).read_text())]

    return blocks


ETCD_HOME, ETCD_UNIT = "/opt/somebody-elses", "somebody-elses-etcd"


@pytest.fixture(scope="session")
def external_etcd():
    """
    A function that runs an etcd member on each node, as a transient unit that the formula knows nothing of.

    ``certificates`` are the PEM texts ca, server, server_key, peer, peer_key of each node (by its name).
    """

    def start(cluster, port, certificates):
        mirror = cluster.lab.fill_mirror()
        archive = max(mirror.glob("etcd/v*/*.tar.gz")).relative_to(mirror)
        fetch = f"curl -sSf http://10.8.0.10:8080/{archive} | tar -xz -C {ETCD_HOME} --strip-components=1"
        members = ",".join(f"{node.name}=https://{node.address}:{port + 1}" for node in cluster.nodes)
        for node in cluster.nodes:
            for name, text in certificates[node.name].items():
                node.write(f"{ETCD_HOME}/{name}", text, 0o600)
            node.exec(["bash", "-eo", "pipefail", "-c", fetch])
            client, peer = f"https://{node.address}:{port}", f"https://{node.address}:{port + 1}"
            flags = {
                "name": node.name, "data-dir": f"{ETCD_HOME}/data", "initial-cluster": members,
                "listen-client-urls": client, "advertise-client-urls": client, "client-cert-auth": "true",
                "listen-peer-urls": peer, "initial-advertise-peer-urls": peer, "peer-client-cert-auth": "true",
                "trusted-ca-file": f"{ETCD_HOME}/ca", "peer-trusted-ca-file": f"{ETCD_HOME}/ca",
                "cert-file": f"{ETCD_HOME}/server", "key-file": f"{ETCD_HOME}/server_key",
                "peer-cert-file": f"{ETCD_HOME}/peer", "peer-key-file": f"{ETCD_HOME}/peer_key",
            }  # fmt: skip
            words = [f"--{flag}={value}" for flag, value in flags.items()]
            unit = ["systemd-run", "--quiet", "--no-block", f"--unit={ETCD_UNIT}", "-p", "Type=notify"]
            node.exec([*unit, f"{ETCD_HOME}/etcd", *words])
        for node in cluster.nodes:
            asked = ["systemctl", "is-active", ETCD_UNIT]
            cluster.wait_for(f"etcd of {node.name}", lambda node=node, asked=asked: not node.exec(asked, check=False).returncode)
        return [f"https://{node.address}:{port}" for node in cluster.nodes]

    return start


@pytest.fixture(scope="session")
def real_binaries(tmp_path_factory):
    """{name: path} of the real binaries of the lab's releases on this machine, for tests that need no node."""
    return loopback_api.binaries_in(tmp_path_factory.mktemp("etcd"))


def boot(suffix="", count=None):
    """Yield a lab that runs for as long as its session."""
    host.check()
    lane = os.environ.get("PYTEST_XDIST_WORKER")
    lab = Lab(os.environ.get("KC_LAB", "systest") + suffix + (f"-{lane}" if lane else ""))
    if not os.environ.get("KC_KEEP"):
        lab.down()
    lab.boot_with_mirror(count)
    yield lab
    if not os.environ.get("KC_KEEP"):
        lab.down()


@pytest.fixture(scope="session")
def lab():
    yield from boot()


@pytest.fixture(scope="session")
def smaller_lab():
    """A lab of one controller; who needs it has it in the place of ``lab``."""
    yield from boot("-1", count=1)


@pytest.fixture(scope="session")
def fresh_rollouts():
    """A function that runs ``lab up`` once, saves the lab, and returns the finished command and what was recorded (``leaks``)."""
    rollouts = {}

    def roll_out(lab):
        if lab.name not in rollouts:
            cluster = Cluster(lab)
            if lab.record.get("used"):
                lab.reset()
            with leaks.watched(cluster) as watch:
                rollouts[lab.name] = watch.said(cluster.lab_up()), watch
            if not rollouts[lab.name][0].returncode:
                lab.save()
            INTACT.add(lab.name)
        return rollouts[lab.name]

    return roll_out


@pytest.fixture(scope="module")
def watched_rollout(lab, fresh_rollouts):
    return fresh_rollouts(lab)


@pytest.fixture(scope="module")
def rollout(watched_rollout):
    """The fresh rollout that the cluster of this session comes from."""
    return watched_rollout[0]


def intact(lab, rollout):
    assert rollout.returncode == 0, rollout.stdout[-3000:] + rollout.stderr[-2000:]
    cluster = Cluster(lab)
    if lab.name not in INTACT:
        cluster.reload()
        INTACT.add(lab.name)
    return cluster


def dispose(lab):
    """Yield the lab for any use. Afterwards its minions are off, so that they take no processor from the next lab."""
    INTACT.discard(lab.name)
    lab.note(used=True)
    yield Cluster(lab)
    INTACT.discard(lab.name)
    if not os.environ.get("KC_KEEP"):
        for node in lab.minions:
            node.kill()


@pytest.fixture(scope="module")
def cluster(lab, rollout):
    return intact(lab, rollout)


@pytest.fixture
def disposable(lab, rollout):
    """A running cluster that the test may leave in any state."""
    INTACT.discard(lab.name)  # what earlier tests left, such as backups, would depend on the order of files
    intact(lab, rollout)
    yield from dispose(lab)


@pytest.fixture(scope="module")
def disposable_shared(lab, rollout):
    """A running cluster that the tests of a module may leave in any state."""
    INTACT.discard(lab.name)
    intact(lab, rollout)
    yield from dispose(lab)


@pytest.fixture
def bare(lab):
    """The lab with bare nodes and a master that knows of no cluster."""
    lab.reset()
    yield from dispose(lab)


@pytest.fixture(scope="module")
def bare_shared(lab):
    """Nodes that are bare when the module's first test gets them."""
    lab.reset()
    yield from dispose(lab)


@pytest.fixture(scope="module")
def replaceable(lab):
    """The lab in whatever state, for a module that boots a saved cluster in its place."""
    yield from dispose(lab)


@pytest.fixture
def pillar(cluster):
    """Lay a pillar over the lab's; afterwards it is taken away and applied away."""
    used = []

    def lay(declared):
        used.append(declared)
        cluster.pillar(declared)

    yield lay
    if used:
        cluster.go_back()
