"""
What a controller does for the master in ``k8s_rollout.reboot``.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.config.schema import API
from k8s_core.model.status import BootStatus
from k8s_core.node.cluster import admission
from k8s_core.node.operations import reboot
from k8s_core.node.report import health
from k8s_core.system import pillar
from k8s_core.system.loader import JOB


def status() -> BootStatus:
    """Internal. The id of this boot, and whether a reboot is under way."""
    return reboot.status()


def required() -> bool:
    """Internal. Whether the system requires a reboot."""
    return reboot.is_required()


def problems() -> list[str]:
    """Internal. What the health check finds, apart from backups."""
    return health.before_reboot(pillar.valid(JOB, fresh=True))


def begin(boot_id: str, overrides: dict[str, Any]) -> bool:
    """
    Internal. Drain this controller and reboot it, if it is still in the boot ``boot_id``. ``overrides`` is the pillar of this
    run.
    """
    reboot.reboot(JOB, boot_id, overrides)
    return True


def start() -> bool:
    """Internal. Start what ``begin`` has stopped."""
    reboot.start(pillar.valid(JOB, fresh=True))
    return True


def settle() -> bool:
    """Internal. Wait until an API server that has just started admits what the others do."""
    if api := pillar.components(JOB, fresh=True).get(API):
        admission.wait(api)
    return True
