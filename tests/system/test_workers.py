"""
Workers that are not declared: a kubelet and a kube-proxy of the release join by the operator's commands, and pods are served.

The rotation of all CAs is here, too, as it takes minutes and matters to workers as much as to other clients.
"""

import functools
import json
import re
import subprocess
import time
from types import SimpleNamespace

import pytest
from kclab import packages, worker

from tests.support import COMMAND_TIMEOUT_S, TIMEOUT_S
from tests.support.nodes import busy, by_hand, credentials, leaks
from tests.support.nodes.credentials import ALL, Client, Sampler, a_kubelet_lets_in
from tests.support.nodes.variants import UNREHEARSED
from tests.support.nodes.watching import Watching

SECRETS = "/var/run/secrets/kubernetes.io/serviceaccount"
WHO = (
    f"/programs/kubectl --server=https://kubernetes.default.svc --certificate-authority={SECRETS}/ca.crt"
    f' --token="$(cat {SECRETS}/token)" auth whoami -o "jsonpath={{.status.userInfo.username}}"'
)
SHARED = {"endpoint": {"managed": True, "address": "10.8.0.100"}}
READY = "jsonpath={range .items[*]}{.metadata.name} {.status.conditions[?(@.type=='Ready')].status}{'\\n'}{end}"
WEB = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  replicas: 2
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: 0
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{topologyKey: kubernetes.io/hostname, labelSelector: {{matchLabels: {{app: web}}}}}}
      hostAliases: [{{ip: 10.32.0.1, hostnames: [kubernetes.default.svc]}}]
      containers:
        - name: web
          image: {worker.POD_IMAGE}
          command: [sh, -c, "mkdir /srv; hostname >/srv/index.html; echo serving; exec httpd -f -p 8080 -h /srv"]
          readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1}}
          volumeMounts: [{{name: programs, mountPath: /programs, readOnly: true}}]
      volumes: [{{name: programs, hostPath: {{path: {worker.PROGRAMS}}}}}]
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: 8080}}]}}
"""


@pytest.fixture(scope="module")
def cluster(disposable_shared):
    return disposable_shared


@pytest.fixture(scope="module")
def workers(cluster):
    """Two workers that joined the cluster."""
    cluster.lab.boot_with_mirror(workers=2)
    by_hand.join(cluster.lab, cluster.lab.workers)
    worker.connect(cluster.lab)
    yield cluster.lab.workers
    cluster.lab.boot(workers=0)


@pytest.fixture(scope="module")
def web(cluster, workers):
    """A Deployment with a pod on each worker, behind a Service; returns {worker: pod}."""
    cluster.token()  # the default service account is there
    busy.allow_host_access(cluster.kubectl)
    cluster.kubectl("apply", "-f", "-", input=WEB)
    cluster.kubectl("rollout", "status", "deployment/web", f"--timeout={TIMEOUT_S}s")
    columns = "custom-columns=NODE:.spec.nodeName,NAME:.metadata.name"
    said = cluster.kubectl("get", "pods", "-l", "app=web", "--no-headers", "-o", columns).stdout
    return dict(line.split() for line in said.splitlines())


def test_a_crashing_kubelet_fails_the_state_with_its_log(cluster, workers):
    node, drop_in = workers[0], "/etc/systemd/system/kubelet.service.d/crash.conf"
    node.write(drop_in, "[Service]\nExecStartPre=\nExecStart=\nExecStart=kubelet --no-such-flag\n")
    node.exec(["sh", "-ec", "systemctl daemon-reload; rm /etc/kubernetes/client-ca.crt"])
    try:
        states = cluster.apply(sls="kubernetes_controller.worker", target=node.name)[node.name]
    finally:
        node.exec(["sh", "-ec", f"rm {drop_in}; systemctl daemon-reload; systemctl restart kubelet"])
    assert not states.ok and "unknown flag: --no-such-flag" in str(states.changes)
    assert cluster.apply(sls="kubernetes_controller.worker", target=node.name)[node.name].ok


def test_pods_run_on_both_workers_and_reach_each_other_by_a_service(cluster, workers, web):
    assert sorted(web) == [node.name for node in workers]
    service = cluster.kubectl("get", "service", "web", "-o", "jsonpath={.spec.clusterIP}").stdout
    ask = f"for i in $(seq 20); do timeout 5 wget -qO- http://{service}/; done; true"

    def reaches_both(pod):
        return set(cluster.kubectl("exec", pod, "--", "sh", "-c", ask).stdout.split()) == set(web.values())

    for pod in web.values():  # kube-proxy hears of a pod some moments after it is ready
        cluster.wait_for(f"{pod} to reach both", functools.partial(reaches_both, pod))


def test_logs_exec_and_metrics_go_through_every_api_server(cluster, web):
    for node in cluster.nodes:
        server = f"--server=https://{node.address}:6443"
        for name, pod in web.items():
            assert cluster.kubectl(server, "logs", pod).stdout == "serving\n"
            assert cluster.kubectl(server, "exec", pod, "--", "hostname").stdout == f"{pod}\n"
            metrics = cluster.kubectl(server, "get", "--raw", f"/api/v1/nodes/{name}/proxy/metrics/resource").stdout
            assert "node_memory_working_set_bytes" in metrics


def test_a_port_is_forwarded(cluster, web):
    command = cluster.lab.kubectl_command("port-forward", "service/web", ":80")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as forwarding:
        try:
            port = forwarding.stdout.readline().split(" -> ")[0].rpartition(":")[2]
            inside = ["nsenter", f"--net=/run/netns/{cluster.lab.netns}", "curl", "-sS", "-m5", f"http://127.0.0.1:{port}/"]
            assert subprocess.run(inside, capture_output=True, text=True, check=True).stdout.strip() in web.values()
        finally:
            forwarding.terminate()


def test_a_pod_is_known_to_the_api_server_by_its_token(cluster, web):
    for pod in web.values():
        assert cluster.kubectl("exec", pod, "--", "sh", "-c", WHO).stdout == "system:serviceaccount:default:default"


def test_a_rollout_brings_a_renewed_certificate_to_a_kubelet_without_a_restart(cluster, workers, web):
    node = workers[0]
    pid = ["systemctl", "show", "--value", "-p", "MainPID", "kubelet"]
    serial, process = cluster.serial(node, 10250), node.exec(pid).stdout
    (cluster.lab.master.root / f"srv/kubernetes_controller/pki/hosts/{node.name}/kubernetes_worker/kubelet.key").unlink()
    done = cluster.orchestrate(sls=["k8s_rollout.renew"])
    assert done.returncode == 0
    assert f"{node.name} got new credentials" in done.stdout
    assert cluster.serial(node, 10250) != serial
    assert node.exec(pid).stdout == process
    assert cluster.kubectl("logs", web[node.name]).stdout == "serving\n"


def test_a_kubelet_that_starts_with_new_cas_is_never_without_a_client_certificate(cluster, workers, web):
    node = workers[1]
    node.exec(["sh", "-c", "echo >>/etc/kubernetes/client-ca.crt"])
    assert cluster.apply(sls="kubernetes_controller.worker", target=node.name)[node.name].ok
    cluster.wait_for("logs", lambda: not cluster.kubectl("logs", web[node.name], check=False).returncode)
    run = node.exec(["systemctl", "show", "--value", "-p", "InvocationID", "kubelet"]).stdout.strip()
    journal = node.exec(["journalctl", f"_SYSTEMD_INVOCATION_ID={run}"]).stdout
    assert "Started kubelet" in journal
    assert ": Unauthorized" not in journal


def lead(cluster, node, address):
    """Let a worker ask the API servers at another address."""
    server = f"https://{address}:6443"
    done = cluster.lab.salt_run("k8s_rollout.worker", node.name, node.address, f"server={server}", check=False, timeout=TIMEOUT_S)
    assert done.returncode == 0, done.stdout[-2000:]
    answers = cluster.apply(sls="kubernetes_controller.worker", target=node.name)
    assert answers[node.name].ok, answers[node.name].failures
    kept = ["cat", "/var/lib/kubelet/kubeconfig"]
    cluster.wait_for("the kubelet's kubeconfig", lambda: server in node.exec(kept, check=False).stdout)


def test_a_worker_that_is_a_minion_follows_to_another_server(cluster, workers):
    node = workers[0]
    lead(cluster, node, cluster.nodes[1].address)
    lease = ["get", "lease", "-n", "kube-node-lease", node.name, "-o", "jsonpath={.spec.renewTime}"]
    before = cluster.kubectl(*lease).stdout
    cluster.wait_for("the kubelet to renew its lease there", lambda: cluster.kubectl(*lease).stdout > before)


class Polls(Watching):
    """Asks at the shared address, without retries, for each pod's logs, for a command in it, and whether workers are ready."""

    def __init__(self, cluster, pods):
        super().__init__()
        self.cluster, self.pods, self.asked, self.failed = cluster, pods, 0, []

    def look(self):
        for worker_name, pod in self.pods.items():
            for words in (["logs", pod], ["exec", pod, "--", "true"]):
                self.ask(worker_name, *words)
        said = self.ask("workers", "get", "nodes", "-o", READY)
        if "False" in said or "Unknown" in said:
            self.failed.append((time.monotonic(), "workers", said))

    def ask(self, of, *words):
        self.asked += 1
        done = self.cluster.kubectl("--request-timeout=10s", *words, check=False)
        if done.returncode:
            self.failed.append((time.monotonic(), of, done.stderr.strip()))
        return done.stdout


