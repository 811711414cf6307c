"""
Kubeconfig files. Aliases that keep callers of release 0.1.0 working.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.system.pki import kubeconfig


def render(server: str, cluster: str, user: str, authority: str, certificate: str, key: str, embed: bool = True) -> str:
    """
    Return a kubeconfig for ``user`` of ``cluster`` at the URL ``server``. ``authority``, ``certificate`` and ``key`` are PEM
    texts, or paths if ``embed`` is False.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_kubeconfig.render https://10.8.0.101:6443 kubernetes me /a/ca.crt /a/me.crt /a/me.key embed=False
    """
    return kubeconfig.render(server, cluster, user, authority, certificate, key, embed)


def differences(name: str, text: str, mode: str = "0600", user: str | None = None, group: str | None = None) -> dict[str, Any]:
    """
    Return how the file ``name`` differs from ``text``, ``mode``, ``user`` and ``group``, without secrets.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_kubeconfig.differences /root/.kube/config "$(cat wanted)"
    """
    return kubeconfig.differences(name, text, mode, user, group)


def write(
    name: str, text: str, mode: str = "0600", user: str | None = None, group: str | None = None, keep: str | None = None
) -> bool:
    """
    Write ``text`` atomically to the file ``name`` with ``mode``, ``user`` and ``group``. ``keep`` is the directory of
    certificates in which to archive the former file (default: none).

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_kubeconfig.write /root/.kube/config "$(cat wanted)"
    """
    kubeconfig.write(name, text, mode, user, group, keep)
    return True


def certificate(text: str) -> str:
    """
    Return the client certificate (PEM) of the kubeconfig ``text``, or "".

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_kubeconfig.certificate "$(cat kubeconfig)"
    """
    return kubeconfig.certificate(text)
