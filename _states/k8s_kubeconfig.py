"""This state manages kubeconfig files."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import FormulaError, NotYetAvailable
from k8s_core.system import salt_minion
from k8s_core.system.loader import JOB, __opts__
from k8s_core.system.pki import kubeconfig


def managed(
    name: str,
    server: str,
    cluster: str,
    user: str,
    authority: str,
    certificate: str,
    key: str,
    embed: bool = True,
    mode: str = "0600",
    owner: str | None = None,
    group: str | None = None,
    keep: str | None = None,
    mended_before: bool = False,
) -> dict[str, Any]:
    """
    Ensure that the kubeconfig at ``name`` points to ``server`` as the holder of ``certificate``.

    name
        Absolute path of the file. Its directory is made (0700) if it is missing.
    server
        URL of the API server, for instance ``https://10.8.0.101:6443``.
    cluster, user
        Names of the cluster and of the user in it.
    authority, certificate, key
        Absolute paths of PEM files, or pillar keys such as ``kubernetes_controller_pki:admin.crt``. Never the
        material itself: states' arguments are stored by Salt.
    embed
        True (default): the file holds the credentials. False: it names their paths.
    mode, owner, group
        The file's mode as an octal string (default "0600"), and its owner and group (default: unchanged).
    keep
        The PKI directory in which to archive the previous file before it is overwritten. The five newest versions are kept
        (default: archive nothing).
    mended_before
        True: an earlier step of the same run creates missing credentials, so a test run returns None instead of failing for them
        (default False).

    .. code-block:: yaml

        The operator's kubeconfig is in place:
          k8s_kubeconfig.managed:
            - name: /root/.kube/config
            - server: https://k8s.example.com:6443
            - cluster: kubernetes
            - user: kubernetes-admin
            - authority: /srv/kubernetes_controller/pki/authorities/kubernetes-ca.crt
            - certificate: /srv/kubernetes_controller/pki/admin/admin.crt
            - key: /srv/kubernetes_controller/pki/admin/admin.key
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": ""}
    try:
        pillar = salt_minion.opened(JOB, JOB.pillar)
        wanted = kubeconfig.from_references(server, cluster, user, authority, certificate, key, embed=embed, pillar=pillar)
        changes = kubeconfig.differences(name, wanted, mode=mode, user=owner, group=group)
    except (FormulaError, OSError) as exc:
        if __opts__["test"] and mended_before and isinstance(exc, NotYetAvailable):
            return ret | {"result": None, "comment": f"{name} would be written once this exists: {exc}"}
        return ret | {"result": False, "comment": str(exc)}
    if not changes:
        return ret | {"comment": f"{name} is as declared."}
    ret |= {"changes": changes, **kubeconfig.unknown_server(name, server)}
    if __opts__["test"]:
        return ret | {"result": None, "comment": f"{name} would be written."}
    try:
        kubeconfig.write(name, wanted, mode=mode, user=owner, group=group, keep=keep)
    except (FormulaError, OSError) as exc:
        return ret | {"result": False, "changes": {}, "comment": f"{name} was not written: {exc}"}
    return ret | {"comment": f"{name} was written."}
