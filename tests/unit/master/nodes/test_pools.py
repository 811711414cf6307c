"""Pools, names of Nodes, registries and the takeover of kubelets, in the simulated cluster."""

import base64
import json
import re

import pytest
import yaml

from k8s_core.master.backup import part
from k8s_core.master.nodes import references
from k8s_core.model.config import node_schema
from k8s_core.model.config.parse import clusters
from k8s_core.model.nodes import node_check, node_files
from k8s_core.model.runs.request import RebootArguments, WorkerArguments
from tests.support.simulated.kubelets import MORE_PODS, batches, founded, of_kubelets, planned
from tests.support.simulated.simulation import Interruption, Machine, address

LOGIN = {"username": "nodes", "password": {"pillar": "site:password"}}
GPU = {"labels": {"gpu": "a100", "zone": "a"}, "taints": ["gpu=yes:PreferNoSchedule"], "flags": {"v": 2}}


def entry(name, **keys):
    return {name: {"address": address(name), **keys}}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    names = [f"w{number}" for number in range(1, 6)]
    workers = {name: address(name) for name in names} | entry("w4", pool="gpu", node_name="big", labels={"zone": "b"})
    worker = {"on_controllers": True, "batch_size": "60%"}
    return founded(
        tmp_path_factory.mktemp("pools") / "pki",
        names,
        workers=workers | entry("w5", pool="gpu"),
        worker=worker,
        pools={"gpu": GPU},
    )


@pytest.fixture
def cluster(original, tmp_path):
    return original.copy(tmp_path / "pki")


def settings(cluster, name):
    return yaml.safe_load(cluster.machines[name].kubelet.live["kubelet.yaml"])


def test_one_node_of_each_pool_goes_first(cluster):
    cluster.declare(worker=MORE_PODS)
    expected = [["w1"], ["big"], ["w2", "w5"], ["w3"], ["c1"], ["c2"]]
    assert planned(cluster.run("deploy", test=True)) == batches(cluster.run("deploy")) == expected


def test_change_that_breaks_one_pool_reaches_no_batch(cluster):
    cluster.machines["w4"].kubelet.fails = True
    cluster.declare(worker=MORE_PODS)
    assert [batches(cluster.run("deploy")) for _ in range(2)] == [[["w1"], ["big"]], [["big"]]]


def test_pool_is_merged_over_worker_and_restarts_only_its_nodes(cluster):
    cluster.declare(pools={"gpu": {"files": {"kubelet.yaml": {"maxPods": "30", "tlsCipherSuites": None}}}})
    assert batches(cluster.run("deploy")) == [["big"], ["w5"]]
    common = settings(cluster, "w1")
    del common["tlsCipherSuites"]
    assert settings(cluster, "w4") == common | {"maxPods": 30}
    kubelet = cluster.machines["w4"].kubelet
    assert kubelet.marks == {"labels": {"gpu": "a100", "zone": "b"}, "taints": GPU["taints"]}
    assert {"--v=2", "--hostname-override=big"} <= {*node_check.arguments(kubelet.live["kubelet.service"])}


def test_controllers_reserve_room_unless_the_pillar_does(cluster):
    assert settings(cluster, "c1")["systemReserved"] == {"cpu": "500m", "memory": "1Gi"}
    assert "systemReserved" not in settings(cluster, "w1")
    cluster.declare(pools={"controllers": {"files": {"kubelet.yaml": {"systemReserved": {"cpu": 2}}}}})
    assert batches(cluster.run("deploy")) == [["c1"], ["c2"]] and settings(cluster, "c1")["systemReserved"] == {"cpu": "2"}


def test_text_is_filled_in_before_it_is_read_and_any_text_arrives(cluster):
    text = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\naddress: {address}\n"
    cluster.declare(worker={"files": {"kubelet.yaml": text, "empty.env": "", "windows.env": "\ufeffA=1\r\nB=2\r\n"}})
    assert cluster.run("deploy").errors == [] and settings(cluster, "w1")["address"] == address("w1")
    assert batches(cluster.run("deploy")) == []


def test_node_with_another_name_is_rotated_rebooted_and_removed(cluster):
    assert cluster.run("rotate_ca", authority=["kubernetes"]).errors == [] and cluster.kubelets.works("w4")
    assert "Rebooted w4." in cluster.run("reboot", reboot=RebootArguments(("w4",), timeout_s=0), confirm=True).text
    cluster.machines["w4"].kubelet.damage = "idle-proxy"
    assert cluster.run("status", test=True).results[-1].fields["problems"][0]["next"].startswith("salt w4 ")
    cluster.declare(workers={"w4": None})
    assert "remove=w4" in cluster.run("deploy").text and "Name its minion, w4" in cluster.run("deploy", remove=["big"]).text
    assert cluster.run("deploy", remove=["w4"]).errors == []
    assert (cluster.machines["w4"].kubelet.marks, cluster.violations) == (None, [])


