"""
This module updates what connects a node to the cluster and needs a restart: the CAs and the URL of the API.

The node also gets its current certificate. Its other files stay as they are.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, NamedTuple

from k8s_core.errors import FormulaError
from k8s_core.master.actions import registration
from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import endpoint, inventory, jobs
from k8s_core.master.nodes.wording import by_reason, ignores, override, some
from k8s_core.master.pki import shares
from k8s_core.master.roll import preflight, stages, starting
from k8s_core.master.roll.action import Action, WaveStage, names
from k8s_core.master.roll.state import Importance, Roll
from k8s_core.model.config import node_schema
from k8s_core.model.nodes import node_health
from k8s_core.model.nodes.displacement import Limits
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.nodes.node_reports import Machine, Update
from k8s_core.model.nodes.progress import NodeProgress, Wave, outcome
from k8s_core.model.runs.operation import ROTATIONS
from k8s_core.model.runs.request import Workflow
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system import pillar_cache

RESCUES = (Workflow.RESTORE, Workflow.EVICT)


@dataclass
class CredentialUpdate(Action):
    """Gives nodes other CAs or another server, and restarts kubelet and kube-proxy. A change of CAs cannot be rolled back."""

    servers: Mapping[str, str] = field(default_factory=dict)  # by node, the URL at which it has to register again
    displaced: Mapping[str, str] = field(default_factory=dict)  # by node, which pods the restart would end
    name = "change of credentials"
    stages: ClassVar[Sequence[WaveStage]] = stages.CHANGE

    def troubles(self, run: Run, member: NodeProgress) -> Iterator[str]:
        if member.name in self.displaced:
            advice = "Give the Node that label again, or delete the pod."
            yield f"{self.displaced[member.name]}. {advice} {override(run, 'displaced-pods', [member.name])}"
        if machine := member.node.machine:
            yield from node_health.start_errors(machine["problems"])
            if self.servers.get(member.name, machine["server"]) != machine["server"] and machine["server_error"] and not run.test:
                yield f"cannot reach the API at {self.servers[member.name]}: {machine['server_error'].rstrip('.')}."

    def preview(self, run: Run, wave: Wave) -> Iterator[Step]:
        result = self._describe([member.name for member in wave], "would get", Outcome.PLANNED)
        yield Report(self.title(wave), result, about="nodes")

    def title(self, wave: Wave) -> str:
        return f"Update the credentials of {names(wave)}"

    def apply(self, run: Run, wave: Wave) -> dict[str, Update]:
        pki, members = run.config["pki"], [member.node for member in wave]
        expected = {node.id: shares.credentials(pki, node.id) for node in members}
        servers = {node.id: self.servers[node.name] for node in members if node.name in self.servers}
        pillar_cache.forget(run.transport.opts, expected)
        call = remote.node.renew(expected, run.config["worker"]["ready_timeout_s"], servers)
        errors = {node.name: "" for node in members} | jobs.tell(run, members, jobs.change_s(run), call)
        for node in (node for node in members if not errors[node.name]):
            inventory.confirm(run, node, servers.get(node.id, node.notes["server"]), expected[node.id])
            run.stranded.pop(node.name, None)
            if node.id in servers and node.kind is NodeKind.MANUAL:
                shares.set_server(pki, node.id, servers[node.id])
        run.stranded |= {name: error for name, error in errors.items() if name in run.stranded}
        return {name: outcome(error) for name, error in errors.items()}

    def report(self, run: Run, wave: Wave) -> Result:
        return self._describe([member.name for member in wave if not member.update["error"]], "got", Outcome.OK)

    def _describe(self, names: Sequence[str], verb: str, result: Outcome) -> Result:
        urls = some(sorted({self.servers[name] for name in names if name in self.servers}))
        delivered = f"a new connection to {urls}" if urls else "new credentials"
        return Result(f"{some(names)} {verb} {delivered}.", result, dict.fromkeys(names, "credentials"))


def admit(run: Run, action: Action, wave: Wave) -> Iterator[Step]:
    """Let pods onto the nodes that had to register again."""
    return registration.admit([member.node for member in wave if not member.had_node], is_required=False)


class Reconnection(CredentialUpdate):
    """Gives new credentials to nodes that are cut off from the API."""

    name = "reconnection"
    stages = (stages.apply_change, stages.keep_change, admit)


class Due(NamedTuple):
    """Holds one roll for each way in which nodes get new credentials with a restart."""

    reconnections: Roll
    restarts: Roll


def due(run: Run, is_deploy: bool) -> Due:
    """
    Group the nodes by whether they need a reconnection or a restart.

    In a deploy, a declared node whose Node is missing is left out, because its update registers it again.
    """
    request, is_listed = run.request, not run.nodes.listing_error
    is_stolen, is_rescue = _are_keys_stolen(run), request.workflow in RESCUES
    reconnections, restarts, servers = [], [], {}
    for node in inventory.installed(run):
        assert node.machine
        is_missing, names = is_listed and not node.api, inventory.outdated_credentials(run, node)
        registers = is_missing and (is_deploy or request.workflow is Workflow.RESTORE) and not node.is_broken
        if is_missing and (node.kind is NodeKind.LEAVING or (is_deploy and node.target)):
            continue
        moves = endpoint.must_move(run, node) if is_rescue else is_deploy and _has_lost_server(run, node, node.machine)
        if moves or registers:
            servers[node.name] = inventory.server(run, node) if moves else node.machine["server"]
        is_suspect = CredentialUpdate.name in node.unverified
        if node.name not in servers and names.isdisjoint(node_schema.AUTHORITIES):
            continue
        if is_stolen or node.name in servers or (is_listed and not node.reports and not is_suspect):
            reconnections.append(NodeProgress(node, is_in_service=False))
        else:
            restarts.append(NodeProgress(node))
    importance = Importance.REQUIRED if is_deploy else Importance.OPTIONAL
    if request.workflow in (*ROTATIONS, Workflow.ABANDON):
        importance = Importance.ESSENTIAL
    return Due(
        Roll(Reconnection(servers), reconnections, Importance.OPTIONAL), Roll(_restart(run, restarts), restarts, importance)
    )


def _are_keys_stolen(run: Run) -> bool:
    """Tell whether the former keys are dropped at once, which cuts off all nodes."""
    return bool(run.request.evict) or not run.request.overlap


def _restart(run: Run, wave: Wave) -> CredentialUpdate:
    """Return the action that restarts the kubelets of these nodes, which knows the pods that would not survive that."""
    members = [member.node for member in wave if member.node.serves and not ignores(run, "displaced-pods", member.node)]
    limits = {node.name: Limits(restarts=True) for node in members}
    return CredentialUpdate(displaced=jobs.ask(run, remote.api.displaced(limits)) if limits else {})


def _has_lost_server(run: Run, node: Node, machine: Machine) -> bool:
    """
    Tell whether a node's API server is gone while the usual server responds.

    A manual node that was given another server does not count, because the operator may have chosen that server on purpose.
    """
    if not machine["is_server_gone"] or machine["server_error"]:
        return False
    return node.kind is not NodeKind.MANUAL or shares.server(run.config["pki"], node.name) == inventory.server(run, node)


def reconnect(run: Run, roll: Roll) -> Iterator[Step]:
    """Yield the steps for nodes that are cut off. Each running kubelet counts as stranded until it is back."""
    errors = dict(preflight.screen(run, roll).all)
    run.stranded |= {
        member.name: errors.get(member.name, "it is cut off") for member in roll.members if not member.node.is_broken
    }
    members = [member.node for member in roll.members if member.node.api and not member.node.is_broken]  # the others are admitted
    yield from starting.steps(run, roll, has_canaries=not _are_keys_stolen(run))
    if members and not run.test:
        yield registration.CheckReconnected(f"Check that pods start on {some(node.name for node in members)}", members)


@dataclass(frozen=True)
class CheckCredentials(Step):
    """Fails if a rotation would cut off a running kubelet. A node that is down catches up in a later rollout."""

    title: str = "Check that the nodes can get new credentials"
    drops: bool = True  # this run is to drop the former CA
    is_final: bool = False  # dropping the former CA is the next step
    part = "nodes"

    def execute(self, run: Run) -> Result:
        if error := run.nodes.listing_error:
            if self.is_final:
                raise FormulaError(f"{error}\nThe Nodes cannot be listed, so both CAs are still trusted. Run this again.")
            # A resumed rotation may be what starts the API again.
            return Result("Not known.", warnings=[f"The Nodes cannot be listed yet, and are checked later: {error}"])
        members = [
            node
            for node in inventory.installed(run)
            if node.reports and (not node.is_broken or CredentialUpdate.name in node.unverified)
        ]
        if self.is_final:
            errors = [
                (node.name, "It has not confirmed its new credentials.")
                for node in members
                if inventory.outdated_credentials(run, node)
            ]
        else:
            restarts = [NodeProgress(node) for node in members]
            errors = preflight.screen(run, Roll(_restart(run, restarts), restarts, Importance.ESSENTIAL)).all
        if self.drops:
            errors += [
                (node.name, node.error)
                for node in run.nodes.of(NodeKind.DECLARED, NodeKind.LEAVING)
                if node.error and node.reports and node.has_files
            ]
        if errors:
            state = "Both CAs are still trusted." if self.is_final else "Nothing was changed."
            advice = f"Its kubelet runs, and would be cut off. {state} Fix that, and run this again."
            raise FormulaError("\n".join([*by_reason(errors), advice]))
        return Result("Passed.")
