"""Runs steps of a backup or a restore on controllers."""

import shlex
from collections.abc import Callable, Sequence
from typing import TypeVar

from k8s_core.errors import FormulaError
from k8s_core.master.minions import minion_keys
from k8s_core.master.minions.transport import Transport
from k8s_core.model.runs.call import Call

Value = TypeVar("Value")
ACTIVITIES = {  # each completes "waiting for CONTROLLER to"
    "save": "take a snapshot", "give": "send the snapshot", "take": "receive the snapshot",
    "check": "verify the snapshot", "rehearse": "test the snapshot", "prepare": "write the restored data",
    "stop": "stop all components", "replace": "replace the data", "start": "start all components",
    "drill": "start an API server on the backup", "extract": "read the objects in the backup",
}  # fmt: skip


def ask(
    transport: Transport, minions: Sequence[str], call: Call[Value], meanwhile: Callable[[], object] = lambda: None
) -> dict[str, Value]:
    """Run a step on controllers, and return their results. Raises FormulaError if any fails."""
    results, errors = ask_any(transport, minions, call, meanwhile=meanwhile)
    if errors:
        raise FormulaError("\n".join(errors))
    return results


def ask_any(
    transport: Transport,
    minions: Sequence[str],
    call: Call[Value],
    give_up: Callable[[], bool] = lambda: False,
    meanwhile: Callable[[], object] = lambda: None,
) -> tuple[dict[str, Value], list[str]]:
    """Run a step on controllers. Return the results of those that succeeded, and an error for each of the others."""
    replies = transport.ask(minions, call, ACTIVITIES.get(call.function, ""), give_up=give_up, meanwhile=meanwhile)
    failures = replies.failures | {minion: unsynced([minion]) for minion in replies.unsynced}
    return replies.results, [
        f"{minion}: {failures.get(minion) or minion_keys.no_response(minion, minion_keys.known(transport.opts))}"
        for minion in replies.errors
    ]


def unsynced(minions: Sequence[str]) -> str:
    """Return the error of a command that installs no modules, for minions that lack them."""
    return f"This release's modules are missing there. Run `salt -L {shlex.quote(','.join(minions))} saltutil.sync_all`."
