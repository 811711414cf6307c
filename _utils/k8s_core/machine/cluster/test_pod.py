"""Observe nodes through the API for their gate: start a test pod on each, read its log, and list the other pods."""

import time
import urllib.parse
from collections.abc import Collection, Mapping, Sequence

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients.apiserver import ApiError, Client, Object
from k8s_core.machine.cluster import policies, probes, workloads
from k8s_core.machine.cluster.nodes import NODES, TRIES, pods_on
from k8s_core.model.config.types import Instance
from k8s_core.model.nodes import displacement, drain, node_gate, node_health, node_reports
from k8s_core.model.nodes.node_gate import FULL, OF_TEST_POD, ApiReport, SkipCause
from k8s_core.model.nodes.node_health import LOGS, NEW_POD, SANDBOX
from k8s_core.model.objects import pod_status
from k8s_core.system import observations, waiting

NAMESPACE = f"/api/v1/namespaces/{drain.TEST_NAMESPACE}"
PAUSE_USER = 65535
WITNESS_S = 20  # for the test pod of a witness, which must not hold up the node that is being changed
LIMITS = {"cpu": "500m", "memory": "64Mi"}
# The first of these that the API admits is taken. A quota demands requests and limits, and with requests of zero the pod fits
# on a full node. A LimitRange with a minimum refuses that, but has defaults. A policy may demand requests above zero.
RESOURCES: tuple[Object, ...] = (
    {"requests": dict.fromkeys(LIMITS, "0"), "limits": LIMITS},
    {},
    {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {**LIMITS, "cpu": "100m"}},
)


class _Skipped(FormulaError):
    """The test pod cannot be tried."""

    def __init__(self, cause: SkipCause, reason: str) -> None:
        super().__init__(reason)
        self.cause = cause


def observe(
    api: Instance,
    names: Sequence[str],
    images: Mapping[str, str],
    owners: Mapping[str, Sequence[str]],
    timeout_s: float,
    witnesses: Collection[str] | None = None,
) -> dict[str, ApiReport]:
    """
    Return a report on each of these Nodes that exists. Raises FormulaError.

    Nodes in ``images`` get a test pod, which has ``timeout_s`` to start. ``owners`` has further workloads to report, by node.
    With ``witnesses``, even none, the test pods keep running until ``delete``. Of a witness, only the test pod is reported.
    """
    with Client(api, TRIES) as client:
        nodes = _find(client, names)
        # A node that is still booting is asked again soon, and must not wait for pods that nothing would send to.
        if any(name in images and node_reports.summarize(node)["ready"] for name, node in nodes.items()):
            nodes |= _find(client, witnesses or ())

    def one(name: str) -> ApiReport:
        report = None
        with Client(api, TRIES) as client:
            try:
                report = _start(client, nodes[name], images.get(name), timeout_s, timeout_s if name in names else WITNESS_S)
            finally:
                is_kept = witnesses is not None and report and report["test_pod"]
                pods = pods_on(client, name) if is_kept else _delete_test_pods(client, name)
            others = [pod for pod in pods if not drain.is_test_pod(pod)]
            return _complete(client, name, report, others, owners.get(name, ())) if name in names else report

    reports, digest = observations.parallel(one, nodes, len(nodes) or 1), None
    with suppress(FormulaError), Client(api, TRIES) as client:
        digest = None if witnesses is None else policies.digest(client)
    return {name: report | {"policies": digest} for name, report in reports.items()}


def _find(client: Client, names: Collection[str]) -> dict[str, Object]:
    return {name: node for name in names if (node := client.find(f"{NODES}/{name}"))}


def delete(api: Instance, uids: Collection[str]) -> None:
    """
    Delete these test pods, and those that a killed run has left to end by themselves. Raises FormulaError.

    The master does not wait for this, so the test pods of its next observation may be running already.
    """
    query = urllib.parse.urlencode({"labelSelector": drain.TEST_POD})
    with Client(api, TRIES) as client:
        for pod in client.call(f"{NAMESPACE}/pods?{query}").get("items") or ():
            if pod["metadata"]["uid"] in uids or drain.has_ended(pod):
                _delete(client, pod)


def refusal(api: Instance, name: str, image: str) -> str:
    """Return why the API would refuse the test pod on a node; "" if it would not, or if there is none to try."""
    with Client(api, TRIES) as client:
        try:
            if (node := client.find(f"{NODES}/{name}")) and (image := image or _pause_image(node)):
                _submit(client, node, image, 0, "?dryRun=All")
        except _Skipped as exc:
            return str(exc)
    return ""


def manifest(node: Object, image: str, timeout_s: float, resources: Object) -> Object:
    """Return the test pod. It passes the Pod Security level ``restricted``, and ends by itself if nobody deletes it."""
    name = node["metadata"]["name"]
    owner = {"apiVersion": "v1", "kind": "Node", "name": name, "uid": node["metadata"]["uid"], "controller": True}
    security = {
        "runAsNonRoot": True,
        "runAsUser": PAUSE_USER,
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    container = {"name": "test", "image": image, "imagePullPolicy": "IfNotPresent", "securityContext": security}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"generateName": "kubernetes-controller-test-", "labels": {drain.TEST_POD: ""}, "ownerReferences": [owner]},
        "spec": {
            "nodeName": name,
            "tolerations": [{"operator": "Exists"}],
            "restartPolicy": "Never",
            "activeDeadlineSeconds": int(timeout_s) + 60,
            "terminationGracePeriodSeconds": 0,
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "containers": [{**container, "resources": resources}],
        },
    }


