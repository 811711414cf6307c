"""This module reads the conditions of an object, and tells why a pod is not ready."""

from collections.abc import Mapping
from typing import Any

Object = Mapping[str, Any]
MAX_MESSAGE = 300


def condition(document: Object, name: str) -> Mapping[str, str]:
    return next((own for own in document.get("status", {}).get("conditions") or () if own["type"] == name), {})


def is_ready(pod: Object) -> bool:
    return condition(pod, "Ready").get("status") == "True"


def why_not_ready(pod: Object, is_secret: bool = False) -> str:
    """Return the kubelet's reason. An init container comes first, because the others only say that they wait for it."""
    status = pod.get("status", {})
    containers = [own for key in ("initContainerStatuses", "containerStatuses") for own in status.get(key) or ()]
    states = [state for own in containers if not own.get("ready") for state in own["state"].values()]
    return described(next((state for state in (status, *states) if state.get("reason")), {}), is_secret) or "not ready"


def described(state: Object, is_secret: bool) -> str:
    """Return the reason and message of a state or condition. A message may quote the object, so a secret one gets none."""
    message = "" if is_secret else " ".join(state.get("message", "").split())[:MAX_MESSAGE]
    return ": ".join(filter(None, [state.get("reason"), message]))
