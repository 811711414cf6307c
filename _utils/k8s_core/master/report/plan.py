"""Renders the record of a dry run as a plan: what a rollout would change, why, and in which order."""

import json
from collections.abc import Iterable

from k8s_core.master.report import changes, summary
from k8s_core.model.config import masking
from k8s_core.model.runs import request as requests
from k8s_core.model.runs.record import UNKNOWN, Record, TableRow
from k8s_core.model.runs.request import Request
from k8s_core.model.util import messages

NOTHING, REFUSED, CHANGES = 0, 1, 2  # exit statuses, for pipelines
MAX_KEYS = 20
DEPLOY = "salt-run k8s_rollout.deploy"


def status(record: Record) -> int:
    """Return the exit status of ``k8s_rollout.plan``."""
    if record["retcode"]:
        return REFUSED
    return CHANGES if record["rows"] or record["others"] or record["unknown"] or record.get("edits") else NOTHING


def command(request: Request, plan: str = "") -> str:
    """Return the command that rolls out what the plan of this request shows."""
    overrides, checks = requests.without_ignored(request.pillar)
    # The overrides may contain a private key, such as rclone's key_pem.
    pillar = masking.without_private_key(json.dumps(overrides)) if overrides else None
    waves = {"skip": ",".join(request.skip), "batch_size": request.batch_size or None}
    remove = ",".join(request.remove)
    return requests.command(request, "deploy", plan=plan, remove=remove, **waves, ignore=",".join(checks), pillar=pillar)


def text(record: Record, took: dict[str, float], deploy: str = DEPLOY) -> str:
    """Return what would change and why, then in which order. ``took`` is from ``store.durations``."""
    blocks = [f"Edited since the last deploy: {messages.some(record['edits'], MAX_KEYS)}"] if record.get("edits") else []
    for change in changes.grouped(record["rows"]):
        heading = f"{change.component}: {change.process}  [{', '.join(change.machines)}]"
        blocks.append("\n".join([heading, *(f"  {line}" for line in change.diff)]))
    if others := summary.grouped(record["others"]):
        blocks.append("\n".join(_with_machines(comment or state, machines) for state, comment, machines in others))
    blocks += map(summary.section, [*summary.headed(record, "unknown"), *summary.headed(record, "failures")])
    if order := [*_order(record["rows"], took)]:
        blocks.append("\n".join(["In this order:", *order]))
    identity = [f"Plan ID: {record['plan']}"] if "plan" in record and not record["retcode"] else []
    return "\n\n".join([*blocks, *record.get("warnings", []), *identity, _verdict(record, deploy)])


def _with_machines(text: str, machines: Iterable[str]) -> str:
    first, *rest = text.split("\n")
    return "\n".join([f"{first}  [{', '.join(machines)}]", *rest])


def _order(rows: Iterable[TableRow], took: dict[str, float]) -> Iterable[str]:
    """Yield a line for each change, in the order of the rollout. Rows come in the order of its steps."""
    planned = [row for row in rows if row["process"]]
    for number, row in enumerate(planned, 1):
        change = f"{row['component']} {str(row['process']).partition(' ')[0]}"
        last = f"  (the last one took {took[change]:.0f} s)" if took.get(change) else ""
        yield f"  {number:>2}  {row['node']}  {change.replace(' ', '  ')}{last}"


def _verdict(record: Record, deploy: str) -> str:
    if record["result"] == "stopped":
        return "STOPPED before every machine reported what would change. Nothing was changed."
    if status(record) == REFUSED:
        return "REFUSED: a rollout would fail for the reasons above. Nothing was changed."
    if status(record) == NOTHING and record.get("pending"):
        return f"There is nothing to roll out, but a rollout {record['pending']}."
    if status(record) == NOTHING:
        return "Nothing to do: all machines run what is declared."
    if not (record["rows"] or record["others"] or record["unknown"]):
        return f"No machine would change, but other commands follow the edits only after a deploy.\n  To roll out: {deploy}"
    planned = [row for row in record["rows"] if row["result"] != UNKNOWN]
    unknown = [f"{row['component']} of {row['node']}" for row in record["rows"] if row["result"] == UNKNOWN]
    more = f", {len(unknown)} {UNKNOWN} ({', '.join(unknown)})" if unknown else ""
    result = summary.changes(record, planned, "would change")
    return f"{result[0].upper()}{result[1:]}{more}. Nothing was changed yet.\n  To roll out: {deploy}"
