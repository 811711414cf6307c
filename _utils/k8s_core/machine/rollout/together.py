"""A change that all controllers make together: each stays stopped with its next generation until all are, and then all start."""

from k8s_core.machine.cluster import revision
from k8s_core.machine.etcd import hold
from k8s_core.machine.generation import disk, owners, service, store
from k8s_core.machine.rollout import connections
from k8s_core.model.config.types import Component, Components
from k8s_core.system import processes


def stop_and_promote(component: Component) -> None:
    """
    Stop a component and promote its declared generation, which passed its rehearsal; nothing starts.

    ``good`` stays where it is, so the next run gates what was started meanwhile, and can roll back.
    """
    generation = store.prepare(component)
    connections.forget(component)  # new keys cut off kubelets on purpose
    if disk.is_installed(component):
        revision.checkpoint(component)
        processes.systemctl("stop", f"{component['name']}.service")
    store.promote(component["home"], generation)
    service.install_unit(component)
    owners.fix_ownership(component)


def start(components: Components) -> list[str]:
    """Start all components of this controller, in systemd's own order, and wait for none. Returns their names."""
    hold.refuse_if_held(components)
    processes.start(*components)
    return list(components)
