"""
Let the code of one checkout, from 1.3.0 on, write what it keeps of add-ons.

Usage: PYTHONPATH=ROOT:ROOT/_utils stored_add_ons.py DIRECTORY. ``manifests.json`` has the API's objects after FILES were applied,
with their records. Each of DNS_SITUATIONS gets a JSON file with the objects of CoreDNS. ``flannel`` is the directory of a node's
generations.
"""

import json
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import yaml

from k8s_core.machine.cluster import manifests
from k8s_core.machine.generation import store
from k8s_core.machine.kubelet import layout
from tests.support.simulated.simulated_dns import GOOD
from tests.support.simulated.simulation import Cluster, Machine, address

SETTINGS = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"size": "1", "colour": "red"}}
JOB = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "migrate"}, "spec": {"backoffLimit": 1}}
SEED = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "seed"}, "data": {"size": "1"}}
FILES = {"add-on": [SETTINGS, JOB], "bootstrap": [SEED]}
OBJECTS = {"add-on": {"pillar": "add-on"}, "bootstrap": {"pillar": "bootstrap", "apply": "once"}}
KINDS = {"/api/v1": ("ConfigMap", "configmaps"), "/apis/batch/v1": ("Job", "jobs")}


@dataclass
class Api:
    """Stands in for the client of the API. ``applied`` has the names of the objects that were written."""

    objects: dict[str, Any] = field(default_factory=dict)  # by path
    applied: list[str] = field(default_factory=list)

    def __enter__(self) -> "Api":
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def find(self, path: str, **_: str) -> Any:
        if path in KINDS:
            kind, name = KINDS[path]
            return {"resources": [{"kind": kind, "name": name, "namespaced": True}]}
        return {"versions": [{"groupVersion": "batch/v1"}]} if path == "/apis/batch" else self.objects.get(path)

    def items(self, path: str, **_: str) -> list[Any]:
        return [document for own, document in self.objects.items() if own.rpartition("/")[0] == path]

    def call(self, path: str, method: str, text: str, **_: str) -> Any:
        document = json.loads(text)
        document["metadata"]["uid"] = name = document["metadata"]["name"]
        document["metadata"].pop("finalizers", None)
        if document["kind"] == "Job":
            document["status"] = {"conditions": [{"type": "Complete", "status": "True"}]}
        self.objects[f"{path}/{name}" if method == "POST" else path.partition("?")[0]] = document
        self.applied.append(name)
        return document


def found(directory: Path, **pillar: Any) -> Cluster:
    coredns = {"managed": True, "image": "lab.local/coredns:1", "forwarders": [GOOD]}
    cluster = Cluster(directory, ["c1"], {"workers": {"w1": address("w1")}, "coredns": coredns, **pillar})
    cluster.machines["w1"] = Machine()
    assert cluster.run("deploy").errors == []
    return cluster


def apply_files(cluster: Cluster, api: Api, files: dict[str, list[Any]]) -> dict[str, Any]:
    """Apply these contents of OBJECTS with a controller's real code, and return the reports."""
    cluster.declare(objects=OBJECTS)
    pillar = {name: yaml.safe_dump_all(documents) for name, documents in files.items()}
    job = SimpleNamespace(pillar=pillar, context={}, opts={}, is_function=False)
    with mock.patch.object(manifests, "Client", lambda *_, **__: api):
        return manifests.converge(job, None, cluster.config | {"components": {"kube-apiserver": {"files": {}}}}, "apply")


def declare_deaf_image(cluster: Cluster) -> None:
    """Declare an image that passes as a test pod, and then resolves no outer names."""
    cluster.declare(coredns={"image": "lab.local/coredns:deaf"})


def undone(cluster: Cluster) -> None:
    declare_deaf_image(cluster)
    cluster.run("deploy")


def interrupted(cluster: Cluster) -> None:
    """Kill a deploy once it has changed the Deployment."""

    def kill(*_: object) -> None:
        cluster.trace.is_killed = True
        cluster.call([], "test.ping")

    declare_deaf_image(cluster)
    with mock.patch("k8s_core.master.nodes.dns._Change._await_pods", kill):
        cluster.run("deploy")


DNS_SITUATIONS: dict[str, Callable[[Cluster], None]] = {
    "settled": lambda cluster: None,
    "undone": undone,
    "interrupted": interrupted,
}


def flannel_files(directory: Path, manifest: str = "") -> dict[str, str]:
    """Return the generation that the master declares for a worker with Flannel. A release may have left it a ``manifest``."""
    cluster = found(directory, flannel={"managed": True})
    for path in directory.glob("**/hosts/*/kubernetes_worker/node.json") if manifest else ():
        path.write_text(json.dumps(json.loads(manifest) | {"name": path.parent.parent.name}))
    return cluster.run("deploy", test=True).runs[0].nodes["w1"].target.texts


def main() -> None:
    directory = Path(sys.argv[1])
    original = found(directory / "pki-add-ons")
    for name, situation in DNS_SITUATIONS.items():
        situation(cluster := original.copy(directory / f"pki-{name}"))
        (directory / f"{name}.json").write_text(json.dumps([cluster.coredns.objects, cluster.coredns.serving]))
    apply_files(original, api := Api(), FILES)
    (directory / "manifests.json").write_text(json.dumps(api.objects))
    texts = flannel_files(directory / "pki-flannel")
    with mock.patch.object(layout, "HOME", str(directory / "flannel")), mock.patch("os.chown"), mock.patch("os.fchown"):
        store.promote(layout.HOME, layout.keep(texts), "good")


if __name__ == "__main__":
    main()
