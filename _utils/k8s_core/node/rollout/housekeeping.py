"""What a real run does on a node that has nothing to change, and a test run does not. None of it is reported as a change."""

from k8s_core.errors import suppress
from k8s_core.model.config.rows import Components, Row
from k8s_core.model.config.schema import API
from k8s_core.node.backup import transfer
from k8s_core.node.component import binaries, endpoint, gate, identity
from k8s_core.node.generation import build
from k8s_core.node.preflight import published
from k8s_core.node.rehearsal import sandbox
from k8s_core.node.rollout import decision
from k8s_core.system import pillar


def run(components: Components) -> None:
    """Remove what killed runs left, and refresh what this node records and publishes. Never raises: the next run tries again."""
    with suppress(Exception):
        build.sweep_drafts()
    with suppress(Exception):
        sandbox.sweep()
    with suppress(Exception):
        transfer.sweep(next(iter(components.values()))["snapshots"]["directory"])
    with suppress(Exception):
        for download in pillar.load().get("downloads", []):
            binaries.missing(download, update_record=True)
    for row in components.values():
        with suppress(Exception):
            _learn_identity(row)
    with suppress(Exception):
        if API in components and endpoint.serves(components[API]):
            published.publish(components)


def _learn_identity(row: Row) -> None:
    if not identity.is_known(row) and decision.compare(row) == (None, {}) and gate.probe(row).ok:
        identity.remember(row)
