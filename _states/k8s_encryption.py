"""This state re-encrypts stored objects with the live encryption configuration."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.cluster import encrypted
from k8s_core.model.config.types import Component
from k8s_core.system.loader import JOB, Outcome, state


@state()
def rewritten(name: str, api: Component) -> Outcome:
    """
    Ensure that every stored object of the encrypted resources is under the key that the API server writes with.

    name
        The ID of the state; not used.
    api
        The entry of kube-apiserver in the configuration's ``components``.

    Objects under another key are rewritten. Then etcd itself is checked for any that are left.

    .. code-block:: yaml

        All stored objects are encrypted with the current key:
          k8s_encryption.rewritten:
            - api: {{ cfg.components["kube-apiserver"] | json }}
    """
    if not (left := encrypted.left(api)):
        return {"comment": "etcd holds no object under another key."}
    changes = {resource: f"{number} rewritten" for resource, number in left.items()}
    if JOB.test:
        return {"changes": changes, "comment": "Objects would be rewritten."}
    encrypted.rewrite(api)
    if remaining := ", ".join(f"{number} {resource}" for resource, number in encrypted.left(api).items()):
        return {"result": False, "changes": changes, "comment": f"etcd still holds objects under another key: {remaining}."}
    return {"changes": changes, "comment": "Objects were rewritten; etcd holds none under another key."}