@pytest.mark.parametrize(
    ("workers", "error"),
    [
        (entry("w1", node_name="one"), "its Node is w1, and cannot be renamed"),
        ({"w4": None, **entry("w6", node_name="big")}, "big is the Node of w4"),
    ],
)
def test_name_of_a_node_stays_with_its_machine(cluster, workers, error):
    before = of_kubelets(cluster, "restarts")
    cluster.declare(workers=workers)
    assert error in cluster.run("deploy").text and of_kubelets(cluster, "restarts") == before


def test_only_another_minor_release_of_containerd_drains(cluster):
    for release, drains in (("2.3.6", True), ("2.3.7", False), ("", True)):
        cluster.declare(pools={"gpu": {"runtime": {"release": release}}})
        trace = cluster.run("deploy")
        assert (batches(trace), any(step.title == "Drain big" for step in trace.steps)) == ([["big"], ["w5"]], drains)
        note = cluster.run("status", test=True).results[-1].fields["status"]["notes"][-1]
        assert "containerd 1 is past its upstream support" in note and ("big" in note) is (not release)


def test_password_reaches_the_node_and_nothing_that_is_shown(cluster):
    registries = {"*": "https://mirror.example/v2/all", "mirror.example": LOGIN}
    cluster.declare(worker={"registries": registries, "proxy": {"url": "proxy:3128", **LOGIN}})
    traces = [cluster.run("deploy", test=test) for test in (True, False)]
    live, encoded = cluster.machines["w1"].kubelet.live, base64.b64encode(b"nodes:open-sesame").decode()
    assert (
        encoded in live["_default@hosts.toml"]
        and "HTTPS_PROXY=http://nodes:open-sesame@proxy:3128" in live[node_schema.RUNTIME_PROXY]
    )
    shown = str([[trace.results for trace in traces], cluster.config, cluster.kubelets.texts("w1")])
    assert "sesame" not in shown and encoded not in shown
    assert {"open-sesame", encoded} <= {*node_files.secrets(live)} and "mirror.example" not in node_files.secrets(live)
    cluster.declare(worker={"registries": dict.fromkeys(registries), "proxy": {"url": "", "username": "", "password": ""}})
    assert cluster.run("deploy").errors == []
    assert not [path for path in cluster.directory.glob("hosts/w1/*/*") if re.search(f"sesame|{encoded}", path.read_text())]


def test_missing_password_changes_no_node_and_spares_the_status(cluster):
    cluster.declare(pools={"gpu": {"registries": {"mirror.example": LOGIN | {"password": {"pillar": "site:typo"}}}}})
    trace = cluster.run("deploy")
    assert batches(trace) == [] and "pools:gpu:registries:mirror.example:password: refers to a key" in trace.text
    assert cluster.run("status", test=True).errors == []


def test_unknown_field_is_refused_unless_the_node_runs_with_it(cluster):
    cluster.declare(pools={"gpu": {"files": {"kubelet.yaml": {"maxPod": 1}}}}, apiserver={"settings": {"v": 3}})
    for test in (True, False):
        trace = cluster.run("deploy", test=test)
        assert trace.errors and "pools:gpu:files:kubelet.yaml:maxPod: kubelet 1.36.3 has no such field" in trace.text
    assert "not even the control plane" in trace.text
    for pillar in ({"rollout": {"ignore": ["unknown-fields"]}}, {"rollout": {"ignore": []}, "worker": MORE_PODS}):
        cluster.declare(**pillar)
        trace = cluster.run("deploy")
        assert trace.errors == [] and "(nearest: maxPods)" in trace.text


def test_settings_that_have_no_effect_on_a_machine_are_named(cluster):
    runtime = {"managed": False, "version": "1.7.24", "error": ""}
    cluster.machines["w1"].kubelet.facts = {"runtime": runtime, "overridden": {"net.ipv4.ip_forward": "/etc/sysctl.conf"}}
    cluster.declare(worker={"sandbox_image": "pause:1"})
    text = cluster.run("deploy").text
    assert "w1: kubernetes_controller:worker:sandbox_image: has no effect" in text and "w1: /etc/sysctl.conf undoes" in text


