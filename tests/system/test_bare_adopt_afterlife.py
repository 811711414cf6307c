"""One controller of kubeadm with its own DNS, mounts and static pods, beyond `finish`. The tests go on from each other."""

import json
import re
import sys

import pytest
import yaml
from kclab import master, worker
from kclab.shell import run

from tests.support import ROOT
from tests.support.nodes import foreign, kubeadm
from tests.support.nodes.advice import follow
from tests.support.nodes.foreign_kubelets import SCRIPT, ssh
from tests.support.nodes.lived_in import MANIFESTS, shell
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED

ADMIN, ETCD = "/etc/kubernetes/admin.conf", f"{kubeadm.PKI}/etcd"
DNS, BUNDLE, PROXY = "169.254.25.10", "/etc/ssl/certs/ca-certificates.crt", "https://127.0.0.1:6443"
AGE = f"""
    sed -i '/^kind: ClusterConfiguration/a certificateValidityPeriod: 48h' /root/kubeadm.yaml
    for name in admin.conf etcd-healthcheck-client; do kubeadm certs renew $name --config=/root/kubeadm.yaml; done
    install -D -m 0600 {ADMIN} /root/.kube/config; install -m 0644 {kubeadm.PKI}/ca.crt /srv/company.crt; mkdir /srv/plugins
"""
# Stand-ins: the first mounts admin.conf as kube-vip does, and the second has only the names of kubespray's kube-proxy.
VIP = f"""
apiVersion: v1
kind: Pod
metadata: {{name: vip, namespace: kube-system}}
spec:
  hostNetwork: true
  containers:
    - {{name: vip, image: "{worker.POD_IMAGE}", command: [sh, -c, "trap exit TERM; sleep 9999 & wait"]}}
"""
DAEMON_SET = """
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: kube-proxy, namespace: kube-system}
spec:
  selector: {matchLabels: {app: proxy}}
  template:
    metadata: {labels: {app: proxy}}
    spec: {nodeSelector: {absent: label}, containers: [{name: proxy, image: none}]}
"""


def mount(pod, name, source, point):
    pod["spec"].setdefault("volumes", []).append({"name": name, "hostPath": {"path": source}})
    pod["spec"]["containers"][0].setdefault("volumeMounts", []).append({"name": name, "mountPath": point, "readOnly": True})


def write_manifests(node):
    api, second = (yaml.safe_load(kubeadm.read(node, f"{MANIFESTS}/kube-{name}.yaml")) for name in ("apiserver", "scheduler"))
    api["spec"]["dnsPolicy"] = "ClusterFirstWithHostNet"
    api["spec"]["containers"][0]["resources"]["limits"] = {"memory": "3Gi"}
    api["metadata"]["labels"]["team"] = "platform"
    mount(api, "company", "/srv/company.crt", BUNDLE)
    mount(api, "plugins", "/srv/plugins", "/mnt")
    second = yaml.safe_load(yaml.safe_dump(second).replace("10259", "10260"))
    second["metadata"]["name"] = "second"
    second["spec"]["containers"][0]["command"] += ["--secure-port=10260", "--leader-elect=false"]
    mount(vip := yaml.safe_load(VIP), "admin", ADMIN, ADMIN)
    for name, pod in {"kube-apiserver": api, "second": second, "vip": vip}.items():
        node.write(f"{MANIFESTS}/{name}.yaml", yaml.safe_dump(pod))


