"""
Objects that the cluster needs from its installer.
"""

from typing import Any

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import suppress
from k8s_core.model.config.types import Instance
from k8s_core.node.clients import apiserver
from k8s_core.node.cluster import cluster_info as discovery
from k8s_core.node.cluster import objects
from k8s_core.node.generation import difference
from k8s_core.system import pillar
from k8s_core.system.loader import __opts__


def applied(name: str, api: Instance, document: dict[str, Any]) -> dict[str, Any]:
    """
    Ensure that the cluster has ``document``, through this node's own API server.

    name
        A sentence.
    api
        The row of kube-apiserver in the configuration's ``components``.
    document
        The object (dict); fields that it does not name are left alone.

    .. code-block:: yaml

        API servers may call kubelets:
          k8s_object.applied:
            - api: {{ cfg.components["kube-apiserver"] | json }}
            - document: {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, …}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": ""}
    what = f"{document.get('kind')} {document.get('metadata', {}).get('name')}"
    try:
        changes = objects.differences(api, document)
        if not changes:
            return ret | {"comment": f"{what} is as declared."}
        ret["changes"] = changes
        if __opts__["test"]:
            return ret | {"result": None, "comment": f"{what} would be applied."}
        objects.apply(api, document)
    except (CommandExecutionError, OSError) as exc:
        why = _not_knowable(exc) if __opts__["test"] else ""
        if why:
            return ret | {"result": None, "unknown": True, "comment": f"{what}: not known while {why} ({exc})."}
        return ret | {"result": False, "changes": {}, "comment": f"{what}: {exc}"}
    return ret | {"comment": f"{what} was applied."}


def cluster_info(name: str, api: Instance) -> dict[str, Any]:
    """
    Ensure that the ConfigMap ``kube-public/cluster-info`` has the CAs of this node's API server, if it exists.

    name
        A sentence.
    api
        The row of kube-apiserver in the configuration's ``components``.

    .. code-block:: yaml

        kubeadm join gets the present CA:
          k8s_object.cluster_info:
            - api: {{ cfg.components["kube-apiserver"] | json }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": "kube-public/cluster-info is current, or does not exist."}
    try:
        kubeconfig = discovery.updated_kubeconfig(api)
        if kubeconfig is None:
            return ret
        if not __opts__["test"]:
            discovery.write(api, kubeconfig)
    except (CommandExecutionError, OSError) as exc:
        if __opts__["test"] and (why := _not_knowable(exc)):
            return ret | {"result": None, "unknown": True, "comment": f"kube-public/cluster-info: not known while {why} ({exc})."}
        return ret | {"result": False, "comment": f"kube-public/cluster-info: {exc}"}
    return ret | {
        "result": None if __opts__["test"] else True,
        "changes": {"certificate-authority-data": {"old": "other CAs", "new": "those of the API server"}},
        "comment": f"kube-public/cluster-info {'would get' if __opts__['test'] else 'got'} the present CA.",
    }


def _not_knowable(exc: Exception) -> str:
    """Return why an error of a test run proves nothing, as an earlier step of a real run may prevent it; "" if it does."""
    if isinstance(exc, OSError) or isinstance(exc, apiserver.ApiError) and exc.status == apiserver.NO_ANSWER:
        return "no API server answers here"
    row = pillar.components().get("kube-apiserver")
    with suppress(CommandExecutionError, OSError):
        return "the API server is to change" if row and difference.differences(row) else ""
    return "the API server is to change"
