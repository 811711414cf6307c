"""
This module has the phases that rotate the encryption keys, on request or at the end of an eviction.

A key that an evicted machine had gets a successor (``model.keys.succession``). The API servers go there through intermediate
configurations that name each key. Only then is the successor recorded, which changes what the pillar means.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from k8s_core.errors import suppress
from k8s_core.master.backup.phases import have_keys_on_controllers
from k8s_core.master.backup.steps import BackUpFirst, RefreshBackupKeys
from k8s_core.master.controllers import recording
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates, PkiStep
from k8s_core.master.controllers.steps import Apply, options
from k8s_core.master.engine import operations, successors
from k8s_core.master.engine.step import Run, Step, answer, phase, refusal
from k8s_core.master.minions import remote
from k8s_core.master.pki import material
from k8s_core.master.preflight import former_keys
from k8s_core.master.rotations import exposure
from k8s_core.master.rotations.apiserver import FINISH, api_servers
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.change import Alteration
from k8s_core.model.keys import configuration, succession
from k8s_core.model.keys.succession import Successors
from k8s_core.model.runs import needs
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Result
from k8s_core.model.util import messages
from k8s_core.system.pki import key_history

STAGES = {"add": "Add the new key", "promote": "Encrypt with the new key", "drop": "Drop the old key"}
REWRITE = {"step": "rewrite", "encryption": None}
FILE_CHANGE = Alteration(kind="file", name="encryption.yaml")


@dataclass(frozen=True)
class KeyChange:
    """Holds what is left to do."""

    stages: list[dict[str, Any]]  # the ``steps`` of ``configuration.plan``
    writing: list[str]  # the keys that encrypt at the start
    successors: Successors


@dataclass(frozen=True)
class RecordSuccessors(PkiStep):
    """Makes the names of replaced keys stand for their successors, on the master and on the controllers."""

    successors: Successors

    def execute(self, run: Run) -> Result:
        if not run.test:
            history = key_history.read(run.config["pki"]["directory"])
            former_keys.publish(run, replace(history, successors={**history.successors, **self.successors}))
        changes = {name: {"old": name, "new": successor["name"]} for name, successor in self.successors.items()}
        verb = "would encrypt" if run.test else "encrypts"
        text = " ".join(f"{change['new']} {verb} in the place of {name}." for name, change in changes.items())
        return Result(f"{text} The pillar needs no edit.", run.changed, changes)


@phase("Rotate the encryption keys")
def rotate(run: Run) -> Iterator[Step]:
    """Add the new encryption keys everywhere, encrypt with them, rewrite all objects, and drop the old keys."""
    yield from _prepare(run)
    if stages := run.kept(KeyChange).stages:
        resume = command(run.request, "rotate_encryption")
        yield BackUpFirst()
        yield operations.begin(OperationKind.ENCRYPTION, "rotation of encryption keys", resume)
    yield from recording.steps(run)
    yield from _carry_out(run)
    if not stages:
        yield answer(FINISH, "The encryption is as declared on every controller.")
    elif not run.test:
        yield answer(FINISH, "Stored objects are encrypted with the declared keys.")


def is_interrupted(run: Run) -> bool:
    """Tell whether a rotation to successors has stopped halfway."""
    return key_history.read(run.config["pki"]["directory"]).is_replacing


def is_left_to_operator(run: Run) -> bool:
    """Tell whether the evicted machine had a key that the master cannot replace by itself."""
    return _is_due(run) and bool(succession.own_task(run.config, exposure.declared(run)))


def _is_due(run: Run) -> bool:
    return any(run.request.evict in minions for minions in exposure.declared(run).values())


def has_rest(run: Run) -> bool:
    """Tell whether the eviction has to replace an encryption key, or to finish that."""
    recorded = operations.find(run, OperationKind.ENCRYPTION)
    return _is_due(run) or is_interrupted(run) or bool(recorded and run.request.evict in recorded.data.get("names", ()))


def _can_rotate(run: Run) -> bool:
    return (_is_due(run) or is_interrupted(run)) and not is_left_to_operator(run)


@phase("Replace the encryption key", when=_can_rotate)
def replace_exposed(run: Run) -> Iterator[Step]:
    """Rotate the keys that the evicted machine had."""
    return _replace_exposed(run)


def _replace_exposed(run: Run) -> Iterator[Step]:
    assert run.basis.copy
    view = run.transport.view  # after an interruption, the controllers have stored an intermediate configuration
    view["edits"] = [*view.get("edits", ()), *run.basis.copy.edits([needs.ENCRYPTION])]
    yield from _prepare(run)
    yield from _carry_out(run)


@phase("", when=has_rest)
def record_rest(run: Run) -> list[Step]:
    """Record the rest of the eviction as a rotation, which unlike an eviction holds up no deploy and no renewal."""
    with suppress(OSError):  # a full disk must not stop the eviction
        operations.save(run, _rest(run))
    return []


@phase("Replace the encryption key", when=lambda run: has_rest(run) and not is_left_to_operator(run))
def finish_eviction(run: Run) -> Iterator[Step]:
    """Rotate the keys that the evicted machine had. That comes last, because any webhook can make it fail."""
    if run.operation:
        yield operations.End("Record the end of the operation", run.operation)
    yield operations.Begin("Record the rotation of encryption keys", _rest(run))
    if _can_rotate(run):
        yield from _replace_exposed(run)
    yield answer(FINISH, f"{run.request.evict} is evicted.")


def _rest(run: Run) -> Operation:
    minion, resume = run.request.evict, command(run.request, "rotate_encryption")
    return Operation(OperationKind.ENCRYPTION, f"eviction of {minion}", resume, data={"names": [minion]})


@phase("Check the encryption key", when=is_left_to_operator)
def report_rest(run: Run) -> Iterator[Step]:
    if run.operation:
        yield operations.End("Record the end of the operation", run.operation)
    lines = [finding.detail for finding in exposure.findings(run)]
    yield refusal("Replace the encryption key", "\n".join([*lines, f"  Next: {command(run.request, 'rotate_encryption')}"]))


def _prepare(run: Run) -> Iterator[Step]:
    """Keep the ``KeyChange``, and move the run's configuration to the successors; or else refuse."""
    config = run.config
    replies = run.transport.ask(config["controllers"], remote.controller.encryption())
    live, unready = replies.results, {controller: [error] for controller, error in replies.errors.items()}
    unready |= {controller: ["its API server does not serve"] for controller in live if not live[controller].get("serves")}
    if unready:
        lines = [*messages.grouped(unready), "Encryption keys are replaced only while all controllers serve; none was touched."]
        yield refusal("Check that all API servers are ready", "\n".join(lines))
    if errors := implausible(config, live):
        yield _refusal(errors)
    providers = {controller: response["providers"] for controller, response in live.items()}
    writing, exposed = succession.writers(*providers.values()), exposure.declared(run)
    if succession.own_task(config, exposed):
        yield _refusal([finding.detail for finding in exposure.findings(run)])
    replaced = succession.planned(config["encryption"], exposed, lambda name: key_history.is_former(config["pki"], name, writing))
    successors.follow(run, replaced)
    elsewhere = [resource for response in live.values() for resource in response.get("elsewhere") or []]
    plan = configuration.plan(config["encryption"], providers, elsewhere)
    if errors := [plan["fault"]] if plan["fault"] else former_keys.errors(config, writing):
        yield _refusal(errors)
    # An exposed key that stays for reading may still encrypt stored objects.
    stages = plan["steps"] or ([REWRITE] if exposed else [])
    run.keep(KeyChange(stages, writing, replaced))


