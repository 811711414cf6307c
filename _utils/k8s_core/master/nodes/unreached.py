"""
This module handles the nodes to which the master cannot send a new CA.

These are the foreign nodes, and the manual nodes that Salt does not reach.
"""

import shlex
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from k8s_core.errors import suppress
from k8s_core.master.controllers.certificates import PkiStep
from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.minions import minion_keys, remote
from k8s_core.master.nodes import jobs, manual
from k8s_core.master.nodes.wording import override, some
from k8s_core.master.pki import foreign, rotation, shares
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import workers
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import clock, net


def manual_nodes(run: Run) -> list[str]:
    """Return the names of the manual nodes that Salt does not reach."""
    return [node.name for node in run.nodes.of(NodeKind.MANUAL) if not (node.machine or node.is_unsynced)]


def foreign_nodes(run: Run, evicted: Collection[str] = ()) -> list[Node]:
    """Return the Nodes with another installer's kubelet. ``evicted`` has names and addresses that must get no new key."""
    members = [
        node
        for node in run.nodes
        if node.api and node.api["release"] and (not node.has_files or (node.machine and node.machine["foreign"]))
    ]
    excluded = {*evicted, *minion_keys.known(run.transport.opts).get("minions_rejected", ())} if members else set()
    excluded |= {name for minion in excluded for name in shares.former_names(run.config["pki"], minion)}
    return [node for node in members if node.api and excluded.isdisjoint([node.name, *node.api["addresses"]])]


def has_confirmed(run: Run, node: Node, authorities: Iterable[str] = foreign.AUTHORITIES) -> bool:
    """Tell whether the annotation of a Node confirms that its kubelet has the current versions of these CAs."""
    return bool(node.api and {*foreign.tokens(run.config["pki"], authorities)} <= {*node.api["authorities"].split(",")})


def script_command(run: Run, node: Node) -> str:
    """Return the ssh command that runs the update script on a foreign node."""
    host = next(filter(net.is_ip, node.api["addresses"] if node.api else ()), node.name)
    return f"ssh {shlex.quote(f'root@{host}')} sh < {shlex.quote(foreign.path(run.config['pki'], node.name))}"


def _instructions(run: Run, manuals: Sequence[str], others: Sequence[Node]) -> str:
    """Write the update scripts of foreign nodes, and return the commands that update the manual and the foreign nodes."""
    pki = run.config["pki"]
    lines = [shares.by_hand(pki, manuals)] if manuals else []
    if pki["authorities"]["kubernetes"]["managed"]:
        for node in others:
            foreign.write(pki, node.name, workers.default_server(run.config) if run.request.evict else "")
            lines.append(f"  {script_command(run, node)}")
    if others:
        annotation = f"{node_schema.CONFIRMED_AUTHORITIES}={','.join(foreign.tokens(pki))}"
        lines.append(
            "If you update a kubelet yourself (docs/ca-rotation.md), confirm that: "
            f"`kubectl annotate --overwrite node NAME {annotation}`"
        )
    return "\n".join(lines)


def announce(run: Run) -> Iterator[Step]:
    """Yield a notice, before a rotation begins, of the nodes for which the rotation will pause."""
    if names := [*manual_nodes(run), *(node.name for node in foreign_nodes(run))]:
        text = f"This master cannot update {some(names)}, so the rotation pauses at sign, and prints the update commands."
        yield Report(
            "Name the nodes that need a manual update", Result(text, warnings=[text] if run.test else []), prominent=True
        )


@dataclass(frozen=True)
class AwaitNodes(PkiStep):
    """Prints the commands for the nodes that lack the new CA. The rotation stays at ``sign``, where both CAs are trusted."""

    authorities: Sequence[str]
    manuals: Sequence[str]
    others: Sequence[Node] = ()
    pause: bool = False
    part = "nodes"

    def execute(self, run: Run) -> Result:
        if not run.test:
            rotation.wait(run.config["pki"], list(self.authorities))
        text = (
            f"This master cannot update {some([*self.manuals, *(node.name for node in self.others)])}, which would be NotReady "
            "after the next step. So the rotation waits here, while both CAs are trusted. Run these as root, one node after "
            f"another. Then run this again: it drops the former CA.\n{_instructions(run, self.manuals, self.others)}"
        )
        if self.others and "kubernetes" in self.authorities:
            text += "\nCopies of kubeadm's admin.conf also stop working when the former CA is dropped. Replace them."
        if self.pause:
            return Result(f"{text}\n{override(run, 'foreign-nodes')}", Outcome.PAUSED)
        pending = "" if run.test else "is not complete: it waits for the workers above"
        return Result("Both CAs are trusted.", warnings=[text], pending=pending)


def awaited(run: Run, authorities: Sequence[str], has_waited: bool, drops: bool) -> AwaitNodes | None:
    """Return the step that holds a rotation at ``sign``, if a node that the master cannot update still needs the former CA."""
    if "foreign-nodes" in run.config["rollout"]["ignore"]:
        return None
    manuals = _not_restarted(run, authorities) if has_waited and drops else manual_nodes(run)
    others = [node for node in foreign_nodes(run) if node.reports and not has_confirmed(run, node, authorities)]
    if not (manuals or others):
        return None
    pause = drops and (has_waited or bool(others))  # the first wait for manual workers has always had the exit status 0
    return AwaitNodes("Pause for the nodes that need a manual update", authorities, manuals, others, pause)


def _not_restarted(run: Run, authorities: Sequence[str]) -> list[str]:
    """Return the manual nodes whose kubelets show that the printed commands were not run."""
    pki, names, since = run.config["pki"], [name for name in manual_nodes(run) if run.nodes[name].reports], 0.0
    if not names:
        return []
    with suppress(ValueError):  # a stage that was recorded by hand has no time
        since = max(clock.epoch(str(rotation.noted(pki, name, "since"))) for name in authorities if name in foreign.AUTHORITIES)
    started, outdated = jobs.ask(run, remote.api.start_times(names)), manual.ask_kubelets(run, names)[0]
    return [name for name in names if name in outdated or started.get(name, 0) < since]


@dataclass(frozen=True)
class ReportCutOff(PkiStep):
    """Prints the commands for the nodes that lack the new CA, now that the former one is gone."""

    authorities: Sequence[str]
    manuals: Sequence[str] | None = None  # by default, all that Salt does not reach
    evicted: Collection[str] = ()
    part = "nodes"

    def execute(self, run: Run) -> Result:
        manuals = manual_nodes(run) if self.manuals is None else self.manuals
        others = [node for node in foreign_nodes(run, self.evicted) if not has_confirmed(run, node, self.authorities)]
        if not run.nodes.listing_error:
            foreign.prune(
                run.config["pki"], [node.name for node in foreign_nodes(run, self.evicted) if not has_confirmed(run, node)]
            )
        if not (names := some([*manuals, *(node.name for node in others)])):
            return Result("There are none.")
        text = (
            f"This master cannot update {names}. The API servers refuse the former certificates, so these workers are NotReady. "
            "To bring them back, check that each address is a machine that you trust, and run as root:\n"
            f"{_instructions(run, manuals, others)}"
        )
        return Result(f"{names}: cut off.", warnings=[text], pending=f"has cut off {names}")
