"""Check that the shared address (``endpoint:managed``) responds, and which machines hold it."""

import os
import shlex
from collections.abc import Collection, Mapping
from typing import Any, TypedDict

from k8s_core.machine.generation import cluster_mark
from k8s_core.model.config.types import Component
from k8s_core.model.controllers.causes import Cause, Check, failed
from k8s_core.model.etcd import bootstrap
from k8s_core.model.util import messages, net
from k8s_core.system import files, https, link, processes, waiting
from k8s_core.system.waiting import Deadline

UNITS = ("kubernetes-haproxy", "kubernetes-keepalived")
FACTS = "endpoint.json"  # in each generation of HAProxy and keepalived
WAITING = Check("waits until the other controllers know this one: `salt-run k8s_rollout.deploy` on the master")
HERE = "this controller"
VRRP = 112  # its IP protocol number
HANDOVER_S = 5  # while the address moves, it may have no holder or two; keepalived needs less than 2 s
REPLY_S, ADVERTISEMENT_S = 0.6, 3  # timeouts for ARP replies, and for the holder's next VRRP advertisement
ALLOW_VRRP = f"Allow VRRP (IP protocol {VRRP}) between all controllers, in both directions."


class Address(TypedDict):
    address: str
    port: int


def home(api: Component) -> str:
    """Return the directory with the generations of HAProxy and keepalived."""
    return os.path.join(api["home"], "endpoint")


def live(api: Component) -> dict[str, Any]:
    """Return ``address``, ``port`` and ``peers`` of the live generation (see ``home``); {} without one."""
    return files.load(os.path.join(home(api), "live", FACTS))


def live_address(api: Component) -> Address:
    facts = live(api)
    return {"address": facts["address"], "port": facts["port"]}


def probe(shared: Address, api: Component, others: bool = True) -> Check:
    """
    Probe the API servers through this controller's load balancer and the shared address.

    Without ``others``, the address is skipped if another controller holds it. So it is while the port changes (``rollout:ignore:
    [api-port]``), as that controller may still listen on the old one.
    """
    units = {name: processes.of_unit(name) for name in UNITS}
    if not any(unit.pid for unit in units.values()) and is_unknown(api):
        return WAITING
    if idle := [name for name, unit in units.items() if not unit.pid]:
        states = "; ".join(f"{name} does not run (unit is {units[name].state})" for name in idle)
        return failed(f"{states}: see journalctl -u {shlex.quote(idle[0])}", Cause.ENDPOINT)
    authority = os.path.join(api["home"], "live", "ca.crt")
    here = is_here(shared["address"])
    places = ["127.0.0.1", shared["address"]]  # this controller's load balancer, and that of the controller which has the address
    for address in places if here or others and "api-port" not in api["ignore"] else places[:1]:
        url = net.url(address, shared["port"])
        try:
            response = https.request(address, shared["port"], "/readyz", authority)
        except https.NoAnswer as exc:
            return failed(f"{url}: {exc}", Cause.ENDPOINT)
        if response["status"] not in (200, 401, 403):  # 401: anonymous requests are off; 403: they may not ask this
            return failed(f"{url}: /readyz returned {response['status']}", Cause.ENDPOINT)
    return Check(f"{url}  this controller has it" if here else url)


def wait(shared: Address, api: Component, timeout_s: float, others: bool = True) -> Check:
    """Repeat ``probe`` until it passes or times out."""
    for _ in waiting.attempts(timeout_s, 0.5):
        if (result := probe(shared, api, others)).ok:
            break
    return result


def check(shared: Address, api: Component, timeout_s: float = 0) -> Check:
    """
    Wait until the address responds and has exactly one holder; see ``probe``. A handover may always finish first.

    The gate of a new generation uses ``wait`` instead: a firewall is no reason for a rollback.
    """
    failure = conflict = None  # each counts from when it was first seen
    for _ in waiting.repeatedly(0.5):
        result, names = probe(shared, api), []
        if result is not WAITING and "holders" not in api["ignore"]:
            try:
                names = holders(shared["address"], api)
                error = _holder_error(shared["address"], names, api["neighbours"])
            except OSError as exc:
                error = f"Cannot count the holders of {shared['address']}: {exc}."
            if error:
                result = failed(error if result.ok else f"{result.message}. {error}", Cause.ENDPOINT)
        failure = failure or Deadline(max(timeout_s, HANDOVER_S))
        conflict = (conflict or Deadline(HANDOVER_S)) if len(names) > 1 else None
        if result.ok or failure.is_over() or (conflict and conflict.is_over()):
            break
    return result


def holders(address: str, api: Component) -> list[str]:
    """Return the machines that have the address, as this controller sees them; see ``identify``. Raises OSError."""
    interface = link.interface_of(api["address"]) or ""
    macs = link.claimants(interface, api["address"], [address, *api["neighbours"].values()], REPLY_S)
    return identify(macs[address], {minion: macs[other] for minion, other in api["neighbours"].items()}, is_here(address))


def identify(claimants: Collection[str], controllers: Mapping[str, Collection[str]], here: bool) -> list[str]:
    """
    Return one name for each holder: ``HERE``, a minion id, or the MAC address of an unknown machine.

    ``claimants`` are the MAC addresses that answer for the shared address, ``controllers`` those that answer for each other
    controller. One that answers for several controllers is an ARP proxy, which counts only if no holder is visible behind it.
    """
    names, proxies = set(), []
    for mac in sorted(claimants):
        minions = [minion for minion, macs in controllers.items() if mac in macs]
        if len(minions) > 1:
            proxies.append(mac)
        else:
            names.add(minions[0] if minions else mac)
    if here:
        return [HERE, *sorted(names)]
    return sorted(names) or proxies[:1]


def _holder_error(address: str, names: list[str], controllers: Collection[str]) -> str:
    if len(names) > 1:
        cause = f"Controllers take it when they receive no advertisements from each other. {ALLOW_VRRP}"
        if strangers := [name for name in names if name not in (HERE, *controllers)]:
            cause = f"{', '.join(strangers)} is not a declared controller: switch that machine off, or disconnect it."
        return f"{address} has {len(names)} holders, expected 1: {', '.join(names)}. {cause} {messages.override('holders')}"
    if not names:
        return f"{address} has no holder: see `journalctl -u kubernetes-keepalived` on each controller."
    # A keepalived that has just started is not a second holder yet, but becomes one if it hears nothing.
    if not is_here(address) and not link.receives(VRRP, address, ADVERTISEMENT_S):
        return f"{names[0]} holds {address}, but this controller receives no advertisements from it. {ALLOW_VRRP}"
    return ""


def is_unknown(api: Component) -> bool:
    """
    Tell whether the other controllers may not know this one yet: it is new, or was at another address.

    Whoever has the address would not tell it so, and it would take the address, too.
    """
    return bootstrap.is_new_place(cluster_mark.mark(api), api["address"])


def peers(api: Component, left: Collection[str] = ()) -> list[str]:
    """
    Return the addresses of the other machines that may hold the shared address, except those that have ``left``.

    Removed controllers stay among them: one that comes back after it was off hears who holds the address, and does not take it.
    """
    declared = [*api["neighbours"].values()]
    known = {*live(api).get("peers", ()), *cluster_mark.former(api).values()}
    return declared + sorted(known - {*declared, *left, api["address"]})


def is_here(address: str) -> bool:
    return link.interface_of(address) is not None
