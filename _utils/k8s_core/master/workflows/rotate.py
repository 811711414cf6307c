"""
This module rotates CAs or the service-account key, while clients of both the old and the new one are served.

Each stage is a change on the master, followed by a rollout.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import cast

from k8s_core.master.backup.steps import BackUpFirst
from k8s_core.master.controllers.rotation import USED_BY_PODS, AdvanceRotation, CheckPods, RewindRotation
from k8s_core.master.controllers.steps import CheckHealth, Survey, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Plan, Run, Step, answer, refusal
from k8s_core.master.nodes import unreached
from k8s_core.master.nodes.credentials import CheckCredentials
from k8s_core.master.nodes.inventory import SurveyNodes
from k8s_core.master.pki import rotation
from k8s_core.master.pki.foreign import AUTHORITIES
from k8s_core.master.workflows import deploy, evict, leftovers, pending
from k8s_core.model.config.types import Config, Pki
from k8s_core.model.controllers.status import ROTATED_KINDS, TrustReport, trust_fingerprint
from k8s_core.model.keys.pairs import SERVICE_ACCOUNT
from k8s_core.model.pki import pem
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Request
from k8s_core.system import files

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


def rotate_ca(config: Config, request: Request) -> Iterator[Step]:
    """Rotate CAs: trust the new CA everywhere, then sign with it, and then drop the former CA."""
    if not request.overlap:
        yield from evict.rotate_without_overlap(config, request)
    elif message := rotation.plan(config["pki"], request.authority, request.until)["fault"]:
        yield refusal("Check the arguments", message)
    else:
        yield Survey(pending=True)
        yield pending.check(config, is_rotation=True)
        yield Plan("Rotate the keys", lambda run: steps(config, request, inspect(run, request)))


def rotate_service_account(config: Config, request: Request) -> Iterator[Step]:
    return rotate_ca(config, replace(request, authority=SERVICE_ACCOUNT))


def steps(config: Config, request: Request, todo: Rotation) -> Iterator[Step]:
    """
    Yield the remaining steps of a rotation. This function is pure.

    A test run has no rollouts, because they depend on files that a test run does not create.
    """
    yield from todo.rewinds
    if todo.begins:
        yield CheckHealth(deploy.HEALTH, list(config["controllers"]), options=options(config))
    if "trust" in todo.stages and todo.affects_nodes:
        yield from (
            SurveyNodes(),
            CheckCredentials(drops="drop" in todo.stages),
            Plan("Check the other nodes", unreached.announce),
        )
    if todo.begins:
        yield BackUpFirst()
    if not todo.stages:
        yield answer("Show the rotation's stage", " ".join(todo.status.values()))
        return
    # The operation's title and command are derived from the rotation's stage files.
    yield operations.begin(OperationKind.ROTATION, "rotation", "", data={"names": list(todo.names), "until": request.until})
    yield from _stages(config, request, todo, ("trust", "sign"))
    if "sign" in todo.stages and todo.affects_nodes and not request.test:
        yield from (SurveyNodes(), Plan("Drop the old keys", lambda run: _await_nodes(run, request, todo)))
    else:
        yield from (*_check_pods(request, todo, pause=not request.until), *_stages(config, request, todo, ("drop", "end")))


def _stages(config: Config, request: Request, todo: Rotation, wanted: Sequence[rotation.RotationStage]) -> Iterator[Step]:
    for stage in (stage for stage in wanted if stage in todo.stages and not (stage == "end" and request.test)):
        if stage == "end" and todo.affects_nodes:
            if "sign" not in todo.stages:
                yield SurveyNodes()
            yield unreached.ReportCutOff("List the nodes that have missed the rotation", todo.names, () if todo.waited else None)
        if stage == "drop" and "sign" in todo.stages:
            yield from leftovers.check(config, todo.names, pause=True)
        yield AdvanceRotation(STAGES[stage], todo.names, stage)
        if stage == "end":
            yield from deploy.refresh_backup_keys(config)
        elif not request.test:
            yield from deploy.rollout(config)
            if stage == "sign":
                yield from leftovers.upkeep(config, todo.names)


def _await_nodes(run: Run, request: Request, todo: Rotation) -> Iterator[Step]:
    """Go beyond ``sign`` only when no running kubelet depends on the former CA."""
    drops = "drop" in todo.stages
    if waiting := unreached.awaited(run, todo.names, todo.waited, drops):
        if waiting.pause:
            yield from (*_check_pods(request, todo, pause=False), waiting)
        else:
            yield from (waiting, *_check_pods(request, todo, drops))
        return
    yield from _check_pods(request, todo, pause=drops)
    if drops:
        yield CheckCredentials("Check the credentials of the nodes", is_final=True)
        yield from _stages(run.config, request, todo, ("drop", "end"))


def _check_pods(request: Request, todo: Rotation, pause: bool) -> Iterator[Step]:
    if "sign" in todo.stages and not request.ignore_pods and {*todo.names} & {*USED_BY_PODS}:
        yield CheckPods("Check for pods that depend on the old CA or key", todo.names, pause)


def inspect(run: Run, request: Request) -> Rotation:
    """
    Compare the master's files with what the controllers trust, and return what is left to do.

    Every rotation that is ahead of the controllers is rewound, even if it was not requested, because any such rotation blocks all
    rollouts.
    """
    pki = run.config["pki"]
    signing = rotation.signing(pki["directory"])
    responses = run.transport.call(run.cluster.controllers if signing else (), "k8s_controller.trust")
    reports = [cast(TrustReport, report) for report in responses.values() if isinstance(report, dict)]
    rewinds = [step for name, stage in signing.items() if (step := rewind(pki, name, stage, reports))]
    plan = rotation.plan(pki, request.authority, request.until, rewound={step.name: step.stage for step in rewinds})
    status = rotation.status(pki["directory"])
    return Rotation(plan["names"], plan["steps"], plan["begins"], plan.get("waited", False), rewinds, status)


def rewind(pki: Pki, name: str, stage: str, reports: Collection[TrustReport]) -> RewindRotation | None:
    """Return the step that rewinds the master's files to an earlier stage which the controllers have not completed, or None."""
    title = f"Rewind the rotation of {name}"
    new_path, *former_paths = rotation.halves(pki, name)
    new = _fingerprints(files.text(new_path))
    for path in former_paths:
        former = _fingerprints(files.text(path))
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
