"""
This module compares and applies the files of ``objects``, through this controller's API server. It deletes none of their objects.

A job reads the files and their records, and works on a pass over their objects for a limited time. At the end of a pass, it
judges the workloads. ``system.manifest_jobs`` orders one job after the other.
"""

import bisect
import contextlib
import functools
import hashlib
import pathlib
import time
from collections.abc import Collection, Mapping, Sequence

from k8s_core.machine.clients.apiserver import HEADS, Client
from k8s_core.machine.cluster import manifest_proof, manifest_records, manifest_tasks, namespaces
from k8s_core.machine.cluster.catalog import Catalog
from k8s_core.machine.cluster.manifest_files import File
from k8s_core.machine.cluster.manifest_pass import Pass
from k8s_core.machine.cluster.manifest_records import Stored
from k8s_core.model.checks import levels
from k8s_core.model.config.advice.notes import unaccepted
from k8s_core.model.config.schema import API
from k8s_core.model.config.sections import ManifestFile
from k8s_core.model.config.types import ControllerConfig, Instance
from k8s_core.model.objects import documents, outcome, pod_ranges, stream
from k8s_core.model.objects.documents import Manifest
from k8s_core.model.objects.outcome import Bookmark, FileReport, Order, Reply, Task
from k8s_core.model.objects.record import Entry
from k8s_core.model.util import clock, grouping, messages
from k8s_core.model.util.job import Job
from k8s_core.system import deployed, manifest_jobs, salt_minion
from k8s_core.system.waiting import Deadline

CONNECTIONS = 4
# How long one job works on objects. Between two jobs, the master shows progress and notices a request to stop. Each job reads all
# files again, so it works longer where that is slow. Otherwise the time would grow with the square of the objects.
MIN_JOB_S, MAX_JOB_S, WORK_PER_READING = 10, 30, 15


def converge(job: Job, api: Instance, config: ControllerConfig, task: Task, wait_s: float | None = 0) -> dict[str, FileReport]:
    """
    Do a task with all files in this process, and return the report of each. Raises FormulaError.

    A file that makes no progress is given up after ``wait_s``; with None, after its own timeout.
    """
    timeouts = manifest_jobs.timeouts(config["manifests"]) if wait_s is None else dict.fromkeys(config["manifests"], wait_s)
    series = manifest_jobs.Series(lambda order: work(job, api, config, order, {}))
    series.run(task, timeouts)
    return series.reports


def work(job: Job, api: Instance, config: ControllerConfig, order: Order, digests: Mapping[str, str]) -> Reply:
    """
    Do one job. Raises FormulaError if the API server does not respond.

    ``digests`` has the SHA-256 that each file had when the deploy began. No other content is applied.
    """
    began = time.monotonic()
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Client(api, tries=3)) for _ in range(CONNECTIONS)]
        catalog = None if order["task"] == "read" else Catalog(clients[0])
        stored = _records(catalog) if catalog else {}
        files = {name: File(name, entry, stored.setdefault(name, Stored(name))) for name, entry in config["manifests"].items()}
        manifests = _read(job, config, files, digests, catalog)
        reports = {name: file.report for name, file in files.items()}
        reply = Reply(reports=reports, bookmark=None, done=len(manifests), total=len(manifests), has_nodes=True)
        if not catalog:
            return reply
        sound = {name: file for name, file in files.items() if not (file.is_handed_over or file.report["fault"])}
        is_real = order["task"] == "apply"
        for file in sound.values():
            manifest_tasks.collect(catalog, file.record, functools.partial(file.save, clients[0]) if is_real else lambda: False)
        # A file that cannot be read may have what another one has dropped, or be the new name of a removed entry.
        are_all_read = not any(report["fault"] for report in reports.values())
        _update_records(sound, manifests, are_all_read)
        bookmark, names = order["bookmark"] or outcome.first_bookmark(), [*files]
        start = bisect.bisect_left(manifests, bookmark["position"], key=lambda own: documents.position(own, names))
        runs = manifest_tasks.runs(stored.values())
        deadline = Deadline(min(max(MIN_JOB_S, WORK_PER_READING * (time.monotonic() - began)), MAX_JOB_S))
        reply["done"] = Pass(clients, catalog, sound, manifests, runs, order, bookmark, deadline).run(start)
        if reply["done"] < len(manifests):
            bookmark["position"] = documents.position(manifests[reply["done"]], names)
            reply["bookmark"] = bookmark
        else:
            for file in sound.values():
                _judge(catalog, file, manifests, order["task"], bookmark)
            if are_all_read and not order["is_retry"]:
                _list_dropped(catalog, config, stored, manifests, reports)
        _save_records(clients[0], files, sound, bookmark, is_real)
        if any(report["unproven"] for report in reports.values()):
            reply["has_nodes"] = bool(clients[0].call("/api/v1/nodes?limit=1", accept=HEADS).get("items"))
    return reply


def _records(catalog: Catalog) -> dict[str, Stored]:
    """Return all records. An object may have been recorded before the scope of its kind was known."""
    stored = manifest_records.load(catalog.client)
    for record in (own.record for own in stored.values()):
        record.entries = {
            identity._replace(namespace="") if catalog.is_cluster_wide(identity.group, identity.kind) else identity: entry
            for identity, entry in record.entries.items()
        }
    return stored


