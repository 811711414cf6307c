"""
Keeps the record of a cluster's unfinished operations in operation.json, beside the run lock.

The record says which operations were begun, and which command continues each. Their progress is read from the master's files and
from the controllers. Those sources also reveal operations that the record lacks, because an earlier release or a lost master
began them.
"""

import json
import os
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, cast

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import minion_keys
from k8s_core.master.pki import rotation
from k8s_core.master.state import cluster, restoring
from k8s_core.model.backups import restore
from k8s_core.model.config.schema import listed
from k8s_core.model.runs import operation as table
from k8s_core.model.runs.operation import Data, Operation, OperationKind, Relation
from k8s_core.model.runs.request import Request, command
from k8s_core.model.runs.result import Result
from k8s_core.model.util import clock
from k8s_core.system import files

FILE = "operation.json"
REBOOT_JOURNAL = "reboot.jsonl"  # the progress of the unfinished reboot
FORMER_REBOOT = "reboot.json"  # written by release 1.0.0
MAX_DONE = 6  # how many completed steps the record keeps for an operation


def unfinished(run: Run, notes: Mapping[str, restore.RestoreNote] | None = None) -> list[Operation]:
    """
    Return the unfinished operations, the most urgent first.

    ``notes`` are the controllers' notes on a restore. By default, they come from the last survey.
    """
    recorded = _load(run)
    by_kind = {operation.kind: operation for operation in recorded}
    operations = [
        *(
            operation
            for operation in recorded
            if operation.kind not in (OperationKind.RESTORE, OperationKind.ROTATION, OperationKind.KEY_REPLACEMENT)
        ),
        *_restores(run, by_kind.get(OperationKind.RESTORE), _notes(run) if notes is None else notes),
        *_rotations(run, by_kind),
        *(_adoptions(run) if notes is None and OperationKind.ADOPTION not in by_kind else ()),
    ]
    if any(operation.kind is OperationKind.KEY_REPLACEMENT for operation in operations):
        evictions = {
            operation.subject: operation
            for operation in [*_evictions(run), *operations]
            if operation.kind is OperationKind.EVICTION
        }
        operations = [operation for operation in operations if operation.kind is not OperationKind.EVICTION]
        operations += [replace(eviction, data={"must_finish": True}) for eviction in evictions.values()]
    return sorted(operations, key=lambda operation: list(OperationKind).index(operation.kind))


def find(run: Run, kind: OperationKind) -> Operation | None:
    return next((operation for operation in unfinished(run) if operation.kind is kind), None)


def refusal(run: Run, operations: Sequence[Operation]) -> str:
    """Return why the workflow of this run is refused; "" if it is not."""
    workflow = run.request.workflow
    if all(_relation(operation, run.request) is not Relation.REFUSED for operation in operations):
        return ""
    # Advise on the most urgent operation, because the one that blocks this run may have to wait for it.
    return f"`{workflow.value}` cannot run now, and changed nothing. {advice(operations[0], run.request)}"


def blocked(operation: Operation, operations: Sequence[Operation], request: Request) -> str:
    """
    Return why an operation cannot be abandoned yet, or "".

    Abandoning it must not start or roll out components that a more urgent operation has stopped.
    """
    first = operations[0]
    is_blocked = operation.kind in (OperationKind.REBOOT, OperationKind.ROTATION) and table.blocks_rollouts(first)
    is_blocked = is_blocked or (operation.kind is OperationKind.ADOPTION and first.kind is not OperationKind.ADOPTION)
    return f"Another operation has to end first. {advice(first, request)}" if is_blocked else ""


def refuse_surveyed(run: Run) -> None:
    """Raise FormulaError if the survey has found a restore that this master does not know of, or a half-adopted cluster."""
    if error := refusal(run, [*_orphans(run, _notes(run)), *_adoptions(run)]):
        raise FormulaError(error)


def is_partial(run: Run) -> bool:
    """Tell whether the survey has found a half-adopted cluster."""
    return any(operation.data["partial"] for operation in _adoptions(run))


def describe(operation: Operation, verb: str = "is") -> str:
    since = f", which began at {clock.timestamp(operation.began)}," if operation.began else ""
    return f"The {operation.title}{since} {verb} {'paused' if operation.paused else 'unfinished'}."