def implausible(config: Config, live: dict[str, configuration.LiveEncryption]) -> list[str]:
    """Return why the controllers' responses to ``k8s_encryption.live`` are no basis for a rotation."""
    return configuration.judged(live, material.key_names(config)) or configuration.differing(config["encryption"], live)


def _refusal(errors: list[str]) -> Step:
    return refusal(former_keys.TITLE, "\n".join(errors) + " No encryption key was touched.")


def _carry_out(run: Run) -> Iterator[Step]:
    rotation, controllers = run.kept(KeyChange), list(run.config["controllers"])
    refresh = [RefreshBackupKeys()] if have_keys_on_controllers(run) else []
    is_replacing = bool(rotation.successors) or is_interrupted(run)
    _note_replacing(run, is_replacing)
    yield from run.announce([IssueCertificates(), AwaitCertificates(), *refresh])
    for stage in rotation.stages:
        if stage["step"] == "rewrite" and not run.test:  # all API servers write with the new keys now
            former_keys.note(run, rotation.writing)
        yield from run.announce(_stage(run.config, stage))
    if rotation.successors:
        yield RecordSuccessors("Record the new key", rotation.successors)
    yield IssueCertificates("Stop distributing the old keys", dropped=True, existence=("", None))
    if is_replacing and not run.test:
        yield AwaitCertificates()
    if (is_replacing or run.request.evict) and not run.test:  # they have stored the last stage, which names the successors
        yield recording.KeepOnControllers(f"{recording.TITLE} on the controllers", controllers)
    _note_replacing(run, False)
    yield from refresh


def _stage(config: Config, stage: dict[str, Any]) -> Iterator[Step]:
    if stage["step"] == "rewrite":
        yield Apply("Re-encrypt the stored objects", list(config["controllers"])[:1], ["encryption"])
    else:
        rollout = options(config, mode="automatic", **({"drop_encryption_keys": True} if stage["step"] == "drop" else {}))
        yield from api_servers(STAGES[stage["step"]], config, rollout, encryption=stage["encryption"] or config["encryption"])


def _note_replacing(run: Run, is_replacing: bool) -> None:
    directory = run.config["pki"]["directory"]
    if not run.test:
        key_history.write(directory, replace(key_history.read(directory), is_replacing=is_replacing))
