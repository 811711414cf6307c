"""
What each component must do in a rehearsal: a piece of the work that it exists for.

``api`` is the API server in the sandbox; see ``sandbox.adapt``.
"""

import base64
import collections
import contextlib
import functools
import time
import uuid
from collections.abc import Callable, Iterator
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.model.config.schema import MANAGER, SCHEDULER
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.encryption import configuration
from k8s_core.node.clients.apiserver import HEADS, NO_ANSWER, ApiError, Client
from k8s_core.node.cluster import inventory
from k8s_core.node.generation import disk
from k8s_core.system import observations, processes

PAGES = 40  # see ``Client.items``
ACCOUNT = "/api/v1/namespaces/kube-system/serviceaccounts/default"
REVIEWS = "/apis/authentication.k8s.io/v1/tokenreviews"
TOKEN_S = 600  # the least that Kubernetes takes
LOSES_TOKENS = {"issuers", "audiences", "service-account-key"}  # refusals of the preflight that were overruled
CSRS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
CLASSES = "/apis/scheduling.k8s.io/v1/priorityclasses"
HIGHEST = 10**9  # that a PriorityClass of one's own can have
# Names of controllers, and the former ones, which --controllers takes, too (cmd/kube-controller-manager/names).
ACCOUNTS = ("serviceaccount-controller", "serviceaccount")
SIGNING = ("certificatesigningrequest-signing-controller", "csrsigning")
RESTRICTED = {  # what the strictest Pod Security level asks for
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "runAsNonRoot": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}
CLOSED_KMS = (
    "The account {} may not write to this socket. Name the socket's group in "
    "kubernetes_controller:apiserver:unit:Service:SupplementaryGroups"
)
START_KMS = "Start the plugin on this node, so that it listens there, and run this again"
Check = tuple[str, str, Callable[[], Any]]  # who has to do it, what to say if it is not done, and whether it is


class Failed(FormulaError):
    """A generation did not pass. ``status`` and ``reason`` are those of a request that failed."""

    def __init__(self, component: str, message: str, status: int | None = None, reason: str = "") -> None:
        self.component, self.status, self.reason = component, status, reason
        super().__init__(message)


def apiserver(api: Component, resources: list[str], revision: int) -> None:
    """
    Let the API server read every stored object of some resources, and let an operator write and read.

    resources
        Resources as an EncryptionConfiguration names them, for instance ``secrets`` or ``deployments.apps``. A wrong encryption
        key shows here and nowhere else.
    revision
        Of etcd, at which all of them are there; see ``sandbox.leave_out``.

    Raises Failed.
    """
    name = _name()
    for resource in resources:
        _read_all(api, resource, revision)
    _create_namespace(api, name)
    for kind, plural in (("ConfigMap", "configmaps"), ("Secret", "secrets")):
        path = f"/api/v1/namespaces/{name}/{plural}"
        body = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}}
        _ask(api, "POST", path, body, f"a {kind} cannot be created")
        _ask(api, "GET", f"{path}/{name}", None, f"a {kind} cannot be read")
        _ask(api, "DELETE", f"{path}/{name}", None, f"a {kind} cannot be deleted")


def unreadable(api: Component, resources: list[str], revision: int) -> str | None:
    """
    Return why stored objects cannot be read, or None if they can or nothing is known.

    An API server that cannot decrypt what is stored is alive, but never ready; its answer to a list says why.
    """
    for resource in resources:
        try:
            _read_all(api, resource, revision)
        except Failed as exc:
            log_ignored(exc)
            if "StorageError" in exc.reason:
                return str(exc)
    return None


def wildcards(api: Component, patterns: list[str], revision: int) -> None:
    """Read all objects of the resources that patterns such as ``*.apps`` cover. Raises Failed if one cannot be decrypted."""
    names = inventory.names(functools.partial(_found, api)) if patterns else []
    covered = [name for name in names if configuration.is_among(patterns, name)]
    if reason := unreadable(api, covered, revision):
        raise Failed(api["name"], reason)


