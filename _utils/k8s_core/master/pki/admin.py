"""Creates kubeconfigs for administrators and other users."""

import os

from cryptography import x509

from k8s_core.errors import FormulaError
from k8s_core.model.config.types import Config
from k8s_core.model.pki import contents
from k8s_core.model.runs.request import User
from k8s_core.model.util import messages, net
from k8s_core.system import files
from k8s_core.system.pki import issue, kubeconfig

EMERGENCY_USER = "kubernetes-emergency"


def unresolvable_endpoint_error(cfg: Config) -> str:
    """
    Return an error if the admin kubeconfig would change to a server name that the master cannot resolve; "" otherwise.

    The first kubeconfig is exempt, because it breaks nothing and the name may be added to DNS later
    (``kubeconfig.unknown_server``).
    """
    admin, endpoint = cfg["admin"], cfg["endpoint"]["host"]
    present = kubeconfig.facts(files.text(admin["kubeconfig"]))["server"] if admin["kubeconfig"] else None
    host = net.host(admin["server"])
    if "endpoint" in cfg["rollout"]["ignore"] or not str(present).startswith("https://") or net.host(str(present)) == host:
        return ""
    if not (dns_error := kubeconfig.dns_error(admin["server"])):
        return ""
    key = "endpoint:host" if host == net.host(net.url(endpoint, 0)) else "admin:server"
    return (
        f"kubernetes_controller:{key}: {host} has no address on this master ({dns_error}). The admin kubeconfig points to "
        f"{present} now, and would stop working. Correct the name, or add it to DNS. {messages.override('endpoint')}"
    )


def emergency(cfg: Config, name: str, days: int) -> None:
    """Write a kubeconfig of ``system:masters``, which bypasses RBAC. Raises FormulaError if the master lacks the CA's key."""
    if not cfg["pki"]["authorities"]["kubernetes"]["managed"]:
        raise FormulaError("The CA of the cluster is yours: have it sign a client certificate with O=system:masters.")
    kubeconfig.write(name, for_user(cfg, User(EMERGENCY_USER, ("system:masters",), days), "kubernetes")[0])


def for_user(cfg: Config, user: User, authority: str) -> tuple[str, x509.Certificate]:
    """Return a kubeconfig with a new key, and its certificate. Nothing is written. Raises FormulaError if the CA cannot sign."""
    pki, admin = cfg["pki"], cfg["admin"]
    base = f"{pki['directory']}/authorities/{authority}-ca"
    for path in (admin["authority"], f"{base}.crt", f"{base}.key"):
        if not os.path.exists(path):
            raise FormulaError(
                f"{path} is missing. If this master has the CA, `salt-run state.orchestrate "
                "kubernetes_controller.orchestrate.pki` makes it."
            )
    issue.refuse_if_expired(pki, authority)
    if not issue.is_pair(f"{base}.key", f"{base}.crt"):
        raise FormulaError(f"{base}.key does not belong to {base}.crt. If a rotation was interrupted, run its command again.")
    key, subject = issue.new_key(pki), issue.distinguished_name(user.name, *user.groups)
    certificate = issue.leaf(pki, authority, subject, contents.private_key(key).public_key(), ["clientAuth"], user.days, None)
    trusted = issue.read_text(admin["authority"])
    text = kubeconfig.render(admin["server"], cfg["cluster"]["name"], user.name, trusted, certificate, key)
    return text, x509.load_pem_x509_certificate(certificate.encode())
