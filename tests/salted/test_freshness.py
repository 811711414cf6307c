"""
No process goes on with an older core than the one that was synced: a copy of the formula is edited while a salt-master and two
minions run, one of which has its jobs in threads.

An edition of the core has its number in two modules, and what they answer is always to be of one edition.
"""

import contextlib
import shutil
import time

import pytest
import salt.client
import salt.utils.event
import yaml

from tests.support import TIMEOUT_S

EDITED = {  # what an edition adds to modules of the core
    "model/util/messages": "EDITION = {number}",
    "master/minions/declaration": 'RECORD_DIR = "/edition {number}"',
    "master/pki/rotation": """
import os, time
from k8s_core.model.util import messages

def status(directory):
    said = f"{number} {{messages.EDITION}}"
    with open(f"{{directory}}/said", "a") as file:
        print(said, file=file)
    while os.path.exists(f"{{directory}}/wait"):
        time.sleep(0.1)
    return said
""",
}
MINIONS = ("processes", "threads")
ASK = {"module.run": [{"k8s_rotation.status": [{"directory": "DIRECTORY/{{ grains.id }}"}]}]}
SYNC = {f"sync {kind}": {f"saltutil.sync_{kind}": [{"reload_modules": True}]} for kind in ("utils", "modules")}
SLS = {
    "top": {"base": {"*": ["ask"]}},
    "ask": {"ask": ASK},
    "ask_twice": {"ask": ASK, "ask again": ASK},
    "sync_and_ask": {**SYNC, "ask": ASK},
    "reaction": {"react": {"runner.state.orchestrate": [{"args": [{"mods": "sync_and_ask"}]}]}},
}

# Long, because Salt fetches the core file by file in each sync.
pytestmark = [pytest.mark.long, pytest.mark.xdist_group("freshness")]  # one master for all of them


class Formula:
    """A copy of the formula, and what is said by the core of those who run it."""

    def __init__(self, root, directory):
        self.root, self.directory, self.number = root, directory, 0
        for part in ("kubernetes_controller", "_utils", "_modules", "_states", "_runners"):
            shutil.copytree(root / part, directory / "formula" / part, ignore=shutil.ignore_patterns("__pycache__"))
        for name in ("sls", "job", *MINIONS, "edited"):
            (directory / name).mkdir()
        for name, content in SLS.items():
            text = yaml.safe_dump(content, sort_keys=False).replace("DIRECTORY", str(directory))
            (directory / "sls" / f"{name}.sls").write_text(text)

    def edit(self):
        """Write the next edition; return what its functions answer."""
        self.number += 1
        for name, text in EDITED.items():
            path = f"_utils/k8s_core/{name}.py"
            (self.directory / "formula" / path).write_text((self.root / path).read_text() + text.format(number=self.number))
        return f"{self.number} {self.number}"

    def hear(self, name, *editions):
        """Wait until the core of this master or minion answers; it has to be that of one of these editions."""
        path, deadline = self.directory / name / "said", time.monotonic() + TIMEOUT_S
        while not path.exists() or not path.read_text():
            assert time.monotonic() < deadline
            time.sleep(0.1)
        said = path.read_text().splitlines()
        path.unlink()
        assert set(said) <= set(editions), said
        return said


@pytest.fixture(scope="module")
def formula(tmp_path_factory, helpers):
    return Formula(helpers.root, tmp_path_factory.mktemp("edited"))


@pytest.fixture(scope="module")
def master(salt_factories, formula):
    """A master that was never synced."""
    overrides = {
        "file_roots": {"base": [f"{formula.directory}/formula", f"{formula.directory}/sls"]},
        "runner_dirs": [f"{formula.directory}/formula/_runners"],
        "reactor": [{"edited": [f"{formula.directory}/sls/reaction.sls"]}],
    }
    master = salt_factories.salt_master_daemon("edited", overrides=overrides)
    with master.started():
        yield master


