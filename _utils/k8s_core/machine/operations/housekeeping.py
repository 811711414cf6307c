"""Tidy a controller that has nothing to change. A test run skips this, and none of it is reported as a change."""

from k8s_core.errors import suppress
from k8s_core.machine.backup import transfer
from k8s_core.machine.clients import readiness
from k8s_core.machine.cluster import identity, revision
from k8s_core.machine.generation import binaries, build
from k8s_core.machine.preflight import published
from k8s_core.machine.probe import gate
from k8s_core.machine.rehearsal import sandbox
from k8s_core.machine.rollout import decision
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components
from k8s_core.model.util.job import Job
from k8s_core.system import pillar


def run(job: Job, components: Components) -> None:
    """Remove what killed runs left, and refresh what is recorded and published. Never raises: the next run tries again."""
    with suppress(Exception):
        build.sweep_drafts()
    with suppress(Exception):
        sandbox.sweep()
    with suppress(Exception):
        transfer.sweep(next(iter(components.values()))["snapshots"]["directory"])
    with suppress(Exception):
        for download in pillar.load(job).get("downloads", []):
            binaries.missing(download, update_record=True)
    for component in components.values():
        with suppress(Exception):
            _learn_identity(component)
    with suppress(Exception):
        if API in components and readiness.serves(components[API]):
            published.publish(components)
            revision.checkpoint(components.get("etcd") or components[API])


def _learn_identity(component: Component) -> None:
    if not identity.is_known(component) and decision.compare(component) == (None, {}) and gate.probe(component).ok:
        identity.remember(component)
