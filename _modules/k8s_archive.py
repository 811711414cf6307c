"""
Former versions of the master's irreplaceable files.
"""

import contextlib
import os
from typing import Any

from salt.exceptions import CommandExecutionError, SaltInvocationError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master import cluster
from k8s_core.master.pki import archive
from k8s_core.master.transport import Transport
from k8s_core.system.loader import __context__, __opts__
from k8s_core.system.pki import fingerprints


def listed(directory: str, name: str = "**") -> list[str]:
    """
    Return the paths of the kept versions, the latest first.

    directory
        The directory of certificates.
    name
        Path below it of the file that was replaced (default: all).

    CLI Example:

    .. code-block:: bash

        salt-run salt.cmd k8s_archive.listed /srv/kubernetes_controller/pki authorities/kubernetes-ca.key
    """
    return archive.listed(directory, name)


def restore(directory: str, name: str, source: str | None = None) -> str | dict[str, Any]:
    """
    Restore a lost CA, key or certificate of the master. Returns a sentence that names the source.

    directory
        The directory of certificates.
    name
        Path below it: ``authorities/…`` or ``shared/…``.
    source
        Absolute path of the file in a backup (default: the latest copy on this master that fits).

    Fails, with the cause and exit status 1, if the source does not fit what is left (the key of a certificate, the certificate of
    a key), or is another encryption key than the controllers use. A file that is there and another is kept first.

    CLI Example:

    .. code-block:: bash

        salt-run salt.cmd k8s_archive.restore /srv/kubernetes_controller/pki authorities/kubernetes-ca.key
        salt-run salt.cmd k8s_archive.restore /srv/kubernetes_controller/pki shared/encryption-key1 /backup/key1
    """
    if __opts__.get("__role") != "master":
        return archive.restore(directory, name, source)

    def live(text: str) -> bool | None:
        with contextlib.closing(Transport(__opts__)) as transport:
            responses = transport.call(cluster.read(directory).get("nodes", ()), "k8s_controller.holds").values()
        reports = [status["keys"] for status in responses if isinstance(status, dict) and "keys" in status]
        used = {report["encryption"].get(os.path.basename(name)) for report in reports} - {None}
        return fingerprints.of_secret(text) in used if used else None

    try:
        return archive.restore(directory, name, source, live)
    except (CommandExecutionError, SaltInvocationError) as exc:  # salt-run would print a traceback
        __context__["retcode"] = 1
        return {"error": str(exc), "retcode": 1}  # salt-run takes its exit status only from the returned value
