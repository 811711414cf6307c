"""This module describes CertificateSigningRequests, and the signer names that the formula serves."""

from typing import TypedDict

from k8s_core.model.config.sections import Usage

CLIENT = "kubernetes.io/kube-apiserver-client"
KUBELET, SERVING = f"{CLIENT}-kubelet", "kubernetes.io/kubelet-serving"
# All signers that the formula serves.
USAGE: dict[str, Usage] = {CLIENT: "clientAuth", KUBELET: "clientAuth", SERVING: "serverAuth"}


class SigningRequest(TypedDict):
    """Describes a CertificateSigningRequest, as a controller reports it to the master."""

    name: str
    signer: str
    user: str  # who made it
    usages: list[str]
    expires_s: int | None  # after how many seconds the certificate is to expire
    request: str  # PEM
