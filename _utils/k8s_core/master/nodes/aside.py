"""
This module keeps the list of the nodes that a run has set aside for trouble of their own, and ends the run with it.

It also notes on each of these nodes what it lacks, which the status reports until the node has got it.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from k8s_core.errors import suppress
from k8s_core.master.engine.step import Bookkeeping, LateFailure, Report, Run, Step, warning
from k8s_core.master.nodes import inventory
from k8s_core.master.nodes.wording import by_reason, leave_out, some
from k8s_core.model.nodes.inventory import AsideNote, Node, NodeKind
from k8s_core.model.runs.request import Workflow
from k8s_core.model.runs.result import Outcome, Result

TITLE = "Name the nodes that were left out"
REBOOT = "reboot"  # the name of that action; a deploy does all others
MANY = 5  # nodes in a row that worked and have the same kind of trouble, which then is hardly their own


@dataclass(frozen=True)
class AsideList:
    """Is kept by a command that ends with the list. Any other warns of each node at once."""

    next_command: Callable[[Run], str]  # returns the command that takes these nodes again, or ""
    patched: set[str] = field(default_factory=set)  # the nodes that have got the operator's SLS in this run
    noted: set[tuple[str, str]] = field(default_factory=set)  # node and action of each note that this run has written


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


def add_lacking(run: Run, action: str, reasons: Mapping[str, str]) -> None:
    """Put nodes on the list that no roll of an action will take, and remember them."""
    add(run, reasons)
    for name in reasons.keys() & run.nodes.nodes.keys():
        remember(run, run.nodes[name], action, reasons[name])


def remember(run: Run, node: Node, action: str, reason: str) -> None:
    """Note that a node lacks the change of an action, so that the status reports it."""
    if node.name not in run.nodes.nodes:  # a controller without a kubelet has no notes
        return
    note = AsideNote(reason=reason, arguments={}, sls=[], boot_id=node.api["boot_id"] if node.api else "")
    if action == REBOOT:
        note = _with_reboot(run, node, note)
    elif node.id in run.request.remove:
        note["arguments"]["remove"] = node.id
    note["arguments"] |= run.transport.environment
    node.notes["aside"][action] = note
    if is_listed(run):
        run.kept(AsideList).noted.add((node.name, action))
    _save(run, node)


def _with_reboot(run: Run, node: Node, note: AsideNote) -> AsideNote:
    """Add the arguments of this reboot to a note, and the SLS that the node has missed in earlier reboots."""
    wanted, earlier = run.request.reboot, node.notes["aside"].get(REBOOT)
    sls = [*dict.fromkeys([*(earlier["sls"] if earlier else ()), *wanted.sls])]
    got = wanted.sls if is_listed(run) and node.name in run.kept(AsideList).patched else ()
    arguments = {"nodes": node.id, **replace(wanted, sls=tuple(sls)).keywords()}
    return {**note, "arguments": arguments, "sls": [name for name in sls if name not in got]}


def forget(run: Run, node: Node, action: str) -> None:
    """Note that a node has passed an action, and so no longer lacks its change."""
    note = node.notes["aside"].get(action)
    if note and (action != REBOOT or _makes_up_for(run, node, note)):
        drop(run, node, action)


def _makes_up_for(run: Run, node: Node, note: AsideNote) -> bool:
    """Tell whether this reboot has given a node what it missed. An operator who names the node decides what it needs."""
    wanted = run.request.reboot
    may_omit_reboot = wanted.if_required and "if_required" not in note["arguments"]
    return node.id in wanted.nodes or ({*note["sls"]} <= {*wanted.sls} and not may_omit_reboot)


def forget_obsolete(run: Run) -> Iterator[Step]:
    """Yield the step that ends a complete deploy by dropping the notes of changes that it has found to be no longer due."""
    noted = run.kept(AsideList).noted
    obsolete = [
        (node, action)
        for node in run.nodes
        for action in node.notes["aside"]
        if (node.name, action) not in noted and _was_compared(node, action)
    ]

    def write(run: Run) -> None:
        for node, action in obsolete:
            drop(run, node, action)

    if obsolete:
        yield Bookkeeping("Forget the changes that are no longer due", write, about="nodes")


def _was_compared(node: Node, action: str) -> bool:
    """Tell whether a deploy has found out if a node needs an action. Of a silent node, it knows at most the files."""
    if action == REBOOT or node.is_skipped or node.kind is NodeKind.LEAVING:
        return False
    return not node.error or (action == inventory.UPDATE and bool(node.notes["digest"]))


def drop(run: Run, node: Node, action: str) -> None:
    """Delete a node's note on an action."""
    del node.notes["aside"][action]
    _save(run, node)


def _save(run: Run, node: Node) -> None:
    with suppress(OSError):  # a full disk must not prevent a repair
        inventory.save(run, node)


def add_unprepared(run: Run, reasons: Mapping[str, str]) -> None:
    """Put nodes on the list that lack a program or a setting, so that no roll of this run takes them."""
    run.unprepared |= {*reasons}
    add_lacking(run, inventory.UPDATE, reasons)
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

    They fail the run, unless it is scheduled, or a dry run that has other changes to show.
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
        yield LateFailure(TITLE, Result(text, Outcome.FAILED, fields=fields, concerns=some(run.set_aside)))