@pytest.fixture(scope="module")
def client(master, formula):
    """What the CLI `salt` has, connected to a master with two minions."""
    facts = {"enable_fqdns_grains": False, "enable_gpu_grains": False}
    with contextlib.ExitStack() as stack:
        for name in MINIONS:
            minion = master.salt_minion_daemon(name, overrides={**facts, "multiprocessing": name == "processes"})
            stack.enter_context(minion.started())
        client = stack.enter_context(salt.client.get_local_client(mopts=dict(master.config)))
        # Salt's loaders add `utils` to sys.path and remove it without a common lock. So the first import of the core in a
        # process can fail while another thread refreshes the modules.
        edition = formula.edit()
        client.cmd("threads", "saltutil.sync_all", kwarg={"refresh": False}, timeout=TIMEOUT_S)
        assert client.cmd("threads", "k8s_rotation.status", [str(formula.directory / "job")], timeout=TIMEOUT_S) == {
            "threads": edition
        }
        yield client


def answers(returned):
    """Return what the states that ask were answered on each minion."""
    assert all(isinstance(states, dict) for states in returned.values()), returned
    ran = {minion: sorted(states.values(), key=lambda state: state["__run_num__"]) for minion, states in returned.items()}
    assert all(state["result"] for states in ran.values() for state in states), returned
    return {
        minion: [state["changes"]["k8s_rotation.status"] for state in states if state["__id__"] == "ask"]
        for minion, states in ran.items()
    }


def ask(client, formula):
    """Return what the core of both minions answers to a job."""
    return client.cmd("*", "k8s_rotation.status", [str(formula.directory / "job")], timeout=TIMEOUT_S)


def test_runner_finds_the_current_core_without_a_sync(master, formula):
    run = master.salt_run_cli(timeout=TIMEOUT_S)
    for _ in range(2):
        formula.edit()
        assert f"/edition {formula.number}/last.json" in run.run("k8s_rollout.last").stdout


def test_a_sync_counts_for_the_next_states_of_the_same_run_and_for_the_next_job(client, formula):
    for run in (["sync_and_ask"], []):  # a highstate syncs by itself
        edition = formula.edit()
        assert answers(client.cmd("*", "state.apply", run, timeout=TIMEOUT_S)) == dict.fromkeys(MINIONS, [edition])
        assert ask(client, formula) == dict.fromkeys(MINIONS, edition)


def test_running_job_keeps_its_core_while_new_jobs_get_the_synced_one(client, formula):
    former = ask(client, formula)["processes"]
    for name in MINIONS:
        (formula.directory / name / "said").unlink(missing_ok=True)
        (formula.directory / name / "wait").touch()
    client.cmd_async("*", "state.apply", ["ask_twice"])
    for name in MINIONS:
        formula.hear(name, former)
    edition = formula.edit()
    client.cmd("*", "saltutil.sync_utils", timeout=TIMEOUT_S)
    assert ask(client, formula) == dict.fromkeys(MINIONS, edition)
    for name in MINIONS:
        (formula.directory / name / "wait").unlink()
    formula.hear("processes", former)
    formula.hear("threads", former, edition)  # Salt exchanges the modules of all threads


def test_a_schedule_of_a_minion(client, formula):
    for name in MINIONS:
        arguments = {
            "function": "k8s_rotation.status",
            "job_args": [str(formula.directory / name)],
            "seconds": 1,
            "maxrunning": 1,
        }
        client.cmd(name, "schedule.add", ["asking"], kwarg=arguments, timeout=TIMEOUT_S)
    for _ in range(2):
        former, edition = f"{formula.number} {formula.number}", formula.edit()
        assert set(client.cmd("*", "saltutil.sync_utils", timeout=TIMEOUT_S)) == set(MINIONS)
        for name in MINIONS:
            (formula.directory / name / "said").unlink(missing_ok=True)
            # On a busy machine, several jobs can begin before the minion has reloaded its modules.
            deadline = time.monotonic() + TIMEOUT_S
            while former in formula.hear(name, former, edition):
                assert time.monotonic() < deadline, f"{name} keeps running the former core"
    client.cmd("*", "schedule.delete", ["asking"], timeout=TIMEOUT_S)


def test_an_orchestration_that_a_reactor_starts(master, formula):
    for _ in range(2):
        edition = formula.edit()
        with salt.utils.event.get_master_event(master.config, master.config["sock_dir"], listen=False) as bus:
            bus.fire_event({}, "edited")
        formula.hear("edited", edition)
