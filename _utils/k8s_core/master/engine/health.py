"""Collects the health of the controllers for the record of a run."""

from collections.abc import Mapping

from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.model.controllers.status import Health
from k8s_core.system.waiting import Deadline

HEALTH_S = 20  # a short timeout, because the result is needed only for the record


def complete(run: Run) -> None:
    """Fetch the health of the controllers that have not reported it since they were last changed."""
    controllers = [controller for controller in run.cluster.controllers if controller not in run.health]
    note(run, run.transport.ask(controllers, remote.controller.health(), give_up=Deadline(HEALTH_S).is_over).results)


def note(run: Run, responses: Mapping[str, Health | None]) -> None:
    """Store the well-formed health reports among ``responses`` in ``run.health``."""
    for controller, health in responses.items():
        if isinstance(health, dict) and "serving" in health and isinstance(health.get("certificates"), dict):
            run.health[controller] = health
