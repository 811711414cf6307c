"""This module tells the operator whether the formula's pod network enforces NetworkPolicies, and what that will isolate."""

from collections.abc import Iterable, Iterator, Sequence

from k8s_core.errors import FormulaError
from k8s_core.master.engine.step import Run, Step, warning
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import some
from k8s_core.model.config.derive.kube_router import KEY
from k8s_core.model.controllers.causes import DEPLOY, Cause, Finding
from k8s_core.model.nodes.inventory import Node

GUIDE = "docs/network-policy.md"
TITLE = "Name the workloads that become isolated"
MAX_NAMED = 30  # workloads in a line


def is_beginning(node: Node) -> bool:
    """Tell whether a node that has pods is to get kube-router."""
    return bool(node.api and node.target and node.target.enforces and node.machine and not node.machine["enforces"])


def _is_enforced(run: Run) -> bool:
    return any(node.machine["enforces"] for node in run.nodes if node.machine)


def effective(run: Run, restricted: Sequence[str]) -> Sequence[str]:
    """Return those of the namespaces with policies in which a policy can explain a lost packet."""
    is_idle = run.config["flannel"]["managed"] and not (_is_enforced(run) or any(map(is_beginning, run.nodes)))
    return () if is_idle else restricted


def errors(run: Run) -> Iterator[tuple[str, str]]:
    """
    Refuse to begin by default in a running cluster.

    The master takes a cluster for a new one if it has lost the nodes' files, or if another pod network has run there. That one
    may have ignored the policies or enforced them, so neither choice is safe.
    """
    if run.config["flannel"]["network_policy"] != "auto" or _is_enforced(run):
        return
    beginning = [node for node in run.nodes if is_beginning(node)]
    has_flannel = any(node.machine["transport"] for node in beginning if node.machine)
    if beginning and (has_flannel or jobs.ask(run, remote.api.restricted())):
        for node in beginning:
            yield node.name, f"NetworkPolicies that were dormant here may cut traffic. Set {KEY} to enforce or ignore ({GUIDE})."


def name_isolated(run: Run, members: Iterable[Node]) -> Iterator[Step]:
    """Yield the step that names the workloads whose traffic is restricted once these nodes have their update."""
    if not (names := [node.name for node in members if is_beginning(node)]):
        return
    try:
        isolated = jobs.ask(run, remote.api.isolated(names))
    except FormulaError as exc:
        if not run.test:
            raise
        yield warning(TITLE, f"The workloads that become isolated are not known: {exc or 'the controllers lack this version'}")
        return
    if lines := [f"- for {direction}: {some(workloads, MAX_NAMED)}" for direction, workloads in isolated.items()]:
        opening = "NetworkPolicies will isolate these workloads, so that only what a policy allows passes:"
        yield warning(TITLE, "\n".join([opening, *lines]))


def findings(run: Run, restricted: Sequence[str]) -> Iterator[Finding]:
    """Yield a finding if policies are not enforced, although the operator has not decided so."""
    if run.config["flannel"]["network_policy"] != "ignore" and (idle := _unenforced(run, restricted)):
        where = f" on {some(node.name for node in idle)}" if _is_enforced(run) else ""
        finding = Finding(Cause.POLICIES_IGNORED, f"The NetworkPolicies in {some(restricted)} protect nothing{where}.")
        if any(node.target and node.target.enforces for node in idle):
            yield finding._replace(command=DEPLOY).with_advice("The next deploy changes that.")
        else:
            yield finding.with_advice(f"Review them, and set {KEY}: enforce. The plan then names what that isolates.")


def notes(run: Run, restricted: Sequence[str]) -> Iterator[str]:
    """Yield a note if the operator has decided that the policies of this cluster are not enforced."""
    if run.config["flannel"]["network_policy"] == "ignore" and _unenforced(run, restricted):
        yield f"The NetworkPolicies in {some(restricted)} protect nothing, as {KEY} is ignore ({GUIDE})."


def _unenforced(run: Run, restricted: Sequence[str]) -> list[Node]:
    """Return the nodes that run the formula's Flannel without kube-router, if there are policies."""
    return [
        node for node in run.nodes if restricted and node.machine and node.machine["transport"] and not node.machine["enforces"]
    ]
