"""Objects that were deleted come back from a backup with ``extract`` and ``kubectl apply``, while the cluster serves."""

import base64
import json
import re
import subprocess

import pytest
import yaml

from tests.support import ROOT, TIMEOUT_S
from tests.support.nodes import leaks, stored
from tests.support.nodes.signals import signalled

PASSWORD = "f3b1c0de-only-in-the-private-file-9a7e55d2"
OUTPUT = "/root/extracted.yaml"
POD = {"containers": [{"name": "main", "image": "lab.local/busybox:1"}]}
SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
WEBHOOK = {
    "strategy": "Webhook",
    "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": {"url": "https://127.0.0.1:1/convert"}},
}
SETTINGS = {"zip": "007", "yes": "no", "exponent": "1e3", "text": "a\n---\nb: ü\n"}


def manifest(api_version, kind, name, namespace="shop", **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": namespace}, **fields}


def definition(kind, storage="v1", **spec):
    versions = [{"name": name, "served": True, "storage": name == storage, "schema": SCHEMA} for name in ("v1", "v2")]
    names = {"plural": f"{kind.lower()}s", "kind": kind, "shortNames": [kind.lower()[:3]]}
    spec |= {"group": "shop.example", "scope": "Namespaced", "names": names, "versions": versions}
    return manifest("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{kind.lower()}s.shop.example", None, spec=spec)


def shop():
    template = {"metadata": {"labels": {"app": "web"}}, "spec": POD}
    ports = [{"name": "chosen", "port": 80, "nodePort": 30080}, {"name": "allocated", "port": 81}]
    storage = {"accessModes": ["ReadWriteOnce"], "storageClassName": "shop"}
    volume = {**storage, "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/shop"}}
    token = manifest("v1", "Secret", "robot", type="kubernetes.io/service-account-token")
    token["metadata"]["annotations"] = {"kubernetes.io/service-account.name": "robot"}
    return [
        manifest("v1", "Namespace", "shop", None),
        manifest("apps/v1", "Deployment", "web", spec={"selector": {"matchLabels": {"app": "web"}}, "template": template}),
        manifest("batch/v1", "Job", "import", spec={"template": {"spec": {**POD, "restartPolicy": "Never"}}}),
        manifest("v1", "Service", "web", spec={"type": "NodePort", "selector": {"app": "web"}, "ports": ports}),
        manifest("v1", "Secret", "db", data={"password": base64.b64encode(PASSWORD.encode()).decode()}),
        manifest("v1", "ConfigMap", "007", data=SETTINGS),
        manifest("v1", "ServiceAccount", "robot"),
        token,
        manifest("v1", "PersistentVolume", "shop", None, spec=volume),
        manifest("v1", "PersistentVolumeClaim", "data", spec={**storage, "resources": {"requests": {"storage": "1Gi"}}}),
        manifest("shop.example/v1", "Widget", "blue", spec={"size": 3}),
        manifest("shop.example/v1", "Gadget", "old", "default", spec={"stored": "v1"}),
    ]


