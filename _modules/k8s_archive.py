"""This module lists and restores the archived versions of the master's CAs, keys and certificates."""

import contextlib
import os
from typing import Any

from salt.exceptions import CommandExecutionError, SaltInvocationError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.minions import orders, remote
from k8s_core.master.minions.transport import Transport
from k8s_core.master.pki import archive
from k8s_core.master.state import cluster
from k8s_core.model.runs import arguments
from k8s_core.system.loader import __context__, __opts__
from k8s_core.system.pki import fingerprints


def listed(directory: str, name: str = "**") -> list[str]:
    """
    Return the paths of the keys and certificates that the master archived when it replaced them, newest first.

    directory
        The master's ``pki:directory``.
    name
        Path of the replaced file, relative to ``directory`` (default: all files).

    CLI Example:

    .. code-block:: bash

        salt-run salt.cmd k8s_archive.listed /srv/kubernetes_controller/pki authorities/kubernetes-ca.key
    """
    _check(directory=directory, name=name)
    return archive.listed(directory, name)


def restore(directory: str, name: str, source: str | None = None) -> str | dict[str, Any]:
    """
    Restore a lost CA, key or certificate on the master. Returns a message that names the source.

    directory
        The master's ``pki:directory``.
    name
        Path relative to ``directory``: ``authorities/…`` or ``shared/…``.
    source
        Absolute path of the file in a backup (default: the newest matching copy on this master).

    Reports the cause and exits with 1 if the source does not match the remaining half of its key and certificate pair, or is not
    the encryption key that the controllers use. An existing file with different content is archived first.

    CLI Example:

    .. code-block:: bash

        salt-run salt.cmd k8s_archive.restore /srv/kubernetes_controller/pki authorities/kubernetes-ca.key
        salt-run salt.cmd k8s_archive.restore /srv/kubernetes_controller/pki shared/encryption-key1 /backup/key1
    """
    if __opts__.get("__role") != "master":
        _check(directory=directory, name=name, source=source)
        return archive.restore(directory, name, source)

    def live(text: str) -> bool | None:
        with contextlib.closing(Transport(__opts__)) as transport:
            replies = transport.ask(cluster.read(directory).get("nodes", ()), remote.controller.survey())
        if replies.unsynced:
            raise CommandExecutionError(f"{', '.join(replies.unsynced)}: {orders.unsynced(replies.unsynced)}")
        reports = [status["keys"] for status in replies.results.values() if "keys" in status]
        used = {report["encryption"].get(os.path.basename(name)) for report in reports} - {None}
        return fingerprints.of_secret(text) in used if used else None

    try:
        _check(directory=directory, name=name, source=source)
        return archive.restore(directory, name, source, live)
    except (CommandExecutionError, SaltInvocationError) as exc:  # salt-run would print a traceback
        __context__["retcode"] = 1
        return {"error": str(exc), "retcode": 1}  # salt-run takes its exit status only from the returned value


def _check(**paths: object) -> None:
    """Raise ConfigError if an argument is a number, or a private key instead of its path."""
    arguments.parse(
        dict.fromkeys(paths, arguments.exact_name), {name: path for name, path in paths.items() if path not in (None, "")}
    )
