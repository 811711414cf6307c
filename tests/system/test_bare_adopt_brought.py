"""Without the keys of its CAs, a cluster keeps its certificates. Its etcd is laid out as by kubespray."""

import re

from kclab.master import PKI

from tests.support.nodes import ansible_role, foreign
from tests.support.nodes.foreign import COMPONENTS


def test_certificates_are_brought_and_the_first_backup_restores(bare, tmp_path):
    lab = bare.lab
    with foreign.machines(lab, workers=1):
        cluster, files = ansible_role.build(bare, tmp_path, ca_keys=False, kubespray=True)
        cluster.populate()
        output, pillar = cluster.generate()
        assert pillar["pki"]["authorities"] == {"kubernetes": {"managed": False}, "etcd": {"managed": False}}
        assert "cannot renew" in output and "-enable-v2" in output and "name=controller-2 (until now etcd2)" in output
        backup = re.search(r"from before this change is (\S+?)\.? ", cluster.run("adopt", "confirm=True"))[1]
        assert (cluster.adopted(), cluster.etcd_identity()) == ([COMPONENTS] * 3, cluster.identity)
        assert (lab.master.root / PKI.lstrip("/") / "brought/apiserver.crt").read_text() == files["cert-k8s-apiserver.pem"]
        cluster.restore(backup)
        cluster.run("abandon", "adoption", "confirm=True")
        assert cluster.adopted() == [[]] * 3
        cluster.assert_works()
