"""This module runs a controller's steps of a backup or restore, when the master calls for them."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.operations import orders
from k8s_core.model.runs.order import Order
from k8s_core.system.loader import CALL


def step(what: str, order: Order) -> dict[str, Any]:
    """Internal. Run one step of a backup or restore; see ``k8s_core.machine.operations.orders.step``."""
    return orders.step(CALL, what, order)
