"""This module has the steps that replace CAs and keys on the master. A rollout then brings each change to the controllers."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from k8s_core.errors import FormulaError
from k8s_core.master.controllers.certificates import PkiStep
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import minion_keys, remote
from k8s_core.master.pki import rotation
from k8s_core.model.controllers.status import DependentPods
from k8s_core.model.formats import shell
from k8s_core.model.keys.pairs import SERVICE_ACCOUNT
from k8s_core.model.runs.operation import Operation
from k8s_core.model.runs.result import SEE_WARNING, Outcome, Result
from k8s_core.model.util.messages import some

USED_BY_PODS = ("kubernetes", SERVICE_ACCOUNT)
IGNORE_PODS = (
    "To drop it now, and cut off the pods that depend on it, add ignore_pods=True (with state.orchestrate, to its pillar)."
)


@dataclass(frozen=True)
class AdvanceRotation(PkiStep):
    """Moves the master's files to the next stage of a rotation."""

    names: Sequence[str]  # of CAs, or service-account
    stage: rotation.RotationStage

    def execute(self, run: Run) -> Result:
        pki = run.config["pki"]
        changes = (rotation.differences if run.test else rotation.advance)(pki, list(self.names), self.stage)
        if not changes:
            status = rotation.status(pki["directory"])
            message = " ".join(status.get(name, "") for name in self.names).strip() or "No rotation is under way."
            return Result(message, summary=message)
        message = " ".join(rotation.describe(name, self.stage) for name in changes)
        if run.test:
            rollout = " A rollout to every controller would follow." if self.stage != "end" else ""
            summary = f"{', '.join(self.names)} would be rotated."
            return Result(f"This stage would follow: {message}{rollout}", Outcome.PLANNED, changes, summary=summary)
        return Result(message, changes=changes, summary=message)


@dataclass(frozen=True)
class RewindRotation(PkiStep):
    """Returns the master's files to the stage that the controllers have yet to complete, when the files are ahead of them."""

    name: str
    stage: rotation.RotationStage
    former: str  # path of the certificate or public key that the rotation replaces

    def execute(self, run: Run) -> Result:
        present = rotation.signing(run.config["pki"]["directory"]).get(self.name, self.stage)
        if not run.test and present != self.stage:
            rotation.rewind(run.config["pki"], self.name, self.stage, self.former)
        message = f"The controllers have not completed {self.stage}, so the rotation of {self.name} continues from there."
        return Result(message, run.changed, {self.name: {"old": present, "new": self.stage}})


@dataclass(frozen=True)
class CancelRotation(PkiStep):
    """Cancels a rotation. That is possible only at the stage ``trust``, where the new key has signed nothing."""

    def execute(self, run: Run) -> Result:
        names = run.kept(Operation).data["names"]
        for name in names:
            rotation.cancel(run.config["pki"], name)
        return Result(f"{', '.join(names)}: not rotated.", changes=dict.fromkeys(names, "cancelled"))


@dataclass(frozen=True)
class ReplaceKeys(PkiStep):
    """
    Replaces CAs and keys on the master without overlap, so that no former CA or key stays trusted.

    A later ``AdvanceRotation`` to ``end`` records that all controllers have the new keys.
    """

    names: Sequence[str]
    stolen: Sequence[str] = ()  # replaced once more if an unfinished run has replaced them

    def execute(self, run: Run) -> Result:
        pki, names = run.config["pki"], list(self.names)
        changes = rotation.unexchanged(pki, names) if run.test else rotation.exchange(pki, names, self.stolen)
        if not changes:
            return Result("Already replaced.")
        return Result(f"{', '.join(changes)} {'would be' if run.test else 'were'} replaced.", run.changed, changes)


