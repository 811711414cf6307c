"""Ask the control plane in the sandbox about the stored workloads and the kubelets. ``model.impact`` compares the answers."""

import functools
import json
import re
import time
from collections.abc import Collection, Iterator

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.model import workloads
from k8s_core.model.config.schema import API, FORMULA, MANAGER, SCHEDULER
from k8s_core.model.config.types import Components, Instance
from k8s_core.model.impact import TIMEOUT, WITHOUT_DEFAULTS, Answers, Question, Subject
from k8s_core.model.workloads import KINDS, Workload
from k8s_core.node.clients import apiserver
from k8s_core.node.clients.apiserver import HEADS, NO_ANSWER, TOO_MANY, ApiError, Client, Object
from k8s_core.node.cluster.admission import GROUP
from k8s_core.node.rehearsal.canaries import Canaries
from k8s_core.system import observations

TRIES, KUBELETS, MARGIN_S = 5, 50, 3
MUTATORS = ("v1/mutatingwebhookconfigurations", "v1/mutatingadmissionpolicybindings", "v1beta1/mutatingadmissionpolicybindings")
INCONCLUSIVE = (NO_ANSWER, TOO_MANY, 504)
QUOTA = re.compile("exceeded quota|status unknown for quota")  # quota is the last plugin, so all others have admitted the pod
SILENT = "the API server in the sandbox did not respond"
MERGE = "application/merge-patch+json"