@pytest.fixture(scope="module")
def pinned(cluster, workers):
    """The controllers share an address, and the second worker asks there. Returns the first, which knows one controller only."""
    packages.offer(cluster.lab, ["haproxy", "keepalived"])
    cluster.pillar({**SHARED, **UNREHEARSED})
    assert cluster.orchestrate().returncode == 0
    lead(cluster, workers[1], SHARED["endpoint"]["address"])
    return workers[0].name


@pytest.fixture(scope="module")
def rotation(cluster, web, pinned, tmp_path_factory):
    """All CAs and the service-account key are rotated, which restarts every component. Yields what was seen; the polls go on."""

    def rotate(*arguments):
        words = ["k8s_rollout.rotate_ca", json.dumps(ALL), "ignore_pods=True", *arguments]
        done = seen.watch.said(cluster.lab.salt_run(*words, check=False, timeout=COMMAND_TIMEOUT_S))
        assert done.returncode == 0, done.stdout[-4000:]
        return done.stdout

    directory = tmp_path_factory.mktemp("clients")
    cluster.kubectl("create", "secret", "generic", "of-before", "--from-literal=word=sesame")
    cluster.wait_for("logs", lambda: not any(cluster.kubectl("logs", pod, check=False).returncode for pod in web.values()))
    seen = SimpleNamespace(old=Client(cluster, directory / "old"), pairs=credentials.pairs(cluster))
    with Polls(cluster, web) as seen.polls:
        with leaks.watched(cluster) as seen.watch:
            with Sampler(seen.old) as seen.sampler:
                rotate("until=sign")
                seen.new, seen.steps = Client(cluster, directory / "new"), credentials.stands(cluster)
                seen.refused = seen.old.refused() + seen.new.refused()
                seen.let_in = [a_kubelet_lets_in(node, seen.old.authority.read_text()) for node in cluster.nodes]
                credentials.secret_is_readable(cluster)
            seen.output = rotate()
        seen.ended = time.monotonic()
        yield seen


