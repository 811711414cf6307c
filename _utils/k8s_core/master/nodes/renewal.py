"""
This module delivers renewed certificates to the nodes.

Kubelet and kube-router reload their certificates, so a renewal restarts nothing and needs no roll. It is judged by the one
thing that a certificate can break, the way from the API server to the kubelet. It leaves no trial, so no later run
waits for it.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import LateFailure, Run, Step, warning
from k8s_core.master.minions import remote
from k8s_core.master.nodes import inventory, jobs
from k8s_core.master.nodes.wording import FORBIDDEN, by_reason, some
from k8s_core.master.pki import shares
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import workers
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.nodes.node_health import LOGS
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import SEE_WARNING, Outcome, Result
from k8s_core.system import pillar_cache

TITLE = "Renew the nodes' certificates"
PAIRS = (*node_schema.PAIR, *node_schema.ROUTER_PAIR)
MAX_LOSSES = 2  # batches in a row after which a kubelet is out of reach. A single one may be a node's own trouble


def steps(run: Run, waits_for_authorities: bool = False) -> Iterator[Step]:
    """
    Yield the steps that bring each node its current certificate: one node first, and then batches.

    With ``waits_for_authorities``, a node that needs other CAs is left out, and gets its certificate with them.
    """
    due = [
        node
        for node in inventory.installed(run)
        if node.name not in run.unrenewed and (node.api or run.nodes.listing_error) and _is_outdated(run, node)
        if not waits_for_authorities or inventory.outdated_credentials(run, node).isdisjoint(node_schema.AUTHORITIES)
    ]
    if not (run.test or run.request.overrule_test) and (
        forbidden := {node.name: FORBIDDEN for node in due if node.machine and node.machine["test"]}
    ):
        run.unrenewed |= forbidden
        yield warning(TITLE, *by_reason(forbidden))
    queue = sorted((node for node in due if node.name not in run.unrenewed), key=lambda node: not _is_reached(node))
    size, losses = 1, 0  # the latter counts the batches in a row that have lost a kubelet
    while queue and losses < MAX_LOSSES:
        batch, queue = queue[:size], queue[size:]
        reached = [node for node in batch if _is_reached(node)]
        yield RenewNodes(f"Update the credentials of {some(node.name for node in batch)}", batch)
        losses = 0 if all(map(_is_reached, reached)) else losses + 1
        size = 1 if losses else workers.wave_limits(run.config, run.nodes.pool_sizes)[""][0]
    if queue:
        reason = "it was left out, as other kubelets are out of reach since their renewal. The next run goes on."
        run.unrenewed |= {node.name: reason for node in queue}
        yield warning(TITLE, *by_reason({node.name: reason for node in queue}))


def _is_outdated(run: Run, node: Node) -> bool:
    return not inventory.outdated_credentials(run, node).isdisjoint(PAIRS)


def _is_reached(node: Node) -> bool:
    """Tell whether the API server has reached a node's kubelet when it last tried."""
    return bool(node.api and node.api["probes"].get(LOGS) == "")


@dataclass(frozen=True)
class RenewNodes(Step):
    """Gives nodes their new certificate and key. A failure is only a warning here, so that it holds up no other node."""

    members: Sequence[Node]
    part, activity, changes_machines = "nodes", "install its certificate", True

    def execute(self, run: Run) -> Result:
        errors = {} if run.test else self._deliver(run)
        run.unrenewed |= errors
        renewed = [node for node in self.members if node.name not in errors]
        if not run.test:
            errors |= self._losses(run, [node for node in renewed if _is_reached(node)])
        if not (names := [node.name for node in renewed]):
            return Result(SEE_WARNING, warnings=by_reason(errors))
        message = f"{some(names)} {'would get' if run.test else 'got'} new credentials."
        return Result(message, run.changed, dict.fromkeys(names, "credentials"), by_reason(errors))

    def _deliver(self, run: Run) -> dict[str, str]:
        """Install the certificates, and return the error of each node that has not confirmed that."""
        current = {node.id: shares.credentials(run.config["pki"], node.id) for node in self.members}
        expected = {minion: {name: own[name] for name in PAIRS if name in own} for minion, own in current.items()}
        pillar_cache.forget(run.transport.opts, expected)
        timeout_s = run.config["worker"]["ready_timeout_s"]
        errors = jobs.tell(run, self.members, jobs.change_s(run), remote.node.renew(expected, timeout_s, {}))
        for node in (node for node in self.members if node.name not in errors):
            inventory.confirm(run, node, node.notes["server"], node.notes["credentials"] | expected[node.id])
        return {name: f"{error.rstrip('.')}." for name, error in errors.items()}

    def _losses(self, run: Run, members: Sequence[Node]) -> dict[str, str]:
        """Probe the kubelets again, and return why the API server no longer reaches them."""
        names = [node.name for node in members]
        with suppress(FormulaError):  # without the API, the certificates are needed no less
            for name, entry in (jobs.listed(run, names, names) if names else {}).items():
                run.nodes[name].api = entry
        errors = {node.name: node.failures.get(LOGS) for node in members}
        return {name: f"since its renewal, {error.rstrip('.')}." for name, error in errors.items() if error}


def _may_run(run: Run, node: Node) -> bool:
    """Tell whether a kubelet runs with a certificate from the master, or nothing shows that it does not."""
    if node.notes["server"]:
        return node.reports or bool(run.nodes.listing_error)
    return bool(node.target) and node.reports and (not node.machine or node.machine["installed"])  # the notes may be lost


def _left(run: Run) -> dict[str, str]:
    """Return the nodes whose kubelets run without their current certificate, each with the reason, or "" if none is known."""
    return {
        node.name: run.unrenewed.get(node.name) or node.error
        for node in run.nodes
        if not run.test and node.has_files and _may_run(run, node) and not node.is_broken
        if (node.machine or node.kind is not NodeKind.MANUAL) and _is_outdated(run, node)
    }


def name_unrenewed(run: Run) -> Iterator[Step]:
    """Yield the step by which a deploy names the nodes that still lack their certificate."""
    if left := _left(run):
        yield warning(TITLE, pending=f"has not renewed the certificate of {some(left)}")


def failure(run: Run) -> Iterator[Step]:
    """
    Yield the step that fails a renewal for the nodes that still lack their certificate.

    A node that is off gets its certificate when it is back, and fails nothing. Nor does one whose turn has not come.
    """
    unconfirmed = "it has not confirmed its certificate."
    if left := {name: reason or unconfirmed for name, reason in _left(run).items() if reason or run.is_complete}:
        lines = [f"These nodes still lack their new certificate: {some(left)}.", *by_reason(left)]
        text = "\n".join([*lines, f"  Next: {command(run.request, 'status')}"])
        yield LateFailure(TITLE, Result(text, Outcome.FAILED, unrenewed=[*left]))
