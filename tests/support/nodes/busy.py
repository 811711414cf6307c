"""Workloads of all kinds, with the noise of a real cluster, and the changes that harm them."""

import itertools
import json

from kclab import worker

from tests.support import TIMEOUT_S

KINDS = ("Deployment", "StatefulSet", "DaemonSet", "CronJob", "Job", "ReplicaSet", "ReplicationController")
VERSIONS = {"CronJob": "batch/v1", "Job": "batch/v1", "ReplicationController": "v1"}
CONTAINER = {"name": "main", "image": worker.POD_IMAGE, "command": ["sleep", "86400"]}
PHANTOM = "phantom"  # a Node without a kubelet, on which pods cost nothing
ON_PHANTOM = {"nodeSelector": {"kubernetes.io/hostname": PHANTOM}, "tolerations": [{"operator": "Exists"}]}
ENFORCED = {"apiserver": {"pod_security": "enforce"}}
LEVEL = "pod-security.kubernetes.io/enforce"


def allow_host_access(kubectl):
    """Let the pods of the namespace default use their node's files, ports and network."""
    kubectl("label", "--overwrite", "namespace", "default", f"{LEVEL}=privileged")


def refuses_privileged_pods(cluster, node):
    """Tell whether a controller's API server enforces Pod Security in the namespace default."""
    cluster.token()  # the default service account is there
    pod = ["run", "probe", "--image=any", "--privileged", "--dry-run=server"]
    return "violates PodSecurity" in cluster.kubectl(f"--server=https://{node.address}:6443", *pod, check=False).stderr


def flags(section, **settings):
    return {section: {"settings": {name.replace("_", "-"): value for name, value in settings.items()}}}


def admission(plugin, configuration):
    document = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration"}
    document["plugins"] = [{"name": plugin, "configuration": configuration}]
    settings = {"admission-control-config-file": "{live}/admission.yaml", "enable-admission-plugins": ["NodeRestriction", plugin]}
    return {"apiserver": {"settings": settings, "files": {"admission.yaml": {"yaml": document}}}}


def pod_security(level, *exempt):
    head = {"apiVersion": "pod-security.admission.config.k8s.io/v1", "kind": "PodSecurityConfiguration"}
    return admission(
        "PodSecurity", {**head, "defaults": {"enforce": level}, "exemptions": {"namespaces": ["kube-system", *exempt]}}
    )


def profiles(*entries):
    return {"scheduler": {"config": {"profiles": [*entries]}}}


def manifest(kind, namespace, name, pod=(), **fields):
    labels = {"app": name}
    pod = {"containers": [CONTAINER], "terminationGracePeriodSeconds": 0, **dict(pod)}
    spec = {"template": {"metadata": {"labels": labels}, "spec": pod}}
    if kind.endswith("Job"):
        pod["restartPolicy"] = "Never"
    elif kind != "ReplicationController":
        spec["selector"] = {"matchLabels": labels}
    if kind == "CronJob":
        spec = {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": spec}}
    return document(VERSIONS.get(kind, "apps/v1"), kind, namespace, name, spec=spec | fields)


def document(version, kind, namespace, name, labels=None, **fields):
    return {"apiVersion": version, "kind": kind, "metadata": {"namespace": namespace, "name": name, "labels": labels}, **fields}


def create(kubectl, *documents):
    """Create objects, and their namespaces if these are missing."""
    for name in {entry["metadata"]["namespace"] for entry in documents} - {""}:
        kubectl("create", "namespace", name, check=False)
    kubectl("create", "--validate=false", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": documents}))


def phantom():
    capacity = {"cpu": "1000", "memory": "1000Gi", "pods": "10000"}
    spec, status = {"taints": [{"key": PHANTOM, "effect": "NoSchedule"}]}, {"capacity": capacity, "allocatable": capacity}
    return document("v1", "Node", "", PHANTOM, ON_PHANTOM["nodeSelector"], spec=spec, status=status)


def mixed(numbers, pod=ON_PHANTOM):
    """Return workloads of each kind in turn, 25 to a namespace."""
    return [manifest(kind, f"team-{number // 25}", f"app-{number}", pod) for number, kind in zip(numbers, itertools.cycle(KINDS))]


def as_release_1_33_stored(kubectl, namespace, name):
    """Give the ControllerRevision of a StatefulSet the ``creationTimestamp: null`` that later releases leave out."""
    (revision,) = json.loads(kubectl("get", "controllerrevisions", "-n", namespace, "-l", f"app={name}", "-o", "json").stdout)[
        "items"
    ]
    stateful_set = json.loads(kubectl("get", "statefulset", "-n", namespace, name, "-o", "json").stdout)
    kubectl("delete", "statefulset", "-n", namespace, name, "--cascade=foreground")
    revision["data"]["spec"]["template"]["metadata"]["creationTimestamp"] = None
    revision["metadata"] = {"name": f"{name}-old", "labels": {"app": name}}
    path = f"/apis/apps/v1/namespaces/{namespace}/controllerrevisions"
    kubectl("create", "--raw", path, "-f", "-", input=json.dumps(revision, sort_keys=True, separators=(",", ":")))
    create(kubectl, document("apps/v1", "StatefulSet", namespace, name, spec=stateful_set["spec"]))
    kubectl("rollout", "status", "-n", namespace, f"statefulset/{name}", f"--timeout={TIMEOUT_S}s")


def run(cluster, command, *arguments, status=0):
    """Return the output of a command in one line."""
    result = cluster.orchestrate(*arguments, sls=[f"k8s_rollout.{command}"])
    assert result.returncode == status, result.stdout[-3000:] + result.stderr[-2000:]
    return " ".join(result.stdout.split())


def report(cluster, command, *arguments, status=0):
    """Return the field ``workloads`` of a command's record."""
    return json.loads(run(cluster, command, *arguments, "--out=json", status=status))["workloads"]


def once(change):
    return f"pillar={json.dumps({'kubernetes_controller': change})}"


def pods(kubectl):
    return {*kubectl("get", "pods", "--all-namespaces", "-o", "jsonpath={.items[*].metadata.uid}").stdout.split()}
