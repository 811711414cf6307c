"""One masterless controller on an emulated machine, set up as docs/masterless.md says. tests/soak/kernel runs these tests."""

import io
import json
import os
import re
import shlex
import tarfile

import pytest
import yaml

from tests.support.machine import INTERFACE, MIRROR, ROOT, Machine, master, session

APPLY_S = 2400
CHANGES = "/srv/pillar/changes.sls"
# Emulation is many times slower than any real machine, so every deadline is longer. All other settings are the defaults.
EMULATED = {
    "interface": INTERFACE,
    "binaries": {"mirror": MIRROR, "timeout_s": 600},
    "rollout": {
        "ignore": ["plain-mirror"],
        "gate": {"timeout_s": 900, "interval_s": 2},
        "rehearsal": {"timeout_s": 1200},
        "turn": {"ttl_s": 120},
    },
    "etcd": {
        "mirror": f"{MIRROR}/etcd",
        "settings": {"heartbeat-interval": 500, "election-timeout": 5000},
        "unit": {"Unit": {"JobRunningTimeoutSec": 600}},
    },
    "apiserver": {
        "settings": {"etcd-healthcheck-timeout": "20s", "etcd-readycheck-timeout": "20s"},
        "unit": {"Service": {"TimeoutStartSec": 600}},
    },
    "controller_manager": {
        "settings": {
            "leader-elect-lease-duration": "60s",
            "leader-elect-renew-deadline": "50s",
            "leader-elect-retry-period": "5s",
        }
    },
    "scheduler": {"config": {"leaderElection": {"leaseDuration": "60s", "renewDeadline": "50s", "retryPeriod": "5s"}}},
}


class Controller:
    """What an operator does on the machine."""

    def __init__(self, machine):
        self.machine = machine

    def install(self):
        """Copy the formula of this checkout, and write the files of docs/masterless.md with two more pillar files."""
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w:gz") as tar:
            for part in master.FORMULA_PARTS:
                if (ROOT / part).exists():
                    tar.add(ROOT / part, part, filter=lambda entry: None if "__pycache__" in entry.name else entry)
        self.machine.run(f"cd {master.FORMULA}; rm -rf ./*; tar -xz --no-same-owner", archive.getvalue())
        files = dict(re.findall(r"^```yaml file=(\S+)\n(.*?)^```$", (ROOT / "docs/masterless.md").read_text(), re.M | re.S))
        files["/srv/pillar/top.sls"] += "    - emulated\n    - changes\n"
        files["/srv/pillar/emulated.sls"] = yaml.safe_dump({"kubernetes_controller": EMULATED})
        for path, text in files.items():
            self.machine.write(path, text)
        self.machine.run(f"[ -s {CHANGES} ] || echo 'kubernetes_controller: {{}}' >{CHANGES}; sync")

    def declare_flag(self, component, flag, value):
        pillar = yaml.safe_load(self.machine.run(f"cat {CHANGES}").stdout)
        pillar["kubernetes_controller"].setdefault(component, {}).setdefault("settings", {})[flag] = value
        self.machine.write(CHANGES, yaml.safe_dump(pillar))

    def start_apply(self, sls="kubernetes_controller", **rollout):
        """Start ``state.apply`` with these keys of ``rollout``, and return the process id for ``finish_apply``."""
        pillar = [f"pillar={json.dumps({'kubernetes_controller': {'rollout': rollout}})}"] if rollout else []
        return self.machine.start(shlex.join(["salt-call", "--local", "--out=json", "state.apply", sls, *pillar]))

    def finish_apply(self, pid):
        process = self.machine.wait(pid, APPLY_S)
        with (self.machine.artifacts / "salt-call.log").open("a") as log:
            print(os.environ["PYTEST_CURRENT_TEST"], process.stderr, process.stdout, sep="\n", file=log)
        return Applied(process)

    def apply(self, sls="kubernetes_controller", **rollout):
        return self.finish_apply(self.start_apply(sls, **rollout))

    def kubectl(self, *arguments):
        return self.machine.run(shlex.join(["kubectl", "--kubeconfig", f"{master.PKI}/admin/kubeconfig", *arguments])).stdout


class Applied:
    """The outcome of a ``state.apply``. ``errors`` and ``changes`` are by the state's ID."""

    def __init__(self, process):
        assert process.stdout, process.stderr
        states = json.loads(process.stdout)["local"]
        assert isinstance(states, dict), states
        states = {key.split("_|-")[1]: state for key, state in states.items()}
        self.returncode = process.returncode
        self.errors = {name: state["comment"] for name, state in states.items() if not state["result"]}
        self.changes = {name: state["changes"] for name, state in states.items() if state["changes"]}

    def check(self):
        assert not self.errors, "\n".join(f"{name}: {comment}" for name, comment in self.errors.items())
        assert self.returncode == 0
        return self


@pytest.fixture(scope="module")
def machine():
    with session(Machine()) as machine:
        yield machine


@pytest.fixture(scope="module")
def controller(machine):
    controller = Controller(machine)
    controller.install()
    return controller
