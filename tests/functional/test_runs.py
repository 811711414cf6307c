"""The run lock and a stop, in real state runs of Salt."""

import fcntl
import threading
import time

import pytest

from k8s_core.master import minions, runs

JID = "20261125040000000000"
LOCKED = """
{%- set run = salt["k8s_orchestration.begin"]({"rollout": {"record_dir": "DIRECTORY"}}) %}
The lock is taken:
  cmd.run:
    - name: flock --nonblock --conflict-exit-code 7 DIRECTORY/running true
    - failhard: True
"""
STAGES = """
The first stage:
  k8s_sls.applied:
    - name: stage
The second stage:
  file.touch:
    - name: DIRECTORY/second stage
    - require:
      - k8s_sls: The first stage
"""
STAGE = """
The first step:
  module.run:
    - REQUEST
The second step:
  file.touch:
    - name: DIRECTORY/second step
"""


@pytest.fixture
def orchestrate(minion, tmp_path):
    """Return a function that applies the first of some SLS as an orchestration. It returns the states by their IDs."""

    def run(sls, pillar=None, test=False):
        for name, text in sls.items():
            (tmp_path / f"{name}.sls").write_text(text.replace("DIRECTORY", str(tmp_path)))
        master = minion(file_roots=[tmp_path], grains={"shell": "/bin/sh"})
        (tmp_path / "salt/cachedir").mkdir(parents=True, exist_ok=True)
        job = {"__pub_jid": JID, "orchestration_jid": JID}
        states = master.modules["state.sls"](next(iter(sls)), test=test, pillar=pillar, concurrent=True, **job)
        assert isinstance(states, dict), states
        return {state["__id__"]: state for state in states.values()}

    return run


def test_lock_is_held_until_the_state_run_ends_even_by_failhard(orchestrate, tmp_path):
    assert orchestrate({"locked": LOCKED})["The lock is taken"]["changes"]["retcode"] == 7
    deadline = time.monotonic() + 30
    handle = runs.lock(str(tmp_path), "the next run", lambda holder: time.monotonic() < deadline)
    assert handle
    handle.close()


def test_orchestration_waits_for_the_lock_but_a_test_run_does_not(orchestrate, tmp_path, caplog):
    handle = runs.lock(str(tmp_path), "the restore", lambda holder: False)
    assert orchestrate({"locked": LOCKED}, test=True)["The lock is taken"]["result"] is None

    def release_once_it_waits():
        deadline = time.monotonic() + 120
        while "Waiting for the restore" not in caplog.text and time.monotonic() < deadline:
            time.sleep(0.05)
        fcntl.flock(handle, fcntl.LOCK_UN)

    with handle:
        threading.Thread(target=release_once_it_waits, daemon=True).start()
        orchestrate({"locked": LOCKED})
    assert "Waiting for the restore" in caplog.text


def test_run_within_an_orchestration_shares_its_lock(orchestrate, tmp_path, monkeypatch):
    waits = []
    monkeypatch.setattr(runs, "current", lambda: runs.lock(str(tmp_path), "the inner run", waits.append) or {})
    assert orchestrate({"locked": LOCKED})["The lock is taken"]["changes"]["retcode"] == 7
    assert waits == []


def test_soft_kill_within_a_stage_stops_the_later_stages(orchestrate, tmp_path):
    stage = STAGE.replace("REQUEST", f"state.soft_kill: [{{jid: '{JID}'}}]")
    first = orchestrate({"stages": STAGES, "stage": stage})["The first stage"]
    assert (first["result"], first["halt"]) == (False, "stopped")
    assert [*tmp_path.glob("second *")] == []


@pytest.mark.parametrize("stop", [False, True])
def test_stop_that_comes_as_a_stage_ends_is_not_lost(orchestrate, tmp_path, stop):
    if stop:
        (tmp_path / "salt/cachedir/kubernetes_controller").mkdir(parents=True)
        (tmp_path / f"salt/cachedir/kubernetes_controller/stop-{JID}").touch()
    states = orchestrate({"stages": STAGES, "stage": STAGE.replace("REQUEST", "test.ping: []")}, {runs.RUN: {"jid": JID}})
    assert states["The first stage"]["result"] is not stop
    assert (tmp_path / "second stage").exists() is not stop


class BrokenKeys:
    """A store of keys that fails in one way."""

    def __init__(self, listed, rejects):
        self.list_keys, self.reject = listed, rejects

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass


def deny(**_):
    raise PermissionError("minions")


@pytest.mark.parametrize(
    "keys",
    [
        BrokenKeys(deny, deny),
        BrokenKeys(lambda: {"minions": []}, deny),
        BrokenKeys(lambda: {"minions": ["controller-2"]}, deny),
        BrokenKeys(lambda: {"minions": ["controller-2"]}, lambda **_: None),
    ],
    ids=["cannot list", "lists nothing", "cannot reject", "rejects nothing"],
)
def test_key_that_is_not_rejected_fails_the_eviction(node, monkeypatch, keys):
    monkeypatch.setattr(minions.salt.key, "get_key", lambda opts: keys)
    assert node.state("k8s_controllers.rejected", "controller-2").result is False
