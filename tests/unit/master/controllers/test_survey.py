"""What the master concludes from the responses of the controllers."""

import pytest

from k8s_core.master.controllers import survey
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine import health
from k8s_core.master.minions import minion_keys, remote
from k8s_core.master.minions.formula import Formula
from k8s_core.master.state import cluster
from k8s_core.model.runs.result import Outcome

NODES = {"controller-1": "10.8.0.101", "controller-2": "10.8.0.102", "controller-3": "10.8.0.103"}
KEYS = {"minions": ["controller-1", "web-1"], "minions_pre": ["controller-2"], "minions_rejected": ["controller-3"]}
SURVEY = "k8s_controller.survey"
NO_FUNCTION = "'k8s_controller.survey' is not available."


@pytest.fixture
def respond(minions, node_status):
    """Return a function: give some nodes other fields in their responses."""

    def set_fields(fields):
        minions.functions[SURVEY] = lambda node, **_: node_status(node, **fields.get(node, {}))

    set_fields({})
    return set_fields


@pytest.fixture
def installs(monkeypatch):
    """The nodes of each ``Formula.install``."""
    calls = []
    monkeypatch.setattr(Formula, "install", lambda self, transport, nodes: calls.append(nodes) or [])
    monkeypatch.setattr(survey, "RETRY_S", 0)
    return calls


def test_one_job_surveys_all(new_run, minions, respond, installs):
    run = new_run()
    cluster = survey.gather(run, NODES, {}, remote.controller.survey())
    assert (list(cluster.controllers), cluster.errors, cluster.unsynced, installs) == ([*NODES], [], [], [])
    assert [job.nodes for job in minions.jobs] == [[*NODES]]
    assert run.health.keys() == NODES.keys()


def test_outdated_nodes_get_the_code_and_are_asked_until_they_use_it(new_run, minions, node_status, installs):
    early = {"controller-1": [NO_FUNCTION] * 2, "controller-2": [node_status("controller-2", code={})]}
    minions.functions[SURVEY] = lambda node, **_: early[node].pop() if early.get(node) else node_status(node)
    cluster = survey.gather(new_run(), NODES, {}, remote.controller.survey())
    assert (list(cluster.controllers), cluster.errors) == ([*NODES], [])
    assert installs == [["controller-1", "controller-2"]]
    assert minions.targets(SURVEY) == [[*NODES], ["controller-1", "controller-2"], ["controller-1"]]


def test_node_that_never_loads_the_code_is_an_error(new_run, minions, node_status, installs):
    minions.functions[SURVEY] = lambda node, **_: "Traceback\nneeds Python 3.10" if node == "controller-2" else node_status(node)
    cluster = survey.gather(new_run(), NODES, {}, remote.controller.survey())
    assert cluster.errors == ["controller-2: needs Python 3.10"]
    assert list(cluster.controllers) == ["controller-1", "controller-3"]


def test_bare_nodes_get_the_code_unasked(new_run, minions, respond, installs):
    assert list(survey.gather(new_run(), NODES, {}, remote.controller.survey(), bare=True).controllers) == [*NODES]
    assert installs == minions.targets(SURVEY) == [[*NODES]]


def test_test_run_sends_no_code(new_run, respond, installs):
    respond({"controller-2": {"code": {}}})
    run = new_run(test=True)
    assert Survey().attempt(run).outcome is Outcome.UNKNOWN
    assert (run.cluster.unsynced, installs) == (["controller-2"], [])


@pytest.mark.parametrize("bare", [False, True])
def test_silent_controller_is_an_error(new_run, minions, respond, installs, bare):
    minions.unreachable, minions.keys = {"controller-2"}, KEYS
    cluster = survey.gather(new_run(), NODES, {}, remote.controller.survey(), bare=bare)
    assert cluster.errors == [minion_keys.no_response("controller-2", KEYS)]
    assert list(cluster.controllers) == ["controller-1", "controller-3"]


