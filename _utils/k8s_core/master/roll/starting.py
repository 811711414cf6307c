"""
This module has the loop for nodes that are out of service, because they are new or cut off from the API.

They have no baseline and no pods to spare. So the first one of each pool goes alone, and the others follow in large waves.
"""

from collections.abc import Collection, Iterator

from k8s_core.master.engine.step import Run, Step
from k8s_core.master.nodes import jobs
from k8s_core.master.roll import announcing, planning, preflight, stopping
from k8s_core.master.roll.state import Roll
from k8s_core.master.roll.wave import pass_stages
from k8s_core.model.nodes.progress import NodeState, Wave


def steps(run: Run, roll: Roll, has_canaries: bool = True) -> Iterator[Step]:
    """Yield the steps of the roll, of its preview, or its refusal."""
    yield from preflight.steps(run, roll)
    if planned := _plan(run, roll, has_canaries):
        yield announcing.record(roll, planned)
    if run.test:
        for wave in planned:
            yield from roll.action.preview(run, wave)
    else:
        while planned := _plan(run, roll, has_canaries):
            yield from pass_stages(run, roll, planned[0])
            yield from stopping.for_troubles(run, roll)
    yield from stopping.name_gaps(run, roll)


def _plan(run: Run, roll: Roll, has_canaries: bool) -> list[Wave]:
    """Return the waves that are left, if all of them pass."""
    proven: Collection[str] = {planning.CONTROLLERS, *(member.node.pool for member in roll.having(NodeState.DONE))}
    canaries, others = {}, []
    for member in roll.having(NodeState.WAITING):
        pool = planning.pool(run, member.node)
        if has_canaries and pool not in proven and pool not in canaries:
            canaries[pool] = [member]
        else:
            others.append(member)
    return [*canaries.values(), *(others[start : start + jobs.CHUNK] for start in range(0, len(others), jobs.CHUNK))]
