"""The address that the controllers share (``endpoint:managed``): does it answer, and who may have it."""

import os
import time
from collections.abc import Collection
from typing import Any

from k8s_core.component.endpoint import Answer
from k8s_core.config.rows import Row
from k8s_core.pki import founding
from k8s_core.system import files, https, net, processes, run

UNITS = ("kubernetes-haproxy", "kubernetes-keepalived")
FACTS = "endpoint.json"  # in each generation of HAProxy and keepalived
WAITS = "waits until the other controllers know this one: `salt-run k8s_rollout.deploy` on the master"


def home(api: Row) -> str:
    """Return the directory with the generations of HAProxy and keepalived; ``api`` is the row of this node's API server."""
    return os.path.join(api["home"], "endpoint")


def live(api: Row) -> dict[str, Any]:
    """Return ``address``, ``port`` and ``peers`` of the live generation (see ``home``); {} without one."""
    return files.load(os.path.join(home(api), "live", FACTS))


def probe(shared: dict[str, Any], api: Row, others: bool = True) -> Answer:
    """
    Ask for the API servers at the address that the controllers share, and at this node's own load balancer.

    shared
        The configuration's ``endpoint`` (dict).
    api
        The row of this node's API server, whose CA counts.
    others
        False: the address is not asked if another node has it (default True).

    While the port moves (``rollout:ignore: [api-port]``), another node that has the address may still listen at the former one.
    """
    found = {name: processes.of_unit(name) for name in UNITS}
    if not any(one.pid for one in found.values()) and is_unknown(api):
        return Answer(True, WAITS)
    if idle := [f"{name} does not run (unit is {one.state})" for name, one in found.items() if not one.pid]:
        return Answer(False, f"{'; '.join(idle)}: see journalctl -u {idle[0].split()[0]}")
    authority = os.path.join(api["home"], "live", "ca.crt")
    here = is_here(shared["address"])
    places = ["127.0.0.1", shared["address"]]  # this node's load balancer, and that of the node which has the address
    for address in places if here or others and "api-port" not in api["ignore"] else places[:1]:
        where = net.url(address, shared["port"])
        try:
            answer = https.request(address, shared["port"], "/readyz", authority)
        except https.NoAnswer as exc:
            return Answer(False, f"{where}: {exc}")
        if answer["status"] not in (200, 401, 403):  # 401: anonymous requests are off; 403: they may not ask this
            return Answer(False, f"{where}: /readyz said {answer['status']}")
    return Answer(True, where + "  this node has it" * here)


def wait(shared: dict[str, Any], api: Row, timeout_s: float, others: bool = True) -> Answer:
    """Ask until the address answers, or until so many seconds passed; see ``probe``."""
    deadline = time.monotonic() + timeout_s
    while not (answer := probe(shared, api, others)).ok and time.monotonic() < deadline:
        time.sleep(0.5)
    return answer


def is_unknown(api: Row) -> bool:
    """
    Tell whether the other controllers may not know this one yet: it is new, or was at another address.

    Whoever has the address would not tell it so, and it would take the address, too.
    """
    return founding.is_new_place(founding.mark(api), api["address"])


def peers(api: Row, left: Collection[str] = ()) -> list[str]:
    """
    Return the addresses (list) of the other machines that may have the address.

    Former controllers stay among them: one that comes back after it was off hears who has the address, and does not take it.

    api
        The row of this node's API server.
    left
        Addresses at which none of them is any more (list).
    """
    declared = [*api["neighbours"].values()]
    known = {*live(api).get("peers", ()), *founding.former(api).values()}
    return declared + sorted(known - {*declared, *left, api["address"]})


def is_here(address: str) -> bool:
    """Tell whether an interface of this node has an address."""
    return bool(run.output(run.program(["ip", "-oneline", "address", "show", "to", address])).strip())
