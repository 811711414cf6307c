"""This module abandons an unfinished operation, after which every other command may run."""

from collections.abc import Iterator
from dataclasses import dataclass

from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Condition, Run, Step, answer, phase, question, refusal
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Result

TITLE = "Check the unfinished operation"
# The state in which each kind of operation leaves the cluster when it is abandoned.
CONSEQUENCES = {
    OperationKind.EVICTION: "The keys that the machine had stay TRUSTED. If its Salt key was rejected, it stays so.",
    OperationKind.REPAIR: "A member whose data were moved aside stays broken.",
    OperationKind.MEMBERS: "The members of etcd stay as they are now, until a deploy brings them to the declared controllers.",
    OperationKind.REBOOT: "A machine that was drained and not rebooted is started and uncordoned. The others are not rebooted.",
    OperationKind.ADOPTION: "The components run from their static pods or units again. The master keeps the keys.",
    OperationKind.ROTATION: "The current CA or key stays. The new one is archived, and a rollout stops trusting it.",
    OperationKind.ENCRYPTION: "The API servers keep every key that they have now, and read all stored objects.",
    OperationKind.ISSUER: "The API servers keep the issuers that they have now.",
}


@dataclass(frozen=True)
class Forget(Step):
    """Removes an operation from the record of unfinished operations, and reports the consequences."""

    operation: Operation

    def execute(self, run: Run) -> Result:
        operations.end(run, self.operation)
        message = f"The {self.operation.title} is abandoned. {CONSEQUENCES[self.operation.kind]}"
        if self.operation.kind is OperationKind.ADOPTION:
            message += "\nTake the pillar away from the controllers, or scheduled runs will keep refusing to touch them."
        else:
            message += f"\n  Check the result: {command(run.request, 'status')}"
        return Result(message, changes={self.operation.kind.value: "abandoned"}, summary=message)


@phase(TITLE)
def choose(run: Run) -> Iterator[Step]:
    """Find the requested operation, or the only unfinished one, and refuse it if it cannot be abandoned now."""
    request, unfinished, kind = run.request, operations.unfinished(run), run.request.operation
    matching = [operation for operation in unfinished if kind in ("", operation.kind)]
    if not matching:
        run.skips_rest = True
        yield answer(TITLE, " ".join([f"No {kind or 'operation'} is unfinished.", *map(operations.describe, unfinished)]))
        return
    if not kind and len({operation.kind for operation in matching}) > 1:
        lines = [f"{operations.describe(other)}\n  {operations.abandon_command(request, other.kind)}" for other in matching]
        yield refusal(TITLE, "\n".join(["Name the one to abandon:", *lines]))
    operation = run.keep(matching[0])
    if operation.data.get("must_finish"):
        reason = "Its new keys are in use already, so abandoning it would cut clients off or trust replaced keys again."
        reason = "The CA keys may have left the controllers already." if operation.kind is OperationKind.ADOPTION else reason
        reason = "A restore has changed the controllers." if operation.data.get("restored") else reason
        yield refusal(TITLE, f"{reason} It can only be finished. {operations.advice(operation, request)}")
    if error := operations.blocked(operation, unfinished, request):
        yield refusal(TITLE, error)


def of(kind: OperationKind) -> Condition:
    """Return the condition that the operation which is abandoned is of this kind."""
    return lambda run: run.kept(Operation).kind is kind


@phase("", when=lambda run: run.request.is_preview)
def ask(run: Run) -> Iterator[Step]:
    operation = run.kept(Operation)
    story = [operations.describe(operation), operations.history(operation)]
    yield question(TITLE, "\n".join(filter(None, [*story, CONSEQUENCES[operation.kind]])))


@phase("Abandon the operation")
def forget(run: Run) -> Iterator[Step]:
    yield Forget(f"Abandon the {run.kept(Operation).title}", run.kept(Operation))
