"""
Defines the steps that carry out or abandon a confirmed restore.

Each step can be repeated, because the controllers record their progress.
"""

import os
import shutil
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from k8s_core.errors import FormulaError
from k8s_core.master.backup import keys, restore_preview
from k8s_core.master.engine import operations, successors
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import orders, remote
from k8s_core.master.pki import material
from k8s_core.master.state import cluster, restoring
from k8s_core.model.backups.restore import RestoreState
from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.runs import operation
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.runs.result import Result
from k8s_core.model.util import clock
from k8s_core.system import archives

BUMP = 1_000_000_000  # added to the current revision; more than clients can write before all components have stopped
States = Mapping[str, RestoreState]


@dataclass(frozen=True)
class RestoreStep(Step):
    """Gives the steps of a restore access to its plan."""

    name: str  # of the restore
    part = "restore"

    def plan(self, run: Run) -> restoring.RestorePlan:
        """Return the plan of this restore; {} if only the controllers know of the restore."""
        plan = restoring.plan(run.config["backups"]["sets"])
        return plan if plan.get("name") == self.name else {}

    def note(self, run: Run, facts: restoring.RestorePlan) -> None:
        """Add facts to the stored plan, if the master has one for this restore."""
        if plan := self.plan(run):
            restoring.write(run.config["backups"]["sets"], {**plan, **facts})


@dataclass(frozen=True)
class CheckConfirmation(RestoreStep):
    """
    Checks that the confirmation matches the preview and is still valid.

    The preview has staged the snapshot, so the backup file and its identity file are not needed again.
    """

    source: Mapping[str, str]

    def execute(self, run: Run) -> Result:
        plan, pki = restoring.plan(run.config["backups"]["sets"]), run.config["pki"]
        if error := restoring.refusal(plan, run.request, self.source, self.name, run.config["controllers"]):
            raise FormulaError(error)
        if plan["state"] == restoring.DONE and not operation.is_fresh(plan["ended"], time.time()):
            raise FormulaError(
                f"The restore {self.name} ended at {clock.timestamp(plan['ended'])}, and its confirmation has expired. To "
                f"restore again, preview it first.\n  Next: {plan.get('preview') or restoring.command(run.request, self.source)}"
            )
        if plan["state"] == restoring.ASKED and plan.get("adopts") and material.begun(pki):
            raise FormulaError(
                f"{pki['directory']} has got keys since the preview. Run the preview again.\n  Next: {plan['preview']}"
            )
        if not plan.get("adopts"):
            keys.require_either(None, pki)
        return Result("The confirmation is valid.")


@dataclass(frozen=True)
class BeginRestore(RestoreStep):
    """Records that the restore has begun, and by how much it raises etcd's revision."""

    revision: int  # the highest revision of any member
    listed = False

    def execute(self, run: Run) -> Result:
        if (plan := self.plan(run))["state"] == restoring.ASKED:
            self.note(run, {"state": restoring.BEGUN, "bump": max(0, self.revision - plan["revision"]) + BUMP})
        return Result()


@dataclass(frozen=True)
class AdoptKeys(RestoreStep):
    """Imports the keys that the preview has staged for a new master."""

    def execute(self, run: Run) -> Result:
        staged = restoring.keys_path(run.config["backups"]["sets"], self.name)
        if not os.path.isdir(staged):
            return Result("The master has its keys.")
        members = keys.without_foreign(run, archives.read_directory(staged))
        result = keys.adopt(members, run.config["pki"], self.plan(run)["source"]["file"])
        successors.follow_imported(run)
        os.rename(staged, f"{staged}.adopted")  # rename first, or a half-removed directory would be imported again
        shutil.rmtree(f"{staged}.adopted")
        return result


@dataclass(frozen=True)
class EndWayBack(RestoreStep):
    """Marks an unfinished adoption as irreversible: the former installer does not know the new controllers."""

    listed = False

    def execute(self, run: Run) -> Result:
        if adoption := operations.find(run, OperationKind.ADOPTION):
            operations.save(run, replace(adoption, data={"must_finish": True, "restored": self.name}))
        return Result()


@dataclass(frozen=True)
class ControllersStep(RestoreStep):
    """Serves as the base of the restore steps that change controllers."""

    controllers: Sequence[str]
    changes_machines = True

    def changed(self, message: str, controllers: Sequence[str]) -> Result:
        return Result(f"{message} {', '.join(controllers)}.", changes=dict.fromkeys(controllers, self.title))


@dataclass(frozen=True)
class PrepareData(ControllersStep):
    """
    Writes the restored data beside the current data on each controller.

    It first sends the snapshot to the controllers that lack it. The preview has sent it to only one.
    """

    def execute(self, run: Run) -> Result:
        plan = self.plan(run)
        restore_preview.deliver(run, plan, list(self.controllers))
        token = f"{run.config['cluster']['name']}-{self.name}"
        orders.ask(run.transport, self.controllers, remote.backup.prepare(self.name, plan["bump"], token))
        return self.changed("Prepared on", self.controllers)


@dataclass(frozen=True)
class StopControlPlane(ControllersStep):
    """Stops all components. If the run fails before the next step begins, it executes ``recovery``."""

    recovery: Step

    def execute(self, run: Run) -> Result:
        run.outage = self.recovery
        orders.ask(run.transport, self.controllers, remote.backup.stop(self.name))
        return self.changed("Stopped on", self.controllers)


