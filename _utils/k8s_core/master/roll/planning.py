"""This module orders the nodes of a roll, and asks a controller which of them the workloads allow in the next wave."""

import collections
import enum
import time
from collections.abc import Collection, Mapping

from k8s_core.errors import FormulaError
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import accepts_loss, ignores
from k8s_core.master.roll.action import Action
from k8s_core.master.roll.state import Roll
from k8s_core.model.config.derive import workers
from k8s_core.model.config.sections import Override
from k8s_core.model.nodes import node_health, outlook
from k8s_core.model.nodes.cluster_state import ClusterState
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_health import Impact
from k8s_core.model.nodes.outlook import Outlook
from k8s_core.model.nodes.progress import NodeProgress, NodeState, Wave
from k8s_core.model.nodes.waves import LATE, MAX_MISSES, Candidate, WaveOrder

CONTROLLERS = ":controllers"  # stands for their pool, as a controller proves nothing about workers
DRAIN_OVERRIDES: tuple[Override, ...] = ("drain", "unmanaged-pods", "last-worker")
CHOICE = 4  # nodes of a pool from which a wave of one is chosen
Limits = Mapping[str, tuple[int, int]]  # as ``workers.wave_limits`` returns them


class Rank(enum.IntEnum):
    """Says when a node has its wave. ``waves.LATE`` is added for one whose drain may have to wait."""

    UNFINISHED = 0  # the change has stopped or failed there, and no second node must get a bad change
    EARLY_CONTROLLER = 1
    CORDONED = 2
    WORKER = 3
    CONTROLLER = 4
    BROKEN = 5  # it proves nothing


def pool(run: Run, node: Node) -> str:
    return CONTROLLERS if node.minion in run.config["controllers"] else node.pool


def rank(run: Run, roll: Roll, member: NodeProgress) -> Rank:
    node, is_controller = member.node, pool(run, member.node) == CONTROLLERS
    has_failed = member.retry or (roll.action.has_rolled_back(node) and not member.was_down)
    if has_failed or (node.notes["debts"] and member.drain != "no") or roll.is_suspect(node):
        return Rank.UNFINISHED
    if is_controller and roll.action.begins_with_controllers:
        return Rank.EARLY_CONTROLLER
    if node.api and not node.works:
        return Rank.BROKEN
    if node.cordon == "formula":
        return Rank.CORDONED
    return Rank.CONTROLLER if is_controller and member.is_in_service else Rank.WORKER


def arrange(run: Run, roll: Roll) -> None:
    """Rank the nodes of a roll. Of equal ones, those without any problem go first."""
    for member in roll.members:
        member.rank = rank(run, roll, member)
    roll.members.sort(key=lambda member: bool(member.node.machine and member.node.machine["problems"]))


def upcoming(run: Run, roll: Roll) -> list[NodeProgress]:
    """Return the waiting nodes from which the next wave is chosen. They are few, so that the job is small in any cluster."""
    waiting = sorted(roll.having(NodeState.WAITING), key=lambda member: member.rank)
    if not waiting or waiting[0].rank >= LATE:
        return waiting
    unfinished = [member for member in waiting if member.rank == Rank.UNFINISHED]
    if debtors := [member for member in unfinished if member.node.notes["debts"]]:  # their pods may need them
        return [member for member in debtors if member.node.is_in_drain] or debtors
    if suspects := [member for member in unfinished if roll.is_suspect(member.node)]:
        return suspects
    if on_probation := [member for member in unfinished if member.retry and member.retry.delay_s]:
        return on_probation[:1]
    limits, counts, chosen = _limits(run, roll.batch_size), collections.Counter[str](), []
    can_hurt_pods = roll.action.can_hurt_pods(waiting[0])
    for member in waiting:
        own, (size, _) = pool(run, member.node), limits[member.node.pool]
        is_wanted = roll.canaries[own] or counts[own] < (CHOICE if size == 1 else size + MAX_MISSES)
        if is_wanted and member.rank < LATE and roll.action.can_hurt_pods(member) is can_hurt_pods:
            counts[own] += 1
            chosen.append(member)
    return chosen


