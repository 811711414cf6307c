"""What holds for every plan, on a simulated cluster. The examples are the same in each run."""

import itertools
import json
import tempfile
from typing import NamedTuple

import pytest
from hypothesis import HealthCheck, Phase, assume, configuration, example, given, settings
from hypothesis import strategies as st

from k8s_core.master.controllers.certificates import TakeBackCertificates
from k8s_core.master.controllers.steps import Apply, AwaitAll, StartAll
from k8s_core.master.pki import rotation
from k8s_core.model.config.schema import API, ORDER
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.simulation import BUNDLES, Cluster, Interruption, Machine, public_keys

CACHE = tempfile.TemporaryDirectory()
configuration.set_hypothesis_home_dir(CACHE.name)  # not in the checkout

NODES = ["c1", "c2", "c3", "c4", "c5"]
CHANGES = [
    {},
    {"apiserver": {"settings": {"v": 3}}},
    {"release": "1.37.3", "etcd": {"settings": {"snapshot-count": 5000}}},
    {"release": "1.36.3"},
    {"endpoint": {"host": "10.8.0.100"}},  # new certificates, which are provisional until the rehearsal has passed
]
ETCD_CHANGE = CHANGES[2]


def seeded(examples):
    phases = (Phase.explicit, Phase.generate)  # shrinking would take minutes
    return settings(
        max_examples=examples,
        derandomize=True,
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
        phases=phases,
        report_multiple_bugs=False,
    )


class Situation(NamedTuple):
    """What has become of a healthy cluster of ``size`` controllers, and of its pillar."""

    size: int
    faults: dict
    removed: list
    added: bool
    change: dict
    leader: str


