"""Read and write the mark that a cluster exists (``model.bootstrap``)."""

import os

from k8s_core.model.bootstrap import (
    FILE,
    FOUNDED,
    PLACES,
    Mark,
    moment,
    parsed,
    restored,
    text_of,
)
from k8s_core.model.config.types import Component
from k8s_core.system import files


def mark(component: Component) -> Mark:
    """
    Return what this node knows of its cluster (dict); {} for nothing.

    component
        etcd's or the API server's row of the configuration's ``components``.

    ``state`` is ``founding`` (the master allows the ``controllers`` to found it) or ``founded``; ``since`` and ``at`` (the same
    moment, seconds since the epoch) say when; ``members`` ({minion: id}), ``etcd_cluster`` and ``kube_system`` (a UID) whose
    data it has, as far as they are known. ``nodes`` ({minion: address}) are the controllers that it had at the end of the last
    whole rollout, and ``coming`` those that were declared since. ``members`` is {} after a restore: see ``restored``. The cluster
    exists if the master or this node says so.
    """
    of_master = parsed((component["job"].pillar.get(component["pki"]["pillar"]) or {}).get(FILE))
    of_node = parsed(files.text(_kept(component)))
    if FOUNDED not in (of_master.get("state"), of_node.get("state")):
        return of_master or of_node
    since = (of_node if of_node.get("state") == FOUNDED else of_master).get("since")
    of_node = {key: value for key, value in of_node.items() if not of_master or key not in PLACES}
    return {**of_node, **of_master, "state": FOUNDED, "since": since}


def newcomers(component: Component) -> list[str]:
    """
    Return the declared controllers (list of minion ids) that the cluster did not have yet when its last rollout had ended.

    component
        See ``mark``.

    Nobody relies on them yet, so nothing waits for one that does not serve. A machine with another minion id is not new.
    """
    present = mark(component)
    had = present.get("nodes") or present.get("members")
    if present.get("state") != FOUNDED or not had:
        return []
    return [minion for minion, address in controllers(component).items() if minion not in had and address not in had.values()]


def former(component: Component) -> dict[str, str]:
    """Return the controllers that are not declared any more, as far as etcd may still have their members: {minion: address}."""
    present, declared = mark(component), controllers(component)
    if present.get("members") == {}:  # what answers there has the data from before a restore, or is the cluster that was copied
        return {}
    places = {**(present.get("nodes") or {}), **(present.get("coming") or {})}
    gone = {minion: address for minion, address in places.items() if minion not in declared}
    return {minion: address for minion, address in gone.items() if address not in declared.values()}


def former_address(component: Component, minion: str) -> str | None:
    """Return the address (str) that a controller had when the last rollout had ended; None if it is not known."""
    return (mark(component).get("nodes") or {}).get(minion)


def all_moved(component: Component) -> bool:
    """
    Tell whether all of several controllers have other addresses than at the end of the last rollout. ``component`` is as for
    ``mark``.
    """
    had, declared = mark(component).get("nodes") or {}, controllers(component)
    return len(had) > 1 and bool({*had} & {*declared}) and not {*had.values()} & {*declared.values()}


def keep(component: Component, **facts: str | None) -> bool:
    """
    Note on this node that its cluster exists. Returns whether this was new.

    facts
        What is known of it now: ``etcd_cluster``, ``kube_system`` (str).
    """
    present = mark(component)
    known = {key: value for key, value in facts.items() if value}
    wanted = {**moment(), **present, **known, "state": FOUNDED}
    if present.get("state") != FOUNDED:
        wanted |= moment()
    if parsed(files.text(_kept(component))) == wanted:
        return False
    files.write(_kept(component), text_of(wanted))
    return True


def renumber(component: Component) -> None:
    """Note on this node that its cluster is restored; see ``restored``."""
    known = parsed(files.text(_kept(component)))
    wanted = restored(known, controllers(component))
    if known and known != wanted:
        files.write(_kept(component), text_of(wanted))


def controllers(component: Component) -> dict[str, str]:
    return {component["minion"]: component["address"], **component["neighbours"]}


def _kept(component: Component) -> str:
    return os.path.join(component["home"], FILE)
