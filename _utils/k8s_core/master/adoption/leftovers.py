"""This module watches and renews the certificates that the former installer has left on the controllers."""

import json
import math
import os
import re
import shlex
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import serialization

from k8s_core.errors import FormulaError
from k8s_core.master.adoption import steps
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.pki import adopted, rotation
from k8s_core.model.adoption import keys, leftovers
from k8s_core.model.adoption.leftovers import Authorities, LeftoverVerdict
from k8s_core.model.config.sections import KeyType
from k8s_core.model.config.types import Pki
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.pki import pem
from k8s_core.model.runs.result import SEE_WARNING, Result
from k8s_core.model.util import messages
from k8s_core.system import files
from k8s_core.system.pki import expiry, issue
from k8s_core.system.pki.fingerprints import keys_in

APPROVED = f"{adopted.ARCHIVE}/leftovers.json"  # in pki:directory: the identities that may be signed, by controller and path
ETCD_CA = "etcd-ca.crt"
MAX_PATHS = 4  # in a finding


def authorities(pki: Pki, brought: Collection[str] = ()) -> Authorities:
    """
    Return the certificates of each CA that the master signs with: first the current one, then the former ones.

    A former certificate is left out if its public key is in ``brought``.
    """
    known = {}
    for name in (name for name in keys.AUTHORITIES if pki["authorities"][name]["managed"]):
        paths = rotation.paths_of(pki["directory"], name)
        if current := keys.certificates(files.stored_text(paths["public"]))[:1]:
            in_use = {*brought, *keys_in(paths["public"]), *keys_in(paths["next_public"])}
            known[name] = current + [
                files.stored_text(path) for path in rotation.halves(pki, name) if in_use.isdisjoint(keys_in(path))
            ]
    return known


def judge(pki: Pki, reports: Mapping[str, Any]) -> list[LeftoverVerdict]:
    """Return the verdicts on the leftover files that the controllers have reported."""
    # An external etcd may still use a CA that Kubernetes has dropped. Only a kubeconfig is certainly not meant for that etcd.
    etcd_ca = f"{pki['directory']}/brought/{pki['files'].get(ETCD_CA, ETCD_CA)}"
    brought = [] if pki["authorities"]["etcd"]["managed"] else keys_in(etcd_ca)
    known, verdicts = authorities(pki), []
    for controller, report in ((controller, report) for controller, report in reports.items() if isinstance(report, list)):
        others = {verdict.path for verdict in leftovers.judge(controller, report, authorities(pki, brought))} if brought else None
        for verdict in leftovers.judge(controller, report, known):
            if others is None or verdict.path in others or (verdict.certificate and verdict.file["authorities"]):
                verdicts.append(verdict)
    return verdicts


def survey(run: Run) -> tuple[list[LeftoverVerdict], list[str]]:
    """Ask the controllers for their leftovers. Return the verdicts, and an error for each controller that has sent no list."""
    controllers = [controller for controller in run.config["controllers"] if controller not in run.cluster.unsynced]
    replies = run.transport.ask(controllers, remote.adoption.leftovers())
    errors = [f"{name}: {error}" for name, error in replies.errors.items()]
    verdicts = judge(run.config["pki"], replies.results)
    if not (run.test or errors or run.cluster.unsynced):
        _withdraw_approvals(run.config["pki"], verdicts)
    return verdicts, errors


def _withdraw_approvals(pki: Pki, verdicts: Sequence[LeftoverVerdict]) -> None:
    """
    Withdraw the approvals of files and controllers that are gone.

    Otherwise, an old public certificate would be enough to get a new certificate signed.
    """
    path, present = f"{pki['directory']}/{APPROVED}", {(verdict.controller, verdict.path) for verdict in verdicts}
    approved = files.load(path)
    kept = {
        controller: {file: identity for file, identity in identities.items() if (controller, file) in present}
        for controller, identities in approved.items()
    }
    if kept != approved:
        files.write(path, json.dumps(kept, indent=1) + "\n")


def due(pki: Pki, verdicts: Iterable[LeftoverVerdict]) -> list[LeftoverVerdict]:
    """Return the verdicts on the files that need a renewal now."""
    return [verdict for verdict in verdicts if verdict.reason(_renewal_days(pki), time.time())]


def _renewal_days(pki: Pki) -> float:
    return min(pki["days_remaining"], pki["days_valid"] / 3)


def unapproved(pki: Pki, verdicts: Iterable[LeftoverVerdict]) -> list[LeftoverVerdict]:
    """Return the verdicts on certificates whose identity the operator has not been shown."""
    approved = files.load(f"{pki['directory']}/{APPROVED}")
    return [
        verdict
        for verdict in verdicts
        if verdict.certificate and approved.get(verdict.controller, {}).get(verdict.path) != verdict.identity
    ]