@st.composite
def situations(draw):
    """Those that a deploy has to repair: a majority of the members has its data, and some controller stays."""
    size = draw(st.sampled_from([3, 5, 4, 2, 1]))
    nodes = st.sampled_from(NODES[:size])
    faults = draw(st.dictionaries(nodes, st.sampled_from(["etcd stopped", "API server stopped", "lost", "gone"]), max_size=2))
    removed = sorted({*draw(st.lists(nodes, max_size=2)), *(node for node, fault in faults.items() if fault == "gone")})
    missing = [
        node for node, fault in faults.items() if fault in ("lost", "gone") or (fault == "etcd stopped" and node in removed)
    ]
    assume(size - len(missing) > size // 2 and {*NODES[:size]} - {*removed, *missing})
    added, stopped = draw(st.booleans()), [node for node, fault in faults.items() if fault == "etcd stopped"]
    apiservers = [node for node in NODES[:size] if node not in removed and faults.get(node, "etcd stopped") == "etcd stopped"]
    serving = apiservers and size - len({*missing, *stopped}) > size // 2
    assume(serving or not (missing or removed or added))  # a cluster that is down is repaired before its members change
    return Situation(size, faults, removed, added, draw(st.sampled_from(CHANGES)), draw(nodes))


def interruptions(steps):
    return st.builds(Interruption, st.sampled_from(["stop", "fail", "kill"]), st.sampled_from(range(steps)))


@pytest.fixture(scope="module")
def healthy(tmp_path_factory):
    """Return a function that returns a new cluster of so many controllers."""
    root, numbers, originals = tmp_path_factory.mktemp("clusters"), itertools.count(), {}

    def copy(size):
        if size not in originals:
            originals[size] = Cluster(root / f"original-{size}", NODES[:size])
            assert originals[size].run("deploy").errors == []
        return originals[size].copy(root / str(next(numbers)))

    return copy


def arrange(healthy, situation):
    cluster = healthy(situation.size)
    cluster.declare(
        [node for node in cluster.nodes if node not in situation.removed] + ["c6"] * situation.added, **situation.change
    )
    cluster.leader = situation.leader
    for node, fault in situation.faults.items():
        if fault in ("lost", "gone"):
            cluster.machines[node] = Machine(responds=fault == "lost")
        else:
            cluster.machines[node].running.remove("etcd" if fault == "etcd stopped" else API)
    return cluster


def assert_converged(cluster):
    """There is one end for each pillar, so all runs that pass this have reached the same."""
    assert cluster.violations == []
    assert {node: cluster.due(node) for node in cluster.nodes} == {node: [] for node in cluster.nodes}
    assert {node for component in ORDER for node in cluster.running(component)} == {*cluster.members} == {*cluster.nodes}
    state = json.loads((cluster.directory / "cluster.json").read_text())
    assert (state["nodes"], state["members"]) == (cluster.config["controllers"], cluster.members)
    assert rotation.status(str(cluster.directory)) == {}


def assert_no_later_step(trace):
    """Only what cleans up, or ends an outage, may follow an interruption."""
    kind, after, _ = trace.interruption
    failed = next((index for index, result in enumerate(trace.results) if not result.passed), None)
    if kind == "fail" and failed is None:
        assert trace.outcome is Outcome.OK
        return
    later, remedies = (trace.steps[failed + 1 :], trace.steps[failed].on_failure) if kind == "fail" else (trace.steps[after:], ())
    cleanup = (TakeBackCertificates, StartAll, AwaitAll)
    assert [step for step in later if step not in remedies and not isinstance(step, cleanup)] == []


@pytest.mark.slow
@seeded(15)
@given(situations())
@example(Situation(3, {"c3": "etcd stopped"}, [], False, ETCD_CHANGE, "c1"))
@example(Situation(3, {"c3": "etcd stopped"}, [], True, {}, "c1"))
@example(Situation(3, {"c3": "gone"}, ["c3"], False, ETCD_CHANGE, "c1"))
def test_deploy_keeps_quorum_and_converges(healthy, situation):
    cluster = arrange(healthy, situation)
    assert cluster.run("deploy", remove=situation.removed).errors == []
    assert_converged(cluster)
    assert [step for step in cluster.run("deploy").steps if isinstance(step, Apply)] == []


@pytest.mark.slow
@seeded(12)
@given(situations(), interruptions(21))
def test_interrupted_deploy_resumes(healthy, situation, interruption):
    cluster = arrange(healthy, situation)
    assert_no_later_step(cluster.run("deploy", interruption, remove=situation.removed))
    assert cluster.run("deploy", remove=situation.removed).errors == []
    assert_converged(cluster)


AUTHORITIES = st.lists(st.sampled_from([name.partition(".")[0].removesuffix("-ca") for name in BUNDLES]), min_size=1, unique=True)


@pytest.mark.slow
@seeded(5)
@given(AUTHORITIES, st.booleans(), st.data())
def test_interrupted_rotation_resumes(healthy, names, overlap, data):
    cluster, arguments = healthy(2), {"authority": names, "overlap": overlap, "confirm": True}
    before = cluster.share("c1")
    trace = cluster.run("rotate_ca", data.draw(interruptions(45 if overlap else 19)), **arguments)
    assert_no_later_step(trace)
    if trace.outcome is not Outcome.OK:
        assert cluster.run("rotate_ca", **arguments).errors == []
    assert_converged(cluster)
    for bundle in BUNDLES:
        (former,), (present,) = public_keys(before[bundle]), public_keys(cluster.share("c1")[bundle])
        assert (present != former) is bundle.startswith(tuple(names))


def rotate(names, until=None, overlap=True):
    return "rotate_ca", {"authority": names, "until": until if overlap else None, "overlap": overlap, "confirm": True}


EVICT = "evict", {"evict": "c2", "confirm": True}
REMOVE = "deploy", {"remove": ["c2"]}
ROTATIONS = st.builds(rotate, AUTHORITIES, st.sampled_from([None, "trust", "sign"]), st.booleans())


def commands(kinds, count):
    return st.lists(st.tuples(kinds, st.none() | interruptions(40)), max_size=count)


@pytest.mark.slow
@seeded(5)
@given(commands(ROTATIONS, 1), commands(st.sampled_from([REMOVE, EVICT]) | ROTATIONS, 3), commands(ROTATIONS, 1))
@example([], [(REMOVE, None), (rotate("all", "sign"), None)], [])
@example([(rotate("etcd", "trust"), None)], [], [])
@example([(rotate("all", overlap=False), Interruption("stop", 6))], [], [])
def test_no_evicted_key_is_trusted(healthy, while_declared, after_removal, after_eviction):
    """Commands on the way may be refused. The eviction at the end has to succeed, and to last."""
    cluster = healthy(2)

    def execute(sequence):
        for (workflow, arguments), interruption in sequence:
            cluster.run(workflow, interruption, **arguments)

    execute(while_declared)
    cluster.declare(["c1"])
    execute(after_removal)
    assert cluster.run("evict", **EVICT[1]).errors == []
    assert ({*cluster.members}, cluster.rejected) == ({"c1"}, {"c2"})
    for sequence in ([], after_eviction):
        execute(sequence)
        for files in (cluster.share("c1"), *(generation.files for generation in cluster.machines["c1"].live.values())):
            assert [name for name, text in files.items() if cluster.exposed["c2"] & {*public_keys(text)}] == []