def _read(
    job: Job, config: ControllerConfig, files: Mapping[str, File], digests: Mapping[str, str], catalog: Catalog | None
) -> list[Manifest]:
    """Return the objects of all sound files in order, and report the fault of each other file."""
    entries = {name: file.entry for name, file in files.items() if not file.is_handed_over}
    contents = {name: _content(job, entry, digests.get(name)) for name, entry in entries.items()}
    reserved = documents.reserved(config)
    manifests, faults = documents.read_all(entries, contents, reserved, catalog.is_cluster_wide if catalog else documents.unknown)
    for name in entries.keys() & digests.keys():
        content = contents[name]
        if isinstance(content, bytes) and len(content) <= stream.MAX_BYTES and _digest(content) != digests[name]:
            faults[name] = f"{files[name].subject} has changed since this deploy began. Deploy again."
    networks = [own for own in manifests if own.installs_network]
    if config["flannel"]["managed"] and "pod-network" not in (ignore := config["rollout"]["ignore"]):
        for own in (own for own in networks if own.identity not in files[own.entry].record.entries):
            faults[own.entry] = (
                f"{files[own.entry].subject}, {own.place}: {own.label} would install a pod network beside flannel:managed. "
                f"Keep one of them. {messages.override({'ignore': [*ignore, 'pod-network']})}"
            )
    client = catalog.client if catalog else None
    admission = namespaces.admission(job, config["components"][API], client, [*reserved, *manifests])
    changed = [own for own in manifests if files[own.entry].record.entries.get(own.identity, Entry()).digest != own.digest]
    for name, fault in levels.faults(changed, admission).items():
        faults.setdefault(name, f"{files[name].subject}, {fault}")
    for name, note in pod_ranges.notes(manifests, entries, config["cluster"]["pod_cidr"]).items():
        files[name].report["notes"] += unaccepted(config, [note])
    for name, file in files.items():
        has_network = name not in faults and any(own.entry == name for own in networks)
        file.report["is_network"] = has_network if name in entries else file.record.is_network
        file.report["fault"] = faults.get(name, "")
    for name in {own.entry for own in changed if not own.is_implied} if catalog else ():
        files[name].report["is_due"] = name not in faults
    return [own for own in manifests if own.entry not in faults]


def _content(job: Job, entry: ManifestFile, digest: str | None) -> object:
    """Return a file as it is, because its ``{{ }}`` are not for Salt; None if it does not exist."""
    if "pillar" in entry:
        return deployed.referenced(job, entry["pillar"])
    saltenv = salt_minion.saltenv(job)
    # The file server may have a newer file than the one that an earlier step of this deploy has fetched.
    path = digest and job.functions["cp.is_cached"](entry["source"], saltenv=saltenv)
    if path and _digest(content := manifest_jobs.read(pathlib.Path(path))) == digest:
        return content
    path = job.functions["cp.cache_file"](entry["source"], saltenv=saltenv)
    return manifest_jobs.read(pathlib.Path(path)) if path else None


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def _update_records(files: Mapping[str, File], manifests: Sequence[Manifest], are_all_read: bool) -> None:
    """Note in each record what its file has now."""
    declared = grouping.by_key((own.entry, own.identity) for own in manifests)
    anywhere = {own.identity for own in manifests}
    for name, file in files.items():
        identities = set(declared.get(name, ()))
        file.record.mode, file.record.is_network = file.entry.get("apply", "always"), file.report["is_network"]
        for identity, entry in file.record.entries.items():
            if identity in identities:
                entry.dropped = False
            elif not entry.is_history:  # another file may change it, so its digest no longer tells what the cluster has
                entry.dropped = identity not in anywhere and (are_all_read or entry.dropped)
                entry.due, entry.unproven = True, False


def _save_records(client: Client, files: Mapping[str, File], sound: Collection[str], bookmark: Bookmark, is_real: bool) -> None:
    """Store what a job has added to the records. In a preview, only report that there is something to store."""
    for name, file in files.items():
        # A file that has become ``once`` is noted, too. Otherwise its objects would be listed when its entry is removed.
        if has_become_once := file.is_handed_over and file.record.mode == "always":
            file.record.mode = "once"
        if name in sound or has_become_once:
            file.report["is_due"] |= file.stored.is_outdated
            if is_real and not file.save(client):
                bookmark["unfinished_files"].append(name)


def _judge(catalog: Catalog, file: File, manifests: Sequence[Manifest], task: Task, bookmark: Bookmark) -> None:
    """Report the workloads and webhooks of a file that do not work yet, and note whether the file is done."""
    record, report = file.record, file.report
    if task != "apply":
        report["was_unproven"] = record.is_unproven
        report["is_due"] |= record.is_unproven or not record.finished
        return
    networks = {own.identity for own in manifests if own.entry == file.name and own.installs_network}
    for identity, short in manifest_proof.Judge(catalog).prove(record, file.is_secret).items():
        outcome.add_failure(
            report, "refused" if short.is_final else "unproven", f"{file.subject}: {identity.label} {short.text}."
        )
        report["missing"] += short.missing
        report["lacks_network"] |= identity in networks
    record.is_unproven = bool(record.unproven) or file.name in bookmark["unfinished_files"]
    if not record.is_unproven:
        record.finished = record.finished or clock.timestamp(time.time())


def _list_dropped(
    catalog: Catalog,
    config: ControllerConfig,
    stored: Mapping[str, Stored],
    manifests: Sequence[Manifest],
    reports: dict[str, FileReport],
) -> None:
    """Add a note for each file of which objects are left, also if the pillar no longer has the file."""
    declared = [*documents.scoped(documents.reserved(config), catalog.is_cluster_wide), *manifests]
    records = {name: own.record for name, own in stored.items()}
    for name, note in manifest_proof.leftovers(catalog, records, config["manifests"], (own.identity for own in declared)).items():
        reports.setdefault(name, outcome.blank())["notes"].append(note)
