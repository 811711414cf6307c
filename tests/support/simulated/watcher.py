"""
Judges what the formula does to the workloads of the simulated cluster. It shares no code with the formula.

A workload is short from the moment at which the formula takes one of its ready pods, until it has as many as before, or as many
as it now wants. Meanwhile the formula may take only what the workload can spare, and the command must not succeed.
"""

import fnmatch
from dataclasses import dataclass, field

from tests.support.simulated.simulated_workloads import DAEMON_SET, DEPLOYMENT, JOB

# After five minutes, a pod that is not ready for a reason of its own holds up no drain. The API cuts its times to whole seconds.
LASTING_S = 299


@dataclass
class Loss:
    ready: int  # before the first pod was taken
    nodes: set = field(default_factory=set)  # from which pods were taken
    commands: set = field(default_factory=set)  # that took them


class Watcher:
    def __init__(self):
        self.losses = {}  # by the name of the workload
        self.command = ""  # of the present run

    def begin(self, cluster, command, skipped):
        """Note a run. An operator who leaves a node out goes on without the pods that were taken from it."""
        self.command = command
        for name, loss in [*self.losses.items()]:
            if any(fnmatch.filter(_names(cluster, node), pattern) for node in loss.nodes for pattern in skipped):
                del self.losses[name]

    def look(self, workloads):
        """Forget the losses that are made good."""
        for name, loss in [*self.losses.items()]:
            workload = workloads.by_name.get(name)
            if not workload or workload.ready >= min(loss.ready, workload.replicas):
                del self.losses[name]

    def takes(self, cluster, node, workload, pod, event):
        """Judge the loss of a pod that is about to be evicted, or to be killed on its node."""
        if workload.owner in (DAEMON_SET, JOB) or pod.ends_at is not None:
            return
        if _is_waived(cluster, node, "workloads") or _is_waived(cluster, node, "drain"):
            return
        if not pod.serves and workload.name not in self.losses:
            return
        loss = self.losses.setdefault(workload.name, Loss(workload.ready))
        left, floor = workload.ready - pod.serves, _floor(workload, loss, cluster.workloads.time)
        # Pods that can run only on this node have to be down together. A pod that does not serve costs nothing there.
        is_unavoidable = loss.nodes == {node} and (workload.home(pod) or not pod.serves or _is_last_node(cluster, node))
        if left < floor and not is_unavoidable:
            cluster.violations.append(f"{workload.name} has {left} pods ready after {event} on {node}, and its floor is {floor}")
        loss.nodes.add(node)
        loss.commands.add(self.command)

    def succeeds(self, cluster):
        """Judge a run that was no preview, and exits with 0. An override writes off what workloads have lost on its nodes."""
        self.look(cluster.workloads)
        for name, loss in [*self.losses.items()]:
            if all(_is_waived(cluster, node, "workloads") for node in loss.nodes):
                del self.losses[name]
            elif self.command in loss.commands:
                ready = cluster.workloads.by_name[name].ready
                cluster.violations.append(f"{self.command} has succeeded, and leaves {name} with {ready} of {loss.ready} pods")


def _names(cluster, node):
    return {node, cluster.machines[node].kubelet.name or node}


def _is_waived(cluster, node, check):
    names, ignored = _names(cluster, node), cluster.in_force["rollout"]["ignore"]
    if check == "drain" and check in ignored:
        return True
    return any(fnmatch.fnmatch(f"{check}:{name}", entry) for name in names for entry in ignored)


def _floor(workload, loss, now):
    """Return how many ready pods the formula has to leave."""
    if workload.min_available is not None:
        return min(workload.min_available, workload.replicas)
    is_stateful = workload.owner != DEPLOYMENT
    spare = 1 if is_stateful else max(workload.replicas // 4, 1)
    wanted = min(loss.ready, workload.replicas)
    starting = [pod for pod in workload.pods if not pod.is_ready and pod.ends_at is None and now - pod.changed_at < LASTING_S]
    floor = max(wanted, min(workload.ready + len(starting), workload.replicas)) - spare
    majority = workload.replicas // 2 + 1
    if is_stateful and workload.replicas > 2 and wanted >= majority:
        return max(floor, majority)
    return floor


def _is_last_node(cluster, node):
    return not any(site.takes_pods for name, site in cluster.kubelets.sites().items() if name != node)
