"""This module has the steps of an adoption."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from k8s_core.master.adoption import predecessors
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.pki import archive, handout
from k8s_core.master.pki.adopted import ARCHIVE, MARK, is_archived, was_adopted
from k8s_core.master.state import cluster
from k8s_core.model.etcd import bootstrap
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Result
from k8s_core.model.util import messages
from k8s_core.system import files, pillar_cache

MAX_NAMES = 12  # of files in a message


def is_finished(run: Run) -> bool:
    """Tell whether the cluster was adopted, and the adoption can no longer be abandoned."""
    pki = run.config["pki"]
    return is_archived(pki) or (was_adopted(pki) and not operations.find(run, OperationKind.ADOPTION))


def store(directory: str, texts: Mapping[str, str]) -> None:
    """Write files below the master's PKI directory, readable only by the master's user."""
    os.makedirs(directory, mode=0o700, exist_ok=True)
    with archive.locked(directory):
        for path, text in texts.items():
            files.create(path, text)


@dataclass(frozen=True)
class ImportKeys(Step):
    """
    Stores the cluster's keys on the master, and writes cluster.json.

    While cluster.json exists, no controller bootstraps a new cluster in place of this one.
    """

    texts: Mapping[str, str] = field(repr=False)
    part = "certificates"

    def execute(self, run: Run) -> Result:
        pki = run.config["pki"]
        store(pki["directory"], self.texts)
        has_live = any(status["live"] for status in run.cluster.controllers.values())
        if not has_live:  # an earlier adoption may have left other members
            cluster.write(pki, {**bootstrap.moment(), "state": bootstrap.FOUNDED, "nodes": dict(run.config["controllers"])})
        names = [os.path.relpath(path, pki["directory"]) for path in self.texts]
        message = f"Imported {messages.some(names, MAX_NAMES)}." if names else "The master has them."
        return Result(message, changes=dict.fromkeys(self.texts, "imported"))


@dataclass(frozen=True)
class MarkAdoption(Step):
    """Writes the file ``MARK``, which records that the cluster was adopted."""

    title: str = "Record the adoption on the master"
    part = "adoption"

    def execute(self, run: Run) -> Result:
        directory = run.config["pki"]["directory"]
        if os.path.exists(path := f"{directory}/{MARK}"):
            return Result("It is recorded.")
        store(directory, {path: "This file tells the formula that the cluster was adopted from another installer.\n"})
        return Result(f"Recorded in {path}.", changes={path: "written"})


@dataclass(frozen=True)
class RecordPredecessors(Step):
    """Lets each controller record the former installer's static pods and units, so that they can be started again."""

    controllers: Sequence[str]
    part = "adoption"

    def execute(self, run: Run) -> Result:
        run.transport.ask(self.controllers, remote.adoption.record()).required()
        return Result(f"Recorded on {', '.join(self.controllers)}.")


@dataclass(frozen=True)
class AwaitFinish(Step):
    """
    Pauses the adoption until the operator finishes or abandons it.

    The operation stays open. From now on, it blocks only changes after which the adoption could no longer be abandoned.
    """

    part = "adoption"

    def execute(self, run: Run) -> Result:
        finish = command(run.request, "adopt", finish=True)
        abandon = operations.abandon_command(run.request, OperationKind.ADOPTION)
        if run.operation:
            run.operation = replace(run.operation, paused=True, command=finish)
            operations.save(run, run.operation)
        message = f"All controllers are adopted. Check your workloads, then finish.\n  Next: {finish}\n  Or abandon it: {abandon}"
        return Result(message, summary=message)


@dataclass(frozen=True)
class WithdrawShares(Step):
    """
    Removes the controllers' keys from their host directories, and so from their pillar.

    Otherwise a highstate could start the formula's components while those of the former installer are down, as during a boot.
    """

    part = "certificates"

    def execute(self, run: Run) -> Result:
        pki = run.config["pki"]
        paths = [row["target"] for row in pki["deliveries"] if row["minion"]]
        paths += [row[part] for row in pki["certificates"] if row["minion"] for part in ("path", "key")]
        paths += [f"{pki['directory']}/{name}" for name in (bootstrap.FILE, MARK)]
        removed = [path for path in paths if os.path.exists(path)]
        for path in removed:
            os.unlink(path)
        handout.withdraw(pki)
        pillar_cache.forget(run.transport.opts, run.config["controllers"])
        return Result(f"{len(removed)} files were removed.", changes=dict.fromkeys(removed, "removed"))


@dataclass(frozen=True)
class RemovePredecessors(Step):
    """
    Archives the former installer's manifests and units on the master, and deletes them and the CA keys on the controllers.

    ``sources`` has the texts of the manifests and units, by controller and path.
    """

    sources: Mapping[str, Mapping[str, str]] = field(repr=False)
    part, changes_machines = "adoption", True

    def execute(self, run: Run) -> Result:
        pki = run.config["pki"]
        directory = f"{pki['directory']}/{ARCHIVE}"
        texts = {
            f"{directory}/{minion}/{path.strip('/').replace('/', '_')}": text
            for minion, sources in self.sources.items()
            for path, text in sources.items()
        }
        store(pki["directory"], texts)
        run.flush()
        deleted = run.transport.ask(self.sources, remote.adoption.finish(predecessors.authority_keys(pki))).required()
        lines = messages.grouped({minion: [f"deleted {', '.join(paths)}."] if paths else [] for minion, paths in deleted.items()})
        return Result(" ".join([f"The manifests and units are in {directory}.", *lines]), changes={directory: "made"})


@dataclass(frozen=True)
class EndAdoption(Step):
    """Deletes the generations that had a CA key, and ends the operation."""

    controllers: Sequence[str]
    remains: str  # what stays on the controllers
    part = "adoption"

    def execute(self, run: Run) -> Result:
        run.transport.ask(self.controllers, remote.adoption.purge()).required()
        if run.operation:
            operations.end(run, run.operation)
        message = "The adoption is finished. docs/adopt.md says who upgrades kubelets, kube-proxy and CoreDNS from now on."
        return Result(message, changes={"adoption": "finished"}, summary=f"{self.remains}\n{message}".lstrip())
