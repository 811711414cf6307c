"""After an adoption: the former installer's certificates and kube-proxy, on real files and on the simulated cluster."""

import copy
import os
import re
import shutil
import subprocess
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from k8s_core.machine.operations import leftovers as node
from k8s_core.machine.report import controller_metrics
from k8s_core.master.adoption import leftovers as master
from k8s_core.master.backup import steps
from k8s_core.model.pki import pem
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.runs.result import Outcome
from k8s_core.system.pki import kubeconfig
from tests.support.simulated import simulated_leftovers
from tests.support.simulated.simulated_leftovers import ADMIN
from tests.support.simulated.simulation import Cluster, Machine, address


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path / "pki", ["c1", "c2", "c3"])
    assert cluster.run("deploy").errors == []
    simulated_leftovers.adopted_by_an_earlier_release(cluster, days=10)
    return cluster


def token(cluster):
    return re.search(r"Next: salt-run k8s_rollout.renew_leftovers confirm=(\w+)", cluster.run("renew_leftovers").text)[1]


def advice(cluster):
    return {problem["next"] for problem in cluster.run("status", test=True).results[-1].fields["problems"]}


def test_status_leads_to_the_renewal(cluster):
    assert re.search(r"Next expiry: +in 9 days \(/etc/kubernetes/", cluster.run("status", test=True).text)
    assert cluster.run("renew_leftovers", token=token(cluster), test=True).errors == []
    assert advice(cluster) == {"salt-run k8s_rollout.renew_leftovers"}
    assert "Renewed 6 files" in cluster.run("renew_leftovers", token=token(cluster)).text
    assert not advice(cluster) and "No certificate" in cluster.run("renew_leftovers").text
    simulated_leftovers.leave(cluster, "c1", days=10)
    assert cluster.run("renew", scheduled=True).errors == [] and not advice(cluster)


def test_identity_that_nobody_has_seen_is_not_signed(cluster):
    confirmation = token(cluster)
    cluster.run("renew_leftovers", token=confirmation)
    simulated_leftovers.leave(cluster, "c2", days=1, user="alice")
    before = copy.deepcopy(cluster.machines["c2"].leftovers)
    assert "CN=alice" in cluster.run("renew_leftovers", token=confirmation, force=True).text
    cluster.machines["c2"].is_adopted = True
    assert cluster.run("adopt", finish=True, confirm=True).errors == []
    assert "renew_leftovers" in cluster.run("renew").text
    assert "renew_leftovers" in cluster.run("rotate_ca", authority=["etcd"], overlap=False, confirm=True).text
    assert cluster.machines["c2"].leftovers == before


def test_deleted_file_loses_its_approval(cluster):
    cluster.run("renew_leftovers", token=token(cluster))
    del cluster.machines["c1"].leftovers[ADMIN]
    cluster.run("renew", scheduled=True)
    simulated_leftovers.leave(cluster, "c1", days=1)
    assert cluster.run("renew_leftovers").outcome is Outcome.UNCONFIRMED


def test_rotation_waits_for_the_confirmation_and_for_containers(cluster):
    assert cluster.run("rotate_ca", authority=["kubernetes"]).outcome is Outcome.PAUSED
    assert cluster.run("renew_leftovers", token=token(cluster)).errors == []
    cluster.machines["c1"].leftovers[ADMIN]["holders"] = {"4711": "kube-vip"}
    assert cluster.run("rotate_ca", authority=["kubernetes"]).outcome is Outcome.PAUSED
    assert advice(cluster) == {"salt c1 cmd.run 'kill 4711'"}
    cluster.machines["c1"].leftovers[ADMIN]["holders"] = {}
    assert cluster.run("rotate_ca", authority=["kubernetes"]).outcome is Outcome.OK and simulated_leftovers.work(cluster)


def test_eviction_renews_them_on_the_other_controllers(cluster):
    cluster.run("renew_leftovers", token=token(cluster))
    before = copy.deepcopy(cluster.machines["c3"].leftovers)
    cluster.declare(["c1", "c2"])
    assert cluster.run("evict", evict="c3", confirm=True).errors == []
    assert simulated_leftovers.work(cluster) and cluster.machines["c3"].leftovers == before


