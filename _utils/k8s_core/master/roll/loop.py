"""
This module has the loop that takes nodes which are in service through an action, such as an update or a reboot.

It repeats four things until no node is left: wait until the cluster can bear a wave, choose that wave from live data, look back
at the nodes that were changed, and take the wave through the action's stages.
"""

from collections.abc import Generator, Iterator
from dataclasses import replace

from k8s_core.master.engine.step import Phase, Report, Run, Step, refusal, warning
from k8s_core.master.nodes.wording import ignores, some
from k8s_core.master.roll import (
    announcing,
    conditions,
    cordons,
    debts,
    gate,
    lookback,
    planning,
    polling,
    preflight,
    recheck,
    remedies,
    stopping,
    trials,
)
from k8s_core.master.roll.state import Roll
from k8s_core.master.roll.wave import pass_stages
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_health import POD_TRAFFIC
from k8s_core.model.nodes.outlook import Outlook
from k8s_core.model.nodes.progress import NodeState, Wave
from k8s_core.model.nodes.waves import LATE, Forecast
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Result


def steps(run: Run, roll: Roll) -> Iterator[Step]:
    """Yield the steps of a roll, of its preview, or its refusal."""
    yield from preflight.steps(run, roll)
    if any(member.drain != "no" for member in roll.having(NodeState.WAITING)):  # the drained pods need the room
        yield from recheck.briefly(run, [node for node in run.nodes if node.cordon == "formula"], but=roll.action.name)
    if run.test:
        yield from _preview(run, roll)
    else:
        yield from _guarded(run, roll)
    yield from stopping.name_gaps(run, roll)


def forecast(run: Run, roll: Roll, batch_size: int | str = 0) -> Forecast:
    """Return the waves that a roll would have now, with its own size or with another."""
    planning.arrange(run, roll)
    troubled = {name for name, _ in preflight.screen(run, roll).troubles}
    members = [member for member in roll.having(NodeState.WAITING) if member.name not in troubled]
    return planning.ask(run, planning.order_of(run, roll, members, batch_size), is_whole=True)["forecast"]


def _preview(run: Run, roll: Roll) -> Iterator[Step]:
    members = {member.name: member for member in roll.members}
    yield from recheck.steps(run, [node for node in preflight.suspects(run, roll) if node.name not in members], 0)
    if roll.having(NodeState.WAITING):
        plan = forecast(run, roll)
        yield announcing.announce(roll, plan)
        roll.set_aside(run, roll.members, remedies.of_blocked(run, roll.action, plan))
        for names in plan["waves"]:
            yield from roll.action.preview(run, [members[name] for name in names])


def _guarded(run: Run, roll: Roll) -> Iterator[Step]:
    """Yield the steps of the waves, and see to what a stop or a failure among them must not cut short."""
    stopping.report_however_it_ends(run, roll)
    look_back = Phase("", lambda run: lookback.on_its_own(run, roll))
    run.defers_stop = roll.is_deciding
    try:
        for step in _waves(run, roll):
            may_blame_earlier_wave = isinstance(step, (stopping.Harm, polling.ClusterWait))
            yield replace(step, on_failure=[look_back]) if may_blame_earlier_wave else step
    finally:
        run.defers_stop = lambda: False


def _waves(run: Run, roll: Roll) -> Iterator[Step]:
    lookback.inherit(run, roll)
    planning.arrange(run, roll)
    suspects = preflight.suspects(run, roll)
    while True:
        candidates = planning.upcoming(run, roll)
        if not (yield from _clear_suspects(run, roll, suspects, candidates)):
            return
        if draining := [member.node for member in candidates if member.drain != "no"]:
            yield from debts.before_drain(run, draining, roll.action.outdated())
        if roll.action.outdated() and planning.upcoming(run, roll) != candidates:  # one of those now has a debt
            continue
        if any(roll.action.can_hurt_pods(member) and not member.node.is_in_drain for member in candidates):
            yield from conditions.steps(run)
        outlook = yield from _plan(run, roll, candidates)
        if (yield from lookback.steps(run, roll, outlook)):
            if planning.upcoming(run, roll) != candidates:
                continue
            outlook = yield from _plan(run, roll, candidates)
        if not candidates:
            break
        if wave := _choose(run, roll, candidates, outlook):
            yield from pass_stages(run, roll, wave)
            _count_canary(run, roll, wave, outlook["forecast"])
            yield from lookback.watch(run, roll, wave[0])
            suspects += [member.node for member in wave]  # one that was set aside may have half of the change
        yield from stopping.for_troubles(run, roll)
    yield from _end(run, roll)


