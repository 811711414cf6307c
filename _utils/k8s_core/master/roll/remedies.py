"""This module says why nodes cannot be drained, and what the operator can do about it."""

import itertools
from collections.abc import Sequence

from k8s_core.master.engine.step import Run
from k8s_core.master.nodes.wording import override
from k8s_core.master.roll.action import Action
from k8s_core.model.config.sections import Override
from k8s_core.model.nodes.blockers import Blocker, BlockerKind
from k8s_core.model.nodes.waves import Forecast
from k8s_core.model.util import grouping

# What helps against a blocker, the override, and what the override does. None is advised that stops a workload's last member.
REMEDIES: dict[BlockerKind, tuple[str, Override | None, str]] = {
    "budget": ("Relax the budget, or move the pod yourself.", "drain", " Without a drain, {harm}."),
    "unmanaged-pod": ("Delete or move the pod.", "unmanaged-pods", " The override deletes it for good."),
    "last-worker": ("Give the pods a node that can run them.", "last-worker", " With the override, they are down until then."),
    "degraded": ("Repair the members that are down, or scale the workload down.", None, ""),
    "single-replica": ("Repair the members that are down, or scale the workload down.", None, ""),
}
MAX_PEERS = 3  # whose faults a message has


def of_blocked(run: Run, action: Action, forecast: Forecast) -> dict[str, str]:
    """Return why the nodes that are in no wave cannot be drained."""
    planned = {name for wave in forecast["waves"] for name in wave}
    blocked = grouping.by_key((own["node"], own) for own in forecast["blockers"] if own["blocks"] and own["node"] not in planned)
    return {name: _reason(run, blockers, action.without_drain(run.nodes[name])) for name, blockers in blocked.items()}


def _reason(run: Run, blockers: Sequence[Blocker], harm: str) -> str:
    """Return why a node cannot be drained, and what the operator can do about it."""
    remedies = [REMEDIES[kind] for kind in dict.fromkeys(blocker["kind"] for blocker in blockers)]
    checks = [check for _, check, _ in remedies if check]
    advice = " ".join(remedy for remedy, _, _ in remedies)
    if len(checks) == len(remedies):
        effects = "".join(effect.format(harm=harm) for _, _, effect in remedies)
        advice += f"{effects} {override(run, checks, [blockers[0]['node']])}"
    texts = [blocker["said"] for blocker in blockers]
    if any(blocker["kind"] == "last-worker" for blocker in blockers):
        peers = (peer for peer in run.nodes.peers(run.nodes[blockers[0]["node"]]) if not peer.works)
        texts += [f"{peer.name} does not work ({peer.trouble})" for peer in itertools.islice(peers, MAX_PEERS)]
    return f"it cannot be drained: {'; '.join(texts)}. {advice}"
