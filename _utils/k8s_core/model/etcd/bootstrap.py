"""
This module handles the cluster mark, which records that a cluster exists, so that it is bootstrapped only once.

The master keeps the cluster mark with the certificates and distributes it with them. Controllers keep it beside etcd's
generations. With a cluster mark, no member bootstraps an empty cluster in place of the existing one. etcd's IDs cannot prevent
that: etcd derives them from names and URLs, so an empty cluster can have the IDs of the previous cluster.

``state`` is ``founding`` while the master allows the ``controllers`` to bootstrap, and ``founded`` afterwards. ``since`` and
``at`` (seconds since the epoch) say when.

``members`` (IDs by minion; {} after a restore), ``etcd_cluster`` and ``kube_system`` (a UID) identify the cluster's data, as far
as they are known.

``nodes`` (addresses by minion) holds the controllers at the end of the last complete rollout, and ``coming`` holds the
controllers that were declared since.

``encryption`` tells the controllers about former encryption keys (``model.keys.succession.Handout``).
"""

import datetime
import json
from collections.abc import Mapping
from typing import Any

from k8s_core.errors import suppress
from k8s_core.model.config.derive import certificates
from k8s_core.model.util import clock, grouping

Mark = dict[str, Any]
FILE = certificates.MARK
FOUNDED, FOUNDING = "founded", "founding"
PLACES = ("nodes", "coming")  # only the master knows when these are complete


def traces(mark: Mark) -> dict[str, list[str]]:
    """Return the addresses and member IDs of each controller that the cluster has, had, or was about to get, by minion."""
    return grouping.by_key(entry for key in (*PLACES, "members") for entry in (mark.get(key) or {}).items())


def controllers(mark: Mark) -> dict[str, str]:
    """Return the addresses of the controllers that the cluster has, or that a deploy has begun to add; {} if not known."""
    return {minion: address for key in PLACES for minion, address in (mark.get(key) or {}).items()}


def is_new_place(mark: Mark, address: str) -> bool:
    """Tell whether the cluster had no controller at an address when its last rollout had ended; False if that is not known."""
    previous = mark.get("nodes") or {}
    return bool(previous) and address not in previous.values()


def expecting(present: Mark, controllers: Mapping[str, str]) -> Mark:
    """
    Return the cluster mark with the new ``controllers`` added to ``coming``.

    The master then still knows a half-installed controller if the pillar changes again.
    """
    previous, pending = present.get("nodes"), present.get("coming") or {}
    new = {minion: address for minion, address in controllers.items() if previous and previous.get(minion) != address}
    return {**present, "coming": {**pending, **new}} if {**pending, **new} != pending else present


def restored(mark: Mark, controllers: Mapping[str, str]) -> Mark:
    """
    Return the cluster mark after a restore: only the declared ``controllers`` have members, whose IDs are not known yet.

    ``mark`` may come from another cluster that keeps running, if the restore has made a copy of it. A controller that has moved
    keeps its old address in ``nodes``, because it has yet to be rolled out at the new address.
    """
    lasting = {key: value for key, value in mark.items() if key != "etcd_cluster"}
    return {**lasting, "members": {}, "nodes": {**controllers, **(mark.get("nodes") or {})}}


def moment(seconds: float | None = None) -> dict[str, Any]:
    """Return the fields ``since`` and ``at`` of a cluster mark for a time, by default now."""
    moment = int(datetime.datetime.now(datetime.timezone.utc).timestamp() if seconds is None else seconds)
    return {"since": clock.timestamp(moment), "at": moment}


def parsed(text: str | None) -> Mark:
    """Parse a cluster mark. Return {} if the text is missing or invalid."""
    with suppress(ValueError, TypeError):
        mark = json.loads(text or "{}")
        return mark if isinstance(mark, dict) and mark.get("state") in (FOUNDED, FOUNDING) else {}
    return {}


def text_of(mark: Mark) -> str:
    return json.dumps(mark, sort_keys=True) + "\n"
