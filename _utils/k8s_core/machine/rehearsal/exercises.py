"""
Make each component do a sample of its real work in a rehearsal.

``api`` is the API server in the sandbox, and ``revision`` the one at which etcd has all objects (``sandbox.leave_out``).
"""

import base64
import collections
import contextlib
import functools
import uuid
from collections.abc import Callable, Iterator
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.machine.clients.apiserver import HEADS, NO_ANSWER, ApiError, Client
from k8s_core.machine.cluster import inventory
from k8s_core.machine.generation import disk, live
from k8s_core.model.adoption import inspection
from k8s_core.model.config.schema import MANAGER, SCHEDULER
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.keys import configuration
from k8s_core.system import files, processes
from k8s_core.system.waiting import Deadline

PAGES = 40  # see ``Client.items``
ACCOUNT = "/api/v1/namespaces/kube-system/serviceaccounts/default"
REVIEWS = "/apis/authentication.k8s.io/v1/tokenreviews"
TOKEN_S = 600  # Kubernetes' minimum
TOKEN_OVERRIDES = {"issuers", "audiences", "service-account-key"}  # with these, the operator gives up the tokens in use
CSRS = "/apis/certificates.k8s.io/v1/certificatesigningrequests"
CLASSES = "/apis/scheduling.k8s.io/v1/priorityclasses"
FIRST = {"value": 10**9, "preemptionPolicy": "Never"}  # the highest priority that a PriorityClass of one's own can have
# Names of controllers, and the old ones, which --controllers accepts, too (cmd/kube-controller-manager/names).
ACCOUNTS = ("serviceaccount-controller", "serviceaccount")
SIGNING = ("certificatesigningrequest-signing-controller", "csrsigning")
RESTRICTED = {  # what the strictest Pod Security level asks for
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "runAsNonRoot": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}
POD: dict[str, Any] = {
    "containers": [{"name": "none", "image": "none.invalid/none", "securityContext": RESTRICTED}],
    "automountServiceAccountToken": False,
}
CLOSED_KMS = (
    "The account {} may not write to this socket. Name the socket's group in "
    "kubernetes_controller:apiserver:unit:Service:SupplementaryGroups"
)
START_KMS = "Start the plugin on this controller, so that it listens there, and run this again"
Check = tuple[str, str, Callable[[], Any]]  # the component, its error, and whether the work is done


class ExerciseFailed(FormulaError):
    """A generation did not pass. ``status`` and ``reason`` are those of a request that failed."""

    def __init__(self, component: str, message: str, status: int | None = None, reason: str = "") -> None:
        self.component, self.status, self.reason = component, status, reason
        super().__init__(message)


def apiserver(api: Component, resources: list[str], revision: int) -> None:
    """
    Read every stored object of ``resources``, then write and read as an operator. Raises Failed.

    ``resources`` are named as in an EncryptionConfiguration (``deployments.apps``). A wrong encryption key shows only here.
    """
    name = _name()
    for resource in resources:
        _read_all(api, resource, revision)
    _create_namespace(api, name)
    for kind, plural in (("ConfigMap", "configmaps"), ("Secret", "secrets")):
        path = f"/api/v1/namespaces/{name}/{plural}"
        body = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}}
        _request(api, "POST", path, body, f"a {kind} cannot be created")
        _request(api, "GET", f"{path}/{name}", None, f"a {kind} cannot be read")
        _request(api, "DELETE", f"{path}/{name}", None, f"a {kind} cannot be deleted")


def unreadable(api: Component, resources: list[str], revision: int) -> str | None:
    """Return why stored objects cannot be read. An API server that cannot decrypt them is alive, but never ready."""
    for resource in resources:
        try:
            _read_all(api, resource, revision)
        except ExerciseFailed as exc:
            log_ignored(exc)
            if "StorageError" in exc.reason:
                return str(exc)
    return None


