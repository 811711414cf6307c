"""What is left on the disk of a removed worker. test_bare_members.py has the removal of controllers."""

from tests.support import TIMEOUT_S
from tests.support.nodes import leaks
from tests.support.nodes.two_workers import deployed, run

PASSWORD = "only-containerd-has-this-password"
ANY_KEY = {"-----BEGIN EC PRIVATE KEY": {"a key of the kubelet's own"}}


def secrets_on(cluster, node):
    """Return the files with a key or the password. Programs and libraries contain the heading of a key, too."""
    found = leaks.left_on(node, leaks.needles(cluster, {"password": PASSWORD}))
    return found | {
        path: names for path, names in leaks.left_on(node, ANY_KEY).items() if path.startswith(("/etc", "/var/lib/kube"))
    }


def test_removed_workers_keep_no_key_or_password(bare):
    with deployed(bare) as cluster:
        first, second = cluster.lab.workers
        for node in (first, second):
            node.write("/etc/containerd/config.toml.edited", f'password = "{PASSWORD}"\n')
            node.flush()
            assert secrets_on(cluster, node).keys() >= {"/etc/kubernetes/kubelet.key", "/etc/containerd/config.toml.edited"}
        assert "is still a node" in str(cluster.salt("k8s_node.uninstall", target=second.name))

        second.kill()
        cluster.kubectl("wait", "--for=condition=Ready=Unknown", f"node/{second.name}", f"--timeout={TIMEOUT_S}s")
        cluster.pillar({"workers": {first.name: None, second.name: None}, "coredns": {"managed": False}})
        output = run(cluster, "deploy", f"remove={first.name},{second.name}", "ignore=plain-mirror,last-worker,drain")
        assert f"If it comes back, delete them: salt {second.name} k8s_node.uninstall" in output
        assert secrets_on(cluster, first) == {}

        cluster.lab.boot()
        assert "is uninstalled" in cluster.salt("k8s_node.uninstall", target=second.name)[second.name]
        assert secrets_on(cluster, second) == {}
