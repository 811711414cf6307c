"""Find what is in a component's place, and not from this formula: a process, or a manifest that would start a static pod."""

import shlex

from k8s_core.machine.etcd import datadir
from k8s_core.machine.generation import adoption, disk
from k8s_core.machine.probe import installer
from k8s_core.model.config.types import Component, Components
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.util import messages
from k8s_core.system import processes


def process(component: Component) -> str | None:
    """Return what runs there and how to adopt it; None if nothing does, or if the operator adopts it."""
    name, port, settings = component["name"], component["port"], component["settings"]
    if component["adopt"] or disk.is_installed(component):
        return None
    if adoption.predecessor(component):
        return f"{name}: its adoption is unfinished; it was not touched. Next: `salt-run k8s_rollout.adopt`"
    unit = processes.of_unit(name)
    if unit.pid:
        pid, other = unit.pid, f"unit {name} runs with process {unit.pid} ({unit.binary}, from {unit.unit or 'no file'})"
    elif holder := processes.listener(port, component["address"] if name == "etcd" else settings.get("bind-address") or None):
        pid, other = holder.pid, f"port {port} is held by process {holder.pid} ({holder.binary})"
    else:
        return None
    if name == "etcd" and (place := datadir.other_place(component, pid)):
        return (
            f"etcd: {other}, but not from this formula; it was not touched. Its data directory is {place}, and "
            f"kubernetes_controller:etcd:data_dir is {settings.get('data-dir', 'none')}, so another cluster would "
            f"be bootstrapped in its place. Declare kubernetes_controller:etcd:data_dir: {place} first, and run this again."
        )
    return (
        f"{name}: {other}, but not from this formula; it was not touched. `salt-run k8s_rollout.adopt` takes over a "
        f"running cluster (docs/adopt.md). To hand over this process alone, stop it yourself, or, if it is the unit {name}, let "
        f"the formula replace it once with {messages.once({'adopt': True})}."
    )


def manifests(components: Components) -> dict[str, str]:
    """Return the names of the components by the paths of rival manifests. A further scheduler or etcd has another port."""
    documents = installer.static_pods()
    return {
        path: name
        for name, component in components.items()
        for path, container in installer.containers(name, documents).items()
        if documents[path]["spec"].get("hostNetwork")
        and (component["port"] in installer.ports(name, container) or installer.pod_name(documents[path]) == name)
        and disk.is_installed(component)
        and not adoption.pending(component)
    }


def manifest_findings(components: Components) -> list[Finding]:
    return [
        Finding(
            Cause.HOST_SETTING,
            f"{path} starts a second {name}, which can take the place of the formula's process at a restart. Move it away, and "
            "stop the installer that has written it.",
            shlex.join(["mv", "--backup=numbered", path, "/root/"]),
        )
        for path, name in manifests(components).items()
    ]
