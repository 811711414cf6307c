"""Defines the step that extracts objects from a backup. It does not change the cluster, and works while the API is down."""

import itertools
import os
import shlex
import time
from dataclasses import dataclass

from k8s_core.errors import FormulaError
from k8s_core.master.backup import catalog, drill, extraction
from k8s_core.master.engine.step import Run, Step
from k8s_core.model.backups.manifests import Omission
from k8s_core.model.backups.results import Extracted
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import clock
from k8s_core.system import files

BIND_COMPLETED = "pv.kubernetes.io/bind-completed"
ANNOTATION_BYTES = 256 << 10  # a client-side apply keeps a copy of each object in an annotation
REBIND = "Run the whole command below. Without its `kubectl annotate`, a second apply unbinds the retained volumes."


@dataclass(frozen=True)
class ExtractObjects(Step):
    """Writes the selected objects of a backup to a file for ``kubectl apply``."""

    part = "extraction"

    def execute(self, run: Run) -> Result:
        source, selection = run.request.source["file"], run.request.selection  # the source is a file or a name
        path, controller = _output(run), drill.choose_controller(run)
        if run.test:
            file = catalog.find(run, source)["path"] if catalog.is_name(source) else source
            if file == source and not os.path.isfile(file):
                raise FormulaError(f"There is no file {file}. Next: `salt-run k8s_rollout.backups`")
            message = f"{controller} would read {file}, and the objects with {selection} would be written to {path}."
            return Result(message, Outcome.PLANNED, summary=message)
        contents = catalog.open_backup(run, source)
        fetched, report = extraction.fetch(run, controller, contents, selection)
        origin, remarks = f"{contents.label} ({contents.taken})", _remarks(report)
        unreadable = [f"These cannot be read in the backup: {report['unreadable']}."] if report["unreadable"] else []
        if not report["count"]:
            advice = "Check the names, or try an older backup. Next: `salt-run k8s_rollout.backups`"
            heading = f"{origin} has no objects to extract with {selection}. Nothing was written."
            details = [*unreadable, *remarks] or [advice]
            raise FormulaError("\n".join([heading, *details]))
        written = extraction.write(run, fetched, path)
        count = written.kinds.total()
        noun = "object" if count == 1 else "objects"
        lines = [f"{path} has {count} {noun} from {origin}.", f"Extracted: {extraction.counted(written.kinds)}.", *remarks]
        if "Secret" in written.kinds:
            lines.append("The file has unencrypted Secrets, so delete it afterwards.")
        lines.append("Applying it also resets those of its objects that still exist.")
        if report.get("reclaimed"):
            lines.append(REBIND)
        lines.append(f"  Next: {_command(run, path, written.largest, report)}")
        fields = {"extraction": {"path": path, "objects": dict(written.kinds), "omitted": report["omitted"]}}
        if unreadable:
            return Result("\n".join([f"The file is INCOMPLETE. {unreadable[0]}", *lines]), Outcome.FAILED, fields=fields)
        return Result(f"{path} was written.", changes={path: "written"}, summary="\n".join(lines), fields=fields)


def _command(run: Run, path: str, largest: int, report: Extracted) -> str:
    """Return the command that applies the file. ``largest`` is the size of its largest object."""
    # With several clusters, the operator's current context may be that of another one.
    kubeconfig = run.config["admin"]["kubeconfig"] if run.request.cluster else ""
    kubectl = ["kubectl", f"--kubeconfig={kubeconfig}"] if kubeconfig else ["kubectl"]
    # A server-side apply must force conflicts, because other managers own fields of the objects that still exist. For example,
    # the controller manager owns the claimRef of a retained volume.
    options = ["--server-side", "--force-conflicts"] if largest > ANNOTATION_BYTES - 4096 else []
    apply = shlex.join([*kubectl, "apply", *options, "-f", path])
    command = apply
    if definitions := report.get("definitions"):
        wait = shlex.join([*kubectl, "wait", "--for=condition=Established", *(f"crd/{name}" for name in definitions)])
        command += f" || ({wait} && {apply})"
    # A second apply unbinds a volume that is bound by then, and its claim becomes Lost. Removing this annotation rebinds it.
    claims = sorted(claim.split("/") for claim in report.get("reclaimed", ()))
    for namespace, group in itertools.groupby(claims, key=lambda claim: claim[0]):
        names = [name for _, name in group]
        command += f" && {shlex.join([*kubectl, '-n', namespace, 'annotate', 'pvc', *names, f'{BIND_COMPLETED}-'])}"
    return command


def _output(run: Run) -> str:
    """Return the output path. Raises FormulaError if it cannot be written, so that the command fails before the work begins."""
    if not (path := run.request.path):
        return os.path.join(run.config["backups"]["sets"], f"extract-{clock.compact(time.time())}.yaml")
    directory = os.path.dirname(path)
    if not os.path.isdir(directory) or not os.access(directory, os.W_OK | os.X_OK, effective_ids=True):
        raise FormulaError(f"output: {directory} is not a directory to which {files.account()}, the master's user, can write.")
    extraction.require_new(path)
    return path


def _remarks(report: Extracted) -> list[str]:
    titles = {Omission.RECREATED.value: "Kubernetes recreates them"}  # records keep the released value
    omitted = [f"  {titles.get(reason, reason)}: {extraction.counted(counts)}" for reason, counts in report["omitted"].items()]
    heading = ["Left out, unless you name them with kind=:"] if omitted else []
    return [*heading, *omitted, *report["notes"]]
