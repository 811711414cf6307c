"""What becomes of a node after a stage, as a table."""

import pytest

from k8s_core.master.state import node_notes
from k8s_core.model.nodes.check import Failed
from k8s_core.model.nodes.decision import MARGIN_S, MAX_RETURN_S, Decision, decide, watch_s
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.nodes.progress import Failure, Moment, NodeProgress, NodeState, Retry, RollbackState
from k8s_core.model.nodes.verdict import GateVerdict

PASSED, DOWN = GateVerdict(), GateVerdict({"kubelet": "it exits"})
SHORT_OF_MEMORY = GateVerdict({"pressure": "MemoryPressure"})
WORKLOADS = ("db", "web", "queue", "cache", "mail")
GO_ON, SET_ASIDE, ROLL_BACK, RETRY, STOP, UNDO = Decision


def lost(*workloads, killed=()):
    return GateVerdict({"pods": "they fail"}, lost=[*workloads], killed=[*killed])


def failure(verdict, after=PASSED, moment=Moment.GATE, rollback=RollbackState.DONE, **fields):
    subjects = {*verdict.lost, *verdict.losses} - {"pods"}
    return Failure("why", moment, rollback, verdict, after, **{"subjects": subjects} | fields)


def late(verdict, after=PASSED, delay_s=100, **fields):
    return failure(verdict, after, Moment.LATE, delay_s=delay_s, **fields)


def node(failure=None, needs_drain=False, **fields):
    progress = NodeProgress(Node("w1", NodeKind.DECLARED, node_notes.empty()), state=NodeState.ACTIVE, wave=5, failure=failure)
    progress.trial["baseline"]["pods"] = {name: {"workload": name} for name in WORKLOADS}
    progress.trial["needs_drain"] = needs_drain
    vars(progress).update(fields)
    return progress


def retry(subject, delay_s=0, wave=2):
    return Retry(frozenset({subject}), delay_s, wave)


def done(wave, **fields):
    return node(state=NodeState.DONE, wave=wave, **fields)


CASES = {
    "nothing is wrong": (node(), [], GO_ON),
    "its drain is stuck": (node(trouble=Failed("why")), [], SET_ASIDE),
    "it is new": (node(failure(PASSED, rollback=RollbackState.IMPOSSIBLE), is_in_service=False), [], SET_ASIDE),
    "it was down, and has lost nothing": (node(failure(PASSED), was_down=True), [], SET_ASIDE),
    "it was down, and has lost a pod": (node(failure(lost("db")), was_down=True), [], STOP),
    "it still has the change": (node(failure(DOWN, rollback=RollbackState.DUE)), [], ROLL_BACK),
    "a pod fails after a reboot": (node(failure(lost("db"), rollback=RollbackState.IMPOSSIBLE)), [], STOP),
    "its kubelet fails at the gate": (node(failure(DOWN)), [], STOP),
    "a pod fails only with the change": (node(failure(lost("db"))), [], STOP),
    "a pod was killed": (node(late(lost("db", killed=["db"]))), [], STOP),
    "a pod fails without the change, too": (node(failure(lost("db"), lost("db"))), [], RETRY),
    "most pods do": (node(failure(lost(*WORKLOADS[:3]), lost(*WORKLOADS[:3]))), [], STOP),
    "memory is short": (node(failure(SHORT_OF_MEMORY)), [], RETRY),
    "memory is short again": (node(failure(SHORT_OF_MEMORY), retry=retry("pressure")), [], STOP),
    "a second node in a row": (node(failure(lost("db"), lost("db"))), [done(3, retry=retry("web"))], STOP),
    "a second node after a pass": (node(failure(lost("db"), lost("db"))), [done(3, retry=retry("web")), done(4)], RETRY),
    "the same workload after a pass": (node(failure(lost("db"), lost("db"))), [done(3, retry=retry("db")), done(4)], STOP),
    "a workload that fails everywhere": (
        node(failure(lost("db"), lost("db"), subjects=set())),
        [done(3, retry=retry("db"))],
        RETRY,
    ),
    "two nodes of a wave": (node(failure(lost("db"), lost("db"))), [node(failure(lost("db"), lost("db")))], STOP),
    "one application on two nodes, late": (node(late(lost("db"), lost("db"))), [node(late(lost("db"), lost("db")))], RETRY),
    "which works on unchanged nodes": (
        node(late(lost("db"), lost("db"), works_elsewhere=True)),
        [node(late(lost("db"), lost("db")))],
        STOP,
    ),
    "a late failure ends with the rollback": (node(late(lost("db"))), [done(4)], RETRY),
    "so does a kubelet's": (node(late(DOWN)), [done(4)], RETRY),
    "the rollback needed a drain": (node(late(lost("db")), needs_drain=True), [], STOP),
    "a kubelet stays down": (node(late(DOWN, DOWN)), [], STOP),
    "the late failure returns": (node(late(lost("db")), retry=retry("db", 100)), [], UNDO),
    "it returns at the gate": (node(failure(DOWN), retry=retry("kubelet", 100)), [], UNDO),
    "it returns hours later": (node(late(lost("db"), delay_s=9000), retry=retry("db", 100)), [], STOP),
    "it returns, and outlasts the rollback": (node(late(lost("db"), lost("db")), retry=retry("db", 100)), [], STOP),
    "another pod fails the second time": (node(late(lost("web")), retry=retry("db", 100)), [], STOP),
    "the same while another node is watched": (node(late(DOWN)), [done(4, retry=retry("kubelet", 9), is_watched=True)], RETRY),
    "the same after that node was cleared": (node(late(DOWN)), [done(4, retry=retry("kubelet", 9))], STOP),
    "it was rolled back as a precaution": (node(failure(DOWN, moment=Moment.EXPECTED)), [], STOP),
}


@pytest.mark.parametrize(("progress", "others", "expected"), CASES.values(), ids=CASES)
def test_decision(progress, others, expected):
    assert decide(progress, [progress, *others]) is expected


def test_only_a_late_failure_is_watched_for_and_not_for_ever():
    retries = (None, retry("db"), retry("db", 100), retry("db", 9000))
    assert [*map(watch_s, retries)] == [0, 0, 100 + MARGIN_S, MAX_RETURN_S]
