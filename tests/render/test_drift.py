"""
The drift check and the SLS files ask the same questions about a controller. Otherwise a deploy would silently do nothing.

A question is a call of a function in ANSWERS, with its arguments. The formula's own states ask theirs in a dry run. For Salt's
states, SALT_STATES says which questions find their changes. tests/system/test_drift.py compares the two on real machines.
"""

import fnmatch
import grp
import inspect
import json
import os
import pwd
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from k8s_core.machine.backup import program
from k8s_core.machine.cluster import cluster_info, objects
from k8s_core.machine.etcd import hold
from k8s_core.machine.generation import binaries
from k8s_core.machine.preflight import address, directories, suite
from k8s_core.machine.report import drift, health
from k8s_core.machine.rollout import balancer
from k8s_core.model.config.types import Instance
from k8s_core.system import files, pillar, processes
from k8s_core.system.loader import JOB

RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
SHARED_ADDRESS = {"endpoint": {"managed": True, "address": "10.8.0.100"}}
BACKUPS = {"schedule": "daily", "recipients": [RECIPIENT], "destination": "offsite:a", "remotes": {"offsite": {"type": "local"}}}
CLUSTER_INFO = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "cluster-info", "namespace": "kube-public"}}
CLUSTERS = yaml.safe_load(Path(__file__).with_name("clusters.yaml").read_text())
PILLARS = {name: cluster["pillar"] for name, cluster in CLUSTERS.items()} | {
    "everything": {**SHARED_ADDRESS, "backups": BACKUPS, "objects": {"cilium": "salt://cilium.yaml"}},
    "manual mode": {**SHARED_ADDRESS, "backups": BACKUPS, "rollout": {"mode": "manual"}},
    "local backups": {"backups": {"schedule": "daily"}},
    "own cluster-info": {"objects": {"cluster-info": CLUSTER_INFO}},
}
LOG_MODE = "0751"

# The states that the drift check leaves out, by function and a pattern for the state's name, each with its reason.
EXEMPT = {
    ("k8s_component.running", "*"): "decision.due asks this for the survey",
    ("k8s_etcd.writable", "*"): "decision.due asks this for the survey",
    ("k8s_rehearsal.passed", "*"): "it acts only for a component that is due",
    ("k8s_component.renewed", "*"): "it runs only after a component has failed",
    ("k8s_health.ready", "The shared address responds"): "the state of health.sls checks the same, and more",
    ("service.dead", "kubernetes-haproxy.service"): "it is removed together with keepalived",
    ("k8s_object.files_applied", "*"): "the master's runs leave it out, and a phase of the deploy asks this",
    ("k8s_sls.flushed", "*"): "it changes nothing",
    ("k8s_sls.recorded", "*"): "the survey's is_kept",
    ("test.succeed_without_changes", "*"): "it changes nothing",
}

# For each function that looks at the machine: its answer if all is as declared, and one that means drift.
ANSWERS = {
    (binaries, "stale"): ([], ["/opt/old"]),
    (binaries, "link_conflict"): ("", "a file is in the way"),
    (binaries, "missing"): ({}, {"kubectl": "missing"}),
    (binaries, "wrong_permissions"): ({}, {"kubectl": {}}),
    (binaries, "untrusted"): ("", "others can write"),
    (binaries, "links"): ({}, {"/usr/local/bin/kubectl": None}),
    (hold, "refuse_if_held"): (None, OSError()),
    (directories, "untrusted_homes"): ([], ["others can write"]),
    (address, "refusals"): ([], ["the address is in use"]),
    (objects, "differences"): ({}, {"rules": {}}),
    (cluster_info, "updated_kubeconfig"): (None, "kubeconfig"),
    (balancer, "compare"): ({}, {"process": "start haproxy"}),
    (program, "outdated"): ({}, {"backup.pyz": b""}),
    (health, "wait"): (({}, []), ({}, ["a finding"])),
    (files, "has"): (True, False),
    (processes, "needs_reload"): (False, True),
    (processes, "is_scheduled"): (True, False),
}
# The same for functions of Python and Salt. These are replaced only for the drift check.
OTHER_ANSWERS = {
    "stat": (SimpleNamespace(st_mode=int(LOG_MODE, 8)), SimpleNamespace(st_mode=0o750)),
    "isfile": (False, True),
    "lexists": (False, True),
    "getgrnam": (None, KeyError()),
    "getpwnam": (None, KeyError()),
    "which": ("/usr/bin/program", None),
}


