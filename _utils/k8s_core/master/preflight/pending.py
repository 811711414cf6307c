"""This module checks the rollout with which a repair, a restore or a rotation ends, before that command changes anything."""

from collections.abc import Collection, Iterator

from k8s_core.errors import suppress
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers.steps import Survey, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Phase, Run, Step, phase, refusal, warning
from k8s_core.master.minions import remote
from k8s_core.master.pki import eviction, material, shared
from k8s_core.master.preflight import refusals
from k8s_core.master.state import restoring
from k8s_core.model.config import pillar_copy
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.pillar_copy import ETCD_RELEASE, RELEASE
from k8s_core.model.config.schema import API
from k8s_core.model.controllers.change import Alteration, phrase
from k8s_core.model.controllers.status import SCHEDULED_BACKUPS, SHARED_ADDRESS
from k8s_core.model.runs.request import command
from k8s_core.model.util import messages

TITLE = "Check the closing rollout"
MEMBER_FLAGS = (Alteration(kind="flag", name="etcd-servers"), Alteration(kind="flag", name="initial-cluster"))
NOT_RECORDED = "This cluster has no deployed configuration yet, which its next deploy records."


def steps(run: Run, is_rotation: bool = False, own: Collection[Alteration] = (), leaving: Collection[str] = ()) -> Iterator[Step]:
    """
    Yield the steps that check the closing rollout. They follow a ``Survey(pending=True)``.

    is_rotation
        Refuse an unfinished change of members, which must not happen together with a change of keys.
    own
        The changes that are the purpose of the command.
    leaving
        Machines that the command removes itself.
    """
    if is_rotation and (error := eviction.other_controllers(run.cluster.state, run.config["controllers"], leaving)):
        yield refusal(TITLE, error)
    statuses, expected = run.cluster.controllers, [*own, *(MEMBER_FLAGS if leaving else ())]
    if run.basis.is_assumed:
        yield from _refuse_edits(run, expected)
    replaced = {pillar_copy.name(path) for status in statuses.values() for path in status.get("edits", {}).get("keys", ())}
    if replaced and run.transport.view.get("replaces_keys"):
        yield warning(TITLE, f"This command also takes these keys and CAs from the pillar: {', '.join(sorted(replaced))}.")
    yield from refusals.of_rollout(run)
    if errors := messages.grouped({name: status.get("untrusted", []) for name, status in statuses.items()}):
        yield refusal(TITLE, "\n".join([*errors, "Nothing was changed."]))
    changing = [
        name
        for name, status in statuses.items()
        if run.basis.sets(RELEASE) or _settings(status.get("pending", {}), expected) or not status["live"]
    ]
    yield from _preflight(run, changing, is_rotation)


def check(is_rotation: bool = False, own: Collection[Alteration] = ()) -> Phase:
    return Phase(TITLE, lambda run: steps(run, is_rotation, own))


@phase("Survey the controllers")
def survey_for_backup(run: Run) -> Iterator[Step]:
    """Survey the controllers, and keep a backup from a destination that may not be deployed."""
    yield Survey(required=False, pending=run.basis.is_assumed)
    undeployed = [name for status in run.cluster.controllers.values() for name in status.get("undeployed", ())]
    if undeployed:
        yield warning(TITLE, f"{NOT_RECORDED} So the pillar in this backup has the pending edits.")
    if SCHEDULED_BACKUPS in undeployed and run.config["backups"]["destination"]:
        run.config["backups"]["destination"] = ""
        yield warning(TITLE, "The settings of backups have pending edits, so this backup is not uploaded.")


def _refuse_edits(run: Run, own: Collection[Alteration]) -> Iterator[Step]:
    """Refuse to roll out a configuration that is only assumed, if it differs from what runs."""
    state, config = run.cluster.state, run.config
    moves = [name for name in eviction.changed_controllers(state, config["controllers"]) if name in config["controllers"]]
    # The new keys of an unfinished operation, and other controllers, change the shared address's files.
    is_explained = operations.unfinished(run) or eviction.changed_controllers(state, config["controllers"])
    undeployed = {
        minion: {name: it for name, it in status.get("undeployed", {}).items() if name != SHARED_ADDRESS or not is_explained}
        for minion, status in run.cluster.controllers.items()
    }
    changes = [*_releases(run), *messages.grouped({minion: _settings(texts, own) for minion, texts in undeployed.items()})]
    lines = [f"{NOT_RECORDED} The pillar differs from what runs:", *(f"- {change}" for change in changes)]
    if changes and (moves or not state):  # then that is inevitable, and no deploy is possible before this restore
        yield warning(TITLE, "\n".join([*lines, "This command rolls that out."]))
    elif changes:
        advice = "Nothing was changed. Take these edits out of the pillar until this command has run, or deploy them first."
        yield refusal(TITLE, "\n".join([*lines, advice, f"  Next: {command(run.request, 'plan')}"]))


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
    replies = run.transport.ask(controllers, remote.controller.refusals(options(run.config).pillar(), has_final_files))
    if errors := messages.grouped(replies.results):
        yield refusal(TITLE, "\n".join([*errors, "Fix that first. Nothing was changed."]))
    if failures := {name: [error] for name, error in replies.errors.items()}:
        lines = ["The rollout at the end could not be checked now, and may still be refused:"]
        yield warning(TITLE, "\n".join([*lines, *messages.grouped(failures)]))


def _releases(run: Run) -> Iterator[str]:
    """Describe each edited release that an empty controller would get. The others keep the release that they run."""
    empty = [name for name, status in run.cluster.controllers.items() if not status["live"]]
    for key, name in ((RELEASE, API), (ETCD_RELEASE, "etcd")) if empty else ():
        declared, live = value_at(run.basis.copy and run.basis.copy.pillar, *key), planning.live_releases(run.cluster)[name]
        if declared and live and declared != live:
            yield f"{', '.join(empty)}: {name} (release {declared}, where the others run {live})"


def _settings(pending: dict[str, list[Alteration]], own: Collection[Alteration]) -> list[str]:
    """
    Describe a controller's pending changes by component.

    The changes in ``own`` are left out, and so is a change of release, which only a restore makes.
    """
    others = {name: [one for one in entries if one["kind"] != "release" and one not in own] for name, entries in pending.items()}
    return [f"{name} ({phrase(entries)})" for name, entries in others.items() if entries]
