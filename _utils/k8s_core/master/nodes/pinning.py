"""This module pins the nodes' programs at their first use, and keeps a node from running any other file."""

from collections.abc import Iterator

from k8s_core.master.controllers import pinning
from k8s_core.master.controllers.steps import known_pins
from k8s_core.master.engine.step import Run, Step
from k8s_core.model.config.derive import pins
from k8s_core.model.config.derive.pins import Witness
from k8s_core.model.config.schema import ARCHITECTURES


def record(run: Run, follows_pillar: bool) -> Iterator[Step]:
    """
    Yield the step that records the pins that the nodes agree on.

    Call it only after all nodes have downloaded, or the first worker that claims to have a new release would decide alone.
    """
    return pinning.record(run, _witnesses(run), follows_pillar)


def errors(run: Run) -> dict[str, str]:
    """Return by node why it may not run the programs that it has."""
    return {name: " ".join(texts) for name, texts in pins.errors(known_pins(run), _witnesses(run)).items()}


def _witnesses(run: Run) -> list[Witness]:
    """Return the nodes' reports. A worker is not trusted, so it is heard only on the programs that are declared for it."""
    return [
        Witness(node.name, node.target.node.is_controller, pins.installed(row, node.machine["checksums"].get(row["program"], "")))
        for node in run.nodes
        if node.target and node.machine and node.machine["arch"] in ARCHITECTURES.values()
        for row in node.target.downloads(node.machine["arch"])
    ]
