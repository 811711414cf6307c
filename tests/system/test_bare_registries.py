"""
Two pools pull through registries with TLS and a password: one with the distribution's containerd, and one with containerd 2.

The tests go on from each other.
"""

import base64
import json
import re

import pytest
from kclab import master, runtime, worker
from kclab.master import RELEASE

from k8s_core.model.config.derive.runtime import CRI
from k8s_core.model.formats import toml
from tests.support.nodes import hardening, registry
from tests.support.nodes.hardening import kube_bench
from tests.support.nodes.kubelets import objects, once, pids, run
from tests.support.nodes.variants import SHORT_REHEARSAL, merge, variant

MINIONS = {"worker-1": "worker-1", "second": "worker-2"}  # by Node
SECRETS = ("sesame", base64.b64encode(f"{registry.USER}:{registry.PASSWORD}".encode()).decode())
LOGIN = {"ca": {"pillar": "site:ca"}, "username": registry.USER, "password": {"pillar": "site:password"}}
PILLAR = {
    "workers": {
        "worker-1": {"address": "10.8.0.201", "pool": "general"},
        "worker-2": {"address": ["10.8.0.202", "fd10:8::202"], "pool": "modern", "node_name": "second"},
    },
    "worker": {
        "sandbox_image": "registry.k8s.io/pause:1",
        "registries": {
            "*": {"mirrors": [registry.BASIC], "fallback": False},
            "docker.io": {"mirrors": [registry.TOKEN], "fallback": False},
            registry.BASIC: LOGIN,
            registry.TOKEN: LOGIN,
            registry.HIDDEN: LOGIN | {"mirrors": []},
        },
        "proxy": {
            "url": registry.PROXY,
            "no_proxy": [master.ADDRESS],
            "username": registry.USER,
            "password": {"pillar": "site:proxy"},
        },
        "runtime": {"mirror": f"{master.MIRROR}/containerd", "runc_mirror": f"{master.MIRROR}/runc"},
    },
    "pools": {
        "general": {"labels": {"pool": "general"}, "flags": {"max-pods": 40}},
        "modern": {
            "labels": {"pool": "modern"},
            "files": {"kubelet.yaml": {"maxPods": "50"}},
            "runtime": {"release": runtime.CONTAINERD},
        },
    },
}
# Through the mirror with a token, through the mirror for all, directly, and through the proxy.
IMAGES = ["busybox:1", "quay.io/team/app:1", f"{registry.TOKEN}/team/app:1", f"{registry.HIDDEN}/team/app:1"]


@pytest.fixture(scope="module")
def cluster(bare_shared):
    lab = bare_shared.lab
    runtime.ensure()
    lab.boot_with_mirror(workers=2)
    worker.declare(lab)
    for node in lab.nodes[1:]:
        node.kill()
    site = {"ca": registry.start(lab), "password": registry.PASSWORD, "proxy": registry.PROXY_PASSWORD, "wrong": "close sesame"}
    top = lab.master.root / "srv/pillar/top.sls"
    original = top.read_text()
    lab.master.write("/srv/pillar/site.sls", f"#!json\n{json.dumps({'site': site})}")
    top.write_text(f"{original}\n  salt-master_master: [site]\n")
    yield variant(bare_shared, SHORT_REHEARSAL, PILLAR, controllers=1)
    top.write_text(original)
    registry.stop(lab)
    lab.pillar(None)
    lab.remove_kubelets()


def deploy(cluster, *arguments, status=0):
    output = run(cluster, "deploy", *arguments, status=status)
    print(output)
    assert not [secret for secret in SECRETS if secret in output]
    return output


def pull_everywhere(cluster):
    """Start new pods on all nodes, which pull each image."""
    containers = [{"name": f"c{number}", "image": image, "imagePullPolicy": "Always"} for number, image in enumerate(IMAGES)]
    template = {"metadata": {"labels": {"app": "pull"}}, "spec": {"containers": containers}}
    spec = {"selector": {"matchLabels": {"app": "pull"}}, "template": template}
    cluster.kubectl("delete", "daemonset", "pull", "--ignore-not-found", "--cascade=foreground")
    cluster.kubectl(
        "create",
        "-f",
        "-",
        input=json.dumps({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "pull"}, "spec": spec}),
    )
    result = cluster.kubectl("rollout", "status", "daemonset/pull", "--timeout=120s", check=False)
    assert not result.returncode, cluster.kubectl("events", "--types=Warning").stdout
    assert {pod["spec"]["nodeName"] for pod in objects(cluster, "pods", "--selector=app=pull").values()} == {*objects(cluster)}


def has_release_2(cluster, minion):
    program = f"/proc/{pids(cluster, [minion], 'containerd')[minion].strip()}/exe"
    return f"v{runtime.CONTAINERD}" in cluster.lab.node(minion).exec([program, "--version"]).stdout


def test_both_pools_pull_every_image(cluster):
    assert "not checked" not in deploy(cluster)
    pull_everywhere(cluster)
    first, second = map(objects(cluster).get, MINIONS)
    assert [(node["metadata"]["labels"]["pool"], node["status"]["capacity"]["pods"]) for node in (first, second)] == [
        ("general", "40"),
        ("modern", "50"),
    ]
    assert [entry["address"] for entry in second["status"]["addresses"]] == ["10.8.0.202", "fd10:8::202", "second"]
    assert second["status"]["nodeInfo"]["containerRuntimeVersion"] == f"containerd://{runtime.CONTAINERD}"
    commands = [node.exec(["pgrep", "-ax", "kubelet"]).stdout for node in cluster.lab.workers]
    assert ["--cgroup-driver" in command for command in commands] == [True, False]
    for name in objects(cluster, "pods", "--selector=app=pull"):
        cluster.kubectl("exec", name, "--", "true")
    output = deploy(cluster)
    assert "Nothing to do" in output and "ca.pem" not in output
    assert "No problems" in run(cluster, "status", "timeout_s=60")


