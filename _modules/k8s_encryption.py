"""This module reports on encryption at rest: the live configuration, and the objects that are still under an old key."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.cluster import encrypted
from k8s_core.model.config.types import Component
from k8s_core.model.keys.configuration import LiveEncryption
from k8s_core.system import pillar
from k8s_core.system.loader import CALL


def live() -> LiveEncryption:
    """
    Return how this controller's API server encrypts data at rest. The result has ``serves`` (bool), ``providers`` ({resource:
    list of pairs}), ``elsewhere`` (the resources stored in a separate etcd, including wildcards) and ``declared`` (the
    deployed value of the pillar key ``encryption``).

    Each pair is a provider type and a key name, or the provider's options if it has no keys. The first pair is used for writes.

    CLI Example:

    .. code-block:: bash

        salt -L controller-1,controller-2,controller-3 k8s_encryption.live
    """
    return encrypted.live(CALL)


def left(row: Component | None = None) -> dict[str, int]:
    """
    Count the stored objects that are not encrypted with the current write key, as {resource: count}.

    row
        Leave this out on the command line. Other modules can pass the kube-apiserver entry of the configuration's ``components``,
        or its ``api`` part.

    Queries etcd directly. {} means that no such objects remain.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_encryption.left
    """
    return encrypted.left(CALL.bind(row) if isinstance(row, dict) else pillar.api_server(CALL))