def test_clients_of_both_cas_are_served_until_the_former_is_dropped(cluster, rotation):
    old, new, steps = rotation.old, rotation.new, rotation.steps
    assert sorted(steps) == sorted(ALL)
    assert {sentence.partition(":")[2][:18] for sentence in steps.values()} == {" step 2 of 3, sign"}
    assert steps["kubernetes"].startswith("kubernetes CA: step 2 of 3, sign: ")
    assert steps["service-account"].startswith("service-account key: step 2 of 3, sign: ")
    assert new.kubeconfig.read_text() != old.kubeconfig.read_text()
    assert new.authority.read_text() != old.authority.read_text()
    assert (rotation.refused, rotation.let_in) == ([], [True] * len(cluster.nodes))
    assert rotation.sampler.asked > 20
    assert rotation.sampler.failed == []

    assert not a_kubelet_lets_in(cluster.nodes[0], old.authority.read_text())
    assert len(old.refused()) == 2 * len(cluster.nodes)
    assert new.refused() == []
    for node in cluster.nodes:  # not by the name of the server alone: it knows the former CA's clients no more
        assert cluster.get(node, "/version", "-H", f"Authorization: Bearer {old.token}")[0] == 401


def test_a_rotation_tells_its_rollouts_and_no_secret(cluster, rotation):
    for node in cluster.nodes:
        for component in ("etcd", "kube-apiserver"):
            assert re.search(rf"^\d\d:\d\d:\d\d  {node.name} +{component} +gate ", rotation.output, re.M)
            assert re.search(rf"^{node.name} +{component} .* ready$", rotation.output, re.M)
    assert re.search(r"^The rotation succeeded after ", rotation.output, re.M)
    assert "kubernetes CA: rotated. signer CA: rotated. etcd CA: rotated. front-proxy CA: rotated." in rotation.output
    tokens = {f"the {age} token": getattr(rotation, age).token.rpartition(".")[2] for age in ("old", "new")}
    leaks.nowhere(cluster, rotation.watch, tokens)