@pytest.fixture(scope="module")
def cluster(replaceable, tmp_path_factory):
    with kubeadm.single(replaceable, tmp_path_factory.mktemp("kubeadm")) as cluster:
        (node,) = cluster.nodes
        cluster.kubectl("create", "-f", "-", input=DAEMON_SET)
        cluster.kubectl("-n", "kube-system", "create", "configmap", "kube-proxy", f"--from-literal=kubeconfig=server: {PROXY}")
        shell(cluster, f"{AGE}systemctl stop kubelet; pkill -KILL -x kube-apiserver")
        write_manifests(node)
        for machine in (node, cluster.lab.workers[0]):
            machine.exec(["sh", "-ec", f"sed -i s/10.96.0.10/{DNS}/ /var/lib/kubelet/config.yaml; systemctl restart kubelet"])
        configz = ["get", "--raw", "/api/v1/nodes/worker-1/proxy/configz"]
        replaceable.wait_for("the API server", lambda: cluster.kubectl(*configz, check=False))
        are_running = ["sh", "-c", "pgrep kube-controller && [ $(pgrep -c kube-scheduler) = 2 ]"]
        replaceable.wait_for("the other pods", lambda: not node.exec(are_running, check=False).returncode)
        yield cluster


def status(cluster, code=1):
    return json.loads(cluster.run("status", "timeout_s=120", "--out=json", status=code))


def problem(cluster, cause):
    (entry,) = status(cluster)["problems"]
    assert entry["cause"] == cause
    return entry


def assert_credentials_work(cluster):
    for path in (ADMIN, "/etc/kubernetes/super-admin.conf", "/root/.kube/config"):
        assert "worker-1" in shell(cluster, f"kubectl --kubeconfig={path} get nodes")
    pair = f"--cert={ETCD}/healthcheck-client.crt --key={ETCD}/healthcheck-client.key"
    shell(cluster, f"etcdctl --endpoints=https://127.0.0.1:2379 --cacert={ETCD}/ca.crt {pair} snapshot save /root/snapshot.db")


def test_everything_is_accounted_for(cluster):
    output, pillar = cluster.generate()
    assert re.findall(r"nothing replaces these fields of \S+ (.*?)\. Check", output) == ["metadata.labels.team"]
    assert output.count("The YAML below") == 1 and "/srv/plugins:/mnt" in output
    assert "second.yaml runs another instance" in output and "etcd/healthcheck-client.crt" in output
    assert (pillar["cluster"]["dns_ip"], pillar["worker"]["server"], pillar.get("accepted_notes")) == (DNS, PROXY, None)
    check = run([sys.executable, ROOT / "tools/check-pillar", f"{cluster.lab.master.root}{foreign.PILLAR}"])
    assert "no errors, no notes" in check.stdout + check.stderr


def test_unit_has_what_the_pod_had(cluster):
    result = cluster.lab.salt_run("k8s_rollout.adopt", "controller-1")
    assert result.stdout == kubeadm.read(cluster.lab.master, foreign.PILLAR)
    pasted = result.stderr.partition("second pillar file:")[2].partition("\n\n")[0]
    cluster.additions = yaml.safe_load(pasted)["kubernetes_controller"]
    cluster.declare(cluster.additions, NO_SHUTDOWN_DELAY)
    assert "kubernetes_controller:" not in cluster.run("adopt", "confirm=True")
    root = "/proc/$(systemctl show --value -p MainPID kube-apiserver)/root"
    shell(cluster, f"grep {DNS} {root}/etc/resolv.conf; cmp /srv/company.crt {root}{BUNDLE}; [ /srv/plugins -ef {root}/mnt ]")
    assert int(shell(cluster, "systemctl show --value -p MemoryMax kube-apiserver")) == 3 << 30


def test_finish_lists_what_stays(cluster):
    cluster.declare(cluster.additions, NO_SHUTDOWN_DELAY, UNREHEARSED)
    for output in (cluster.run("adopt", "finish=True", status=1), cluster.run("adopt", "finish=True", "confirm=True")):
        for name in ("super-admin.conf", "healthcheck-client.crt", "sa.key", "config/encryption.yaml", "vip.yaml", "second.yaml"):
            assert name in output
        assert "is paused" not in output
    shell(cluster, f"rm {MANIFESTS}/second.yaml")


