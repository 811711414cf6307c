"""What the rollout from bare nodes leaves behind, and that a second one leaves it alone."""

import pytest

from tests.support.nodes.health import services

PORTS = {"etcd": {2379, 2380}, "kube-apiserver": {6443}, "kube-controller-manager": {10257}, "kube-scheduler": {10259}}
COMPONENTS = list(PORTS)


def test_lab_up_shows_what_it_did_and_can_be_repeated(cluster, rollout):
    for process, count, summary in ((rollout, 1, "12 components changed"), (cluster.lab_up(), 0, "Nothing to do")):
        assert process.returncode == 0, process.stdout + process.stderr
        lines = process.stdout.splitlines()
        for node in cluster.nodes:
            for component in COMPONENTS:
                rows = [line for line in lines if line.startswith(f"{node.name} ") and line.split()[1:2] == [component]]
                assert [row.split()[-2:] for row in rows] == [["-", "ready"]] * count, "a first start has no downtime"
        assert process.stdout.count("To use the cluster: export KUBECONFIG=/") == count
        assert summary in process.stdout
        assert process.stdout.count("ok  https://") == len(COMPONENTS) * len(cluster.nodes)
        assert "Server Version: v" in process.stdout
        commands = [line.partition(f"--name {cluster.lab.name} ")[2].split() for line in lines[lines.index("Try") + 1 :]]
        assert [words[0] for words in commands] == ["kubectl", "salt", "exec"]


def test_one_rollout_leads_from_bare_nodes_to_a_healthy_control_plane(cluster):
    assert cluster.health()[0] == 0
    table = cluster.salt("k8s_health.status")
    assert sorted(table) == [node.name for node in cluster.nodes]
    for said in table.values():
        assert services(said) == COMPONENTS
        assert {"last renewal", "last master-backup", "last drill", "last backup"} <= said.keys()
        assert all(line.startswith("ok ") for line in said.values()), said
    for text in cluster.salt("k8s_health.metrics").values():
        told = [line.removeprefix("kubernetes_controller_").rpartition(" ") for line in text.splitlines() if line[0] != "#"]
        assert {what.partition("{")[0] for what, _, value in told if value == "1"} == {"healthy", "release_info"}
        assert [what for what, _, value in told if value == "0" and what.startswith("healthy")] == []


def test_cluster_has_its_timers_and_no_problem(cluster):
    for task in ("renewal", "master-backup", "drill"):
        assert cluster.lab.master.exec(["systemctl", "is-active", f"kubernetes-{task}.timer"]).stdout.strip() == "active"
    assert "No problems" in cluster.lab.salt_run("k8s_rollout.status", "timeout_s=120").stdout


def test_the_operators_kubeconfig_is_his_alone(cluster):
    path = cluster.lab.master.root / "root/.kube/config"
    assert path.stat().st_mode & 0o777 == 0o600
    assert path.stat().st_uid == 0


def test_the_readiness_of_every_controller_is_complete(cluster):
    for node in cluster.nodes:
        said = cluster.kubectl("--server", f"https://{node.address}:6443", "get", "--raw", "/readyz?verbose").stdout
        assert "[+]etcd ok" in said
        assert "readyz check passed" in said
        assert "[-]" not in said


def test_a_second_run_changes_nothing_on_any_node(cluster):
    before = cluster.processes()
    for minion, answer in cluster.apply().items():
        assert answer.ok, (minion, answer.failures)
        assert not answer.changes, minion
    assert not cluster.renewed(before)


def test_a_second_orchestration_changes_nothing_either(cluster):
    before = cluster.processes()
    answer = cluster.steps()
    assert (answer.ok, answer.changes) == (True, {})
    assert answer.steps
    assert not cluster.renewed(before)


@pytest.mark.parametrize("component", COMPONENTS)
def test_a_component_listens_on_the_declared_address_only(cluster, component):
    for node in cluster.nodes:
        pid = node.exec(["systemctl", "show", "--value", "-p", "MainPID", component]).stdout.strip()
        sockets = node.exec(["ss", "-Hltunp"]).stdout.splitlines()
        bound = {words[4] for words in map(str.split, sockets) if f"pid={pid}," in words[-1]}
        assert bound == {f"{node.address}:{port}" for port in PORTS[component]}


@pytest.mark.parametrize("component", COMPONENTS)
def test_the_unit_in_use_is_that_of_the_live_generation(cluster, component):
    for node in cluster.nodes:
        unit = (node.root / f"etc/systemd/system/{component}.service").read_text()
        assert unit == (node.root / cluster.homes[component].lstrip("/") / "live/unit").read_text()
        assert node.exec(["systemctl", "is-enabled", component]).stdout.strip() == "enabled"


@pytest.mark.parametrize("component", COMPONENTS)
def test_keys_on_a_node_are_readable_by_root_and_their_component_only(cluster, component):
    for node in cluster.nodes:
        listing = node.exec(["find", f"{cluster.homes[component]}/live/", "-type", "f", "-printf", "%f %m %u %g\n"]).stdout
        assert listing
        for name, mode, user, group in map(str.split, listing.splitlines()):
            assert (user, group) == ("root", component), name
            assert int(mode, 8) & 0o027 == 0 or name == "unit", f"{name} has mode {mode}"
