"""
This module checks the pillar changes that are not rolled out yet.

Repairs, restores and rotations end with a rollout, which applies these changes too. So they first announce or refuse them.
"""

from collections.abc import Collection, Iterator

from k8s_core.errors import suppress
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers.steps import options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Plan, Run, Step, error_of, refusal, warning
from k8s_core.master.pki import eviction, material, shared
from k8s_core.master.state import restoring
from k8s_core.master.workflows import refusals
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.runs import operation
from k8s_core.model.runs.request import command
from k8s_core.model.util import messages

TITLE = "Check for pending pillar changes"
MEMBER_FLAGS = ("flag etcd-servers", "flag initial-cluster")


def check(config: Config, is_rotation: bool = False, own: Collection[str] = (), leaving: Collection[str] = ()) -> Step:
    """
    Return the step that announces and checks the closing rollout. It follows a ``Survey(pending=True)``.

    is_rotation
        Refuse a change of the release or the members, which must not happen together with a change of keys. Without
        ``is_rotation``, such a change gets the checks of a deploy.
    own
        The changes that are the purpose of the command, as controllers report them: ``flag service-account-issuer``.
    leaving
        Machines that the command removes itself.
    """

    def expand(run: Run) -> Iterator[Step]:
        releases = list(_releases(config, run.cluster))
        members = eviction.changed_controllers(run.cluster.state, config["controllers"], leaving)
        changes = [*releases]
        if members:
            changes.append(f"the controllers change ({', '.join(members)})")
        if is_rotation and changes:
            yield refusal(TITLE, _refusal(run, changes))
        else:
            expected = [*own, *(MEMBER_FLAGS if leaving else ())]
            settings = {node: _settings(status.get("pending", {}), expected) for node, status in run.cluster.controllers.items()}
            yield from _notice([*changes, *messages.grouped(settings)])
            yield from refusals.of_rollout(run)
            if errors := messages.grouped(
                {node: status.get("untrusted", []) for node, status in run.cluster.controllers.items()}
            ):
                yield refusal(TITLE, "\n".join([*errors, "Nothing was changed."]))
            nodes = [node for node, status in run.cluster.controllers.items() if releases or settings[node] or not status["live"]]
            yield from _preflight(run, nodes, is_rotation)

    return Plan(TITLE, expand)


def _preflight(run: Run, nodes: list[str], is_rotation: bool) -> Iterator[Step]:
    """Refuse now what would otherwise fail only in the closing rollout, in the master's PKI or on these controllers."""
    # A rotation may be the fix for a CA that is lost or has expired, and a restore may still have keys to import.
    pki, has_final_files = run.config["pki"], False
    is_importing = restoring.has_staged_keys(run.config["backups"]["sets"], run.request.token)
    if is_rotation:
        material.check_sources(row for row in pki["deliveries"] if shared.brought(pki, row))
    elif material.begun(pki) and not is_importing:
        with suppress(ValueError):  # ``IssueCertificates`` explains it
            shared.refuse_strangers(pki)
            material.refuse_if_in_use(pki, run.cluster.keys)
            # Finishing an adoption changes the generations, and lifts the checks that the adoption can still be abandoned.
            has_final_files = not material.differences(pki) and not run.request.finish
    responses = run.transport.call(nodes, "k8s_controller.refusals", options(run.config).pillar(), has_final_files)
    if errors := messages.grouped({node: texts for node, texts in responses.items() if isinstance(texts, list)}):
        yield refusal(TITLE, "\n".join([*errors, "Fix that first, or revert the change of the pillar. Nothing was changed."]))
    if failures := {node: [error_of(responses.get(node))] for node in nodes if not isinstance(responses.get(node), list)}:
        lines = ["The pending changes could not be checked now. The rollout at the end may still refuse them:"]
        yield warning(TITLE, "\n".join([*lines, *messages.grouped(failures)]))


def _refusal(run: Run, changes: list[str]) -> str:
    message = f"The pillar has a change that is not rolled out: {'; '.join(changes)}. Keys cannot be replaced in the same run."
    if any(operation.blocks_rollouts(unfinished.kind) for unfinished in operations.unfinished(run)):
        return f"{message} Revert it until the keys are replaced."
    return f"{message} Revert it, or roll it out first.\n  Next: {command(run.request, 'deploy')}"


def _notice(changes: list[str]) -> Iterator[Step]:
    if changes:
        lines = [
            "This command also rolls out these pending changes of the pillar, in the components that it updates:",
            *(f"- {change}" for change in changes),
        ]
        yield warning(TITLE, "\n".join(lines))


def _releases(config: Config, cluster: ClusterStatus) -> Iterator[str]:
    for name, target in planning.target_releases(config, cluster).items():
        if others := {release for status in cluster.controllers.values() if (release := status["live"].get(name))} - {target}:
            yield f"{'etcd' if name == 'etcd' else 'Kubernetes'} goes from {' and '.join(sorted(others))} to {target}"


def _settings(pending: dict[str, str], own: Collection[str]) -> list[str]:
    """
    Describe a controller's pending changes by component.

    The changes in ``own`` are left out. So is a change of release, which is reported once for all controllers.
    """
    reasons = {name: [reason for reason in text.split(", ") if reason not in ("release", *own)] for name, text in pending.items()}
    return [f"{name} ({', '.join(texts)})" for name, texts in reasons.items() if texts]
