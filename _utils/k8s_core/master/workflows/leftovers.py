"""
This module renews the leftovers: the certificates that the former installer has left on the controllers.

They are renewed by ``k8s_rollout.renew_leftovers``, and as a part of renewals and rotations.
"""

from collections.abc import Collection, Iterator, Sequence

from k8s_core.master.adoption import leftovers, steps
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Plan, Report, Run, Step, answer, refusal, warning
from k8s_core.master.nodes.wording import override
from k8s_core.master.report import summary
from k8s_core.model.adoption import keys
from k8s_core.model.adoption.leftovers import LeftoverVerdict, listing, token
from k8s_core.model.config.types import Config
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Request, command
from k8s_core.model.runs.result import Outcome, Result

TITLE = "Check the former installer's certificates"
COPIES = "Copies of these files, as in Secrets or home directories, are not renewed."


def renew_leftovers(config: Config, request: Request) -> Iterator[Step]:
    """Renew the former installer's certificates. The operator first has to confirm any identity that is not approved yet."""
    yield Survey(members=False)
    yield Plan(TITLE, lambda run: () if run.cluster.unsynced else _on_request(run))


def _on_request(run: Run) -> Iterator[Step]:
    pki, request = run.config["pki"], run.request
    if adoption := operations.find(run, OperationKind.ADOPTION):
        yield refusal(TITLE, operations.advice(adoption, request))
        return
    if not steps.was_adopted(pki):
        yield answer(TITLE, "The master has no record of an adoption, so it renews no other installer's certificates.")
        return
    if (rotation := operations.find(run, OperationKind.ROTATION)) and not rotation.paused:  # some servers may lack the new CA
        yield refusal(TITLE, operations.advice(rotation, request))
        return
    verdicts, errors = leftovers.survey(run)
    if errors:
        yield refusal(TITLE, "\n".join([*errors, "Nothing was changed."]))
        return
    if unknown := leftovers.unapproved(pki, verdicts):
        if request.token != token(unknown):
            yield _question(request, unknown)
            return
        yield leftovers.ApproveLeftovers("Record the confirmed identities", verdicts)
    due = (
        [verdict for verdict in verdicts if verdict.certificate or verdict.defect]
        if request.force
        else leftovers.due(pki, verdicts)
    )
    yield from _renewals(due, required=True)
    yield Plan(TITLE, lambda run: _conclude(run, due))


def _question(request: Request, unknown: Sequence[LeftoverVerdict]) -> Step:
    confirmation = command(request, "renew_leftovers", confirm=token(unknown), force=request.force or None)
    lines = ["confirm: this token does not match the current list."] if request.token else []
    lines += ["The master would sign these identities whenever they are due. Delete the files that you do not know or need."]
    return Report(TITLE, Result("\n".join([*lines, *listing(unknown), f"  Next: {confirmation}"]), Outcome.UNCONFIRMED))


def _conclude(run: Run, renewed: Sequence[LeftoverVerdict]) -> Iterator[Step]:
    verdicts, errors = leftovers.survey(run)
    if texts := [*errors, *_restarts(verdicts)]:
        yield warning(TITLE, *texts)
    result = f"{'Would renew' if run.test else 'Renewed'} {summary.count(renewed, 'file')}. {COPIES}"
    yield answer(TITLE, "\n".join([*listing(verdicts), result if renewed else "No certificate of the former installer is due."]))


def upkeep(config: Config, authorities: Collection[str] = keys.AUTHORITIES) -> Iterator[Step]:
    """Renew the leftovers of these CAs that are due and approved. A failed renewal never fails the command."""

    def expand(run: Run) -> Iterator[Step]:
        due = [verdict for verdict in leftovers.due(config["pki"], leftovers.survey(run)[0]) if verdict.authority in authorities]
        unknown = leftovers.unapproved(config["pki"], due)
        yield from _renewals([verdict for verdict in due if verdict not in unknown], required=False)

    if _applies(config, authorities):
        yield Plan(TITLE, lambda run: expand(run) if steps.is_finished(run) else ())


def renewal(config: Config) -> Iterator[Step]:
    """Run ``upkeep`` as a part of a renewal, except after an interrupted rotation, when some servers may lack the new CA."""

    def expand(run: Run) -> Iterator[Step]:
        if not (rotation := operations.find(run, OperationKind.ROTATION)) or rotation.paused:
            yield from upkeep(config)

    if _applies(config, keys.AUTHORITIES):
        yield Plan(TITLE, expand)


def check(config: Config, authorities: Collection[str] = keys.AUTHORITIES, pause: bool = False) -> Iterator[Step]:
    """Warn about the leftovers that still need the operator after ``upkeep``. With ``pause``, pause the rotation instead."""

    def expand(run: Run) -> Iterator[Step]:
        verdicts, errors = leftovers.survey(run)
        verdicts = [verdict for verdict in verdicts if verdict.authority in authorities]
        texts = [*errors, *_restarts(verdicts)]
        if nodes := ", ".join(dict.fromkeys(verdict.controller for verdict in leftovers.due(config["pki"], verdicts))):
            texts.append(
                f"{nodes}: the former installer's certificates are due. Next: `{command(run.request, 'renew_leftovers')}`"
            )
        if texts and pause and "foreign-nodes" not in config["rollout"]["ignore"]:
            lines = ["The rotation waits, because these would stop working without the former CA:", *texts]
            yield Report(TITLE, Result("\n".join([*lines, override(run, "foreign-nodes")]), Outcome.PAUSED))
        elif texts:
            yield warning(TITLE, *texts)

    if _applies(config, authorities):
        yield Plan(TITLE, lambda run: expand(run) if steps.is_finished(run) and not run.test else ())


def _applies(config: Config, authorities: Collection[str]) -> bool:
    return bool({*authorities} & {*keys.AUTHORITIES}) and steps.was_adopted(config["pki"])


def _renewals(due: Sequence[LeftoverVerdict], required: bool) -> Iterator[Step]:
    for node in dict.fromkeys(verdict.controller for verdict in due):
        verdicts = [verdict for verdict in due if verdict.controller == node]
        yield leftovers.RenewLeftovers(f"Renew the former installer's certificates on {node}", node, verdicts, required)


def _restarts(verdicts: Sequence[LeftoverVerdict]) -> list[str]:
    return [f"{node}: {finding.explain(node)}" for node, finding in leftovers.holders(verdicts)]
