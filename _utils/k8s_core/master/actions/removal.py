"""This module removes the nodes that the pillar no longer declares."""

import functools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from k8s_core.master.controllers import departure
from k8s_core.master.engine.step import Report, Run, Step, warning
from k8s_core.master.minions import remote
from k8s_core.master.nodes import handback, inventory, jobs
from k8s_core.master.nodes.wording import by_reason, ignores, override, some
from k8s_core.master.pki import eviction, shares
from k8s_core.master.roll import announcing, conditions, cordons, debts, planning, preflight, recheck, remedies, stages, stopping
from k8s_core.master.roll.action import Action, names
from k8s_core.master.roll.state import Errors, Importance, Roll
from k8s_core.master.roll.wave import pass_stages
from k8s_core.master.state import node_notes
from k8s_core.model.config.derive import workers
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.nodes.progress import NodeProgress, NodeState, Wave
from k8s_core.model.nodes.waves import Forecast
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import globs, messages
from k8s_core.system import pillar_cache

TITLE = "Remove the nodes that are no longer declared"


def _leaving(run: Run) -> list[Node]:
    untouched = handback.due(run)
    return [node for node in run.nodes.of(NodeKind.LEAVING) if node not in untouched]


def confirmed(run: Run) -> list[Node]:
    """Return the nodes whose removal the operator has confirmed."""
    request = run.request
    if not (request.remove or request.confirm):
        return []
    return [node for node in _leaving(run) if (not request.remove or node.id in request.remove) and not node.is_skipped]


def argument_errors(run: Run) -> Iterator[str]:
    """Yield why the operator's confirmation does not fit the pillar."""
    config, leaving, declared = run.config, [node.id for node in confirmed(run)], workers.declared(run.config)
    undeclared = [*dict.fromkeys([*departure.missing(run), *(node.id for node in _leaving(run))])]
    if {*(matches := globs.expand(run.request.remove, undeclared))} != {*run.request.remove}:
        yield f"remove: takes no globs, as the names confirm the removal.\n  To remove the matches: {_command(run, matches)}"
        return
    was_removed = functools.partial(shares.was_removed, config["pki"])  # the command must be safe to repeat
    for name in run.request.remove:
        is_skipped = any(node.id == name and node.is_skipped for node in run.nodes)
        if departure.is_removable(run, name) and not is_skipped:
            continue
        if name in declared or (name in config["controllers"] and name not in undeclared and not was_removed(name)):
            yield f"remove: {name} is still declared. Take it out of the pillar first."
        elif is_skipped:
            yield f"remove: {name} is also named in skip."
        elif name in run.nodes.nodes and run.nodes[name].id != name:
            yield f"remove: {name} is the name of a Node. Name its minion, {run.nodes[name].id}."
        elif name not in leaving and not was_removed(name):
            yield f"remove: {name} is not a machine that rollouts manage{messages.nearest(name, undeclared)}."
    controllers = {*config["controllers"], *run.cluster.state.get("nodes", ())}
    loses_all_workers = declared.keys() <= controllers and not controllers.issuperset(leaving)
    if leaving and not run.request.remove and (loses_all_workers or not declared):
        yield (
            f"{PILLAR}:workers declares no worker, so confirm=True would remove all of them: {some(leaving)}. Check that the "
            f"pillar renders as you intend. Nothing was changed.\n  To remove them: {_command(run, leaving)}"
        )


def _command(run: Run, names: list[str]) -> str:
    return command(run.request, "deploy", remove=",".join(names))


def renamed(run: Run) -> dict[str, Node]:
    """Return the declared nodes that are a leaving node's machine under another minion ID, by the former name."""
    unregistered = [node for node in run.nodes if not node.api and node.machine and node.machine["installed"]]
    return {
        former.name: node
        for former in run.nodes.of(NodeKind.LEAVING)
        for node in unregistered
        if former.error and former.api and node.target and node.target.node.address in former.api["addresses"]
    }


def rename_errors(run: Run) -> Errors:
    """
    Return an error for each renamed machine, unless the removal of its former Node is confirmed.

    A kubelet that starts under a new name drops all its pods, so the former Node has to be drained first.
    """
    leaving = {node.name for node in confirmed(run)}
    return [
        (
            node.name,
            f"is the machine of the Node {name}, which has to be drained and removed first.\n"
            f"  Next: {_command(run, [run.nodes[name].id])}",
        )
        for name, node in renamed(run).items()
        if name not in leaving
    ]


def roll(run: Run, nodes: Sequence[Node], importance: Importance = Importance.ESSENTIAL) -> Roll:
    """Return the roll that drains and removes these nodes. A machine that does not respond is not drained."""
    successors = {name: node.minion for name, node in renamed(run).items()}
    members = [
        NodeProgress(node, "no" if node.error and node.name not in successors else "yes", not node.error) for node in nodes
    ]
    return Roll(Removal(successors, _stranded(run, nodes)), members, importance, batch_size=1)


def errors(run: Run, removals: Roll) -> Errors:
    """Return what refuses a removal. If the command needs every node to go, so does a drain that is blocked."""
    found = preflight.screen(run, removals).errors
    if found or removals.importance is not Importance.ESSENTIAL:
        return found
    return [*remedies.of_blocked(run, removals.action, _forecast(run, removals, removals.members)).items()]


def remove(run: Run, removals: Roll) -> Iterator[Step]:
    """Yield the steps that remove nodes, one at a time."""
    if found := errors(run, removals):
        yield preflight.refuse(run, found)
    yield from preflight.steps(run, removals)
    if members := removals.having(NodeState.WAITING):
        others = [node for node in run.nodes if node.cordon == "formula" and node.kind is not NodeKind.LEAVING]
        yield from recheck.briefly(run, others, but=Removal.name)  # the drained pods need the room
        yield announcing.announce(removals, _forecast(run, removals, members))
    for member in members:
        yield from _remove(run, removals, member)
        yield from stopping.for_troubles(run, removals)
    yield from cordons.lift(member.node for member in removals.having(NodeState.SET_ASIDE))
    yield from stopping.name_gaps(run, removals)


