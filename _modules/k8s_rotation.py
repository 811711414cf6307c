"""This module reports on rotations of CAs and of the service account key. It runs on the master."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.pki import rotation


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
