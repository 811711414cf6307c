"""The order of the steps of each workflow, and what the nodes are told in each: the cases of workflows.yaml."""

import functools
import shutil
from pathlib import Path

import pytest
import yaml

from k8s_core.master.backup import steps as backup
from k8s_core.master.controllers.steps import Apply
from k8s_core.master.rotations import overlap
from k8s_core.model.runs.request import RebootArguments, WorkerArguments
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system.pki import kubeconfig
from tests.support.phases import steps_of
from tests.support.simulated import simulated_leftovers
from tests.support.simulated.simulation import Cluster, Interruption, Machine, address

TABLE = yaml.safe_load(Path(__file__).with_name("workflows.yaml").read_text())
CASES = {f"{workflow}: {name}": case for workflow in TABLE if workflow != "parts" for name, case in TABLE[workflow].items()}
NODES = ["c1", "c2", "c3"]
ALIASES = {
    "apiserver objects links endpoint backups": "apiserver",
    "apiserver": "apiserver alone",
    "controller_manager scheduler": "clients",
    "": "everything",
    "holders,overlap,client-ca,service-account-key,etcd,turn,neighbours": "confirmed",
    **{address(node): node for node in NODES},
}
FAKED = [backup.ListBackups, backup.ProveBackup, backup.RefreshBackupKeys, backup.WriteBackup]  # no file is written
DETAILS = {  # the fields that the table shows of a step
    "AdvanceRotation": ["stage"],
    "BackUpFirst": ["required"],
    "CheckPods": ["pause"],
    "IssueCertificates": ["force", "dropped"],
    "ProveBackup": ["source"],
    "Reboot": ["machines"],
    "RefreshBackupKeys": ["keys_only"],
    "RejectMinion": ["minion"],
    "RenewLeftovers": ["controller"],
    "ReplaceKeys": ["names"],
    "AwaitNodes": ["manuals"],
    "WithdrawWorker": ["name"],
}


def flat(items):
    return [leaf for item in items for leaf in flat(item)] if isinstance(items, list | tuple) else [items]


def encryption_keys(encryption):
    return flat([provider["secretbox"]["keys"] for provider in encryption[0]["providers"] if "secretbox" in provider])


def describe(step, config):
    if not isinstance(step, Apply):
        values = {name: getattr(step, name) for name in DETAILS.get(type(step).__name__, ())}
        return " ".join(
            flat([type(step).__name__, *(name if value is True else value for name, value in values.items() if value)])
        )
    overrides, usual = dict(step.options.overrides), {**config["rollout"], "mode": "automatic"}
    values = {name: value for name, value in overrides.pop("rollout", {}).items() if value != usual[name]}
    values["issuers"] = overrides.pop("apiserver", {}).get("settings", {}).get("service-account-issuer")
    if (keys := encryption_keys(overrides.pop("encryption", config["encryption"]))) != encryption_keys(config["encryption"]):
        values["keys"] = keys
    values |= {**vars(step.options), "overrides": overrides}
    texts = {name: "" if value is True else ",".join(flat(value)) for name, value in values.items() if value}
    options = " ".join(f"{name}={ALIASES.get(text, text)}" if text else name for name, text in texts.items())
    sls = " ".join(step.sls)
    return f"{ALIASES.get(sls, sls)} on {' '.join(step.machines)}" + (f" ({options})" if options else "")


def bring_etcd_files(directory, authority):
    pair = authority.issue("kube-apiserver")
    (directory / "brought").mkdir(parents=True)
    files = {"etcd-ca.crt": authority.crt, "apiserver-etcd-client.crt": pair.crt, "apiserver-etcd-client.key": pair.key}
    for name, text in files.items():
        (directory / "brought" / name).write_text(text)


