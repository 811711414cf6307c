"""This module runs a controller's steps of ``k8s_rollout.adopt``, and renews the certificates that the former installer left."""

from collections.abc import Mapping

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.clients import apiserver
from k8s_core.machine.generation import adoption, binaries
from k8s_core.machine.operations import leftovers as leftover_files
from k8s_core.machine.operations import takeover
from k8s_core.machine.probe import dependents
from k8s_core.model.adoption.inspection import Leftover
from k8s_core.model.config.schema import API
from k8s_core.model.config.sections import KeyType
from k8s_core.system import pillar, salt_minion
from k8s_core.system.loader import CALL


def inspect(recipient: str) -> dict[str, str]:
    """Internal. Return another installer's components and their files, encrypted for the public key ``recipient``."""
    return takeover.seal(takeover.with_surroundings(takeover.inspect(salt_minion.addresses(CALL))), recipient)


def record() -> list[str]:
    """Internal. Record the former installer's components, to restore them if a takeover fails or the adoption is abandoned."""
    config = pillar.valid(CALL, fresh=True)
    releases = [path for download in config["downloads"] for path in binaries.directories(download)]
    return takeover.record(config["components"], [config["log_dir"], *releases])


def stages() -> Mapping[str, str]:
    """Internal. Return the adoption stage of each component; empty if there is no adoption."""
    return adoption.stages(pillar.components(CALL))


def obstacles() -> list[str]:
    """Internal. Return the reasons why the adoption cannot be abandoned on this controller."""
    return takeover.obstacles(pillar.valid(CALL, fresh=True)["components"])


def finish(authorities: list[str]) -> list[str]:
    """Internal. Make the adoption final, delete the keys of the CAs with these fingerprints, and return the keys' paths."""
    return takeover.finish(authorities)


def purge() -> bool:
    """Internal. Delete what is left of the adoption."""
    takeover.purge(pillar.valid(CALL, fresh=True)["components"])
    return True


def leftovers() -> list[Leftover]:
    """Internal. Return the public parts of the certificates and kubeconfigs that the former installer has left here."""
    return leftover_files.find()


def new_keys(paths: list[str], key_type: KeyType) -> dict[str, str]:
    """Internal. Make keys of ``key_type`` for the leftovers at ``paths``, and return the public keys."""
    return leftover_files.new_keys(paths, key_type)


def install(renewals: dict[str, dict[str, str]]) -> bool:
    """Internal. Install the renewed leftover certificates, together with the keys that ``new_keys`` created."""
    leftover_files.install(renewals)
    return True


def proxy_server() -> dict[str, str]:
    """Internal. Return the API URL that kube-proxy's DaemonSet uses, as ``server``; empty if there is no such DaemonSet."""
    return {"server": dependents.proxy_server(apiserver.Client(pillar.components(CALL)[API]).find)}


def connect(url: str) -> dict[str, str]:
    """Internal. Connect from this machine to ``url``, and return the ``error``, which is empty on success."""
    return {"error": dependents.connection_error(url)}
