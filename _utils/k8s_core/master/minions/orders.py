"""Runs steps of a backup or a restore on controllers."""

from collections.abc import Callable, Sequence
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.master.minions import minion_keys
from k8s_core.master.minions.transport import Transport
from k8s_core.model.runs.order import Order
from k8s_core.system.run import last_line

ACTIVITIES = {  # each completes "waiting for CONTROLLER to"
    "save": "take a snapshot", "give": "send the snapshot", "take": "receive the snapshot",
    "check": "verify the snapshot", "rehearse": "test the snapshot", "prepare": "write the restored data",
    "stop": "stop all components", "replace": "replace the data", "start": "start all components",
    "drill": "start an API server on the backup", "extract": "read the objects in the backup",
}  # fmt: skip


def ask(
    transport: Transport, minions: Sequence[str], step: str, order: Order, meanwhile: Callable[[], object] = lambda: None
) -> dict[str, dict[str, Any]]:
    """Run a step of ``k8s_backup.step`` on controllers, and return their results. Raises FormulaError if any fails."""
    results, errors = ask_any(transport, minions, step, order, meanwhile=meanwhile)
    if errors:
        raise FormulaError("\n".join(errors))
    return results


def ask_any(
    transport: Transport,
    minions: Sequence[str],
    step: str,
    order: Order,
    give_up: Callable[[], bool] = lambda: False,
    meanwhile: Callable[[], object] = lambda: None,
) -> tuple[dict[str, dict[str, Any]], list[str]]:
    """Run a step on controllers. Return the results of those that succeeded, and an error for each of the others."""
    responses = transport.call(
        minions, "k8s_backup.step", step, order, activity=ACTIVITIES.get(step, ""), give_up=give_up, meanwhile=meanwhile
    )
    results, errors = {}, []
    for minion in minions:
        if minion not in responses:
            errors.append(f"{minion}: {minion_keys.no_response(minion, minion_keys.known(transport.opts))}")
        elif not isinstance(responses[minion], dict):
            errors.append(f"{minion}: {last_line(str(responses[minion]))}")
        elif "fault" in responses[minion]:
            errors.append(f"{minion}: {responses[minion]['fault']}")
        else:
            results[minion] = responses[minion]
    return results, errors
