"""This module takes the nodes of one wave through the stages of an action."""

from collections.abc import Iterator

from k8s_core.master.engine.step import Run, Step
from k8s_core.master.nodes import aside
from k8s_core.master.roll import announcing, failures, stopping
from k8s_core.master.roll.action import names
from k8s_core.master.roll.state import Roll
from k8s_core.model.nodes.progress import NodeState, Wave


def pass_stages(run: Run, roll: Roll, wave: Wave) -> Iterator[Step]:
    """
    Yield the steps of one wave. A node that has trouble or fails leaves it, and the others go on.

    After a harm, the others go on only until their change is kept or rolled back. Then the run fails.
    """
    action = roll.action
    run.upcoming = [f"Finish the {action.name} of {names(wave)}"]
    with announcing.of_wave(run, roll, [member.name for member in wave]):
        for member in wave:
            member.begin(len(roll.waves))
        for stage in action.stages:
            if active := [member for member in wave if member.state is NodeState.ACTIVE]:
                yield from stage(run, action, active)
                yield from failures.steps(run, roll, active)
            if not any(member.is_undecided for member in wave):
                yield from stopping.for_harm(run, roll)
    for member in (member for member in wave if member.state is NodeState.ACTIVE):
        member.state = NodeState.DONE
        aside.forget(run, member.node, action.name)
    run.upcoming = [f"Continue the {action.name}"] if roll.having(NodeState.WAITING) else []
