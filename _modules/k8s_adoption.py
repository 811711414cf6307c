"""This module runs a controller's steps of ``k8s_rollout.adopt``, and renews the certificates that the former installer left."""

from collections.abc import Mapping

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.clients import apiserver
from k8s_core.machine.generation import adoption, binaries
from k8s_core.machine.operations import leftovers as leftover_files
from k8s_core.machine.operations import takeover
from k8s_core.machine.probe import dependents
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Components
from k8s_core.model.runs.call import CallOptions
from k8s_core.model.runs.view import View
from k8s_core.system import calls, deployed, pillar, salt_minion
from k8s_core.system.calls import offer, offer_with
from k8s_core.system.loader import CALL


def run(function: str, options: CallOptions, view: View | None = None) -> dict[str, object]:
    """Internal. Call a function that this module offers to the master, with the configuration that ``view`` names."""
    with deployed.viewing(CALL, view):
        return calls.serve(CALL, globals(), function, options)


def stages() -> Mapping[str, str]:
    """Internal. Return the adoption stage of each component, for ``revert.sls``; empty if there is no adoption."""
    return adoption.stages(pillar.components(CALL))


def _components() -> Components:
    return pillar.valid(CALL, fresh=True)["components"]


@offer
def inspect(recipient: str) -> dict[str, str]:
    """Return another installer's components and their files, encrypted for the public key ``recipient``."""
    return takeover.seal(takeover.with_surroundings(takeover.inspect(salt_minion.addresses(CALL))), recipient)


@offer
def record() -> list[str]:
    """Record the former installer's components, to restore them if a takeover fails or the adoption is abandoned."""
    config = pillar.valid(CALL, fresh=True)
    releases = [path for download in config["downloads"] for path in binaries.directories(download)]
    return takeover.record(config["components"], [config["log_dir"], *releases])


@offer
def proxy_server() -> str:
    """Return the API URL that kube-proxy's DaemonSet uses; empty if there is no such DaemonSet."""
    return dependents.proxy_server(apiserver.Client(pillar.components(CALL)[API]).find)


obstacles = offer_with(_components, takeover.obstacles)
finish = offer(takeover.finish)
purge = offer_with(_components, takeover.purge)
leftovers = offer(leftover_files.find)
new_keys = offer(leftover_files.new_keys)
install = offer(leftover_files.install)