def _start(client: Client, node: Object, image: str | None, timeout_s: float, start_s: float) -> ApiReport:
    """Begin a report with the test pod, unless ``image`` is None. The pod has ``start_s`` to start."""
    report = node_gate.blank(node_reports.summarize(node))
    try:
        if image is not None:
            pod = _wait(client, _create(client, node, image or _pause_image(node), timeout_s), start_s)
            report["checks"] = _checks(client, pod)
            if pod and _runs(pod):
                addresses = [entry["ip"] for entry in pod["status"]["podIPs"]]
                report["test_pod"] = {"uid": pod["metadata"]["uid"], "addresses": addresses}
    except _Skipped as exc:
        report["skipped"], report["skip_cause"] = dict.fromkeys(OF_TEST_POD, str(exc)), exc.cause
    return report


def _complete(client: Client, name: str, report: ApiReport, pods: Sequence[Object], owners: Collection[str]) -> ApiReport:
    """Add the Node's present state, whether logs can be read, and the other ``pods`` with their workloads."""
    first, checks = report["node"], report["checks"]
    summary = node_reports.summarize(node) if (node := client.find(f"{NODES}/{name}")) else first
    checks.setdefault(LOGS, "its kubelet does not report")
    if not report["test_pod"] and summary["reports"]:
        checks[LOGS] = _log_error(client, name, next(filter(pod_status.is_ready, pods), None))
    summary = summary if first["ready"] else first  # a Node that became Ready just now has had no test pod
    summaries = {node_gate.pod_key(pod): facts for pod in pods if (facts := node_gate.summarize(pod, time.time()))}
    keys = {*owners, *(pod["workload"] for pod in summaries.values())} - {""}
    return report | {
        "node": summary,
        "checks": node_health.of_object(summary) | checks,
        "pods": summaries,
        "workloads": workloads.readiness(client.api, keys),
    }


def _pause_image(node: Object) -> str:
    names = [name for image in node["status"].get("images") or () for name in image.get("names") or ()]
    return next((name for name in names if "/pause:" in name), "")


def _delete_test_pods(client: Client, name: str) -> list[Object]:
    """Delete a node's test pods, also those of a job that was killed. Returns the other pods."""
    pods = pods_on(client, name)
    for pod in filter(drain.is_test_pod, pods):
        _delete(client, pod)
    return [pod for pod in pods if not drain.is_test_pod(pod)]


def _delete(client: Client, pod: Object) -> None:
    client.find(f"{NAMESPACE}/pods/{pod['metadata']['name']}?gracePeriodSeconds=0", method="DELETE")


def _wait(client: Client, pod: Object, timeout_s: float) -> Object:
    """Return the test pod once it runs or has ended, or at the timeout; {} if it was deleted."""
    for attempt in waiting.attempts(timeout_s, 0.25):
        if attempt:
            pod = client.find(f"{NAMESPACE}/pods/{pod['metadata']['name']}") or {}
        if not pod or _runs(pod) or drain.has_ended(pod):
            break
    return pod


def _checks(client: Client, pod: Object) -> dict[str, str]:
    if not pod:
        return dict.fromkeys(OF_TEST_POD, "something has deleted the test pod")
    if _runs(pod):
        return {SANDBOX: "", NEW_POD: "", LOGS: _log_error(client, pod["spec"]["nodeName"], pod)}
    if pod["status"].get("reason", "").startswith("OutOf"):
        raise _Skipped("full", FULL)
    reason = pod_status.why_not_ready(pod) if pod["status"].get("startTime") else "the kubelet has not picked up the pod"
    with suppress(ApiError):
        for event in client.items(f"{NAMESPACE}/events", f"involvedObject.uid={pod['metadata']['uid']},type=Warning"):
            reason = reason if event.get("reason") == "MissingClusterDNS" else event.get("message", reason)[:700]
    error = f"a new pod does not start: {reason}"
    return {SANDBOX: "" if pod["status"].get("podIP") else error, NEW_POD: error}


def _create(client: Client, node: Object, image: str, timeout_s: float) -> Object:
    summary = node_reports.summarize(node)
    if not summary["ready"]:
        reason = "there is no pod network yet" if node_reports.lacks_only_network(summary) else "its Node is NotReady"
        raise _Skipped("unfit", reason)
    if not image:
        raise _Skipped("unfit", "the sandbox image of its container runtime is not known")
    count = sum(not drain.has_ended(pod) for pod in _delete_test_pods(client, node["metadata"]["name"]))
    # The last place is left to the scheduler, which does not know of this pod in time.
    if count + 1 >= displacement.quantity(node["status"].get("allocatable", {}).get("pods")):
        raise _Skipped("full", FULL)
    return _submit(client, node, image, timeout_s)


def _submit(client: Client, node: Object, image: str, timeout_s: float, query: str = "") -> Object:
    reasons = []
    for resources in RESOURCES:
        try:
            return client.call(f"{NAMESPACE}/pods{query}", "POST", manifest(node, image, timeout_s, resources))
        except ApiError as exc:
            if not exc.status:
                raise
            reasons.append(exc.reason.split(" is forbidden: ")[-1][:300])
            if exc.status >= 500:  # a webhook that fails would take as long again
                break
    raise _Skipped("refused", f"the API refuses the test pod: {reasons[0]}")


def _runs(pod: Object) -> bool:
    return pod["status"].get("phase") == "Running" and bool(pod["status"].get("podIP"))


def _log_error(client: Client, name: str, pod: Object | None) -> str:
    """Return why a log cannot be read. Without a pod, another request takes the same way to the kubelet."""
    path = f"{NODES}/{name}/proxy/healthz/ping"
    if pod:
        place, container = pod["metadata"], pod["spec"]["containers"][0]["name"]
        path = f"/api/v1/namespaces/{place['namespace']}/pods/{place['name']}/log?container={container}&tailLines=0"
    return probes.kubelet_error(client, path)
