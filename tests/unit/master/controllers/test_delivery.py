"""A rollout waits until each controller has its files from the master."""

import time

import pytest

from k8s_core.master.controllers import certificates, survey
from k8s_core.master.controllers.certificates import AwaitCertificates
from k8s_core.master.minions import remote
from k8s_core.model.runs.result import Outcome

NODES = ["controller-1", "controller-2", "controller-3"]
SURVEY = "k8s_controller.survey"


@pytest.fixture
def share(tmp_path, monkeypatch):
    """The share of controller-2. Those of the others are not made yet."""
    directory = tmp_path / "pki/hosts/controller-2/kubernetes_controller_pki"
    directory.mkdir(parents=True)
    for name in ("a.crt", "a.key", ".new-a.key"):
        (directory / name).write_text(f"{name}\n")
    monkeypatch.setattr(certificates, "RETRY_S", 0)
    return directory


@pytest.fixture
def files(share, node_status):
    return {name: value for name, value in node_status("controller-2")["files"].items() if name in ("a.crt", "a.key")}


@pytest.fixture
def surveyed(share, new_run, minions, node_status):
    """Return a function: a run after its survey. controller-2 responds with these fields in turn, and stays at the last."""

    def make(*fields, **request):
        queue = list(fields)

        def status(node, **_):
            response = (queue.pop(0) if len(queue) > 1 else queue[0]) if node == "controller-2" else {}
            return node_status(node, **response) if isinstance(response, dict) else response

        minions.functions[SURVEY], run = status, new_run(**request)
        run.cluster = survey.gather(run, run.config["controllers"], {}, remote.controller.survey())
        return run

    return make


@pytest.mark.parametrize("more", [{}, {"b.crt": "of an earlier release"}])
def test_nobody_is_asked_if_the_survey_found_all(surveyed, minions, files, more):
    assert AwaitCertificates().attempt(surveyed({"files": files | more})).outcome is Outcome.OK
    assert minions.targets(SURVEY) == [NODES]


def test_only_who_lacks_a_file_is_asked_until_it_arrives(surveyed, minions, files):
    old, new = {"files": {**files, "a.key": "another"}, "member": {"leads": True}}, {"files": files, "due": ["etcd"]}
    run = surveyed(old, old, new)
    assert AwaitCertificates().attempt(run).outcome is Outcome.OK
    assert minions.targets(SURVEY) == [NODES, ["controller-2"], ["controller-2"]]
    assert (run.cluster.controllers["controller-2"]["due"], run.cluster.controllers["controller-2"]["member"]) == (
        ["etcd"],
        {"leads": True},
    )


def test_file_that_does_not_arrive_is_named(surveyed, files, testmode, monkeypatch):
    monkeypatch.setattr(certificates, "DELIVERY_S", 0)
    result = AwaitCertificates().attempt(surveyed({"files": {**files, "a.key": "another"}}, test=testmode))
    assert result.outcome is Outcome.FAILED
    assert [name for name in ("controller-1", "controller-2", "a.crt", "a.key") if name in result.message] == [
        "controller-2",
        "a.key",
    ]


@pytest.mark.parametrize("response", [None, "no such function", {"errors": ["wrong"]}])
def test_node_without_a_status_lacks_all(surveyed, monkeypatch, response):
    monkeypatch.setattr(certificates, "DELIVERY_S", 0)
    result = AwaitCertificates().attempt(surveyed({"errors": ["wrong"]}, response))
    assert result.outcome is Outcome.FAILED
    assert "a.crt, a.key" in result.message


def test_silent_node_is_not_waited_for(surveyed, minions, monkeypatch):
    run = surveyed({"files": {}})
    minions.unreachable = {"controller-2"}
    monkeypatch.setattr(time, "sleep", lambda seconds: pytest.fail("it waits"))
    assert AwaitCertificates().attempt(run).outcome is Outcome.FAILED


def test_test_run_expects_no_file_that_it_would_make(surveyed, share, files):
    run = surveyed({"files": {**files, "a.key": "another"}}, test=True)
    run.planned_paths.add(str(share / "a.key"))
    assert AwaitCertificates().attempt(run).outcome is Outcome.PLANNED
