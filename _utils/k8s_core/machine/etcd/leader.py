"""Find out whether this controller's member of etcd leads, and hand that over."""

from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.clients import etcdctl
from k8s_core.model.config.types import Component
from k8s_core.model.etcd.types import State
from k8s_core.model.util import net
from k8s_core.system import waiting

FOLLOWERS_S, POLL_S = 3, 0.1


def leads(etcd: Component) -> bool:
    """Tell whether this controller's member is known to be the leader."""
    return any(map(_leads, own_statuses(etcd).values()))


def is_isolated(etcd: Component) -> bool:
    """Tell whether this controller's member responds, and knows no leader."""
    return any(not status.get("leader") for status in own_statuses(etcd).values())


def wait_for_followers_to_stop(etcd: Component) -> None:
    """
    Wait briefly until the other members have closed their peer ports.

    A leader that stops transfers its leadership first. If the successor is stopping too, the leader waits 7 s for it.
    """
    _, port = net.place(etcd["settings"].get("listen-peer-urls", "").partition(",")[0])
    urls = [net.url(address, port) for address in etcd["neighbours"].values()] if port else []
    waiting.until(lambda: all(etcdctl.reach(url, POLL_S)["state"] != State.ANSWERS for url in urls), FOLLOWERS_S, POLL_S)


def hand_over(etcd: Component) -> str | None:
    """
    Let another member lead if this controller's does. Returns that member (str, hex), or None if this one did not lead.

    A leader that stops hands over by itself, but is gone a tenth of a second later. What a member that has not heard of
    it by then passes on to the old leader is lost, and the API returns 500 for that write after 7 s. A leader that
    stays passes it on. None, too, if no other member takes over: the restart does what it can.
    """
    url = next((url for url, status in own_statuses(etcd).items() if _leads(status)), None)
    if not url:
        return None
    access = etcdctl.at(etcdctl.environment(etcd), url)
    # One that lags would have to catch up first, and no write is accepted meanwhile.
    others = sorted(etcdctl.statuses(etcd, access, etcdctl.neighbours(etcd)).values(), key=lambda status: -status["raftIndex"])
    return transfer(etcd, access, [format(status["header"]["member_id"], "x") for status in others])


def transfer(etcd: Component, access: etcdctl.Access, candidates: list[str]) -> str | None:
    """Let the leader at ``access`` hand over to the first member that takes it, and return that member's ID."""
    for member in candidates:
        with suppress(etcdctl.EtcdError):
            etcdctl.ask(etcd, ["move-leader", member], access)
            return member
    return None


def own_statuses(etcd: Component) -> dict[str, dict[str, Any]]:
    """Return the status of the local member, by URL. The live flags may name one where it listens only after its restart."""
    with suppress(CommandExecutionError):  # nothing is live
        return etcdctl.statuses(etcd, etcdctl.environment(etcd))
    return {}


def _leads(member: dict[str, Any]) -> bool:
    return bool(member.get("leader") == member["header"]["member_id"])