def advice(operation: Operation, request: Request) -> str:
    """Describe an operation, with the commands that continue it and, if possible, abandon it."""
    lines = [describe(operation), f"  Next: {operation.next(time.time())}"]
    if not operation.data.get("must_finish") and not operation.data.get("must_abandon"):
        lines.append(f"  Or abandon it: {abandon_command(request, operation.kind)}")
    return "\n".join(lines)


def abandon_command(request: Request, kind: OperationKind) -> str:
    return command(request, "abandon", kind.value)


def history(operation: Operation) -> str:
    steps = "".join(f"\n  {clock.timestamp(moment)}  {title}" for moment, title in operation.done)
    return f"The last steps that earlier runs completed:{steps}" if steps else ""


def introduction(run: Run, operations: Sequence[Operation]) -> str:
    """Return the message that introduces the operation that this run resumes; "" if there is none."""
    resumed = next((operation for operation in operations if _relation(operation, run.request) is Relation.RESUMES), None)
    if not resumed or (resumed.kind is OperationKind.ADOPTION and resumed.paused):  # finishing is its usual next step
        return ""
    has_expired = resumed.data.get("must_abandon")
    # The operator reads this in the summary, when the run may have finished the operation.
    opening = describe(resumed) if has_expired else f"{describe(resumed, 'was')} This command continues it."
    return " ".join(filter(None, [opening, history(resumed)]))


def conclude(run: Run, succeeded: bool) -> list[str]:
    """End the operations that a run has completed, and return advice on the most urgent one that is left."""
    request = run.request
    if request.workflow in table.HARMLESS:
        return []
    if succeeded and not request.is_preview:
        ended = [run.operation] if run.operation else []
        ended += [operation for operation in _load(run) if _relation(operation, request) in (Relation.RESUMES, Relation.ENDS)]
        for operation in ended:
            if operation.kind is not OperationKind.ADOPTION:  # its last step ends it
                end(run, operation)
    # The notes from the survey are outdated by now.
    operations = [operation for operation in unfinished(run, notes={}) if not operation.paused]
    is_question = request.is_preview and all(_relation(operation, request) is Relation.RESUMES for operation in operations)
    return [] if is_question else [advice(operation, request) for operation in operations[:1]]


@dataclass(frozen=True)
class Begin(Step):
    """Records an operation before its first change. The engine ends the operation when the run succeeds."""

    operation: Operation
    listed = False

    def execute(self, run: Run) -> Result:
        if not run.test:
            now, new = time.time(), self.operation
            earlier = next((operation for operation in unfinished(run) if _is_same(operation, new)), None)
            run.operation = replace(new, began=earlier and earlier.began or now, done=earlier.done if earlier else [])
            with suppress(OSError):  # a full disk must not prevent a repair; the run reports that it has no record
                save(run, run.operation)
        return Result()


@dataclass(frozen=True)
class End(Step):
    """Ends an operation before the end of its run."""

    operation: Operation
    listed = False

    def execute(self, run: Run) -> Result:
        with suppress(OSError):  # as in ``Begin``
            end(run, self.operation)
        return Result()


def begin(kind: OperationKind, title: str, resume: str, subject: str = "", data: Data | None = None) -> Begin:
    """Return the step that records a new operation. ``resume`` is the command that continues the operation."""
    return Begin(f"Record the {title}", Operation(kind, title, resume, subject, data=data or {}))


def note_step(run: Run, title: str) -> None:
    """Add a completed step to the history of the run's operation, if there is one."""
    if run.operation:
        run.operation.done = [*run.operation.done, (time.time(), title)][-MAX_DONE:]
        with suppress(OSError):  # as in ``Begin``
            save(run, run.operation)


def save(run: Run, operation: Operation) -> None:
    operation.updated = time.time()
    _write(run, [*(other for other in _load(run) if not _is_same(other, operation)), operation])


def end(run: Run, operation: Operation) -> None:
    """Remove an operation from the record and from the run."""
    recorded = _load(run)
    if any(_is_same(other, operation) for other in recorded):
        _write(run, [other for other in recorded if not _is_same(other, operation)])
    if operation.kind is OperationKind.REBOOT:
        files.remove(path(run, REBOOT_JOURNAL))
    if run.operation and _is_same(run.operation, operation):
        run.operation = None


