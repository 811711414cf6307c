"""
CoreDNS in the simulated cluster. The controller's real code talks to a small API that keeps its objects.

The image's tag says how its pods behave: those of ``missing`` never start, and those of ``stuck`` start only as a test pod. Those
of ``deaf`` forward queries only as a test pod. The forwarder ``DEAD`` never responds.
"""

import copy
import re
from dataclasses import dataclass, field
from types import SimpleNamespace
from unittest import mock

from k8s_core.machine.cluster import dns_server
from k8s_core.model.nodes import dns_objects, drain
from k8s_core.model.nodes.dns_change import DEPLOYMENT
from k8s_core.model.nodes.traffic import NO_SUCH_NAME

GOOD, DEAD, NEGATIVE = "10.8.0.53", "10.8.0.54", "10.8.0.55"  # forwarders. The last knows no name
SERVICE = "service/kube-dns"


def tag(pod):
    return pod["spec"]["containers"][0]["image"].rpartition(":")[2]


@dataclass
class DnsApi:
    """Stands in for the client of the API, and for the controller manager."""

    objects: dict = field(default_factory=dict)  # by kubectl's name
    serving: dict | None = None  # the template of the ready pods
    test_pod: dict | None = None
    applied: list = field(default_factory=list)
    has_served: list = field(default_factory=list)  # each template that got queries
    reaches_service: bool = True  # from the nodes
    dead: set = field(default_factory=lambda: {DEAD})

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def apply(self, _, document):
        self.applied.append(dns_objects.title(document))
        self.objects[dns_objects.title(document)] = copy.deepcopy(document)
        if document["kind"] == "Deployment" and tag(template := document["spec"]["template"]) not in ("missing", "stuck"):
            self.serving = copy.deepcopy(template)
            self.has_served += [self.serving] if self.serving not in self.has_served else []

    def differences(self, _, document):
        present = self.objects[dns_objects.title(document)]
        return {key: "changed" for key in document if key != "metadata" and present.get(key) != document[key]}

    def delete(self, title):
        del self.objects[title]
        self.serving = None if title == DEPLOYMENT else self.serving

    @property
    def spec(self):
        return self.objects[DEPLOYMENT]["spec"]

    def find(self, path, method="GET"):
        if method == "DELETE":
            self.test_pod = None
            return {}
        kind, name = path.split("/")[-2:]
        document = copy.deepcopy(self.objects.get(f"{kind.removesuffix('s')}/{name}"))
        if document and kind == "deployments":
            count, is_rolled = self.spec["replicas"], self.serving == self.spec["template"]
            status = {"replicas": count, "availableReplicas": count * bool(self.serving), "updatedReplicas": count * is_rolled}
            document |= {"status": status | {"observedGeneration": 1}, "metadata": document["metadata"] | {"generation": 1}}
        return document

    def call(self, path, method="GET", document=None):
        if method == "POST":
            self.test_pod = document
        if path.startswith(dns_server.PODS):
            return {"items": self.pods()} if "?" in path else self.pods()[-1]
        return self.find(path)

    def items(self, path, selector="", **_):
        if not selector:
            return [own for own in self.objects.values() if path.endswith(f"/{own['kind'].lower()}s")]
        services = [own for own in self.objects.values() if own["kind"] == "Service"]
        return [own for own in services if selector == f"spec.clusterIP={own['spec']['clusterIP']}"]

    def pods(self):
        wanted = self.spec["template"] if DEPLOYMENT in self.objects else self.serving
        templates = [*([self.serving] * 2 if self.serving else []), *([wanted] if wanted != self.serving else [])]
        return [self._pod(number, own) for number, own in enumerate(filter(None, [*templates, self.test_pod]))]

    def _pod(self, number, template):
        metadata = {**template["metadata"], "name": f"coredns-{number}", "namespace": "kube-system"}
        starts = tag(template) != "missing" and (tag(template) != "stuck" or template is self.test_pod)
        state = {"running": {}} if starts else {"waiting": {"reason": "ImagePullBackOff", "message": "not found"}}
        status = {"podIP": f"10.200.1.{number}", "containerStatuses": [{"ready": starts, "state": state}]}
        status["conditions"] = [{"type": "Ready", "status": str(starts and template is not self.test_pod)}]
        return {"metadata": metadata, "spec": {**template["spec"], "nodeName": "w1"}, "status": status}

    def error(self, server, name):
        """Return what a lookup finds."""
        pods = [pod for pod in self.pods() if pod["status"]["podIP"] == server]
        if self.serving and self.reaches_service and server == self.objects.get(SERVICE, {}).get("spec", {}).get("clusterIP"):
            pods = self.pods()
        if not pods:
            return f"{server} does not respond"
        corefile = pods[0]["metadata"]["annotations"][dns_objects.COREFILE]
        blocks = dict(re.findall(r"^(\S+):53 \{\n(.*?)^\}", corefile, re.M | re.S))
        block = blocks[max((zone for zone in blocks if f".{name}".endswith(f".{zone}")), key=len, default=".")]
        if f" {name}\n" in block or re.search(rf"kubernetes( {name.removeprefix('kubernetes.default.svc.')} |\n)", block):
            return ""
        forwarders = {*re.search(r"forward \. ([^{\n]*)", block)[1].split()} - self.dead
        if not forwarders or (tag(pods[0]) == "deaf" and not drain.is_test_pod(pods[0])):
            return f"{server} responds with SERVFAIL"
        return NO_SUCH_NAME if forwarders == {NEGATIVE} or ".svc." in name else ""


def handlers(cluster):
    """Return the functions of ``k8s_node`` that concern CoreDNS."""
    api = cluster.coredns

    def on_controller(function):
        def call(minion, *arguments, **_):
            if not cluster.serving(minion):
                return "ERROR: the API server does not respond"
            nodes = SimpleNamespace(listed=lambda _: cluster.kubelets.call("listed", minion))
            with mock.patch.multiple(dns_server, Client=lambda *_: api, objects=api, nodes=nodes):
                return function(None, *copy.deepcopy(arguments)) or {}

        return call

    def resolve(_, servers, names):
        return {server: {name: api.error(server, name) for name in names} for server in servers}

    functions = {"survey": "survey", "apply": "apply", "progress": "progress", "test_pod": "replace_test_pod"}
    return {
        **{f"k8s_api.dns_{name}": on_controller(getattr(dns_server, function)) for name, function in functions.items()},
        "k8s_node.resolve": resolve,
    }
