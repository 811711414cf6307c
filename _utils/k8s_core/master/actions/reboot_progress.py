"""
This module keeps the record of progress from which an interrupted reboot resumes.

That is a journal beside the record of operations. Its first line has the selection and the machines, and each further line has
news of some machines. So noting a wave costs the same in a cluster of any size.
"""

import json
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import cast

from k8s_core.errors import suppress
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Run
from k8s_core.model.nodes.patch import Fingerprint
from k8s_core.model.runs import operation
from k8s_core.model.runs.operation import Data, Operation, OperationKind, RebootSelection
from k8s_core.model.runs.request import Request, command
from k8s_core.model.util import clock
from k8s_core.system import files


@dataclass(frozen=True)
class MachineProgress:
    """Records how far a reboot is with one machine. It begins anew whenever the machine gets the operator's SLS."""

    patch: Fingerprint | None = None  # of the SLS that it has got; None if that is not known
    boot_id: str = ""  # its former one, once it was told to reboot
    is_done: bool = False
    time: float = 0  # when it was told to reboot, or else when it was done

    @property
    def is_due(self) -> bool:
        """Tell whether the machine has yet to be told to reboot, or to be found not to need that."""
        return not (self.is_done or self.boot_id)


@dataclass
class RebootProgress:
    """Records how far a rolling reboot is."""

    selection: RebootSelection = field(default_factory=lambda: cast(RebootSelection, {}))
    nodes: list[str] = field(default_factory=list)  # the machines, in the order of their reboots
    machines: dict[str, MachineProgress] = field(default_factory=dict)  # those that it has reached
    _is_stored: bool = field(default=False, init=False)

    @classmethod
    def load(cls, run: Run) -> "RebootProgress":
        """Return the progress of the unfinished reboot, which is empty if there is none."""
        if not (unfinished := operations.find(run, OperationKind.REBOOT)):
            return cls()
        if "nodes" in unfinished.data:
            return cls._migrated(unfinished.data)
        progress = cls()
        with suppress(AttributeError, TypeError, ValueError):  # a power cut may have torn the last line
            heading, *lines = files.text(operations.path(run, operations.REBOOT_JOURNAL)).splitlines()
            progress = cls(**json.loads(heading))
            for line in lines:
                progress.machines |= {minion: MachineProgress(**fields) for minion, fields in json.loads(line).items()}
        return progress

    @classmethod
    def _migrated(cls, data: Data) -> "RebootProgress":
        """Return the progress that a release up to 1.3.0 has stored with the operation."""
        boot_ids, done, times = data.get("boot_ids", {}), data.get("done", []), data.get("times", {})
        machines = {
            minion: MachineProgress(None, boot_ids.get(minion, ""), minion in done, times.get(minion, 0))
            for minion in [*boot_ids, *done]
        }
        return cls(data.get("selection", {}), data["nodes"], machines)

    def __getitem__(self, minion: str) -> MachineProgress:
        return self.machines.get(minion, MachineProgress())

    def note(self, run: Run, news: Mapping[str, MachineProgress]) -> None:
        """Record news of some machines. The first news of a run begins or resumes the operation. Raises OSError."""
        self.machines |= news
        if run.test or not news:
            return
        path = operations.path(run, operations.REBOOT_JOURNAL)
        if self._is_stored:
            files.append(path, _line(news))
        else:
            files.write(path, json.dumps({"selection": self.selection, "nodes": self.nodes}) + "\n" + _line(self.machines))
            self._record_operation(run)
            self._is_stored = True

    def note_boot_ids(self, run: Run, boot_ids: Mapping[str, str]) -> None:
        """Record that machines with these boot IDs are told to reboot. With "", a machine has not rebooted."""
        now = time.time()
        self.note(run, {minion: MachineProgress(self[minion].patch, own, time=now) for minion, own in boot_ids.items()})

    def note_done(self, run: Run, minions: Sequence[str]) -> None:
        now = time.time()
        self.note(run, {minion: replace(self[minion], is_done=True, time=self[minion].time or now) for minion in minions})

    def _record_operation(self, run: Run) -> None:
        new = Operation(OperationKind.REBOOT, "reboot", "", began=time.time())
        earlier = run.operation or operations.find(run, OperationKind.REBOOT) or new
        # If not, this run only recovers the machine at which the earlier run ended.
        is_resumed = self.selection == selection(run.request)
        run.operation = replace(earlier, command=resume_command(run.request) if is_resumed else earlier.command, data={})
        operations.save(run, run.operation)

    @property
    def done(self) -> list[str]:
        return [minion for minion in self.nodes if self[minion].is_done]

    @property
    def remaining(self) -> list[str]:
        return [minion for minion in self.nodes if not self[minion].is_done]

    @property
    def interrupted(self) -> list[str]:
        """Return the machines that were told to reboot and are not done yet."""
        return [minion for minion in self.remaining if self[minion].boot_id]

    def is_stale(self, now: float) -> bool:
        return not operation.is_fresh(max((machine.time for machine in self.machines.values()), default=0), now)

    def when(self, minion: str) -> str:
        """Return a machine's name for a message, with the time of its reboot if that is known."""
        return f"{minion} ({clock.timestamp(self[minion].time)})" if self[minion].time else minion


def _line(machines: Mapping[str, MachineProgress]) -> str:
    return json.dumps({minion: asdict(machine) for minion, machine in machines.items()}) + "\n"


def selection(request: Request) -> RebootSelection:
    """Return the arguments that a request must share with an unfinished reboot to resume it."""
    return {"nodes": sorted({*request.reboot.nodes}), "sls": [*request.reboot.sls], "if_required": request.reboot.if_required}


def resume_command(request: Request, nodes: Sequence[str] = ()) -> str:
    """Return the command of a request without its confirmation. With ``nodes``, it takes only these machines."""
    wanted, skip = request.reboot, "" if nodes else ",".join(request.skip)
    names, batch_size = ",".join(nodes or wanted.nodes), request.batch_size or None
    return command(request, "reboot", nodes=names, **wanted.keywords(), skip=skip, batch_size=batch_size)
