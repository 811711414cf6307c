"""
This module checks the pillar changes that are not rolled out yet.

Repairs, restores and rotations end with a rollout, which applies these changes too. So they first announce or refuse them.
"""

from collections.abc import Collection, Iterator

from k8s_core.errors import suppress
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers.steps import options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Phase, Run, Step, error_of, refusal, warning
from k8s_core.master.pki import eviction, material, shared
from k8s_core.master.preflight import refusals
from k8s_core.master.state import restoring
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.runs import operation
from k8s_core.model.runs.request import command
from k8s_core.model.util import messages

TITLE = "Check for pending pillar changes"
MEMBER_FLAGS = ("flag etcd-servers", "flag initial-cluster")


def steps(run: Run, is_rotation: bool = False, own: Collection[str] = (), leaving: Collection[str] = ()) -> Iterator[Step]:
    """
    Yield the steps that announce and check the closing rollout. They follow a ``Survey(pending=True)``.

    is_rotation
        Refuse a change of the release or the members, which must not happen together with a change of keys. Without
        ``is_rotation``, such a change gets the checks of a deploy.
    own
        The changes that are the purpose of the command, as controllers report them: ``flag service-account-issuer``.
    leaving
        Machines that the command removes itself.
    """
    releases = list(_releases(run.config, run.cluster))
    members = eviction.changed_controllers(run.cluster.state, run.config["controllers"], leaving)
    changes = [*releases]
    if members:
        changes.append(f"the controllers change ({', '.join(members)})")
    if is_rotation and changes:
        yield refusal(TITLE, _refusal(run, changes))
    statuses, expected = run.cluster.controllers, [*own, *(MEMBER_FLAGS if leaving else ())]
    settings = {name: _settings(status.get("pending", {}), expected) for name, status in statuses.items()}
    yield from _notice([*changes, *messages.grouped(settings)])
    yield from refusals.of_rollout(run)
    if errors := messages.grouped({name: status.get("untrusted", []) for name, status in statuses.items()}):
        yield refusal(TITLE, "\n".join([*errors, "Nothing was changed."]))
    changing = [name for name, status in statuses.items() if releases or settings[name] or not status["live"]]
    yield from _preflight(run, changing, is_rotation)


def check(is_rotation: bool = False, own: Collection[str] = ()) -> Phase:
    return Phase(TITLE, lambda run: steps(run, is_rotation, own))


def _preflight(run: Run, controllers: list[str], is_rotation: bool) -> Iterator[Step]:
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
    responses = run.transport.call(controllers, "k8s_controller.refusals", options(run.config).pillar(), has_final_files)
    if errors := messages.grouped({name: texts for name, texts in responses.items() if isinstance(texts, list)}):
        yield refusal(TITLE, "\n".join([*errors, "Fix that first, or revert the change of the pillar. Nothing was changed."]))
    if failures := {name: [error_of(responses.get(name))] for name in controllers if not isinstance(responses.get(name), list)}:
        lines = ["The pending changes could not be checked now. The rollout at the end may still refuse them:"]
        yield warning(TITLE, "\n".join([*lines, *messages.grouped(failures)]))


def _refusal(run: Run, changes: list[str]) -> str:
    message = f"The pillar has a change that is not rolled out: {'; '.join(changes)}. Keys cannot be replaced in the same run."
    if any(map(operation.blocks_rollouts, operations.unfinished(run))):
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
