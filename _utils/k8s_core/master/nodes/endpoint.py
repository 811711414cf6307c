"""This module finds the nodes that lose their API server when a controller leaves, moves or is replaced."""

from collections.abc import Collection, Iterator
from dataclasses import replace

from k8s_core.errors import suppress
from k8s_core.master.engine.step import Run
from k8s_core.master.nodes import inventory
from k8s_core.master.nodes.wording import some
from k8s_core.master.pki import shares
from k8s_core.model.config.derive import workers
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.types import Config
from k8s_core.model.etcd import bootstrap
from k8s_core.model.nodes.inventory import Inventory, Node, NodeKind
from k8s_core.model.util import net

GUIDE = 'docs/workers.md, "Point workers to another address"'


def _host(run: Run, node: Node) -> str | None:
    """
    Return the host at which a node reaches the API.

    The server that the node last confirmed takes precedence over the server in its files on the master.
    """
    with suppress(ValueError):  # the URL comes from a worker, and may be malformed
        return net.host(node.notes["server"] or shares.server(run.config["pki"], node.id))
    return None


def vacated(run: Run) -> set[str]:
    """Return the addresses that controllers had at the last survey, and at which no controller is declared now."""
    places = {address for key in bootstrap.PLACES for address in (run.cluster.state.get(key) or {}).values()}
    return places - {*run.config["controllers"].values()}


def must_move(run: Run, node: Node) -> bool:
    """Tell whether a restore or an eviction has to give a node another server. An evicted machine may still respond."""
    if not node.machine or node.machine["server"] == inventory.server(run, node):
        return False
    host, may_respond = _host(run, node), bool(node.target or run.request.evict)
    return node.machine["is_server_gone"] or (may_respond and host in vacated(run))


def move_manual_shares(run: Run) -> None:
    """
    Replace a former controller's URL in the host directories of manual nodes.

    This is for the manual nodes that a restore or an eviction does not reach.
    """
    pki, addresses = run.config["pki"], vacated(run)
    for node in run.nodes.of(NodeKind.MANUAL):
        if net.host(shares.server(pki, node.name)) in addresses:
            node.notes["server"] = node.notes["server"] or shares.server(pki, node.name)
            shares.set_server(pki, node.name, inventory.server(run, node))


def note_dependents(run: Run) -> None:
    """
    Record for each former controller which nodes reach the API only at its address.

    If the cluster has no endpoint, any foreign node may depend on that controller, and is listed with "maybe".
    """
    former, declared = run.cluster.former, {*run.config["controllers"].values()}
    controller_addresses = declared | {address for controller in former.values() for address in controller.addresses}
    hosts = {node.name: _host(run, node) for node in run.nodes if node.has_files and node.id not in former}
    foreign = [] if run.config["endpoint"]["host"] else [node for node in run.nodes.of(NodeKind.FOREIGN) if node.reports]
    unknown = [f"maybe {node.name}" for node in foreign if node.api and controller_addresses.isdisjoint(node.api["addresses"])]
    for name, controller in former.items():
        known = [node for node, host in hosts.items() if host in controller.addresses]
        former[name] = replace(controller, workers=(*known, *unknown))


def left_behind(run: Run, addresses: Collection[str]) -> Iterator[str]:
    """Yield warnings about the nodes that still use, or may use, one of these addresses of former controllers."""
    if names := [
        node.name
        for node in run.nodes
        if node.has_files and node.api and _host(run, node) in addresses and not _is_at(node, addresses)
    ]:
        yield f"{some(names)}: still uses the API server of a former controller. See {GUIDE}."
    foreign = [
        node.name for node in run.nodes.of(NodeKind.FOREIGN) if node.api and node.api["release"] and not _is_at(node, addresses)
    ]
    if addresses and foreign and not run.config["endpoint"]["host"]:
        yield f"{some(foreign)}: if its kubeconfig names {some(sorted(addresses))}, change that, and restart its kubelet."


def _is_at(node: Node, addresses: Collection[str]) -> bool:
    return bool(node.api and {*addresses} & {*node.api["addresses"]})


def controllers_without_kubelet(config: Config, members: Inventory, replaced: Collection[str] = ()) -> str:
    """
    Return a warning if only some controllers have a kubelet; "" otherwise.

    The Node of a ``replaced`` controller does not count, because it is left over from the former machine.
    """
    declared = workers.declared(config)
    addresses = {address for node in members if node.api and node.reports for address in node.api["addresses"]}
    with_kubelet = [
        name
        for name, address in config["controllers"].items()
        if address in addresses or (name in members.nodes and members[name].reports)
    ]
    lacking = [name for name in config["controllers"] if name not in declared and (name not in with_kubelet or name in replaced)]
    if not (with_kubelet and lacking):
        return ""
    return (
        f"{some(lacking)}: has no running kubelet, unlike other controllers. Its API server reaches no Service, so webhooks and "
        f"aggregated APIs fail there. Set {PILLAR}:worker:on_controllers, or join it with your installer."
    )