class Inquiry:
    """
    The questions of one rehearsal. Call ``read`` before the controller manager starts, then ``ask``, and last ``finish``.

    ``live`` is the cluster's own API server, which only gets dry runs. ``schedulers`` are the profiles of the live scheduler: the
    pods of any other cannot lose it.
    """

    def __init__(self, live: Instance, schedulers: Collection[str]) -> None:
        self.answers, self.live, self._schedulers = Answers(), live, schedulers
        self._live_client, self._live_responds = Client(live), True
        self._subjects: Collection[Subject] | None = None  # if only some are asked about
        self._began = self._watch_s = 0.0  # when the controller manager started, and for how long it is or was watched
        self.live_errors: dict[Question, str] = {}  # failures that the live API server has answered in the same words
        self._workloads: dict[Subject, Workload] = {}
        self._pods: dict[str, str] = {}  # the path of one pod on each node

    def control(self, suspects: Collection[Question]) -> "Inquiry":
        """Return the inquiry that repeats failed questions. It watches as long as this one, so that the same timers expire."""
        control = Inquiry(self.live, self._schedulers)
        control._subjects = {question.subject for question in suspects}
        if any(question.check == "stability" for question in suspects):
            control._watch_s = self._watch_s + MARGIN_S
        return control

    def read(self, api: Instance) -> None:
        """Read the workloads as the live controller manager has left them. Raises ApiError."""
        for subject, workload in _collect(api).items():
            for name, node in workload.pods.values():
                self._pods.setdefault(node, f"/api/v1/namespaces/{subject.namespace}/pods/{name}")
            if self._is_asked(subject):
                self._workloads[subject] = workload
        self._began = time.monotonic()

    def ask(self, staged: Components, deadline: float) -> None:
        """Ask whether kubelets have access, and whether new pods are admitted, created and scheduled. Raises ApiError."""
        with Client(staged[API], TRIES) as client, self._live_client:
            canaries = Canaries(client, staged, self.answers)
            nodes = [node["metadata"]["name"] for node in _items(client, "/api/v1/nodes")]
            for subject in [*self._workloads, *self._services(client)] if MANAGER in staged else ():
                canaries.expect_controller(subject, nodes)
            for node in workloads.spread(nodes, KUBELETS):
                if self._is_asked(Subject("Node", "", node)):
                    self._ask_as_kubelet(client, node, deadline)
            for workload in self._workloads.values():
                if workload.claims_volumes and MANAGER in staged:
                    canaries.expect_binding(workload.subject)
                specs = {"": self._ask_admission(client, workload, deadline)}
                if specs[""]:
                    specs[WITHOUT_DEFAULTS] = self._ask_without_defaults(client, workload)
                for aspect, spec in specs.items():
                    if spec.get("schedulerName") in self._schedulers and SCHEDULER in staged:
                        canaries.expect_scheduler(workload, spec, aspect)
            canaries.wait(deadline)

    def finish(self, staged: Components) -> None:
        """Ask what the controller manager has done to the workloads by itself. Raises ApiError."""
        observations.pause(max(0, self._began + self._watch_s - time.monotonic()))
        after = _collect(staged[API]) if self._workloads else {}
        self._watch_s = time.monotonic() - self._began
        for subject, workload in self._workloads.items():
            self.answers.errors[Question(subject, "stability")] = workloads.disruption(workload, after)

    def _is_asked(self, subject: Subject) -> bool:
        return self._subjects is None or subject in self._subjects

    def _services(self, client: Client) -> Iterator[Subject]:
        for service in _items(client, "/api/v1/services"):
            subject = Subject("Service", service["metadata"]["namespace"], service["metadata"]["name"])
            if service["spec"].get("selector") and self._is_asked(subject):
                yield subject

    def _ask_admission(self, client: Client, workload: Workload, deadline: float) -> Object:
        """Record whether the workload's next pod is admitted. Returns the spec that it would have; {} if that is not known."""
        question, pod = Question(workload.subject, "admission"), workloads.sample(workload)
        if not pod:
            return {}
        if time.monotonic() > deadline:
            self.answers.unknown[question] = TIMEOUT
            return {}
        try:
            admitted, error = _admit(client, workload, pod)
            # A stored pod may be outdated, and a template lacks what webhooks add. The live API server has the last word on both.
            if workload.template and (error or (not workload.has_sample and self._has_mutators)):
                fresh, live_error = self._ask_live(workload)
                if better := fresh or (self._has_mutators and json.loads(workload.newest_pod or "{}")):
                    admitted, error = _admit(client, workload, better)
                if error and error == live_error:
                    self.live_errors[question] = error
                elif error and self._has_mutators and not better:
                    self.answers.unknown[question] = f"its template is rejected, unless a webhook changes it: {error}"
                    return {}
        except ApiError as exc:
            self.answers.unknown[question] = f"{SILENT}: {exc.reason}"
            return {}
        self.answers.errors[question] = error
        return {} if error else dict(admitted["spec"])

    def _ask_without_defaults(self, client: Client, workload: Workload) -> Object:
        """Repeat ``_ask_admission`` for a pod that has yet to get its default tolerations and resources, if it has any."""
        question, pod = Question(workload.subject, "admission", WITHOUT_DEFAULTS), workloads.without_defaults(workload)
        if not pod:
            return {}
        try:
            admitted, error = _admit(client, workload, pod)
        except ApiError as exc:
            self.answers.unknown[question] = f"{SILENT}: {exc.reason}"
            return {}
        self.answers.errors[question] = error
        # A full quota hides what the plugins before it have added.
        return dict(admitted["spec"]) if not error and "status" in admitted else {}

    @functools.cached_property
    def _has_mutators(self) -> bool:
        return any((apiserver.peek(self.live, f"{GROUP}/{path}?limit=1") or {}).get("items") for path in MUTATORS)

    def _ask_live(self, workload: Workload) -> tuple[Object, str]:
        """Return the pod that the live API server would make of a template, or else {} and its reason."""
        if self._live_responds:
            try:
                return _create(
                    self._live_client, workload, workloads.next_pod(workload, json.loads(workload.template)), probe=True
                )
            except FormulaError as exc:
                log_ignored(exc)
                self._live_responds = False  # each further request might take as long to fail
        return {}, ""

    def _ask_as_kubelet(self, client: Client, node: str, deadline: float) -> None:
        pod = client.find(self._pods[node]) if node in self._pods else None
        for aspect, (method, path, body) in _kubelet_requests(node, pod).items():
            question = Question(Subject("Node", "", node), "access", aspect)
            options = {"content_type": MERGE} if method == "PATCH" else {}
            if time.monotonic() > deadline:
                self.answers.unknown[question] = TIMEOUT
                continue
            try:
                client.send(path, method, body, user=(f"system:node:{node}", "system:nodes"), **options)
                self.answers.errors[question] = ""
            except ApiError as exc:
                if exc.status in INCONCLUSIVE or exc.status >= 500:  # as for an authorization webhook that the sandbox lacks
                    self.answers.unknown[question] = exc.reason
                else:
                    self.answers.errors[question] = "" if exc.status == 404 else exc.reason


