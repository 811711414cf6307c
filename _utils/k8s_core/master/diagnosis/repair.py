"""Defines the steps that repair the control plane."""

from dataclasses import dataclass

from k8s_core.master.engine.step import Run, Step
from k8s_core.model.config.types import Config
from k8s_core.model.runs.result import Outcome, Result


@dataclass(frozen=True)
class Repair(Step):
    """Calls a function of ``k8s_repair`` on a controller, which checks again that the repair is needed and safe."""

    controller: str
    function: str
    part = "repair"
    changes_nodes = True

    def execute(self, run: Run) -> Result:
        if run.test:
            return Result(f"Would be done on {self.controller}.", Outcome.PLANNED)
        return self.describe(run, run.call(self.controller, f"k8s_repair.{self.function}", list, activity="finish the repair"))

    def describe(self, run: Run, response: list[str]) -> Result:
        return Result(f"{self.controller}: {' '.join(response)}", changes={self.controller: response})


@dataclass(frozen=True)
class MoveDataAside(Repair):
    """Stops an etcd member and moves its data aside, so that the following rollout rebuilds it from the other members."""

    function: str = "move_data_aside"
    may_have_own_writes: bool = False

    def preview(self, config: Config) -> str:
        """Describe the repair, as a phrase that follows "It would"."""
        directory = config["etcd"]["data_dir"]
        text = (
            f"stop etcd on {self.controller}, and rebuild the member from the others. Its data are kept in "
            f"{directory}.before-repair-TIME, or inside {directory} if that is a mount."
        )
        if self.may_have_own_writes:
            text += " Writes that only this member accepted would be missing from the cluster, and exist only there."
        return text

    def execute(self, run: Run) -> Result:
        if run.test:
            return Result(
                f"Would be done on {self.controller}.", Outcome.PLANNED, warnings=[f"It would {self.preview(run.config)}"]
            )
        return super().execute(run)

    def describe(self, run: Run, response: list[str]) -> Result:
        rollout = run.config["rollout"]
        rollout["replace"] = [*dict.fromkeys([*rollout["replace"], self.controller])]  # for the rollout that follows
        advice = (
            "Writes that only this member accepted exist nowhere else now. Keep these data until you know that none is missing."
            if self.may_have_own_writes
            else "Delete them when all is well."
        )
        notes = [f"{self.controller}: the previous etcd data are in {place}. {advice}" for place in response]
        return Result("The data were moved aside.", changes={self.controller: response}, warnings=notes)