def prepare(directory, workflow, case, authority):
    founded = case.get("founded", NODES)
    cluster = Cluster(directory, founded or NODES, {"backups": {"schedule": False}, **case.get("before", {})})
    if not cluster.config["etcd"]["managed"]:
        bring_etcd_files(directory, authority)
    assert not founded or cluster.run("deploy").errors == []
    for name in case.get("workers", ()):
        assert cluster.run("worker", worker=WorkerArguments(name, address(name))).errors == []
        cluster.machines |= {name: Machine(is_minion=name == "w1")}
        cluster.kubelets.copy_files(name)
    if "leftovers" in case:
        simulated_leftovers.adopted_by_an_earlier_release(cluster, case["leftovers"])
    cluster.responses |= case.get("responses", {})
    for arguments in case.get("earlier", ()):
        assert cluster.run(workflow, **arguments).errors == []
    for name in case.get("updated", ()):
        cluster.kubelets.copy_files(name)
    cluster.declare(case.get("nodes", NODES), **case.get("pillar", {}))
    cluster.leader, cluster.etcd_full = case.get("leader"), case.get("etcd_full", False)
    cluster.backup_error = case.get("backup_error", "")
    cluster.machines |= {node: Machine() for node in case.get("lost", ())}
    for node, components in case.get("stopped", {}).items():
        cluster.machines[node].running -= {*components}
    for node in case.get("silent", ()):
        cluster.machines[node].responds = False
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
def test_steps(name, tmp_path, monkeypatch, authorities):
    for step in FAKED:
        monkeypatch.setattr(step, "execute", lambda self, run: Result())
    workflow, case = name.partition(":")[0], CASES[name]
    cluster = prepare(tmp_path / "pki", workflow, case, authorities["etcd"])
    arguments = case.get("arguments", {})
    if arguments.get("token") is True:
        arguments = {**arguments, "token": cluster.run(workflow, source=arguments.get("source", {})).text.rpartition("=")[2]}
    trace = cluster.run(workflow, **{**arguments, "reboot": RebootArguments(**arguments.get("reboot", {}))})
    assert [describe(step, cluster.config) for step in trace.steps] == flat(case["steps"]), trace.errors
    assert trace.outcome is Outcome[case.get("outcome", "ok").upper()], trace.errors
    assert cluster.violations == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [
        "deploy: repair first",
        "deploy: external etcd",
        "deploy: lost controller",
        "deploy: dead controller leaves",
        "evict: controller",
        "evict: worker",
        "rotate_ca: without overlap",
    ],
)
def test_failed_backup_only_warns(name, tmp_path, authorities):
    workflow, case = name.partition(":")[0], CASES[name]
    cluster = prepare(tmp_path / "pki", workflow, {**case, "backup_error": "disk full"}, authorities["etcd"])
    trace = cluster.run(workflow, **case.get("arguments", {}))
    assert (trace.outcome, [describe(step, cluster.config) for step in trace.steps]) == (Outcome.OK, flat(case["steps"]))
    assert len([warning for result in trace.results for warning in result.warnings if "disk full" in warning]) == 1


def test_rotate_ca_reports_the_status_if_no_step_is_left(new_run, monkeypatch):
    todo = overlap.Rotation(["signer"], [], status={"signer": "First.", "etcd": "Second."})
    monkeypatch.setattr(overlap, "inspect", lambda run: todo)
    (report,) = steps_of([overlap.begin], new_run())
    assert report.result.message == "First. Second."


@pytest.fixture
def cluster(tmp_path):
    return prepare(tmp_path / "pki", "deploy", {}, None)


def test_machine_that_cannot_be_cleaned_is_not_forgotten(cluster):
    cluster.declare(["c1"])
    deploy = functools.partial(cluster.run, "deploy", remove=["c2", "c3"])
    titles = [describe(step, cluster.config) for step in deploy(test=True).steps]
    trace = deploy(Interruption("fail", titles.index("clean on c2 (vacated=10.8.0.2,10.8.0.3)")))
    assert [step.sls for step in trace.steps[-3:]] == [["clean"], ["clean"], ["members"]]
    assert [bool(machine.live) for machine in cluster.machines.values()] == [True, True, False]
    assert deploy().errors == []
    assert [bool(machine.live) for machine in cluster.machines.values()] == [True, False, False]


def test_failed_backup_blocks_an_upgrade_unless_ignored(cluster):
    def releases():
        return {machine.live["kube-apiserver"].release for machine in cluster.machines.values()}

    cluster.declare(release="1.37.3")
    cluster.backup_error = "disk full"
    ((message, _),) = cluster.run("deploy").errors
    assert ("disk full" in message, "ignore" in message, releases()) == (True, True, {"1.37.2"})
    cluster.declare(rollout={"ignore": ["backup"]})
    assert (cluster.run("deploy").errors, releases()) == ([], {"1.37.3"})


def test_resumed_upgrade_takes_no_second_backup(cluster):
    cluster.declare(release="1.37.3")
    titles = [describe(step, cluster.config) for step in cluster.run("deploy", test=True).steps]
    assert "BackUpFirst required" in titles
    cluster.run("deploy", Interruption("kill", titles.index("apiserver on c2")))
    cluster.backup_error = "disk full"
    assert cluster.run("deploy").errors == []


def test_unresolvable_endpoint_ends_before_any_change(cluster, monkeypatch):
    monkeypatch.setattr(kubeconfig, "dns_error", lambda server: "no such name")
    cluster.declare(endpoint={"host": "k8s.example.com"})
    trace = cluster.run("deploy")
    assert [describe(step, cluster.config) for step in trace.steps] == ["Survey", "CheckPlan", "Report"]
    assert "k8s.example.com" in trace.errors[0][0]


@pytest.mark.parametrize("workflow", ["deploy", "renew", "pki"])
def test_master_that_lost_its_files_makes_no_new_ca(cluster, workflow):
    shutil.rmtree(cluster.directory)
    ((message, _),) = cluster.run(workflow).errors
    assert "c1, c2, c3" in message
    assert list(cluster.directory.rglob("*.key")) == []
