"""A salt-master and minions of it, on the loopback (pytest-salt-factories)."""

import contextlib
import functools
import json
import os
from pathlib import Path

import pytest
import salt.config
import salt.utils.network
import yaml
from pytestshellutils.utils.processes import ProcessResult
from saltfactories.manager import FactoriesManager

from tests.support import ROOT, TIMEOUT_S, forked_cli, master_settings

MINION = "controller-1"
ENVIRONMENT = {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPATH": str(ROOT / "tests/support/salt_startup")}
# A controller is declared with an address that leads to it. Nobody connects to this machine's one here.
INTERFACE, ADDRESS = next(
    (name, inet["address"])
    for name, facts in salt.utils.network.interfaces().items()
    for inet in facts.get("inet", ())
    if not inet["address"].startswith("127.")
)


class Salted:
    """A master, its minion, and what an operator does with them."""

    def __init__(self, parent, master, directory):
        self._parent = parent
        self.directory, self.pki = directory, directory / "pki"
        self.identity = master_settings.write(Path(master.config_dir))
        self._salt, self._run = master.salt_cli(timeout=TIMEOUT_S), master.salt_run_cli(timeout=TIMEOUT_S)
        self.declared = {
            "controllers": {MINION: ADDRESS},
            "interface": INTERFACE,
            "etcd": {"managed": True, "conf_dir": f"{directory}/node/etcd", "data_dir": f"{directory}/node/data"},
            "pki": {"directory": str(self.pki)},
            "conf_dir": f"{directory}/node/kubernetes",
            "admin": {"kubeconfig": f"{directory}/admin/config"},
            "rollout": {"record_dir": f"{directory}/records"},
        }

    def pillar(self, declared):
        """Give master and minion this below kubernetes_controller; None: a pillar without that."""
        text = yaml.safe_dump({} if declared is None else {"kubernetes_controller": declared})
        (self.directory / "pillar/declared.sls").write_text(f"#!yaml\n{text}")

    def apply(self, sls, *args):
        """Apply an SLS on the minion; return its states, {ID: state}."""
        return self._states(self.call("state.apply", sls, *args))

    def orchestrate(self, sls, *args):
        """Run an orchestration on the master; return its states, {ID: state}, and its exit status."""
        done = self.run("state.orchestrate", sls, *args)
        found = done.data if isinstance(done.data, dict) else json.loads(done.stdout[done.stdout.index("{") :])
        (answer,) = found["data"].values()
        return self._states(answer), done.returncode

    def run(self, *words):
        """Run a runner as an operator does; return exit status and output."""
        return self._execute(self._run, *words)

    def call(self, *words, minion=MINION):
        return self._execute(self._salt, *words, minion_tgt=minion).data

    def records(self, name="records"):
        """Return the records in a directory, oldest first."""
        paths = sorted((self.directory / name).glob("rollout-*.json"), key=lambda path: path.stem)
        return [json.loads(text) for path in paths if (text := path.read_text())]

    def functions(self):
        """Return the functions of the formula that the minion has."""
        return self.call("sys.list_functions", "k8s_config")

    def _execute(self, cli, *words, **options):
        """Do what ``cli.run`` does, in a forked process."""
        command = cli.cmdline(*words, **options)
        done = self._parent.run(*command[1:])  # the first word is Python
        stdout, stderr, data = cli.process_output(done.stdout, done.stderr, cmdline=command)
        return ProcessResult(returncode=done.returncode, stdout=stdout, stderr=stderr, data=data, cmdline=command)

    @staticmethod
    def _states(answer):
        assert isinstance(answer, dict), answer
        assert "Traceback" not in json.dumps(answer), answer
        return {key.split("_|-")[1]: state for key, state in sorted(answer.items(), key=lambda item: item[1]["__run_num__"])}


@pytest.fixture(scope="session")
def new_salted():
    with contextlib.closing(forked_cli.Parent({**os.environ, **ENVIRONMENT}, TIMEOUT_S)) as parent:
        yield functools.partial(Salted, parent)


@pytest.fixture(scope="module", autouse=True)
def _environment():
    with pytest.MonkeyPatch.context() as patch:
        for name, value in ENVIRONMENT.items():
            patch.setenv(name, value)
        yield


@pytest.fixture(scope="session")
def salt_factories_config(tmp_path_factory):
    """Salt runs as on a real machine: it keeps bytecode, writes no debug log, and polls once a second. That saves much time."""
    tweak = FactoriesManager.final_common_config_tweaks

    def work_less(manager, config, role):
        tweak(manager, config, role)
        config["log_level_logfile"] = config[f"pytest-{role}"]["log"]["level"] = "warning"
        config |= {"enable_fqdns_grains": False, "enable_gpu_grains": False}
        if role == "master":
            config |= {"worker_threads": 1, "peer": {}}  # each loads all of Salt at its start, and peers would need three
            config["auto_accept"] = True  # instead of a salt-key for each request of a minion
            config["file_buffer_size"] = salt.config.DEFAULT_MASTER_OPTS["file_buffer_size"]
        else:
            config["loop_interval"] = salt.config.DEFAULT_MINION_OPTS["loop_interval"]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(FactoriesManager, "final_common_config_tweaks", work_less)
        yield {"root_dir": tmp_path_factory.mktemp("salt"), "environ": {**os.environ, **ENVIRONMENT}}
