"""
Small objects in the sandbox that stand for the stored workloads: one of each kind, and one pod for each choice of nodes.

Controllers work off their queues in order. So once a canary has its pod, the stored objects of its kind were looked at, too.
"""

import json
import re
import time
from collections.abc import Sequence
from typing import NamedTuple

from k8s_core.errors import suppress
from k8s_core.machine.clients.apiserver import FORMULA_USER, PAGE_MIB, REQUEST_S, ApiError, Client, Object
from k8s_core.machine.generation import live
from k8s_core.machine.rehearsal import exercises, sandbox
from k8s_core.model.checks import workloads
from k8s_core.model.checks.impact import Answers, Question, Subject
from k8s_core.model.checks.workloads import BATCH, KINDS, Workload
from k8s_core.model.config.schema import MANAGER
from k8s_core.model.config.types import Components
from k8s_core.model.util import clock
from k8s_core.system import https
from k8s_core.system.waiting import Deadline

NAME = workloads.POD_NAME  # also of the Namespace, the ServiceAccount and the PriorityClass
NAMESPACE = f"/api/v1/namespaces/{NAME}"
SLICES = f"/apis/discovery.k8s.io/v1/namespaces/{NAME}/endpointslices"
CLAIMS = f"{NAMESPACE}/persistentvolumeclaims"
SILENCE_S = 15  # without any progress, before a component counts as not doing this work
QUEUES = "|".join(["endpoint_slice", "claims", "volumes", *(kind.queue for kind in KINDS.values())])
# The stored pods have had the defaults of their own namespaces.
NO_DEFAULTS = {
    f"scheduler.alpha.kubernetes.io/{key}": "" for key in ("node-selector", "defaultTolerations", "tolerationsWhitelist")
}
POD = {**exercises.POD, "serviceAccountName": NAME}


class Expectation(NamedTuple):
    question: Question
    error: str  # if nothing happens
    needs_node: bool = False  # otherwise it is enough that a scheduler tries the pod


