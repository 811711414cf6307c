"""
The mark that a cluster exists: since when, who founded it, and whose data it has. A cluster is founded once.

The master keeps the mark with the certificates and hands it out with them; nodes keep it beside etcd's generations. With a mark,
no member founds an empty cluster in place of the existing one. etcd derives the ids of a cluster from names and URLs, so the ids
of an empty cluster can be those of the former one.
"""

import datetime
import functools
import json
import os
import time
from collections.abc import Callable, Mapping
from typing import Any

from k8s_core.model.config import certificates
from k8s_core.model.config.rows import Row
from k8s_core.system import files
from k8s_core.system.loader import __opts__, __pillar__

Mark = dict[str, Any]  # as ``mark`` describes it
FILE = certificates.MARK
FOUNDED, FOUNDING = "founded", "founding"
PLACES = ("nodes", "coming")  # only the master knows when these are complete


def mark(row: Row) -> Mark:
    """
    Return what this node knows of its cluster (dict); {} for nothing.

    row
        etcd's or the API server's row of the configuration's ``components``.

    ``state`` is ``founding`` (the master allows the ``controllers`` to found it) or ``founded``; ``since`` and ``at`` (the same
    moment, seconds since the epoch) say when; ``members`` ({minion: id}), ``etcd_cluster`` and ``kube_system`` (a UID) whose
    data it has, as far as they are known. ``nodes`` ({minion: address}) are the controllers that it had at the end of the last
    whole rollout, and ``coming`` those that were declared since. ``members`` is {} after a restore: see ``restored``. The cluster
    exists if the master or this node says so.
    """
    told = parsed((__pillar__.get(row["pki"]["pillar"]) or {}).get(FILE))
    known = parsed(files.text(_kept(row)))
    if FOUNDED not in (told.get("state"), known.get("state")):
        return told or known
    since = (known if known.get("state") == FOUNDED else told).get("since")
    known = {key: value for key, value in known.items() if not told or key not in PLACES}
    return {**known, **told, "state": FOUNDED, "since": since}


def traces(mark: Mark) -> dict[str, list[str]]:
    """
    Return the addresses and ids of members of each controller that the cluster has, had, or was about to get: {minion: list}.

    mark
        What ``mark`` returned.
    """
    found: dict[str, list[str]] = {}
    for key in (*PLACES, "members"):
        for minion, trace in (mark.get(key) or {}).items():
            found.setdefault(minion, []).append(trace)
    return found


def newcomers(row: Row) -> list[str]:
    """
    Return the declared controllers (list of minion ids) that the cluster did not have yet when its last rollout had ended.

    row
        See ``mark``.

    Nobody relies on them yet, so nothing waits for one that does not serve. A machine with another minion id is not new.
    """
    present = mark(row)
    had = present.get("nodes") or present.get("members")
    if present.get("state") != FOUNDED or not had:
        return []
    return [minion for minion, address in _declared(row).items() if minion not in had and address not in had.values()]


def former(row: Row) -> dict[str, str]:
    """Return the controllers that are not declared any more, as far as etcd may still have their members: {minion: address}."""
    present, declared = mark(row), _declared(row)
    if present.get("members") == {}:  # what answers there has the data from before a restore, or is the cluster that was copied
        return {}
    places = {**(present.get("nodes") or {}), **(present.get("coming") or {})}
    gone = {minion: address for minion, address in places.items() if minion not in declared}
    return {minion: address for minion, address in gone.items() if address not in declared.values()}


def former_address(row: Row, minion: str) -> str | None:
    """Return the address (str) that a controller had when the last rollout had ended; None if it is not known."""
    return (mark(row).get("nodes") or {}).get(minion)


def is_new_place(mark: Mark, address: str) -> bool:
    """Tell whether the cluster had no controller at an address when its last rollout had ended; False if that is not known."""
    had = mark.get("nodes") or {}
    return bool(had) and address not in had.values()


def all_moved(row: Row) -> bool:
    """
    Tell whether all of several controllers have other addresses than at the end of the last rollout. ``row`` is as for ``mark``.
    """
    had, declared = mark(row).get("nodes") or {}, _declared(row)
    return len(had) > 1 and bool({*had} & {*declared}) and not {*had.values()} & {*declared.values()}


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


def hand_out(path: str, text: str) -> Callable[[], None] | None:
    """
    Write the mark to a file that has another one. Returns what undoes it; None if the cluster became another one.

    path, text
        Of the file.
    """
    former = files.text(path)
    files.write(path, text)
    same = parsed(former).get("state") == parsed(text).get("state")  # then only the declared controllers differ
    return functools.partial(files.write, path, former) if same else None


def keep(row: Row, **facts: str | None) -> bool:
    """
    Note on this node that its cluster exists. Returns whether this was new.

    facts
        What is known of it now: ``etcd_cluster``, ``kube_system`` (str).
    """
    present = mark(row)
    known = {key: value for key, value in facts.items() if value}
    wanted = {**moment(), **present, **known, "state": FOUNDED}
    if present.get("state") != FOUNDED:
        wanted |= moment()
    if parsed(files.text(_kept(row))) == wanted:
        return False
    files.write(_kept(row), text_of(wanted))
    return True


def renumber(row: Row) -> None:
    """Note on this node that its cluster is restored; see ``restored``."""
    known = parsed(files.text(_kept(row)))
    wanted = restored(known, _declared(row))
    if known and known != wanted:
        files.write(_kept(row), text_of(wanted))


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
    moment = int(time.time() if seconds is None else seconds)
    return {"since": datetime.datetime.fromtimestamp(moment, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ"), "at": moment}


def parsed(text: str | None) -> Mark:
    try:
        found = json.loads(text or "")
    except (ValueError, TypeError):
        return {}
    return found if isinstance(found, dict) and found.get("state") in (FOUNDED, FOUNDING) else {}


def text_of(mark: Mark) -> str:
    return json.dumps(mark, sort_keys=True) + "\n"


def _declared(row: Row) -> dict[str, str]:
    return {__opts__["id"]: row["address"], **row["neighbours"]}


def _kept(row: Row) -> str:
    return os.path.join(row["home"], FILE)
