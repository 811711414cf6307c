"""Find a process in a component's place that this formula did not start."""

from k8s_core.machine.etcd import datadir
from k8s_core.machine.generation import adoption, disk
from k8s_core.model.config.types import Component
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
