"""
This module has the phases that rotate the service-account issuer and the encryption keys.

Both rotations take the API servers through an intermediate configuration between the live one and the declared one.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.master.backup.steps import BackUpFirst, RefreshBackupKeys, controllers_keep_keys
from k8s_core.master.controllers import recording
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates
from k8s_core.master.controllers.steps import Apply, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Report, Run, Step, When, answer, phase, refusal, warning
from k8s_core.master.pki import material, shared
from k8s_core.model.config import schema
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.types import Config
from k8s_core.model.keys import configuration
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Options, command
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import messages

ISSUER, FINISH = "service-account-issuer", "Finish the rotation"
STAGES = {"add": "Add the new key", "promote": "Encrypt with the new key", "drop": "Drop the old key"}


@phase("Accept the new issuer")
def accept_issuer(run: Run) -> Iterator[Step]:
    """Let all API servers accept the new issuer of service-account tokens, before any of them signs with it."""
    if not (issuers := accepted_first(run)):
        return
    yield BackUpFirst()
    yield operations.begin(OperationKind.ISSUER, "rotation of the issuer", command(run.request, "rotate_issuer"))
    rollout = options(run.config, mode="automatic")
    yield from run.announce(_api_servers("Accept the new issuer", run.config, rollout, apiserver={"settings": {ISSUER: issuers}}))
    if run.test:
        message = "Not known yet: the rollout by which the new issuer signs. It begins when all API servers accept that one."
        run.skips_rest = True
        yield Report("Sign with the new issuer", Result(message, Outcome.UNKNOWN))


report_issuer = When(lambda run: not run.test).then(answer(FINISH, "The declared issuer signs service-account tokens."))


def accepted_first(run: Run) -> list[str]:
    """
    Return the declared issuers, beginning with those that every API server accepts now. The first issuer in the list signs.

    Return [] if this intermediate order is not needed, because all API servers accept the first declared issuer, or if it would
    not help, because they have no declared issuer in common. The controllers' responses only select among the issuers that the
    operator has declared.
    """
    config, controllers = run.config, list(run.config["controllers"])
    declared = schema.listed(config["apiserver"]["settings"].get(ISSUER) or [])
    if len(declared) < 2:
        return []
    responses = run.transport.call(controllers, "k8s_controller.issuers", config["conf_dir"])
    live = [issuers for issuers in responses.values() if issuers and isinstance(issuers, list)]
    values = placeholders.values(config, controllers[0])
    accepted = [issuer for issuer in declared if all(placeholders.fill(issuer, values) in issuers for issuers in live)]
    return [] if declared[0] in accepted or not accepted else [*dict.fromkeys([*accepted, *declared])]


@phase("Rotate the encryption keys")
def rotate_encryption(run: Run) -> Iterator[Step]:
    """Add the new encryption keys everywhere, encrypt with them, rewrite all objects, and drop the old keys."""
    config = run.config
    responses = run.transport.call(config["controllers"], "k8s_encryption.live")
    live: dict[str, Any] = {controller: responses.get(controller) for controller in config["controllers"]}
    errors = {
        controller: [
            "its API server does not serve" if isinstance(response, dict) else str(response or "the minion did not respond")
        ]
        for controller, response in live.items()
        if not (isinstance(response, dict) and response.get("serves"))
    }
    if errors:
        lines = [*messages.grouped(errors), "Keys are replaced only while all controllers serve; nothing was touched."]
        yield refusal("Check that all API servers are ready", "\n".join(lines))
    plan = encryption_plan(config, live)
    if plan["fault"]:
        yield refusal("Check the encryption keys", f"{plan['fault']} Nothing was touched.")
    yield from run.announce(_encryption_steps(run, plan))


def _encryption_steps(run: Run, plan: Mapping[str, Any]) -> Iterator[Step]:
    config, request = run.config, run.request
    refresh = [RefreshBackupKeys()] if controllers_keep_keys(config) else []
    if plan["steps"]:
        yield BackUpFirst()
        yield operations.begin(OperationKind.ENCRYPTION, "rotation of encryption keys", command(request, "rotate_encryption"))
    yield from (*recording.steps(run), IssueCertificates(), AwaitCertificates(), *refresh)
    if plan["notes"]:
        yield warning("Check for reused keys", *plan["notes"])
    for stage in plan["steps"]:
        if stage["step"] == "rewrite":
            yield Apply("Re-encrypt the stored objects", list(config["controllers"])[:1], ["encryption"])
        else:
            rollout = options(config, mode="automatic", **({"drop_encryption_keys": True} if stage["step"] == "drop" else {}))
            yield from _api_servers(
                STAGES[stage["step"]], config, rollout, encryption=stage["encryption"] or config["encryption"]
            )
    yield IssueCertificates("Stop distributing the old keys", dropped=True, existence=("", None))
    yield from refresh
    if not plan["steps"]:
        yield answer(FINISH, "The encryption is as declared on every controller.")
    elif not request.test:
        yield answer(FINISH, "Stored objects are encrypted with the declared keys.")


def encryption_plan(config: Config, live: dict[str, Any]) -> dict[str, Any]:
    """Return ``steps``, ``fault`` and ``notes`` from each controller's ``k8s_encryption.live``."""
    if errors := configuration.judged(live, material.key_names(config)) or configuration.differing(config["encryption"], live):
        return {"steps": [], "fault": "\n".join(errors), "notes": []}
    elsewhere = [resource for response in live.values() for resource in response.get("elsewhere") or []]
    providers = {controller: response["providers"] for controller, response in live.items()}
    notes = shared.former(config["pki"], *configuration.newly_writing(config["encryption"], providers))
    return {**configuration.plan(config["encryption"], providers, elsewhere), "notes": notes}


def _api_servers(stage: str, config: Config, rollout: Options, **sections: Any) -> Iterator[Step]:
    """Yield the steps that rehearse intermediate settings, and apply them to one API server after another."""
    controllers, interim = list(config["controllers"]), Options({**rollout.overrides, **sections})
    yield Apply(f"{stage} in a rehearsal", controllers, ["rehearsal"], interim)
    for controller in controllers:
        yield Apply(f"{stage} on {controller}", [controller], ["apiserver"], interim)
