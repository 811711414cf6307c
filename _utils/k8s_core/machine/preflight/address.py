"""Can the controllers share the declared address: is it in their network, is it free, and does its port stay?"""

from collections.abc import Collection

from k8s_core.errors import describe
from k8s_core.machine.probe import vip
from k8s_core.model.util import messages
from k8s_core.system import link, run

KEY = "kubernetes_controller:endpoint:address"
SILENCE_S = 1.5  # without a response, after which an address counts as free
FOREIGN = (
    "{key}: {address} belongs to a machine that is not a controller ({machine}). If it was one of this cluster, run "
    "`salt MINION state.apply kubernetes_controller.clean` for it, or switch it off. Otherwise name a free address."
)


def refusals(
    address: str, interface: str, controllers: Collection[str], port: int, live_port: int | None, ignore: Collection[str] = ()
) -> list[str]:
    """
    Return why the controllers cannot share ``address`` and ``port`` on ``interface``.

    ``controllers`` are the addresses of the others, previous ones too; one of them may hold the address. ``live_port`` is where
    this controller's load balancer listens now, if it has one.
    """
    moved = [] if "api-port" in ignore else _moved_port(address, port, live_port)
    return moved + _not_free(address, interface, controllers, may_be_held="holders" in ignore)


def _moved_port(address: str, port: int, live_port: int | None) -> list[str]:
    if live_port in (None, port):
        return []
    return [
        f"kubernetes_controller:endpoint:port: {port} is declared, {live_port} is live: nothing would listen there any more, and "
        f"each kubelet and kubeconfig that uses it would be refused. Keep {live_port}. If you change it anyway, point all "
        f"clients to {address}, port {port}, at once (docs/workers.md, Point workers to another address). "
        f"{messages.override('api-port')}"
    ]


def _not_free(address: str, interface: str, controllers: Collection[str], may_be_held: bool) -> list[str]:
    if vip.is_here(address):
        return []
    try:
        route = link.route(address)
    except run.ProgramError as exc:
        route = {"dev": exc.reason}
    if route.get("gateway") or route["dev"] != interface:
        return [f"{KEY}: {address} is not in a network of {interface}. Name a free address of that network."]
    if may_be_held:
        return []
    try:
        macs = link.claimants(interface, route["prefsrc"], [address, *controllers], SILENCE_S)
    except OSError as exc:
        return [f"{KEY}: cannot check on {interface} whether {address} is free: {describe(exc)}."]
    foreign = macs[address].difference(*(macs[controller] for controller in controllers))
    return [FOREIGN.format(key=KEY, address=address, machine=mac) for mac in sorted(foreign)]