def test_status_leads_to_renewed_certificates(cluster):
    assert f'file="{ADMIN}"}} 86400' in shell(cluster, "salt-call --out=newline_values_only k8s_health.metrics")
    assert "Renewed 3 files" in follow(cluster.cluster, problem(cluster, "LeftoverCertificateDue")["next"])
    follow(cluster.cluster, problem(cluster, "LeftoverCertificateInUse")["next"])
    assert_credentials_work(cluster)
    assert re.search(r"^admin.conf .* 364d ", shell(cluster, "kubeadm certs check-expiration"), re.M)


def test_manifest_that_comes_back_is_drift(cluster):
    shell(cluster, "kubeadm init phase control-plane scheduler --config=/root/kubeadm.yaml")
    record = status(cluster)
    assert record["status"]["drift"] == {"controller-1": {"kube-scheduler": f"manifest {MANIFESTS}/kube-scheduler.yaml"}}
    assert "starts a second kube-scheduler" in cluster.run("deploy")
    follow(cluster.cluster, record["problems"][0]["next"])


def test_rotation_takes_them_along_after_an_earlier_releases_adoption(cluster):
    cluster.lab.master.exec(["rm", f"{master.PKI}/adopted/leftovers.json"])
    shell(cluster, "rm -r /var/lib/kubernetes-adoption")
    follow(cluster.cluster, re.search(r"Next: (salt-run \S+ confirm=\w+)", cluster.run("renew_leftovers", status=1))[1])
    rotation = ["rotate_ca", "kubernetes,etcd", "ignore_pods=True"]
    for script in SCRIPT.findall(cluster.run(*rotation, status=3)):
        ssh(cluster, *script)
    follow(cluster.cluster, re.search(r"Next: (salt .*?'kill \d+')", cluster.run(*rotation, status=3))[1])
    assert "etcd CA: rotated" in cluster.run(*rotation)
    assert_credentials_work(cluster)
    assert status(cluster, 0)["status"]["drift"] == {}


def test_worker_without_the_local_proxy_is_refused(cluster):
    node = cluster.lab.nodes[1]
    cluster.declare(cluster.additions, NO_SHUTDOWN_DELAY, UNREHEARSED, {"workers": {node.name: node.address}})
    assert f"DaemonSet looks for the API at {PROXY}" in cluster.run("deploy", status=1)


def test_kubelet_is_taken_over_with_the_printed_settings(cluster):
    node = cluster.lab.workers[0]
    node.write(
        "/etc/systemd/system/kubelet.service.d/site.conf", "[Unit]\nRequiresMountsFor=/var\n[Service]\nEnvironment=A=sesame\n"
    )
    script = "echo 'maxPods: 77' >>/var/lib/kubelet/config.yaml; systemctl daemon-reload; systemctl restart kubelet"
    node.exec(["sh", "-ec", script])
    layers = [cluster.additions, NO_SHUTDOWN_DELAY, UNREHEARSED, {"workers": {node.name: node.address}, "worker": {"server": ""}}]
    cluster.declare(*layers)
    output = cluster.lab.salt_run("k8s_rollout.deploy", check=False).stdout
    print(output)
    assert "would lose RequiresMountsFor, $A (" in output and "sesame" not in output and "healthzPort" not in output
    pasted = yaml.safe_load(re.search(r"^ *kubernetes_controller:\n(.*?)\n *\n", output, re.M | re.S)[1])
    cluster.declare(*layers, pasted)
    output = cluster.run("deploy", re.search(r"pillar='(.*?)'", output).expand(r"pillar=\1"))
    assert "merge this" not in output and "/opt/kubernetes-node/" in node.exec(["pgrep", "-ax", "kubelet"]).stdout
    assert "cgroupDriver" not in output
    query = f"kubectl --kubeconfig={ADMIN} get node {node.name} --output=jsonpath={{.status.capacity.pods}}"
    assert shell(cluster, query).strip() == "77"