def directory_is_open(ask, name, mode, makedirs):
    assert mode == LOG_MODE, f"the drift check accepts {name} with mode {LOG_MODE}, but the SLS wants {mode}"
    ask("stat", name)


def timer_runs(ask, name, enable):
    assert enable, f"the drift check wants {name} to be enabled"
    processes.is_scheduled(name)
    processes.needs_reload(name)


# Each takes exactly the arguments that the drift check covers, or that matter only when the thing is created.
SALT_STATES = {
    "file.managed": lambda ask, name, contents, mode, makedirs, show_changes=True: files.has(name, contents, int(mode, 8)),
    "file.directory": directory_is_open,
    "file.absent": lambda ask, name: ask("lexists", name),
    "group.present": lambda ask, name, system: ask("getgrnam", name),
    "user.present": lambda ask, name, gid, system, shell, home, createhome: ask("getpwnam", name),
    "pkg.installed": lambda ask, name: ask("which", name),
    "service.masked": lambda ask, name: ask("which", name),
    "service.running": timer_runs,
    "service.dead": lambda ask, name, enable: ask("isfile", f"/etc/systemd/system/{name}"),
}
NO_ARGUMENTS = ("__*", "state", "fun", "order", "name_order", "require*", "watch*")


def without_job(value):
    if isinstance(value, dict):
        return {key: without_job(entry) for key, entry in value.items() if key != "job"}
    return [*map(without_job, value)] if isinstance(value, list | tuple) else value


class Controller:
    """A minion whose machine is replaced by ANSWERS. It notes each question, and answers ``drifted`` with drift."""

    def __init__(self, minion, monkeypatch, is_new):
        """A new machine gets all conditional states: it lacks accounts and packages, and has needrestart and leftover units."""
        self.minion, self.is_new, self.questions, self.drifted = minion, is_new, set(), None
        for (module, name), answers in ANSWERS.items():
            monkeypatch.setattr(module, name, self._stand_in(getattr(module, name), answers))
        monkeypatch.setattr(suite, "compare", lambda components, test: ({}, [], []))  # decision.due covers this part
        path = SimpleNamespace(basename=os.path.basename, isdir=self._is_directory, islink=lambda path: False)
        monkeypatch.setattr(drift, "os", self._replaced(os, "stat", path=self._replaced(path, "isfile", "lexists")))
        monkeypatch.setattr(drift, "grp", self._replaced(grp, "getgrnam"))
        monkeypatch.setattr(drift, "pwd", self._replaced(pwd, "getpwnam"))

    def states(self):
        """Return what the SLS of a whole controller compiles to."""
        self.minion.fake("cmd.which", return_value=None if self.is_new else "/usr/bin/program")
        self.minion.fake("user.info", return_value={} if self.is_new else {"uid": 999})
        self.minion.fake("file.file_exists", return_value=self.is_new)
        self.minion.fake("file.directory_exists", self._is_directory)
        self.minion.fake("file.get_mode", return_value=LOG_MODE)
        states, errors = self.minion.low("kubernetes_controller")
        assert errors == []
        return states

    def survey(self):
        """Return whether the drift check finds the controller converged, and its questions."""
        self.minion.fake("cmd.which", lambda cmd: self.ask("which", cmd))
        self.questions = set()
        return self.minion.modules.run(lambda: drift.is_converged(JOB, pillar.valid(JOB))), self.questions

    def questions_of(self, state):
        """Return the questions by which a state finds its changes."""
        self.questions, function = set(), f"{state['state']}.{state['fun']}"
        arguments = {key: state[key] for key in state if not any(fnmatch.fnmatch(key, other) for other in NO_ARGUMENTS)}
        if function in SALT_STATES:
            SALT_STATES[function](self.ask, **arguments)
        elif function.startswith("k8s_"):
            ret = self.minion.state(function, test=True, **arguments)
            assert (ret.result, ret.changes) == (True, {}), f"{state['__id__']} asks something that ANSWERS lacks: {ret}"
        return self.questions

    def ask(self, name, argument):
        return self._answer(f"{name}({argument})", OTHER_ANSWERS[name])

    def _answer(self, question, answers):
        self.questions.add(question)
        answer = answers[1] if question == self.drifted else answers[0]
        if isinstance(answer, Exception):
            raise answer
        return answer

    def _stand_in(self, function, answers):
        signature = inspect.signature(function)

        def stand_in(*args, **kwargs):
            (call := signature.bind(*args, **kwargs)).apply_defaults()
            for name, value in call.arguments.items():
                if signature.parameters[name].annotation is Instance:  # a whole component serves as one, too
                    call.arguments[name] = {key: value[key] for key in Instance.__required_keys__}
            return self._answer(f"{function.__name__}({json.dumps(without_job(call.arguments), sort_keys=True)})", answers)

        return stand_in

    def _replaced(self, module, *names, **others):
        stand_ins = {name: lambda argument, name=name: self.ask(name, argument) for name in names}
        return SimpleNamespace(**vars(module) | stand_ins | others)

    def _is_directory(self, path):
        return self.is_new or path != "/etc/needrestart"


