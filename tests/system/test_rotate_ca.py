"""Rotations that do not begin, and a lost key of a CA. test_workers.py rotates all CAs while clients are served."""

import json

from tests.support.nodes.credentials import TOP, stands

ROTATE_CA = ["state.orchestrate", "kubernetes_controller.orchestrate.rotate_ca"]
ROTATE_SERVICE_ACCOUNT = ["state.orchestrate", "kubernetes_controller.orchestrate.rotate_service_account"]
PKI = ["state.orchestrate", "kubernetes_controller.orchestrate.pki"]


def asked(**pillar):
    return f"pillar={json.dumps(pillar)}"


def test_impossible_rotation_is_refused_and_changes_nothing(cluster):
    before = cluster.processes()
    for words, says in (
        (
            [],
            'Say which CA to rotate: pillar=\'{"authority": "kubernetes"}\'. Valid names: kubernetes, signer, etcd, front-proxy',
        ),
        ([asked(authority="kubernets")], "There is no CA 'kubernets' to rotate."),
    ):
        refused = cluster.steps(*words, sls=ROTATE_CA)
        assert refused.failures[0].startswith(says), refused.failures
    for sls, words, what in (
        (ROTATE_CA, [asked(authority="all")], "front-proxy CA: step 3 of 3, drop: "),
        (ROTATE_SERVICE_ACCOUNT, [], "service-account key: step 2 of 3, sign: "),
    ):
        told = cluster.steps(*words, "test=True", sls=sls)
        assert told.ok and told.pending
        assert what in told.comments
    assert not cluster.renewed(before)
    assert stands(cluster) == {}


def test_a_lost_ca_key_is_named_and_restored(cluster):
    top = cluster.lab.master.root / TOP.lstrip("/")
    lost, backup = top / "authorities/kubernetes-ca.key", cluster.lab.master.root / "root/backup.key"
    backup.write_bytes(lost.read_bytes())
    backup.chmod(0o600)
    lost.unlink()
    before = cluster.processes()
    try:
        refused = cluster.steps()
        command = f"k8s_archive.restore {TOP} authorities/kubernetes-ca.key"
        assert f"{TOP}/authorities/kubernetes-ca.key is lost" in refused.failures[0]
        assert f"`salt-run salt.cmd {command} FILE`" in refused.failures[0]
        question = cluster.orchestrate("kubernetes", "overlap=False", sls=["k8s_rollout.rotate_ca"])
        assert (question.returncode, "To do it, run this again with confirm=True." in question.stdout) == (1, True)
        wrong = cluster.lab.salt_run("salt.cmd", *command.split(), f"{TOP}/authorities/etcd-ca.key", check=False)
        assert "does not belong to" in wrong.stdout + wrong.stderr
        assert not lost.exists()
        said = cluster.lab.salt_run("salt.cmd", *command.split(), "/root/backup.key").stdout
        assert f"{TOP}/authorities/kubernetes-ca.key was restored from /root/backup.key." in said
    finally:
        lost.write_bytes(backup.read_bytes())
        backup.unlink()
    quiet = cluster.steps(sls=PKI)
    assert (quiet.ok, quiet.changes) == (True, {})
    assert not cluster.renewed(before)