def test_a_rotation_leaves_only_the_new_pairs_and_keeps_the_former(cluster, rotation):
    before, after = rotation.pairs, credentials.pairs(cluster)
    credentials.of_the_new_cas(cluster)
    credentials.secret_is_readable(cluster)
    cluster.wait_for("health, with leaders", lambda: credentials.is_green(cluster))
    assert credentials.stands(cluster) == {}
    assert (len(before), sorted(after)) == (2 * len(ALL), sorted(before))  # nothing of the steps is left beside the new pairs
    assert [name for name in before if before[name] == after[name]] == []
    archive = cluster.lab.master.root / credentials.TOP.lstrip("/") / "kept"
    kept = {(path.name, path.read_text()) for path in archive.glob("*/[as]*/*")}
    assert sorted(name for name, _ in set(before.items()) - kept) == []
    quiet = cluster.steps()
    assert quiet.ok, quiet.failures


def kubelet_starts(node):
    """Return the monotonic time of each start of a node's kubelet."""
    lines = node.exec(["journalctl", "-o", "json", "UNIT=kubelet.service", "JOB_RESULT=done"]).stdout.splitlines()
    return [int(json.loads(line)["__MONOTONIC_TIMESTAMP"]) / 1e6 for line in lines]


def test_pods_answer_and_workers_stay_ready_while_the_control_plane_is_rolled(workers, pinned, rotation):
    # A kubelet that has only a former CA, or no server, is NotReady 70 s later.
    time.sleep(max(0, rotation.ended + 100 - time.monotonic()))
    polls = rotation.polls
    # Without a load balancer, a kubelet asks one API server who may do that. It may be silent, or have no roles yet.
    alone = [one for one in polls.failed if one[1] == pinned and "(user=kube-apiserver-kubelet-client" in one[2]]
    # A kubelet reads a new CA only when it starts.
    starts = {node.name: kubelet_starts(node) for node in workers}
    restarting = [one for one in polls.failed if any(-1 < one[0] - start < 5 for start in starts.get(one[1], ()))]
    print(f"{polls.asked} polls; failed: {len(alone)} on the pinned worker, {len(restarting)} as a kubelet started")
    assert polls.asked > 50
    assert [one for one in polls.failed if one not in alone + restarting] == []
