"""
CertificateSigningRequests, if the signer's key does not leave the master.
"""

import os
import sys
from typing import Any

BESIDE = os.path.join(os.path.dirname(os.path.dirname(os.path.realpath(__file__))), "_utils")
if BESIDE not in sys.path:  # as in k8s_rollout
    sys.path.insert(0, BESIDE)

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master import signer
from k8s_core.master.command import checked
from k8s_core.master.report import output
from k8s_core.model.arguments import OptionalName, Switch
from k8s_core.system import pillar
from k8s_core.system.loader import __context__

output.quiet()


@checked()
def sign(cluster: OptionalName = None, test: Switch = False) -> dict[str, Any]:
    """
    Sign all approved CertificateSigningRequests with the key that only the master has.

    cluster
        Its name. Needed only if the master has several.
    test
        True: say what would be signed, and answer none.

    For a cluster with ``pki:authorities:signer:key_on_nodes: false``. It serves the signers of Kubernetes for clients and
    kubelets, by their rules. A request against them fails, and says why in its status. Nobody gets a certificate of
    ``system:masters``.

    Returns what became of each request. The exit status is 1 if one was refused.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_csr.sign
    """
    try:
        pillar.choose(cluster)
        found = signer.run(pillar.cluster(pillar.declared()), test)
    except (CommandExecutionError, OSError) as exc:
        __context__["retcode"] = 1
        return {"retcode": 1, "error": str(exc)}
    __context__["retcode"] = int(not all(one.ok for one in found))
    return {"requests": {one.name: output.printable(one.said) for one in found}, "retcode": __context__["retcode"]}
