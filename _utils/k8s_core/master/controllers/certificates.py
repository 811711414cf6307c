"""This module has the steps that issue certificates on the master and deliver them to the controllers."""

import os
import shlex
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import cast, get_args

from k8s_core.errors import FormulaError, NotYetAvailable
from k8s_core.master.controllers import survey
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.pki import archive, forecast, material, rotation, shared
from k8s_core.master.state import cluster
from k8s_core.model.config.schema import API, ORDER, file_fingerprint
from k8s_core.model.controllers.status import ControllerStatus
from k8s_core.model.etcd import bootstrap
from k8s_core.model.etcd.bootstrap import Mark
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import messages
from k8s_core.system import pillar_cache, waiting
from k8s_core.system.pki import fingerprints, kubeconfig

DELIVERY_S, RETRY_S = 30, 2
MAX_NAMES = 5  # of files in a message


@dataclass(frozen=True)
class PkiStep(Step):
    """Serves as the base of the steps that work on the master's PKI directory."""

    part = "certificates"
    expected_errors = (ValueError,)  # what cryptography raises for names, dates and addresses

    def explain(self, error: Exception, run: Run) -> str:
        if not isinstance(error, ValueError):
            return super().explain(error, run)
        return f"{run.config['pki']['directory']}: cannot issue what kubernetes_controller:pki declares: {error}. Fix that key."


@dataclass(frozen=True)
class IssueCertificates(PkiStep):
    """Issues the keys and certificates that are missing or due. ``k8s_pki.managed`` documents the fields."""

    title: str = "Issue the certificates"
    force: bool = False
    dropped: bool = False
    provisional: bool = False  # revert what only a pillar change has caused, if the run ends before ``KeepCertificates``
    existence: tuple[str, Mark | None] | None = None  # as ``cluster_existence`` returns it, if that is known

    def execute(self, run: Run) -> Result:
        pki, directory = run.config["pki"], run.config["pki"]["directory"]
        exists, state = self.existence or cluster_existence(run)
        reports = run.cluster.keys
        shared.refuse_strangers(pki)
        if material.begun(pki) or not exists:  # otherwise the whole directory is lost, which has its own error
            material.refuse_if_in_use(pki, reports)
        mismatches = fingerprints.errors(pki, fingerprints.read(directory), reports) if reports else []
        warnings = [*material.misplaced_keys(pki), *(f"{directory}/{error} See {fingerprints.RUNBOOK}." for error in mismatches)]
        action = material.differences if run.test else material.make
        files = action(pki, force=self.force, exists=exists, dropped=self.dropped, mark=state)
        if self.provisional and (undo := {path: change.undo for path, change in files.items() if change.undo}):
            run.undo.append(TakeBackCertificates("Revert the new certificates", undo))
        if run.test and files:
            run.planned_paths.update(files)
            run.planned_files = forecast.coming(pki, self.force)
            for minion in run.planned_files.keys() & run.cluster.controllers.keys():
                run.cluster.controllers[minion].update({"due": list(ORDER), "converged": False})
        rotations = "".join(f" {text}" for text in rotation.status(directory).values())
        if not files:
            return Result(f"{directory} is as declared.{rotations}", warnings=warnings)
        changes = {
            path: {"old": change.why, "new": "removed" if change.done == "removed" else "as declared"}
            for path, change in files.items()
        }
        names = sorted({os.path.basename(path) for path in files}, key=lambda name: (not name.endswith(".crt"), name))
        return Result(f"{_describe(files, directory, run.test)}.{rotations}", run.changed, changes, warnings, names=names)


def _describe(files: Mapping[str, material.FileChange], directory: str, test: bool) -> str:
    """Count the changed files. A dry run also names them, because a plan shows only this sentence."""
    clauses = []
    for action in get_args(material.Done):
        if names := [path.removeprefix(f"{directory}/") for path, change in files.items() if change.done == action]:
            noun, verb = ("file", "was") if len(names) == 1 else ("files", "were")
            predicate = f"would be {action} ({messages.some(names, MAX_NAMES)})" if test else f"{verb} {action}"
            clauses.append(f"{len(names)} {noun} {predicate}")
    return ", ".join(clauses)


