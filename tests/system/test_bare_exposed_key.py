"""A cluster from which an earlier release has evicted a controller gets a new encryption key, with the pillar as it is."""

import json
import shutil

from tests.support.nodes.stored import runner
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, variant

PKI = "srv/kubernetes_controller/pki"
SHARE = "hosts/gone/kubernetes_controller_pki"


def test_key_is_replaced_and_no_deploy_takes_it_back(bare_shared):
    cluster = variant(bare_shared, SHORT_REHEARSAL, NO_SHUTDOWN_DELAY, {"backups": {"command": "true hunter2"}}, controllers=1)
    (node,), master = cluster.nodes, cluster.lab.master
    said = " ".join(runner(cluster, "k8s_rollout.deploy").split())
    assert "get its pillar: controller-2, controller-3." in said
    cluster.salt("saltutil.refresh_pillar", "wait=True", target=node.name)
    for function in ("k8s_config.load", "k8s_config.declared"):
        assert cluster.salt(function, target=node.name)[node.name]["backups"]["command"] == "(masked)"
    cluster.kubectl("create", "secret", "generic", "precious", "--from-literal=word=sesame")

    # What an eviction of release 1.3.0 leaves on the master.
    archive = master.root / PKI / "kept/withdrawn" / SHARE
    archive.mkdir(parents=True)
    shutil.copy(master.root / PKI / "shared/encryption-key1", archive)
    shutil.copy(
        master.root / "etc/salt/pki/master/minions" / node.name, master.root / "etc/salt/pki/master/minions_rejected/gone"
    )
    try:
        status = cluster.lab.salt_run("k8s_rollout.status", check=False)
        assert (status.returncode, "The evicted gone had encryption-key1" in " ".join(status.stdout.split())) == (1, True)
        runner(cluster, "k8s_rollout.rotate_encryption")
    finally:
        master.exec(["rm", "/etc/salt/pki/master/minions_rejected/gone"])

    live = cluster.salt("k8s_encryption.live", target=node.name)[node.name]
    assert live["providers"] == {"secrets": [["secretbox", "encryption-key1-r2"], ["identity", ""]]}
    assert cluster.salt("k8s_encryption.left", target=node.name)[node.name] == {}
    assert json.loads(cluster.kubectl("get", "secret", "precious", "-o", "json").stdout)["data"] == {"word": "c2VzYW1l"}
    plan = cluster.lab.salt_run("k8s_rollout.plan", check=False)
    assert plan.returncode == 0, plan.stdout
