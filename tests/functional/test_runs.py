"""A workflow as a state of a real state run of Salt: the run lock, a stop, and what Salt is told. Its steps are the test's."""

import dataclasses
import json
import signal
import threading
import time
from collections.abc import Callable

import pytest
import yaml

from k8s_core.master.commands import execution
from k8s_core.master.engine.step import Step
from k8s_core.master.minions import declaration
from k8s_core.master.state.lock import run_lock
from k8s_core.master.workflows.catalog import WORKFLOWS
from k8s_core.model.runs.request import Workflow
from k8s_core.model.runs.result import Outcome, Result
from tests.support import TIMEOUT_S

SLS = """
The workflow:
  k8s_workflow.run:
    - workflow: pki
    - failhard: True
What follows:
  test.nop
"""


@dataclasses.dataclass(frozen=True)
class Call(Step):
    function: Callable

    def execute(self, run):
        return self.function() or Result()


@pytest.fixture
def orchestrate(minion, minions, declared, tmp_path, monkeypatch):
    """Return a function that runs a workflow of these functions. It returns the states by their IDs."""

    def run(*functions, test=False):
        steps = [Call(f"Step {number}", function) for number, function in enumerate(functions, 1)]
        monkeypatch.setitem(WORKFLOWS, Workflow.PKI, WORKFLOWS[Workflow.PKI]._replace(phases=steps))
        (tmp_path / "states").mkdir(exist_ok=True)
        (tmp_path / "states/site.sls").write_text(SLS)
        monkeypatch.setattr(declaration, "RECORD_DIR", str(tmp_path))
        own = {"pki": {"directory": str(tmp_path / "pki")}}
        (tmp_path / "salt/cachedir").mkdir(parents=True, exist_ok=True)
        apply = minion(file_roots=[tmp_path / "states"], master=True).modules["state.sls"]
        states = apply("site", test=test, pillar={"kubernetes_controller": declared | own}, concurrent=True)
        assert isinstance(states, dict), states
        return {tag.split("_|-")[1]: state["result"] for tag, state in states.items()}

    return run


@pytest.fixture
def requested(minion, declared, tmp_path, monkeypatch):
    """Return a function that gives a workflow this pillar. It returns the request's ``skip`` and ``batch_size``, or the error."""

    def answer(name, request, *_):
        return {"name": name, "result": True, "changes": {}, "comment": json.dumps([request.skip, request.batch_size])}

    def run(workflow, pillar):
        monkeypatch.setattr(execution, "run_as_state", answer)
        (tmp_path / "states").mkdir()
        (tmp_path / "states/site.sls").write_text(f"The workflow: {{k8s_workflow.run: [workflow: {workflow}]}}")
        apply = minion(file_roots=[tmp_path / "states"], master=True).modules["state.sls"]
        (state,) = apply("site", test=True, pillar={"kubernetes_controller": declared, **pillar}, concurrent=True).values()
        return json.loads(state["comment"]) if state["result"] else state["comment"]

    return run


@pytest.mark.parametrize(
    ("workflow", "pillar", "expected"),
    [
        ("deploy", {"skip": "w1,db-*", "batch_size": "10%"}, [["w1", "db-*"], "10%"]),
        ("reboot", {"skip": ["w1"], "batch_size": 2}, [["w1"], 2]),
        ("reboot", {"kubernetes_controller_reboot": {"skip": ["w1"], "batch_size": 2}}, [["w1"], 2]),
        ("rotate_ca", {"skip": ["w1"], "kubernetes_controller_reboot": {"batch_size": 2}}, [[], 0]),
    ],
)
def test_only_deploy_and_reboot_take_skip_and_batch_size(requested, workflow, pillar, expected):
    assert requested(workflow, pillar) == expected


@pytest.mark.parametrize(
    ("pillar", "error"),
    [
        ({"batch_size": "half"}, "batch_size: expected a whole number"),
        ({"batch_size": 2, "kubernetes_controller_reboot": {"batch_size": 3}}, "pillar: batch_size has another value"),
    ],
)
def test_orchestration_refuses_a_wrong_batch_size(requested, pillar, error):
    assert requested("reboot", pillar).startswith(error)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("{skip: w1 w2}", "Write w1,w2"),
        ("{skip: w1, w2}", "skip: ['w1', 'w2']"),
        ("{skip:w1}", "skip: VALUE"),
        ("{skip: 'w[1:3]'}", "compound targets"),
        ("{nodes: w1}", "Write it below kubernetes_controller_reboot"),
        ("{kubernetes_controller_reboot: {skip: w1,w2}}", "skip: ['w1', 'w2']"),
        ("{kubernetes_controller_reboot: {nodes:w1}}", "nodes: VALUE"),
        ("{kubernetes_controller_reboot: {nodes: ''}}", "nodes: expected a name"),
        ("{kubernetes_controller_reboot: {sls: patch kernel}}", "Write patch,kernel"),
    ],
)
def test_orchestration_loses_no_part_of_a_list(requested, text, words):
    assert words in requested("reboot", yaml.safe_load(text))


def is_locked(directory):
    with run_lock(str(directory), "the test", lambda holder: False) as acquired:
        return not acquired


def record(directory):
    return json.loads((directory / "last.json").read_text())


def test_lock_is_held_until_the_workflow_ends_even_by_failhard(orchestrate, tmp_path):
    locked = []
    results = orchestrate(lambda: locked.append(is_locked(tmp_path)), lambda: Result("no", Outcome.FAILED), pytest.fail)
    assert results == {"The workflow": False, "Step 1": True, "Step 2": False}
    assert (locked, is_locked(tmp_path)) == ([True], False)


def test_dry_run_does_not_wait_for_the_lock(orchestrate, tmp_path):
    with run_lock(str(tmp_path), "the restore", lambda holder: False):
        assert orchestrate(lambda: Result("would", Outcome.PLANNED), test=True)["The workflow"] is None


def test_orchestration_waits_for_the_lock(orchestrate, tmp_path, caplog):
    events = []

    def hold_until_it_waits():
        deadline = time.monotonic() + TIMEOUT_S
        with run_lock(str(tmp_path), "the restore", lambda holder: False):
            holding.set()
            while "the restore" not in caplog.text and time.monotonic() < deadline:
                time.sleep(0.05)
            events.append("released")

    holding = threading.Event()
    threading.Thread(target=hold_until_it_waits, daemon=True).start()
    holding.wait()
    assert orchestrate(lambda: events.append("step"))["The workflow"] is True
    assert (events, "the restore" in caplog.text) == (["released", "step"], True)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_ends_the_run_after_its_step(orchestrate, tmp_path, number):
    handler = signal.getsignal(number)
    assert orchestrate(lambda: signal.raise_signal(number), pytest.fail) == {"The workflow": False, "Step 1": True}
    assert (record(tmp_path)["result"], record(tmp_path)["not_started"]) == ("stopped", ["Step 2"])
    assert signal.getsignal(number) is handler
