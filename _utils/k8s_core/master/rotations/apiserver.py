"""
This module has the phases that rotate the service-account issuer.

The rotation takes the API servers through an intermediate configuration between the live one and the declared one.
"""

from collections.abc import Iterator
from typing import Any

from k8s_core.master.backup.steps import BackUpFirst
from k8s_core.master.controllers.steps import Apply, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Report, Run, Step, When, answer, phase
from k8s_core.master.minions import remote
from k8s_core.model.config import schema
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.types import Config
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Options, command
from k8s_core.model.runs.result import Outcome, Result

ISSUER, FINISH = "service-account-issuer", "Finish the rotation"


@phase("Accept the new issuer")
def accept_issuer(run: Run) -> Iterator[Step]:
    """Let all API servers accept the new issuer of service-account tokens, before any of them signs with it."""
    if not (issuers := accepted_first(run)):
        return
    yield BackUpFirst()
    yield operations.begin(OperationKind.ISSUER, "rotation of the issuer", command(run.request, "rotate_issuer"))
    rollout = options(run.config, mode="automatic")
    yield from run.announce(api_servers("Accept the new issuer", run.config, rollout, apiserver={"settings": {ISSUER: issuers}}))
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
    replies = run.transport.ask(controllers, remote.controller.issuers(config["conf_dir"])).checked(list[str])
    live = [issuers for issuers in replies.results.values() if issuers]
    values = placeholders.values(config, controllers[0])
    accepted = [issuer for issuer in declared if all(placeholders.fill(issuer, values) in issuers for issuers in live)]
    return [] if declared[0] in accepted or not accepted else [*dict.fromkeys([*accepted, *declared])]


def api_servers(stage: str, config: Config, rollout: Options, **sections: Any) -> Iterator[Step]:
    """Yield the steps that rehearse intermediate settings, and apply them to one API server after another."""
    controllers, interim = list(config["controllers"]), Options({**rollout.overrides, **sections})
    yield Apply(f"{stage} in a rehearsal", controllers, ["rehearsal"], interim)
    for controller in controllers:
        yield Apply(f"{stage} on {controller}", [controller], ["apiserver"], interim)