def kms(api: Component) -> None:
    """
    Ask an API server that does not become ready whether its KMS answers. Without that it takes all that is stored for damaged.

    Raises FormulaError if the plugin has to be started: no declaration helps then. Raises Failed if it is the API server
    that may not ask it.
    """
    try:
        Client(api).send("/readyz/kms-providers")
    except ApiError as exc:
        if exc.status != 500:
            return
        error = f"its KMS does not answer: {exc.reason[:500]}"
        if "permission denied" in exc.reason:
            raise Failed(api["name"], f"{error.rstrip('.')}. {CLOSED_KMS.format(api['user'])}") from exc
        raise FormulaError(f"{api['name']}: {error.rstrip('.')}. {START_KMS}") from exc


def tokens(api: Component, component: Component) -> None:
    """
    Let the API server judge a token that the live one signs now, as clients hold them.

    component
        That of the live one. If it gives no token, or tokens are to be lost (``rollout:ignore``), nothing is asked.

    Raises Failed.
    """
    if LOSES_TOKENS & set(component["ignore"]):
        return
    try:
        token = Client(component).call(f"{ACCOUNT}/token", "POST", {"spec": {"expirationSeconds": TOKEN_S}})["status"]["token"]
    except CommandExecutionError as exc:
        log_ignored(exc)
        return
    body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
    status = _ask(api, "POST", REVIEWS, body, "a token cannot be judged")["status"]
    if not status.get("authenticated"):
        why = status.get("error", "it is not known")
        raise Failed(api["name"], f"it refuses a service account token that the live one signed just now: {why}")


def controllers(api: Component, components: Components, timeout_s: float) -> None:
    """
    Let the controller-manager make an account and sign a certificate, and the scheduler judge a pod.

    components
        The rows that stand for the components which take part (dict by name). Only those are checked.

    Raises Failed.
    """
    deadline = time.monotonic() + timeout_s
    checks = _checks(api, components, _name(), deadline)
    while checks:
        try:
            checks = [check for check in checks if not check[2]()]
        except Failed as exc:  # on a busy node one answer may come too late
            log_ignored(exc)
            if time.monotonic() > deadline:
                raise
        if checks and time.monotonic() > deadline:
            component, error, _ = checks[0]
            complaint = processes.complaint(components[component]["unit_name"], since=components[component]["since"])
            raise Failed(component, f"{error}: {complaint}" if complaint else error)
        observations.pause(0.2)


def _checks(api: Component, components: Components, name: str, deadline: float) -> list[Check]:
    """Give them work. Return who must do it, the sentence if it is not done, and a function that tells whether it is."""
    if MANAGER not in components and SCHEDULER not in components:
        return []
    _create_namespace(api, name)
    account = f"/api/v1/namespaces/{name}/serviceaccounts/default"
    checks: list[Check] = []
    flags = disk.flags(components[MANAGER]["home"]) if MANAGER in components else None
    makes_accounts = flags is not None and _controls(flags, ACCOUNTS)
    if makes_accounts:
        checks.append((MANAGER, "it made no default ServiceAccount in a new Namespace", lambda: _found(api, account)))
    if flags is not None and "cluster-signing-cert-file" in flags and _controls(flags, SIGNING):
        _request_certificate(api, name)
        checks.append((MANAGER, "it signed no approved CertificateSigningRequest", lambda: _is_signed(api, name)))
    if SCHEDULER in components:
        _create_pod(api, name, _profile(components[SCHEDULER]), None if makes_accounts else account, deadline)
        checks.append((SCHEDULER, "it did not try to schedule a new Pod", lambda: _is_judged(api, name)))
    return checks


def _create_namespace(api: Component, name: str) -> None:
    """Create a Namespace of the rehearsal's own: there is no quota in it, and no policy for it."""
    body = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
    _ask(api, "POST", "/api/v1/namespaces", body, "a Namespace cannot be created")


def _controls(flags: Settings, names: tuple[str, ...]) -> bool:
    """Tell whether ``--controllers`` leaves a controller on, by any of its names (kube-controller-manager's reference)."""
    listed = flags.get("controllers", "*").split(",")
    named = [entry for entry in listed if entry.removeprefix("-") in names]
    return named[0] in names if named else "*" in listed