def _kubelet_requests(node: str, pod: Object | None) -> dict[str, tuple[str, str, str | None]]:
    """Return method, path and body of the requests without which a kubelet cannot run pods."""
    requests = {
        "lease": ("PATCH", f"/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{node}?dryRun=All", "{}"),
        "node status": ("PATCH", f"/api/v1/nodes/{node}/status?dryRun=All", "{}"),
        "pods": ("GET", f"/api/v1/pods?limit=1&resourceVersion=0&fieldSelector=spec.nodeName={node}", None),
    }
    if pod:
        name, namespace = pod["metadata"]["name"], f"/api/v1/namespaces/{pod['metadata']['namespace']}"
        requests["pod status"] = "PATCH", f"{namespace}/pods/{name}/status?dryRun=All", "{}"
        if account := pod["spec"].get("serviceAccountName"):
            body = {"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": name, "uid": pod["metadata"]["uid"]}}}
            requests["token"] = "POST", f"{namespace}/serviceaccounts/{account}/token?dryRun=All", json.dumps(body)
    return requests


def _admit(client: Client, workload: Workload, pod: Object) -> tuple[Object, str]:
    """Ask the sandbox for a new pod like ``pod``. Returns it, and the error. Raises ApiError without a conclusive response."""
    request = workloads.next_pod(workload, pod)
    admitted, error = _create(client, workload, request)
    if error.startswith("Internal error"):  # on a busy node, a plugin may time out once
        admitted, error = _create(client, workload, request)
    if error:
        return request, "" if QUOTA.search(error) else error
    fields = workloads.lost_fields(pod, request, admitted)
    return admitted, f"they would lack {', '.join(fields)}" if fields else ""


def _create(client: Client, workload: Workload, request: Object, probe: bool = False) -> tuple[Object, str]:
    """Create a pod as a dry run. Returns it, or else {} and the reason. Raises ApiError without a conclusive response."""
    kind = KINDS.get(workload.subject.kind)
    # Admission can exempt a controller by its name. The canaries show whether it has the rights.
    user = f"system:serviceaccount:kube-system:{kind.account}" if kind else FORMULA, "system:masters"
    path = f"/api/v1/namespaces/{workload.subject.namespace}/pods?dryRun=All"
    try:
        return client.call(path, "POST", request, user=user, probe=probe), ""
    except ApiError as exc:
        if exc.status in INCONCLUSIVE:
            raise
        return {}, re.sub(rf'^\w+ "{workloads.POD_NAME}" is \w+: ', "", exc.reason)


def _collect(api: Instance) -> dict[Subject, Workload]:
    with Client(api, TRIES) as client:
        return workloads.collect(functools.partial(_items, client))


def _items(client: Client, path: str) -> Iterator[Object]:
    """Yield the objects of a collection. One that is no longer served is empty: ``release.unserved`` refuses that."""
    is_metadata_enough = path in (workloads.REVISIONS, "/api/v1/namespaces", "/api/v1/nodes")
    try:
        yield from client.items(path, accept=HEADS if is_metadata_enough else "application/json")
    except ApiError as exc:
        if exc.status != 404:
            raise
