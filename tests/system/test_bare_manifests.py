"""Files of manifests on real nodes: one deploy brings a foreign pod network, and `once` leaves what `always` puts back."""

import base64
import json
import re

import pytest
import yaml
from kclab import worker

from tests.support import ROOT, TIMEOUT_S
from tests.support.nodes import webhook
from tests.support.nodes.two_workers import assert_runs_a_pod, run, status
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED, variant

FILES = {
    "network": {"source": "salt://k8s/network.yaml"},
    "handed-over": {"source": "salt://k8s/operator.yaml", "apply": "once", "namespace": "operator"},
}
VERSION = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "widgets.example.com"},
    "spec": {"group": "example.com", "scope": "Cluster", "names": {"kind": "Widget", "plural": "widgets"}, "versions": [VERSION]},
}
# Like an operator, its pod creates the CRD. For that it needs a node, the pod network and the Service of the API.
OPERATOR = f"""\
apiVersion: example.com/v1
kind: Widget
metadata: {{name: first}}
---
apiVersion: v1
kind: ConfigMap
metadata: {{name: definition}}
data: {{crd.json: '{json.dumps(DEFINITION)}', rule: '{{{{ not for Salt }}}}'}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{name: operator}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}}
subjects: [{{kind: ServiceAccount, name: default, namespace: operator}}]
---
apiVersion: batch/v1
kind: Job
metadata: {{name: operator}}
spec:
  template:
    spec:
      restartPolicy: OnFailure
      containers:
        - name: operator
          image: {worker.POD_IMAGE}
          command: [/programs/kubectl, apply, --validate=false, -f, /definition/crd.json]
          volumeMounts: [{{name: programs, mountPath: /programs}}, {{name: definition, mountPath: /definition}}]
      volumes: [{{name: programs, hostPath: {{path: {worker.PROGRAMS}}}}}, {{name: definition, configMap: {{name: definition}}}}]
"""
LABELLED = """\
---
apiVersion: v1
kind: Namespace
metadata: {name: operator, labels: {pod-security.kubernetes.io/enforce: privileged}}
"""
NETWORK = worker.POD_NETWORK.read_text()


def serve(cluster, name, text):
    cluster.lab.master.write(f"/srv/salt/k8s/{name}.yaml", text)


def exists(cluster, *what):
    return not cluster.kubectl("get", *what, check=False).returncode


@pytest.fixture(scope="module")
def cluster(bare_shared):
    lab = bare_shared.lab
    lab.boot_with_mirror(workers=2, kubelets=True)
    worker.declare(lab, flannel=False, coredns=True)
    lab.nodes[2].kill()
    yield variant(
        bare_shared, UNREHEARSED, NO_SHUTDOWN_DELAY, {"objects": FILES, "worker": {"on_controllers": False}}, controllers=1
    )
    lab.pillar(None)
    lab.remove_kubelets()


def test_broken_file_is_refused_before_anything_is_installed(cluster):
    serve(cluster, "network", NETWORK.replace("kind: DaemonSet", "kind: DaemonSet: x"))
    output = run(cluster, "deploy", status=1)
    assert "objects:network: salt://k8s/network.yaml, document 4, line 18: mapping values are not allowed" in output
    assert "salt://k8s/operator.yaml is not on Salt's file server" in output and "ignore=plain-mirror,manifests" in output
    assert cluster.nodes[0].exec(["systemctl", "is-active", "kube-apiserver"], check=False).returncode


def test_file_whose_pods_would_be_refused_names_the_label_before_anything_is_installed(cluster):
    serve(cluster, "network", NETWORK)
    serve(cluster, "operator", OPERATOR)
    for command in ("plan", "deploy"):
        output = run(cluster, command, status=1)
        assert "Job operator (hostPath)" in output and "the label pod-security.kubernetes.io/enforce=privileged" in output
    assert cluster.nodes[0].exec(["systemctl", "is-active", "kube-apiserver"], check=False).returncode