@dataclass(frozen=True)
class CheckPods(Step):
    """
    Pauses a rotation while running pods depend on the former CA or key.

    This step follows the rollout of ``sign``. The first check records the time, and pods that are newer have the new CA or key.
    """

    names: Sequence[str]
    pause: bool  # False: only warn
    part = "pods"

    def execute(self, run: Run) -> Result:
        warn_only = run.test or not self.pause
        try:
            advice = "\n".join(self._advice(run))
        except (FormulaError, OSError) as exc:
            if warn_only:
                return Result("Not known.", warnings=[str(exc)])
            raise FormulaError(f"{exc} So the former CA or key stays valid. {IGNORE_PODS}") from exc
        if not advice:
            return Result("No running pod depends on it.")
        if warn_only:
            return Result(SEE_WARNING, warnings=[f"Before the rotation goes beyond sign:\n{advice}"])
        message = "Running pods still depend on the former CA or key. Both are valid for as long as the rotation stays at sign."
        return Result(f"{message}\n{advice}\nThen run the same command again. {IGNORE_PODS}", Outcome.PAUSED)

    def _advice(self, run: Run) -> list[str]:
        pki, error = run.config["pki"], ""
        stages = rotation.signing(pki["directory"])
        names = [name for name in self.names if name in USED_BY_PODS and stages.get(name) != "drop"]
        signed = {name: rotation.noted(pki, name, "signed") for name in names}
        if not names:
            return []
        for controller in run.config["controllers"]:
            replies = run.transport.ask([controller], remote.api.key_users(signed))
            for pods, now in replies.results.values():
                if not run.test:
                    rotation.note(pki, [name for name in names if not signed[name]], {"signed": now})
                return pod_advice(pods)
            error = replies.errors[controller]
        raise FormulaError(f"No controller could list the pods ({error}).")


def pod_advice(pods: DependentPods) -> list[str]:
    """Return what the operator has to do, or wait for, before the former CA or key can be dropped; [] for nothing."""
    groups = (
        (pods["restart"], "Restart these pods (`kubectl rollout restart`). They may trust only the former CA"),
        (pods["wait"], f"Wait until {pods['until']}, or restart these pods. They may have a token of the former key until then"),
        (pods["recreate"], "Create the token Secrets of these pods again, then restart them. Nothing renews such a token"),
    )
    return [f"{text}: {some(group['names'], len(group['names']), group['count'])}." for group, text in groups if group["count"]]


@dataclass(frozen=True)
class RejectMinion(Step):
    """Rejects a minion's Salt key, so that the minion gets no pillar, no job and no file."""

    minion: str
    part = "eviction"

    def execute(self, run: Run) -> Result:
        minion = self.minion
        delete = f"salt-key -d {shlex.quote(minion)}"
        message = f"No key of {minion} is accepted. If the machine was reinstalled: `{delete}`, and accept its new key."
        if minion not in minion_keys.admitted(run.transport.opts):
            return Result(message)
        if not run.test:
            minion_keys.reject(run.transport.opts, minion)
            # Give the controllers more time to respond, because all minions have to log in again.
            run.transport.alive.update(run.config.get("controllers", ()))
        return Result(message, run.changed, {minion: {"old": "accepted", "new": "rejected"}})

    def explain(self, error: Exception, run: Run) -> str:
        return f"{super().explain(error, run)} No key of the cluster was replaced: {self.minion} would get the new one."


@dataclass(frozen=True)
class ListAccess(Step):
    """Lists the privileged objects that an intruder may have left in the cluster, for the operator to review."""

    title: str = "List privileged objects"
    is_finished: bool = True  # no key of the evicted machine is in use

    def execute(self, run: Run) -> Result:
        controller, since = next(iter(run.config["controllers"])), run.request.since
        command = f"salt {shell.target(controller)} k8s_review.listed" + (f" since={shlex.quote(since)}" if since else "")
        objects = run.transport.ask([controller], remote.api.privileged(since)).results.get(controller)
        lines = [f"Review what an intruder may have left in the cluster: `{command}`"]
        if objects is not None:
            lines = [f"Review these objects, and delete all that nobody recognizes (`{command}` lists them again):"]
            for kind, names in objects.items():
                lines += [f"{kind}: {len(names) or 'none'}", *(f"  {name}" for name in names)]
        summary = f"{run.request.evict} is evicted." if self.is_finished else ""
        return Result(SEE_WARNING, warnings=["\n".join(lines)], summary=summary)
