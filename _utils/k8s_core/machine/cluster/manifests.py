"""
This module compares and applies the files of ``objects``, through this controller's API server. It deletes nothing.

Each file has a record in the cluster, with the digest of each object as it was last applied. The record tells what ``once`` has
done and which Jobs have run. It also reveals a field that the file has dropped, which no look at the object would.
"""

import hashlib
import pathlib
import re
import shlex
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from k8s_core.machine.clients.apiserver import NO_ANSWER, TOO_MANY, ApiError, Client, Object
from k8s_core.machine.cluster import namespaces, objects
from k8s_core.model.checks import levels
from k8s_core.model.config import masking
from k8s_core.model.config.grammar.object_values import TIMEOUT_S
from k8s_core.model.config.schema import API
from k8s_core.model.config.sections import ManifestFile
from k8s_core.model.config.types import ControllerConfig, Instance
from k8s_core.model.objects import documents, outcome
from k8s_core.model.objects.documents import Manifest, Stage
from k8s_core.model.objects.outcome import DaemonProgress, FileReport, Task
from k8s_core.model.util import clock, messages
from k8s_core.model.util.job import Job
from k8s_core.system import deployed, salt_minion, waiting

RECORDS = "/api/v1/namespaces/kube-system/configmaps"
ESTABLISHED_S, RETRY_S = 30, 2
PASSING = (404, 409, TOO_MANY, 502, 503, 504)  # 404: a kind or a namespace that an operator's pod may yet create
WEBHOOK_DOWN = re.compile(r"failed calling webhook|conversion webhook for")
REGISTERED = "kube-aggregator.kubernetes.io/automanaged"
NO_KIND, MAX_REASON = "the cluster has no kind", 400


@dataclass
class _File:
    """Tracks one file during a job."""

    entry: ManifestFile
    stored: dict[str, str]  # the record's data, as the cluster has them
    report: FileReport = field(default_factory=outcome.blank)
    digests: dict[str, str] = field(default_factory=dict)  # of the applied objects, by their identities

    @property
    def is_once(self) -> bool:
        return self.entry.get("apply") == "once"

    @property
    def recorded(self) -> dict[str, str]:
        return {key: digest for digest, _, key in (line.partition(" ") for line in self.stored.get("objects", "").splitlines())}

    def hides(self, manifest: Manifest) -> bool:
        """Tell whether no value of an object may be shown."""
        return manifest.is_secret or "pillar" in self.entry


def converge(
    job: Job,
    api: Instance,
    config: ControllerConfig,
    task: Task,
    wait_s: float | None = 0,
    digests: Mapping[str, str] | None = None,
) -> dict[str, FileReport]:
    """
    Do a task with all files, and return the report of each. Raises FormulaError if the API server does not respond.

    Objects that may be accepted later are tried again for ``wait_s``; with None, for the timeouts of their files.
    ``digests`` has the SHA-256 that each file had when the deploy began. No other content is applied.
    """
    with Client(api, tries=3) as client:
        files = {
            name: _File(entry, {} if task == "read" else _record(client, name)) for name, entry in config["manifests"].items()
        }
        # The file of a finished ``once`` is not even read, so it may be gone, or have moved on with Argo CD's repository.
        entries = {name: file.entry for name, file in files.items() if not (file.is_once and file.stored.get("finished"))}
        expected = digests or {}
        contents = {name: _content(job, entry, expected.get(name)) for name, entry in entries.items()}
        manifests, faults = documents.read_all(entries, contents, documents.reserved(config))
        for name in entries.keys() & expected.keys():
            if isinstance(content := contents[name], bytes) and _digest(content) != expected[name]:
                faults[name] = f"{documents.subject(name, entries[name])} has changed since this deploy began. Deploy again."
        if config["flannel"]["managed"] and "pod-network" not in (ignore := config["rollout"]["ignore"]):
            for own in (own for own in manifests if own.installs_network and own.identity not in files[own.entry].recorded):
                faults[own.entry] = (
                    f"{documents.subject(own.entry, entries[own.entry])}, {own.place}: {own.label} would install a pod network "
                    f"beside flannel:managed. Keep one of them. {messages.override({'ignore': [*ignore, 'pod-network']})}"
                )
        declared = [*documents.reserved(config), *manifests]
        admission = namespaces.admission(job, config["components"][API], None if task == "read" else client, declared)
        recorded = {name: file.recorded for name, file in files.items()}
        changed = [own for own in manifests if recorded[own.entry].get(own.identity) != own.digest]
        for name, fault in levels.faults(changed, admission).items():
            faults.setdefault(name, f"{documents.subject(name, entries[name])}, {fault}")
        manifests = [own for own in manifests if own.entry not in faults]
        for name, file in files.items():
            has_network = any(own.installs_network for own in manifests if own.entry == name)
            file.report["is_network"] = has_network if name in entries else file.stored.get("network") == "true"
            file.report["fault"] = faults.get(name, "")
        if task != "read":
            sound = {name: files[name] for name in entries if name not in faults}
            _Attempt(client, sound, task == "compare").run(manifests, wait_s)
    return {name: file.report for name, file in files.items()}


