"""
Bring a snapshot from a node to the master and the other way round, in sealed pieces, by Salt's own way.

Neither the master nor the minions have to reach each other in another way, and no file server shows the file to others.
"""

import gzip
import shutil
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.master import minion_keys
from k8s_core.master.transport import Transport
from k8s_core.model import sealed
from k8s_core.model.sealed import MASTER, PIECE
from k8s_core.system import checksums, files, run

GZIP = b"\x1f\x8b"
ACTIVITIES = {  # for the operator, who waits
    "save": "making a snapshot of the data", "give": "fetching the snapshot", "take": "sending the snapshot",
    "check": "verifying the snapshot", "rehearse": "trying the snapshot", "prepare": "writing the data of the snapshot",
    "stop": "stopping all components", "replace": "exchanging the data", "start": "starting all components",
}  # fmt: skip


def ask(transport: Transport, nodes: list[str], step: str, order: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Let controllers do a step of ``k8s_backup.step``, and return their results. Raises FormulaError unless all have done it."""
    activity = ACTIVITIES.get(step, "") + (f" ({order['offset'] >> 20} MiB by now)" if "offset" in order else "")
    responses, errors = transport.call(nodes, "k8s_backup.step", step, order, activity=activity), []
    for node in nodes:
        if node not in responses:
            errors.append(f"{node}: {minion_keys.no_response(node, minion_keys.known(transport.opts))}")
        elif not isinstance(responses[node], dict):
            errors.append(f"{node}: {run.last_line(str(responses[node]))}")
        elif "fault" in responses[node]:
            errors.append(f"{node}: {responses[node]['fault']}")
    if errors:
        raise FormulaError("\n".join(errors))
    return responses


def fetch(transport: Transport, node: str, offered: dict[str, Any], target: str) -> str:
    """
    Fetch to the master the snapshot that a node made ready. Returns its path.

    offered
        What the node's step ``save`` found.
    target
        Path of the file to write, which is compressed (gzip).

    Raises FormulaError if the node sends anything else: somebody may have taken it over.
    """
    private, public = sealed.pair()
    scratch = f"{target}.part"
    try:
        with open(scratch, "wb", opener=files.private) as file:
            while file.tell() < int(offered["size"]):
                order = {"path": offered["path"], "offset": file.tell(), "public": public}
                if not file.write(sealed.opened(ask(transport, [node], "give", order)[node], MASTER, private)):
                    raise ValueError("it ended before its end")
    except (KeyError, TypeError, ValueError) as exc:
        raise FormulaError(f"{node} sent no snapshot: {exc}. Run this again.") from exc
    if _sha256(scratch) != offered.get("sha256"):
        raise FormulaError(f"{scratch} is not what {node} sent. Run this again.")
    files.move(scratch, target)
    return target


def deliver(transport: Transport, nodes: list[str], name: str, source: str) -> bool:
    """
    Bring a snapshot from the master to those controllers that lack it. Returns whether any did.

    name
        Of the restore.
    source
        Path of the snapshot on the master, compressed (gzip).
    """
    waiting = ask(transport, nodes, "expect", {"name": name, "sha256": _sha256(source)})
    readers = {node: said["public"] for node, said in waiting.items() if said["public"]}
    path = waiting[nodes[0]]["path"]
    with open(source, "rb") as file:
        while readers and (piece := file.read(PIECE)):
            order = {"path": path, "offset": file.tell() - len(piece), "sent": sealed.seal(piece, readers)}
            ask(transport, list(readers), "take", order)
    return bool(readers)


def compress(source: str, target: str) -> str:
    """Write a compressed copy (gzip) of a file on the master, unless it is compressed already. Returns its path."""
    scratch = f"{target}.part"
    with open(source, "rb") as file, open(scratch, "wb", opener=files.private) as copy:
        compressed = file.read(len(GZIP)) == GZIP
        file.seek(0)
        if compressed:
            shutil.copyfileobj(file, copy)
        else:
            with gzip.GzipFile("", "wb", 1, copy, 0) as packed:  # the same file is always the same, whenever it is packed
                shutil.copyfileobj(file, packed)
    files.move(scratch, target)
    return target


def _sha256(path: str) -> str:
    return checksums.digests(path)["sha256"]
