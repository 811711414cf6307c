"""This module has a controller's reboot, its repairs and its journals. They are rare, so a survey does not load them."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.cluster import admission
from k8s_core.machine.operations import reboot as rebooting
from k8s_core.machine.operations import repair
from k8s_core.machine.report import health as checks
from k8s_core.machine.report import support
from k8s_core.machine.rollout import together
from k8s_core.model.config import schema
from k8s_core.model.config.types import Components, ControllerConfig
from k8s_core.model.runs.call import CallOptions
from k8s_core.model.runs.view import View
from k8s_core.system import calls, deployed, pillar, waiting
from k8s_core.system.calls import offer, offer_with
from k8s_core.system.loader import CALL


def run(function: str, options: CallOptions, view: View | None = None) -> dict[str, object]:
    """Internal. Call a function that this module offers to the master, with the configuration that ``view`` names."""
    with deployed.viewing(CALL, view):
        return calls.serve(CALL, globals(), function, options)


def _config() -> ControllerConfig:
    return pillar.valid(CALL, fresh=True)


def _components() -> Components:
    """Return the components; none if the pillar is invalid."""
    return pillar.components(CALL, fresh=True)


@offer
def settle() -> None:
    """Wait until an API server that has just started admits the same requests as the other API servers."""
    if api := _components().get(schema.API):
        waiting.pause(admission.delay_s(api))


journals = offer_with(lambda: CALL, support.collect)
reboot_problems = offer_with(_config, checks.before_reboot)
reboot = offer_with(lambda: CALL, rebooting.reboot)
resume = offer_with(_config, rebooting.start)
start = offer_with(lambda: pillar.valid(CALL)["components"], together.start)
move_data_aside = offer_with(lambda: _components()["etcd"], repair.move_data_aside)
restart_apiserver = offer_with(lambda: _components()[schema.API], repair.restart_apiserver)
