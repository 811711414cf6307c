"""
This module has the phases that renew the leftovers: the certificates that the former installer has left on the controllers.

They are renewed by ``k8s_rollout.renew_leftovers``, and as a part of renewals and rotations.
"""

from collections.abc import Collection, Iterator, Sequence

from k8s_core.master.adoption import leftovers, steps
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Phase, Report, Run, Step, answer, phase, refusal, warning
from k8s_core.master.nodes.wording import override
from k8s_core.master.pki import adopted
from k8s_core.master.report import summary
from k8s_core.model.adoption import keys
from k8s_core.model.adoption.leftovers import LeftoverVerdict, listing, token
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Request, Workflow, command
from k8s_core.model.runs.result import Outcome, Result

TITLE = "Check the former installer's certificates"
COPIES = "Copies of these files, as in Secrets or home directories, are not renewed."


@phase(TITLE, when=lambda run: not run.cluster.unsynced)
def on_request(run: Run) -> Iterator[Step]:
    """Renew the leftovers. The operator first has to confirm any identity that is not approved yet."""
    pki, request = run.config["pki"], run.request
    if adoption := operations.find(run, OperationKind.ADOPTION):
        yield refusal(TITLE, operations.advice(adoption, request))
    if not adopted.was_adopted(pki):
        yield answer(TITLE, "The master has no record of an adoption, so it renews no other installer's certificates.")
        return
    if (rotation := operations.find(run, OperationKind.ROTATION)) and not rotation.paused:  # some servers may lack the new CA
        yield refusal(TITLE, operations.advice(rotation, request))
    verdicts, errors = leftovers.survey(run)
    if errors:
        yield refusal(TITLE, "\n".join([*errors, "Nothing was changed."]))
    if unknown := leftovers.unapproved(pki, verdicts):
        if request.token != token(unknown):
            yield _question(request, unknown)
        yield leftovers.ApproveLeftovers("Record the confirmed identities", verdicts)
    due = (
        [verdict for verdict in verdicts if verdict.certificate or verdict.defect]
        if request.force
        else leftovers.due(pki, verdicts)
    )
    yield from _renewals(due, required=True)
    yield from _conclude(run, due)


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


def renew_due(run: Run, authorities: Collection[str] = keys.AUTHORITIES) -> Iterator[Step]:
    """Renew the leftovers of these CAs that are due and approved. A failed renewal never fails the command."""
    if _applies(run, authorities):
        due = [
            verdict for verdict in leftovers.due(run.config["pki"], leftovers.survey(run)[0]) if verdict.authority in authorities
        ]
        unknown = leftovers.unapproved(run.config["pki"], due)
        yield from _renewals([verdict for verdict in due if verdict not in unknown], required=False)


def check(run: Run, authorities: Collection[str] = keys.AUTHORITIES, pause: bool = False) -> Iterator[Step]:
    """Warn about the leftovers that still need the operator after ``renew_due``. With ``pause``, pause the rotation instead."""
    if run.test or not _applies(run, authorities):
        return
    verdicts, errors = leftovers.survey(run)
    verdicts = [verdict for verdict in verdicts if verdict.authority in authorities]
    texts = [*errors, *_restarts(verdicts)]
    if controllers := ", ".join(dict.fromkeys(verdict.controller for verdict in leftovers.due(run.config["pki"], verdicts))):
        texts.append(
            f"{controllers}: the former installer's certificates are due. Next: `{command(run.request, 'renew_leftovers')}`"
        )
    if texts and pause and "foreign-nodes" not in run.config["rollout"]["ignore"]:
        lines = ["The rotation waits, because these would stop working without the former CA:", *texts]
        yield Report(TITLE, Result("\n".join([*lines, override(run, "foreign-nodes")]), Outcome.PAUSED))
    elif texts:
        yield warning(TITLE, *texts)


def _applies(run: Run, authorities: Collection[str]) -> bool:
    return bool({*authorities} & {*keys.AUTHORITIES}) and steps.is_finished(run)


def is_renewal(run: Run) -> bool:
    """Tell whether the operator has asked for a renewal in a cluster that may have leftovers."""
    return run.request.workflow is Workflow.RENEW and adopted.was_adopted(run.config["pki"])


@phase(TITLE, when=lambda run: adopted.was_adopted(run.config["pki"]))
def renew(run: Run) -> Iterator[Step]:
    """Renew the leftovers that are due, except after an interrupted rotation, when some servers may lack the new CA."""
    if not (rotation := operations.find(run, OperationKind.ROTATION)) or rotation.paused:
        yield from renew_due(run)


report = Phase(TITLE, check)


def _renewals(due: Sequence[LeftoverVerdict], required: bool) -> Iterator[Step]:
    for controller in dict.fromkeys(verdict.controller for verdict in due):
        verdicts = [verdict for verdict in due if verdict.controller == controller]
        yield leftovers.RenewLeftovers(
            f"Renew the former installer's certificates on {controller}", controller, verdicts, required
        )


def _restarts(verdicts: Sequence[LeftoverVerdict]) -> list[str]:
    return [f"{controller}: {finding.explain(controller)}" for controller, finding in leftovers.holders(verdicts)]
