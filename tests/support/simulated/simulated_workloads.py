"""
Workloads in the simulated cluster, with their owners, the scheduler and the kubelets' part. They prove nothing about real ones.

An evicted pod takes time to end. Its owner creates another, which waits for a node that takes it, and takes time to become ready.
``simulated_api`` serves all that to the formula's code, and ``watcher`` judges what the formula does to it.
"""

import collections
import itertools
from dataclasses import dataclass, field
from typing import NamedTuple

NO_VOLUMES, CRASHES = "no-volumes", "crashes"  # harms to a node that only some workloads notice
HARMS = (NO_VOLUMES, CRASHES)
TOLERATION_S = 300  # for which a pod stays on a node that does not report
LONG_S = 86400


class Owner(NamedTuple):
    api_version: str
    kind: str
    has_scale: bool = True
    restart_policy: str = "Always"


DEPLOYMENT = Owner("apps/v1", "Deployment")
STATEFUL_SET = Owner("apps/v1", "StatefulSet")
DAEMON_SET = Owner("apps/v1", "DaemonSet", has_scale=False)
OTHER_STATEFUL_SET = Owner("apps.kruise.io/v1beta1", "StatefulSet")
OPERATED = Owner("postgresql.cnpg.io/v1", "Cluster")
OPERATED_WITHOUT_SCALE = Owner("core.strimzi.io/v1beta2", "StrimziPodSet", has_scale=False)
VIRTUAL_MACHINE = Owner("kubevirt.io/v1", "VirtualMachineInstance", has_scale=False, restart_policy="Never")
JOB = Owner("batch/v1", "Job", has_scale=False, restart_policy="Never")
DATABASES = (STATEFUL_SET, OTHER_STATEFUL_SET, OPERATED, OPERATED_WITHOUT_SCALE)
OWNERS = (*DATABASES, DEPLOYMENT, DEPLOYMENT._replace(kind="ReplicaSet"), DAEMON_SET, VIRTUAL_MACHINE, JOB)


@dataclass(eq=False)
class Pod:
    slot: int | str  # its ordinal. That of a DaemonSet's pod is its node
    serial: int
    created_at: float
    changed_at: float  # when it was created, or last became ready or not ready
    node: str = ""
    is_ready: bool = False
    trouble: str = ""  # the reason of its container's state, if it cannot become ready
    has_started: bool = False  # it has been ready since its containers were started
    ready_at: float | None = None
    ends_at: float | None = None  # it is terminating
    lost_at: float | None = None  # its node has stopped reporting
    restarts: int = 0

    @property
    def serves(self):
        return self.is_ready and self.ends_at is None


@dataclass(eq=False)
class Workload:
    """An owner in the namespace ``shop``. It begins with a ready pod on each of its ``hosts``, which are minion IDs."""

    name: str
    owner: Owner
    hosts: list
    has_local_volumes: bool = False  # each pod can run only where it began
    stop_s: float = 2
    create_s: float = 0  # from the loss of a pod until its owner creates the next
    start_s: float = 10
    min_available: int | None = None  # of its budget
    fails_with: str = ""  # a pod does not work on a node that has this word in a file, or as the name of a patch
    needs: str = ""  # a pod starts only while the workload of this name has a ready one
    needs_primary: bool = False  # the other pods are ready only while the first is
    failing: dict = field(default_factory=dict)  # by slot, until when a pod fails by itself
    fails_from: float = 0  # and from when
    generation: int = 1
    pods: list = field(default_factory=list)
    due: dict = field(default_factory=dict)  # by slot, when its owner creates the pod

    def __post_init__(self):
        self.replicas = self.lowest = len(self.hosts)  # the latter: the fewest ready pods that it has had

    @property
    def ready(self):
        return sum(pod.serves for pod in self.pods)

    @property
    def slots(self):
        return self.hosts if self.owner == DAEMON_SET else range(self.replicas)

    def home(self, pod):
        """Return the only node on which a pod can run; "" if any will do."""
        if self.owner == DAEMON_SET:
            return pod.slot
        return self.hosts[pod.slot] if self.has_local_volumes else ""

    def name_of(self, pod):
        return f"{self.name}-r1-{pod.serial}" if self.owner == DEPLOYMENT else f"{self.name}-{pod.slot}"

    def scale(self, replicas):
        """Change the wish. A Deployment first gives up the pods that are not ready, and others give up the last ones."""
        self.replicas, self.generation = replicas, self.generation + 1
        if self.owner == DEPLOYMENT:
            staying = [pod for pod in self.pods if pod.ends_at is None]
            for slot, pod in enumerate(sorted(staying, key=lambda pod: not pod.is_ready)):
                pod.slot = slot


class Site(NamedTuple):
    """A node, as its pods and the scheduler see it."""

    reports: bool
    takes_pods: bool
    kubelet: object


