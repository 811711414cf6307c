"""
This module has the phases that rotate CAs or the service-account key, while clients of the old and the new one are served.

Each stage is a change on the master, followed by a rollout.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from k8s_core.master.actions.credentials import CheckCredentials
from k8s_core.master.adoption import upkeep
from k8s_core.master.backup.steps import BackUpFirst
from k8s_core.master.controllers.phases import HEALTH
from k8s_core.master.controllers.rotation import USED_BY_PODS, AdvanceRotation, CheckPods, RewindRotation
from k8s_core.master.controllers.steps import CheckHealth, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Phase, Run, Step, When, answer, phase, refusal
from k8s_core.master.minions import remote
from k8s_core.master.nodes import unreached
from k8s_core.master.nodes.inventory import SurveyNodes
from k8s_core.master.pki import rotation
from k8s_core.master.pki.foreign import AUTHORITIES
from k8s_core.model.config.types import Pki
from k8s_core.model.controllers.status import ROTATED_KINDS, TrustReport, trust_fingerprint
from k8s_core.model.keys.pairs import SERVICE_ACCOUNT
from k8s_core.model.pki import pem
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.system import files

MISSED = "List the nodes that have missed the rotation"
STAGES = {
    "trust": "Trust the new keys",
    "sign": "Sign with the new keys",
    "drop": "Drop the old keys",
    "end": "Finish the rotation",
}


@dataclass(frozen=True)
class Rotation:
    """Holds what is left to do in a rotation."""

    names: Sequence[str]
    stages: Sequence[rotation.RotationStage]  # an interrupted rotation begins with the stage at which the master's files are
    begins: bool = False
    waited: bool = False  # an earlier run has paused for workers that are not minions
    rewinds: Sequence[RewindRotation] = ()
    status: Mapping[str, str] = field(default_factory=dict)

    @property
    def affects_nodes(self) -> bool:
        return bool({*self.names} & {*AUTHORITIES})


def is_requested(run: Run) -> bool:
    return run.request.overlap


def authority_of(request: Request) -> str | list[str] | None:
    return SERVICE_ACCOUNT if request.workflow is Workflow.ROTATE_SERVICE_ACCOUNT else request.authority


def includes(stage: rotation.RotationStage) -> When:
    """Return the condition that a stage is left to do."""
    return When(lambda run: stage in run.kept(Rotation).stages, STAGES[stage])


def is_real(run: Run) -> bool:
    """Tell whether this is no dry run. A dry run has no rollouts, because they depend on files that it does not create."""
    return not run.test


@phase("Check the arguments")
def check_arguments(run: Run) -> Iterator[Step]:
    if message := rotation.plan(run.config["pki"], authority_of(run.request), run.request.until)["fault"]:
        yield refusal("Check the arguments", message)


@phase("Begin the rotation")
def begin(run: Run) -> Iterator[Step]:
    """Find out what is left to do, check that the cluster is fit for it, and record the operation."""
    config, todo = run.config, run.keep(inspect(run))
    yield from todo.rewinds
    if todo.begins:
        yield CheckHealth(HEALTH, list(config["controllers"]), options=options(config))
    if "trust" in todo.stages and todo.affects_nodes:
        yield from (SurveyNodes(), CheckCredentials(drops="drop" in todo.stages))
        yield from unreached.announce(run)
    if todo.begins:
        yield BackUpFirst()
    if todo.stages:
        # The operation's title and command are derived from the rotation's stage files.
        yield operations.begin(
            OperationKind.ROTATION, "rotation", "", data={"names": list(todo.names), "until": run.request.until}
        )
    else:
        yield answer("Show the rotation's stage", " ".join(todo.status.values()))


def advance(stage: rotation.RotationStage) -> Phase:
    """Return the phase that brings the master's files to a stage."""
    return Phase(STAGES[stage], lambda run: [AdvanceRotation(STAGES[stage], run.kept(Rotation).names, stage)])


