"""
A real Prometheus watches a real control plane as docs/monitoring.md says.

It is silent while all is well, each panel of the dashboard has data, and each fault raises its alert. Plain ``state.apply``
makes the cluster. The tests go on from each other, and the last one leaves it broken.
"""

import json
import re
import shutil
import subprocess
import time

import pytest
import yaml

from tests.support import ROOT
from tests.support.nodes.health import services

MONITORING = ROOT / "monitoring"
COMPONENTS = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
SERVER = "127.0.0.1:9090"  # in the lab's own network
TARGETS = 15  # three controllers, each with its node exporter and four components
# How fast this machine is, is no fault of the cluster.
OF_THE_MACHINE = {"EtcdDiskIsSlow", "EtcdChangesItsLeader"}
EXPORTER = [
    "/usr/bin/prometheus-node-exporter", "--collector.textfile.directory=/var/lib/prometheus/node-exporter",
    # The lab's nodes have an overlay as their disk, which it leaves out otherwise.
    "--collector.filesystem.fs-types-exclude=^$", "--collector.filesystem.mount-points-exclude=^/.+",
]  # fmt: skip


@pytest.fixture(scope="module")
def declared(code_blocks):
    """The pillars of docs/monitoring.md, as one. The health is told every 5 s, not every minute."""
    pillar = {}
    for words, text in code_blocks("docs/monitoring.md"):
        for key, value in yaml.safe_load(text).items() if words == "yaml" else ():
            pillar.setdefault(key, {}).update(value)
    (job,) = pillar["schedule"].values()
    job["seconds"] = 5
    return pillar


def declare(cluster, pillar):
    cluster.lab.pillar(yaml.safe_dump(pillar))
    cluster.salt("saltutil.refresh_pillar")


@pytest.fixture(scope="module")
def applied(bare_shared, declared):
    """The answers of the minions to plain ``state.apply``."""
    bare_shared.pillar(declared["kubernetes_controller"])
    bare_shared.make_pki()
    return bare_shared.apply()


@pytest.fixture(scope="module")
def prometheus(bare_shared, declared, applied, tmp_path_factory):
    """Return a function that asks a Prometheus with the shipped files, which starts with this."""
    directory, admin = tmp_path_factory.mktemp("prometheus"), bare_shared.lab.master.root / "srv/kubernetes_controller/pki/admin"
    (directory / "kubernetes_controller").mkdir()
    for name in ("monitoring.crt", "monitoring.key", "kubernetes-ca.crt"):
        shutil.copy(admin / name, directory / "kubernetes_controller")
    rules = (MONITORING / "kubernetes_controller.rules.yaml").read_text()
    (directory / "kubernetes_controller.rules.yaml").write_text(re.sub(r"\bfor: \w+", "for: 5s", rules))
    shipped = (MONITORING / "prometheus.yaml").read_text().replace("/etc/prometheus", str(directory))
    shipped = re.sub(r"  - job_name: worker\n(    .*\n)+", "", shipped)  # this cluster has no workers
    (directory / "prometheus.yml").write_text("global: {scrape_interval: 5s, evaluation_interval: 5s}\n" + shipped)

    for node in bare_shared.nodes:
        shutil.copy(shutil.which("prometheus-node-exporter"), node.root / "usr/bin")
        node.exec(["mkdir", "-p", "/var/lib/prometheus/node-exporter"])
        node.exec(["systemd-run", "--quiet", "--unit=prometheus-node-exporter", *EXPORTER])
    declare(bare_shared, declared)

    inside = ["nsenter", f"--net=/run/netns/{bare_shared.lab.netns}"]
    words = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={SERVER}"]

    def ask(what, **query):
        given = [word for name, value in query.items() for word in ("--data-urlencode", f"{name}={value}")]
        curl = [*inside, "curl", "-sS", "-m", "10", "--get", *given, f"http://{SERVER}/api/v1/{what}"]
        said = subprocess.run(curl, capture_output=True, text=True, check=False)
        answer = json.loads(said.stdout or '{"status": "silent"}')
        assert answer["status"] in ("success", "silent"), (query, answer)
        return answer.get("data", {})

    with (
        open(directory / "log", "w") as log,
        subprocess.Popen([*inside, *words], cwd=directory, stdout=log, stderr=log) as server,
    ):
        try:
            yield ask
        finally:
            server.kill()


def soon_nothing(question, timeout_s):
    """Ask until ``question()`` finds nothing; fail with what it finds in the end, on a busy machine after four times as long."""
    deadline = time.monotonic() + 4 * timeout_s
    while (found := question()) and time.monotonic() < deadline:
        time.sleep(1)
    assert not found


def alerts(prometheus):
    """Return {(alert, where, which component or check)} of all alerts that fire or are about to."""
    found = [one["labels"] for one in prometheus("alerts").get("alerts", [])]
    told = {(one["alertname"], one.get("instance"), one.get("component") or one.get("check")) for one in found}
    return {alert for alert in told if alert[0] not in OF_THE_MACHINE}


def silent_targets(prometheus):
    """Return what Prometheus could not collect yet, with the reason."""
    targets = prometheus("targets", state="active").get("activeTargets", [])
    health = prometheus("query", query="kubernetes_controller_asked_timestamp_seconds").get("result", [])
    silent = [(one["scrapeUrl"], one["lastError"]) for one in targets if one["health"] != "up"]
    return silent or (
        [] if (len(targets), len(health)) == (TARGETS, 3) else [f"{len(targets)} targets, {len(health)} with health"]
    )


def test_plain_state_apply_on_all_nodes_at_once_leads_to_a_healthy_control_plane(bare_shared, applied):
    assert not {minion: answer.failures for minion, answer in applied.items() if not answer.ok}
    status, table = bare_shared.health()
    assert status == 0, table
    assert {minion: services(said) for minion, said in table.items()} == {node.name: COMPONENTS for node in bare_shared.nodes}


def test_all_targets_answer_and_a_healthy_cluster_raises_no_alert(prometheus):
    soon_nothing(lambda: silent_targets(prometheus), 60)
    soon_nothing(lambda: alerts(prometheus), 30)


def test_each_panel_of_the_dashboard_has_data(prometheus):
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    asked = {re.sub(r"\$__\w+", "1m", target["expr"]) for panel in panels for target in panel.get("targets", [])}
    assert len(asked) > 15
    soon_nothing(lambda: [expr for expr in asked if not prometheus("query", query=expr).get("result")], 30)


def test_each_fault_raises_its_alert(bare_shared, declared, prometheus):
    first, second, third = bare_shared.nodes
    third.kill()
    first.exec(["systemctl", "stop", "kube-scheduler"])
    changed = declared["kubernetes_controller"] | {"controller_manager": {"settings": {"v": 3}}}
    bare_shared.lab.pillar(yaml.safe_dump(declared | {"kubernetes_controller": changed}))
    expected = {
        ("ControllerHealthUnknown", f"{third.address}:9100", None),
        ("EtcdQuorumAtRisk", None, None),
        ("ControllerCheckFails", f"{first.address}:9100", "kube-scheduler"),
        ("ControllerRolloutStands", f"{second.address}:9100", "kube-controller-manager"),
    }
    soon_nothing(lambda: expected - alerts(prometheus), 90)
    second.exec(["systemctl", "stop", "etcd"])
    soon_nothing(lambda: {("EtcdHasNoLeader", f"{first.address}:2381", None)} - alerts(prometheus), 60)
