"""This module runs a controller's steps of ``k8s_rollout.reboot``."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.cluster import admission
from k8s_core.machine.operations import boot, reboot
from k8s_core.machine.report import health
from k8s_core.model.config.schema import API
from k8s_core.model.nodes.node_reports import BootStatus
from k8s_core.system import pillar
from k8s_core.system.loader import CALL


def status() -> BootStatus:
    """Internal. Return the boot ID, and whether a reboot is under way."""
    return boot.status()


def required() -> bool:
    """Internal. Return whether the system requires a reboot."""
    return boot.is_required()


def problems() -> list[str]:
    """Internal. Return the problems that the health check finds, except those of backups."""
    return health.before_reboot(pillar.valid(CALL, fresh=True))


def begin(boot_id: str, overrides: dict[str, Any]) -> bool:
    """
    Internal. Shut this controller's components down gracefully and reboot it, unless its boot ID already differs from
    ``boot_id``. ``overrides`` has the pillar overrides of this run.
    """
    reboot.reboot(CALL, boot_id, overrides)
    return True


def start() -> bool:
    """Internal. Start what ``begin`` has stopped."""
    reboot.start(pillar.valid(CALL, fresh=True))
    return True


def settle() -> bool:
    """Internal. Wait until an API server that has just started admits the same requests as the other API servers."""
    if api := pillar.components(CALL, fresh=True).get(API):
        admission.wait(api)
    return True
