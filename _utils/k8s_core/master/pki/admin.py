"""The operator's kubeconfigs on the master."""

import os
import tempfile

from k8s_core.errors import FormulaError
from k8s_core.model import messages, net
from k8s_core.model.config.rows import Certificate, Config
from k8s_core.system import files
from k8s_core.system.pki import issue, kubeconfig


def unresolvable_endpoint_error(cfg: Config) -> str:
    """
    Return why the operator's kubeconfig must not lead to the declared server: the present one leads elsewhere, and the new name
    has no address here. "" for nothing.

    cfg
        The configuration of the cluster.

    Where nobody has a kubeconfig yet, nothing is lost: the name may come later (``kubeconfig.unknown_server``).
    """
    admin, endpoint = cfg["admin"], cfg["endpoint"]["host"]
    present = kubeconfig.facts(files.text(admin["kubeconfig"]))["server"] if admin["kubeconfig"] else None
    host = net.host(admin["server"])
    if "endpoint" in cfg["rollout"]["ignore"] or not str(present).startswith("https://") or net.host(str(present)) == host:
        return ""
    if not (why := kubeconfig.dns_error(admin["server"])):
        return ""
    key = "endpoint:host" if host == net.host(net.url(endpoint, 0)) else "admin:server"
    return (
        f"kubernetes_controller:{key}: {host} has no address on this master ({why}). The operator's kubeconfig leads to "
        f"{present} now, and would lead nowhere. Correct the name, or add it to DNS. {messages.override('endpoint')}"
    )


def emergency(cfg: Config, name: str, days: int) -> None:
    """
    Write a kubeconfig of ``system:masters``, whom the API server lets do everything without asking RBAC.

    cfg
        The configuration of the cluster.
    name
        Absolute path.
    days
        How long it is valid.

    Raises FormulaError if the CA's key is not on this master.
    """
    pki, admin = cfg["pki"], cfg["admin"]
    if not pki["authorities"]["kubernetes"]["managed"]:
        raise FormulaError("The CA of the cluster is yours: have it sign a client certificate with O=system:masters.")
    if not os.path.exists(admin["authority"]):
        raise FormulaError(
            f"{admin['authority']} is missing. If this master has the CA, `salt-run state.orchestrate "
            "kubernetes_controller.orchestrate.pki` makes it."
        )
    with tempfile.TemporaryDirectory(dir=os.path.dirname(admin["certificate"])) as scratch:
        row: Certificate = {
            "authority": "kubernetes", "usage": ["clientAuth"], "common_name": "kubernetes-emergency",
            "organization": "system:masters", "sans": [], "days_valid": days, "key": f"{scratch}/key",
        }  # fmt: skip
        issue.make_key(pki, row["key"])
        pair = issue.leaf_certificate(pki, row), issue.read_text(row["key"])
    authority = issue.read_text(admin["authority"])
    kubeconfig.write(name, kubeconfig.render(admin["server"], cfg["cluster"]["name"], row["common_name"], authority, *pair))
