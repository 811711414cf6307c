"""This module keeps the record of progress from which an interrupted reboot resumes."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any, cast

from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Run
from k8s_core.model.runs import operation
from k8s_core.model.runs.operation import Data, Operation, OperationKind, RebootSelection
from k8s_core.model.runs.request import Request, command
from k8s_core.model.util import clock


@dataclass
class RebootProgress:
    """Records how far a rolling reboot is. It is stored as the data of the unfinished operation."""

    selection: RebootSelection = field(default_factory=lambda: cast(RebootSelection, {}))
    nodes: list[str] = field(default_factory=list)  # the machines, in the order of their reboots
    boot_ids: dict[str, str] = field(default_factory=dict)  # the former boot ID of each machine that was told to reboot
    done: list[str] = field(default_factory=list)
    times: dict[str, float] = field(default_factory=dict)  # when a machine was told to reboot, or was done

    @classmethod
    def of(cls, unfinished: Operation | None) -> "RebootProgress":
        stored: Mapping[str, Any] = unfinished.data if unfinished else {}
        return cls(**{name: stored[name] for name, empty in asdict(cls()).items() if isinstance(stored.get(name), type(empty))})

    def save(self, run: Run) -> None:
        earlier = (
            run.operation
            or operations.find(run, OperationKind.REBOOT)
            or Operation(OperationKind.REBOOT, "reboot", "", began=time.time())
        )
        # If not, this run only recovers the machine at which the earlier run ended.
        is_resumed = self.selection == selection(run.request)
        run.operation = replace(
            earlier, command=resume_command(run.request) if is_resumed else earlier.command, data=cast(Data, asdict(self))
        )
        operations.save(run, run.operation)

    @property
    def remaining(self) -> list[str]:
        return [minion for minion in self.nodes if minion not in self.done]

    @property
    def interrupted(self) -> list[str]:
        """Return the machines that were told to reboot and are not done yet."""
        return [minion for minion in self.remaining if minion in self.boot_ids]

    def is_stale(self, now: float) -> bool:
        return not operation.is_fresh(max(self.times.values(), default=0), now)

    def when(self, minion: str) -> str:
        """Return a machine's name for a message, with the time of its reboot if that is known."""
        return f"{minion} ({clock.timestamp(self.times[minion])})" if minion in self.times else minion


def selection(request: Request) -> RebootSelection:
    """Return the arguments that a request must share with an unfinished reboot to resume it."""
    return {"nodes": sorted({*request.reboot.nodes}), "sls": [*request.reboot.sls], "if_required": request.reboot.if_required}


def resume_command(request: Request, nodes: Sequence[str] = ()) -> str:
    """Return the command of a request without its confirmation. With ``nodes``, it takes only these machines."""
    wanted, skip = request.reboot, "" if nodes else ",".join(request.skip)
    names, batch_size = ",".join(nodes or wanted.nodes), request.batch_size or None
    return command(request, "reboot", nodes=names, **wanted.keywords(), skip=skip, batch_size=batch_size)
