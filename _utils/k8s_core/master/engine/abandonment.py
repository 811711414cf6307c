"""Ends an operation that the operator abandons."""

from dataclasses import dataclass

from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Run, Step
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Result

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