def _remove(run: Run, removals: Roll, member: NodeProgress) -> Iterator[Step]:
    if member.drain == "yes" and not run.test:
        yield from debts.before_drain(run, [member.node])
        yield from conditions.steps(run)
    forecast = _forecast(run, removals, [member])
    if blocked := remedies.of_blocked(run, removals.action, forecast):
        removals.set_aside(run, [member], blocked)
    elif run.test:
        yield from removals.action.preview(run, [member])
    else:
        member.placeless = forecast["placeless"].get(member.name, [])
        later = [other.node for other in removals.having(NodeState.WAITING) if other is not member and other.node.api]
        if later and member.drain == "yes":  # the drained pods must not go to a node that is removed next
            yield cordons.Cordon(f"Cordon {some(node.name for node in later)}", later)
        yield from pass_stages(run, removals, [member])


def _forecast(run: Run, removals: Roll, members: Wave) -> Forecast:
    leaving = [member.name for member in removals.members if member.state is not NodeState.SET_ASIDE]
    order = planning.order(run, removals.action, members, removals.batch_size)
    return planning.ask(run, order | {"leaving": leaving}, is_whole=True)["forecast"]


def _stranded(run: Run, members: Sequence[Node]) -> dict[str, str]:
    """Return by node which claims would lose their volumes with these nodes."""
    if not (names := [node.name for node in members if node.api and not ignores(run, "local-volumes", node)]):
        return {}
    return {
        name: f"no other node can reach the volume of the claim {some(claims)}, so its pods could not start again, and its data "
        f"would stay behind. Move the data and delete the claim, or keep the node. {override(run, 'local-volumes', [name])}"
        for name, claims in jobs.ask(run, remote.api.stranded_claims(names)).items()
    }


def remove_node(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    assert isinstance(action, Removal)
    return (RemoveNode(action.title([member]), member.node, action.successors.get(member.name, "")) for member in wave)


@dataclass
class Removal(Action):
    """Removes a node from the cluster, once its workloads run elsewhere."""

    successors: Mapping[str, str]  # the new minion IDs of renamed machines
    stranded: Mapping[str, str]  # by node, the error about its local volumes
    name = "removal"
    stages = (stages.drain, stages.await_workloads, remove_node)
    has_test_pod = False

    def errors(self, run: Run, member: NodeProgress) -> Iterator[str]:
        node = member.node
        if node.name in self.stranded:
            yield self.stranded[node.name]
        if node.error and node.reports and node.name not in self.successors:
            yield f"{node.error} Its kubelet runs, and would register again. Start the minion, or switch the machine off."

    def preview(self, run: Run, wave: Wave) -> Iterator[Step]:
        for member in wave:
            del run.nodes.nodes[member.name]  # for the rest of the preview
            result = Result(f"{member.name} would be drained and removed.", Outcome.PLANNED, {member.name: "removed"})
            yield Report(self.title([member]), result, about="nodes")

    def title(self, wave: Wave) -> str:
        return f"Remove {names(wave)}"


@dataclass(frozen=True)
class RemoveNode(Step):
    """Removes a kubelet and its Node. The master's files are removed last, so that the next run finds an interrupted removal."""

    node: Node
    successor: str
    part, changes_machines = "nodes", True

    def execute(self, run: Run) -> Result:
        node, name = self.node, self.node.name
        node.api = None  # so that it is not uncordoned if this fails
        if self.successor or not node.error:
            with run.transport.limited(jobs.change_s(run)):
                run.call(self.successor or node.minion, remote.node.remove())
        jobs.ask(run, remote.api.delete(name))
        node.notes = node_notes.empty()
        inventory.save(run, node)
        shares.withdraw(run.config["pki"], node.id)
        pillar_cache.forget(run.transport.opts, [node.id])
        del run.nodes.nodes[name]
        warning = f"{name} is removed from the cluster. Reboot it to clear the mounts and network of its pods."
        if self.successor:
            warning = f"{name} is removed from the cluster. Its machine is {self.successor} now."
        elif node.error:
            warning = eviction.unreached(run.config, run.request, node.id, is_controller=False)
        return Result(f"{name} was removed.", changes={name: "removed"}, warnings=[warning])


def steps(run: Run) -> Iterator[Step]:
    """Yield the steps that remove the nodes whose removal is confirmed, and that report the other undeclared nodes."""
    members = confirmed(run)
    others = [node for node in _leaving(run) if node not in members]
    yield from [handback.HandBack(f"Cancel the takeover of {node.name}", node) for node in handback.due(run)]
    yield from remove(run, roll(run, members, Importance.REQUIRED))
    if staying := [node.id for node in others]:
        message = f"{some(staying)}: no longer declared.\n  To drain and remove: {_command(run, staying)}"
        if stranded := _stranded(run, others):
            yield warning(TITLE, *by_reason({name: f"its removal will be refused: {error}" for name, error in stranded.items()}))
        if run.test:
            yield Report(TITLE, Result(message, Outcome.PLANNED, dict.fromkeys(staying, "no longer declared")), about="nodes")
        else:
            yield warning(TITLE, message, pending=f"has not removed {some(staying)}")
    if (leaving := [node.id for node in members if node.name not in run.nodes.nodes]) and not run.test:
        yield Report(TITLE, Result(summary=f"Removed {some(leaving)}."))
