"""
Measures the processor time and the memory in which a controller plans all waves of a roll, by the size of the cluster.

It needs no lab. The census and the plan are the real ones, and the API's objects are made up.
"""

import argparse
import collections
import gc
import itertools
import json
import random
import time
import tracemalloc

from k8s_core.model.nodes import outlook
from k8s_core.model.nodes.census import Census
from tests.support.nodes.large import workloads
from tests.support.nodes.large.workloads import PODS_PER_NODE, POOL, Workload, pod_spec

TARGET = 12
READY = {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}
MILLICORES = (100, 150, 200, 250, 300)  # that the pods of a workload request
SPARE = {"roomy": 10_000, "full": 500}  # the millicores that are free on each node


def node(name, pool, millicores):
    taints = [] if pool == "general" else [{"key": POOL, "value": pool, "effect": "NoSchedule"}]
    allocatable = {"cpu": f"{millicores}m", "memory": "64Gi", "pods": "110"}
    status = {"allocatable": allocatable, "conditions": [READY], "nodeInfo": {"kubeletVersion": "v1.37.2"}}
    labels = {POOL: pool, "kubernetes.io/hostname": name}
    return {"metadata": {"name": name, "labels": labels}, "spec": {"taints": taints}, "status": status}


def pod(workload, number, host):
    owner, labels = {"kind": workload.kind, "name": workload.name, "controller": True}, {"app": workload.name}
    if workload.kind == "Deployment":
        owner, labels = owner | {"kind": "ReplicaSet", "name": f"{workload.name}-5d9"}, labels | {"pod-template-hash": "5d9"}
    name = f"{owner['name']}-{number}"
    metadata = {"namespace": workload.namespace, "name": name, "uid": name, "labels": labels, "ownerReferences": [owner]}
    containers = [{"name": "main", "containerID": f"containerd://{name}", "ready": True, "restartCount": 0}]
    status = {"phase": "Running", "conditions": [READY], "containerStatuses": containers}
    return {"metadata": metadata, "spec": workload.spec | {"nodeName": host}, "status": status}


def budget(workload):
    replicas, floor = workload.replicas, workload.floor
    status = {
        "disruptionsAllowed": replicas - floor,
        "currentHealthy": replicas,
        "desiredHealthy": floor,
        "expectedPods": replicas,
    }
    return workload.objects()[1] | {"status": status}


def cluster(count, spare):
    """Return the pools, and the Nodes, budgets, volumes and pods of a cluster like that of the long test."""
    chance, pools = random.Random(count), workloads.pools([f"w{number}" for number in range(count)])
    names = [*itertools.chain(*pools.values())]
    placed = [(Workload("agents", agent, "DaemonSet", count), names) for agent in ("network", "logs")]
    placed += [(own, pools[own.spec["nodeSelector"][POOL]]) for own in workloads.of_pools(pools)]
    placed.append(
        (Workload("ci", "build", "Job", 3 * len(pools["ci"]), spec=pod_spec("ci") | {"restartPolicy": "Never"}), pools["ci"])
    )
    for own in workloads.mixed(count * PODS_PER_NODE - sum(own.replicas for own, _ in placed)):
        own.spec["containers"][0]["resources"]["requests"]["cpu"] = f"{chance.choice(MILLICORES)}m"
        placed.append((own, pools["general"]))
    pods, used = [], collections.Counter()
    for own, hosts in placed:
        for number, host in zip(range(own.replicas), itertools.cycle(chance.sample(hosts, min(own.replicas, len(hosts))))):
            pods.append(pod(own, number, host))
            used[host] += int(own.spec["containers"][0]["resources"]["requests"]["cpu"].removesuffix("m"))
    nodes = [node(name, pool, used[name] + spare) for pool in pools for name in pools[pool]]
    return pools, (nodes, [budget(own) for own, _ in placed if own.budget], [], pods)


def order(pools, batch_size):
    limit = 1 if batch_size == "1" else sum(map(len, pools.values())) // 10
    shared = {"rank": 0, "wave_limit": limit, "pool_limit": limit, "drain": "yes", "ignored": []}
    candidates = [{"name": name, "pool": pool, **shared} for pool in pools for name in pools[pool]]
    return {"candidates": candidates, "unproven": [*pools], "unfit": [], "leaving": [], "returning": [], "reads_pods": True}


def plan(objects, wanted):
    """Plan as ``k8s_api.outlook`` does, and return the number of waves."""
    waves = outlook.of_census(Census(*objects, time.time()), wanted, [])["forecast"]["waves"]
    assert sum(map(len, waves)) == len(wanted["candidates"])
    return len(waves)


def seconds(objects, wanted):
    gc.collect()
    began = time.process_time()
    plan(objects, wanted)
    return time.process_time() - began


def peak_bytes(objects, wanted):
    """Each object is parsed anew, so that the parts which the census keeps of it count, too."""
    texts = [[*map(json.dumps, items)] for items in objects]
    tracemalloc.start()
    plan([map(json.loads, items) for items in texts], wanted)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    return peak


def measure(clusters, batch_size, runs):
    """Return the waves, the least processor time and the peak of memory, by the number of nodes."""
    cases = {count: (objects, order(pools, batch_size)) for count, (pools, objects) in clusters.items()}
    rounds = [{count: seconds(*case) for count, case in cases.items()} for _ in range(runs)]
    return {count: (plan(*case), min(own[count] for own in rounds), peak_bytes(*case)) for count, case in cases.items()}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=200, help="of the smaller cluster")
    parser.add_argument("--runs", type=int, default=5)
    options = parser.parse_args()
    print("| nodes are | batch size | nodes | pods | waves | processor time | memory |\n|---|---|---|---|---|---|---|")
    ratios = []
    for state, spare in SPARE.items():
        clusters = {count: cluster(count, spare) for count in (options.nodes, 10 * options.nodes)}
        gc.freeze()  # a controller does not hold these objects, so its collector does not visit them
        for batch_size in ("1", "10%"):
            rows = measure(clusters, batch_size, options.runs)
            _, base_s, base_bytes = rows[options.nodes]
            for count, (waves, time_s, size) in rows.items():
                ratios += [time_s / base_s, size / base_bytes]
                cells = f"{time_s:.2f} s ({ratios[-2]:.1f}×) | {size / (1 << 20):.1f} MiB ({ratios[-1]:.1f}×)"
                print(
                    f"| {state} | {batch_size} | {count:,} | {len(clusters[count][1][-1]):,} | {waves:,} | {cells} |", flush=True
                )
    print(f"\nThe largest ratio is {max(ratios):.1f}. The target is {TARGET} or less.")


if __name__ == "__main__":
    main()
