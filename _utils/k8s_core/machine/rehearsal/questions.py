"""Ask the control plane in the sandbox about the stored workloads and the kubelets. ``checks.impact`` compares the answers."""

import functools
import json
import re
import time
from collections.abc import Collection, Iterator

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.machine.clients import apiserver
from k8s_core.machine.clients.apiserver import HEADS, NO_ANSWER, TOO_MANY, ApiError, Client, Object
from k8s_core.machine.cluster.admission import GROUP
from k8s_core.machine.rehearsal.canaries import Canaries
from k8s_core.model.checks import pod_security, workloads
from k8s_core.model.checks.impact import Answers, Check, Question, Subject
from k8s_core.model.checks.workloads import KINDS, Workload
from k8s_core.model.config.schema import API, FORMULA, MANAGER, SCHEDULER
from k8s_core.model.config.types import Components, Instance
from k8s_core.system import waiting
from k8s_core.system.waiting import Deadline

TRIES, KUBELETS, MARGIN_S = 5, 50, 3
MUTATORS = ("v1/mutatingwebhookconfigurations", "v1/mutatingadmissionpolicybindings", "v1beta1/mutatingadmissionpolicybindings")
INCONCLUSIVE = (NO_ANSWER, TOO_MANY, 504)
QUOTA = re.compile("exceeded quota|status unknown for quota")  # quota is the last plugin, so all others have admitted the pod
SILENT = "the API server in the sandbox did not respond"
MERGE = "application/merge-patch+json"


class Live:
    """
    Asks the cluster's own API server, with dry runs, what webhooks make of a template.

    The cluster goes on while it is rehearsed. Each answer is kept, so that both sandboxes are asked about the same pods.
    """

    def __init__(self, api: Instance) -> None:
        self.api, self.client, self._responds = api, Client(api), True
        self._pods: dict[Subject, tuple[str, str]] = {}  # as JSON text, to save memory

    @functools.cached_property
    def has_mutators(self) -> bool:
        return any((apiserver.peek(self.api, f"{GROUP}/{path}?limit=1") or {}).get("items") for path in MUTATORS)

    def next_pod(self, workload: Workload) -> tuple[Object, str]:
        """Return the pod that would be made of the workload's template, or else {} and the reason, if there is one."""
        if self._responds and workload.subject not in self._pods:
            request = workloads.next_pod(workload, json.loads(workload.template))
            try:
                pod, error = _create(self.client, workload, request, probe=True)
                self._pods[workload.subject] = json.dumps(pod), error
            except FormulaError as exc:
                log_ignored(exc)
                self._responds = False  # each further request might take as long to fail
        text, error = self._pods.get(workload.subject, ("{}", ""))
        return json.loads(text), error


