"""Nobody renewed: every certificate of a cluster that serves comes to its end, and one command of the docs brings it back."""

import datetime
import time

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes import lifetimes
from tests.support.nodes.lifetimes import PKI, is_ca, leaves
from tests.support.nodes.stored import runner
from tests.support.nodes.variants import variant

LIFE_S = {1: 90, 3: 150}  # by the number of controllers: enough for their first rollout beside another lane


def rolled_out_to_its_end(cluster, certificates):
    """Let these certificates of the master end soon, roll them out, and wait for their end."""
    end = lifetimes.shorten(cluster, certificates, LIFE_S[len(cluster.nodes)])
    while datetime.datetime.now(datetime.timezone.utc) <= end:
        time.sleep(1)


def test_a_cluster_whose_cas_have_all_ended_is_brought_back_as_the_docs_say(bare):
    cluster = variant(bare, controllers=1)
    cluster.make_pki()
    rolled_out_to_its_end(cluster, filter(is_ca, (cluster.lab.master.root / PKI).rglob("*.crt")))
    for node in cluster.nodes:  # connections that are open outlive a certificate
        node.exec(["systemctl", "restart", "--no-block", "etcd", "kube-apiserver"])
    assert cluster.health(tries=1)[0] != 0
    done = cluster.lab.salt_run(
        "k8s_rollout.rotate_ca", "all", "overlap=False", "confirm=True", check=False, timeout=COMMAND_TIMEOUT_S
    )
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-1000:]
    status, table = cluster.health()
    assert status == 0, table
    done = cluster.lab.salt_run("k8s_rollout.deploy", check=False, timeout=COMMAND_TIMEOUT_S)
    assert (done.returncode, "Nothing to do" in done.stdout) == (0, True), done.stdout[-3000:]


def test_a_cluster_whose_certificates_have_all_ended_is_brought_back_as_the_docs_say(bare, code_blocks):
    (recipe,) = [text for words, text in code_blocks("docs/runbook-keys.md") if words.partition(" ")[2] == "expired: master"]
    bare.make_pki()
    rolled_out_to_its_end(bare, leaves(bare.lab.master.root / PKI))

    status, table = bare.health(tries=1)
    assert status != 0
    assert "peer.crt: expired on " in str(table)
    assert all(node.exec(["systemctl", "is-active", "etcd"], check=False).stdout == "active\n" for node in bare.nodes)
    done = bare.lab.master.exec(["bash", "-euo", "pipefail", "-c", recipe], check=False, timeout=COMMAND_TIMEOUT_S)
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-1000:]
    status, table = bare.health()
    assert status == 0, table
    assert "kube-system" in bare.kubectl("get", "namespaces", "-o", "name").stdout
    before = bare.processes()
    # `state.apply` made this cluster, so its first deploy gives the controllers the keys for their backups.
    assert "it changed backups on controller-1, controller-2, controller-3." in runner(bare, "k8s_rollout.deploy")
    assert not bare.renewed(before)
    done = bare.lab.salt_run("k8s_rollout.deploy", check=False, timeout=COMMAND_TIMEOUT_S)
    assert (done.returncode, "up to date and healthy" in done.stdout) == (0, True), done.stdout[-3000:]
    assert "Nothing to do" in done.stdout
