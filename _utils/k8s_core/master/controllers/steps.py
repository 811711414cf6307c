"""This module has the steps that survey the controllers, or run states on minions."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

from k8s_core.errors import FormulaError
from k8s_core.master.controllers import plan, survey
from k8s_core.master.engine import basis, operations
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.pki import links, rotation, shares
from k8s_core.master.report.record import part_of
from k8s_core.master.state import cluster
from k8s_core.master.state import pins as stored_pins
from k8s_core.model.config import salt_settings
from k8s_core.model.config.derive import pins
from k8s_core.model.config.types import Config
from k8s_core.model.etcd import bootstrap
from k8s_core.model.runs import result
from k8s_core.model.runs.request import KEEP_EDITS, Options
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import encoding, messages
from k8s_core.system import pillar_cache, synced

FORMULA = "kubernetes_controller"


def options(config: Config, **rollout: Any) -> Options:
    """
    Return the options that pass the master's ``rollout`` section to a controller, with the given keys changed.

    That section includes the operator's overrides for this run.
    """
    return Options({"rollout": {**config["rollout"], **rollout}})


def known_pins(run: Run) -> pins.Pins:
    """Return the master's recorded pins, or, if it has none, those of the backup that it restores."""
    file = run.backup.pki.get(pins.FILE) if run.backup and not run.backup.distrust else None
    of_backup = pins.parse(encoding.plain(file.data)) if file else None
    return stored_pins.read(run.config["pki"]["directory"]) or of_backup or {}


@dataclass(frozen=True)
class Survey(Step):
    """Surveys the controllers, and stores the result in ``run.cluster``. Only the formula's code changes on them."""

    title: str = "Survey the controllers"
    compare: Options | None = None  # a controller whose components are up to date checks its other SLS with these options
    required: bool = True  # False: controllers may be missing
    pending: bool = False  # controllers name what a rollout would change
    members: bool = True  # False: do not ask etcd for its members, which times out repeatedly if etcd has no quorum
    part, activity = "controllers", "respond, or to finish another state run"

    def execute(self, run: Run) -> Result:
        if errors := salt_settings.errors(run.transport.opts, is_master=True):
            raise FormulaError("\n".join(f"This salt-master: {error}" for error in errors))
        config, directory = run.config, run.config["pki"]["directory"]
        links.refuse_foreign(config["pki"], config["controllers"])
        state = cluster.read(directory)
        compare = self.compare.pillar() if self.compare else None
        known = bootstrap.traces(state) if self.members else None
        # New controllers fetch the defaults, which shows that the running salt-master serves the formula.
        formula, is_spared = run.declaration.formula, state and run.transport.view["source"] == "pillar"
        defaults = {formula.saltenv: formula.defaults} if is_spared else None
        question = remote.controller.survey(
            known=known, compare=compare, test=run.test, wait=self.required, pending=self.pending, defaults=defaults
        )
        run.cluster = survey.gather(run, config["controllers"], state, question, bare=not state)
        if basis.catch_up(run):
            return self.execute(run)
        operations.refuse_surveyed(run)
        if not self.required:
            return Result(f"{', '.join(run.cluster.controllers) or 'Nobody'} responded.")
        # Survey again, because the lost members decide what the other members must do.
        if self.members and not run.cluster.errors and (lost := plan.replaced(config, run.cluster)):
            question = remote.controller.survey(known=known, lost=lost, test=run.test, pending=self.pending)
            run.cluster = survey.gather(run, config["controllers"], state, question)
        verdict = agreement(run)
        if verdict.passed:
            run.cluster.former = survey.former_controllers(run, state)
            run.cluster.has_workers = bool(shares.unmanaged(config["pki"])) and not rotation.status(directory)
        return verdict


def agreement(run: Run) -> Result:
    """Judge whether the surveyed controllers can take part in the run."""
    statuses, errors = run.cluster.controllers, list(run.cluster.errors)
    if not (run.test or run.request.overrule_test) and (names := [minion for minion in statuses if statuses[minion]["test"]]):
        errors.append(
            f"{', '.join(names)}: Salt's setting `test: True` (in the minion's configuration, grains or pillar) allows no change "
            "there. Remove it, or add test=False to a salt-run command."
        )
    if errors:
        return Result("\n".join([*errors, "Nothing was changed on the master or on any other machine."]), Outcome.FAILED)
    if names := run.cluster.unsynced:
        message = (
            f"Not known yet: {', '.join(names)}: no modules of this version of the formula. A real run sends them. For a "
            f"dry run, sync them first.\n  Next: salt -L {shlex.quote(','.join(names))} saltutil.sync_all"
        )
        return Result(message, Outcome.UNKNOWN)
    notes = messages.grouped({minion: status["notes"] for minion, status in statuses.items()})
    return Result(f"{', '.join(statuses)}: responded, and the pillar is valid.", warnings=notes)