@phase(upkeep.TITLE)
def renew_leftovers(run: Run) -> Iterator[Step]:
    return upkeep.renew_due(run, run.kept(Rotation).names)


@phase("Check who still needs the old keys", when=includes("sign").condition)
def await_dependents(run: Run) -> Iterator[Step]:
    """Go beyond ``sign`` only when no running kubelet, pod or leftover depends on the former keys."""
    todo = run.kept(Rotation)
    drops = "drop" in todo.stages
    if todo.affects_nodes and not run.test:
        yield SurveyNodes()
        if waiting := unreached.awaited(run, todo.names, todo.waited, drops):
            run.skips_rest = True
            if waiting.pause:
                yield from (*_check_pods(run, pause=False), waiting)
            else:
                yield from (waiting, *_check_pods(run, drops))
            return
        yield from _check_pods(run, pause=drops)
        if drops:
            yield CheckCredentials("Check the credentials of the nodes", is_final=True)
    else:
        yield from _check_pods(run, pause=not run.request.until)
    if drops:
        yield from upkeep.check(run, todo.names, pause=True)


def _check_pods(run: Run, pause: bool) -> Iterator[Step]:
    names = run.kept(Rotation).names
    if not run.request.ignore_pods and {*names} & {*USED_BY_PODS}:
        yield CheckPods("Check for pods that depend on the old CA or key", names, pause)


@phase(MISSED, when=lambda run: run.kept(Rotation).affects_nodes)
def name_missed_nodes(run: Run) -> Iterator[Step]:
    todo = run.kept(Rotation)
    if "sign" not in todo.stages:
        yield SurveyNodes()
    yield unreached.ReportCutOff(MISSED, todo.names, () if todo.waited else None)


def inspect(run: Run) -> Rotation:
    """
    Compare the master's files with what the controllers trust, and return what is left to do.

    Every rotation that is ahead of the controllers is rewound, even if it was not requested, because any such rotation blocks all
    rollouts.
    """
    pki, request = run.config["pki"], run.request
    signing = rotation.signing(pki["directory"])
    reports = run.transport.ask(run.cluster.controllers if signing else (), remote.controller.trust()).results.values()
    rewinds = [step for name, stage in signing.items() if (step := rewind(pki, name, stage, reports))]
    plan = rotation.plan(pki, authority_of(request), request.until, rewound={step.name: step.stage for step in rewinds})
    status = rotation.status(pki["directory"])
    return Rotation(plan["names"], plan["steps"], plan["begins"], plan.get("waited", False), rewinds, status)


def rewind(pki: Pki, name: str, stage: str, reports: Collection[TrustReport]) -> RewindRotation | None:
    """Return the step that rewinds the master's files to an earlier stage which the controllers have not completed, or None."""
    title = f"Rewind the rotation of {name}"
    new_path, *former_paths = rotation.halves(pki, name)
    new = _fingerprints(files.stored_text(new_path))
    for path in former_paths:
        former = _fingerprints(files.stored_text(path))
        trusted = {
            (former.get(kind) in accepted, new.get(kind) in accepted)
            for report in reports
            for kind, accepted in report["accepts"].items()
        }
        # A controller trusts only the former key. If another controller has already dropped that key, no rewind is possible.
        if (True, False) in trusted:
            return None if (False, True) in trusted else RewindRotation(title, name, "trust", path)
        if stage == "drop" and any({*former.values()} & {*report["signs"]} for report in reports):
            return RewindRotation(title, name, "sign", path)
    return None


def _fingerprints(text: str) -> dict[str, str]:
    """Return the fingerprints by kind, as in a TrustReport, of a CA's certificate or the service accounts' public key."""
    if authorities := pem.authorities(text):
        return {kind: trust_fingerprint(kind, authorities[0]) for kind in ROTATED_KINDS if kind != SERVICE_ACCOUNT}
    keys = pem.public_keys(text)
    return {SERVICE_ACCOUNT: trust_fingerprint(SERVICE_ACCOUNT, keys[0])} if keys else {}
