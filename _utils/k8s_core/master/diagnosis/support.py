"""Writes the support archive for a bug report. Anything that cannot be collected is listed as missing."""

import io
import json
import os
import tarfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import yaml

from k8s_core.errors import ConfigError, FormulaError, origin, suppress
from k8s_core.master.diagnosis.status import ShowStatus
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.nodes import references
from k8s_core.master.nodes.wording import by_reason
from k8s_core.master.report import store
from k8s_core.model.config import masking, schema, sections
from k8s_core.model.config.parse import clusters
from k8s_core.model.controllers.causes import Problem
from k8s_core.model.formats import shell
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_reports import Collected
from k8s_core.model.pki import uses
from k8s_core.model.runs.call import Call
from k8s_core.model.runs.result import Result
from k8s_core.model.util import clock
from k8s_core.system import files, versions
from k8s_core.system.run import last_line

RECORDS, MAX_NODES = 10, 10
COLLECT_S = 120  # for a controller that responds, but hangs
Members = dict[str, Any]  # by name: a text, or a document in the format of the name's suffix


@dataclass(frozen=True)
class WriteArchive(Step):
    """Writes the support archive, even in a dry run. Its command is always a dry run, so that it changes no controller."""

    def execute(self, run: Run) -> Result:
        declaration, cluster = run.declaration, run.request.cluster
        directory, name = declaration.record_dir(cluster), f"support-{clock.compact(time.time())}"
        place = run.request.path or directory
        is_directory = not run.request.path or place.endswith("/") or os.path.isdir(place)
        path = os.path.join(place, f"{name}.tar.gz") if is_directory else place
        if os.path.lexists(path):
            raise FormulaError(f"{path} exists. Remove it, or use another path=.")
        declared, defaults, missing = declaration.declared(cluster), declaration.formula.defaults, list[str]()
        status = _status(run, missing)
        members = {
            **status,
            **_machines(run, status.get("status.json", {}).get("problems", []), missing),
            "nodes.json": {node.name: _facts(node) for node in run.nodes},
            **_records(directory, missing),
            "pillar.yaml": masking.mask(declared, defaults),
            "configuration.yaml": masking.mask(run.config, defaults),
            "missing.txt": "".join(f"{line}\n" for line in missing),
        }
        keys = {
            files.stored_text(row["target"]) for row in run.config["pki"]["deliveries"] if uses.SECRET in row.get("kinds", ())
        }
        keys |= {value for value in references.values(run).values() if isinstance(value, str)}
        with suppress(ConfigError):  # a plan or a failed deploy may have logged what is still pending
            present = declaration.present.copy(cluster)
            keys.update(masking.secrets(present.declared, defaults, present.pillar))
        secrets = masking.secrets(declared, defaults, clusters.pillar_of(declaration.stored, cluster), keys)
        _write(path, name, {member: masking.redact(content, secrets) for member, content in members.items()})
        missing = masking.redact(missing, secrets)
        answer = f"Wrote {path}. Secrets are masked, names and addresses are not: read it before you share it."
        summary = "\n".join([*(f"Missing: {line}" for line in missing), answer])
        return Result(answer, summary=summary, fields={"archive": path, "missing": missing})


def _status(run: Run, missing: list[str]) -> Members:
    try:
        result = ShowStatus().attempt(run)
    except Exception as exc:  # noqa: BLE001 (this may be the bug that is being reported)
        result = Result(f"internal error ({origin(exc)})")
    if not result.summary:
        missing.append(f"the status: {result.message}")
        return {}
    return {"status.txt": f"{result.summary}\n", "status.json": masking.without_diffs(result.fields)}


def _facts(node: Node) -> dict[str, Any]:
    """Return the inventory's facts on a node, without another installer's kubelet settings, which may contain secrets."""
    machine = node.machine and node.machine | {"foreign_settings": {}}
    return {
        "kind": node.kind.value,
        "node": node.api,
        "machine": machine,
        "error": node.error,
        "trials": dict.fromkeys(node.unverified, node.trial),
    }


def _machines(run: Run, problems: list[Problem], missing: list[str]) -> Members:
    """Collect versions and journals from all controllers and up to MAX_NODES nodes, preferring nodes with a problem."""
    troubled = {name for problem in problems for name in problem["nodes"]}
    kubelets = sorted((node.minion for node in run.nodes if node.machine), key=lambda name: name not in troubled)
    errors = {node.name: node.error for node in run.nodes if node.error}
    missing += [f"{line} Its journals are missing." for line in by_reason(errors)]
    if kubelets[MAX_NODES:]:
        missing.append(f"journals: {len(kubelets) - MAX_NODES} further nodes were not asked.")
    homes: dict[str, str] = {schema.CONTROL_PLANE[key]: home for key, home in sections.homes(run.config).items()}
    responses = [
        *_collect(run, list(run.config["controllers"]), remote.operation.journals(homes=homes)),
        *_collect(run, kubelets[:MAX_NODES], remote.node.journals()),
    ]
    machines: dict[str, dict[str, object]] = {"master": {**versions.of_machine()}}
    members: Members = {"versions.yaml": machines}
    for minion, response in responses:
        if isinstance(response, str):
            reason = last_line(response)
            advice = f" Run `salt {shell.target(minion)} saltutil.sync_all`." if remote.NO_FUNCTION in reason else ""
            missing.append(f"{minion}: versions and journals: {reason.rstrip('.')}.{advice}")
            continue
        machines[minion] = machines.get(minion, {}) | response["versions"]
        missing += [f"{minion}: {line}" for line in response["missing"]]
        # Use only the base name, so that a machine cannot choose a path in the archive.
        members |= {f"journals/{minion}/{os.path.basename(unit)}.log": text for unit, text in response["journals"].items()}
    return members


def _collect(run: Run, minions: list[str], call: Call[Collected]) -> list[tuple[str, Collected | str]]:
    try:
        responses = run.transport.ask(minions, call, give_up=run.deadline(COLLECT_S).is_over).checked(Collected).responses
    except FormulaError as exc:
        responses = dict.fromkeys(minions, str(exc))
    run.stop_if_requested()
    return [(minion, responses.get(minion, "no response")) for minion in minions]


def _records(directory: str, missing: list[str]) -> Members:
    members: Members = {}
    for path in store.recent(directory, RECORDS):
        record, name = store.load(path), os.path.basename(path).removesuffix(".json")
        if "error" in record:
            missing.append(record["error"])
            continue
        members[f"records/{name}.json"] = masking.without_diffs(record)
        if record.get("what") != "plan":  # its log has the diffs as text
            members[f"records/{name}.log"] = files.text(f"{directory}/{name}.log")
    if not members:
        missing.append(f"records: {directory} has none")
    return members


def _write(path: str, root: str, members: Mapping[str, Any]) -> None:
    os.makedirs(os.path.dirname(path), mode=0o700, exist_ok=True)
    with files.naming(path), open(path, "xb", opener=files.private) as file:
        try:
            with tarfile.open(fileobj=file, mode="w:gz") as archive:
                for name, content in members.items():
                    data, entry = _text(name, content).encode(errors="replace"), tarfile.TarInfo(f"{root}/{name}")
                    entry.size, entry.mode, entry.mtime = len(data), 0o600, int(time.time())
                    archive.addfile(entry, io.BytesIO(data))
            file.flush()
        except BaseException:
            os.unlink(path)
            raise


def _text(name: str, content: Any) -> str:
    if isinstance(content, str):
        return content
    text = json.dumps(content, indent=1, default=str) + "\n"
    return yaml.safe_dump(json.loads(text), sort_keys=False) if name.endswith(".yaml") else text
