"""
What a controller does for the master in ``k8s_rollout.adopt``.
"""

from collections.abc import Mapping

import k8s_core

k8s_core.renew(__file__)
from k8s_core.node.generation import adoption, binaries
from k8s_core.node.operations import takeover
from k8s_core.system import pillar
from k8s_core.system.loader import JOB


def inspect(recipient: str) -> dict[str, str]:
    """Internal. The components that another installer runs here, with their files, encrypted for the public key ``recipient``."""
    return takeover.seal(takeover.inspect(pillar.addresses(JOB)), recipient)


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
