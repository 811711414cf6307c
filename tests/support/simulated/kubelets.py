"""Bootstraps a simulated cluster with workers, and lists what a run did to their kubelets."""

from dataclasses import replace

from k8s_core.master.actions.update import KubeletUpdate
from k8s_core.master.roll.stages import ApplyChange
from tests.support.simulated.simulation import Cluster, Machine, address

OLD, NEW = "1.36.3", "1.37.2"
WORKERS = ["w1", "w2", "w3", "w4"]
MORE_PODS = {"files": {"kubelet.yaml": {"maxPods": 200}}}


def founded(directory, names=WORKERS, **pillar):
    cluster = Cluster(directory, ["c1", "c2"], {"release": OLD, "workers": {name: address(name) for name in names}, **pillar})
    cluster.machines |= {name: Machine() for name in names}
    cluster.responses["k8s_api.api_usage"] = {"release": OLD, "apis": {}, "kubelets": {}}
    assert cluster.run("deploy").errors == []
    return cluster


def of_kubelets(cluster, field):
    return {name: getattr(machine.kubelet, field) for name, machine in cluster.machines.items()}


def running_state(cluster):
    """Return the machines without their stored copies of the pillar, which a deploy renews before it turns to the nodes."""
    return {name: replace(machine, deployed={}) for name, machine in cluster.snapshot().items()}


def batches(trace, action=KubeletUpdate):
    changes = [step for step in trace.steps if isinstance(step, ApplyChange) and isinstance(step.action, action)]
    return [[member.name for member in step.wave] for step in changes]


def planned(trace):
    """Return the waves that a run or its preview has announced."""
    return [wave for roll in trace.runs[0].rolls for wave in roll["waves"]]


def problems(cluster):
    """Return the problems of the status."""
    return cluster.run("status", test=True).results[-1].fields["problems"]


def configure(cluster, **settings):
    cluster.declare(worker={"files": {"kubelet.yaml": settings}})
