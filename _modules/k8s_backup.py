"""This module runs a controller's steps of a backup or restore, when the master calls for them."""

import functools
import os
from collections.abc import Callable
from typing import Concatenate

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import FormulaError, describe
from k8s_core.machine.backup import scheduled, transfer
from k8s_core.machine.operations import drill as drills
from k8s_core.machine.operations import extraction, orders, restoration
from k8s_core.model.backups.backup import Listing
from k8s_core.model.backups.results import OfferedFile
from k8s_core.model.config.types import Components, ControllerConfig
from k8s_core.model.controllers.tasks import Task
from k8s_core.model.runs.call import Call, CallOptions
from k8s_core.model.runs.view import View
from k8s_core.system import backups, calls, deployed, pillar
from k8s_core.system.calls import Parameters, Value, offer, offer_with
from k8s_core.system.loader import CALL


def run(function: str, options: CallOptions, view: View | None = None) -> dict[str, object]:
    """Internal. Call a function that this module offers to the master, with the configuration that ``view`` names."""
    try:
        with deployed.viewing(CALL, view):
            return calls.serve(CALL, globals(), function, options)
    except (OSError, ValueError, KeyError) as exc:
        raise FormulaError(describe(exc) or type(exc).__name__) from exc


def _config() -> ControllerConfig:
    return pillar.valid(CALL, fresh=True)


def _step(
    function: Callable[Concatenate[Components, str, Parameters], Value], flushes: bool = True
) -> Callable[Concatenate[str, Parameters], Call[Value]]:
    """Offer a step that takes the name of its backup or restore, and runs under the lock."""

    def locked(components: Components, name: str, /, *args: Parameters.args, **kwargs: Parameters.kwargs) -> Value:
        with orders.exclusive(name, flushes):
            return function(components, name, *args, **kwargs)

    return offer_with(lambda: _config()["components"], functools.wraps(function)(locked))


@offer
def listed() -> Listing:
    """Return the scheduled backups, without waiting for a restore."""
    return backups.scan(_config()["backups"]["directory"])


@offer
def stored(file: str) -> OfferedFile:
    """Make a scheduled backup ready to be fetched."""
    directory = _config()["backups"]["directory"]
    with orders.exclusive(flushes=False):
        return transfer.offer(os.path.join(directory, os.path.basename(file)))


@offer
def proven(file: str, made: float, at: str) -> None:
    """Note that a backup has passed a drill."""
    config = _config()
    with orders.exclusive():
        scheduled.record_proof(config, file, made, at)


@offer
def publish(tasks: dict[str, Task]) -> None:
    """Store the state of the master's scheduled tasks, for health and metrics."""
    config = _config()
    with orders.exclusive():
        scheduled.record_master(config, tasks)


save = _step(orders.save, flushes=False)
clear = _step(orders.clear)
drill = _step(drills.run)
extract = _step(extraction.offer)

# A transfer has many jobs that give or take, so these do not ask for the pillar.
expect = offer_with(_config, orders.expect)
expect_part = offer_with(lambda: CALL, orders.expect_part)
give = offer_with(lambda: CALL, transfer.give)
take = offer_with(lambda: CALL, transfer.take)

# A restore
known = _step(restoration.known, flushes=False)
check = _step(restoration.check)
rehearse = _step(restoration.rehearse)
prepare = _step(restoration.prepare)
stop = _step(restoration.stop)
replace = _step(restoration.replace)
start = _step(restoration.start)
rollback = _step(restoration.rollback)
finish = _step(restoration.finish)
