"""
This module waits until the workloads that a drain has taken pods from are whole again.

The debts are in the notes of the drained node, so they outlast any interruption, and hold up the drains of every command.
"""

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import inventory, jobs
from k8s_core.master.nodes.wording import accepts_loss, leave_out, override, some, subject
from k8s_core.master.roll import polling
from k8s_core.master.roll.planning import Rank
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.nodes import debts
from k8s_core.model.nodes.debts import Debt, Shortfall
from k8s_core.model.nodes.drain import WorkloadKey
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.progress import Wave
from k8s_core.model.nodes.waves import LATE
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system.waiting import Deadline


def store(run: Run, wave: Wave, owed: Mapping[str, Mapping[str, Debt]]) -> None:
    """Add to the debts of nodes. Nothing is owed for the pods that the operator lets go although they have no place."""
    for member in (member for member in wave if member.name in owed):
        merged = debts.merged(member.node.notes["debts"], owed[member.name])
        member.node.notes["debts"] = {key: debt for key, debt in merged.items() if key not in member.placeless}
        inventory.save(run, member.node)
    present = debts.combined(owed.values())
    for node in _cordoned(run, but=[member.node for member in wave]):
        _forget_settled(run, node, present)


def _forget_settled(run: Run, node: Node, present: Mapping[str, Debt]) -> None:
    """Delete the debts of a node that the ``present`` numbers settle. No step waits for a node that stays cordoned."""
    for key in present.keys() & node.notes["debts"].keys():
        if present[key]["ready"] >= node.notes["debts"][key]["ready"]:
            del node.notes["debts"][key]
            inventory.save(run, node)


def record(run: Run, wave: Wave) -> None:
    """Store the debts of nodes ahead of their drain."""
    store(run, wave, jobs.ask(run, remote.api.debts_of([member.name for member in wave])))


def before_drain(run: Run, members: Collection[Node], outdated: Wave = ()) -> Iterator[Step]:
    """
    Yield the step that waits for all debts.

    Nodes that have debts themselves do not wait for those workloads, which may need their uncordon, or their next change.
    """
    are_debtors = all(node.notes["debts"] for node in members)
    own = {key for node in members for key in node.notes["debts"]}
    return _steps(run, run.nodes, {*own, *of_nodes(_cordoned(run))} if are_debtors else (), outdated)


def after_drain(run: Run, members: Collection[Node], outdated: Wave = ()) -> Iterator[polling.ClusterWait]:
    """
    Yield the step that waits for the debts of these nodes, as far as they do not depend on another cordoned node.

    A debt that is lower than that node's was read when its pod was already missing, and so does not include it.
    """
    own = of_nodes(members)
    others = [debt for node in _cordoned(run, but=members) for debt in node.notes["debts"].items()]
    return _steps(run, members, {key for key, debt in others if key in own and debt["ready"] <= own[key]["ready"]}, outdated)


def remaining(run: Run) -> Iterator[Step]:
    """Yield the step that waits for the debts that earlier runs have left on nodes that are back in service."""
    return after_drain(run, [node for node in run.nodes if node.notes["debts"] and node.works and not node.is_in_drain])


def waited_for(run: Run, members: Iterable[Node]) -> list[Node]:
    """Return the cordoned nodes from which a pod was evicted that has found no other."""
    drained, short = [node for node in members if node.is_in_drain], dict[str, Shortfall]()
    with suppress(FormulaError):  # the gate still has to decide
        short = _shortfalls(run, of_nodes(drained))
    return [node for node in drained if any(short[key]["is_waiting"] for key in node.notes["debts"] if key in short)]


def of_nodes(members: Iterable[Node]) -> dict[str, Debt]:
    """Return the debts of these nodes in one."""
    return debts.combined(node.notes["debts"] for node in members)


def _cordoned(run: Run, but: Collection[Node] = ()) -> list[Node]:
    return [node for node in run.nodes if node.notes["debts"] and node.is_in_drain and node not in but]


def _steps(run: Run, members: Iterable[Node], excluded: Collection[str], outdated: Wave) -> Iterator[polling.ClusterWait]:
    owed = {node: {*node.notes["debts"]} - {*excluded} for node in members if node.notes["debts"] and not node.is_skipped}
    if owed := {node: keys for node, keys in owed.items() if keys and not run.request.is_preview}:
        yield AwaitWorkloads(f"Wait for the workloads of {some(node.name for node in owed)}", owed, outdated)