def test_one_deploy_ends_with_ready_nodes_dns_and_the_resource_of_an_operator(cluster):
    serve(cluster, "network", "\ufeff" + NETWORK.replace("\n", "\r\n"))
    serve(cluster, "operator", OPERATOR + LABELLED)
    output = run(cluster, "deploy")
    assert "NotReady" not in output and "Let pods onto worker-1, worker-2" in output
    cluster.kubectl("wait", "--for=condition=Ready", "--timeout=0", "nodes", "--all")
    assert exists(cluster, "widget/first")
    cluster.kubectl("-n", "kube-system", "wait", "--for=condition=Available", "--timeout=0", "deployment/coredns")
    cluster.service = webhook.serve(cluster.kubectl)[0]
    assert_runs_a_pod(cluster, "worker-2")
    assert "Nothing to do." in run(cluster, "deploy")


def test_plan_shows_what_always_puts_back_and_once_leaves(cluster):
    cluster.kubectl("delete", "widget/first", "clusterrolebinding/pod-network")
    serve(cluster, "network", NETWORK.replace("[list, watch]", "[list, watch, get]"))
    plan = run(cluster, "plan", status=2)
    assert "+ ClusterRoleBinding pod-network ~ ClusterRole pod-network" in plan and '"watch", "get"]' in plan
    assert "Widget" not in plan
    run(cluster, "renew")
    assert not exists(cluster, "clusterrolebinding/pod-network")
    assert "Objects of network: 1 created, 1 changed." in run(cluster, "deploy")
    assert exists(cluster, "clusterrolebinding/pod-network") and not exists(cluster, "widget/first")


def test_state_run_applies_a_file_again_whose_record_was_deleted(cluster):
    cluster.kubectl("-n", "kube-system", "delete", "configmap", "kubernetes-controller.objects.handed-over")
    name = cluster.nodes[0].name
    assert "1 would be created" in str(cluster.apply("test=True")[name].comments) and not exists(cluster, "widget/first")
    assert cluster.apply()[name].ok and exists(cluster, "widget/first")


def test_secret_from_the_pillar_is_applied_and_shows_nowhere(cluster):
    """The pillar is written as docs/add-ons.md shows."""
    master, secret = (
        cluster.lab.master,
        "apiVersion: v1\nkind: Secret\nmetadata: {name: login}\nstringData: {a: '{{ hunter2 }}'}\n",
    )
    master.write("/srv/pillar/k8s/example-secrets.yaml", secret)
    (site,) = re.findall(r"^```jinja\n(.*?)^```", (ROOT / "docs/add-ons.md").read_text(), re.M | re.S)
    objects = {"secrets": {"pillar": "site:example_secrets", "namespace": "example"}}
    cluster.pillar({"objects": objects})
    overlay = (master.root / "srv/pillar/overlay.sls").read_text()
    master.write("/srv/pillar/overlay.sls", site + overlay.removeprefix("#!yaml\n"))
    output = run(cluster, "plan", status=2) + run(cluster, "deploy")
    assert "Objects of secrets: 2 created." in output and "hunter2" not in output
    stored = cluster.kubectl("-n", "example", "get", "secret/login", "-o", "jsonpath={.data.a}").stdout
    assert base64.b64decode(stored) == b"{{ hunter2 }}"


def test_update_of_the_pod_network_is_awaited_and_fails_with_its_pods(cluster):
    serve(cluster, "network", NETWORK.replace("image: lab.local/busybox:1", "image: lab.local/absent:1"))
    for timeout_s in (20, 1):  # the second deploy finds no difference
        cluster.pillar({"objects": {"network": {"timeout_s": timeout_s}}})
        assert "DaemonSet kube-system/pod-network has 1 of 2 pods available" in run(cluster, "deploy", status=1)
    cluster.pillar()
    serve(cluster, "network", NETWORK)
    run(cluster, "deploy")
    cluster.kubectl("-n", "kube-system", "rollout", "status", "daemonset/pod-network", f"--timeout={TIMEOUT_S}s")


def test_refused_object_fails_the_deploy_but_holds_up_no_other_change(cluster):
    serve(cluster, "network", NETWORK.replace("hostNetwork:", "hostNetwerk:"))
    cluster.pillar({"scheduler": {"settings": {"v": 3}}})
    assert "hostNetwerk: field not declared in schema" in run(cluster, "plan", status=1)
    output = run(cluster, "deploy", status=1)
    assert "document 4 (line 17): DaemonSet kube-system/pod-network:" in output
    assert "--v=3" in cluster.nodes[0].exec(["pgrep", "-af", "kube-scheduler"]).stdout
    run(cluster, "renew")
    assert "Nothing to do." in run(cluster, "deploy", "ignore=plain-mirror,manifests")