def wildcards(api: Component, patterns: list[str], revision: int) -> None:
    """Read all objects of the resources that patterns such as ``*.apps`` cover. Raises Failed if one cannot be decrypted."""
    names = inventory.names(functools.partial(_get, api)) if patterns else []
    covered = [name for name in names if configuration.is_among(patterns, name)]
    if reason := unreadable(api, covered, revision):
        raise ExerciseFailed(api["name"], reason)


def kms(api: Component) -> None:
    """
    Check the KMS plugin of an API server that does not become ready. Without it, all stored objects look corrupt.

    Raises FormulaError if the plugin has to be started, which no declaration can fix, and Failed if its socket denies access.
    """
    try:
        Client(api).send("/readyz/kms-providers")
    except ApiError as exc:
        if exc.status != 500:
            return
        error = f"its KMS plugin does not respond: {exc.reason[:500]}"
        if "permission denied" in exc.reason:
            raise ExerciseFailed(api["name"], f"{error.rstrip('.')}. {CLOSED_KMS.format(api['user'])}") from exc
        raise FormulaError(f"{api['name']}: {error.rstrip('.')}. {START_KMS}") from exc


def tokens(api: Component, component: Component) -> None:
    """
    Raise Failed if ``api`` rejects a new token of the live API server ``component``.

    Skipped if that issues none, or if the token's account was created after the data were copied, as in a new cluster.
    """
    if TOKEN_OVERRIDES & set(component["ignore"]):
        return
    try:
        token = Client(component).call(f"{ACCOUNT}/token", "POST", {"spec": {"expirationSeconds": TOKEN_S}})["status"]["token"]
    except CommandExecutionError as exc:
        log_ignored(exc)
        return
    body = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
    status = _request(api, "POST", REVIEWS, body, "a TokenReview cannot be created")["status"]
    if not status.get("authenticated") and _account_uid(api) == _account_uid(component):
        refusal = "it refuses a service account token that the live API server signed just now"
        raise ExerciseFailed(api["name"], f"{refusal}: {status.get('error', 'no reason given')}")


def _account_uid(api: Component) -> str:
    """Return the UID of ACCOUNT; "" if it does not exist."""
    with _failing(api, "a service account cannot be read"):
        account = Client(api).find(ACCOUNT)
    return str(account["metadata"]["uid"]) if account else ""


def controllers(api: Component, components: Components, timeout_s: float) -> None:
    """Check that the controller manager creates an account and signs a certificate, and that the scheduler tries a pod."""
    deadline = Deadline(timeout_s)
    checks = _checks(api, components, _name(), deadline)
    for _ in deadline.attempts(0.2):
        try:
            checks = [check for check in checks if not check[2]()]
        except ExerciseFailed as exc:  # on a busy machine a response may come too late
            log_ignored(exc)
            if deadline.is_over():
                raise
        if not checks:
            return
    component, error, _ = checks[0]
    complaint = processes.complaint(components[component]["unit_name"], since=components[component]["since"])
    raise ExerciseFailed(component, f"{error}: {complaint}" if complaint else error)


def _checks(api: Component, components: Components, name: str, deadline: Deadline) -> list[Check]:
    """Give the components work, and return the checks that they have done it."""
    if MANAGER not in components and SCHEDULER not in components:
        return []
    _create_namespace(api, name)
    account = f"/api/v1/namespaces/{name}/serviceaccounts/default"
    checks: list[Check] = []
    flags = disk.flags(components[MANAGER]["home"]) if MANAGER in components else None
    makes_accounts = flags is not None and _controls(flags, ACCOUNTS)
    if makes_accounts:
        checks.append((MANAGER, "it created no default ServiceAccount in a new Namespace", lambda: _get(api, account)))
    if flags is not None and "cluster-signing-cert-file" in flags and _controls(flags, SIGNING):
        _request_certificate(api, name)
        checks.append((MANAGER, "it signed no approved CertificateSigningRequest", lambda: _is_signed(api, name)))
    if SCHEDULER in components:
        _create_pod(api, name, profiles(live.flags(components[SCHEDULER]))[0], None if makes_accounts else account, deadline)
        checks.append((SCHEDULER, "it did not try to schedule a new Pod", lambda: _was_attempted(api, name)))
    return checks


