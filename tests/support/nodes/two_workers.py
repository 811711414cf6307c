"""A cluster of one controller and two workers with Flannel, CoreDNS and a Service, and the commands that its tests share."""

import contextlib
import json
import shlex

from kclab import worker

from tests.support import TIMEOUT_S
from tests.support.nodes import webhook
from tests.support.nodes.kubelets import objects
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED, variant

WORKERS = ["worker-1", "worker-2"]
# For a command that has to wait until this limit runs out. It also bounds the rollback, so it cannot be much shorter.
IMPATIENT = {"worker": {"ready_timeout_s": 60}}


@contextlib.contextmanager
def deployed(bare, *layers, kubelets=False):
    lab = bare.lab
    lab.boot_with_mirror(workers=2, kubelets=kubelets)
    worker.declare(lab)
    limits = {"worker": {"drain_timeout_s": 120}}
    cluster = variant(bare, UNREHEARSED, NO_SHUTDOWN_DELAY, limits, *layers, controllers=1)
    lab.nodes[2].kill()
    run(cluster, "deploy")
    cluster.service = webhook.serve(cluster.kubectl)[0]
    yield cluster
    lab.pillar(None)
    lab.remove_kubelets()


def run(cluster, command, *arguments, status=0):
    """Return the output in one line."""
    result = cluster.orchestrate(*arguments, sls=[f"k8s_rollout.{command}"])
    assert result.returncode == status, result.stdout[-3000:] + result.stderr[-2000:]
    return " ".join(result.stdout.split())


def status(cluster):
    """Return the problems of the status."""
    output = cluster.orchestrate("timeout_s=120", "--out=json", sls=["k8s_rollout.status"]).stdout
    return json.JSONDecoder().raw_decode(output, output.index("{\n"))[0]["problems"]


def problems(cluster):
    return {(node, problem["cause"]) for problem in status(cluster) for node in problem["nodes"]}


def expect(cluster, *expected):
    """Wait until the status has exactly these problems, and return them."""
    latest = []

    def matches():
        latest[:] = status(cluster)
        return {(node, problem["cause"]) for problem in latest for node in problem["nodes"]} == {*expected}

    try:
        cluster.wait_for("the status", matches)
    except AssertionError as exc:
        raise AssertionError(f"expected {expected}, but the status has {latest}") from exc
    return latest


def follow(cluster, problem, *more):
    """Run a problem's next command as printed, and return its output."""
    program, *arguments = shlex.split(problem["next"])
    if program == "salt-run":
        return run(cluster, arguments[0].partition(".")[2], *arguments[1:], *more)
    return cluster.kubectl(*arguments).stdout if program == "kubectl" else shell(cluster, "salt-master", problem["next"])


def metrics(cluster, function, target):
    return cluster.salt(function, target=target)[target]


def write_patch(cluster, script):
    cluster.lab.master.write("/srv/salt/patch.sls", "#!yaml\n" + json.dumps({"patch": {"cmd.run": [{"name": script}]}}))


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
        cluster.kubectl("wait", "--for=condition=Ready", "pod/probe", f"--timeout={TIMEOUT_S}s")
        request = ["exec", "probe", "--", "timeout", "5", "wget", "-qO-", f"http://{cluster.service}/"]
        cluster.wait_for("the Service", lambda: cluster.kubectl(*request, check=False).stdout == "ok")
    finally:
        cluster.kubectl("delete", "pod", "probe")


def fetches_by_name(cluster, name):
    """Tell whether a worker's pod gets the page of the Service by its name, and that of each of the Service's pods."""
    pods = [pod for pod in objects(cluster, "pods", "--selector=app=web").values() if pod["status"].get("podIP")]
    hosts = ["web", *(f"{pod['status']['podIP']}:8080" for pod in pods)]
    script = "; ".join(f"timeout 3 wget -qO- http://{host}/" for host in hosts)
    own = [pod["metadata"]["name"] for pod in pods if pod["spec"]["nodeName"] == name]
    return own and cluster.kubectl("exec", own[0], "--", "sh", "-c", script, check=False).stdout == "ok" * (1 + len(WORKERS))
