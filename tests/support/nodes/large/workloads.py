"""This module declares the workloads of a large cluster, and keeps changing some of them."""

import collections
import itertools
import math
from dataclasses import dataclass, field

from tests.support.nodes.large.api import path_of
from tests.support.nodes.watching import Watching

POOL = "example.com/pool"
SHARES = {"ci": 0.12, "storage": 0.10, "ingress": 0.03}  # of the pools with a taint; the other nodes are in "general"
PODS_PER_NODE = 25
NAMESPACES = ("shop", "search", "billing", "data", "ci", "agents")
REQUESTS = {"cpu": "200m", "memory": "512Mi"}
# Each row has a count of workloads, their kind, their replicas and their budget. The rows repeat until there are enough pods.
MIX = (
    (8, "Deployment", 3, {}),
    (4, "Deployment", 2, {"minAvailable": 1}),
    (4, "Deployment", 4, {"maxUnavailable": 1}),
    (2, "StatefulSet", 3, {}),
    (1, "StatefulSet", 5, {"maxUnavailable": 2}),
    (4, "Deployment", 12, {}),
    (2, "Deployment", 20, {}),
    (2, "Deployment", 20, {"minAvailable": "75%"}),
    (2, "Deployment", 50, {}),
    (1, "Deployment", 100, {"maxUnavailable": "20%"}),
)


def pools(names):
    """Divide nodes into pools, and return them by pool."""
    members, rest = {}, names
    for pool, share in SHARES.items():
        size = max(4, round(share * len(names)))
        members[pool], rest = rest[-size:], rest[:-size]
    return {"general": rest, **members}


def pod_spec(pool="", containers=("main",), resources=None):
    resources = {"requests": REQUESTS | (resources or {}), "limits": resources or {}}
    spec = {"containers": [{"name": name, "image": "example.com/app:1", "resources": resources} for name in containers]}
    spec["automountServiceAccountToken"] = False
    if pool:
        spec |= {"nodeSelector": {POOL: pool}, "tolerations": [{"key": POOL, "value": pool}]}
    return spec


@dataclass
class Workload:
    """Describes a Deployment or a StatefulSet, with its budget, which has the same name."""

    namespace: str
    name: str
    kind: str
    replicas: int
    budget: dict = field(default_factory=dict)
    spec: dict = field(default_factory=pod_spec)

    @property
    def key(self):
        return f"{self.namespace}/{self.name}"

    @property
    def path(self):
        return f"{path_of(self.objects()[0])}/{self.name}"

    @property
    def floor(self):
        """Return how many pods must be ready at any time."""
        if not self.budget:
            return self.replicas - (1 if self.kind == "StatefulSet" else max(1, self.replicas // 4))
        ((rule, value),) = self.budget.items()
        count = math.ceil(int(value.removesuffix("%")) * self.replicas / 100) if isinstance(value, str) else value
        return count if rule == "minAvailable" else self.replicas - count

    def objects(self):
        metadata, labels = {"namespace": self.namespace, "name": self.name}, {"app": self.name}
        selector = {"selector": {"matchLabels": labels}}
        spec = {**selector, "replicas": self.replicas, "template": {"metadata": {"labels": labels}, "spec": self.spec}}
        if self.kind == "Deployment":  # so that a new version by itself takes no pod away
            spec["strategy"] = {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": "25%"}}
        own = {"apiVersion": "apps/v1", "kind": self.kind, "metadata": metadata, "spec": spec}
        budget = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata, "spec": selector | self.budget}
        return [own, budget] if self.budget else [own]


def of_pools(members):
    """Yield the workloads of the pools "ingress" and "storage"."""
    yield Workload("shop", "ingress", "Deployment", len(members["ingress"]), {"maxUnavailable": "50%"}, pod_spec("ingress"))
    for number in range(len(members["storage"]) // 2):
        budget = {"maxUnavailable": 1} if number % 2 else {}
        yield Workload("data", f"database-{number}", "StatefulSet", 3, budget, pod_spec("storage"))


def mixed(pods):
    """Return workloads of MIX with at least so many pods, and hardly more."""
    rows = itertools.cycle([row[1:] for row in MIX for _ in range(row[0])])
    workloads = []
    for number, (kind, replicas, budget) in enumerate(itertools.islice(rows, pods)):
        if pods > 0 and replicas < pods + 3:
            workloads.append(Workload(NAMESPACES[number % 3], f"app-{number}", kind, replicas, budget))
            pods -= replicas
    return workloads


def daemon_set(name, pool=""):
    labels = {"agent": name}
    template = {"metadata": {"labels": labels}, "spec": pod_spec(pool) | {"tolerations": [{"operator": "Exists"}]}}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"namespace": "agents", "name": name}, "spec": spec}


class Churn(Watching):
    """Starts CI pods all the time, and scales and rolls some Deployments. No Deployment gets fewer replicas than it had."""

    every_s = 2
    RUNNERS, SCALE_EVERY, ROLL_EVERY = 30, 10, 15

    def __init__(self, api, workloads):
        super().__init__()
        self.api, self.counts, self.errors, self._runners = api, collections.Counter(), [], collections.deque()
        scaled = [workload for workload in workloads if workload.replicas == 20][:4]
        self._sizes = itertools.cycle([(workload, replicas) for replicas in (30, 20) for workload in scaled])
        self._rolled = itertools.cycle([workload for workload in workloads if workload.replicas in (4, 12)])
        # A pod that owns pods makes them batch work, as the driver of Spark does. Its gate keeps it off the nodes.
        spec = pod_spec("ci") | {"schedulingGates": [{"name": "example.com/never"}]}
        owner = api.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "ci", "name": "runners"}, "spec": spec})
        self._owner = {"apiVersion": "v1", "kind": "Pod", "name": "runners", "uid": owner["metadata"]["uid"]}

    def look(self):
        try:
            self._start_ci()
            if self.counts["jobs"] % self.SCALE_EVERY == 0:
                workload, replicas = next(self._sizes)
                self.api.call("PATCH", workload.path, {"spec": {"replicas": replicas}})
                self.counts["scalings"] += 1
            if self.counts["jobs"] % self.ROLL_EVERY == 0:
                template = {"metadata": {"annotations": {"version": str(self.counts["jobs"])}}}
                self.api.call("PATCH", next(self._rolled).path, {"spec": {"template": template}})
                self.counts["new versions"] += 1
        except (AssertionError, OSError) as exc:
            self.errors.append(str(exc))

    def _start_ci(self):
        self.counts["jobs"] += 1
        metadata, once = {"namespace": "ci", "name": f"build-{self.counts['jobs']}"}, {"restartPolicy": "Never"}
        template = {"metadata": {"labels": {"ci": "job"}}, "spec": pod_spec("ci") | once}
        spec = {"parallelism": 2, "completions": 2, "ttlSecondsAfterFinished": 20, "template": template}
        self.api.create({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec})
        metadata |= {"labels": {"ci": "runner"}, "ownerReferences": [self._owner | {"controller": True}]}
        self.api.create(
            {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod_spec("ci", ("clone", "test")) | once}
        )
        self._runners.append(metadata["name"])
        if len(self._runners) > self.RUNNERS:
            self.api.call("DELETE", f"/api/v1/namespaces/ci/pods/{self._runners.popleft()}")