class Inquiry:
    """
    Asks the questions of one rehearsal. Call ``ask_api``, start the clients, and then call ``ask_clients`` and ``finish``.

    Controller manager and scheduler change the data, at another pace in each sandbox. So all that does not need them is asked
    before they start. ``schedulers`` are the profiles of the live scheduler: the pods of any other cannot lose it.
    """

    def __init__(self, live: Live, schedulers: Collection[str], suspects: Collection[Question] | None = None) -> None:
        self.answers, self.live, self._schedulers = Answers(), live, schedulers
        self.broken: set[Question] = set()  # failures that the live API server has answered in the same words
        self._suspects = suspects or ()  # the questions that this inquiry repeats
        self._subjects = None if suspects is None else {question.subject for question in suspects}
        self._workloads: dict[Subject, Workload] = {}
        self._placements: list[tuple[Workload, Object, bool]] = []  # the arguments of ``Canaries.expect_scheduler``
        self._nodes: list[str] = []
        self._levels: dict[str, str] = {}  # of Pod Security, by namespace
        self._services: list[Subject] = []
        self._began = 0.0  # just before the clients started
        self._ran_s: dict[Check, float] = {}  # for how long they had run at most when a check was made
        self._due_s: dict[Check, float] = {}  # for how long they must have run at least
        self._working = 0.0  # since when they are known to work

    @property
    def needs_clients(self) -> bool:
        """Tell whether the API server alone cannot answer the repeated questions."""
        return any(question.check not in ("admission", "access") for question in self._suspects)

    def control(self) -> "Inquiry":
        """Return the inquiry that repeats the failed questions. Its clients get at least as much time to change the data."""
        control = Inquiry(self.live, self._schedulers, self.answers.failures)
        checks = {question.check for question in self.answers.failures}
        control._due_s = {check: ran_s + MARGIN_S for check, ran_s in self._ran_s.items() if check in checks}
        return control

    def ask_api(self, api: Instance, deadline: Deadline) -> None:
        """Read the untouched data, and ask whether kubelets have access and new pods are admitted. Raises ApiError."""
        pods: dict[str, str] = {}  # the path of one pod on each node
        for subject, workload in _collect(api).items():
            for name, node in workload.pods.values():
                pods.setdefault(node, f"/api/v1/namespaces/{subject.namespace}/pods/{name}")
            if self._is_asked(subject):
                self._workloads[subject] = workload
        with Client(api, TRIES) as client, self.live.client:
            self._nodes = [node["metadata"]["name"] for node in _items(client, "/api/v1/nodes")]
            self._levels = {own["metadata"]["name"]: pod_security.level_of(own) for own in _items(client, "/api/v1/namespaces")}
            self._services = [*filter(self._is_asked, _services(client))]
            for node in workloads.spread(self._nodes, KUBELETS):
                if self._is_asked(Subject("Node", "", node)):
                    self._ask_as_kubelet(client, node, client.find(pods[node]) if node in pods else None, deadline)
            for workload in self._workloads.values():
                specs = {False: self._ask_admission(client, workload, deadline)}
                if specs[False]:
                    specs[True] = self._ask_without_defaults(client, workload)
                for without_defaults, spec in specs.items():
                    if spec.get("schedulerName") in self._schedulers:
                        self._placements.append(
                            (workload, {key: spec.get(key) for key in workloads.SCHEDULING}, without_defaults)
                        )
        self._began = time.monotonic()

    def ask_clients(self, staged: Components, timeout_s: float) -> None:
        """Ask whether new pods are created and scheduled. The clients must have shown that they work. Raises ApiError."""
        self._working = time.monotonic()
        with Client(staged[API], TRIES) as client:
            canaries = Canaries(client, staged, self.answers)
            self._await("scheduling")  # the controller manager may be about to taint a Node
            deadline = Deadline(timeout_s)
            for subject in [*self._workloads, *self._services] if MANAGER in staged else ():
                canaries.expect_controller(subject, self._nodes)
            for workload in self._workloads.values():
                if workload.claims_volumes and MANAGER in staged:
                    canaries.expect_binding(workload.subject)
            for placement in self._placements if SCHEDULER in staged else ():
                canaries.expect_scheduler(*placement)
            self._ran_s["scheduling"] = time.monotonic() - self._began
            canaries.wait(deadline)

    def finish(self, staged: Components) -> None:
        """Ask what the controller manager has done to the workloads by itself. Raises ApiError."""
        self._await("stability")
        after = _collect(staged[API]) if self._workloads else {}
        self._ran_s["stability"] = time.monotonic() - self._began
        for subject, workload in self._workloads.items():
            for aspect, error in {"": "", **workloads.disruptions(workload, after)}.items():
                self.answers.errors[Question(subject, "stability", aspect)] = error
        for question in self._suspects:
            if question.check == "stability" and question.subject in self._workloads and not self.answers.errors.get(question):
                # The other sandbox may have seen only the beginning of what has happened to all pods here.
                of_all = self.answers.errors[question._replace(aspect="")] if question.subject in after else workloads.DELETED
                self.answers.errors[question] = of_all

    def unenforced(self) -> list[str]:
        """Return a warning that lists the workloads which the Pod Security level ``baseline`` would refuse, if there are any."""
        pods = ((subject, workloads.sample(workload)) for subject, workload in self._workloads.items())
        return pod_security.describe_unenforced(pods, self._levels)

    def _await(self, check: Check) -> None:
        waiting.pause(max(0, self._working + self._due_s.get(check, 0) - time.monotonic()))

    def _is_asked(self, subject: Subject) -> bool:
        return self._subjects is None or subject in self._subjects

    def _ask_admission(self, client: Client, workload: Workload, deadline: Deadline) -> Object:
        """Record whether the workload's next pod is admitted. Returns the spec that it would have; {} if that is not known."""
        question, pod = Question(workload.subject, "admission"), workloads.sample(workload)
        if not pod:
            return {}
        if deadline.is_over():
            self.answers.time_out(question)
            return {}
        try:
            admitted, error = _admit(client, workload, pod)
            # A stored pod may be outdated, and a template lacks what webhooks add. The live API server has the last word on both.
            if workload.template and (error or (not workload.has_sample and self.live.has_mutators)):
                fresh, live_error = self.live.next_pod(workload)
                if better := fresh or (self.live.has_mutators and json.loads(workload.newest_pod or "{}")):
                    admitted, error = _admit(client, workload, better)
                if error and error == live_error:
                    self.broken.add(question)
                elif error and self.live.has_mutators and not better:
                    self.answers.unknown[question] = f"its template is rejected, unless a webhook changes it: {error}"
                    return {}
        except ApiError as exc:
            self.answers.unknown[question] = f"{SILENT}: {exc.reason}"
            return {}
        self.answers.errors[question] = error
        return {} if error else dict(admitted["spec"])

    def _ask_without_defaults(self, client: Client, workload: Workload) -> Object:
        """Repeat ``_ask_admission`` for a pod that has yet to get its default tolerations and resources, if it has any."""
        question, pod = Question(workload.subject, "admission", without_defaults=True), workloads.without_defaults(workload)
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

    def _ask_as_kubelet(self, client: Client, node: str, pod: Object | None, deadline: Deadline) -> None:
        for aspect, (method, path, body) in _kubelet_requests(node, pod).items():
            question = Question(Subject("Node", "", node), "access", aspect)
            options = {"content_type": MERGE} if method == "PATCH" else {}
            if deadline.is_over():
                self.answers.time_out(question)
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
    if error.startswith("Internal error"):  # on a busy machine, a plugin may time out once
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


def _services(client: Client) -> Iterator[Subject]:
    for service in _items(client, "/api/v1/services"):
        if service["spec"].get("selector"):
            yield Subject("Service", service["metadata"]["namespace"], service["metadata"]["name"])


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
