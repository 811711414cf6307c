"""Give up an unfinished operation, and leave the cluster in a state from which every other command may run."""

from collections.abc import Iterator
from dataclasses import dataclass

from k8s_core.master import hold, operations
from k8s_core.master.step import Plan, Run, Step, answer, question, refusal
from k8s_core.master.steps import drain
from k8s_core.master.steps.nodes import Survey
from k8s_core.master.steps.reboot import Progress, Restart
from k8s_core.master.steps.rotation import CancelRotation
from k8s_core.master.workflows import adopt, deploy, pending, restore
from k8s_core.model.config.types import Config
from k8s_core.model.operation import Kind, Operation
from k8s_core.model.request import Request, Workflow, command
from k8s_core.model.result import Result

TITLE = "Check the unfinished operation"
# What is left when an operation is given up.
CONSEQUENCES = {
    Kind.EVICTION: "The keys that the machine had stay TRUSTED. If its Salt key was rejected, it stays so.",
    Kind.REPAIR: "A member whose data were moved aside stays broken.",
    Kind.MEMBERS: "The members of etcd stay as they are now, until a deploy brings them to the declared controllers.",
    Kind.REBOOT: "A machine that was drained and not rebooted is started and uncordoned. The others are not rebooted.",
    Kind.ADOPTION: "The components run from their static pods or units again. The master keeps the keys.",
    Kind.ROTATION: "The current CA or key stays. The new one is archived, and a rollout stops trusting it.",
    Kind.ENCRYPTION: "The API servers keep every key that they have now, and read all stored objects.",
    Kind.ISSUER: "The API servers keep the issuers that they have now.",
}


def abandon(config: Config, request: Request) -> Iterator[Step]:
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
    if operation.kind is Kind.RESTORE:
        yield from restore.abandon(run, operation.subject)
    elif operation.data.get("must_finish"):
        reason = "Its new keys are in use already, so going back would cut clients off or trust replaced keys again."
        reason = "The CA keys may have left the controllers already." if operation.kind is Kind.ADOPTION else reason
        reason = "A restore has changed the controllers." if operation.data.get("restored") else reason
        yield refusal(TITLE, f"{reason} It can only be finished. {operations.advice(operation, request)}")
    elif error := operations.blocked(operation, unfinished, request):
        yield refusal(TITLE, error)
    else:
        if operation.kind is Kind.ROTATION:
            yield from (Survey(pending=True), pending.check(config, is_rotation=True))
        way_back = [*adopt.give_back(run)] if operation.kind is Kind.ADOPTION else []
        if request.is_preview:
            story = [operations.describe(operation), operations.history(operation)]
            yield question(TITLE, "\n".join(filter(None, [*story, CONSEQUENCES[operation.kind]])))
            return
        yield from way_back
        if operation.kind is Kind.REBOOT:
            yield from (Restart(f"Start the components on {node}", node) for node in Progress.of(operation).interrupted)
            yield drain.UncordonLeftovers()
        if operation.kind is Kind.ROTATION:
            yield CancelRotation("Archive the new keys", operation.data["names"])
        yield Forget(f"Abandon the {operation.title}", operation)
        if operation.kind is Kind.ROTATION:
            yield from deploy.rollout(config)
            yield Plan("Release the hold on scheduled rollouts", _release_hold)


def _release_hold(run: Run) -> list[Step]:
    hold.release(run, Workflow.ROTATE_CA)
    return []


@dataclass(frozen=True)
class Forget(Step):
    operation: Operation

    def execute(self, run: Run) -> Result:
        operations.end(run, self.operation)
        message = f"The {self.operation.title} is abandoned. {CONSEQUENCES[self.operation.kind]}"
        if self.operation.kind is Kind.ADOPTION:
            message += "\nTake the pillar away from the controllers, or scheduled runs will keep refusing to touch them."
        else:
            message += f"\n  Check the result: {command(run.request, 'status')}"
        return Result(message, changes={self.operation.kind.value: "abandoned"}, summary=message)