def _shortfalls(run: Run, owed: dict[str, Debt]) -> dict[str, Shortfall]:
    return jobs.ask(run, remote.api.shortfalls(owed)) if owed else {}


@dataclass(frozen=True)
class AwaitWorkloads(polling.ClusterWait):
    """
    Waits until debts are settled. A timeout fails the run, and settles nothing.

    If a pod is stuck on a node that is about to get a corrected change, that node shares the debt, and goes next instead.
    """

    owed: Mapping[Node, Collection[str]]  # the keys of the workloads, by the node that has their debts
    outdated: Wave  # as ``Action.outdated`` returns them
    part, changes_machines = "drain", True

    @property
    def concerns(self) -> str:
        return some(node.name for node in self.owed)

    def execute(self, run: Run) -> Result:
        awaited, short = dict[str, Debt](), dict[str, Shortfall]()
        for node, keys in self.owed.items():
            if accepts_loss(run, node):
                run.warnings.append(f"{node.name}: its drained pods are not waited for, as requested.")
            else:
                awaited = debts.merged(awaited, {key: node.notes["debts"][key] for key in keys})

        def pending() -> list[str]:
            nonlocal short
            short = _shortfalls(run, awaited)
            return [self._describe(key, own) for key, own in short.items() if not self._outdated_among(own["crashing_on"])]

        polling.wait(run, pending, Deadline(run.config["worker"]["drain_timeout_s"]))
        for node, keys in self.owed.items():
            settled = keys if accepts_loss(run, node) else {*keys} - short.keys()
            node.notes["debts"] = {key: debt for key, debt in node.notes["debts"].items() if key not in settled}
            inventory.save(run, node)
        if stuck := {key: own for key, own in short.items() if not self._outdated_among(own["unready_on"])}:
            lines = [self._describe(key, own) for key, own in stuck.items()]
            return Result("\n".join([*lines, self._advice(run, stuck)]), Outcome.FAILED, concerns=self.concerns)
        for key, own in short.items():
            self._share(run, key, awaited[key], own)
        return Result("Some wait for the corrected change." if short else "They are as ready as before.")

    def _outdated_among(self, names: Collection[str]) -> Wave:
        return [member for member in self.outdated if member.name in names and member.rank < LATE]

    def _share(self, run: Run, key: str, debt: Debt, short: Shortfall) -> None:
        """Give a debt to the outdated nodes on which its pods are stuck, so that they go next."""
        members = self._outdated_among(short["unready_on"])
        for member in members:
            member.node.notes["debts"], member.rank = debts.merged(member.node.notes["debts"], {key: debt}), Rank.UNFINISHED
            inventory.save(run, member.node)
        opening = subject([member.name for member in members], "has", "have")
        run.say(f"{self._describe(key, short)} {opening} the older version of the change, so the correction goes there next.")

    def _describe(self, key: str, short: Shortfall) -> str:
        return f"{some(self._debtors([key]))}: {debts.describe(key, short).rstrip('.')}."

    def _debtors(self, keys: Collection[str]) -> list[str]:
        return [node.name for node, own in self.owed.items() if any(key in own for key in keys)]

    def _advice(self, run: Run, short: Mapping[str, Shortfall]) -> str:
        """Return the way out. The override is named only if it leaves each workload more than one ready pod."""
        timeout_s, names = run.config["worker"]["drain_timeout_s"], self._debtors(short)
        advice = [
            f"The drained pods were not replaced within {timeout_s:g} s ({PILLAR}:worker:drain_timeout_s), so no other node is "
            "drained. Repair the workload or scale it down, and run this again."
        ]
        if broken := [name for name in names if run.nodes[name].error or not run.nodes[name].works]:
            advice.append(leave_out(run, broken))
        elif all(debts.ready_elsewhere(own, names) > 1 for own in short.values()):
            advice.append(override(run, "workloads", names))
        namespace = WorkloadKey.parse(next(iter(short))).namespace
        return f"{' '.join(filter(None, advice))}\n  Next: kubectl get pods --namespace {shlex.quote(namespace)} -o wide"
