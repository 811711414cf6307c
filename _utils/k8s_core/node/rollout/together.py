"""A change that all controllers make together: each stands still with its next generation until all do, and then all start."""

from k8s_core.model.config.rows import Components, Row
from k8s_core.node.backup import data
from k8s_core.node.component import process
from k8s_core.node.generation import disk, owners, store
from k8s_core.system import processes


def stop_and_promote(row: Row) -> str:
    """
    Stop a component and promote its declared generation, which passed its rehearsal; nothing starts. Returns the generation.

    ``good`` stays where it is, so the next run gates what was started meanwhile, and knows the way back.
    """
    generation = store.prepare(row)
    if disk.links(row["home"])["live"]:
        processes.systemctl("stop", f"{row['name']}.service")
    store.promote(row["home"], generation)
    process.install_unit(row)
    owners.fix_ownership(row)
    return generation


def start(components: Components) -> list[str]:
    """Start all components of this node, in systemd's own order, and wait for none. Returns their names."""
    data.refuse_if_held(components)
    units = [f"{name}.service" for name in components]
    processes.systemctl("reset-failed", *units, check=False)
    processes.systemctl("start", "--no-block", *units)
    return list(components)
