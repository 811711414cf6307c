"""This module reports when a controller's certificates expire."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.system import pillar
from k8s_core.system.loader import CALL
from k8s_core.system.pki import expiry as certificates


def expiry(within_days: float | None = None, short_lived: bool = False) -> dict[str, Any]:
    """
    Return the expiry of the certificates that this controller's components use, as {component: {file: details}}. The details are
    ``days`` (remaining), ``until`` and ``subject``. Each is None if the certificate cannot be read.

    within_days
        List only certificates that expire within this many days (default: all).
    short_lived
        True: ``within_days`` matches a short-lived certificate only in the last sixth of its lifetime, because renewal starts in
        the last third (default False).

    CLI Example:

    .. code-block:: bash

        salt -L controller-1,controller-2,controller-3 k8s_certificate.expiry
        salt -L controller-1,controller-2,controller-3 k8s_certificate.expiry within_days=30
    """
    return certificates.expiry(pillar.valid(CALL, fresh=True)["components"], within_days, short_lived)
