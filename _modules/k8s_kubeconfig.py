"""Deprecated. This module reads and writes kubeconfig files. Its functions keep callers of release 0.1.0 working."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.system.pki import kubeconfig


def render(server: str, cluster: str, user: str, authority: str, certificate: str, key: str, embed: bool = True) -> str:
    """
    Deprecated. Return a kubeconfig for ``user`` of ``cluster`` at the URL ``server``. ``authority``, ``certificate`` and ``key``
    are PEM texts, or paths if ``embed`` is False.
    """
    return kubeconfig.render(server, cluster, user, authority, certificate, key, embed)


def differences(name: str, text: str, mode: str = "0600", user: str | None = None, group: str | None = None) -> dict[str, Any]:
    """Deprecated. Return how the file ``name`` differs from ``text``, ``mode``, ``user`` and ``group``, without secrets."""
    return kubeconfig.differences(name, text, mode, user, group)


def write(
    name: str, text: str, mode: str = "0600", user: str | None = None, group: str | None = None, keep: str | None = None
) -> bool:
    """
    Deprecated. Write ``text`` atomically to the file ``name`` with ``mode``, ``user`` and ``group``. ``keep`` is the directory of
    certificates in which to archive the previous file (default: none).
    """
    kubeconfig.write(name, text, mode, user, group, keep)
    return True


def certificate(text: str) -> str:
    """Deprecated. Return the client certificate (PEM) of the kubeconfig ``text``, or ""."""
    return kubeconfig.certificate(text)