def _is_same(first: Operation, second: Operation) -> bool:
    return (first.kind, first.subject) == (second.kind, second.subject)


def _relation(operation: Operation, request: Request) -> Relation:
    """
    Return whether a request resumes an operation, ends it, may run beside it, or is refused.

    The table in ``model.runs.operation`` considers only the workflow. Some workflows can begin several operations, and resume
    only the one that their arguments name.
    """
    if table.blocks(operation, request.workflow):
        return Relation.REFUSED
    relation = table.relation(operation.kind, request.workflow)
    if relation is not Relation.RESUMES:
        return relation
    if operation.kind is OperationKind.RESTORE and (operation.subject != request.token or not operation.data.get("resumable")):
        return Relation.REFUSED
    if operation.kind is OperationKind.KEY_REPLACEMENT and request.overlap and not request.evict:
        return Relation.REFUSED
    if operation.kind is OperationKind.ROTATION and not (request.overlap and _rotates(request, operation.data.get("names", ()))):
        return Relation.BESIDE
    is_other_eviction = operation.kind is OperationKind.EVICTION and operation.subject != request.evict
    return Relation.BESIDE if is_other_eviction else relation


def _rotates(request: Request, names: Iterable[str]) -> bool:
    wanted = listed(request.authority or rotation.SERVICE_ACCOUNT)
    return any(name in wanted or (wanted == ["all"] and name != rotation.SERVICE_ACCOUNT) for name in names)


def _notes(run: Run) -> dict[str, restore.RestoreNote]:
    return {controller: status.get("restore", {}) for controller, status in run.cluster.controllers.items()}


def _restores(run: Run, recorded: Operation | None, notes: Mapping[str, restore.RestoreNote]) -> Iterator[Operation]:
    plan = restoring.plan(run.config["backups"]["sets"])
    if plan.get("state") == restoring.BEGUN:
        name, controllers = plan["name"], run.config["controllers"]
        committed = restore.is_committed([note for note in notes.values() if note.get("name") == name], len(controllers))
        resumable = not plan.get("abandoned") and plan.get("controllers", controllers) == controllers
        # Only the controllers know whether an expired token can still discard writes, so the workflow asks them.
        is_valid = resumable and (committed or plan.get("committed") or table.is_fresh(plan["at"], time.time()))
        resume = (
            restoring.command(run.request, plan["source"], name)
            if is_valid
            else abandon_command(run.request, OperationKind.RESTORE)
        )
        title = f"restore {name}"
        if resumable and not is_valid:
            title += " (its confirmation has expired)"
        data: Data = {"resumable": resumable, "must_abandon": not is_valid}
        known = recorded if recorded and recorded.subject == name else Operation(OperationKind.RESTORE, "", "", name, plan["at"])
        yield replace(known, title=title, command=resume, data=data)
    yield from _orphans(run, notes)


def _orphans(run: Run, notes: Mapping[str, restore.RestoreNote]) -> Iterator[Operation]:
    """Yield the restores that keep controllers stopped, but have no plan on the master. They can only be abandoned."""
    names = {note["name"] for note in notes.values() if restore.is_held(note)}
    plan = restoring.plan(run.config["backups"]["sets"]) if names else {}
    for name in sorted(names - {plan["name"]} if plan.get("state") == restoring.BEGUN else names):
        controllers = ", ".join(
            controller for controller, note in notes.items() if note.get("name") == name and restore.is_held(note)
        )
        resume = abandon_command(run.request, OperationKind.RESTORE)
        data: Data = {"resumable": False, "must_abandon": True}
        yield Operation(OperationKind.RESTORE, f"restore {name} on {controllers}", resume, name, data=data)


def _adoptions(run: Run) -> Iterator[Operation]:
    """Yield the unfinished adoption that the survey shows. It is ``partial`` while any component is not adopted yet."""
    statuses = run.cluster.controllers.values()
    stages = {stage for status in statuses for stage in status.get("adoption", {}).values()}
    is_foreign = any(status.get("foreign") for status in statuses)
    recorded = (
        next((entry for entry in _load(run) if entry.kind is OperationKind.ADOPTION), None) if stages or is_foreign else None
    )
    if stages or recorded:
        data: Data = {"must_finish": "finishing" in stages, "partial": is_foreign or "pending" in stages}
        data["must_abandon"] = bool(recorded and recorded.data.get("must_abandon"))
        resume = command(run.request, "adopt", finish=not data["partial"] or None)
        yield replace(recorded or Operation(OperationKind.ADOPTION, "adoption", resume, paused=stages == {"adopted"}), data=data)