class Canaries:
    """``wait`` adds the results to ``answers``."""

    def __init__(self, client: Client, staged: Components, answers: Answers) -> None:
        self._client, self._staged, self._answers = client, staged, answers
        self._pending: dict[str, list[Expectation]] = {}  # by the name of the canary
        self._rejections: dict[str, str] = {}  # why canaries could not be created
        self._pods: dict[tuple[str, bool], str] = {}  # their names, by placement and by whether they are spread
        # How long the components took to start tells how busy this machine is.
        self._silence_s = max(SILENCE_S, 2 * (time.monotonic() - max(component["since"] for component in staged.values())))

    def expect_controller(self, subject: Subject, nodes: Sequence[str]) -> None:
        """Expect the controller of a workload to create pods, or that of a Service to create endpoints."""
        kind, name = subject.kind, subject.kind.lower()
        error = f"the controller manager does nothing for a new {kind}"
        if kind == "Service":
            spec = {"clusterIP": "None", "selector": {NAME: name}}
            self._expect(Expectation(Question(subject, "endpoints"), error), f"{NAMESPACE}/services", name, spec)
        elif kind in KINDS and (nodes or kind != "DaemonSet"):
            self._expect(Expectation(Question(subject, "creation"), error), KINDS[kind].path(NAME), name, _spec(kind, nodes))

    def expect_binding(self, subject: Subject) -> None:
        """Expect a new PersistentVolumeClaim to be bound to the volume that waits for it."""
        size, common = {"storage": "1"}, {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
        if "claim" not in self._pending:
            volume = {**common, "capacity": size, "hostPath": {"path": "/none"}, "claimRef": {"namespace": NAME, "name": "claim"}}
            with suppress(ApiError):  # then the claim stays unbound
                self._client.call("/api/v1/persistentvolumes", "POST", {"metadata": {"name": NAME}, "spec": volume})
        expectation = Expectation(Question(subject, "scheduling", "/volumes"), "a new PersistentVolumeClaim is not bound")
        self._expect(expectation, CLAIMS, "claim", {**common, "resources": {"requests": size}})

    def expect_scheduler(self, workload: Workload, spec: Object, without_defaults: bool) -> None:
        """Expect a scheduler to take the pod with this admitted ``spec``, and to find it a node if the workload has one now."""
        error = f'no scheduler takes pods with schedulerName "{spec.get("schedulerName")}"'
        is_spread = workloads.gets_default_spread(workload, spec)
        for node, placement in workloads.placements(workload, spec).items():
            name = self._pods.setdefault((placement, is_spread), f"pod{len(self._pods)}")
            expectation = Expectation(
                Question(workload.subject, "scheduling", node, without_defaults), error, bool(workload.nodes)
            )
            pod = {**POD, **json.loads(placement), "priorityClassName": NAME}
            self._expect(expectation, f"{NAMESPACE}/pods", name, pod, is_spread)

    def wait(self, deadline: Deadline) -> None:
        """Wait until all canaries have a result, or until the components have been idle for a while."""
        for name, reason in self._rejections.items():
            self._give_up(name, f"the rehearsal's own test object was rejected: {reason}")
        progress, silence = None, Deadline(self._silence_s)
        for _ in deadline.attempts(0.5):
            if not (self._pending and self._collect()):
                return
            if (state := (len(self._pending), self._backlog())) != progress:
                progress = state
                silence.restart()
            elif silence.is_over():
                self._fail_pending()
        for name in [*self._pending]:
            for expectation in self._pending.pop(name):
                self._answers.time_out(expectation.question)

    def _expect(self, expectation: Expectation, path: str, name: str, spec: Object, is_spread: bool = False) -> None:
        if name not in self._pending:
            try:
                if not self._pending:
                    self._create_namespace()
                metadata = {"name": name, "labels": {NAME: name}}
                if is_spread:  # the scheduler spreads the pods of a Service as it does those of a ReplicaSet
                    service = {"metadata": {"name": f"spread-{name}"}, "spec": {"clusterIP": "None", "selector": {NAME: name}}}
                    self._client.call(f"{NAMESPACE}/services", "POST", service)
                exercises.create(self._client, path, {"metadata": metadata, "spec": spec}, Deadline(SILENCE_S))
                if name == "cronjob":  # with a missed run, it starts at once
                    status = {"status": {"lastScheduleTime": clock.timestamp(time.time() - 120)}}
                    self._client.call(f"{path}/{name}/status", "PATCH", status, content_type="application/merge-patch+json")
            except ApiError as exc:
                self._rejections[name] = exc.reason
        self._pending.setdefault(name, []).append(expectation)

    def _create_namespace(self) -> None:
        metadata = {"name": NAME}
        self._client.call(exercises.CLASSES, "POST", {"metadata": metadata, **exercises.FIRST})
        self._client.call("/api/v1/namespaces", "POST", {"metadata": {**metadata, "annotations": NO_DEFAULTS}})
        self._client.call(f"{NAMESPACE}/serviceaccounts", "POST", {"metadata": metadata})

    def _collect(self) -> bool:
        """Record the results that have come. Returns whether some are missing."""
        if "claim" in self._pending and self._client.call(f"{CLAIMS}/claim")["spec"].get("volumeName"):
            self._answers.errors |= {expectation.question: "" for expectation in self._pending.pop("claim")}
        slices = (self._client.find(SLICES) or {}).get("items", ()) if "service" in self._pending else ()
        for item in (*slices, *self._client.items(f"{NAMESPACE}/pods")):
            name, is_owned = _canary_of(item["metadata"]["name"]), "ownerReferences" in item["metadata"]
            conditions = {condition["type"]: condition for condition in item.get("status", {}).get("conditions", ())}
            attempt = conditions.get("PodScheduled", {})
            if attempt.get("reason") == "SchedulerError":  # such as an extender, which the sandbox cannot reach
                self._give_up(name, attempt.get("message", "the scheduler reported an error"))
            elif is_owned or attempt:
                reason = attempt.get("message", "").partition(". ")[0]
                is_full = "Too many pods" in reason  # the node fits, and the canaries may have filled it
                for question, _, needs_node in self._pending.pop(name, ()):
                    self._answers.errors[question] = reason if needs_node and not is_full else ""
        return bool(self._pending)

    def _fail_pending(self) -> None:
        events = (self._client.find(f"{NAMESPACE}/events?fieldSelector=type=Warning") or {}).get("items", ())
        reasons = {_canary_of(event["involvedObject"]["name"]): event.get("message") for event in events}
        for name, expectations in self._pending.items():
            self._answers.errors |= {expectation.question: reasons.get(name) or expectation.error for expectation in expectations}
        self._pending.clear()

    def _give_up(self, name: str, reason: str) -> None:
        self._answers.unknown |= {expectation.question: reason for expectation in self._pending.pop(name, ())}

    def _backlog(self) -> list[str]:
        """Return the lengths of the controller manager's long queues. After an upgrade, it may have to rewrite every status."""
        if manager := self._staged.get(MANAGER):
            pair = live.proxy_pair(live.flags(self._client.api))
            target = (*live.address(manager, live.flags(manager)), "/metrics", None, pair)
            with suppress(OSError):
                response = sandbox.inside(https.request, *target, headers=FORMULA_USER, whole_s=REQUEST_S, most_mib=PAGE_MIB)
                return re.findall(rf'^workqueue_depth{{name="(?:{QUEUES})"}} \d\d+', response["body"], re.M)
        return []


def _canary_of(name: str) -> str:
    """Return the canary that an object is, or that its controller has named it after."""
    return name.partition("-")[0]


def _spec(kind: str, nodes: Sequence[str]) -> Object:
    """Return the spec of a workload with one pod, which no scheduler takes."""
    labels = {NAME: kind.lower()}
    pod = {**POD, "schedulerName": NAME, "restartPolicy": "Never" if kind in BATCH else "Always"}
    if kind == "DaemonSet":
        pod |= {"nodeName": nodes[0], "tolerations": [{"operator": "Exists"}]}
    spec: Object = {"template": {"metadata": {"labels": labels}, "spec": pod}}
    if kind == "CronJob":
        return {"schedule": "* * * * *", "jobTemplate": {"spec": spec}}
    return spec if kind in ("Job", "ReplicationController") else {**spec, "selector": {"matchLabels": labels}}