def order(run: Run, action: Action, members: Wave, batch_size: int | str = 0, unproven: Collection[str] = ()) -> WaveOrder:
    """Return what a controller has to know to divide these nodes into waves. The ``unproven`` pools need a canary."""
    limits = _limits(run, batch_size)
    return {
        "candidates": [_candidate(run, action, member, limits) for member in members],
        "unproven": sorted({*unproven} - {CONTROLLERS}),
        "unfit": [node.name for node in run.nodes if _is_unfit(node)],
        "leaving": [],
        "returning": [node.name for node in run.nodes if _returns(run, node)] if run.request.is_preview else [],
        "reads_pods": any(map(action.can_hurt_pods, members)),
    }


def order_of(run: Run, roll: Roll, members: Wave, batch_size: int | str = 0) -> WaveOrder:
    """Return the order for some nodes of a roll, with the roll's own size of waves or with another."""
    unproven = {own for member in members if roll.canaries[own := pool(run, member.node)]}
    return order(run, roll.action, members, batch_size or roll.batch_size, unproven)


def ask(run: Run, wanted: WaveOrder, changed: Collection[str] = (), is_whole: bool = False) -> Outlook:
    """
    Ask for the next wave and for the state of the ``changed`` nodes, and update the inventory. Raises FormulaError.

    With ``is_whole``, the response has all waves and all blockers.
    """
    known = (run.nodes.nodes.get(candidate["name"]) for candidate in wanted["candidates"])
    if changed or any(node and node.api for node in known):
        troubled = None if is_whole else [node.name for node in run.nodes if _was_notable(node)]
        try:
            return _adopted(run, jobs.ask(run, remote.api.outlook(wanted, [*changed], troubled)))
        except FormulaError as exc:
            if not run.request.is_preview:
                raise
            run.warnings.append(f"The preview knows nothing of the workloads: {exc or 'the controllers lack this version'}")
    return outlook.of_cluster(ClusterState((), (), (), (), time.time()), wanted, ()) | {"gone": []}


def _limits(run: Run, batch_size: int | str) -> Limits:
    return workers.wave_limits(run.config, run.nodes.pool_sizes, batch_size or run.request.batch_size)


def _adopted(run: Run, result: Outlook) -> Outlook:
    """Put the Nodes of an outlook into the inventory, and return it."""
    for name in (*result["nodes"], *result["gone"]):
        if (node := run.nodes.nodes.get(name)) and node.api:
            node.api = result["nodes"][name] | {"probes": node.api["probes"]} if name in result["nodes"] else None
    return result


def _candidate(run: Run, action: Action, member: NodeProgress, limits: Limits) -> Candidate:
    node, own_pool = member.node, pool(run, member.node)
    wave_limit, pool_limit = (1, 1) if own_pool == CONTROLLERS else limits[node.pool]
    ignored: list[str] = [check for check in DRAIN_OVERRIDES if ignores(run, check, node)]
    if accepts_loss(run, node):
        ignored.append("workloads")
    if not node.serves:  # its pods have nothing to lose
        ignored.append("last-worker")
    return {
        "name": node.name,
        "pool": own_pool,
        "rank": int(member.rank),
        "wave_limit": wave_limit,
        "pool_limit": pool_limit,
        "drain": "no" if node.is_broken else member.drain,
        "ignored": ignored,
        "marks": action.marks(run, node) if member.drain != "no" else None,
    }


def _was_notable(node: Node) -> bool:
    """Tell whether the master knows a Node as cordoned or troubled, and so has to learn when that ends."""
    return bool(node.api and (node.api["cordon"] or node.api["pressure"] or not node.api["ready"]))


def _is_unfit(node: Node) -> bool:
    """Tell whether a node can take no pods for a reason that its Node does not show."""
    if not (node.api and ((node.machine and node.machine["problems"]) or any(node.api["probes"].values()))):
        return False
    errors = {check: error for check, error in node.failures.items() if check not in node_health.OF_OBJECT}
    return node_health.impact(errors) >= Impact.UNFIT


def _returns(run: Run, node: Node) -> bool:
    """Tell whether the real run is expected to bring a node back into service before it drains another."""
    if node.error or node.cordon == "operator" or (node.works and not node.cordon):
        return False
    is_mended = run.test and node.target and node.machine and node_health.impact_after_deploy(node.failures) < Impact.UNFIT
    return bool(node.works or is_mended)
