"""This module has the phase that names the other minions which get the cluster's pillar."""

from collections.abc import Iterator

from k8s_core.master.engine.step import Run, Step, phase, warning
from k8s_core.master.minions import audience
from k8s_core.model.config.parse import clusters
from k8s_core.model.etcd import bootstrap
from k8s_core.model.util import messages

TITLE = "Check who gets the pillar"
MAX_NAMES = 20


@phase("")
def report(run: Run) -> Iterator[Step]:
    """Warn of minions that get the pillar and are no controllers. One that this run removes still needs it."""
    declaration, cluster = run.declaration, run.request.cluster
    own = [*run.config["controllers"], *bootstrap.controllers(run.cluster.state), run.transport.opts["id"]]
    foreign = clusters.foreign_machines(declaration.stored, declaration.name(cluster))
    assert run.basis.copy
    found = audience.strangers(declaration, run.basis.copy.declared, own, foreign)
    if found.certain:
        more = f" Probably also: {messages.some(found.unchecked, MAX_NAMES)}." if found.unchecked else ""
        verdict = f"get its pillar: {messages.some(found.certain, MAX_NAMES)}.{more}"
    elif found.likely:  # other suspects may only share a harmless file, or have an outdated pillar in the cache
        verdict = f"top.sls assigns its pillar to them: {messages.some(found.likely, MAX_NAMES)}."
    else:
        return
    yield warning(
        TITLE,
        f"These minions are no controllers of this cluster, but {verdict} "
        "In top.sls, assign it only to the exact IDs of the controllers and the master (docs/install.md, 'Declare the cluster'). "
        "Unless you trust those minions, change the passwords that the pillar has.",
    )
