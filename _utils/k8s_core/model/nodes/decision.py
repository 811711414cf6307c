"""
This module decides what becomes of a node after each stage of a roll.

Stopping is cheap and going on is not, so a doubt stops the roll. Rolling other nodes back is not cheap, so that needs proof.
"""

import enum
from collections.abc import Collection

from k8s_core.model.nodes import failing_pods
from k8s_core.model.nodes.node_gate import PODS
from k8s_core.model.nodes.node_health import PRESSURE
from k8s_core.model.nodes.progress import Failure, Moment, NodeProgress, NodeState, Retry, RollbackState

MARGIN_S = 90  # by which a late failure may be later at the second attempt
MAX_RETURN_S = 600  # for which a roll waits for a late failure to return


class Decision(enum.Enum):
    GO_ON = enum.auto()  # with the next stage
    SET_ASIDE = enum.auto()  # the roll goes on without this node
    ROLL_BACK = enum.auto()  # this node, and decide again
    RETRY = enum.auto()  # it gets the change once more
    STOP = enum.auto()  # no other node is changed
    UNDO = enum.auto()  # as STOP, and the changed nodes are rolled back, as far as that needs no drain


def decide(progress: NodeProgress, nodes: Collection[NodeProgress]) -> Decision:
    """Return what becomes of a node. ``nodes`` has all nodes of the roll."""
    if not (failure := progress.failure):
        return Decision.SET_ASIDE if progress.trouble else Decision.GO_ON
    if failure.rollback is RollbackState.DUE:
        return Decision.ROLL_BACK
    if _is_own_trouble(progress, failure):
        return Decision.SET_ASIDE
    if failure.rollback is RollbackState.IMPOSSIBLE or failure.moment is Moment.EXPECTED or failure.verdict.killed:
        return Decision.STOP
    if progress.retry:
        return Decision.UNDO if _has_returned(failure, progress.retry) else Decision.STOP
    if is_cured_late(failure):
        # A drain for the rollback removes the failing pods, so it cures them in any case, and a second one proves nothing.
        return Decision.STOP if progress.trial["needs_drain"] or _has_precedent(failure, nodes) else Decision.RETRY
    if _is_of_tenant(progress, failure) and _may_be_chance(progress, failure, nodes):
        return Decision.RETRY
    return Decision.STOP


def is_cured_late(failure: Failure) -> bool:
    """Tell whether a late failure has ended with the rollback. A pod that was restarting anyway looks just the same."""
    is_cured = not failure.after_rollback.losses or _has_helped(failure)
    return failure.moment is Moment.LATE and failure.rollback is RollbackState.DONE and is_cured


def watch_s(retry: Retry | None) -> float:
    """Return for how long after its gate a node has to work until the roll goes on."""
    return min(retry.delay_s + MARGIN_S, MAX_RETURN_S) if retry and retry.delay_s else 0


def _is_own_trouble(progress: NodeProgress, failure: Failure) -> bool:
    """Tell whether a node did not work before the change, and has lost nothing by it."""
    return not progress.is_in_service or (progress.was_down and not (failure.verdict.losses or failure.after_rollback.losses))


def _has_helped(failure: Failure) -> bool:
    return not {*failure.verdict.lost} <= {*failure.after_rollback.lost}


def _has_returned(failure: Failure, retry: Retry) -> bool:
    """Tell whether a late failure has come and gone with the change a second time, and about as soon."""
    is_alike = bool(failure.subjects & retry.subjects) and failure.delay_s <= 2 * retry.delay_s + MARGIN_S
    return bool(retry.delay_s) and is_alike and not failure.after_rollback.losses


def _has_precedent(failure: Failure, nodes: Collection[NodeProgress]) -> bool:
    """Tell whether the same has failed on another node, which has since passed its second attempt for good."""
    cleared = (other.retry for other in nodes if other.retry and other.state is NodeState.DONE and not other.is_watched)
    return any(retry.subjects & failure.subjects for retry in cleared)


def _is_of_tenant(progress: NodeProgress, failure: Failure) -> bool:
    """
    Tell whether only a few pods have failed, and still do without the change.

    A shortage of memory or disk counts, too. It ends with any restart of the kubelet, so only a second attempt tells its cause.
    """
    if not failure.verdict.losses or {*failure.verdict.losses, *failure.after_rollback.losses} - {PODS, PRESSURE}:
        return False
    pods = progress.trial["baseline"]["pods"]
    owners = [pods[key]["workload"] or key for key in failure.verdict.lost if key in pods]
    return not (_has_helped(failure) or failing_pods.is_widespread(owners, len(pods)))


def _may_be_chance(progress: NodeProgress, failure: Failure, nodes: Collection[NodeProgress]) -> bool:
    """Tell whether one accident explains a failure of pods. A series is not believed, as damage may outlast a rollback."""
    if not failure.subjects:
        return True
    last_pass = max((other.wave for other in nodes if other.state is NodeState.DONE and not other.retry), default=0)
    earlier = [other.retry for other in nodes if other.retry and other.retry.subjects and not other.retry.delay_s]
    if any(retry.subjects & failure.subjects or retry.wave >= last_pass for retry in earlier):
        return False
    others = [other.failure for other in nodes if other is not progress and other.failure and other.state is NodeState.ACTIVE]
    if not (others := [other for other in others if other.subjects]):
        return True
    # One application may fail on several nodes at once, such as when it loses its database.
    is_one_workload = len(failure.subjects.union(*(other.subjects for other in others))) == 1
    return failure.moment is Moment.LATE and is_one_workload and not failure.works_elsewhere
