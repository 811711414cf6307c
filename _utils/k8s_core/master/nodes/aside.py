"""This module keeps the list of the nodes that a run has set aside for trouble of their own, and ends the run with it."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass

from k8s_core.errors import suppress
from k8s_core.master.engine.step import LateFailure, Report, Run, Step, warning
from k8s_core.master.nodes import inventory
from k8s_core.master.nodes.wording import by_reason, leave_out, some
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.runs.request import Workflow
from k8s_core.model.runs.result import Outcome, Result

TITLE = "Name the nodes that were left out"
MANY = 5  # nodes in a row that worked and have the same kind of trouble, which then is hardly their own


@dataclass(frozen=True)
class AsideList:
    """Is kept by a command that ends with the list. Any other warns of each node at once."""

    next_command: Callable[[Run], str]  # returns the command that takes these nodes again, or ""


def is_listed(run: Run) -> bool:
    return run.has(AsideList)


def add(run: Run, reasons: Mapping[str, str]) -> None:
    """Put nodes on the list. A node keeps its first reason."""
    new = {
        name: reason if "\n" in reason else f"{reason.rstrip('.')}."
        for name, reason in reasons.items()
        if name not in run.set_aside
    }
    run.set_aside |= new
    for line in () if run.request.is_preview else by_reason(new):
        run.say(f"Set aside {line.splitlines()[0]}")


def remember(run: Run, node: Node, action: str, reason: str) -> None:
    """Note that a node lacks the change of an action, so that the status reports it."""
    node.notes["aside"][action] = {"reason": reason, "command": ""}
    _save(run, node)


def forget(run: Run, node: Node, action: str) -> None:
    """Note that a node no longer lacks the change of an action."""
    if node.notes["aside"].pop(action, None):
        _save(run, node)


def _save(run: Run, node: Node) -> None:
    with suppress(OSError):  # a full disk must not prevent a repair
        inventory.save(run, node)


def add_unprepared(run: Run, reasons: Mapping[str, str]) -> None:
    """Put nodes on the list that lack a program or a setting, so that no roll of this run takes them."""
    run.unprepared |= {*reasons}
    add(run, reasons)
    run.stranded |= {} if is_listed(run) else reasons


def workers(run: Run) -> list[Node]:
    """Return the workers that respond."""
    return [node for node in run.nodes if node.machine and node.minion not in run.config["controllers"]]


def are_many(run: Run, troubled: Iterable[Node]) -> bool:
    """Tell whether so many of the nodes that are not down have trouble at once that the cause is likely a common one."""
    count, total = (len({node.name for node in nodes if not node.is_down}) for nodes in (troubled, workers(run)))
    return count >= max(min(MANY, total), total / 10, 1)


def lines(run: Run) -> list[str]:
    """Return the list for a message. It names every node, however many there are."""
    heading = f"These nodes {'would be' if run.request.is_preview else 'were'} set aside:"
    return [heading, *(f"  {line}" for line in by_reason(run.set_aside, len(run.set_aside)))] if run.set_aside else []


def name_skipped(run: Run) -> Iterator[Step]:
    """Yield the step that names the nodes that the operator has left out."""
    if skipped := [node.name for node in run.nodes if node.is_skipped]:
        yield warning(TITLE, f"{some(skipped)}: left out, as requested.", pending=f"has left out {some(skipped)}")


def failure(run: Run) -> Iterator[Step]:
    """
    Yield the step that names the nodes that were set aside.

    They fail the run, unless it is scheduled, or a dry run that has other changes to show. The status reports these nodes.
    """
    if not run.set_aside:
        return
    parts, fields = lines(run), {"set_aside": run.set_aside}
    if run.is_complete:  # otherwise, whatever has ended the run has the advice
        # A reboot is over by now, so the same command with skip= would reboot all other machines again.
        skip = "" if run.request.workflow is Workflow.REBOOT and not run.test else leave_out(run, run.set_aside)
        summaries = [result.summary for result in run.results[-2:] if result.summary]  # which a failed run would not print
        parts = [*summaries, *parts, f"That holds up no other node. Fix it, and run the next command. {skip}".rstrip()]
    next_command = run.kept(AsideList).next_command(run) if run.is_complete else ""
    text = "\n".join([*parts, f"  Next: {next_command}"] if next_command else parts)
    if run.request.scheduled or (run.test and any(result.outcome is Outcome.PLANNED for result in run.results)):
        pending = f"{'would set' if run.test else 'has set'} aside {some(run.set_aside)}"
        yield Report(TITLE, Result(text, warnings=[text], fields=fields, pending=pending))
    else:
        yield LateFailure(TITLE, Result(text, Outcome.FAILED, fields=fields))
