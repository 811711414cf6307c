"""
Validates and signs approved CertificateSigningRequests, for clusters whose signer key stays on the master.

The rules are those of Kubernetes for its own signers
(https://kubernetes.io/docs/reference/access-authn-authz/certificate-signing-requests/#kubernetes-signers). In addition, no
certificate is issued for the group ``system:masters``.
"""

import re
from typing import Any

from cryptography import x509
from cryptography.x509.oid import NameOID

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.model.config.grammar.values import NODE_NAME as NAME  # one rule for all objects without a namespace
from k8s_core.model.config.types import Pki
from k8s_core.model.keys.csr import CLIENT, KUBELET, SERVING, USAGE, SigningRequest
from k8s_core.model.nodes.node_reports import has_type
from k8s_core.model.pki import pem
from k8s_core.system.pki import issue

ALWAYS = {"digital signature", "key encipherment"}  # usages that are always allowed, and optional
NODES, EVERYTHING = "system:nodes", "system:masters"
DAY_S = 24 * 3600


def shaped(response: Any) -> list[SigningRequest]:
    """Return the well-formed requests in a controller's response."""
    items = response if isinstance(response, list) else []
    return [item for item in items if has_type(item, SigningRequest) and re.fullmatch(NAME, item["name"])]


def sign(pki: Pki, request: SigningRequest) -> str:
    """Sign a request, and return the certificate as PEM. Raises FormulaError with the reason if the request is refused."""
    try:
        csr = x509.load_pem_x509_csr(request["request"].encode())
        valid = csr.is_signature_valid
    except (ValueError, TypeError) as exc:
        log_ignored(exc)
        valid = False
    if not valid:
        raise FormulaError("the request is not readable, or not signed with its own key")
    names = pem.extension(csr, x509.SubjectAlternativeName) or None
    if reason := refusal(request, csr.subject, names):
        raise FormulaError(reason)
    days = min(pki["days_valid"], request["expires_s"] / DAY_S) if request["expires_s"] else pki["days_valid"]
    return issue.leaf(pki, "signer", csr.subject, csr.public_key(), [USAGE[request["signer"]]], days, names)


def refusal(request: SigningRequest, subject: x509.Name, names: x509.SubjectAlternativeName | None) -> str:
    """Return why a request for this subject and these names must not be signed, or ""."""
    signer, usages = request["signer"], set(map(str, request["usages"]))
    groups = [str(attribute.value) for attribute in subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)]
    users = [str(attribute.value) for attribute in subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    if signer not in USAGE:
        return f"{signer} is not a signer of this formula"
    usage = "server auth" if signer == SERVING else "client auth"
    if not {usage} <= usages <= {usage, *ALWAYS}:
        return f"usages: {', '.join(sorted(usages))}; {signer} signs for {usage}"
    if EVERYTHING in groups:
        return f"nobody gets a certificate of the group {EVERYTHING}"
    if signer == CLIENT:
        return ""
    if groups != [NODES] or len(users) != 1 or not users[0].startswith("system:node:"):
        return f"subject: {subject.rfc4514_string()}; a kubelet is system:node:NAME of the group {NODES}"
    if signer == KUBELET:
        return "the client certificate of a kubelet has no other names" if names else ""
    if request["user"] != users[0]:
        return f"{request['user']} asks for a certificate of {users[0]}"
    if not names or any(not isinstance(name, (x509.DNSName, x509.IPAddress)) for name in names):
        return "the serving certificate of a kubelet has DNS names and IP addresses, and nothing else"
    return ""
