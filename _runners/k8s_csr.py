"""This runner signs CertificateSigningRequests for clusters whose signer key stays on the master."""

import contextlib
import os
import sys
from typing import Any

BESIDE = os.path.join(os.path.dirname(os.path.dirname(os.path.realpath(__file__))), "_utils")
if BESIDE not in sys.path:  # as in k8s_rollout
    sys.path.insert(0, BESIDE)

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.commands.runner import Runner
from k8s_core.master.minions.transport import Transport
from k8s_core.master.pki import signer
from k8s_core.master.report import terminal
from k8s_core.model.runs.arguments import KnownName, Switch
from k8s_core.system import files
from k8s_core.system.loader import __context__, __opts__

RUNNER = Runner("k8s_csr", __opts__, __context__)


@RUNNER.command()
def sign(cluster: KnownName = None, test: Switch = False, **environments: Any) -> dict[str, Any]:
    """
    Sign all approved CertificateSigningRequests with the signer key that stays on the master.

    cluster
        Cluster name. Required only if the master manages several clusters.
    test
        True: dry run; show what would be signed, and update no request.
    saltenv, pillarenv
        Salt environments of the formula and the pillar (default: each machine's own).

    Use this with ``pki:authorities:signer:key_on_nodes: false``. It handles Kubernetes' built-in client and kubelet signers and
    enforces their rules. A request that breaks them is marked as failed, with the reason in its status. It never issues a
    certificate for ``system:masters``.

    Returns the result of each request. Exits with 1 if a request is refused or cannot be updated, if no API server responds, or
    if the master is not this cluster's signer.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_csr.sign
    """
    declaration = RUNNER.declaration(**environments)
    try:
        with contextlib.closing(Transport(__opts__, declaration.saltenv, declaration.pillarenv)) as transport:
            in_force = declaration.in_force(cluster)
            requests = signer.run(transport, declaration.formula, in_force.resolve(in_force.declared(cluster)), test)
    except (CommandExecutionError, OSError) as exc:
        __context__["retcode"] = 1
        return {"retcode": 1, "error": files.explain(exc)}
    __context__["retcode"] = int(not all(request.ok for request in requests))
    messages = {request.name: terminal.printable(request.message) for request in requests}
    return {"requests": messages, "retcode": __context__["retcode"]}