def _request_certificate(api: Component, name: str) -> None:
    """Create and approve a CertificateSigningRequest."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    request = x509.CertificateSigningRequestBuilder().subject_name(subject).sign(key, hashes.SHA256())
    spec = {
        "request": base64.b64encode(request.public_bytes(serialization.Encoding.PEM)).decode(),
        "signerName": "kubernetes.io/kube-apiserver-client",
        "usages": ["client auth"],
    }
    head = {"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": name}}
    made = _ask(api, "POST", CSRS, {**head, "spec": spec}, "a CertificateSigningRequest cannot be created")
    approval = {"type": "Approved", "status": "True", "reason": "Rehearsal", "message": "by a rehearsal"}
    made["status"] = {"conditions": [approval]}
    _ask(api, "PUT", f"{CSRS}/{name}/approval", made, "a CertificateSigningRequest cannot be approved")


def _is_signed(api: Component, name: str) -> bool:
    return bool((_found(api, f"{CSRS}/{name}") or {}).get("status", {}).get("certificate"))


def _create_pod(api: Component, name: str, profile: str, account: str | None, deadline: float) -> dict[str, Any]:
    """
    Create a pod that no node can take; also the account it needs, if nobody else makes it.

    Its priority brings it before all pods that wait already. After an outage, the scheduler may need minutes for those.
    """
    first = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": HIGHEST}
    _ask(api, "POST", CLASSES, {**first, "preemptionPolicy": "Never"}, "a PriorityClass cannot be created")
    if account:
        body = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}
        _ask(api, "POST", account.rpartition("/")[0], body, "a ServiceAccount cannot be created")
    spec = {
        "containers": [{"name": "none", "image": "none.invalid/none", "securityContext": RESTRICTED}],
        "nodeSelector": {"rehearsal": name},
        "automountServiceAccountToken": False,
        "schedulerName": profile,
        "priorityClassName": name,
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    while True:
        try:
            return _ask(api, "POST", f"/api/v1/namespaces/{name}/pods", pod, "a Pod cannot be created")
        except Failed as exc:
            log_ignored(exc)
            told_late = "serviceaccount" in exc.reason or "PriorityClass" in exc.reason  # admission learns of both a bit later
            if not told_late or time.monotonic() > deadline:
                raise
        observations.pause(0.2)


def _is_judged(api: Component, name: str) -> bool:
    pod = _found(api, f"/api/v1/namespaces/{name}/pods/{name}") or {}
    return any(condition["type"] == "PodScheduled" for condition in pod.get("status", {}).get("conditions", []))


def _profile(component: Component) -> str:
    """Return the name by which pods ask for the scheduler."""
    for file in component["files"].values():
        for profile in (file.get("yaml") or {}).get("profiles") or []:
            return str(profile.get("schedulerName", "default-scheduler"))
    return "default-scheduler"


def _read_all(api: Component, resource: str, revision: int) -> None:
    if path := inventory.collection(resource, functools.partial(_found, api)):
        with _failing(api, f"stored {resource} cannot be read"):
            try:
                collections.deque(Client(api).items(path, revision=revision, pages=PAGES, accept=HEADS), maxlen=0)
            except ApiError as exc:
                if "conversion webhook for" not in exc.reason:  # it was decrypted, and the sandbox reaches no webhook
                    raise


def _name() -> str:
    return f"rehearsal-{uuid.uuid4().hex[:10]}"


def _found(api: Component, path: str) -> dict[str, Any] | None:
    try:
        return Client(api).call(path)
    except ApiError as exc:
        if exc.status == NO_ANSWER:
            raise Failed(api["name"], str(exc), exc.status, exc.reason) from exc
        return None


def _ask(api: Component, method: str, path: str, body: dict[str, Any] | None, failure: str) -> dict[str, Any]:
    with _failing(api, failure):
        return Client(api).call(path, method, body)


@contextlib.contextmanager
def _failing(api: Component, failure: str) -> Iterator[None]:
    try:
        yield
    except ApiError as exc:
        message = f"{failure}: {exc.status} {exc.reason[:300]}" if exc.status else str(exc)
        raise Failed(api["name"], message, exc.status, exc.reason) from exc
