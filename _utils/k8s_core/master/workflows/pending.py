"""Repairs, restores and rotations end with a rollout. This says first what else of the pillar that would apply, or refuses."""

from collections.abc import Collection, Iterator

from k8s_core.master import eviction, operations, survey
from k8s_core.master import plan as planning
from k8s_core.master.step import Plan, Run, Step, refusal, warning
from k8s_core.master.workflows import upgrade
from k8s_core.model import operation
from k8s_core.model.config.types import Config
from k8s_core.model.request import command
from k8s_core.model.status import ClusterStatus

TITLE = "Check for pending pillar changes"
MEMBER_FLAGS = ("flag etcd-servers", "flag initial-cluster")


def check(config: Config, is_rotation: bool = False, own: Collection[str] = (), leaving: Collection[str] = ()) -> Step:
    """
    It follows a ``Survey(pending=True)``.

    is_rotation
        Keys do not change together with the release or the members. Otherwise these get the checks of a deploy.
    own
        The changes that the command is there for, as nodes word them: ``flag service-account-issuer``.
    leaving
        Machines that the command removes itself.
    """

    def expand(run: Run) -> Iterator[Step]:
        releases = list(_releases(config, run.cluster))
        members = eviction.changed_controllers(run.cluster.state, config["controllers"], leaving)
        changes = [*releases, *[f"the controllers change ({', '.join(members)})"] * bool(members)]
        if is_rotation and changes:
            yield refusal(TITLE, _refusal(run, changes))
        else:
            yield from _notice(config, run.cluster, changes, [*own, *(MEMBER_FLAGS if leaving else ())])

    return Plan(TITLE, expand)


def _refusal(run: Run, changes: list[str]) -> str:
    message = f"The pillar has a change that is not rolled out: {'; '.join(changes)}. Keys cannot be replaced in the same run."
    if any(operation.blocks_rollouts(unfinished.kind) for unfinished in operations.unfinished(run)):
        return f"{message} Revert it until the keys are replaced."
    return f"{message} Revert it, or roll it out first.\n  Next: {command(run.request, 'deploy')}"


def _notice(config: Config, cluster: ClusterStatus, changes: list[str], own: Collection[str]) -> Iterator[Step]:
    changes += survey.grouped({node: _settings(status.get("pending", {}), own) for node, status in cluster.nodes.items()})
    if changes:
        lines = ["This command also rolls out these pending changes of the pillar:", *(f"- {change}" for change in changes)]
        yield warning(TITLE, "\n".join(lines))
    if upgrade.changes_minor(config, cluster, scheduled=False):
        yield upgrade.CheckUpgrade(ignore=config["rollout"]["ignore"])


def _releases(config: Config, cluster: ClusterStatus) -> Iterator[str]:
    for name, target in planning.target_releases(config, cluster).items():
        if others := {release for status in cluster.nodes.values() if (release := status["live"].get(name))} - {target}:
            yield f"{'etcd' if name == 'etcd' else 'Kubernetes'} goes from {' and '.join(sorted(others))} to {target}"


def _settings(pending: dict[str, str], own: Collection[str]) -> list[str]:
    """A release is named once for all nodes."""
    reasons = {name: [reason for reason in text.split(", ") if reason not in ("release", *own)] for name, text in pending.items()}
    return [f"{name} ({', '.join(texts)})" for name, texts in reasons.items() if texts]
