"""
Puts scheduled rollouts on hold while another rollout is unfinished.

A command that rolls out the pillar is listed in hold.json, beside the run lock, from its start until it succeeds. While any
command is listed, a scheduled run only renews certificates, so it never finishes a change that an operator has stopped.
"""

import json
import os
import time

from k8s_core.errors import suppress
from k8s_core.master.engine.step import Run
from k8s_core.model.config.types import Config
from k8s_core.model.runs.operation import ROLLOUTS, ROTATIONS
from k8s_core.model.runs.request import Workflow, command
from k8s_core.model.runs.result import Outcome
from k8s_core.model.util import clock
from k8s_core.system import files

FILE = "hold.json"
WORKFLOWS = (
    *ROLLOUTS,
    *ROTATIONS,
    *(Workflow.ROTATE_ISSUER, Workflow.ROTATE_ENCRYPTION, Workflow.REPAIR, Workflow.RESTORE, Workflow.EVICT),
)
Holds = dict[str, str]  # when each command began, by its name


def read(run: Run) -> Holds:
    return files.load(_path(run))


def describe(run: Run) -> str:
    """Return why scheduled runs only renew certificates; "" if there is no hold."""
    if not (holds := read(run)):
        return ""
    commands = ", ".join(f"`{name}` of {began}" for name, began in holds.items())
    return (
        f"{commands} has not finished, so scheduled runs only renew certificates. A component with a pending change waits until "
        "a week before its certificates expire, and then gets both. If the preflight or the rehearsal refuses the change, "
        "it gets only the certificates. Keep or revert the change in the pillar, and roll out. "
        f"Next: `{command(run.request, 'deploy')}`"
    )


def restrict(config: Config) -> None:
    """Limit a scheduled rollout to certificates. Objects and backup settings are applied in any mode, so they are left out."""
    config["rollout"]["mode"] = "manual"
    config["phases"] = [[sls for sls in phase if sls not in ("objects", "backups")] for phase in config["phases"]]


def announce(record_dir: str, name: str) -> None:
    """Set a hold for a command that has not reached this cluster yet. A successful deploy of the cluster releases it."""
    path = os.path.join(record_dir, FILE)
    _write(path, {**files.load(path), name: clock.timestamp(time.time())})


def release(run: Run, name: str) -> None:
    """Release the hold of a command that was undone."""
    _write(_path(run), {other: began for other, began in read(run).items() if other != name})


def begin(run: Run) -> None:
    """Set the hold for an operator's command. This happens at its start, because a killed run could not set it later."""
    if _applies(run) and not run.request.scheduled:
        _write(_path(run), {**read(run), **_entry(run)})


def conclude(run: Run, outcome: Outcome, before: Holds) -> None:
    """Release or keep the hold at the end of a run. ``before`` has the holds that existed when the run began."""
    request = run.request
    if not _applies(run):
        return
    if request.scheduled:
        if outcome is Outcome.STOPPED and run.has_reached_machines:
            _write(_path(run), {**_entry(run), **before})
    elif outcome in (Outcome.OK, Outcome.PAUSED) or run.is_complete:
        others = {name: began for name, began in before.items() if name not in _entry(run)}
        _write(_path(run), {} if request.workflow in ROLLOUTS else others)
    elif not (run.has_reached_machines or run.interrupted()):
        _write(_path(run), before)


def _applies(run: Run) -> bool:
    return run.request.workflow in WORKFLOWS and not run.request.is_preview


def _entry(run: Run) -> Holds:
    # Both rotations are resumed with rotate_ca.
    workflow = Workflow.ROTATE_CA if run.request.workflow in ROTATIONS else run.request.workflow
    return {workflow.value: clock.timestamp(time.time())}


def _path(run: Run) -> str:
    return os.path.join(run.declaration.record_dir(run.request.cluster), FILE)


def _write(path: str, holds: Holds) -> None:
    with suppress(OSError):  # a full disk must not prevent a repair
        if holds:
            files.write(path, json.dumps(holds, indent=1) + "\n")
        else:
            files.remove(path)
