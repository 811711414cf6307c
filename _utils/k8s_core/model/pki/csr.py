"""A CertificateSigningRequest, as a controller reports it to the master."""

from typing import TypedDict

from k8s_core.model.config.sections import Usage

CLIENT = "kubernetes.io/kube-apiserver-client"
KUBELET, SERVING = f"{CLIENT}-kubelet", "kubernetes.io/kubelet-serving"
USAGE: dict[str, Usage] = {
    CLIENT: "clientAuth",
    KUBELET: "clientAuth",
    SERVING: "serverAuth",
}  # of all signers that are served here


class Request(TypedDict):
    """A request, as a controller tells it."""

    name: str
    signer: str
    user: str  # who made it
    usages: list[str]
    expires_s: int | None  # after how many seconds the certificate is to end
    request: str  # PEM