def endings(verdicts: Iterable[LeftoverVerdict], controller: str) -> dict[str, expiry.Expiry]:
    """Return when the certificates of a controller expire, by path."""
    return {
        verdict.path: {"days": math.floor(verdict.days_left(time.time())), "until": verdict.until, "subject": verdict.identity}
        for verdict in verdicts
        if verdict.controller == controller and verdict.certificate
    }


def findings(pki: Pki, verdicts: Sequence[LeftoverVerdict]) -> Iterator[tuple[str, Finding]]:
    """
    Yield the problems with leftovers that the status reports.

    A certificate is reported only after a scheduled renewal should have replaced it. A defect is not reported while its CA is
    being rotated, because the rotation fixes it.
    """
    days, rotating = min(expiry.URGENT_DAYS, _renewal_days(pki) / 2), rotation.marks(pki["directory"])
    reasons: dict[str, list[str]] = {}
    for verdict in sorted(verdicts, key=lambda verdict: verdict.days_left(0)):
        if (reason := verdict.reason(days, time.time())) and not (verdict.defect and verdict.authority in rotating):
            reasons.setdefault(verdict.controller, []).append(f"{verdict.path} {reason}")
    yield from ((minion, Finding(Cause.LEFTOVER, f"{messages.some(texts, MAX_PATHS)}.")) for minion, texts in reasons.items())
    yield from holders(verdicts)


def holders(verdicts: Iterable[LeftoverVerdict]) -> Iterator[tuple[str, Finding]]:
    """Yield a finding for each process that still has a file from before its renewal."""
    for verdict in verdicts:
        for pid, program in verdict.file["holders"].items():
            detail = f"{program} (process {pid}) still has the former {verdict.path}."
            restart = (
                f"systemctl restart {shlex.quote(program)}"
                if re.fullmatch(r"\w[\w@.-]*\.service", str(program))
                else f"kill {pid}"
            )
            yield verdict.controller, Finding(Cause.LEFTOVER_IN_USE, detail, restart)


@dataclass(frozen=True)
class ApproveLeftovers(Step):
    """Records the identities that the master may sign. They replace the earlier identities of the same controllers."""

    verdicts: Sequence[LeftoverVerdict] = field(repr=False)
    part = "certificates"

    def execute(self, run: Run) -> Result:
        directory, identities = run.config["pki"]["directory"], dict[str, dict[str, str]]()
        for verdict in (verdict for verdict in self.verdicts if verdict.certificate):
            identities.setdefault(verdict.controller, {})[verdict.path] = verdict.identity
        path = os.path.join(directory, APPROVED)
        if not run.test:
            steps.store(directory, {path: json.dumps(files.load(path) | identities, indent=1) + "\n"})
        return Result(f"They {'would be' if run.test else 'are'} in {path}.", run.changed, changes={path: "written"})


@dataclass(frozen=True)
class RenewLeftovers(Step):
    """
    Renews the leftover certificates of one controller.

    Each certificate gets a new key, because an evicted machine may have had the same key. Within another command, where the step
    is not ``required``, a failure is only a warning.
    """

    controller: str
    verdicts: Sequence[LeftoverVerdict] = field(repr=False)
    required: bool = True
    part = "certificates"

    def execute(self, run: Run) -> Result:
        paths = [verdict.path for verdict in self.verdicts]
        names = messages.some(paths, steps.MAX_NAMES)
        if run.test:
            return Result(f"Would renew {names}.", run.changed, changes={self.controller: paths})
        try:
            self._renew(run)
        except FormulaError as exc:
            if self.required:
                raise
            text = f"The former installer's certificates were not renewed: {exc}"
            return Result(SEE_WARNING, warnings=[text], unrenewed=[self.controller])
        return Result(f"Renewed {names}.", changes={self.controller: paths})

    def _renew(self, run: Run) -> None:
        pki = run.config["pki"]
        key_type: KeyType = {"algorithm": pki["algorithm"], "key_size_bits": pki["key_size_bits"]}
        paths = [verdict.path for verdict in self.verdicts if verdict.certificate]
        public = run.call(self.controller, remote.adoption.new_keys(paths, key_type))
        renewals = {
            verdict.path: {"certificate": _sign(pki, verdict, str(public.get(verdict.path))), "authorities": verdict.bundle}
            for verdict in self.verdicts
        }
        run.call(self.controller, remote.adoption.install(renewals))


def _sign(pki: Pki, verdict: LeftoverVerdict, public_key: str) -> str:
    if not (former := verdict.certificate):
        return ""
    issue.refuse_if_expired(pki, verdict.authority)
    try:
        key = serialization.load_pem_public_key(public_key.encode())
    except pem.UNREADABLE:
        raise FormulaError(f"{verdict.controller}: has sent no key for {verdict.path}.") from None
    names = x509.SubjectAlternativeName(sans) if (sans := leftovers.alternative_names(former)) else None
    return issue.leaf(pki, verdict.authority, former.subject, key, leftovers.usages(former), pki["days_valid"], names)