@dataclass(frozen=True)
class Apply(Step):
    """Applies SLS in one state run, on all ``machines`` at once."""

    machines: Sequence[str]
    sls: Sequence[str]  # below kubernetes_controller; none for the whole formula
    options: Options = field(default_factory=Options)
    prefix: ClassVar[str] = f"{FORMULA}."
    part, activity, changes_machines = "control plane", "finish the state run", True

    @property
    def minions(self) -> Sequence[str]:
        return self.machines

    @property
    def subject(self) -> str:
        return part_of(self.sls[0]) if len(self.sls) == 1 else self.part

    def execute(self, run: Run) -> Result:
        values = self.options.pillar() | ({"kubernetes_controller_coming": run.planned_files} if run.planned_files else {})
        if run.cluster.controllers.keys() >= {*self.machines}:
            values[synced.COMPARED] = True
        if known := known_pins(run):  # a new controller has no copy of them yet
            values[pins.SHARE] = {pins.FILE: pins.dump(known)}
        if run.request.is_renewal:
            values[KEEP_EDITS] = True
        pillar_cache.forget(run.transport.opts, self.machines)
        responses = run.transport.apply(self.machines, [self.prefix + name for name in self.sls] or [FORMULA], values, run.test)
        if failed := [minion for minion, response in responses.items() if result.failed(response)]:
            return Result(f"Failed on {', '.join(failed)}.", Outcome.FAILED, responses=responses)
        if changed := [minion for minion, response in responses.items() if result.changed(response)]:
            return Result(f"{'Would change' if run.test else 'Changed'} {', '.join(changed)}.", run.changed, responses=responses)
        return Result("Passed.", responses=responses)


@dataclass(frozen=True)
class CheckHealth(Apply):
    """Runs states that end with the health check. The record takes the health from the responses, which saves a job."""

    sls: Sequence[str] = field(default_factory=lambda: ["health"])
    activity = "become healthy"

    def execute(self, run: Run) -> Result:
        verdict = super().execute(run)
        for minion, response in verdict.responses.items() if verdict.passed and not run.test else ():
            for state in result.states(response).values():
                if isinstance(state.get("certificates"), dict):
                    run.health[minion] = {"serving": True, "certificates": state["certificates"]}
                if state.get("is_kept") is True and minion in run.cluster.controllers:
                    run.cluster.controllers[minion]["is_kept"] = True
        return verdict


@dataclass(frozen=True)
class StopAll(Apply):
    """
    Stops the components of all controllers, which begins an outage.

    A request to stop the run waits until ``AwaitAll`` has ended. If a controller fails, the others are started without it.
    """

    def execute(self, run: Run) -> Result:
        run.outage = StartAll()
        return super().execute(run)


@dataclass(frozen=True)
class StartAll(Step):
    """Starts the components of all controllers, and does not wait until they are ready."""

    title: str = "Start all controllers"
    part = "control plane"
    changes_machines = True

    def execute(self, run: Run) -> Result:
        minions = list(run.config["controllers"])
        replies = run.transport.ask(minions, remote.operation.start())
        if errors := {minion: [replies.failures.get(minion, "no response")] for minion in replies.errors}:
            run.outage = None  # the others are started
            raise FormulaError("\n".join(messages.grouped(errors)))
        return Result(f"Started on {', '.join(minions)}.")


@dataclass(frozen=True)
class AwaitAll(Apply):
    """Waits until all controllers are ready. The outage ends only here, because ``StartAll`` waits for no component."""

    def execute(self, run: Run) -> Result:
        try:
            return super().execute(run)
        finally:
            run.outage = None


@dataclass(frozen=True)
class RecordCluster(Step):
    """
    Writes cluster.json from the controllers' reports.

    While that file exists, no controller bootstraps an empty cluster in place of this one.
    """

    title: str = "Record the cluster's identity"
    members_changed: bool = False  # etcd's members may have other IDs now
    part = "cluster"

    def execute(self, run: Run) -> Result:
        pki, controllers = run.config["pki"], run.config["controllers"]
        state, message = cluster.read(pki["directory"]), "cluster.json is up to date."
        if cluster.is_complete(run.config, state) and not self.members_changed:
            return Result(message)
        if run.test:
            return Result("cluster.json would be written as the controllers report it.", Outcome.PLANNED)
        reports = run.transport.ask(controllers, remote.controller.report()).results
        written = cluster.write(pki, cluster.after_rollout(state, controllers, reports))
        # Otherwise the controllers may bootstrap for as long as their former pillar is cached.
        pillar_cache.forget(run.transport.opts, controllers if written else ())
        return Result(message, changes=dict.fromkeys(written, "the cluster exists"))

    def explain(self, error: Exception, run: Run) -> str:
        return f"cluster.json was not written: {super().explain(error, run).rstrip('.')}."
