"""A colleague's kubeconfig is who it says, on every API server, and has only the rights that RBAC grants."""

import json

PATH = "/var/cache/salt/master/kubernetes_controller/kubeconfigs/alice"


def record_of(cluster, *arguments):
    stdout = cluster.lab.salt_run("--out=json", *arguments, check=False).stdout
    return json.loads(stdout[stdout.index("{") :])


def test_authenticates_as_user_and_groups(cluster):
    master, last = cluster.lab.master, record_of(cluster, "k8s_rollout.last")["jid"]
    record = record_of(cluster, "k8s_rollout.kubeconfig", "alice", "groups=developers,on-call", "days=2")
    assert record["retcode"] == 0, record
    alice = ["--kubeconfig", str(master.root / PATH.lstrip("/"))]
    try:
        assert (record["kubeconfig"]["path"], master.exec(["stat", "-c", "%a", PATH]).stdout.strip()) == (PATH, "600")
        for server in ([], *(["--server", f"https://{node.address}:6443"] for node in cluster.nodes)):
            user = json.loads(cluster.kubectl(*alice, *server, "auth", "whoami", "-o", "json").stdout)["status"]["userInfo"]
            assert (user["username"], sorted(user["groups"])) == ("alice", ["developers", "on-call", "system:authenticated"])
        read = [*alice, "get", "namespaces"]
        assert "Forbidden" in cluster.kubectl(*read, check=False).stderr
        cluster.kubectl("create", "clusterrolebinding", "on-call", "--clusterrole=view", "--group=on-call")
        cluster.wait_for("the rights of the group", lambda: not cluster.kubectl(*read, check=False).returncode)
    finally:
        cluster.kubectl("delete", "clusterrolebinding", "on-call", "--ignore-not-found")
        master.exec(["rm", "-f", PATH])
    assert record_of(cluster, "k8s_rollout.last")["jid"] == last


def test_system_masters_is_refused(cluster):
    done = cluster.lab.salt_run("k8s_rollout.kubeconfig", "alice", "groups=developers,system:masters", check=False)
    assert (done.returncode, "system:masters" in done.stdout) == (1, True)
    assert not (cluster.lab.master.root / PATH.lstrip("/")).exists()
