"""Identify the keys of a KMS v2 provider. It rotates them under one name, so the name does not tell an object's key."""

import hashlib
import re
import time

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import apiserver
from k8s_core.model.config.types import Component
from k8s_core.system import protobuf, waiting

# What the API server tells of the key id that the plugin named last, each minute: k8s.io/apiserver 0.37.2,
# pkg/storage/value/encrypt/envelope/metrics. Its label has the hash that ``of_value`` computes.
KEY_METRIC = re.compile(r"^apiserver_envelope_encryption_key_id_hash_status_last_timestamp_seconds\{(.*)\} (\S+)$", re.M)
TIMEOUT_S, PAUSE_S = 120, 2  # it asks the plugin each minute, and for /readyz if its last response is 20 s old
KEY_ID = 2  # field of EncryptedObject in pkg/storage/value/encrypt/envelope/kmsv2/v2/api.proto


def in_use(api: Component, name: str, since: float) -> str:
    """
    Return the fingerprint of the key with which the KMS provider ``name`` encrypts now. Raises FormulaError.

    The plugin may have rotated its key, so this waits until the API server has queried it after ``since`` (seconds since the
    epoch).
    """
    for _ in waiting.attempts(TIMEOUT_S, PAUSE_S):
        reported, key = _last_reported(api, name)
        if reported > since:
            return key
        apiserver.is_ready(api)
    raise FormulaError(
        f"KMS {name} has not responded to the API server for {time.time() - reported:.0f} s, so the key in use is not known. Fix "
        "the plugin on this controller, and run this again."
    )


def _last_reported(api: Component, name: str) -> tuple[float, str]:
    """Return when the plugin last told this controller's API server its key, and the fingerprint of that."""
    samples = []
    for labels, when in KEY_METRIC.findall(apiserver.Client(api).send("/metrics")["body"]):
        known = dict(re.findall(r'(\w+)="([^"]*)"', labels))
        if known.get("provider_name") == name and known.get("key_id_hash"):
            samples.append((float(when), known["key_id_hash"]))
    if not samples:
        raise FormulaError(
            f"the API server's /metrics has no key of KMS {name}, so it is not known which objects have an old one. The metric "
            "appears a minute after the API server starts, if the plugin responds."
        )
    return max(samples)


def of_value(stored: bytes) -> str:
    """Return the fingerprint of the key of a stored value, given without its provider's prefix; "" if that is not known."""
    with suppress(ValueError):
        for number, value in protobuf.fields(stored):
            if number == KEY_ID and isinstance(value, bytes):
                return f"sha256:{hashlib.sha256(value).hexdigest()}"
    return ""
