"""A cluster of the Ansible role is adopted, given back, adopted again, upgraded and restored. The tests go on from each other."""

import pytest
from kclab.master import ETCD_RELEASE, RELEASE, wait_for_minions

from tests.support.nodes import ansible_role, foreign
from tests.support.nodes.foreign import COMPONENTS

ALL, NONE = [COMPONENTS] * 3, [[]] * 3


@pytest.fixture(scope="module")
def built(bare_shared, tmp_path_factory):
    with foreign.machines(bare_shared.lab, workers=1):
        cluster, files = ansible_role.build(bare_shared, tmp_path_factory.mktemp("ansible"))
        cluster.populate()
        yield cluster, files


@pytest.fixture(scope="module")
def cluster(built):
    return built[0]


def state(cluster):
    """Return what the role has left on each controller, with owners."""
    script = """
        cat /etc/systemd/system/kube-*.service /etc/systemd/system/etcd.service; systemctl is-enabled etcd kube-apiserver
        stat -c '%n %F %U' /usr/local/bin/etcd* /usr/local/bin/kube* /var/lib/etcd/member /var/log/kubernetes/kube-apiserver
        stat -c '%n %U:%G %a' /opt/etcd /var/log/kubernetes
    """
    return [node.exec(["sh", "-ec", script]).stdout for node in cluster.nodes]


@pytest.fixture(scope="module")
def originals(cluster):
    return state(cluster)


def test_pillar_has_the_roles_flags(cluster, originals):
    output, pillar = cluster.generate()
    settings = pillar["apiserver"]["settings"]
    assert (settings["service-account-issuer"], settings["runtime-config"]) == ("https://controller-1:6443", "api/all=true")
    assert pillar["encryption"][0]["providers"][0] == {"aescbc": {"keys": ["key1"]}}
    assert "(unit kube-apiserver)" in output and "+requestheader-allowed-names" in output


def test_rehearsal_changes_no_component(cluster, originals):
    output = cluster.run("adopt", "confirm=True", "until=rehearsal")
    assert output.count("passed on a copy of the data") == 3 and "has paused after the rehearsal" in output
    prepared = [text.replace("etcd:etcd 755", "root:etcd 755").replace("k8s:k8s 770", "k8s:k8s 771") for text in originals]
    assert (cluster.adopted(), state(cluster)) == (NONE, prepared)


def test_failed_gate_of_etcd_leaves_all_serving(cluster):
    second = cluster.nodes[1]
    second.write("/etc/fail-etcd", "")
    with cluster.load():
        assert "Rolled back to its unit etcd, which serves" in cluster.run("adopt", "confirm=True", status=1)
    assert cluster.adopted() == [COMPONENTS, COMPONENTS[1:], []]
    cluster.assert_works()
    second.exec(["rm", "/etc/fail-etcd"])
    cluster.lab.salt(second.name, "k8s_component.retry", "etcd")


def test_adoption_resumes_without_a_failed_request(cluster):
    with cluster.load():
        cluster.run("adopt", "confirm=True")
    assert (cluster.adopted(), cluster.etcd_identity()) == (ALL, cluster.identity)
    cluster.assert_works()


def test_cluster_goes_back_to_its_units(cluster, originals):
    with cluster.load():
        cluster.run("abandon", "adoption", "confirm=True")
    assert (cluster.adopted(), state(cluster)) == (NONE, originals)
    cluster.assert_works()


def test_killed_minion_loses_nothing(cluster):
    first = cluster.nodes[0]
    script = "until [ ! -e /etc/systemd/system/kube-apiserver.service ]; do sleep 0.1; done; systemctl kill -s KILL salt-minion"
    first.exec(["systemd-run", "--quiet", "timeout", "600", "sh", "-c", script])
    cluster.run("adopt", "confirm=True", status=1)
    first.exec(["systemctl", "restart", "salt-minion"])
    wait_for_minions(cluster.lab.master, [first], 120)
    cluster.run("adopt", "confirm=True")
    assert cluster.adopted() == ALL
    cluster.assert_works()


def test_finish_upgrade_and_restore(built):
    cluster, files = built
    cluster.run("adopt", "finish=True", "confirm=True")
    for name in ("ca-k8s-apiserver-key.pem", "ca-etcd-key.pem"):
        assert [path for node in cluster.nodes for path in cluster.copies(node, files[name], "/etc", "/var/lib", "/run")] == []
    cluster.declare({"release": RELEASE, "etcd": {"release": ETCD_RELEASE}})
    cluster.run("deploy")
    assert f"v{RELEASE}" in cluster.kubectl("get", "--raw", "/version")
    cluster.restore()
