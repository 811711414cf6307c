"""This module reports on rotations of CAs and of the service account key. It runs on the master."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.pki import rotation
from k8s_core.model.config.types import Pki


def status(directory: str) -> dict[str, str]:
    """
    Return the stage of each unfinished rotation of a CA or of the service account key, as {name: message}, or {} if there is
    none. If a stage cannot be read, the message says what to do.

    directory
        The master's ``pki:directory``.

    CLI Example:

    .. code-block:: bash

        salt-run salt.cmd k8s_rotation.status /srv/kubernetes_controller/pki
    """
    return rotation.status(directory)


def plan(
    pki: Pki, authority: str | list[str] | None = None, until: str | None = None, overlap: bool = True
) -> rotation.RotationPlan:
    """Deprecated. Return the remaining stages of a rotation; see ``k8s_core.master.pki.rotation.plan``."""
    return rotation.plan(pki, authority, until, overlap)


# Aliases that keep callers of release 0.1.0 working.


def said(name: str, step: rotation.RotationStage) -> str:
    """Deprecated. Describe ``step`` (trust, sign, drop or end) of the rotation of ``name``, a CA or service-account."""
    return rotation.describe(name, step)