def test_new_worker_must_reach_the_server_of_kube_proxy(cluster):
    cluster.machines["w1"] = Machine()
    cluster.declare(workers={"w1": address("w1")}, worker={"files": {"kube-proxy.service": None}})
    cluster.responses["k8s_adoption.proxy_server"] = "https://127.0.0.1:6443"
    cluster.responses["k8s_node.connect"] = "Connection refused"
    assert "edit configmap kube-proxy" in cluster.run("deploy").errors[0][0] and not cluster.kubelets.works("w1")
    cluster.responses["k8s_adoption.proxy_server"] = f"https://{address('c1')}:6443"
    assert cluster.run("deploy").errors == []


@pytest.fixture
def machine(tmp_path, monkeypatch, resolve, new_authority):
    """A controller's files of a former CA, and a master that has rotated it."""
    former, current, other = map(new_authority, ("kubernetes", "kubernetes", "company"))
    admin, server = former.issue("admin"), former.issue("server", ("serverAuth", "clientAuth"), ("a.example", "10.0.0.1"))
    kubelet, login = former.issue("system:node:a"), other.issue("login")
    config = "# mine\n" + kubeconfig.render("https://a.example", "a", "admin", former.crt, admin.crt, admin.key)
    texts = {"admin.conf": config, "config": config, "ca.crt": other.crt + former.crt, "both.pem": admin.crt + admin.key}
    texts |= {"member.pem": server.crt, "member-key.pem": server.key, "broken.conf": "contexts: [1]", "keyless.crt": admin.crt}
    texts |= {"node.crt": kubelet.crt, "node.key": kubelet.key, "login.crt": login.crt, "login.key": login.key}
    on_master = {"crt": current.crt, "key": current.key, "former.crt": former.crt}
    (tmp_path / "authorities").mkdir()
    for name, text in (texts | {f"authorities/kubernetes-ca.{part}": text for part, text in on_master.items()}).items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o640)
    (tmp_path / "link.conf").symlink_to("admin.conf")
    monkeypatch.setattr(node, "DIRECTORIES", [str(tmp_path)])
    monkeypatch.setattr(node, "COPY", str(tmp_path / "config"))
    monkeypatch.setattr(node.adoption, "HOME", str(tmp_path / "home"))
    pki, traffic = {**resolve(node=None)["pki"], "directory": str(tmp_path)}, []

    def call(minion, asked):
        traffic.append((asked.args, getattr(node, asked.function)(*asked.args), node.find()))
        return traffic[-1][1]

    def verdicts():
        return master.judge(pki, {"c1": node.find()})

    def renew():
        run = SimpleNamespace(config={"pki": pki}, test=False, call=call)
        master.RenewLeftovers("Renew", "c1", master.due(pki, verdicts())).execute(run)

    return SimpleNamespace(pki=pki, texts=texts, verdicts=verdicts, renew=renew, traffic=traffic, bundle=other.crt + current.crt)


def test_files_keep_their_identity_layout_and_mode(machine, tmp_path):
    identities = [verdict.identity for verdict in machine.verdicts()]
    machine.renew()
    changed = {name for name, text in machine.texts.items() if (tmp_path / name).read_text() != text}
    assert changed == {"admin.conf", "config", "ca.crt", "both.pem", "member.pem", "member-key.pem"}
    assert [verdict.identity for verdict in machine.verdicts() if not verdict.reason(300, time.time())] == identities
    assert {(tmp_path / name).stat().st_mode & 0o777 for name in changed} == {0o640}
    assert (tmp_path / "ca.crt").read_text() == machine.bundle and (tmp_path / "link.conf").read_text().startswith("# mine")
    assert pem.is_pair(*kubeconfig.pair((tmp_path / "admin.conf").read_text())) and "PRIVATE" not in str(machine.traffic)


def test_pair_that_was_half_written_is_renewed_again(machine, tmp_path):
    machine.renew()
    (tmp_path / "member-key.pem").write_text(machine.texts["member-key.pem"])
    machine.renew()
    assert pem.is_pair((tmp_path / "member.pem").read_text(), (tmp_path / "member-key.pem").read_text())


