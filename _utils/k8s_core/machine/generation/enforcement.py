"""Tell whether the declared API server enforces the Pod Security level ``baseline``, without asking etcd."""

import os
import re

from k8s_core.machine.generation import adoption, disk
from k8s_core.model.config.derive import pod_security
from k8s_core.model.config.derive.pod_security import BASELINE, PRIVILEGED
from k8s_core.model.config.types import Component
from k8s_core.system import files

FILE = "founding.json"  # this controller's copy of the fact that ``machine.cluster.founding`` keeps in etcd


def default_level(api: Component) -> str:
    """Return the level that is enforced in a namespace without a label; "" without the formula's admission configuration."""
    if not (mode := _mode(api)):
        return ""
    return BASELINE if mode == "enforce" or (mode == "auto" and _is_default(api)) else PRIVILEGED


def only_warns(api: Component, unless_chosen: bool) -> bool:
    """Tell whether pods beyond ``baseline`` get only a warning. With ``unless_chosen``, the operator must not have said so."""
    return default_level(api) == PRIVILEGED and not (unless_chosen and _mode(api) == "warn")


def record_path(api: Component) -> str:
    return os.path.join(api["home"], FILE)


def _mode(api: Component) -> str:
    return api["files"].get(pod_security.FILE, {}).get("pod_security", "")


def _is_default(api: Component) -> bool:
    """Tell whether the cluster enforces unless the pillar says otherwise. Without a record, an API server stays as it is."""
    if record := files.load(record_path(api)):
        return bool(record.get("enforces"))
    if disk.is_installed(api):
        live = files.text(os.path.join(api["home"], "live", pod_security.FILE))
        return bool(re.search(rf"^\s*enforce: {BASELINE}$", live, re.M))
    # This is a forecast for plan and preflight. No API server has its first start before there is a record.
    return not (api["adopt"] or adoption.pending(api))
