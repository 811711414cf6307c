"""Runs commands on a cluster with kubelets, and reads its objects and processes."""

import json

WORKERS = ["worker-1", "worker-2"]
NODES = ["controller-1", "controller-2", *WORKERS]


def run(cluster, command, *arguments, status=0):
    """Return the output in one line."""
    result = cluster.orchestrate(*arguments, sls=[f"k8s_rollout.{command}"])
    assert result.returncode == status, result.stdout[-3000:] + result.stderr[-2000:]
    return " ".join(result.stdout.split())


def once(**sections):
    return f"pillar={json.dumps({'kubernetes_controller': sections})}"


def objects(cluster, kind="nodes", *options):
    return {
        item["metadata"]["name"]: item
        for item in json.loads(cluster.kubectl("get", kind, *options, "-o", "json").stdout)["items"]
    }


def pids(cluster, names=NODES, unit="kubelet"):
    return {name: cluster.lab.node(name).exec(["systemctl", "show", "--value", "-p", "MainPID", unit]).stdout for name in names}
