"""The survey runs no state. It must find all that the states would change, or a deploy would leave it."""

import json

import pytest
from kclab import packages

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes.variants import UNREHEARSED

NODE, CONF, UNITS = "controller-2", "/var/lib/kubernetes", "/etc/systemd/system"
EXEMPTION = "/etc/needrestart/conf.d/kubernetes_controller.conf"

RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
OBJECT = {
    "apiVersion": "v1",
    "kind": "ConfigMap",
    "metadata": {"name": "drift", "namespace": "default"},
    "data": {"key": "declared"},
}
DECLARED = {
    "endpoint": {"managed": True, "address": "10.8.0.100"},
    "backups": {"schedule": "yearly", "recipients": [RECIPIENT], "destination": "/var/backups/offsite"},
    "objects": {"drift": OBJECT},
    **UNREHEARSED,
}
DRIFTS = {
    "a binary is missing": "rm /opt/kubernetes/*/bin/kubectl",
    "a release is closed": "chmod 700 /opt/kubernetes/*/bin",
    "a link is missing": "rm /usr/local/bin/kubectl",
    "the logs are closed": "chmod 750 /var/log/kubernetes",
    "another account has the releases": "chown games /opt/etcd",
    "needrestart was installed": "mkdir /etc/needrestart",
    "its exemption was edited": f"echo >> {EXEMPTION}",
    "a package is missing": "dpkg --purge age",
    "HAProxy's configuration was edited": f"echo >> {CONF}/endpoint/live/haproxy.conf",
    "keepalived is disabled": "systemctl disable kubernetes-keepalived",
    "the backups' settings were edited": f"echo >> {CONF}/backup.json",
    "the backups' settings are readable": f"chmod 644 {CONF}/backup.json",
    "the backups' program is missing": f"rm {CONF}/backup.pyz",
    "rclone's configuration is missing": f"rm {CONF}/backup-rclone.conf",
    "systemd has not read a unit": f"touch {UNITS}/kubernetes-backup.service",
    "the timer is stopped": "systemctl stop kubernetes-backup.timer",
    "the timer is disabled": "systemctl disable kubernetes-backup.timer",
}


@pytest.fixture(scope="module")
def site(disposable_shared):
    packages.offer(disposable_shared.lab, ["age", "haproxy", "keepalived", "rclone"])
    disposable_shared.pillar(DECLARED)
    assert disposable_shared.orchestrate().returncode == 0
    return disposable_shared


def is_converged(cluster):
    status = cluster.salt("k8s_controller.run", "survey", "{kwargs: {compare: {}}}", target=NODE)[NODE]["value"]
    assert status["due"] == []
    return status["converged"]


def deploy(cluster):
    """Return the titles of the steps that updated a controller."""
    process = cluster.lab.salt_run("k8s_rollout.deploy", "--out=json", timeout=COMMAND_TIMEOUT_S)
    return [step["name"] for step in json.loads(process.stdout)["steps"] if " on controller-" in step["name"]]


def test_nothing_to_do(site):
    assert deploy(site) == []
    states = site.apply("test=True", target=NODE)[NODE]
    assert (states.ok, states.changes) == (True, {})


@pytest.mark.parametrize("drift", DRIFTS)
def test_drift_on_the_node_is_found(site, drift):
    site.nodes[1].exec(["sh", "-ec", DRIFTS[drift]])
    assert not is_converged(site)
    states = site.apply(target=NODE)[NODE]
    assert states.ok and states.changes, states.failures
    assert is_converged(site)


def test_timer_that_systemd_has_not_read_is_found(site):
    """Salt's service.running reloads systemd, but reports no change."""
    site.nodes[1].exec(["touch", f"{UNITS}/kubernetes-backup.timer"])
    assert not is_converged(site)
    states = site.apply(target=NODE)[NODE]
    assert states.ok, states.failures
    assert is_converged(site)


def test_linked_log_directory_is_no_drift(site):
    site.nodes[1].exec(["sh", "-ec", "mv /var/log/kubernetes /var/log/moved; chmod 711 /var/log/moved"])
    site.nodes[1].exec(["ln", "-s", "moved", "/var/log/kubernetes"])
    try:
        states = site.apply("test=True", sls="kubernetes_controller.prepare", target=NODE)[NODE]
        assert (states.ok, states.changes) == (True, {})
        assert is_converged(site)
    finally:
        site.nodes[1].exec(
            ["sh", "-ec", "rm /var/log/kubernetes; chmod 755 /var/log/moved; mv /var/log/moved /var/log/kubernetes"]
        )


def test_deploy_restores_an_object(site):
    site.kubectl("patch", "configmap", "drift", "--patch", json.dumps({"data": {"key": "edited"}}))
    assert deploy(site)
    assert json.loads(site.kubectl("get", "configmap", "drift", "--output=json").stdout)["data"] == OBJECT["data"]


@pytest.mark.parametrize(
    ("section", "unit"), [("backups", "kubernetes-backup.timer"), ("endpoint", "kubernetes-keepalived.service")]
)
def test_what_is_no_longer_declared_is_found(site, section, unit):
    others = {key: value for key, value in DECLARED.items() if key != section}
    site.pillar(others | ({"backups": {"schedule": False}} if section == "backups" else {}))
    try:
        survey = ["survey", "{kwargs: {pending: true}}", "view={source: pillar}"]
        status = site.salt("k8s_controller.run", *survey, target=NODE)[NODE]["value"]
        states = site.apply("test=True", sls=f"kubernetes_controller.{section}", target=NODE)[NODE]
    finally:
        site.pillar(DECLARED)
    assert {"backups": "scheduled backups", "endpoint": "the shared address"}[section] in status["pending"]
    assert f"{UNITS}/{unit} is gone" in states.changes