def shop(*objects):
    documents = [{"apiVersion": version, "kind": kind, "metadata": {"name": "shop"}, **rest} for version, kind, rest in objects]
    return yaml.safe_dump_all(documents)


def pods(command, name="shop"):
    """Return the fields of a workload whose pods run like the webhook's, with another command."""
    spec = json.loads(json.dumps(webhook.POD).replace('"secretName": "web"', '"secretName": "shop"'))
    spec["containers"][0]["command"] = command
    return {
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": {"metadata": {"labels": {"app": name}}, "spec": spec}}
    }


def test_dropped_binding_is_listed_and_a_daemon_set_that_cannot_start_is_named(cluster):
    serve(cluster, "network", NETWORK)
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"}
    secret = ("v1", "Secret", {})
    serve(cluster, "shop", shop(secret, ("rbac.authorization.k8s.io/v1", "ClusterRoleBinding", {"roleRef": role})))
    cluster.pillar({"objects": {"shop": {"source": "salt://k8s/shop.yaml", "timeout_s": 10}}})
    run(cluster, "deploy")
    serve(cluster, "shop", shop(secret, ("apps/v1", "DaemonSet", pods(["/absent"], "agent"))))
    command = "kubectl delete clusterrolebinding.rbac.authorization.k8s.io/shop"
    output = run(cluster, "deploy", status=1)
    assert command in output and "DaemonSet default/shop has 0 of 2 pods available: its pod shop-" in output
    output = run(cluster, "status", "timeout_s=40", status=1)
    assert command in output and "objects:shop is unproven. DaemonSet default/shop has 0 of 2" in output
    cluster.kubectl(*command.split()[1:])
    assert not exists(cluster, "clusterrolebinding/shop")


def test_webhook_is_registered_only_when_the_api_server_reaches_its_pods(cluster):
    cluster.kubectl("delete", "daemonset/shop", "service/web", "deployment/web", "--ignore-not-found")
    cluster.kubectl("create", "namespace", "customers")
    certificate, key = webhook.pair()
    hook = {
        "name": "shop.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {"service": {"namespace": "default", "name": "web"}, "caBundle": base64.b64encode(certificate).decode()},
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "customers"}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
    }
    service = {"metadata": {"name": "web"}, "spec": {"selector": {"app": "shop"}, "ports": [{"port": 443, "targetPort": 8443}]}}
    others = [
        ("v1", "Secret", {"stringData": {"pair.pem": (certificate + key).decode()}}),
        ("v1", "Service", service),
        ("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration", {"webhooks": [hook]}),
    ]
    server = webhook.SERVER.replace('"/data"', '"/metadata/annotations"')
    new_pod = ["-n", "customers", "run", "probe", "--image=any", "--dry-run=server", "-o", "json"]

    def deploy(program, exit_status, timeout_s, **pillar):
        serve(cluster, "shop", shop(*others, ("apps/v1", "Deployment", pods([program, "-c", server]))))
        cluster.pillar({"objects": {"shop": {"source": "salt://k8s/shop.yaml", "timeout_s": timeout_s}}, **pillar})
        return run(cluster, "deploy", status=exit_status)

    output = deploy("/usr/bin/pyhton3", 1, 10)
    assert "Deployment default/shop has 0 of 1 pods available" in output and "is held back" in output and "healthy" not in output
    assert "admitted" not in cluster.kubectl(*new_pod).stdout
    assert "worker:on_controllers" in deploy("/usr/bin/python3", 1, 30) and "admitted" not in cluster.kubectl(*new_pod).stdout
    assert [own["next"] for own in status(cluster) if own["cause"] == "ManifestsUnproven"] == ["salt-run k8s_rollout.deploy"]
    deploy("/usr/bin/python3", 0, 120, worker={"on_controllers": True})
    assert "admitted" in cluster.kubectl(*new_pod).stdout
    assert not [own for own in status(cluster) if own["cause"] == "ManifestsUnproven"]