def progress(api: Instance, names: Sequence[str]) -> dict[str, DaemonProgress]:
    """Return how far DaemonSets are updated, by NAMESPACE/NAME. One that is gone is left out."""
    with Client(api, tries=3) as client:
        found = {name: client.find("/apis/apps/v1/namespaces/{}/daemonsets/{}".format(*name.split("/"))) for name in names}
    return {name: outcome.progress(daemon_set) for name, daemon_set in found.items() if daemon_set}


def _content(job: Job, entry: ManifestFile, digest: str | None) -> object:
    """Return a file as it is, because its ``{{ }}`` are not for Salt; None if it does not exist."""
    if "pillar" in entry:
        return deployed.referenced(job, entry["pillar"])
    saltenv = salt_minion.saltenv(job)
    # The file server may have a newer file than the one that an earlier step of this deploy has fetched.
    path = digest and job.functions["cp.is_cached"](entry["source"], saltenv=saltenv)
    if path and _digest(content := pathlib.Path(path).read_bytes()) == digest:
        return content
    path = job.functions["cp.cache_file"](entry["source"], saltenv=saltenv)
    return pathlib.Path(path).read_bytes() if path else None


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def _record(client: Client, name: str) -> dict[str, str]:
    return dict((client.find(f"{RECORDS}/{outcome.record_name(name)}") or {}).get("data") or {})