@pytest.mark.parametrize(
    ("minion", "facts"),
    [
        ("controller-1", ["accepted", "`df -h /var`", "`salt controller-1 test.ping`"]),
        ("controller-2", ["`salt-key -a controller-2`"]),
        ("controller-3", ["rejected"]),
        ("controler-1", ["nearest: controller-1", "controller-1, web-1"]),
        ("zzz", ["no key"]),
    ],
)
def test_silence_is_explained_by_the_key(minion, facts):
    error = minion_keys.no_response(minion, KEYS)
    assert error.startswith(f"kubernetes_controller:controllers:{minion}: ")
    assert [fact for fact in facts if fact not in error] == []


def test_common_error_is_reported_once(new_run, respond):
    respond({"controller-1": {"errors": ["a", "b"]}, "controller-2": {"errors": ["a"]}})
    cluster = survey.gather(new_run(), NODES, {}, remote.controller.survey())
    assert cluster.errors == ["controller-1, controller-2: a", "controller-1: b"]
    assert list(cluster.controllers) == ["controller-3"]


@pytest.mark.parametrize(
    ("theirs", "differing"),
    [
        ({**NODES, "controller-2": "10.8.0.112"}, "controller-2"),
        ({"controller-1": "10.8.0.101", "controller-3": "10.8.0.103"}, "controller-2"),
        ({**NODES, "controller-4": "10.8.0.104"}, "controller-4"),
    ],
)
def test_other_controllers_in_a_pillar_are_an_error(new_run, respond, theirs, differing):
    respond({"controller-1": {"controllers": theirs}})
    (error,) = survey.gather(new_run(), NODES, {}, remote.controller.survey()).errors
    assert error.startswith("controller-1: kubernetes_controller:controllers ")
    assert f"(different: {differing})" in error


def test_union_of_two_clusters_is_one_error(new_run, respond):
    first, second = {"a-1": "10.8.0.101", "a-2": "10.8.0.102"}, {"b-1": "10.8.0.103"}
    respond({node: {"controllers": own} for own in (first, second) for node in own})
    (error,) = survey.gather(new_run(), first | second, {}, remote.controller.survey()).errors
    assert "a-1, a-2; b-1" in error


@pytest.mark.parametrize(("request_", "passed"), [({}, False), ({"test": True}, True), ({"overrule_test": True}, True)], ids=str)
def test_minion_in_test_mode_blocks_a_real_run(new_run, respond, installs, request_, passed):
    respond({"controller-2": {"test": True}})
    result = Survey().attempt(new_run(**request_))
    assert result.passed is passed
    assert passed or result.message.startswith("controller-2: ")


def test_stop_ends_the_survey(new_run, respond, installs):
    run = new_run()
    run.stop_requested = lambda: True
    assert Survey().attempt(run).outcome is Outcome.STOPPED


def test_notes_become_warnings(new_run, respond, installs):
    respond(dict.fromkeys(NODES, {"notes": ["no release"]}))
    assert Survey().attempt(new_run()).warnings == ["controller-1, controller-2, controller-3: no release"]


@pytest.mark.parametrize("malformed", ["no such function", {}, {"serving": True, "certificates": 7}])
def test_only_changed_nodes_are_asked_for_their_health(new_run, minions, respond, malformed):
    run = new_run()
    run.cluster = survey.gather(run, NODES, {}, remote.controller.survey())
    del run.health["controller-1"], run.health["controller-2"]
    responses = {"controller-1": {"serving": False, "certificates": {}}, "controller-2": malformed}
    minions.functions["k8s_controller.health"] = responses.get
    health.complete(run)
    assert minions.targets("k8s_controller.health") == [[*responses]]
    assert {node: health["serving"] for node, health in run.health.items()} == {"controller-1": False, "controller-3": True}


@pytest.mark.parametrize(
    ("mark", "source", "is_sent"),
    [({"state": "founded"}, "pillar", True), ({}, "pillar", False), ({"state": "founded"}, "deployed", False)],
)
def test_survey_by_the_pillar_brings_the_defaults_to_a_cluster(
    new_run, minions, node_status, installs, monkeypatch, mark, source, is_sent
):
    run, sent = new_run(), []
    minions.functions[SURVEY] = lambda node, defaults=None, **_: sent.append(defaults) or node_status(node)
    monkeypatch.setattr(cluster, "read", lambda directory: mark)
    run.transport.view, formula = {"source": source}, run.declaration.formula
    Survey(required=False).execute(run)
    assert sent == [{formula.saltenv: formula.defaults} if is_sent else None] * len(NODES)