def cluster_existence(run: Run) -> tuple[str, Mark]:
    """
    Return the evidence that a cluster already exists, and the cluster.json to hand out.

    Evidence is looked for only if the master has no CAs (see ``cluster.evidence``). The content of cluster.json is {} while it is
    not known.
    """
    config, controllers = run.config, run.config["controllers"]
    state, begun = cluster.read(config["pki"]["directory"]), material.begun(config["pki"])
    if state.get("state") == bootstrap.FOUNDED and begun:
        return "", bootstrap.expecting(state, controllers)
    homes = {API: config["conf_dir"], **({"etcd": config["etcd"]["conf_dir"]} if config["etcd"]["managed"] else {})}

    def has_link(component: str, link: str) -> dict[str, bool | None]:
        unsurveyed = [minion for minion in controllers if minion not in run.cluster.controllers]  # they may have no modules
        links = run.transport.call(unsurveyed, "file.is_link", f"{homes[component]}/{link}")
        for minion, status in run.cluster.controllers.items():
            links[minion] = component in (status["live"] if link == "live" else status["good"])
        return {minion: exists if isinstance(exists := links.get(minion), bool) else None for minion in controllers}

    good = [exists for component in homes for exists in has_link(component, "good").values()]
    evidence = "" if begun else cluster.evidence(has_link(API, "live"), f"{homes[API]}/live")
    return evidence, cluster.before_bootstrap(state, controllers, good, time.time())


@dataclass(frozen=True)
class TakeBackCertificates(PkiStep):
    """
    Reverts the certificates that a failed or stopped run has issued for a pillar change.

    No controller uses them yet, so reverting the pillar then needs no rollout.
    """

    files: Mapping[str, archive.Undo]

    def execute(self, run: Run) -> Result:
        archive.undo(run.config["pki"]["directory"], list(self.files.values()))
        pillar_cache.forget(run.transport.opts, {path.split("/")[-3] for path in self.files})  # hosts/MINION/KEY/FILE
        changes = {path: {"old": "as declared", "new": "as before"} for path in self.files}
        return Result(f"{len(changes)} files were reverted.", changes=changes)

    def explain(self, error: Exception, run: Run) -> str:
        return f"{super().explain(error, run)} The next rollout brings them in line with the pillar."


@dataclass(frozen=True)
class KeepCertificates(Step):
    """Makes provisional certificates final, so that a later failure does not revert them."""

    title: str = "Keep the new certificates"
    listed = False

    def execute(self, run: Run) -> Result:
        run.undo.clear()
        return Result()


