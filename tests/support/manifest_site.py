"""Files of manifests for a real API server on the loopback, which has no controller manager."""

import itertools

import yaml

from k8s_core.machine.cluster import manifest_proof, manifest_records, manifests
from k8s_core.model.config.derive.pod_security import FILE
from tests.support.loopback_api import API

NUMBERS = itertools.count()
CONFIG = "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {}}}\ndata: {}\n---\n"
POD = "{metadata: {labels: {a: b}}, spec: {restartPolicy: POLICY, containers: [{name: main, image: 'IMAGE'}]}}"
SECRET = "apiVersion: v1\nkind: Secret\nmetadata: {{name: login}}\nstringData: {{{}}}\n---\n"
ONE = {"replicas": 1, "updatedReplicas": 1, "readyReplicas": 1, "availableReplicas": 1}
AVAILABLE = {
    "DaemonSet": dict.fromkeys(("desiredNumberScheduled", "updatedNumberScheduled", "numberReady", "numberAvailable"), 1),
    "Deployment": ONE | {"conditions": [{"type": "Available", "status": "True"}]},
    "StatefulSet": ONE,
}


def workload(image="agent:1", kind="DaemonSet"):
    template = POD.replace("IMAGE", image).replace("POLICY", "Never" if kind == "Job" else "Always")
    version, selector = ("batch/v1", "") if kind == "Job" else ("apps/v1", "selector: {matchLabels: {a: b}}, ")
    return f"apiVersion: {version}\nkind: {kind}\nmetadata: {{name: agent}}\nspec: {{{selector}template: {template}}}\n---\n"


def definition(group, plural="widgets", **properties):
    schema = {"type": "object", "properties": {name: {"type": kind} for name, kind in ({"size": "integer"} | properties).items()}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}]
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": "Widget", "plural": plural}, "versions": versions}
    head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    return yaml.safe_dump({**head, "metadata": {"name": f"{plural}.{group}", "creationTimestamp": None}, "spec": spec}) + "---\n"


def widget(group, fields="size: 1"):
    return f"apiVersion: {group}/v1\nkind: Widget\nmetadata: {{name: one}}\n{fields}\n---\n"


class Site:
    """One file with a name, a namespace and an API group that no other test has."""

    def __init__(self, client, minion, root):
        self.client, self.minion, self.name = client, minion, f"file-{next(NUMBERS)}"
        self.group, self.path = f"{self.name}.example.com", root / f"{self.name}.yaml"
        self.entry = {"source": f"salt://{self.path.name}", "namespace": self.name}
        self.settings, self.admission = {}, {FILE: {"pod_security": "warn"}}

    def run(self, text=None, task="apply", wait_s=0, **entry):
        if text is not None:
            self.path.write_text(text)
        self.entry |= entry
        self.reports = self.minion.run(manifests.converge, API, self.config, task, wait_s)
        return self.reports.get(self.name)

    def status(self):
        return manifest_proof.status(API, self.config)

    @property
    def record(self):
        return manifest_records.load(self.client)[self.name].record

    def settle(self, resource="daemonsets/agent", root="/apis/apps/v1", **status):
        """Give a workload the status that the controller manager would. By default, its one pod is available."""
        present = self.get(resource, root)
        status = status or AVAILABLE[present["kind"]]
        seen = {} if present["kind"] == "Job" else {"observedGeneration": present["metadata"]["generation"]}
        self.client.call(self.url(f"{resource}/status", root), "PUT", present | {"status": seen | status})

    @property
    def config(self):
        others = {"objects": {}, "coredns": {"managed": False}, "flannel": {"managed": False}, "rollout": {"ignore": []}}
        others["cluster"] = {"pod_cidr": "10.200.0.0/16"}
        others["components"] = {"kube-apiserver": {"home": "/nowhere", "files": self.admission}}
        return {"manifests": {self.name: self.entry}, **others, **self.settings}

    def url(self, resource, root="/api/v1"):
        return f"{root}/namespaces/{self.name}/{resource}"

    def get(self, *place):
        return self.client.find(self.url(*place))

    def edit(self, resource, **fields):
        self.client.call(self.url(resource), "PATCH", fields, content_type="application/merge-patch+json")

    def revision(self):
        """Return the revision of the last write to any ConfigMap or Secret."""
        items = [item for resource in ("configmaps", "secrets") for item in self.client.items(f"/api/v1/{resource}")]
        return max(int(item["metadata"]["resourceVersion"]) for item in items)
