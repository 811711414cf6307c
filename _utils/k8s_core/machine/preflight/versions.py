"""Check how far the declared releases differ from the live ones, and from those of the other controllers."""

from k8s_core.machine.clients import etcdctl
from k8s_core.machine.clients.neighbours import Neighbour
from k8s_core.machine.generation import disk
from k8s_core.model.checks import skew
from k8s_core.model.config.derive.releases import minor
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components
from k8s_core.model.util import messages


def check_etcd_upgrade(component: Component) -> list[str]:
    """Return ``etcd_upgrade_refusals`` for the local member and the others that respond, if its minor release is to change."""
    live = disk.release(component["home"])
    if not live or minor(live) >= minor(component["release"]):
        return []
    urls = [url for url in etcdctl.others(component) if not etcdctl.closed(url)]
    others = {url: status["version"] for url, status in etcdctl.statuses(component, etcdctl.environment(component), urls).items()}
    return skew.etcd_upgrade_refusals(component["release"], {component["minion"]: live, **others}, component["ignore"])


def newer_than_api(component: Component) -> str | None:
    """Return an error if a component would be newer than its controller's live API server, which has to change first."""
    if component["name"] in (API, "etcd") or not component["api"] or "skew" in component["ignore"]:
        return None
    live = disk.release(component["api"]["home"])
    if live is None or minor(component["release"]) <= minor(live):
        return None
    return (
        f"{component['name']} {component['release']} would be newer than this controller's kube-apiserver {live}; apply "
        f"kubernetes_controller.apiserver first. {messages.override('skew')}"
    )


def refusals(components: Components, others: dict[str, Neighbour]) -> list[str]:
    """Return why the declared releases may not follow what is live on this controller and on the other controllers."""
    declared = {name: component["release"] for name, component in components.items()}
    live = {name: disk.release(component["home"]) for name, component in components.items()}
    ignore = next((component["ignore"] for component in components.values()), [])
    releases = {minion: neighbour.release for minion, neighbour in others.items()}
    undeclared = [name for name, component in components.items() if not component["release_said"] and not live[name]]
    errors = skew.version_refusals(declared, live, releases, ignore) + skew.left_open(declared, undeclared, releases)
    return errors + (check_etcd_upgrade(components["etcd"]) if "etcd" in components else [])
