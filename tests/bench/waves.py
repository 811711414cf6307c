"""
Measures the processor time and the memory in which a controller plans a roll, by the size of the cluster.

It needs no lab. The planner is the real one, and the API's objects are made up.
"""

import argparse
import collections
import gc
import itertools
import json
import random
import statistics
import time
import tracemalloc

from k8s_core.model.nodes import outlook
from k8s_core.model.nodes.cluster_state import ClusterState
from tests.support.nodes.large import workloads
from tests.support.nodes.large.workloads import PODS_PER_NODE, POOL, Workload, pod_spec

FACTOR, TARGET = 10, 12
READY = {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}
MILLICORES = (100, 150, 200, 250, 300)  # that the pods of a workload request
MODES = {"all waves": None, "next wave": []}  # the values of ``asked``


def node(name, pool, millicores):
    taints = [] if pool == "general" else [{"key": POOL, "value": pool, "effect": "NoSchedule"}]
    allocatable = {"cpu": f"{millicores}m", "memory": "64Gi", "pods": "110"}
    status = {"allocatable": allocatable, "conditions": [READY], "nodeInfo": {"kubeletVersion": "v1.37.2"}}
    labels = {POOL: pool, "kubernetes.io/hostname": name}
    return {"metadata": {"name": name, "labels": labels}, "spec": {"taints": taints}, "status": status}


def pod(workload, number, host):
    group, labels = "batch" if workload.kind == "Job" else "apps", {"app": workload.name}
    owner = {"apiVersion": f"{group}/v1", "kind": workload.kind, "name": workload.name, "controller": True}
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
    """Return the pools, and the Nodes, budgets, volumes and pods of the long test's cluster, with ``spare`` millicores."""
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


def packed(count):
    """Return the same for a cluster in which each workload has its own requests, and nine of ten nodes lack memory."""
    chance, names = random.Random(count), [f"w{number}" for number in range(count)]
    pods, used = [], collections.Counter()
    for number in range(count * PODS_PER_NODE // 3):
        own, memory = Workload("shop", f"app-{number}", "Deployment", 3), chance.randrange(100, 1000)
        own.spec["containers"][0]["resources"]["requests"] = {"cpu": f"{chance.randrange(20, 300)}m", "memory": f"{memory}Mi"}
        for replica in range(3):
            host = names[(3 * number + replica) % count]
            pods.append(pod(own, replica, host))
            used[host] += memory
    nodes = [node(name, "general", 32_000 if number % 10 else 16_000) for number, name in enumerate(names)]
    for number, own in enumerate(nodes):
        own["status"]["allocatable"]["memory"] = f"{used[names[number]] + (300 if number % 10 else 20_000)}Mi"
    return {"general": names}, (nodes, [], [], pods)


CLUSTERS = {"roomy": lambda count: cluster(count, 10_000), "full": lambda count: cluster(count, 500), "packed": packed}


def order(pools, batch_size):
    limit = 1 if batch_size == "1" else sum(map(len, pools.values())) // 10
    shared = {"rank": 0, "wave_limit": limit, "pool_limit": limit, "drain": "yes", "ignored": [], "marks": None}
    candidates = [{"name": name, "pool": pool, **shared} for pool in pools for name in pools[pool]]
    return {"candidates": candidates, "unproven": [*pools], "unfit": [], "leaving": [], "returning": [], "reads_pods": True}


def plan(objects, wanted, asked):
    """Plan as ``k8s_api.outlook`` does, and return the number of waves."""
    forecast = outlook.of_cluster(ClusterState(*objects, time.time()), wanted, [], asked)["forecast"]
    assert forecast["late"] == []
    assert asked is not None or sum(map(len, forecast["waves"])) == len(wanted["candidates"])
    return len(forecast["waves"])


def seconds(case, repeats):
    """Return the mean time of some plans in a row."""
    gc.collect()
    began = time.process_time()
    for _ in range(repeats):
        plan(*case)
    return (time.process_time() - began) / repeats


def mebibytes(objects, wanted, asked):
    """Return the peak of memory. Each object is parsed anew, so that the parts which the planner keeps of it count, too."""
    texts = [[*map(json.dumps, items)] for items in objects]
    tracemalloc.start()
    plan([map(json.loads, items) for items in texts], wanted, asked)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    return peak / (1 << 20)


def measure(small, large, runs):
    """Return the waves, the times and the peaks of memory of two cases. Both take turns, and each turn lasts about as long."""
    rounds = [(seconds(small, FACTOR), seconds(large, 1)) for _ in range(runs)]
    times = [statistics.median(own) for own in zip(*rounds, strict=True)]
    return (plan(*small), plan(*large)), times, (mebibytes(*small), mebibytes(*large))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=100, help="of the smaller cluster")
    parser.add_argument("--runs", type=int, default=5)
    options = parser.parse_args()
    counts, ratios = (options.nodes, FACTOR * options.nodes), []
    both = f"{counts[0]:,} nodes | {counts[1]:,} nodes | ratio"
    print(f"| cluster | batch size | plan of | waves | time, {both} | memory, {both} |\n{'|---' * 10}|")
    for name, build in CLUSTERS.items():
        clusters = [*map(build, counts)]
        gc.freeze()  # a controller does not hold these objects, so its collector does not visit them
        for batch_size, (mode, asked) in itertools.product(("1", "10%"), MODES.items()):
            small, large = ((objects, order(pools, batch_size), asked) for pools, objects in clusters)
            waves, times, sizes = measure(small, large, options.runs)
            ratios += [times[1] / times[0], sizes[1] / sizes[0]]
            time_cells = f"{times[0]:.2f} s | {times[1]:.2f} s | {ratios[-2]:.1f}"
            size_cells = f"{sizes[0]:.1f} MiB | {sizes[1]:.1f} MiB | {ratios[-1]:.1f}"
            print(f"| {name} | {batch_size} | {mode} | {waves[0]}, {waves[1]:,} | {time_cells} | {size_cells} |", flush=True)
    print(f"\nThe largest ratio is {max(ratios):.1f}. The target is {TARGET} or less.")


if __name__ == "__main__":
    main()