@dataclass(frozen=True)
class AwaitCertificates(PkiStep):
    """
    Waits until each controller's pillar has the files of its host directory.

    Only fingerprints are sent. If the survey has already found the master's current files, no controller is asked again.
    """

    title: str = "Deliver the certificates"
    excluded: Sequence[str] = ()  # controllers that take no part in this run

    def execute(self, run: Run) -> Result:
        pki, statuses = run.config["pki"], run.cluster.controllers
        host_dirs = {minion: f"{pki['directory']}/hosts/{minion}/{pki['pillar']}" for minion in run.config["controllers"]}
        host_dirs = {minion: directory for minion, directory in host_dirs.items() if minion not in self.excluded}
        missing = _missing(host_dirs, statuses)
        for _ in waiting.attempts(0 if run.test else DELIVERY_S, RETRY_S) if missing else ():
            asked = [minion for minion in missing if minion not in run.cluster.unsynced]
            for minion, status in survey.ask(run, asked, remote.controller.survey(test=run.test)).results.items():
                if not status["errors"]:  # the members are as the first survey found them
                    statuses[minion] = cast(ControllerStatus, {**status, "member": statuses.get(minion, {}).get("member", {})})
            missing = _missing(host_dirs, statuses)
            if not missing or run.transport.silent >= {*missing}:
                break
        if not missing:
            return Result(f"Delivered to {', '.join(host_dirs)}.")
        if not run.test:
            raise FormulaError(self._undelivered(run, host_dirs, missing))
        # A test run cannot judge files that a real one would have made by now, nor controllers without the formula's code.
        current = [minion for minion, status in statuses.items() if run.declaration.formula.matches(status["code"])]
        certain = {
            minion: names
            for minion in missing.keys() & current
            if (names := [name for name in missing[minion] if f"{host_dirs[minion]}/{name}" not in run.planned_paths])
        }
        if certain:
            raise FormulaError(self._undelivered(run, host_dirs, certain))
        listed = "; ".join(f"{minion} ({messages.some(names, MAX_NAMES)})" for minion, names in missing.items())
        return Result(f"These files from the master are still missing: {listed}.", Outcome.PLANNED)

    @staticmethod
    def _undelivered(run: Run, host_dirs: Mapping[str, str], missing: Mapping[str, Sequence[str]]) -> str:
        pki, key = run.config["pki"], run.config["pki"]["pillar"]
        lines = [
            f"{name}: pillar {key} lacks {messages.some(missing[name], MAX_NAMES)} of {host_dirs[name]}." for name in missing
        ]
        advice = (
            "The new files did not reach these controllers, so nothing was rolled out. The ext_pillar of their master needs "
            f"`file_tree` with root_dir {pki.get('file_tree') or pki['directory']} (docs/salt.md), and no other source of {key} "
            "above it. If that is so, the master serves an outdated copy: set `pillar_cache: False`. Restart the salt-master "
            "after either change, and run this again."
        )
        return "\n".join([*sorted(lines), advice])


def _missing(host_dirs: Mapping[str, str], statuses: Mapping[str, ControllerStatus]) -> dict[str, list[str]]:
    """Return the files of each controller's host directory that its pillar lacks. Additional files in the pillar are ignored."""
    missing: dict[str, list[str]] = {}
    for minion, directory in host_dirs.items():
        held = statuses[minion]["files"] if minion in statuses else {}
        for name in sorted(os.listdir(directory)) if os.path.isdir(directory) else ():
            if os.path.isfile(path := os.path.join(directory, name)) and not name.startswith("."):
                with open(path, "rb") as file:
                    if held.get(name) != file_fingerprint(file.read()):
                        missing.setdefault(minion, []).append(name)
    return missing


@dataclass(frozen=True)
class WriteKubeconfig(Step):
    title: str = "Write the admin kubeconfig"
    keep_server: bool = False  # the declared endpoint may not serve yet
    part = "kubeconfig"

    def execute(self, run: Run) -> Result:
        admin, path = run.config["admin"], run.config["admin"]["kubeconfig"]
        credentials = admin["authority"], admin["certificate"], admin["key"]
        try:
            text = kubeconfig.from_references(admin["server"], run.config["cluster"]["name"], admin["user"], *credentials)
        except NotYetAvailable as exc:
            if run.test and admin["made"]:
                return Result(f"{path} would be written once this exists: {exc}", Outcome.PLANNED)
            raise
        if not (changes := kubeconfig.differences(path, text)):
            return Result(f"{path} is as declared.")
        if self.keep_server and (server := changes.get("server", {}).get("old")):
            text = kubeconfig.from_references(server, run.config["cluster"]["name"], admin["user"], *credentials)
            if not (changes := kubeconfig.differences(path, text)):
                return Result(f"{path} waits for the rollout of its new server.")
        if not run.test:
            kubeconfig.write(path, text, keep=run.config["pki"]["directory"])
        warnings = kubeconfig.unknown_server(path, admin["server"]).get("warnings", [])
        is_first = "file" in changes and run.request.workflow == "deploy" and not run.test
        summary = f"  To use the cluster: export KUBECONFIG={shlex.quote(path)}" if is_first else ""
        return Result(f"{path} {'would be' if run.test else 'was'} written.", run.changed, changes, warnings, summary=summary)