@dataclass
class _Attempt:
    """Takes the objects of all sound files to the API server."""

    client: Client
    files: dict[str, _File]
    is_preview: bool
    _kinds: dict[str, dict[str, Object]] = field(default_factory=dict)  # by apiVersion
    _new_groups: set[str] = field(default_factory=set)  # whose CRDs have just changed, and may not be in force yet

    def run(self, manifests: Sequence[Manifest], wait_s: float | None) -> None:
        for name, file in self.files.items():
            recorded = file.recorded
            file.digests = {
                own.identity: recorded[own.identity] for own in manifests if own.entry == name and own.identity in recorded
            }
        timeout_s = max((file.entry.get("timeout_s", TIMEOUT_S) for file in self.files.values()), default=0)
        for _ in waiting.attempts(timeout_s if wait_s is None else wait_s, RETRY_S):
            # An object may depend on a later one, so the rest is tried again at once for as long as that helps.
            while len(left := self._pass(manifests)) < len(manifests) and left and not self.is_preview:
                manifests = left
            manifests, self._new_groups = left, set()
            for name, file in self.files.items():
                self._save(name, file, all(own.entry != name for own in left))
            if self.is_preview or not any(file.report["waiting"] for file in self.files.values()):
                break

    def _pass(self, manifests: Sequence[Manifest]) -> list[Manifest]:
        """Try each object once, and return those that are not done."""
        left, self._kinds = list[Manifest](), {}
        for file in self.files.values():
            file.report["refused"], file.report["waiting"] = [], []
        held = set[str]()
        for stage in Stage:
            if stage >= Stage.WORKLOADS and not self.is_preview:
                held |= self._hold([own for own in manifests if own.stage >= stage and own.entry not in held], left)
            left += [own for own in manifests if own.stage is stage and (own.entry in held or not self._attempt(own))]
            if stage is Stage.DEFINITIONS and not self.is_preview:
                left += self._unestablished([own for own in manifests if own.stage is stage and own not in left])
        return left

    def _hold(self, upcoming: Sequence[Manifest], left: Sequence[Manifest]) -> set[str]:
        """
        Return the files whose ``upcoming`` objects must wait for one that was refused, and report that.

        New pods with the former settings or CRDs could take an add-on down, and a webhook without its pods the whole cluster.
        """
        groups = {own.defined_group for own in left if self.files[own.entry].report["refused"]} - {""}
        names = {own.entry for own in upcoming if self.files[own.entry].report["refused"] or own.group in groups}
        for name in names:
            self.files[name].report["refused"].append(f"The rest of objects:{name} is held back until that is solved.")
        return names

    def _attempt(self, manifest: Manifest) -> bool:
        """Bring one object up to date, or report why not. Return whether it is done."""
        file = self.files[manifest.entry]
        try:
            self._converge(manifest, file)
        except ApiError as exc:
            if exc.status == NO_ANSWER:
                raise
            self._fail(manifest, _reason(manifest, exc, file.hides(manifest)), self._may_pass(manifest, exc))
            return False
        if not self.is_preview:
            file.digests[manifest.identity] = manifest.digest
        return True

    def _converge(self, manifest: Manifest, file: _File) -> None:
        is_recorded = file.digests.get(manifest.identity) == manifest.digest
        is_same = is_recorded and not manifest.is_secret  # whose digest says nothing
        if is_same and (file.is_once or manifest.runs_once):
            return
        present = None
        try:
            path, document = self._locate(manifest)
            present = self.client.find(path)
            # A Namespace that the entry only names is never changed.
            if present and (not manifest.place or is_same and objects.covers(present, document)):
                return
            result = objects.patch(self.client, path, document, self.is_preview)
        except ApiError as exc:
            # Before the earlier objects exist, a dry run can judge little but the content of this one.
            is_early = exc.status == 403 or self._may_pass(manifest, exc)
            if not (self.is_preview and is_early) or exc.status == NO_ANSWER:
                raise
            result = {}
        self._note(manifest, file, present, result)
        if manifest.stage is Stage.DEFINITIONS and (not is_recorded or not present):
            self._new_groups.add(manifest.defined_group)
        file.report["is_due"] |= self.is_preview and not is_recorded

    def _note(self, manifest: Manifest, file: _File, present: Object | None, result: Object) -> None:
        """Report how an object was changed. ``result`` is empty if a dry run cannot tell."""
        report = file.report
        if not present:
            report["created"].append(manifest.label)
        elif not result:
            report["changed"][manifest.label] = ["(how is not known yet)"]
        elif lines := outcome.differences(present, result, file.hides(manifest)):
            report["changed"][manifest.label] = lines if len(report["changed"]) < outcome.MAX_OBJECTS else []
        else:
            return
        report["is_due"] = True
        if present and manifest.kind == "DaemonSet" and manifest.installs_network:
            report["rolling"][f"{manifest.namespace}/{manifest.name}"] = outcome.progress(present)["unavailable"]
        if manifest.is_secret and "source" in file.entry and (manifest.body.get("data") or manifest.body.get("stringData")):
            report["warnings"] = [
                f"{documents.subject(manifest.entry, file.entry)} has a Secret, and every minion can read what Salt's file "
                "server has. Move the Secrets into the pillar: see docs/add-ons.md."
            ]

    def _locate(self, manifest: Manifest) -> tuple[str, Object]:
        """Return an object's path, and its document with a namespace only if its kind has one. Raises ApiError."""
        version = manifest.body["apiVersion"]
        if version not in self._kinds:
            self._kinds[version] = objects.kinds(self.client, version)
        if not (kind := self._kinds[version].get(manifest.kind)):
            hint = messages.hint(manifest.kind, self._kinds[version])
            status = 400 if self._is_built_in(manifest.group) else 404
            raise ApiError(version, status, f"{NO_KIND} {manifest.kind} in {version}{hint}")
        metadata = {key: value for key, value in manifest.body["metadata"].items() if key != "namespace"}
        document = manifest.body | {"metadata": metadata | ({"namespace": manifest.namespace} if kind["namespaced"] else {})}
        return objects.path_of(document, kind), objects.declared(document)

    def _is_built_in(self, group: str) -> bool:
        """Tell whether an API group is Kubernetes' own, to which no CRD will add a kind."""
        service = self.client.find(f"/apis/apiregistration.k8s.io/v1/apiservices/v1.{group}") or {"metadata": {}}
        return "." not in group or service["metadata"].get("labels", {}).get(REGISTERED) == "onstart"

    def _may_pass(self, manifest: Manifest, error: ApiError) -> bool:
        """Tell whether an error may end by itself."""
        return error.status in PASSING or bool(WEBHOOK_DOWN.search(error.reason)) or manifest.group in self._new_groups

    def _unestablished(self, definitions: Sequence[Manifest]) -> list[Manifest]:
        """Wait until the API serves the new CRDs, without which an operator's pod would exit, and return the others."""
        errors = {own.identity: "" for own in definitions if own.defined_group in self._new_groups}
        for _ in waiting.attempts(ESTABLISHED_S, 0.5):
            for own in (own for own in definitions if own.identity in errors):
                status = (self.client.find(self._locate(own)[0]) or {}).get("status", {})
                unmet = [condition for condition in status.get("conditions") or () if condition["status"] == "False"]
                errors[own.identity] = " ".join(condition.get("message", "") for condition in unmet[:1])
                if any((item["type"], item["status"]) == ("Established", "True") for item in status.get("conditions") or ()):
                    del errors[own.identity]
            if not errors:
                break
        self._kinds = {}
        failed = [own for own in definitions if own.identity in errors]
        for own in failed:
            self.files[own.entry].digests.pop(own.identity, None)
            self._fail(own, f"it is not established: {errors[own.identity] or 'no reason is given'}", False)
        return failed

    def _fail(self, manifest: Manifest, reason: str, may_pass: bool) -> None:
        file = self.files[manifest.entry]
        place = ", ".join(filter(None, [documents.subject(manifest.entry, file.entry), manifest.place]))
        lines = file.report["waiting"] if may_pass else file.report["refused"]
        lines.append(f"{place}: {manifest.label}: {reason}")
        file.report["is_due"] = True

    def _save(self, name: str, file: _File, is_finished: bool) -> None:
        """Write a file's record if it has changed."""
        finished = file.stored.get("finished") or (clock.timestamp(time.time()) if is_finished else "")
        data = {"finished": finished, "objects": "".join(f"{digest} {key}\n" for key, digest in sorted(file.digests.items()))}
        data |= {"network": "true"} if file.report["is_network"] else {}
        file.report["is_due"] |= data != file.stored
        if data == file.stored or self.is_preview:
            return
        metadata = {"name": outcome.record_name(name), "namespace": "kube-system"}
        record = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
        try:
            objects.patch(self.client, f"{RECORDS}/{metadata['name']}", record)
        except ApiError as exc:  # the file's own webhook may intercept ConfigMaps
            if exc.status == NO_ANSWER:
                raise
            own = Manifest(name, "its record", record)
            self._fail(own, _reason(own, exc, is_secret=False), self._may_pass(own, exc))
        else:
            file.stored = data


def _reason(manifest: Manifest, error: ApiError, is_secret: bool) -> str:
    """Return why the API server has not accepted an object. Its message may quote the object."""
    if manifest.runs_once and "field is immutable" in error.reason:
        delete = shlex.join(["kubectl", "-n", manifest.namespace, "delete", manifest.kind.lower(), manifest.name])
        return f"it exists with other content, which cannot be changed. To run the new one, delete it first: `{delete}`"
    if is_secret and not (error.status == 404 or error.reason.startswith(NO_KIND) or WEBHOOK_DOWN.search(error.reason)):
        return f"refused with status {error.status}. The reason may quote a secret; `kubectl apply --dry-run=server` shows it."
    reason = " ".join(masking.redact(error.reason, ()).split())
    return reason if len(reason) <= MAX_REASON else f"{reason[: MAX_REASON // 2]}…{reason[-MAX_REASON // 2 :]}"
