"""Real CoreDNS and metrics-server, with the values of docs/add-ons.md, serve through a reboot of all workers."""

import io
import json
import tarfile
from pathlib import Path

import pytest
import yaml
from kclab import worker

from tests.support.nodes import addon_programs, webhook
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED, variant

HERE = Path(__file__).parent
API_SERVICE = "10.32.0.1"
CLIENT = """
import socket, time
while True:
    try:
        print(socket.gethostbyname("kubernetes.default.svc.cluster.local."))
    except OSError as error:
        print(time.strftime("%T"), error)
    time.sleep(0.1)
"""


@pytest.fixture(scope="session")
def lab(smaller_lab):
    return smaller_lab


@pytest.fixture(scope="module")
def manifests(code_blocks):
    blocks = dict(code_blocks("docs/add-ons.md"))
    dns, metrics = yaml.safe_load(blocks["yaml values=coredns"]), yaml.safe_load(blocks["yaml values=metrics-server"])
    objects = [*coredns(dns), *metrics_server(metrics)]
    assert (dns, metrics) == ({}, {}), "The page has values that this test does not run."
    return objects


@pytest.fixture(scope="module")
def cluster(manifests, bare_shared, tmp_path_factory):
    lab, images = bare_shared.lab, tmp_path_factory.mktemp("add-ons") / "images.tar"
    save_images(images)
    lab.boot_with_mirror(workers=2, kubelets=True)
    worker.declare(lab)
    cluster = variant(bare_shared, UNREHEARSED, NO_SHUTDOWN_DELAY)
    assert cluster.orchestrate(sls=["k8s_rollout.deploy"]).returncode == 0
    for node in lab.workers:
        with images.open("rb") as file:
            node.exec(["ctr", "--namespace=k8s.io", "images", "import", "--digests=false", "-"], stdin=file)
    images.unlink()
    worker.connect(lab)
    cluster.kubectl("apply", "--filename=-", input=yaml.safe_dump_all(manifests))
    for name in addon_programs.PROGRAMS:
        cluster.kubectl("--namespace=kube-system", "rollout", "status", f"deployment/{name}", "--timeout=300s")
    yield cluster
    lab.pillar(None)
    lab.remove_kubelets()


def save_images(target: Path) -> None:
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        for name in addon_programs.PROGRAMS:
            tar.add(addon_programs.ensure(name), name)
    worker.save(
        target, layer.getvalue(), {f"lab.local/{name}:1": {"Entrypoint": [f"/{name}"]} for name in addon_programs.PROGRAMS}
    )


def objects_by_kind(path: Path) -> dict[str, dict]:
    return {document["kind"]: document for document in yaml.safe_load_all(path.read_text())}


def budget(deployment: dict, limits: dict) -> dict:
    spec = {"selector": deployment["spec"]["selector"], **limits}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": deployment["metadata"], "spec": spec}


def coredns(values: dict) -> list[dict]:
    """Return the objects of CoreDNS, and remove the values that went into them."""
    objects = objects_by_kind(HERE.parent / "soak/coredns.yaml")
    deployment = objects["Deployment"]
    pod = deployment["spec"]["template"]
    assert values.pop("k8sAppLabelOverride") == pod["metadata"]["labels"]["k8s-app"]
    assert values.pop("serviceAccount") == {"create": True}
    objects["Service"]["spec"] |= values.pop("service")
    deployment["spec"]["replicas"] = values.pop("replicaCount")
    pod["spec"]["priorityClassName"] = values.pop("priorityClassName")
    pod["spec"]["containers"][0]["readinessProbe"] |= values.pop("readinessProbe")
    return [*objects.values(), budget(deployment, values.pop("podDisruptionBudget"))]


def metrics_server(values: dict) -> list[dict]:
    """Return the objects of metrics-server, and remove the values that went into them."""
    objects = objects_by_kind(HERE / "metrics-server.yaml")
    deployment, limits = objects["Deployment"], values.pop("podDisruptionBudget")
    assert limits.pop("enabled")
    deployment["spec"]["replicas"] = values.pop("replicas")
    deployment["spec"]["template"]["spec"]["containers"][0]["args"] += values.pop("args")
    return [*objects.values(), budget(deployment, limits)]


def start_client(cluster) -> None:
    """Start a pod on the controller that logs the result of each lookup. It borrows the node's Python, and never retries."""
    mounts = [{"name": name, "mountPath": target, "readOnly": True} for name, (_, target) in webhook.HOST.items()]
    command = ["/usr/bin/python3", "-u", "-c", CLIENT]
    spec = {
        "nodeName": "controller-1",
        "restartPolicy": "Never",
        "dnsConfig": {"options": [{"name": "attempts", "value": "1"}]},
        "containers": [{"name": "client", "image": worker.POD_IMAGE, "command": command, "volumeMounts": mounts}],
        "volumes": [{"name": name, "hostPath": {"path": source}} for name, (source, _) in webhook.HOST.items()],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": spec}
    cluster.kubectl("create", "--filename=-", input=json.dumps(pod))
    cluster.wait_for("the first lookup", lambda: API_SERVICE in cluster.kubectl("logs", "client", check=False).stdout)


def metrics_error(cluster, name: str = "controller-1") -> str:
    path = f"/apis/metrics.k8s.io/v1beta1/nodes/{name}"
    result = cluster.kubectl("get", "--raw", path, "--request-timeout=10s", check=False)
    return "" if '"memory"' in result.stdout else result.stderr or "no metrics"


def wait_for_metrics(cluster) -> None:
    cluster.wait_for("metrics of all nodes", lambda: not any(metrics_error(cluster, node.name) for node in cluster.lab.minions))


def boots_and_pods(cluster) -> set[str]:
    boots = [node.exec(["cat", "/proc/sys/kernel/random/boot_id"]).stdout for node in cluster.lab.workers]
    return {*boots, *cluster.kubectl("get", "pods", "-n", "kube-system", "-l", "k8s-app", "-o", "name").stdout.split()}


def test_dns_and_metrics_serve_through_a_reboot_of_all_workers(cluster):
    wait_for_metrics(cluster)
    start_client(cluster)
    before = boots_and_pods(cluster)
    with webhook.Requests(lambda: metrics_error(cluster), every_s=1) as requests:
        assert cluster.orchestrate("worker-1,worker-2", "confirm=True", sls=["k8s_rollout.reboot"]).returncode == 0
        wait_for_metrics(cluster)
    lookups = cluster.kubectl("logs", "client").stdout.splitlines()
    print(f"{len(lookups)} lookups, {requests.count} requests for metrics")
    assert before.isdisjoint(boots_and_pods(cluster))
    assert cluster.kubectl("get", "pod", "client", "-o", "jsonpath={.status.phase}").stdout == "Running"
    assert len(lookups) > requests.count > 10
    assert ([line for line in lookups if line != API_SERVICE], requests.errors) == ([], [])
