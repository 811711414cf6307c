"""Steps of a backup and of a restore."""

from collections.abc import Mapping
from dataclasses import dataclass

from k8s_core.errors import FormulaError
from k8s_core.master.backup import restoring, sets
from k8s_core.master.step import Run, Step
from k8s_core.model.result import Outcome, Result

UNTOUCHED = "Nothing was stopped, and no data were changed."


@dataclass(frozen=True)
class WriteBackup(Step):
    title: str = "There is a new backup"
    part = "backup"

    def execute(self, run: Run) -> Result:
        if run.test:
            message = f"A set would be written to {run.config['backups']['sets']}."
            return Result(message, Outcome.PLANNED, warnings=sets.sources(run.config, run.cluster)[1], summary=message)
        backup = sets.make(run)
        message = f"{backup.path} has {backup.mib} MiB, with a snapshot by {backup.node}."
        return Result(message, changes={backup.path: "made"}, warnings=backup.warnings, summary=message)

    def explain(self, error: Exception, run: Run) -> str:
        return f"There is no new backup: {error}"


@dataclass(frozen=True)
class UnpackCertificates(Step):
    """A new master gets the certificates of a set."""

    file: str  # "" if something else is restored, for which the master has to have certificates
    part = "restore"

    def execute(self, run: Run) -> Result:
        pki, count = run.config["pki"], 0
        if not run.test:
            try:
                sets.verify(self.file, pki)
                count = sets.certificates(self.file, pki)
                sets.refuse_newer(self.file, pki)
            except ValueError as exc:
                raise FormulaError(str(exc)) from exc
        if not count:
            return Result("The master has certificates.")
        return Result(
            f"The master had no certificates, and has those of {self.file}.", changes={pki["directory"]: f"{count} files"}
        )

    def explain(self, error: Exception, run: Run) -> str:
        return f"{error}\n{UNTOUCHED}"


@dataclass(frozen=True)
class TrySnapshot(Step):
    """All controllers get the snapshot, and one tries it beside what serves."""

    source: Mapping[str, str]
    part = "restore"

    def execute(self, run: Run) -> Result:
        if run.test:
            return Result("The snapshot would be tried on one controller.", Outcome.PLANNED)
        question = restoring.propose(run, dict(self.source))["said"]
        return Result(question, summary=question, pending="has not begun: no data were changed yet")

    def explain(self, error: Exception, run: Run) -> str:
        return f"{error}\n{UNTOUCHED}"


@dataclass(frozen=True)
class RestoreSnapshot(Step):
    """The present data are moved aside. Executed again, it goes on where it was interrupted."""

    source: Mapping[str, str]
    token: str  # the name that ``TrySnapshot`` gave
    part = "restore"
    changes_nodes = True

    def execute(self, run: Run) -> Result:
        if run.test:
            return Result("All members would get the data of the snapshot.", Outcome.PLANNED)
        before = restoring.plan(run.config["backups"]["sets"])
        plan = restoring.carry_out(run, dict(self.source), self.token)
        return Result(plan["said"], changes={} if plan == before else {"etcd": plan["taken"]}, summary=plan["said"])

    def explain(self, error: Exception, run: Run) -> str:
        return f"{error}\nCompleted steps are kept: run the same command to continue."
