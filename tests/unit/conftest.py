"""A master without Salt: its pillar and formula are values, and its minions are functions."""

import importlib.util
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

from k8s_core.master.backup import identity
from k8s_core.master.backup.steps import RefreshBackupKeys
from k8s_core.master.commands.runner import Runner
from k8s_core.master.engine import loop
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import minion_keys
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.formula import Formula
from k8s_core.master.minions.transport import Transport
from k8s_core.model.config.schema import file_fingerprint
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.runs.result import Result
from k8s_core.system import age, synced
from tests.support import calls, master_settings

CODE = {"modules/k8s_controller.py": b"node", "utils/k8s_core/master/engine/loop.py": b"master"}


class Minions:
    """
    What is behind ``transport``. ``functions`` has a handler for each of Salt's functions, which gets the minion's id first.
    ``jobs`` lists what was published.
    """

    def __init__(self, opts):
        self.functions, self.unreachable, self.jobs, self.keys = {}, set(), [], {}
        self.transport = Transport(opts)
        self.transport.call = mock.create_autospec(self.transport.call, side_effect=self._call)
        self.transport.apply = mock.create_autospec(self.transport.apply, side_effect=self._apply)

    def targets(self, function):
        return [job.nodes for job in self.jobs if job.function == function]

    @calls.serving
    def _call(self, nodes, function, *arguments, activity="", timeout_s=0, give_up=None, meanwhile=lambda: None, **keywords):
        meanwhile()
        nodes = [node for node in nodes if node not in self.transport.silent]
        if nodes:
            self.jobs.append(SimpleNamespace(nodes=nodes, function=function, arguments=arguments, keywords=keywords))
        self.transport.silent |= {*nodes} & self.unreachable
        return {node: self.functions[function](node, *arguments, **keywords) for node in nodes if node not in self.unreachable}

    def _apply(self, nodes, sls, pillar, test):
        responses = self._call(nodes, "state.sls", sls, pillar=pillar, test=test)
        return {node: responses.get(node) for node in nodes}


@pytest.fixture
def master_opts(tmp_path):
    return {"id": "salt_master", "cachedir": str(tmp_path / "cache"), "extension_modules": str(tmp_path / "extmods")}


@pytest.fixture
def minions(master_opts, monkeypatch):
    minions = Minions(master_opts)
    monkeypatch.setattr(minion_keys, "known", lambda opts: minions.keys)
    return minions


@pytest.fixture
def master_pillar(declared, helpers, tmp_path, monkeypatch, defaults):
    """The key kubernetes_controller, as each ``Declaration`` reads it. All files of the master are below tmp_path."""
    places = {
        "pki": {"directory": str(tmp_path / "pki")},
        "backups": {"sets": str(tmp_path / "backups")},
        "rollout": {"record_dir": str(tmp_path / "records")},
    }
    values = helpers.over(declared, places)
    monkeypatch.setattr(Declaration, "stored", property(lambda _: {"kubernetes_controller": values}))
    monkeypatch.setattr(Declaration, "of_minion", lambda *_: {"kubernetes_controller": values})
    monkeypatch.setattr(Declaration, "formula", Formula("base", defaults, CODE))
    return values


@pytest.fixture
def new_run(master_opts, master_pillar, minions, helpers):
    """Return a function: a run with these values over the pillar, and these fields of its request."""

    def make(overrides=None, **request):
        declaration = Declaration(master_opts)
        config = declaration.resolve(helpers.over(declaration.declared(None), overrides or {}))
        return Run(Request(Workflow.DEPLOY, **request), config, declaration, minions.transport)

    return make


@pytest.fixture
def node_status(master_pillar):
    """Return a function: the response to the survey of a healthy controller that has its files from the master."""

    def make(node, **fields):
        share = Path(master_pillar["pki"]["directory"], "hosts", node, "kubernetes_controller_pki")
        certificates = {"etcd": {"peer.crt": {"days": 29, "until": "2026-12-24", "subject": f"CN={node}"}}}
        return {
            "code": {"modules/k8s_controller.py": synced.digest(b"node")},
            "saltenv": "base",
            "errors": [],
            "notes": [],
            "test": False,
            "controllers": master_pillar["controllers"],
            "files": {path.name: file_fingerprint(path.read_bytes()) for path in share.glob("*")},
            "runs": ["kube-apiserver", "etcd"],
            "live": {"kube-apiserver": "1.37.2", "etcd": "3.7.3"},
            "good": ["kube-apiserver", "etcd"],
            "data": True,
            "keys": {"encryption": {}, "trusted": {}},
            "member": {},
            "due": [],
            "health": {"serving": True, "certificates": certificates},
            **fields,
        }

    return make


@pytest.fixture
def runner(helpers, master_opts, master_pillar, minions, monkeypatch, tmp_path_factory):
    """The module k8s_rollout on this master. ``runner.context`` is where it leaves its exit status."""

    def connect(opts, saltenv, pillarenv, on_progress):
        minions.transport.on_progress = on_progress
        return minions.transport

    spec = importlib.util.spec_from_file_location("k8s_rollout", helpers.root / "_runners/k8s_rollout.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    module.__opts__, module.context = master_opts, {}
    module.RUNNER.__init__("k8s_rollout", master_opts, module.context)
    monkeypatch.setattr(Runner, "sync", lambda self, declaration: None)
    monkeypatch.setattr(loop, "Transport", connect)
    # The master can encrypt backups. These minions take no transfers, so only the simulation gives controllers their keys.
    monkeypatch.setattr(identity, "USUAL", str(master_settings.write(tmp_path_factory.mktemp("settings"))))
    monkeypatch.setattr(age, "is_installed", lambda: True)
    monkeypatch.setattr(RefreshBackupKeys, "execute", lambda self, run: Result("Up to date."))
    return module
