"""This module collects a controller's part of ``k8s_rollout.support``."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.report import support
from k8s_core.system.loader import CALL


def collect(homes: dict[str, str]) -> dict[str, Any]:
    """
    Internal. Return versions, recent journals without secrets, and what could not be collected. ``homes`` has the directory of
    each component.
    """
    return support.collect(CALL, homes)
