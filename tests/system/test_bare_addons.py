"""The real metrics-server, with the values of docs/add-ons.md, serves through a reboot of all workers."""

import io
import tarfile
from pathlib import Path

import pytest
import yaml
from kclab import worker

from tests.support import TIMEOUT_S
from tests.support.nodes import addon_programs, webhook
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED, variant

HERE = Path(__file__).parent


@pytest.fixture(scope="session")
def lab(smaller_lab):
    return smaller_lab


@pytest.fixture(scope="module")
def manifests(code_blocks):
    blocks = dict(code_blocks("docs/add-ons.md"))
    values = yaml.safe_load(blocks["yaml values=metrics-server"])
    objects = metrics_server(values)
    assert values == {}, "The page has values that this test does not run."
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
    cluster.kubectl("apply", "--filename=-", input=yaml.safe_dump_all(manifests))
    cluster.kubectl("--namespace=kube-system", "rollout", "status", "deployment/metrics-server", f"--timeout={TIMEOUT_S}s")
    yield cluster
    lab.pillar(None)
    lab.remove_kubelets()


def save_images(target: Path) -> None:
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        tar.add(addon_programs.ensure("metrics-server"), "metrics-server")
    worker.save(target, layer.getvalue(), {"lab.local/metrics-server:1": {"Entrypoint": ["/metrics-server"]}})


def objects_by_kind(path: Path) -> dict[str, dict]:
    return {document["kind"]: document for document in yaml.safe_load_all(path.read_text())}


def budget(deployment: dict, limits: dict) -> dict:
    spec = {"selector": deployment["spec"]["selector"], **limits}
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": deployment["metadata"], "spec": spec}


def metrics_server(values: dict) -> list[dict]:
    """Return the objects of metrics-server, and remove the values that went into them."""
    objects = objects_by_kind(HERE / "metrics-server.yaml")
    deployment, limits = objects["Deployment"], values.pop("podDisruptionBudget")
    assert limits.pop("enabled")
    deployment["spec"]["replicas"] = values.pop("replicas")
    deployment["spec"]["template"]["spec"]["containers"][0]["args"] += values.pop("args")
    return [*objects.values(), budget(deployment, limits)]


def metrics_error(cluster, name: str = "controller-1") -> str:
    path = f"/apis/metrics.k8s.io/v1beta1/nodes/{name}"
    result = cluster.kubectl("get", "--raw", path, "--request-timeout=10s", check=False)
    return "" if '"memory"' in result.stdout else result.stderr or "no metrics"


def wait_for_metrics(cluster) -> None:
    cluster.wait_for("metrics of all nodes", lambda: not any(metrics_error(cluster, node.name) for node in cluster.lab.minions))


def boots_and_pods(cluster) -> set[str]:
    boots = [node.exec(["cat", "/proc/sys/kernel/random/boot_id"]).stdout for node in cluster.lab.workers]
    return {*boots, *cluster.kubectl("get", "pods", "-n", "kube-system", "-l", "k8s-app", "-o", "name").stdout.split()}


def test_metrics_are_served_through_a_reboot_of_all_workers(cluster):
    wait_for_metrics(cluster)
    before = boots_and_pods(cluster)
    with webhook.Requests(lambda: metrics_error(cluster), every_s=1) as requests:
        assert cluster.orchestrate("worker-1,worker-2", "confirm=True", sls=["k8s_rollout.reboot"]).returncode == 0
        wait_for_metrics(cluster)
    assert before.isdisjoint(boots_and_pods(cluster))
    assert (requests.errors, requests.count > 10) == ([], True)
