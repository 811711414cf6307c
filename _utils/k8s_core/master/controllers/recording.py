"""
This module has the phases that record a run's configuration as the deployed one.

A deploy records each part once it is in force, so that later commands neither finish nor undo a deploy that has failed halfway.
Other commands record the keys that they have taken from the pillar.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from k8s_core.errors import ConfigError, suppress
from k8s_core.master.engine import basis
from k8s_core.master.engine.step import Phase, Report, Run, Step, phase
from k8s_core.master.minions import deployment, remote
from k8s_core.master.pki import handout
from k8s_core.model.config import pillar_copy
from k8s_core.model.config.pillar_copy import MACHINES, PillarCopy
from k8s_core.model.runs import needs
from k8s_core.model.runs.request import Workflow
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import messages
from k8s_core.system import pillar_cache

TITLE = "Record the deployed configuration"


@dataclass(frozen=True, repr=False)
class RecordConfiguration(Step):
    """Stores the master's configuration, and the copy that each controller gets."""

    own: PillarCopy
    controllers: dict[str, PillarCopy]
    part, listed = "configuration", False

    def execute(self, run: Run) -> Result:
        pki, known = run.config["pki"], run.basis
        before = {minion: handout.read(pki, minion) for minion in self.controllers if known.deployed}
        pairs = [(known.deployed, self.own), *((before[minion], self.controllers[minion]) for minion in before)]
        paths = [path for old, new in pairs if old and old != new for path in old.differences(new)]
        if not run.test:
            pillar_cache.forget(run.transport.opts, handout.store(pki, self.own, self.controllers))
            with suppress(OSError):  # the pillar leads there, too
                deployment.index(run.transport.opts, run.declaration.name(run.request.cluster), pki["directory"])
        known.deployed = self.own
        known.recorded = [*dict.fromkeys([*known.recorded, *map(pillar_copy.name, paths)])]
        return Result(fields={"edits": known.recorded} if known.recorded else {})


@dataclass(frozen=True)
class KeepOnControllers(Step):
    """Lets the controllers store the configuration for the components that had nothing to change."""

    controllers: list[str]
    part, listed = "configuration", False

    def execute(self, run: Run) -> Result:
        errors = run.transport.ask(self.controllers, remote.controller.keep()).errors
        lines = messages.grouped({minion: [error] for minion, error in errors.items()})
        return Result("\n".join(lines), Outcome.FAILED) if lines else Result()


def exists(run: Run) -> bool:
    """Tell whether the master has stored a deployed configuration."""
    return bool(run.basis.deployed)


def is_recorded(run: Run) -> bool:
    """Tell whether the run's configuration is known to be right. An assumed one is, once a restore has built a cluster by it."""
    is_new = run.request.workflow is Workflow.RESTORE and not run.cluster.state
    return bool(run.basis.copy) and (not run.basis.is_assumed or is_new or bool(run.basis.deployed))


@phase("", when=lambda run: run.basis.deployed and needs.uses_pillar(run.request))
def of_machines(run: Run) -> Iterator[Step]:
    """Record which machines the cluster has, before the first one joins or leaves."""
    deployed, copy, pki = run.basis.deployed, run.basis.copy, run.config["pki"]
    assert deployed and copy
    if deployed.edits(MACHINES) == copy.edits(MACHINES):
        return
    own, copies = deployed.with_keys_of(copy, MACHINES), _of_controllers(run)
    if _is_valid(run, own):
        copies = {minion: (handout.read(pki, minion) or new).with_keys_of(new, MACHINES) for minion, new in copies.items()}
        yield RecordConfiguration(TITLE, own, copies)
    else:
        yield RecordConfiguration(TITLE, copy, copies)


@phase("", when=is_recorded)
def of_control_plane(run: Run) -> Iterator[Step]:
    """Record all but the settings of nodes that this deploy has yet to roll out."""
    deployed, copy = run.basis.deployed, run.basis.copy
    assert copy
    own = copy.with_keys_of(deployed, needs.OF_NODES) if deployed else copy
    return _record(run, own if own == copy or _is_valid(run, own) else copy)


@phase("", when=is_recorded)
def of_command(run: Run) -> Iterator[Step]:
    """Record the configuration of another command than a deploy, with the keys that it has taken from the pillar."""
    assert run.basis.copy
    return _record(run, run.basis.copy)


def _record(run: Run, own: PillarCopy) -> Iterator[Step]:
    if not run.test and (behind := [name for name, status in run.cluster.controllers.items() if not status.get("is_kept", True)]):
        yield KeepOnControllers(f"{TITLE} on the controllers", behind)
    yield RecordConfiguration(TITLE, own, _of_controllers(run))


def steps(run: Run) -> Iterator[Step]:
    """Yield the step that records the run's whole configuration, if that is due."""
    # Also for another order of the keys. The next run would record that, and then find the pillar of scheduled backups outdated.
    if is_recorded(run) and run.basis.copy and pillar_copy.dumps(run.basis.deployed) != pillar_copy.dumps(run.basis.copy):
        yield RecordConfiguration(TITLE, run.basis.copy, _of_controllers(run))


of_all = Phase("", steps)


@phase("", when=lambda run: run.basis.recorded)
def report(run: Run) -> Iterator[Step]:
    keys = messages.some(run.basis.recorded, pillar_copy.MAX_NAMES)
    yield Report(TITLE, Result(f"{'Would deploy' if run.test else 'Deployed'} the edits of {keys}.", run.changed))


def _of_controllers(run: Run) -> dict[str, PillarCopy]:
    return {minion: basis.of_controller(run, minion) for minion in run.config["controllers"]}


def _is_valid(run: Run, copy: PillarCopy) -> bool:
    """Tell whether a mixture of old and new keys makes a configuration. It may not, if one key needs another."""
    with suppress(ConfigError):
        return bool(run.declaration.fixed(run.request.cluster, copy).resolve(copy.declared))
    return False
