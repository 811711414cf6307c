"""
A cluster is installed as docs/install.md says, and then left alone. It outlives its first certificates, and comes back from what
the defaults have stored: after the loss of all controllers, and after the loss of the master as well.

Only time is changed: the first certificates last minutes, and the timers that the installation has set up fire early.
"""

import datetime
import json
import re
import shlex
import time
from types import SimpleNamespace

import pytest

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes import advice, installation, lifetimes, new_master
from tests.support.nodes.schedules import IDENTITY, SCHEDULED, last_success
from tests.support.nodes.stored import SETS, confirmed, runner

LIFE_S = 600  # enough for a rollout and a renewal of three controllers beside another lab
SECRET = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login", "namespace": "default"}}
OBJECTS = f"""\
  objects:
    login: {{pillar: "site_secrets:login"}}
site_secrets:
  login: {json.dumps(json.dumps({**SECRET, "stringData": {"word": "sesame"}}))}
"""
WORDS = "kubectl get secrets login precious -o 'go-template={{range .items}}{{.data.word | base64decode}} {{end}}'"
PRIVATE_KEY = re.compile(rb"PRIVATE KEY-----|AGE-SECRET-KEY-")


def hurry(cluster, machine, unit):
    """Let a timer that is already enabled and active fire now, as if its hour had come."""
    assert machine.exec(["systemctl", "is-enabled", f"{unit}.timer"]).stdout == "enabled\n"
    assert machine.exec(["systemctl", "is-active", f"{unit}.timer"]).stdout == "active\n"
    machine.write(f"/etc/systemd/system/{unit}.timer.d/hurry.conf", "[Timer]\nOnActiveSec=1\n")
    machine.exec(["sh", "-ec", f"systemctl daemon-reload; systemctl restart {unit}.timer"])

    def has_ended():
        shown = machine.exec(["systemctl", "show", f"{unit}.service", "-p", "ActiveState,ExecMainExitTimestampMonotonic"]).stdout
        return "ActiveState=activating" not in shown and "Monotonic=0" not in shown

    deadline = time.monotonic() + COMMAND_TIMEOUT_S
    while not has_ended():
        assert time.monotonic() < deadline, f"{unit} has not ended"
        time.sleep(2)
    result = machine.exec(["systemctl", "show", f"{unit}.service", "-p", "Result", "--value"]).stdout
    assert result == "success\n", machine.exec(["journalctl", "-u", unit, "-n", "60"]).stdout
    machine.exec(["sh", "-ec", f"rm -r /etc/systemd/system/{unit}.timer.d; systemctl daemon-reload"])


def await_health(cluster):
    cluster.wait_for("no problem", lambda: not advice.status(cluster)["problems"])


def install(site):
    """Follow the manual, with a Secret in `objects`. Returns the line by which a shell uses the admin kubeconfig."""
    installation.configure(site)
    installation.declare(site, OBJECTS)
    installation.roll_out(site)
    kubectl = installation.install_kubectl(site)
    site.run(kubectl + "kubectl create secret generic precious --from-literal=word=treasure")
    return kubectl


def outlive_certificates(site, kubectl):
    cluster, master = site.cluster, site.master
    end = lifetimes.shorten(cluster, lifetimes.leaves(master.root / new_master.PKI[1:]), LIFE_S)
    hurry(cluster, master, "kubernetes-renewal")
    for unit in ("kubernetes-master-backup", "kubernetes-drill"):
        hurry(cluster, master, unit)
    hurry(cluster, cluster.nodes[0], "kubernetes-backup")
    assert all(last_success(master, task) for task in ("renewal", "master-backup", "drill"))
    time.sleep(max((end - datetime.datetime.now(datetime.timezone.utc)).total_seconds() + 1, 0))
    for node in cluster.nodes:  # connections that are open outlive a certificate
        node.exec(["systemctl", "restart", "etcd", "kube-apiserver"])
    await_health(cluster)
    assert site.run(kubectl + WORDS) == "sesame treasure "


def assert_no_key_in_the_clear(site):
    site.run("salt --list controller-1,controller-2,controller-3 pillar.items >/dev/null")
    places = [SETS[1:], SCHEDULED]
    files = [path for machine in site.cluster.lab.machines for place in places for path in (machine.root / place).rglob("*")]
    assert len([path for path in files if path.name.endswith(".tar.age")]) == 2
    assert [path for path in files if path.is_file() and PRIVATE_KEY.search(path.read_bytes())] == []
    for machine in site.cluster.lab.machines:
        pattern = r"PRIVATE KEY-----(\\n|\s)+[A-Za-z0-9+/]{40}"  # the formula's own code has the first words
        assert machine.exec(["grep", "-rlzP", pattern, "/var/cache/salt"], check=False).stdout == ""


def restore_after_loss_of_controllers(site, kubectl):
    cluster = site.cluster
    cluster.lab.reset([node.name for node in cluster.nodes])
    (backup,) = (site.master.root / SETS[1:]).glob("*.tar.age")
    runner(cluster, *confirmed(cluster, backup.name.partition(".")[0]))
    assert site.run(kubectl + WORDS) == "sesame treasure "
    await_health(cluster)


@pytest.fixture(scope="module")
def copied(bare_shared, code_blocks):
    """What the operator has at the end: the copy of the identity from the installation, and a controller's backup."""
    with installation.site(bare_shared, code_blocks) as site:
        kubectl = install(site)
        identity = (site.master.root / IDENTITY[1:]).read_text()
        outlive_certificates(site, kubectl)
        assert_no_key_in_the_clear(site)
        (backup,) = (site.cluster.nodes[0].root / SCHEDULED).glob("*.tar.age")
        copies = SimpleNamespace(identity=identity, content=backup.read_bytes())
        restore_after_loss_of_controllers(site, kubectl)
    return copies


def test_cluster_that_is_left_alone_survives_its_certificates_and_controllers(copied):
    assert copied.content.startswith(b"age-encryption.org/")


def test_cluster_comes_back_without_its_master(bare_shared, copied, code_blocks):
    cluster = bare_shared
    cluster.lab.reset()
    with new_master.another_master(cluster, copied, code_blocks, identity=copied.identity) as docs:
        docs.run("new: master")
        new_master.trust_it(cluster, docs.blocks)
        question = docs.run("new: restore")
        runner(cluster, *shlex.split(re.search(r"salt-run (.* confirm=\w+)", question)[1]))
        kubeconfig = (cluster.lab.master.root / new_master.KUBECONFIG[1:]).read_text()
        words = [WORDS.partition(" ")[0], "--kubeconfig=/dev/stdin", *shlex.split(WORDS)[1:]]
        assert cluster.nodes[0].exec(words, input=kubeconfig).stdout == "sesame treasure "
        runner(cluster, "k8s_rollout.deploy")  # which needs the pillar's Secret
        await_health(cluster)
    new_master.wait_for_minions(cluster.lab)
