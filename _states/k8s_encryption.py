"""
Ensure that stored objects are encrypted as the live configuration says.
"""

from typing import Any

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.config.types import Component
from k8s_core.node.cluster import stored
from k8s_core.system.loader import __opts__


def rewritten(name: str, api: Component) -> dict[str, Any]:
    """
    Ensure that every stored object of the encrypted resources is under the key that the API server writes with.

    name
        A sentence.
    api
        The row of kube-apiserver in the configuration's ``components``.

    What is under another key is read and put back; then etcd itself is asked whether anything is left.

    .. code-block:: yaml

        Every stored object is under the present key:
          k8s_encryption.rewritten:
            - api: {{ cfg.components["kube-apiserver"] | json }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": ""}
    try:
        left = stored.left(api)
        if not left:
            return ret | {"comment": "etcd holds no object under another key."}
        changes = {resource: f"{number} rewritten" for resource, number in left.items()}
        if __opts__["test"]:
            return ret | {"result": None, "changes": changes, "comment": "Objects would be rewritten."}
        stored.rewrite(api)
        left = stored.left(api)
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": str(exc)}
    if left:
        remaining = ", ".join(f"{number} {resource}" for resource, number in left.items())
        return ret | {"result": False, "changes": changes, "comment": f"etcd still holds objects under another key: {remaining}."}
    return ret | {"changes": changes, "comment": "Objects were rewritten; etcd holds none under another key."}
