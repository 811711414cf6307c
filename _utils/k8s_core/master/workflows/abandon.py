"""This module abandons an unfinished operation, and leaves the cluster in a state in which every other command may run."""

from collections.abc import Iterator

from k8s_core.master.controllers.rotation import CancelRotation
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine import hold, operations
from k8s_core.master.engine.abandonment import CONSEQUENCES, Forget
from k8s_core.master.engine.step import Plan, Run, Step, answer, question, refusal
from k8s_core.master.nodes import patching
from k8s_core.master.nodes.reboot import RebootProgress, StartComponents
from k8s_core.master.workflows import adopt, deploy, pending, restore
from k8s_core.model.config.types import Config
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.runs.request import Request, Workflow

TITLE = "Check the unfinished operation"


def abandon(config: Config, request: Request) -> Iterator[Step]:
    """Yield the steps that abandon the requested operation, or the only unfinished one."""
    yield Survey(required=False)
    yield Plan("Abandon the operation", _choose)


def _choose(run: Run) -> Iterator[Step]:
    unfinished, kind = operations.unfinished(run), run.request.operation
    matching = [operation for operation in unfinished if kind in ("", operation.kind)]
    if not matching:
        yield answer(TITLE, " ".join([f"No {kind or 'operation'} is unfinished.", *map(operations.describe, unfinished)]))
    elif not kind and len({operation.kind for operation in matching}) > 1:
        lines = [f"{operations.describe(other)}\n  {operations.abandon_command(run.request, other.kind)}" for other in matching]
        yield refusal(TITLE, "\n".join(["Name the one to abandon:", *lines]))
    else:
        yield from _steps(run, matching[0], unfinished)


def _steps(run: Run, operation: Operation, unfinished: list[Operation]) -> Iterator[Step]:
    config, request = run.config, run.request
    if operation.kind is OperationKind.RESTORE:
        yield from restore.abandon(run, operation.subject)
    elif operation.data.get("must_finish"):
        reason = "Its new keys are in use already, so abandoning it would cut clients off or trust replaced keys again."
        reason = "The CA keys may have left the controllers already." if operation.kind is OperationKind.ADOPTION else reason
        reason = "A restore has changed the controllers." if operation.data.get("restored") else reason
        yield refusal(TITLE, f"{reason} It can only be finished. {operations.advice(operation, request)}")
    elif error := operations.blocked(operation, unfinished, request):
        yield refusal(TITLE, error)
    else:
        if operation.kind is OperationKind.ROTATION:
            yield from (Survey(pending=True), pending.check(config, is_rotation=True))
        revert_steps = [*adopt.give_back(run)] if operation.kind is OperationKind.ADOPTION else []
        if request.is_preview:
            story = [operations.describe(operation), operations.history(operation)]
            yield question(TITLE, "\n".join(filter(None, [*story, CONSEQUENCES[operation.kind]])))
            return
        yield from revert_steps
        if operation.kind is OperationKind.REBOOT:
            yield from (
                StartComponents(f"Start the components on {node}", node) for node in RebootProgress.of(operation).interrupted
            )
            yield Plan("Release the drained nodes", patching.release)
        if operation.kind is OperationKind.ROTATION:
            yield CancelRotation("Archive the new keys", operation.data["names"])
        yield Forget(f"Abandon the {operation.title}", operation)
        if operation.kind is OperationKind.ROTATION:
            yield from deploy.rollout(config)
            yield Plan("Release the hold on scheduled rollouts", _release_hold)


def _release_hold(run: Run) -> list[Step]:
    hold.release(run, Workflow.ROTATE_CA)
    return []
