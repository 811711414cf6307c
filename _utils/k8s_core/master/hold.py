"""
The hold on scheduled rollouts: hold.json, beside the run lock.

A command that rolls out the pillar is listed there from its start until it succeeds. While one is listed, a scheduled run renews
certificates and changes nothing else, so it never finishes what an operator has stopped.
"""

import json
import os
import time

from k8s_core.errors import suppress
from k8s_core.master.step import Run
from k8s_core.model import clock
from k8s_core.model.operation import ROLLOUTS, ROTATIONS
from k8s_core.model.request import Workflow, command
from k8s_core.model.result import Outcome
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
        "a week before its certificates expire, and then gets both. Keep or revert the change in the pillar, and roll out. "
        f"Next: `{command(run.request, 'deploy')}`"
    )


def begin(run: Run) -> None:
    """List an operator's command at its start, because it cannot record that it is killed."""
    if _applies(run) and not run.request.scheduled:
        _write(run, {**read(run), **_entry(run)})


def conclude(run: Run, outcome: Outcome, before: Holds) -> None:
    """Release or keep the hold at the end of a run. ``before`` is the hold that the run found."""
    request = run.request
    if not _applies(run):
        return
    if request.scheduled:
        if outcome is Outcome.STOPPED and run.has_reached_nodes:
            _write(run, {**_entry(run), **before})
    elif outcome in (Outcome.OK, Outcome.PAUSED):
        others = {name: began for name, began in before.items() if name != request.workflow}
        _write(run, {} if request.workflow in ROLLOUTS else others)
    elif not (run.has_reached_nodes or run.interrupted()):
        _write(run, before)


def _applies(run: Run) -> bool:
    return run.request.workflow in WORKFLOWS and not run.request.is_preview


def _entry(run: Run) -> Holds:
    return {run.request.workflow.value: clock.timestamp(time.time())}


def _path(run: Run) -> str:
    return os.path.join(run.declaration.record_dir(run.request.cluster), FILE)


def _write(run: Run, holds: Holds) -> None:
    with suppress(OSError):  # a full disk must not prevent a repair
        if holds:
            files.write(_path(run), json.dumps(holds, indent=1) + "\n")
        else:
            files.remove(_path(run))
