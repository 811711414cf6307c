"""What a rollout would do, as a diff with reasons and an order, from the record of a test run. Plain functions."""

import json
import re
import shlex
from collections.abc import Iterable

from k8s_core.master.report import changes, summary
from k8s_core.master.report.record import UNKNOWN, Data, Once, TableRow
from k8s_core.model.config.clusters import CLUSTER

NOTHING, REFUSED, CHANGES = 0, 1, 2  # exit statuses, for pipelines
DEPLOY = "salt-run k8s_rollout.deploy"
SALTS = re.compile(r"(?:(?:The )?\w+ )?(/\S+) is set to be (\w+)")


def status(data: Data) -> int:
    """
    Return the exit status of a plan: 0 if there is nothing to do, 2 if something would change, 1 if the rollout is refused.

    data
        The record of a test run.
    """
    if data["retcode"]:
        return REFUSED
    return CHANGES if data["rows"] or data["others"] or data["unknown"] else NOTHING


def command(pillar: Once) -> str:
    """Return the command that rolls out what a plan with this pillar for one run shows."""
    words = dict(pillar or {})
    cluster = words.pop(CLUSTER, None)
    named = [f"cluster={shlex.quote(cluster)}"] if cluster else []
    return " ".join([DEPLOY, *named, *([f"pillar={shlex.quote(json.dumps(words))}"] if words else [])])


def text(data: Data, took: dict[str, float], way: str = DEPLOY) -> str:
    """
    Return the plan: what changes and why, then in which order.

    data
        The record of a test run.
    took
        How long the last change of each kind took, in seconds, as far as that is known; see ``output.took``.
    way
        The command that rolls it out (default: without a pillar for that run).
    """
    blocks = []
    for change in changes.grouped(data["rows"]):
        heading = f"{change.component}: {change.process}  [{', '.join(change.nodes)}]"
        blocks.append("\n".join([heading, *(f"  {line}" for line in change.diff)]))
    others = summary.grouped([{**one, "said": _in_words(one["said"])} for one in data["others"]])
    if others:
        blocks.append("\n".join(f"{said or state}  [{', '.join(nodes)}]" for state, said, nodes in others))
    for heading, said in [*summary.headed(data, "unknown"), *summary.headed(data, "failures")]:
        blocks.append("\n".join([heading, *(f"  {line}" for line in said.splitlines())]))
    order = list(_order(data["rows"], took))
    if order:
        blocks.append("\n".join(["In this order:", *order]))
    return "\n\n".join([*blocks, _verdict(data, way)])


def _in_words(said: str) -> str:
    """Return what a state of Salt's own would do, without the words that it says of each file."""
    found = SALTS.match(said)
    return f"{found[1]} would be {'made' if found[2] == 'created' else found[2]}." if found else said


def _order(rows: Iterable[TableRow], took: dict[str, float]) -> Iterable[str]:
    """Return a line for each change, in the order of the rollout. Rows come in the order of its steps."""
    planned = [row for row in rows if row["process"]]
    for number, row in enumerate(planned, 1):
        change = f"{row['component']} {str(row['process']).partition(' ')[0]}"
        last = f"  (the last one took {took[change]:.0f} s)" if took.get(change) else ""
        yield f"  {number:>2}  {row['node']}  {change.replace(' ', '  ')}{last}"


def _verdict(data: Data, way: str) -> str:
    found = status(data)
    if data["result"] == "stopped":
        return "STOPPED before every node had said what would change. Nothing was changed."
    if found == REFUSED:
        return "REFUSED: a rollout would fail for the reasons above. Nothing was changed."
    if found == NOTHING:
        return "Nothing to do: all nodes run what is declared."
    planned = [row for row in data["rows"] if row["result"] != UNKNOWN]
    unknown = [f"{row['component']} of {row['node']}" for row in data["rows"] if row["result"] == UNKNOWN]
    more = f", {len(unknown)} {UNKNOWN} ({', '.join(unknown)})" if unknown else ""
    return f"{summary.count(planned, 'component')} would change{more}. Nothing was changed yet. To roll out: `{way}`."