def test_mistyped_fields_restart_nothing(cluster):
    before = pids(cluster, MINIONS.values())
    assert "pools:modern:flags:max-pod: kubelet" in run(
        cluster, "plan", once(pools={"modern": {"flags": {"max-pod": 1}}}), status=1
    )
    output = deploy(cluster, once(worker={"files": {"kubelet.yaml": {"MaxPods": 200}}, "containerd": {"oom_scor": 1}}), status=1)
    assert f"worker-1, second: kubernetes_controller:worker:files:kubelet.yaml:MaxPods: kubelet {RELEASE} has no such" in output
    assert len(re.findall(r"containerd:oom_scor: containerd [12]\.\S+ has no such field", output)) >= 2
    assert pids(cluster, MINIONS.values()) == before


def test_wrong_password_is_rolled_back_on_the_first_node(cluster):
    before = pids(cluster, ["worker-2"])
    output = deploy(cluster, once(worker={"registries": {registry.BASIC: {"password": {"pillar": "site:wrong"}}}}), status=1)
    assert re.search(r"worker-1: containerd can no longer pull .* It was rolled back\.", output)
    assert pids(cluster, ["worker-2"]) == before
    pull_everywhere(cluster)


def test_containerd_2_is_rolled_back_and_then_rolled_out(cluster):
    modern = {"runtime": {"release": runtime.CONTAINERD}}
    broken = merge(modern, {"registries": {registry.HIDDEN: {"password": {"pillar": "site:wrong"}}}})
    assert "It was rolled back." in deploy(cluster, once(pools={"general": broken}, worker={"ready_timeout_s": 60}), status=1)
    assert not has_release_2(cluster, "worker-1")
    pull_everywhere(cluster)
    cluster.pillar({"pools": {"general": modern}})
    assert "Drain worker-1" in deploy(cluster) and has_release_2(cluster, "worker-1")
    pull_everywhere(cluster)


def test_node_with_another_name_survives_a_reboot(cluster):
    assert "Rebooted worker-2" in run(cluster, "reboot", "*r-2", "confirm=True")
    assert has_release_2(cluster, "worker-2")
    pull_everywhere(cluster)


def test_only_root_on_the_nodes_has_the_passwords(cluster):
    patterns = [word for secret in SECRETS for word in ("-e", secret)]
    for node in cluster.lab.workers:
        assert node.exec(["grep", "-rlF", *patterns, "/etc/containerd"]).stdout
        assert not node.exec(["setpriv", "--reuid=nobody", "grep", "-rslF", *patterns, "/etc"], check=False).stdout
        assert "sesame" not in node.exec(["systemctl", "show", "containerd"]).stdout
    assert not cluster.lab.master.exec(
        ["grep", "-rslF", *patterns, "/var/log", "/var/cache/salt/master/jobs"], check=False
    ).stdout


def test_node_passes_the_cis_benchmark_but_for_what_the_docs_justify(cluster):
    command = "./kube-bench run --config kube-bench.yaml --config-dir ./cfg --benchmark cis-1.12 --targets node"
    results = kube_bench(cluster.lab.node("worker-2"), command)
    justified = re.findall(r"^- \*\*(4[\d.]+),", hardening.KUBE_BENCH.with_name("cis.md").read_text(), re.M)
    assert {check: result for check, result in results.items() if result != "PASS"} == dict.fromkeys(justified, "WARN")


def test_removal_takes_passwords_and_downloads_away(cluster):
    cluster.pillar({"pools": {"general": {"runtime": {"release": runtime.CONTAINERD}}}, "workers": {"worker-2": None}})
    deploy(cluster, "remove=worker-2")
    node = cluster.lab.node("worker-2")
    assert [*objects(cluster)] == ["worker-1"] and not has_release_2(cluster, "worker-2")
    assert not node.exec(["grep", "-rslF", "-e", SECRETS[0], "-e", SECRETS[1], "/etc"], check=False).stdout
    assert not node.exec(["find", "/opt/kubernetes-node", "-type", "f"]).stdout


def test_containerd_that_was_there_before_gets_plugins_and_is_adopted(cluster):
    node = cluster.lab.node("worker-2")
    runc = {"runtime_type": "io.containerd.runc.v2", "options": {"SystemdCgroup": True}}
    own = toml.dump({"version": 2, "plugins": {CRI: {**worker.CONTAINERD, "containerd": {"runtimes": {"runc": runc}}}}})
    node.write("/etc/containerd/config.toml", own)
    node.exec(["sh", "-ec", "rm -r /etc/kubernetes/node /opt/cni; systemctl restart containerd"])
    cluster.kubectl("delete", "daemonset", "pull")
    pools = {"general": {"runtime": {"release": runtime.CONTAINERD}}}
    cluster.pillar({"pools": pools})
    assert "has no effect, as its container runtime was there before" in deploy(cluster)
    assert node.exec(["cat", "/etc/containerd/config.toml"]).stdout == own and (node.root / "opt/cni/bin/bridge").exists()
    cluster.pillar({"pools": pools | {"modern": {"runtime": {"adopt": True}}}})
    assert "Drain second" in deploy(cluster) and has_release_2(cluster, "worker-2")
    assert node.exec(["cat", "/etc/containerd/config.toml.before-adoption"]).stdout == own
    pull_everywhere(cluster)
