"""
What a controller does for the master in ``k8s_rollout.adopt``, and for what the former installer has left.
"""

from collections.abc import Mapping

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.adoption.inspection import Leftover
from k8s_core.model.config.schema import API
from k8s_core.model.config.sections import KeyType
from k8s_core.node.clients import apiserver
from k8s_core.node.generation import adoption, binaries
from k8s_core.node.operations import leftovers as leftover_files
from k8s_core.node.operations import takeover
from k8s_core.node.probe import dependents
from k8s_core.system import pillar
from k8s_core.system.loader import JOB


def inspect(recipient: str) -> dict[str, str]:
    """Internal. The components that another installer runs here, with their files, encrypted for the public key ``recipient``."""
    return takeover.seal(takeover.with_surroundings(takeover.inspect(pillar.addresses(JOB))), recipient)


def record() -> list[str]:
    """Internal. Record what the components go back to if they fail, or if the adoption is abandoned."""
    config = pillar.valid(JOB, fresh=True)
    releases = [path for download in config["downloads"] for path in binaries.directories(download)]
    return takeover.record(config["components"], [config["log_dir"], *releases])


def stages() -> Mapping[str, str]:
    """Internal. How far the adoption of each component is; empty without one."""
    return adoption.stages(pillar.components(JOB))


def obstacles() -> list[str]:
    """Internal. Why the adopted components cannot go back."""
    return takeover.obstacles(pillar.valid(JOB, fresh=True)["components"])


def finish(authorities: list[str]) -> list[str]:
    """Internal. Give up the way back, and delete the keys of the CAs with these fingerprints. Returns their paths."""
    return takeover.finish(authorities)


def purge() -> bool:
    """Internal. Delete what is left of the adoption."""
    takeover.purge(pillar.valid(JOB, fresh=True)["components"])
    return True


def leftovers() -> list[Leftover]:
    """Internal. The public parts of the certificates and kubeconfigs that another installer has left here."""
    return leftover_files.find()


def new_keys(paths: list[str], key_type: KeyType) -> dict[str, str]:
    """Internal. Make keys of ``key_type`` for the leftovers at ``paths``, and return the public keys."""
    return leftover_files.new_keys(paths, key_type)


def install(renewals: dict[str, dict[str, str]]) -> bool:
    """Internal. Write the ``renewals`` of leftovers, with the keys of ``new_keys``."""
    leftover_files.install(renewals)
    return True


def proxy_server() -> dict[str, str]:
    """Internal. The ``server`` of kube-proxy's DaemonSet; empty without one."""
    return {"server": dependents.proxy_server(apiserver.Client(pillar.components(JOB)[API]).find)}


def connect(url: str) -> dict[str, str]:
    """Internal. The ``error`` of a connection from this machine to ``url``; empty if it succeeds."""
    return {"error": dependents.connection_error(url)}
