"""
The mark that a cluster exists: since when, who founded it, and whose data it has. A cluster is founded once.

The master keeps the mark with the certificates and hands it out with them; nodes keep it beside etcd's generations. With a mark,
no member founds an empty cluster in place of the existing one. etcd derives the ids of a cluster from names and URLs, so the ids
of an empty cluster can be those of the former one.
"""

import datetime
import json
from collections.abc import Mapping
from typing import Any

from k8s_core.errors import log_ignored
from k8s_core.model.config import certificates

Mark = dict[str, Any]  # as ``node.generation.cluster_mark.mark`` describes it
FILE = certificates.MARK
FOUNDED, FOUNDING = "founded", "founding"
PLACES = ("nodes", "coming")  # only the master knows when these are complete


def traces(mark: Mark) -> dict[str, list[str]]:
    """
    Return the addresses and ids of members of each controller that the cluster has, had, or was about to get: {minion: list}.

    mark
        The mark.
    """
    by_minion: dict[str, list[str]] = {}
    for key in (*PLACES, "members"):
        for minion, trace in (mark.get(key) or {}).items():
            by_minion.setdefault(minion, []).append(trace)
    return by_minion


def is_new_place(mark: Mark, address: str) -> bool:
    """Tell whether the cluster had no controller at an address when its last rollout had ended; False if that is not known."""
    had = mark.get("nodes") or {}
    return bool(had) and address not in had.values()


def expecting(present: Mark, controllers: Mapping[str, str]) -> Mark:
    """
    Return the mark (dict) of a cluster that exists, with those controllers as ``coming`` that it does not have yet.

    present
        The mark.
    controllers
        {minion: address} of all that the pillar declares.

    So it is known what a rollout left half done, even if the pillar has changed again.
    """
    nodes, coming = present.get("nodes"), present.get("coming") or {}
    new = {minion: address for minion, address in controllers.items() if nodes and nodes.get(minion) != address}
    return {**present, "coming": {**coming, **new}} if {**coming, **new} != coming else present


def restored(mark: Mark, controllers: Mapping[str, str]) -> Mark:
    """
    Return the mark (dict) of a cluster whose members have all got other data: only the declared controllers have a member, and
    its id is not known yet. Plain function.

    mark
        The mark before. It may be that of another cluster, which runs on, and of which this one is a copy.
    controllers
        {minion: address} of all that the pillar declares. One that moved has yet to be rolled out at its new address.
    """
    lasting = {key: value for key, value in mark.items() if key != "etcd_cluster"}
    return {**lasting, "members": {}, "nodes": {**controllers, **(mark.get("nodes") or {})}}


def moment(seconds: float | None = None) -> dict[str, Any]:
    moment = int(datetime.datetime.now(datetime.timezone.utc).timestamp() if seconds is None else seconds)
    return {"since": datetime.datetime.fromtimestamp(moment, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ"), "at": moment}


def parsed(text: str | None) -> Mark:
    try:
        mark = json.loads(text or "{}")
    except (ValueError, TypeError) as exc:
        log_ignored(exc)
        return {}
    return mark if isinstance(mark, dict) and mark.get("state") in (FOUNDED, FOUNDING) else {}


def text_of(mark: Mark) -> str:
    return json.dumps(mark, sort_keys=True) + "\n"
