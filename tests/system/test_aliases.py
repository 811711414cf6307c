"""The functions of 0.1.0 that need systemd, etcd or a binary. tests/contract has the others."""

import json

import pytest
from kclab import master

HOME = "/var/lib/kubernetes"
STAGE = "/run/kubernetes-rehearsal"
ETCD = "http://127.0.0.1:12379"


@pytest.fixture(scope="module")
def call(cluster):
    """Call a function on controller-1 as a Salt job of its own."""

    def call(function, *args):
        result = cluster.salt(function, *map(json.dumps, args), target="controller-1")["controller-1"]
        print(function, str(result)[:500])
        return result

    return call


def test_queries(cluster, call):
    node = cluster.nodes[0]
    process = call("k8s_component.process", "kube-apiserver")
    assert (process["state"], process["substate"], process["enabled"]) == ("active", "running", True)
    assert call("k8s_component.listener", 6443) == {"pid": process["pid"], "binary": process["binary"]}
    assert call("k8s_ask_binary.unknown_flags", process["binary"], ["profiling", "aduit-log-path"]) == {
        "aduit-log-path": "audit-log-path"
    }
    assert call("k8s_health.ask", node.address, 6443, "/readyz", f"{HOME}/live/ca.crt") == {"status": 200, "body": "ok"}
    assert call("k8s_encryption.resources") == ["secrets"]
    assert call("k8s_encryption.rewrite") == {}
    assert call("k8s_component.tell", "etcd", "done", "by hand") is True
    cluster.wait_for("one leader", lambda: sorted(cluster.salt("k8s_etcdctl.leads").values()) == [False, False, True])


def test_rehearsal_by_hand(cluster, call):
    node, processes = cluster.nodes[0], cluster.processes()
    rows = call("k8s_config.load")["components"]
    live = {name: processes[node.name, name][0].rpartition("/")[2] for name in rows}
    api = rows["kube-apiserver"]

    def answers(port, path):
        response = call("k8s_stage.inside", "k8s_health.ask", node.address, port, path)
        return isinstance(response, dict) and response.get("status") == 200

    try:
        assert call("k8s_stage.build", [node.address]) == STAGE
        assert call("k8s_snapshot.save", api, "/root/by-hand.db") == "/root/by-hand.db"
        data = call("k8s_stage.restore", api, "/root/by-hand.db", "default")
        assert (node.root / "root/by-hand.db").exists()
        assert call("k8s_stage.start_plain_etcd", api, data) == "kubernetes-rehearsal-etcd"
        assert call("k8s_stage.leave_out", {"ETCDCTL_ENDPOINTS": ETCD}, api["etcdctl"], "/registry", ["kube-system/"]) is True
        staged_api = call("k8s_stage.dress", api, live["kube-apiserver"], {"etcd-servers": ETCD})
        assert call("k8s_scene.apiserver", staged_api, ["secrets"])["component"] == "kube-apiserver"  # it does not run yet
        assert call("k8s_stage.start", staged_api) == "kubernetes-rehearsal-kube-apiserver"
        cluster.wait_for("the API server of the sandbox", lambda: answers(6443, "/readyz"))
        assert call("k8s_scene.apiserver", staged_api, ["secrets"]) is None
        node.exec(["rm", f"{STAGE}/revision"])  # as if leave_out had not been called
        assert call("k8s_scene.apiserver", staged_api, ["secrets"]) is None
        assert call("k8s_scene.unreadable", staged_api, ["secrets"]) is None
        scheduler = call("k8s_stage.dress", "kube-scheduler", live["kube-scheduler"], {})
        call("k8s_stage.start", scheduler)
        assert call("k8s_scene.controllers", staged_api, {"kube-scheduler": scheduler}, 90) is None
    finally:
        assert call("k8s_stage.leave") is True
        node.exec(["rm", "-f", "/root/by-hand.db"])
    assert node.exec(["test", "-e", STAGE], check=False).returncode
    assert call("k8s_stage.sweep") is True
    assert not cluster.renewed(processes)


def test_snapshot_is_kept(cluster, call):
    path = call("k8s_snapshot.keep", "kube-apiserver", "by-hand")
    status = [f"/opt/etcd/{master.ETCD_RELEASE}/bin/etcdutl", "snapshot", "status", path, "--write-out=json"]
    assert json.loads(cluster.nodes[0].exec(status).stdout)["totalKey"] > 100
    cluster.nodes[0].exec(["rm", path])