@pytest.fixture(scope="module")
def shared_minion(new_minion):
    return new_minion()


@pytest.fixture
def controller(shared_minion, declared, helpers, monkeypatch):
    def with_pillar(name, is_new=True):
        values = helpers.over(declared, PILLARS[name])
        shared_minion.reset({"kubernetes_controller": values})
        interface = {"inet": [{"address": values["controllers"]["controller-1"]}]}
        shared_minion.fake("network.interfaces", return_value={"tap0": interface})
        return Controller(shared_minion, monkeypatch, is_new)

    return with_pillar


def exemption(state):
    function = f"{state['state']}.{state['fun']}"
    return next((key for key in EXEMPT if key[0] == function and fnmatch.fnmatch(state["name"], key[1])), None)


def assert_covered(controller, states):
    """Check that the drift check asks the questions of each state, and return those that only the drift check asks."""
    is_converged, asked = controller.survey()
    assert is_converged
    stopped_units, needed = [{"service": state["__id__"]} for state in states if state["fun"] == "dead"], set()
    for state in states:
        # The files of a removed unit are deleted together with it.
        if exemption(state) or (state["fun"] == "absent" and any(unit in state.get("require", ()) for unit in stopped_units)):
            continue
        questions, subject = controller.questions_of(state), f"{state['__sls__']}: {state['__id__']}"
        assert questions, f"{subject}: check it in drift.py and add it to SALT_STATES or ANSWERS, or give a reason in EXEMPT"
        assert questions - asked == set(), f"{subject}: drift.py does not ask this"
        needed |= questions
    return asked - needed


@pytest.mark.parametrize("name", PILLARS, ids=lambda name: name.replace(" ", "_"))
def test_drift_check_and_states_ask_the_same_questions(controller, name):
    machine = controller(name)
    assert assert_covered(machine, machine.states()) == set(), "no state would correct what drift.py finds here"


@pytest.mark.parametrize("name", ["three controllers with managed etcd", "everything"], ids=["plain", "everything"])
def test_drift_check_covers_the_states_of_a_prepared_machine(controller, name):
    machine = controller(name, is_new=False)
    assert_covered(machine, machine.states())


@pytest.mark.parametrize("name", ["three controllers with managed etcd", "everything", "local backups"])
def test_each_answer_that_means_drift_is_reported(controller, name):
    machine = controller(name)
    for question in machine.survey()[1]:
        machine.drifted = question
        assert not machine.survey()[0], question


def test_each_exemption_is_needed(controller):
    states = [*controller("everything").states(), *controller("manual mode").states(), *controller("IPv6").states()]
    assert {*EXEMPT} <= {*map(exemption, states)}


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"mode": "0640"}, "drift.py does not ask this"),
        ({"name": "/etc/another.conf"}, "drift.py does not ask this"),
        ({"user": "nobody"}, "unexpected keyword argument 'user'"),
        ({"fun": "append"}, "give a reason in EXEMPT"),
    ],
)
def test_state_that_differs_from_the_drift_check_is_noticed(controller, change, error):
    machine = controller("everything")
    states = machine.states()
    file = next(state for state in states if (state["state"], state["fun"]) == ("file", "managed"))
    with pytest.raises((AssertionError, TypeError), match=error):
        assert_covered(machine, [*states, file | change])
