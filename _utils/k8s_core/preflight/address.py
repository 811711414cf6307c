"""Can the controllers share the declared address: is it in their network, is it free, and does its port stay?"""

import json
import socket
import time
from collections.abc import Collection, Mapping
from typing import Any

from k8s_core.component import shared
from k8s_core.system import messages, run

KEY = "kubernetes_controller:endpoint:address"
SILENCE_S, DOUBT_S = 1.5, 7  # how long nobody answers for a free address; how long the kernel trusts a neighbour of before
FOREIGN = (
    "{key}: {address} belongs to a machine that is not a controller ({machine}). If it was one of this cluster, run "
    "`salt MINION state.apply kubernetes_controller.clean` for it, or switch it off. Otherwise name a free address."
)
SURE = {"REACHABLE", "PERMANENT", "NOARP"}


def refusals(
    address: str, interface: str, controllers: Collection[str], port: int, live_port: int | None, ignore: Collection[str] = ()
) -> list[str]:
    """
    Return a sentence (list) for each reason why the controllers cannot share an address as declared.

    address, port
        What they are to share, and where clients find the API servers there.
    interface
        The interface on which the one that has it gets it.
    controllers
        The addresses of the other controllers, one of which may have it; former ones, too.
    live_port
        Where this node's load balancer listens now; None if it has none.
    ignore
        What the operator overrides for one run (list).
    """
    moved = [] if "api-port" in ignore else _moved_port(address, port, live_port)
    return moved + _not_free(address, interface, controllers)


def _moved_port(address: str, port: int, live_port: int | None) -> list[str]:
    """Return a list with a sentence if clients would no longer find the API servers at the port that they know."""
    if live_port in (None, port):
        return []
    return [
        f"kubernetes_controller:endpoint:port: {port} is declared, {live_port} is live: nothing would listen there any more, and "
        f"each kubelet and kubeconfig that leads to it would be refused. Keep {live_port}. If you change it all the same, lead "
        f"all clients to {address}, port {port}, at once (docs/workers.md, Lead workers to another address). "
        f"{messages.override('api-port')}"
    ]


def _not_free(address: str, interface: str, controllers: Collection[str]) -> list[str]:
    """Return a list with a sentence if the address is not in the controllers' network, or if somebody else has it."""
    if shared.is_here(address):
        return []
    try:
        (route,) = _told("route", "get", address)
    except run.Failed as exc:
        route = {"dev": exc.reason}
    if route.get("gateway") or route["dev"] != interface:
        return [f"{KEY}: {address} is not in a network of {interface}. Name a free address of that network."]
    for one in (address, *controllers):
        _call(one)
    began = time.monotonic()
    while True:
        known = {entry["dst"]: entry for entry in _told("neighbour", "show", "dev", interface)}
        holder, waited = known.get(address, {}), time.monotonic() - began
        if stranger(holder, [known.get(one, {}) for one in controllers]):
            if waited > DOUBT_S or SURE & set(holder["state"]):
                return [FOREIGN.format(key=KEY, address=address, machine=holder["lladdr"])]
        elif holder.get("lladdr") or "FAILED" in holder.get("state", []) or waited > SILENCE_S:
            return []
        time.sleep(0.1)


def stranger(holder: Mapping[str, Any], controllers: Collection[Mapping[str, Any]]) -> bool:
    """Tell whether a machine that is no controller has an address; all arguments are entries of the kernel's table."""
    return bool(holder.get("lladdr")) and holder["lladdr"] not in [one.get("lladdr") for one in controllers]


def _told(*words: str) -> list[dict[str, Any]]:
    return json.loads(run.output(run.program(["ip", "-json", *words])) or "[]")


def _call(address: str) -> None:
    """Let the kernel find out which machine has an address: an empty datagram does."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as one:
        one.setblocking(False)
        try:
            one.sendto(b"", (address, 9))
        except OSError:
            return
