"""A cluster of one controller and two workers with a Service, and the commands that tests of its nodes share."""

import contextlib
import json

from kclab import worker

from tests.support.nodes import webhook
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED, variant

WORKERS = ["worker-1", "worker-2"]


@contextlib.contextmanager
def deployed(bare):
    lab = bare.lab
    lab.boot_with_mirror(workers=2)
    worker.declare(lab)
    limits = {"worker": {"ready_timeout_s": 30, "drain_timeout_s": 60}}
    cluster = variant(bare, UNREHEARSED, NO_SHUTDOWN_DELAY, limits, controllers=1)
    lab.nodes[2].kill()
    run(cluster, "deploy")
    worker.connect(lab)
    cluster.service = webhook.serve(cluster.kubectl)[0]
    yield cluster
    lab.pillar(None)
    lab.boot(workers=0)


def run(cluster, command, *arguments, status=0):
    """Return the output in one line."""
    result = cluster.orchestrate(*arguments, sls=[f"k8s_rollout.{command}"])
    assert result.returncode == status, result.stdout[-3000:] + result.stderr[-2000:]
    return " ".join(result.stdout.split())


def status(cluster):
    """Return the problems of the status."""
    output = cluster.orchestrate("timeout_s=40", "--out=json", sls=["k8s_rollout.status"]).stdout
    return json.JSONDecoder().raw_decode(output, output.index("{\n"))[0]["problems"]


def problems(cluster):
    return {(node, problem["cause"]) for problem in status(cluster) for node in problem["nodes"]}


def shell(cluster, name, script):
    return cluster.lab.node(name).exec(["sh", "-ec", script]).stdout.strip()


def started(cluster, name="worker-2"):
    return shell(cluster, name, "systemctl show --value -p InvocationID kubelet")


def kubelet(**settings):
    return {"worker": {"files": {"kubelet.yaml": settings}}}


def spec(cluster, name):
    return json.loads(cluster.kubectl("get", "node", name, "-o", "jsonpath={.spec}").stdout)


def assert_runs_a_pod(cluster, name):
    overrides = json.dumps({"spec": {"nodeSelector": {"kubernetes.io/hostname": name}, "terminationGracePeriodSeconds": 0}})
    cluster.kubectl("run", "probe", f"--image={worker.POD_IMAGE}", f"--overrides={overrides}")
    try:
        cluster.kubectl("wait", "--for=condition=Ready", "pod/probe", "--timeout=60s")
        request = ["exec", "probe", "--", "timeout", "5", "wget", "-qO-", f"http://{cluster.service}/"]
        cluster.wait_for("the Service", lambda: cluster.kubectl(*request, check=False).stdout == "ok")
    finally:
        cluster.kubectl("delete", "pod", "probe")
