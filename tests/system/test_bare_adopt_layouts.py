"""Clusters that are not three controllers with a member of etcd each."""

import re

import ansible_role
import foreign
import kubeadm
from foreign import COMPONENTS
from kclab.master import RELEASE


def test_single_controller_of_kubeadm(bare, tmp_path):
    with foreign.machines(bare.lab, workers=1, kubelets=True):
        cluster = kubeadm.build(bare, tmp_path, count=1)
        cluster.populate()
        _, pillar = cluster.generate()
        assert pillar["etcd"]["managed"] and "endpoint" not in pillar
        (node,) = cluster.nodes
        node.write("/etc/fail-etcd", "")
        assert "Rolled back to its static pod, which serves" in cluster.run("adopt", "confirm=True", status=1)
        assert cluster.adopted() == [COMPONENTS[1:]]
        cluster.run("abandon", "adoption", "confirm=True")
        assert cluster.adopted() == [[]]
        cluster.assert_works()
        node.exec(["rm", "/etc/fail-etcd"])
        cluster.run("adopt", "confirm=True")
        cluster.run("adopt", "finish=True", "confirm=True")
        assert (cluster.adopted(), cluster.etcd_identity()) == ([COMPONENTS], cluster.identity)
        cluster.declare({"release": RELEASE})
        cluster.run("deploy")
        path = re.search(r"Wrote (\S+)", cluster.run("backup"))[1]
        cluster.kubectl("delete", "secret", "kept")
        token = re.search(r"confirm=(\w+)", cluster.run("restore", path))[1]
        cluster.run("restore", path, f"confirm={token}")
        cluster.assert_works()


def test_etcd_with_other_members_stays_external(bare, tmp_path):
    def members():
        return [node.exec(["systemctl", "show", "--property=MainPID", "etcd"]).stdout for node in bare.nodes]

    with foreign.machines(bare.lab, workers=1):
        cluster, _ = ansible_role.build(bare, tmp_path)
        *cluster.nodes, last = bare.nodes
        last.exec(["systemctl", "disable", "--now", *COMPONENTS[1:]])
        cluster.populate()
        before = members()
        output, pillar = cluster.generate()
        assert "etcd stays external" in output and len(pillar["etcd"]["servers"]) == 3
        with cluster.load():
            cluster.run("adopt", "confirm=True")
            assert cluster.adopted() == [COMPONENTS[1:]] * 2
            cluster.run("abandon", "adoption", "confirm=True")
        assert cluster.adopted() == [[]] * 2
        cluster.run("adopt", "confirm=True")
        cluster.run("adopt", "finish=True", "confirm=True")
        cluster.assert_works()
        assert "Nothing to do" in cluster.run("deploy")
        assert members() == before
        last.exec(["systemctl", "restart", "etcd"])
        cluster.nodes[0].exec(["systemctl", "restart", "etcd"])  # it has kept its files
        cluster.run("status", "timeout_s=120")
