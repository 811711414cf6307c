"""List the approved CertificateSigningRequests that wait for a signature, and answer one."""

import base64

from k8s_core.machine.clients import apiserver
from k8s_core.model.config.types import Instance
from k8s_core.model.keys.csr import USAGE, SigningRequest

REQUESTS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"


def waiting(api: Instance) -> list[SigningRequest]:
    """Return the approved requests that nobody has signed or refused yet, to Kubernetes' signers for clients and kubelets."""
    return [_request(item) for item in apiserver.Client(api).items(REQUESTS) if _waits(item)]


def answer(api: Instance, name: str, certificate: str, refusal: str) -> None:
    """Store the ``certificate`` (PEM) of a request, or without one the ``refusal``, as the controller manager does."""
    path = f"{REQUESTS}/{name}"
    item = apiserver.peek(api, path)
    if not item or not _waits(item):
        return  # it was deleted, or somebody else was faster
    status = item["status"]
    if certificate:
        status["certificate"] = base64.b64encode(certificate.encode()).decode()
    else:
        failed = {"type": "Failed", "status": "True", "reason": "SignerValidationFailure", "message": refusal}
        status["conditions"] = [*status["conditions"], failed]
    apiserver.Client(api).call(f"{path}/status", "PUT", item)


def _waits(item: apiserver.Object) -> bool:
    status = item.get("status") or {}
    conditions = {condition["type"] for condition in status.get("conditions") or []}
    return item["spec"]["signerName"] in USAGE and not status.get("certificate") and conditions == {"Approved"}


def _request(item: apiserver.Object) -> SigningRequest:
    spec = item["spec"]
    return {
        "name": item["metadata"]["name"],
        "signer": spec["signerName"],
        "user": spec.get("username", ""),
        "usages": spec.get("usages") or [],
        "expires_s": spec.get("expirationSeconds"),
        "request": base64.b64decode(spec["request"]).decode(errors="replace"),
    }
