"""Read and write the mark that a cluster exists (``model.etcd.bootstrap``)."""

import os

from k8s_core.model.config.types import Component
from k8s_core.model.etcd.bootstrap import FILE, FOUNDED, PLACES, Mark, moment, parsed, restored, text_of
from k8s_core.model.keys import succession
from k8s_core.system import files


def mark(component: Component) -> Mark:
    """Return the mark as the local etcd or API server knows it, or {}. The cluster exists if master or controller says so."""
    of_master = {key: value for key, value in _of_master(component).items() if key != succession.IN_MARK}
    own = parsed(files.text(_kept(component)))
    if FOUNDED not in (of_master.get("state"), own.get("state")):
        return of_master or own
    since = (own if own.get("state") == FOUNDED else of_master).get("since")
    own = {key: value for key, value in own.items() if not of_master or key not in PLACES}
    return {**own, **of_master, "state": FOUNDED, "since": since}


def past_keys(component: Component) -> succession.Handout:
    """Return what the master has handed out about former encryption keys."""
    handout: succession.Handout = _of_master(component).get(succession.IN_MARK, {})
    return handout


def newcomers(component: Component) -> list[str]:
    """
    Return the declared controllers that the cluster did not have at the end of its last rollout.

    Nobody relies on them yet, so nothing waits for one that does not serve. A machine that only changed its minion ID is not new.
    """
    present = mark(component)
    previous = present.get("nodes") or present.get("members")
    if present.get("state") != FOUNDED or not previous:
        return []
    declared = controllers(component)
    return [minion for minion, address in declared.items() if minion not in previous and address not in previous.values()]


def former(component: Component) -> dict[str, str]:
    """Return the addresses of controllers that are no longer declared and may still have a member, by minion."""
    present, declared = mark(component), controllers(component)
    if present.get("members") == {}:  # what responds there has the data from before a restore, or is the cluster that was copied
        return {}
    places = {**(present.get("nodes") or {}), **(present.get("coming") or {})}
    return {minion: address for minion, address in places.items() if minion not in declared and address not in declared.values()}


def former_address(component: Component, minion: str) -> str | None:
    """Return a controller's address at the end of the last rollout, if it is known."""
    return (mark(component).get("nodes") or {}).get(minion)


def all_moved(component: Component) -> bool:
    """Tell whether all of several controllers have changed their addresses since the end of the last rollout."""
    previous, declared = mark(component).get("nodes") or {}, controllers(component)
    return len(previous) > 1 and bool({*previous} & {*declared}) and not {*previous.values()} & {*declared.values()}


def keep(component: Component, **facts: str | None) -> bool:
    """Record that the cluster exists, with ``etcd_cluster`` and ``kube_system``. Returns whether the mark changed."""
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
    """Note on this controller that its cluster is restored; see ``restored``."""
    known = parsed(files.text(_kept(component)))
    wanted = restored(known, controllers(component))
    if known and known != wanted:
        files.write(_kept(component), text_of(wanted))


def controllers(component: Component) -> dict[str, str]:
    return {component["minion"]: component["address"], **component["neighbours"]}


def _of_master(component: Component) -> Mark:
    return parsed((component["job"].pillar.get(component["pki"]["pillar"]) or {}).get(FILE))


def _kept(component: Component) -> str:
    return os.path.join(component["home"], FILE)