def _evictions(run: Run) -> Iterator[Operation]:
    """Yield an eviction for each former controller without an accepted Salt key. This holds only during a key replacement."""
    former = cluster.read(run.config["pki"]["directory"]).get("nodes", {}).keys() - run.config["controllers"].keys()
    accepted = minion_keys.known(run.transport.opts).get("minions", former) if former else ()
    for minion in sorted(former - {*accepted}):
        yield Operation(OperationKind.EVICTION, f"eviction of {minion}", command(run.request, "evict", minion), minion)


def _rotations(run: Run, recorded: Mapping[OperationKind, Operation]) -> Iterator[Operation]:
    """
    Yield the key replacement and the rotation that the stage files in the PKI directory show.

    A rotation counts as paused unless a run was interrupted in it.
    """
    marks = rotation.marks(run.config["pki"]["directory"])
    replaced = [name for name, mark in marks.items() if not mark["overlap"]]
    if replaced:
        known = recorded.get(OperationKind.KEY_REPLACEMENT) or Operation(
            OperationKind.KEY_REPLACEMENT, "", "", began=_began(marks, replaced)
        )
        resume = command(run.request, "rotate_ca", ",".join(replaced), overlap=False)
        yield replace(known, title=f"replacement of {', '.join(replaced)}", command=resume, data={"must_finish": True})
    rotating = [name for name in marks if name not in replaced]
    known = recorded.get(OperationKind.ROTATION) or Operation(OperationKind.ROTATION, "", "")
    interrupted = [name for name in known.data.get("names", ()) if name in rotating]
    if names := interrupted or rotating:
        until = known.data.get("until") if interrupted else None
        data: Data = {"names": names, "until": until, "must_finish": any(marks[name]["step"] != "trust" for name in names)}
        resume = command(run.request, "rotate_ca", ",".join(names), until=until)
        title = f"rotation of {', '.join(names)}"
        yield replace(known, title=title, command=resume, began=_began(marks, names), data=data, paused=not interrupted)


def _began(marks: Mapping[str, Mapping[str, Any]], names: Iterable[str]) -> float:
    with suppress(ValueError):  # a stage file that was written by hand has no time
        return min(clock.epoch(str(marks[name]["begun"])) for name in names)
    return 0


def path(run: Run, name: str = FILE) -> str:
    """Return the path of the record, or of a file beside it."""
    return os.path.join(run.declaration.record_dir(run.request.cluster), name)


def _load(run: Run) -> list[Operation]:
    operations = []
    for fields in files.load(path(run)).get("operations", ()):
        with suppress(KeyError, TypeError, ValueError):
            operations.append(_migrated(Operation(**{**fields, "kind": OperationKind(fields["kind"])})))
    former = files.load(path(run, FORMER_REBOOT))
    if former.get("command") and all(operation.kind is not OperationKind.REBOOT for operation in operations):
        moment, resume = os.path.getmtime(path(run, FORMER_REBOOT)), former["command"].removesuffix(" confirm=True")
        times = dict.fromkeys([*former.get("boot_ids", ()), *former.get("done", ())], moment)
        data = cast(Data, {**former, "times": times})
        operations.append(Operation(OperationKind.REBOOT, "reboot", resume, began=moment, updated=moment, data=data))
    return operations


def _migrated(operation: Operation) -> Operation:
    """Return a stored operation in the present form. Up to release 1.3.0, only its command told that it is being abandoned."""
    if str(operation.command).startswith("salt-run k8s_rollout.abandon "):
        return replace(operation, data=operation.data | {"must_abandon": True})
    return operation


def _write(run: Run, operations: Sequence[Operation]) -> None:
    files.write(path(run), json.dumps({"operations": [*map(asdict, operations)]}, indent=1) + "\n")
    files.remove(path(run, FORMER_REBOOT))