def apply(cluster, *objects):
    cluster.kubectl("apply", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def get(cluster, *words):
    return json.loads(cluster.kubectl("-n", "shop", "get", *words, "-o", "json").stdout)


@pytest.fixture(scope="module")
def backup(cluster):
    """A backup of the namespace shop. Gadgets are stored in two versions, and their conversion webhook is down."""
    apply(cluster, definition("Widget"), definition("Gadget"))
    cluster.kubectl("wait", "--for=condition=Established", "crd/widgets.shop.example", "crd/gadgets.shop.example")
    apply(cluster, *shop())
    cluster.kubectl(
        "create", "-f", "-", input=json.dumps(manifest("v1", "ConfigMap", "large", "default", data={"a": "b" * 300_000}))
    )
    apply(cluster, definition("Gadget", "v2"))
    cluster.wait_for("the Pods", lambda: len(get(cluster, "pods")["items"]) == 2)
    cluster.wait_for("a bound claim", lambda: get(cluster, "pvc", "data")["status"]["phase"] == "Bound")
    apply(cluster, manifest("shop.example/v2", "Gadget", "new", "default", spec={"stored": "v2"}))
    apply(cluster, definition("Gadget", "v2", conversion=WEBHOOK))
    stored.runner(cluster, "k8s_rollout.backup")
    cluster.kubectl("patch", "crd/gadgets.shop.example", "--type=json", "-p", '[{"op": "remove", "path": "/spec/conversion"}]')
    yield stored.last_set(cluster)
    cluster.kubectl(
        "delete", "--ignore-not-found", "cm/large", "ns/shop", "pv/shop", "crd/widgets.shop.example", "crd/gadgets.shop.example"
    )


@pytest.fixture
def output(cluster):
    path = cluster.lab.master.root / OUTPUT.lstrip("/")
    yield path
    path.unlink(missing_ok=True)
    for node in cluster.nodes:
        assert not list(node.root.glob("var/backups/kubernetes_controller/restore-*"))
        assert node.exec(["test", "-e", "/run/kubernetes-rehearsal"], check=False).returncode
    assert not list(cluster.lab.master.root.glob(f"{stored.SETS.lstrip('/')}/.*"))


def extract(cluster, backup, *arguments):
    return cluster.orchestrate(backup, *arguments, f"output={OUTPUT}", sls=["k8s_rollout.extract"])


def follow(cluster, result, output):
    """Run the printed command with the lab's kubectl, which sees the file at its path on this machine."""
    command = re.search(r"Next: (.*)", result.stdout)[1].replace(OUTPUT, str(output))
    function = f'kubectl() {{ {ROOT}/lab/lab --name {cluster.lab.name} kubectl "$@"; }}'
    subprocess.run(["bash", "-c", f"{function}; {command}"], check=True, timeout=TIMEOUT_S)
    return command


def is_bound(cluster):
    claim, volume = get(cluster, "pvc", "data"), get(cluster, "pv", "shop")
    return claim["status"]["phase"] == "Bound" and volume["spec"]["claimRef"].get("uid") == claim["metadata"]["uid"]


def test_deleted_namespace_comes_back(cluster, backup, output):
    cluster.kubectl("delete", "namespace", "shop")
    cluster.wait_for("a released volume", lambda: get(cluster, "pv", "shop")["status"]["phase"] == "Released")
    before = cluster.processes()
    with leaks.watched(cluster) as watch:
        result = watch.said(extract(cluster, backup, "namespace=shop"))
    assert (result.returncode, output.stat().st_mode & 0o777) == (0, 0o600)
    assert not cluster.renewed(before)
    assert f"Next: kubectl apply -f {OUTPUT}" in result.stdout
    assert re.search(r"Kubernetes recreates them: .*replicasets.apps 1", result.stdout)
    assert "tokens of service accounts: secrets 1" in result.stdout

    for _ in range(2):
        follow(cluster, result, output)
        cluster.wait_for("a bound volume", lambda: is_bound(cluster))
    output.unlink()
    leaks.nowhere(cluster, watch, {"the password": PASSWORD})
    assert base64.b64decode(get(cluster, "secret", "db")["data"]["password"]).decode() == PASSWORD
    assert get(cluster, "configmap", "007")["data"] == SETTINGS
    assert get(cluster, "widgets.v1.shop.example", "blue")["spec"] == {"size": 3}
    assert get(cluster, "service", "web")["spec"]["ports"][0]["nodePort"] == 30080
    cluster.wait_for("the Pods", lambda: len(get(cluster, "pods")["items"]) == 2)
    cluster.wait_for("a bound claim", lambda: get(cluster, "pvc", "data")["status"]["phase"] == "Bound")


def test_retained_volume_is_bound_by_a_server_side_apply(cluster, backup, output):
    cluster.kubectl("-n", "shop", "delete", "pvc", "data")
    cluster.kubectl("patch", "cm/large", "-p", '{"data": {"a": "edited"}}')
    result = extract(cluster, backup, "kind=cm,pvc,job,svc,deploy", "name=large,data,import,web")
    for _ in range(2):
        assert "--server-side" in follow(cluster, result, output)
        cluster.wait_for("a bound volume", lambda: is_bound(cluster))


def test_deleted_definition_comes_with_its_objects(cluster, backup, output):
    cluster.kubectl("delete", "crd/widgets.shop.example")
    result = extract(cluster, backup, "kind=wid,cm", "name=007,blue")
    assert [item["kind"] for item in yaml.safe_load_all(output.read_text())] == [
        "CustomResourceDefinition",
        "ConfigMap",
        "Widget",
    ]
    follow(cluster, result, output)
    assert get(cluster, "widgets.v1.shop.example", "blue")["spec"] == {"size": 3}


def test_snapshot_without_keys_and_dead_conversion_webhook(cluster, backup, output):
    root = cluster.lab.master.root
    (root / "root/etcd.db.gz").write_bytes(stored.unpacked(cluster, (root / backup[1:]).read_bytes())["etcd.db.gz"])
    result = extract(cluster, "/root/etcd.db.gz", "kind=Gadget.shop.example,secret", "namespace=default,shop")
    cluster.lab.master.exec(["rm", "/root/etcd.db.gz"])
    assert result.returncode == 0
    objects = {item["metadata"]["name"]: item for item in yaml.safe_load_all(output.read_text())}
    assert [objects[name]["apiVersion"] for name in ("old", "new")] == ["shop.example/v1", "shop.example/v2"]
    assert {"db", "robot"} <= objects.keys()


def test_nothing_is_written_or_replaced_in_vain(cluster, backup, output):
    assert (extract(cluster, backup, "namespace=shop", "test=True").returncode, output.exists()) == (0, False)
    result = extract(cluster, backup, "namespace=shpo")
    assert (result.returncode, output.exists()) == (1, False)
    assert "has no objects to extract with namespace=shpo" in result.stdout
    output.write_text("mine")
    assert (extract(cluster, backup, "namespace=shop").returncode, output.read_text()) == (1, "mine")


def test_ctrl_c_leaves_nothing(cluster, backup, output):
    command = ["k8s_rollout.extract", backup, "namespace=shop", f"output={OUTPUT}"]
    status, text = signalled(cluster, command, "reads the backup")
    assert (status, output.exists()) == (1, False)
    assert "STOPPED" in text
