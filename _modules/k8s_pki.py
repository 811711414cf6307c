"""
The master's certificates. Aliases that keep callers of release 0.1.0 working.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.system.pki import issue


def has_ended(path: str) -> bool:
    """
    Tell whether the certificate at ``path`` has expired.

    CLI Example:

    .. code-block:: bash

        salt-run salt.cmd k8s_pki.has_ended /srv/kubernetes_controller/pki/authorities/signer-ca.crt
    """
    return issue.has_ended(path)