class Workloads:
    """All workloads, by name. ``advance`` brings them to the present."""

    def __init__(self):
        self.by_name, self.time, self.serial = {}, 0, 0

    def __iter__(self):
        return iter(self.by_name.values())

    def __len__(self):
        return len(self.by_name)

    def add(self, workload, now):
        self.by_name[workload.name], self.time = workload, now
        for slot, host in zip(workload.slots, workload.hosts, strict=True):
            pod = self._create(workload, slot, now - LONG_S)
            pod.node, pod.is_ready, pod.has_started, pod.ready_at = host, True, True, pod.created_at
        return workload

    def on(self, node):
        """Return each pod on a node, with its workload."""
        return [(workload, pod) for workload in self for pod in workload.pods if pod.node == node]

    def delete(self, workload, pod):
        if pod.ends_at is None:
            pod.ends_at = self.time + (workload.stop_s if pod.node else 0)
        workload.lowest = min(workload.lowest, workload.ready)

    def restart(self, workload, pod):
        pod.restarts, pod.has_started, pod.ready_at = pod.restarts + 1, False, None
        self._set_ready(workload, pod, False)

    def advance(self, sites, now, look):
        """Go from one event to the next, and call ``look`` at each. The nodes have not changed since the last call."""
        while True:
            self._reconcile(sites)
            look()
            if self.time >= now:
                return
            self.time = min((moment for moment in self._moments() if moment and self.time < moment < now), default=now)

    def _moments(self):
        for workload in self:
            yield from (*workload.due.values(), *workload.failing.values(), workload.fails_from)
            for pod in workload.pods:
                yield from (pod.ready_at, pod.ends_at, pod.lost_at and pod.lost_at + TOLERATION_S)

    def _reconcile(self, sites):
        for workload in self:
            self._remove_pods(workload, sites)
            self._create_pods(workload, sites)
        for workload in sorted(self, key=lambda workload: bool(workload.needs)):
            for pod in sorted(workload.pods, key=lambda pod: pod.slot):
                pod.node = pod.node or self._schedule(workload, pod, sites)
                if pod.node:
                    self._run(workload, pod, sites[pod.node])

    def _remove_pods(self, workload, sites):
        for pod in [*workload.pods]:
            site = sites.get(pod.node)
            pod.lost_at = (pod.lost_at or self.time) if site and not site.reports else None
            has_overstayed = pod.lost_at and self.time >= pod.lost_at + TOLERATION_S and workload.owner != DAEMON_SET
            if has_overstayed or pod.slot not in workload.slots:
                self.delete(workload, pod)
            has_ended = pod.ends_at is not None and self.time >= pod.ends_at and not pod.lost_at
            if has_ended or (pod.node and not site):
                workload.pods.remove(pod)

    def _create_pods(self, workload, sites):
        """Only a Deployment replaces a pod that is still terminating."""
        taken = {pod.slot for pod in workload.pods if pod.ends_at is None or workload.owner != DEPLOYMENT}
        vacant = [slot for slot in workload.slots if slot not in taken and (workload.owner != DAEMON_SET or slot in sites)]
        workload.due = {slot: workload.due.get(slot, self.time + workload.create_s) for slot in vacant}
        for slot in vacant:
            if self.time >= workload.due[slot]:
                del workload.due[slot]
                self._create(workload, slot, self.time)

    def _create(self, workload, slot, moment):
        self.serial += 1
        workload.pods.append(pod := Pod(slot, self.serial, moment, moment))
        return pod

    def _schedule(self, workload, pod, sites):
        """Return a node that takes the pod, or "". Its siblings are spread, and then all pods."""
        if workload.owner == DAEMON_SET:
            return pod.slot
        siblings = collections.Counter(other.node for other in workload.pods)
        load = collections.Counter(other.node for other in itertools.chain.from_iterable(own.pods for own in self))
        names = [name for name, site in sites.items() if site.takes_pods and workload.home(pod) in ("", name)]
        return min(names, key=lambda name: (siblings[name], load[name]), default="")

    def _run(self, workload, pod, site):
        pod.trouble = self._trouble(workload, pod, site)
        pod.ready_at = None if pod.trouble else pod.ready_at or self.time + workload.start_s
        self._set_ready(workload, pod, pod.ready_at is not None and self.time >= pod.ready_at)
        pod.has_started |= pod.is_ready

    def _trouble(self, workload, pod, site):
        kubelet, harm = site.kubelet, workload.fails_with
        if not site.reports:
            return "NodeLost"
        if "no-sandbox" in kubelet.harms and not pod.has_started:
            return "ContainerCreating"
        if harm and (kubelet.damage == harm or kubelet.has(harm)):
            return "ContainerCreating" if harm == NO_VOLUMES else "CrashLoopBackOff"
        if workload.fails_from <= self.time < workload.failing.get(pod.slot, 0):
            return "CrashLoopBackOff"
        if workload.needs and not pod.has_started and not self.by_name[workload.needs].ready:
            return "ProbeFails"
        if workload.needs_primary and pod.slot != 0 and not any(other.slot == 0 and other.serves for other in workload.pods):
            return "ProbeFails"
        return ""

    def _set_ready(self, workload, pod, is_ready):
        if pod.is_ready != is_ready:
            pod.is_ready, pod.changed_at = is_ready, self.time
        workload.lowest = min(workload.lowest, workload.ready)
