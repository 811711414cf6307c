"""A control plane on an external etcd that has authentication enabled."""

import pytest

PORT, HOME = 12379, "/opt/somebody-elses"


@pytest.fixture(scope="session")
def lab(smaller_lab):
    return smaller_lab


def test_change_is_rehearsed_on_the_data(bare_shared, external_etcd, new_authority):
    cluster, (node,) = bare_shared, bare_shared.nodes
    ca = new_authority("external")
    root, client = ca.issue("root", ["serverAuth", "clientAuth"], [node.address]), ca.issue("kubernetes")
    files = {"ca": ca.crt, "server": root.crt, "server_key": root.key, "peer": root.crt, "peer_key": root.key}
    (server,) = external_etcd(cluster, PORT, {node.name: files})

    def etcdctl(command):
        access = [f"--endpoints={server}", f"--cacert={HOME}/ca", f"--cert={HOME}/server", f"--key={HOME}/server_key"]
        return node.exec([f"{HOME}/etcdctl", "--command-timeout=60s", *access, *command.split()]).stdout

    for user in ("root", "kubernetes"):
        for command in (f"user add {user} --no-password", f"role add {user}", f"user grant-role {user} {user}"):
            etcdctl(command)
    for prefix in ("/registry/", "/kubernetes_controller/", "compact_rev_key"):
        etcdctl(f"role grant-permission kubernetes --prefix readwrite {prefix}")
    etcdctl("auth enable")
    cluster.brought({"etcd-ca.crt": ca.crt, "apiserver-etcd-client.crt": client.crt, "apiserver-etcd-client.key": client.key})
    declared = {"etcd": {"managed": False, "servers": [server]}}
    cluster.pillar(declared)
    assert cluster.orchestrate(sls=["k8s_rollout.deploy"]).returncode == 0

    cluster.pillar({**declared, "scheduler": {"settings": {"v": 3}}})
    refused = cluster.apply()[node.name]
    assert "etcdctl user grant-role kubernetes root" in " ".join(refused.failures)

    etcdctl("user grant-role kubernetes root")
    changed = cluster.apply()[node.name]
    assert changed.ok, changed.failures
    assert "passed on a copy of the data" in changed.comments
    assert "--v=3" in node.exec(["cat", "/var/lib/kube-scheduler/live/start"]).stdout
    assert "Authentication Status: true" in etcdctl("auth status")