def test_authority_that_an_external_etcd_still_uses_is_left_alone(machine, tmp_path):
    (tmp_path / "brought").mkdir()
    (tmp_path / "brought/etcd-ca.crt").write_text(machine.texts["ca.crt"])
    machine.pki["authorities"]["etcd"]["managed"] = False
    assert [Path(verdict.path).name for verdict in machine.verdicts()] == ["admin.conf", "config"]


def test_kubeconfigs_of_any_usual_name_are_found_except_the_formulas(machine, tmp_path, monkeypatch):
    before, names = [file["path"] for file in node.find()], ["vip.yaml", "job.yml", "backup.config"]
    for name in (*names, "declared.yaml"):
        (tmp_path / name).write_text(machine.texts["admin.conf"])
    (tmp_path / "map.yaml").write_text("# certificate-authority-data\nca: |\n  " + machine.texts["ca.crt"].replace("\n", "\n  "))
    monkeypatch.setattr(node, "KUBERNETES", str(tmp_path))
    monkeypatch.setattr(node.layout, "read", lambda link: {"declared.yaml": ""})
    assert {Path(file["path"]).name for file in node.find() if file["path"] not in before} == {*names}


@pytest.mark.parametrize("name", ["admin.conf", "member.pem"])
def test_metric_counts_the_days_of_the_copy_that_a_container_holds(machine, tmp_path, monkeypatch, name):
    def remaining():
        return {row.labels["file"]: row.value for row in controller_metrics._of_leftovers({"home": tmp_path})}[
            path
        ] // controller_metrics.DAY_S

    path, held = str(tmp_path / name), str(tmp_path / "held")
    (tmp_path / "live").mkdir()
    (tmp_path / "live/ca.crt").write_text(machine.bundle)
    machine.pki["days_valid"] = 3
    machine.renew()
    shutil.copy(path, held)
    machine.pki["days_valid"] = 300
    machine.renew()
    assert remaining() > 3
    monkeypatch.setattr(node, "_replaced_mounts", lambda: [(str(os.getpid()), path)])
    monkeypatch.setattr(node.namespaces, "table", lambda pid: [node.namespaces.Mount("", path, held)])
    assert remaining() <= 3


def test_second_etcd_holds_the_former_ca_until_it_restarts(machine, tmp_path, monkeypatch):
    monkeypatch.setattr(node.installer, "unit_of", lambda pid: "etcd-events")
    for expected in (["systemctl restart etcd-events.service"], []):
        with subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE, env={"ETCD_TRUSTED_CA_FILE": f"{tmp_path}/ca.crt"}) as etcd:
            monkeypatch.setattr(node.installer, "running", lambda name: [etcd.pid])
            time.sleep(0.05)
            machine.renew()
            assert [finding.subject for _, finding in master.holders(machine.verdicts())] == expected


def test_adoption_is_known_while_it_is_open_and_from_its_last_backup(cluster, tmp_path, monkeypatch):
    def back_up(step, run):
        shutil.copytree(archive, tmp_path / "saved")
        return master.Result("Saved.")

    shutil.rmtree(archive := cluster.directory / "adopted")
    for name in cluster.nodes:
        cluster.machines[name].is_adopted = True
    assert all("finish=True" in cluster.run("renew_leftovers", test=test).text for test in (True, False))
    monkeypatch.setattr(steps.BackUpFirst, "execute", back_up)
    assert cluster.run("adopt", finish=True, confirm=True).errors == []
    shutil.rmtree(archive)
    (tmp_path / "saved").rename(archive)
    assert advice(cluster) == {"salt-run k8s_rollout.renew_leftovers"} and token(cluster)
    for name in cluster.nodes:
        cluster.machines[name].is_adopted = True
    assert "renew_leftovers" not in cluster.run("renew").text
    monkeypatch.setattr(
        master.steps.operations, "_load", lambda run: [Operation(OperationKind.ADOPTION, "adoption", "", paused=True)]
    )
    assert "salt-run k8s_rollout.renew_leftovers" not in advice(cluster)
