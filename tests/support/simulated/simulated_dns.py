"""
CoreDNS in the simulated cluster. The controller's real code talks to a small API that keeps its objects.

The image's tag says how its pods behave: those of ``missing`` never start, and those of ``stuck`` start only as a test pod. Those
of ``deaf`` forward queries only as a test pod. The forwarder ``DEAD`` never responds. A pod that forwards to a loopback
address crashes, as does one on a node in ``crashing``.
"""

import copy
import re
import time
from dataclasses import dataclass, field
from types import SimpleNamespace
from unittest import mock

from k8s_core.machine.cluster import dns_server
from k8s_core.model.nodes import dns_change, dns_objects, drain
from k8s_core.model.nodes.dns_change import DEPLOYMENT
from k8s_core.model.nodes.traffic import NO_SUCH_NAME
from k8s_core.model.util import clock

GOOD, DEAD, NEGATIVE = "10.8.0.53", "10.8.0.54", "10.8.0.55"  # forwarders. The last knows no name
SERVICE = "service/kube-dns"
LOOP = '[FATAL] plugin/loop: Loop (127.0.0.1:41234 -> :53) detected for zone "."'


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
    hosts: list = field(default_factory=lambda: ["w1", "w2"])  # the nodes of the two pods
    nodes: list = field(default_factory=list)  # on which the scheduler finds room just now
    full: set = field(default_factory=set)  # nodes without room
    crashing: set = field(default_factory=set)  # nodes
    resolvers: dict = field(default_factory=dict)  # the servers in resolv.conf of the nodes that do not have GOOD there
    denies_all: bool = False  # a NetworkPolicy lets only its own node reach a pod
    evicted: list = field(default_factory=list)

    def resolvers_of(self, node):
        return {"given": self.resolvers.get(node, [GOOD]), "upstream": []}

    def vacate(self, names, nodes):
        """Move the pods off drained nodes."""
        self.nodes = nodes
        for index in (index for index, host in enumerate(self.hosts) if host in names):
            self._schedule(index)

    def _schedule(self, index):
        self.hosts[index] = self._emptiest([host for other, host in enumerate(self.hosts) if other != index]) or self.hosts[index]

    def _emptiest(self, hosts):
        return min((node for node in self.nodes if node not in self.full), key=hosts.count, default="")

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
            crashing = sum("lastState" in pod["status"]["containerStatuses"][0] for pod in self.pods()[:2])
            available = count - crashing if self.serving else 0
            status = {"replicas": count, "availableReplicas": available, "updatedReplicas": count * is_rolled}
            document |= {"status": status | {"observedGeneration": 1}, "metadata": document["metadata"] | {"generation": 1}}
        return document

    def call(self, path, method="GET", document=None):
        if path.endswith("/eviction"):
            self.evicted.append(document["metadata"]["name"])
            return self._schedule(int(self.evicted[-1].removeprefix("coredns-")))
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
        metadata["creationTimestamp"] = clock.timestamp(time.time())
        is_test = template is self.test_pod
        node = (self._emptiest(self.hosts) or "w1") if is_test else self.hosts[number % len(self.hosts)]
        starts = tag(template) != "missing" and (tag(template) != "stuck" or is_test)
        state = {"running": {}} if starts else {"waiting": {"reason": "ImagePullBackOff", "message": "not found"}}
        container = {"ready": starts, "state": state}
        forwarders = self._forwarders(template["metadata"]["annotations"][dns_objects.COREFILE], node)
        if starts and (node in self.crashing or any(server.startswith("127.") for server in forwarders)):
            ending = {"terminated": {"reason": "Error", "exitCode": 1, "message": LOOP}}
            container = {"ready": False, "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": ending}
            container["restartCount"] = 4
        status = {"podIP": f"10.200.1.{number}", "containerStatuses": [container]}
        status["conditions"] = [{"type": "Ready", "status": str(container["ready"] and not is_test)}]
        return {"metadata": metadata, "spec": {**template["spec"], "nodeName": node}, "status": status}

    def _forwarders(self, text, node):
        servers = "".join(re.findall(r"forward \. ([^{\n]*)", text)[:1]).split()
        return self.resolvers.get(node) or [GOOD] if servers == ["/etc/resolv.conf"] else servers

    def error(self, server, name, sender=None):
        """Return what a lookup finds."""
        pods = [pod for pod in self.pods() if pod["status"]["podIP"] == server]
        if self.serving and self.reaches_service and server == self.objects.get(SERVICE, {}).get("spec", {}).get("clusterIP"):
            pods = self.pods()
        pods = [pod for pod in pods if pod["status"]["containerStatuses"][0]["ready"]]
        if not pods or (self.denies_all and sender != pods[0]["spec"]["nodeName"]):
            return f"{server} does not respond"
        corefile = pods[0]["metadata"]["annotations"][dns_objects.COREFILE]
        blocks = dict(re.findall(r"^(\S+):53 \{\n(.*?)^\}", corefile, re.M | re.S))
        block = blocks[max((zone for zone in blocks if f".{name}".endswith(f".{zone}")), key=len, default=".")]
        if f" {name}\n" in block or re.search(rf"kubernetes( {name.removeprefix('kubernetes.default.svc.')} |\n)", block):
            return ""
        if name == "1.0.32.10.in-addr.arpa" and re.search(r"kubernetes .*(in-addr\.arpa|10\.32\.)", block):
            return ""
        forwarders = {*self._forwarders(block, pods[0]["spec"]["nodeName"])} - self.dead
        if not forwarders or (tag(pods[0]) == "deaf" and not drain.is_test_pod(pods[0])):
            return f"{server} responds with SERVFAIL"
        return NO_SUCH_NAME if forwarders == {NEGATIVE} or ".svc." in name or name == "1.0.32.10.in-addr.arpa" else ""


def schedulable(cluster):
    """Return the nodes that take new pods."""
    nodes = cluster.kubelets.listed(None, None)
    return dns_change.places(nodes, ())["available"]


def state(cluster):
    """Return what a controller's diagnosis says about CoreDNS."""
    with mock.patch.object(dns_server, "Client", lambda *_: cluster.coredns):
        return dns_server.state(None)


def handlers(cluster):
    """Return the functions of ``k8s_node`` that concern CoreDNS."""
    api = cluster.coredns

    def on_controller(function):
        def call(minion, *arguments, **_):
            if not cluster.serving(minion):
                return "ERROR: the API server does not respond"
            api.nodes = schedulable(cluster)
            nodes = SimpleNamespace(listed=lambda _: cluster.kubelets.call("listed", minion))
            with mock.patch.multiple(dns_server, Client=lambda *_: api, objects=api, nodes=nodes):
                return function(None, *copy.deepcopy(arguments)) or {}

        return call

    def resolve(minion, servers, names):
        return {server: {name: api.error(server, name, minion) for name in names} for server in servers}

    functions = {name: name for name in ("survey", "state", "apply", "progress", "evict")} | {"test_pod": "replace_test_pod"}
    return {
        **{f"k8s_api.dns_{name}": on_controller(getattr(dns_server, function)) for name, function in functions.items()},
        "k8s_node.resolve": resolve,
        "k8s_node.resolve_own": lambda minion, servers, names: resolve(minion, servers[minion], names),
        "k8s_node.resolvers": api.resolvers_of,
    }