def test_takeover_prints_the_pillar_that_keeps_a_kubelet_as_it_is(cluster):
    running = {
        **{"providerID": "metal://6", "--node-labels": "rack=1", "staticPodURL": node_files.HIDDEN},
        **{"healthzPort": 10248, "syncFrequency": "0s", "--config": "/var/lib/kubelet/config.yaml", "--v": "2"},
        **{"maxPods": 250, "registryPullQPS": 0, "clusterDNS": ["169.254.25.10"], "--node-ip": f"{address('w6')},fd00::6"},
    }
    cluster.machines["w6"] = Machine()
    cluster.kubelets.join_foreign("w6")
    kubelet = cluster.machines["w6"].kubelet
    kubelet.name, kubelet.facts = (
        "sixth",
        {
            "foreign_settings": {key: json.dumps(value) for key, value in running.items()},
            "foreign_server": "https://localhost:6443",
            "foreign_options": {"/etc/own.conf": ["Restart", "RequiresMountsFor", "$HTTP_PROXY"]},
            "addresses": [address("w6"), "fd00::6"],
        },
    )
    cluster.declare(workers=entry("w6", pool="old"), pools={"old": {}})
    pasted = []
    for _ in range(3):
        text = cluster.run("deploy").text
        pasted.append(yaml.safe_load(re.search(r"^kubernetes_controller:\n(.*?)\n\n", text, re.M | re.S)[1]))
        cluster.declare(**pasted[-1])
    assert pasted[0]["workers"]["w6"]["node_name"] == "sixth" and pasted[1] == {"worker": {"server": "https://localhost:6443"}}
    kept = {"maxPods": 250, "registryPullQPS": 0, "clusterDNS": ["169.254.25.10"]}
    assert pasted[2]["pools"]["old"] == {"flags": {"v": "2"}, "files": {"kubelet.yaml": kept}}
    assert pasted[2]["workers"]["w6"]["address"] == [address("w6"), "fd00::6"]
    text = cluster.run("deploy").text
    assert pasted[2]["workers"]["w6"]["labels"] == {"rack": "1"} and "would lose providerID, staticPodURL" in text
    assert "merge this" not in text and "would lose RequiresMountsFor, $HTTP_PROXY (/etc/own.conf)" in text


def test_backup_has_the_password_that_the_nodes_get(cluster):
    cluster.declare(pools={"gpu": {"registries": {"mirror.example": LOGIN}}})
    run = cluster.run("deploy", test=True).runs[0]
    assert yaml.safe_load(part.collect(run, {}).pillar)["site"] == {"password": "open-sesame"}
    for own, expected in (({}, "open-sesame"), ({"site": {"password": "its own"}}, "its own")):
        run.declaration.stored[clusters.CLUSTERS] = {"east": own}
        assert references.values(run) == {"site:password": expected}


def test_nodes_that_a_refused_run_has_not_taken_over_stay_as_they_were(cluster):
    def shares():
        return {path: path.read_text() for path in cluster.directory.glob("hosts/w[67]/*/*")}

    cluster.machines |= {"w6": Machine(), "w7": Machine()}
    cluster.kubelets.join_foreign("w6")
    cluster.run("worker", worker=WorkerArguments("w7", address("w7")))
    cluster.kubelets.copy_files("w7")
    before = shares(), of_kubelets(cluster, "restarts")
    cluster.declare(workers=entry("w6") | entry("w7"), rollout={"adopt": True}, worker={"files": {"kubelet.yaml": {"maxPod": 1}}})
    assert "no such field" in cluster.run("deploy").errors[0][0]
    cluster.declare(workers={"w6": None, "w7": None}, worker={"files": {"kubelet.yaml": {"maxPod": None}}})
    assert "w7 was never taken over" in str(cluster.run("deploy", test=True).results) and shares() != before[0]
    assert cluster.run("deploy", confirm=True).errors == []
    assert (shares(), of_kubelets(cluster, "restarts")) == before and all(map(cluster.kubelets.works, ("w6", "w7")))


@pytest.mark.slow
@pytest.mark.parametrize("interruption", [None, Interruption("kill", "ApplyChange", "w1")])
def test_cni_plugins_pass_the_gate_and_restart_nothing(cluster, interruption):
    def deploy(version, interruption=None, **arguments):
        for machine in cluster.machines.values():
            machine.kubelet.packaged_plugins = version
        trace = cluster.run("renew" if "scheduled" in arguments else "deploy", interruption, **arguments)
        return trace.errors, {machine.kubelet.plugins for machine in cluster.machines.values()}

    before = of_kubelets(cluster, "restarts")
    assert deploy("2", test=True) == deploy("2", scheduled=True) == ([], {""})
    deploy("no-sandbox", interruption)
    errors, versions = deploy("no-sandbox")
    assert re.search("w1: .*containernetworking-plugins.* It was rolled back", errors[0][0]) and versions == {""}
    assert "Install another version of the package" in errors[0][0]
    assert deploy("2") == ([], {"2"}) and of_kubelets(cluster, "restarts") == before
    assert cluster.run("status", test=True).results[-1].fields["problems"] == []
