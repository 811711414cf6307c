"""Replace CAs or the service-account key while clients of both are served. Each stage is a change on the master and a rollout."""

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
from k8s_core.model.operation import Kind
from k8s_core.model.pki import pem
from k8s_core.model.pki.pairs import SERVICE_ACCOUNT
from k8s_core.model.request import Request
from k8s_core.model.status import ROTATED_KINDS, TrustReport, trust_fingerprint
from k8s_core.system import files

STAGES = {
    "trust": "Trust the new keys",
    "sign": "Sign with the new keys",
    "drop": "Drop the old keys",
    "end": "Finish the rotation",
}


@dataclass(frozen=True)
class Rotation:
    """What is left to do."""

    names: Sequence[str]
    stages: Sequence[rotation.Step]  # an interrupted rotation begins with the stage at which the master's files are
    begins: bool = False
    waited: bool = False  # for workers that are no minions
    rewinds: Sequence[RewindRotation] = ()
    status: Mapping[str, str] = field(default_factory=dict)

    @property
    def affects_nodes(self) -> bool:
        return bool({*self.names} & {*AUTHORITIES})


def rotate_ca(config: Config, request: Request) -> Iterator[Step]:
    """The next CA is trusted everywhere, then it signs, then the former is dropped."""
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
    """Pure. A test run has no rollouts: they depend on files that it does not make."""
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
    # The marks give it its title and its command.
    yield operations.begin(Kind.ROTATION, "rotation", "", data={"names": list(todo.names), "until": request.until})
    yield from _stages(config, request, todo, ("trust", "sign"))
    if "sign" in todo.stages and todo.affects_nodes and not request.test:
        yield from (SurveyNodes(), Plan("Drop the old keys", lambda run: _await_nodes(run, request, todo)))
    else:
        yield from (*_check_pods(request, todo, pause=not request.until), *_stages(config, request, todo, ("drop", "end")))


def _stages(config: Config, request: Request, todo: Rotation, wanted: Sequence[rotation.Step]) -> Iterator[Step]:
    for stage in (stage for stage in wanted if stage in todo.stages and not (stage == "end" and request.test)):
        if stage == "end" and todo.affects_nodes:
            yield from () if "sign" in todo.stages else [SurveyNodes()]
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
        yield from (
            (*_check_pods(request, todo, pause=False), waiting)
            if waiting.pause
            else (waiting, *_check_pods(request, todo, drops))
        )
        return
    yield from _check_pods(request, todo, pause=drops)
    if drops:
        yield CheckCredentials("Check the credentials of the nodes", is_final=True)
        yield from _stages(run.config, request, todo, ("drop", "end"))


def _check_pods(request: Request, todo: Rotation, pause: bool) -> Iterator[Step]:
    if "sign" in todo.stages and not request.ignore_pods and {*todo.names} & {*USED_BY_PODS}:
        yield CheckPods("Check for pods that depend on the old CA or key", todo.names, pause)


def inspect(run: Run, request: Request) -> Rotation:
    """All rotations that are ahead of the controllers are rewound, not only those asked for: any of them blocks each rollout."""
    pki = run.config["pki"]
    signing = rotation.signing(pki["directory"])
    responses = run.transport.call(run.cluster.nodes if signing else (), "k8s_controller.trust")
    reports = [cast(TrustReport, report) for report in responses.values() if isinstance(report, dict)]
    rewinds = [step for name, stage in signing.items() if (step := rewind(pki, name, stage, reports))]
    plan = rotation.plan(pki, request.authority, request.until, rewound={step.name: step.stage for step in rewinds})
    status = rotation.status(pki["directory"])
    return Rotation(plan["names"], plan["steps"], plan["begins"], plan.get("waited", False), rewinds, status)


def rewind(pki: Pki, name: str, stage: str, reports: Collection[TrustReport]) -> RewindRotation | None:
    """Return the way back if the controllers have not completed a stage before that of the master's files."""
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
        if (True, False) in trusted:  # the former one alone; if another controller has dropped it, there is no way back
            return None if (False, True) in trusted else RewindRotation(title, name, "trust", path)
        if stage == "drop" and any({*former.values()} & {*report["signs"]} for report in reports):
            return RewindRotation(title, name, "sign", path)
    return None


def _fingerprints(text: str) -> dict[str, str]:
    """Return by kind what a TrustReport has of a CA's certificate, or of the public key of service accounts."""
    if authorities := pem.authorities(text):
        return {kind: trust_fingerprint(kind, authorities[0]) for kind in ROTATED_KINDS if kind != SERVICE_ACCOUNT}
    keys = pem.public_keys(text)
    return {SERVICE_ACCOUNT: trust_fingerprint(SERVICE_ACCOUNT, keys[0])} if keys else {}
