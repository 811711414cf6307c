"""This module rehearses a change on all controllers, and rolls nothing out."""

from collections.abc import Iterator
from dataclasses import replace

from k8s_core.master.controllers.steps import Apply, Survey, options
from k8s_core.master.engine.step import Plan, Run, Step, refusal, warning
from k8s_core.master.workflows import kubelets, refusals
from k8s_core.model.config.parse import normalise
from k8s_core.model.config.schema import API, PILLAR
from k8s_core.model.config.types import Config
from k8s_core.model.runs.request import OVERRIDABLE, Request, command

TITLE = "Run preflight and rehearsal"
NOT_REHEARSED = {"controllers", "workers"} | OVERRIDABLE - {"rollout"}  # no sandbox shows what these sections do


def rehearse(config: Config, request: Request) -> Iterator[Step]:
    """Run the checks of a deploy. Unlike in a deploy, ``pillar={...}`` may change any setting of the control plane."""
    if sections := sorted(NOT_REHEARSED & {*request.pillar.get(PILLAR, {})}):
        keys = ", ".join(f"{PILLAR}:{section}" for section in sections)
        advice = f"Write it into the pillar, and preview it with `{command(request, 'plan')}`."
        yield refusal(TITLE, f"pillar={{...}}: {keys} cannot be rehearsed. {advice}")
        return
    yield Survey()
    yield Plan("Check the nodes' declaration", kubelets.check_declaration)
    yield Plan("Check the change", refusals.of_rollout)
    yield Plan(TITLE, _on_controllers)


def _on_controllers(run: Run) -> Iterator[Step]:
    config, statuses = run.config, run.cluster.controllers
    nodes = [node for node, status in statuses.items() if API in status["live"]]
    if run.cluster.unsynced:
        return
    if not any(statuses[node]["health"]["serving"] for node in nodes):
        advice = command(run.request, "status" if nodes else "deploy")
        yield refusal(TITLE, f"No API server is ready, so there is nothing to compare the change with.\n  Next: {advice}")
        return
    if others := [node for node in statuses if node not in nodes]:
        yield warning(TITLE, f"Not checked: {', '.join(others)}, where no API server is installed yet.")
    # In manual mode, no package is installed for the shared address.
    common = options(config, mode="manual", rehearsal={**config["rollout"]["rehearsal"], "enabled": True, "data": "snapshot"})
    overrides = {**normalise.form(run.request.pillar.get(PILLAR, {})), **common.overrides}
    yield Apply(TITLE, nodes, ["rehearsal"], replace(common, overrides=overrides, keep_releases=True, preview=True))