def _create_namespace(api: Component, name: str) -> None:
    """Create a Namespace of the rehearsal's own: there is no quota in it, and no policy for it."""
    body = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
    _request(api, "POST", "/api/v1/namespaces", body, "a Namespace cannot be created")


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
    created = _request(api, "POST", CSRS, {**head, "spec": spec}, "a CertificateSigningRequest cannot be created")
    approval = {"type": "Approved", "status": "True", "reason": "Rehearsal", "message": "by a rehearsal"}
    created["status"] = {"conditions": [approval]}
    _request(api, "PUT", f"{CSRS}/{name}/approval", created, "a CertificateSigningRequest cannot be approved")


def _is_signed(api: Component, name: str) -> bool:
    return bool((_get(api, f"{CSRS}/{name}") or {}).get("status", {}).get("certificate"))


def _create_pod(api: Component, name: str, profile: str, account: str | None, deadline: Deadline) -> None:
    """
    Create a pod that no node can take; also the account it needs, if nobody else makes it.

    Its priority brings it before all pods that wait already. After an outage, the scheduler may need minutes for those.
    """
    first = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, **FIRST}
    _request(api, "POST", CLASSES, first, "a PriorityClass cannot be created")
    if account:
        body = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}
        _request(api, "POST", account.rpartition("/")[0], body, "a ServiceAccount cannot be created")
    spec = {**POD, "nodeSelector": {"rehearsal": name}, "schedulerName": profile, "priorityClassName": name}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    with _failing(api, "a Pod cannot be created"):
        create(Client(api), f"/api/v1/namespaces/{name}/pods", pod, deadline)


def create(client: Client, path: str, document: dict[str, Any], deadline: Deadline) -> dict[str, Any]:
    """Create an object whose ServiceAccount or PriorityClass is new. Raises ApiError."""
    for _ in deadline.attempts(0.2):
        try:
            return client.call(path, "POST", document)
        except ApiError as exc:
            error = exc
        if "serviceaccount" not in error.reason and "PriorityClass" not in error.reason:  # admission learns of both a bit later
            break
        log_ignored(error)
    raise error


def _was_attempted(api: Component, name: str) -> bool:
    pod = _get(api, f"/api/v1/namespaces/{name}/pods/{name}") or {}
    return any(condition["type"] == "PodScheduled" for condition in pod.get("status", {}).get("conditions", []))


def profiles(flags: Settings) -> list[str]:
    """Return the names by which pods can ask for a scheduler with these flags."""
    entries = inspection.document(files.text(flags.get("config", ""))).get("profiles") or [{}]
    return [str(entry.get("schedulerName", "default-scheduler")) for entry in entries]


def _read_all(api: Component, resource: str, revision: int) -> None:
    if path := inventory.collection(resource, functools.partial(_get, api)):
        with _failing(api, f"stored {resource} cannot be read"):
            try:
                collections.deque(Client(api).items(path, revision=revision, pages=PAGES, accept=HEADS), maxlen=0)
            except ApiError as exc:
                if "conversion webhook for" not in exc.reason:  # it was decrypted, and the sandbox reaches no webhook
                    raise


def _name() -> str:
    return f"rehearsal-{uuid.uuid4().hex[:10]}"


def _get(api: Component, path: str) -> dict[str, Any] | None:
    try:
        return Client(api).call(path)
    except ApiError as exc:
        if exc.status == NO_ANSWER:
            raise ExerciseFailed(api["name"], str(exc), exc.status, exc.reason) from exc
        return None


def _request(api: Component, method: str, path: str, body: dict[str, Any] | None, failure: str) -> dict[str, Any]:
    with _failing(api, failure):
        return Client(api).call(path, method, body)


@contextlib.contextmanager
def _failing(api: Component, failure: str) -> Iterator[None]:
    try:
        yield
    except ApiError as exc:
        message = f"{failure}: {exc.status} {exc.reason[:300]}" if exc.status else str(exc)
        raise ExerciseFailed(api["name"], message, exc.status, exc.reason) from exc