@dataclass(frozen=True)
class ExchangeData(ControllersStep):
    """Moves the current data aside, and puts the restored data in its place. If that fails, the run executes ``recovery``."""

    recovery: Step

    def execute(self, run: Run) -> Result:
        run.outage = self.recovery
        cluster.note_restore(run.config)
        orders.ask(run.transport, self.controllers, remote.backup.replace(self.name))
        self.note(run, {"committed": True})
        return self.changed("The previous data were moved aside on", self.controllers)


@dataclass(frozen=True)
class StartControlPlane(ControllersStep):
    """Starts all components on the restored data, and records the API's downtime."""

    def execute(self, run: Run) -> Result:
        run.outage = None  # if this fails, there is nothing else to try
        notes = orders.ask(run.transport, self.controllers, remote.backup.start(self.name)).values()
        away_s = restoring.away_s([note.get("stopped") for note in notes], [note.get("ready") for note in notes])
        self.note(run, {"away_s": away_s})
        return self.changed("Serving on", self.controllers)


@dataclass(frozen=True)
class Recovery(ControllersStep):
    """Starts the control plane again after a failed step, without waiting for controllers that have stopped responding."""

    def responding(self, run: Run) -> list[str]:
        return [controller for controller in self.controllers if controller not in run.transport.silent]

    def start(self, run: Run, controllers: Sequence[str], data: str, back: bool = False) -> Result:
        started, errors = orders.ask_any(run.transport, controllers, remote.backup.start(self.name, back=back))
        sentences = [f"Serving again, with {data}: {', '.join(started)}."] if started else []
        if others := [controller for controller in self.controllers if controller not in started]:
            sentences.append(f"The control plane may be down on {', '.join(others)} until the restore is finished or abandoned.")
        message = " ".join(sentences)
        return Result(message, changes=dict.fromkeys(started, self.title), warnings=["\n".join([message, *errors])])


@dataclass(frozen=True)
class StartAsBefore(Recovery):
    """Starts the control plane on the previous data after a failed stop, when no data has been replaced yet."""

    def execute(self, run: Run) -> Result:
        return self.start(run, self.responding(run), "the previous data", back=True)


@dataclass(frozen=True)
class StartRestored(Recovery):
    """
    Recovers from a failed replacement of the data: starts the controllers that have the restored data, if they are a quorum.
    """

    def execute(self, run: Run) -> Result:
        cluster.note_restore(run.config)
        exchanged, _ = orders.ask_any(run.transport, self.responding(run), remote.backup.replace(self.name))
        if len(exchanged) < quorum(len(run.config["controllers"])):
            raise FormulaError("Too few controllers have the restored data for a quorum, so none was started.")
        self.note(run, {"committed": True})
        return self.start(run, list(exchanged), "the restored data")


@dataclass(frozen=True)
class FinishRestore(RestoreStep):
    """Records the restore as finished, and removes its staged files. From here on, any rollout can do the remaining work."""

    def execute(self, run: Run) -> Result:
        orders.ask(run.transport, list(run.config["controllers"]), remote.backup.finish(self.name))
        self.note(run, {"state": restoring.DONE, "ended": time.time()})
        restoring.clear(run.config["backups"]["sets"])
        if run.operation:
            operations.end(run, run.operation)
        plan = self.plan(run)
        message = restoring.ended(plan, run.request)
        return Result(message, changes={"etcd": plan["taken"]}, summary=message)


@dataclass(frozen=True)
class AbandonRestore(RestoreStep):
    """
    Ends an unfinished restore, leaving the controllers with the restored data if ``forward``, or else with the previous data.

    A controller that does not respond keeps its note on the restore. The next command that sees the note asks the operator to
    abandon the restore again.
    """

    states: States
    forward: bool
    changes_machines = True

    def execute(self, run: Run) -> Result:
        controllers = [controller for controller, state in self.states.items() if state.get("step")]
        whole = [controller for controller in controllers if self.states[controller]["whole"]]
        self.note(run, {"abandoned": True})
        if self.forward:
            cluster.note_restore(run.config)
            orders.ask(run.transport, controllers, remote.backup.replace(self.name))
            errors = orders.ask_any(run.transport, whole, remote.backup.start(self.name))[1]
        else:
            orders.ask(run.transport, controllers, remote.backup.rollback(self.name))
            stopped = [minion for minion in whole if _was_stopped(self.states[minion])]
            errors = orders.ask_any(run.transport, stopped, remote.backup.start(self.name, back=True))[1]
        orders.ask(run.transport, list(self.states), remote.backup.finish(self.name))
        if self.plan(run).get("state") == restoring.BEGUN:
            restoring.remove(run.config["backups"]["sets"])
        operations.end(run, Operation(OperationKind.RESTORE, "", "", self.name))
        data = "the restored data" if self.forward else "the data from before it"
        message = f"The restore {self.name} has ended. The cluster has {data}."
        if self.forward:
            message += f"\n  To undo the restore: {restoring.command(run.request, {'former': self.name})}"
        return Result(message, changes=dict.fromkeys(controllers, data), warnings=errors, summary=message)


def _was_stopped(state: RestoreState) -> bool:
    """Tell whether the restore has stopped a controller's components. Assume so for release 1.0.0, which did not record it."""
    return bool(state.get("held", True) or state.get("touched"))
