"""Clusters that are not three controllers with a member of etcd each."""

import json

from kclab.master import ADDRESS, RELEASE

from tests.support.nodes import ansible_role, foreign, kubeadm
from tests.support.nodes.foreign import COMPONENTS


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
        cluster.restore()


def test_ipv6_with_cipher_suites_for_rsa(bare, tmp_path):
    node, suite = bare.nodes[0], "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
    changes = {
        "networking": {"podSubnet": "fd10:200::1/48", "serviceSubnet": "fd10:32::/112"},
        "apiServer": {"certSANs": [ADDRESS, node.address], "extraArgs": [{"name": "tls-cipher-suites", "value": suite}]},
    }
    with foreign.machines(bare.lab, workers=1, kubelets=True):
        cluster = kubeadm.build(bare, tmp_path, count=1, address=node.ipv6, **changes)
        cluster.populate()
        _, pillar = cluster.generate()
        assert (pillar["controllers"], pillar["cluster"]["pod_cidr"]) == ({node.name: node.ipv6}, "fd10:200::/48")
        cluster.run("adopt", "confirm=True")
        assert cluster.adopted() == [COMPONENTS]
        node.exec(["curl", "-sSf", "--tls-max", "1.2", "--cacert", f"{kubeadm.PKI}/ca.crt", f"https://[{node.ipv6}]:6443/readyz"])
        assert json.loads(cluster.run("status", "timeout_s=120", "--out=json"))["status"]["etcd"]["size"] > 0
        cluster.restore()
        cluster.run("abandon", "adoption", "confirm=True")
        assert cluster.adopted() == [[]]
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
