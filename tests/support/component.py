"""A component whose generations are real. Only systemd, and the gate that asks the process, are fakes."""

import time
from pathlib import Path
from unittest import mock

from salt.exceptions import CommandExecutionError

from k8s_core.machine.clients import progress, readiness
from k8s_core.machine.cluster import founding
from k8s_core.machine.etcd import restart_lock, snapshot
from k8s_core.machine.generation import build, disk, service, store
from k8s_core.machine.preflight import published
from k8s_core.machine.probe import foreign, gate, redundancy
from k8s_core.machine.rehearsal import steps
from k8s_core.machine.rollout import decision
from k8s_core.model.controllers.causes import Check, failed
from k8s_core.system import processes
from k8s_core.system.processes import Process

STATE = "k8s_component.running"


class Systemd:
    """One unit, as systemd would have it. A process is good when it started from what is live."""

    def __init__(self, minion, component):
        self.component, self.unit, self.pid, self.started, self.enabled, self.stranger = component, None, 0, None, False, None
        self.sick, self.refuses, self.log, self.steps, self.exposed = None, None, [], [], False
        self.other_binary = self.other_account = False
        minion.fake(processes.of_unit, self.of_unit)
        minion.fake(processes.of_another_account, self.of_another_account)
        minion.fake(processes.restart, self.restart)
        minion.fake(service.unit_differs, self.unit_differs)
        minion.fake(service.unit_exposed, self.unit_exposed)
        minion.fake(service.replaced, self.replaced)
        minion.fake(service.install_unit, self.install_unit)
        minion.fake(foreign.process, self.foreign)
        self.wait = minion.fake(gate.wait, self.gate)
        minion.fake(gate.probe, self.gate)
        minion.fake(readiness.serves, return_value=False)
        self.tell = minion.fake(progress.tell, lambda job, name, step, said, **facts: self.steps.append(step))
        self.rehearsal = minion.fake(steps.alone, return_value={})
        self.published = minion.fake(published.publish, return_value=True)
        self.founding = minion.fake(founding.learn)
        self.snapshot = minion.fake(snapshot.keep, return_value="/a/snapshot.db")

    @property
    def live_unit(self):
        return (Path(self.component["home"]) / "live/unit").read_text()

    def of_unit(self, name):
        state = "active" if self.pid else "inactive"
        binary = self.component["binary"] if self.pid else None
        return Process(state, self.pid, self.started, binary=binary, enabled=self.enabled)

    def restart(self, name):
        self.log.append("restart")
        self.pid, self.started = self.pid + 1, time.monotonic()
        self.other_binary = self.other_account = False
        return True

    def install_unit(self, component):
        if self.refuses and self.unit_differs(component):
            raise CommandExecutionError(self.refuses)
        self.unit, self.enabled, self.exposed = self.live_unit, True, False
        return True

    def unit_differs(self, component):
        return self.unit != self.live_unit

    def unit_exposed(self, component):
        return self.exposed

    def replaced(self, component, pid):
        return bool(pid) and self.other_binary

    def of_another_account(self, process):
        return bool(process.pid) and self.other_account

    def foreign(self, component):
        return None if component["adopt"] or (Path(component["home"]) / "live").is_symlink() else self.stranger

    def gate(self, component, since=None, timeout_s=None, consecutive=None, thorough=None, tell=None):
        if self.sick or not self.pid:
            return failed(self.sick or "no process")._replace(seconds=90.0, downtime_s=9.0)
        if since and self.started < since:
            return failed("the old process is still running")._replace(seconds=90.0)
        return Check("fine", seconds=0.1)


class Component:
    def __init__(self, minion, components, apply, key):
        self.minion, self.components, self.apply, self.key = minion, components, apply, key
        self.name = {"apiserver": "kube-apiserver", "scheduler": "kube-scheduler"}[key]
        self.component = components()[self.name]
        self.home = Path(self.component["home"])
        self.systemd = Systemd(minion, self.component)

    def declare(self, *layers):
        """Return the component as it is with these layers below its key of the pillar."""
        return self.components(*({self.key: layer} for layer in layers))[self.name]

    def run(self, component=None):
        """Apply for real, whatever the mode of the test."""
        return self.minion.state(STATE, self.name, component=component or self.component)

    def try_(self, testmode, component=None, again=True):
        """Apply in the mode of the test. Of what a rollout would leave out, no run may have anything to tell."""
        rests = self.minion.run(decision._is_converged, component or self.component)
        ret = self.apply(testmode, self.minion, STATE, self.name, component=component or self.component, again=again)
        assert not rests or (ret.result, ret.changes) == (True, {})
        return ret

    def gets_turn(self, confirmations=None):
        """Let it have the lock, as all neighbours are ready. The lock is lost after so many ``confirmations``."""
        self.minion.fake(redundancy.wait)
        holder = mock.create_autospec(restart_lock.Holder, instance=True)
        if confirmations is not None:
            holder.confirm.side_effect = [None] * confirmations + [restart_lock.LockLost("the restart lock was lost")]
        return self.minion.fake(restart_lock.acquire, return_value=holder)

    def links(self):
        return disk.links(str(self.home))

    def digest(self, component=None):
        return self.minion.run(build.digest, component or self.component)

    def promote(self, component=None, link="live"):
        """Do what a run does that is killed after its promotion."""
        name = self.minion.run(store.prepare, component or self.component)
        store.promote(str(self.home), name, link=link)
        return name


def issue_for_scheduler(scheduler, authorities, days, sans=("kube-scheduler",)):
    for file, name in {"scheduler-server": "kube-scheduler", "scheduler": "system:kube-scheduler"}.items():
        options = {"usage": ["serverAuth"], "sans": sans} if "server" in file else {}
        pair = authorities["kubernetes"].issue(name, days=(-1, days), **options)
        scheduler.minion.opts["pillar"]["kubernetes_controller_pki"].update({f"{file}.crt": pair.crt, f"{file}.key": pair.key})