def _clear_suspects(run: Run, roll: Roll, suspects: list[Node], candidates: Wave) -> Generator[Step, None, bool]:
    """
    Check the nodes that have this change and have not passed with it, and return whether the roll may go on.

    One that is about to get the change again is checked in its wave.
    """
    suspects[:] = [node for node in dict.fromkeys(suspects) if roll.is_suspect(node) and node.api]
    go_next = any(member.rank == planning.Rank.UNFINISHED and member.node in suspects for member in candidates)
    if not (nodes := [node for node in suspects if not (go_next and node in _waiting(roll))]):
        return True
    inherited = {node.name for node in nodes} - {member.name for member in roll.members}
    passed = yield from recheck.steps(run, nodes, roll.action.timeout_s(run, ()), roll.is_required, inherited)
    roll.members += [member for member in passed if member.name in inherited]
    failed = [node.name for node in nodes if node.trial]
    if not (failed and candidates):
        return True
    names, advice = some(node.name for node in _waiting(roll)), f"Next: `{command(run.request, 'status')}`"
    text = f"{names}: left out, as the {roll.action.name} of {some(failed)} has not passed its gate. {advice}"
    title = f"Stop the {roll.action.name}"
    yield refusal(title, text) if roll.is_required else warning(title, text, pending=f"has left out {names}")
    return False


def _waiting(roll: Roll) -> list[Node]:
    return [member.node for member in roll.having(NodeState.WAITING)]


def _plan(run: Run, roll: Roll, candidates: Wave) -> Generator[Step, None, Outlook]:
    """Ask for the next wave and the state of the changed nodes. The first time, plan all waves, and announce them."""
    changed = [member.name for member in stopping.changed(run, roll)]
    if roll.planned is None and candidates:
        waiting = roll.having(NodeState.WAITING)
        returning = [member.name for member in candidates if member.node.is_in_drain]  # before any other node is drained
        outlook = planning.ask(run, planning.order_of(run, roll, waiting) | {"returning": returning}, changed, is_whole=True)
        yield announcing.announce(roll, outlook["forecast"])
        if len(candidates) == len(waiting) and not returning:
            return outlook
    order = planning.order_of(run, roll, candidates)
    return planning.ask(run, order | {"reads_pods": order["reads_pods"] or not candidates}, changed)


def _choose(run: Run, roll: Roll, candidates: Wave, outlook: Outlook) -> Wave:
    """Return the next wave; [] if some candidates had to be postponed or set aside, so that it has to be chosen again."""
    plan, members = outlook["forecast"], {member.name: member for member in candidates}
    if gone := [member.name for member in candidates if member.is_in_service and member.had_node and not member.node.api]:
        roll.set_aside(run, candidates, dict.fromkeys(gone, gate.GONE))
        return []
    names = plan["waves"][0] if plan["waves"] else []
    postponed = [
        members[name] for name in plan["late"] if members[name].rank < LATE and (members[name].rank or name not in names)
    ]
    for member in postponed:
        member.rank += LATE
    if postponed and all(members[name] in postponed for name in names) and len(candidates) < len(_waiting(roll)):
        return []
    if not names:
        roll.set_aside(run, candidates, remedies.of_blocked(run, roll.action, plan))
    for member in (members[name] for name in names):
        member.is_canary = bool(roll.canaries[planning.pool(run, member.node)] or member.retry)
        member.placeless = plan["placeless"].get(member.name, [])
    return [members[name] for name in names]


def _count_canary(run: Run, roll: Roll, wave: Wave, plan: Forecast) -> None:
    """Note whether a wave has shown that the change works, so that the next one may be larger."""
    # An override for one node must not turn off the canary for the others.
    is_general = "node-gate" in run.config["rollout"]["ignore"]
    members = [member for member in wave if is_general or not ignores(run, "node-gate", member.node)]
    if not (members := [member for member in members if member.state is NodeState.DONE and roll.action.is_proof(member)]):
        return
    pool = planning.pool(run, members[0].node)
    has_sent = any(member.verdict.has_started_pod and POD_TRAFFIC in member.trial["baseline"]["checks"] for member in members)
    is_telling = (has_sent or not roll.action.has_test_pod) and (pool == planning.CONTROLLERS or plan["proves"])
    roll.canaries[pool] = 0 if is_telling else max(roll.canaries[pool] - 1, 0)


def _end(run: Run, roll: Roll) -> Iterator[Step]:
    """Uncordon the nodes that an earlier run has drained and this one has set aside, and stop looking back."""
    yield from cordons.lift(member.node for member in roll.having(NodeState.SET_ASIDE))
    for member in roll.members:
        trials.forget(run, member)
    if roll.passed():
        yield Report(lookback.TITLE, Result("They work as before."), prominent=True)
