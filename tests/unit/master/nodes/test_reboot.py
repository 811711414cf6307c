"""A rolling reboot: how the master stops and resumes, and how a node drains. workflows.yaml has the order of the steps."""

import contextlib
import json
import re
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.operations import boot, reboot
from k8s_core.machine.report import health
from k8s_core.master.actions import reboot as steps
from k8s_core.master.engine import operations
from k8s_core.model.controllers.causes import Cause, failed
from k8s_core.model.runs.request import RebootArguments
from k8s_core.model.runs.result import Outcome
from k8s_core.system import salt_minion
from tests.support.simulated.simulation import Cluster, Interruption

NODES = ["c1", "c2", "c3"]
PATCH = RebootArguments(sls=("site.patches",), timeout_s=0)


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(steps, "POLL_S", 0)
    cluster = Cluster(tmp_path / "pki", NODES)
    assert cluster.run("deploy").errors == []
    return cluster


def run(cluster, interruption=None, options=PATCH, **arguments):
    return cluster.run("reboot", interruption, reboot=options, **{"confirm": True, **arguments})


def boots(cluster):
    return [machine.boots for machine in cluster.machines.values()]


def progress(cluster):
    path = cluster.state / operations.FILE
    return next((entry["data"] for entry in json.loads(path.read_text())["operations"]), None) if path.exists() else None


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["stop", "kill", "fail"])
def test_resumes_after_any_step(cluster, tmp_path, kind):
    for after in range(len(run(cluster.copy(tmp_path / "whole")).steps)):
        other = cluster.copy(tmp_path / str(after))
        if run(other, Interruption(kind, after)).outcome is not Outcome.OK:
            assert run(other).errors == []
        assert (boots(other), progress(other), other.violations) == ([1, 1, 1], None, [])


def test_glob_is_previewed_and_resumed(cluster, tmp_path):
    options = RebootArguments(nodes=("c[23]",), timeout_s=0)
    assert "x* is not a controller" in run(cluster, options=RebootArguments(nodes=("x*",))).text
    assert "one at a time: c2, c3." in run(cluster, options=options, confirm=False).text
    count = len(run(cluster.copy(tmp_path / "whole"), options=options).steps)
    assert run(cluster, Interruption("kill", count - 3), options).outcome is not Outcome.OK
    assert (run(cluster, options=options).errors, boots(cluster)) == ([], [0, 1, 1])


def test_stops_at_a_node_that_does_not_return(cluster):
    cluster.machines["c2"].on_reboot = "hang"
    command = "salt-run k8s_rollout.reboot sls=site.patches confirm=True"
    for _ in range(2):
        trace = run(cluster)
        ((message, _),) = trace.errors
        assert (message.startswith("c2 "), trace.text.count(f"  Next: {command}\n"), boots(cluster)) == (True, 1, [1, 1, 0])
    preview = run(cluster, confirm=False)
    assert (preview.outcome, "has completed c1 (" in preview.text) == (Outcome.UNCONFIRMED, True)
    cluster.machines["c2"].responds = True
    trace = run(cluster)
    assert re.fullmatch(r"An earlier run rebooted c1 \(\S+Z\), c2 \(\S+Z\)\. Rebooted c3\.", trace.results[-1].summary)
    assert (boots(cluster), cluster.violations) == ([1, 1, 1], [])


def abandoned_after_the_first(cluster, options=PATCH):
    cluster.machines["c2"].on_reboot = "stay"
    assert run(cluster, options=options).outcome is Outcome.FAILED
    cluster.machines["c2"].on_reboot = "boot"


def test_continues_after_a_long_pause_and_says_what_it_does_not_repeat(cluster):
    abandoned_after_the_first(cluster)
    cluster.wait(30 * 86400)
    assert "  Next: salt-run k8s_rollout.reboot sls=site.patches\n" in cluster.run("deploy").text
    trace = run(cluster)
    assert (trace.errors, boots(cluster), cluster.machines["c1"].patches) == ([], [1, 1, 1], 1)
    assert re.search(r"c1 \(\S+Z\): not rebooted again", trace.text)


@pytest.mark.parametrize(("required", "expected"), [(True, [2, 1, 1]), (False, [1, 1, 1])])
def test_asks_finished_nodes_again(cluster, required, expected):
    options = RebootArguments(if_required=True, timeout_s=0)
    abandoned_after_the_first(cluster, options)
    cluster.machines["c1"].requires_reboot = required
    assert (run(cluster, options=options).errors, boots(cluster)) == ([], expected)


@pytest.mark.parametrize("age_s", [60, 30 * 86400])
def test_progress_of_release_1_0_0(cluster, age_s):
    selection = {"nodes": [], "sls": ["site.patches"], "if_required": False}
    command, path = "salt-run k8s_rollout.reboot sls=site.patches confirm=True", cluster.state / "reboot.json"
    path.write_text(
        json.dumps({"command": command, "selection": selection, "nodes": NODES, "boot_ids": {"c1": "x"}, "done": ["c1"]})
    )
    cluster.wait(age_s)
    assert (run(cluster).errors, boots(cluster), path.exists(), progress(cluster)) == ([], [0, 1, 1], False, None)


def test_node_that_did_not_reboot_is_started(cluster):
    cluster.machines["c1"].on_reboot = "stay"
    assert run(cluster).outcome is Outcome.FAILED
    assert (boots(cluster), cluster.running("etcd")) == ([0, 0, 0], {*NODES})


def test_resume_starts_a_drained_node(cluster):
    cluster.machines["c1"].on_reboot = "stay silent"
    assert run(cluster).outcome is Outcome.FAILED
    cluster.machines["c1"].responds, cluster.machines["c1"].on_reboot = True, "boot"
    assert (run(cluster).errors, boots(cluster), cluster.violations) == ([], [1, 1, 1], [])


def test_other_command_starts_over(cluster):
    cluster.machines["c2"].on_reboot = "hang"
    run(cluster)
    cluster.machines["c2"].responds = True
    trace = run(cluster, options=RebootArguments(nodes=("c1",)))
    assert (trace.errors, boots(cluster), progress(cluster)) == ([], [2, 1, 0], None)
    assert len([warning for result in trace.results for warning in result.warnings if "left c2, c3" in warning]) == 1


@pytest.mark.parametrize(("arguments", "summary"), [({"confirm": False}, ""), ({"test": True}, "Would reboot c1, c2, c3.")])
def test_preview_changes_nothing(cluster, arguments, summary):
    assert run(cluster, **arguments).results[-1].summary == summary
    assert (boots(cluster), progress(cluster)) == ([0, 0, 0], None)


@pytest.mark.parametrize(("count", "outage"), [(1, True), (2, True), (3, False)])
def test_question_warns_of_an_outage(tmp_path, count, outage):
    cluster = Cluster(tmp_path / "pki", NODES[:count])
    cluster.run("deploy")
    cluster.leader = "c1"
    ((message, _),) = run(cluster, confirm=False).errors
    assert (", ".join([*NODES[1:count], "c1"]) in message, "outage" in message) == (True, outage)


class Node:
    """Records the commands of a node. Those that contain ``failing`` fail."""

    def __init__(self):
        self.commands, self.failing, self.system = [], None, "running"

    def program(self, command):
        line = " ".join(command)
        if command[1] not in ("is-active", "is-system-running", "reset-failed"):
            self.commands.append(command[0] if command[0] == "systemd-run" else line.removeprefix("systemctl "))
        failed = bool(self.failing) and self.failing in line
        return subprocess.CompletedProcess(command, int(failed), self.system, "refused" * failed)


@pytest.fixture
def node(monkeypatch, tmp_path):
    node, names = Node(), ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
    rows = {name: {"name": name, "home": str(tmp_path), "neighbours": {"c2": "10.8.0.2"}} for name in names}
    config = {"components": rows, "endpoint": {"managed": True, "address": "10.8.0.100"}}
    (tmp_path / "boot_id").write_text("first\n")
    for module, name, value in [
        (boot, "BOOT_ID", str(tmp_path / "boot_id")),
        (boot, "DRAINING", str(tmp_path / "lock")),
        (boot, "REQUIRED", str(tmp_path / "required")),
        (boot, "KERNELS", str(tmp_path / "vmlinuz-*")),
        (boot, "CONTAINER", str(tmp_path / "container")),
        (reboot, "_is_served_elsewhere", lambda *_: node.failing != "address"),
        (reboot, "HANDOVER_S", 0),
        (boot.run, "program", node.program),
        (salt_minion, "present_pillar", lambda job: {}),
        (reboot.pillar, "valid", lambda job, pillar: config),
        (reboot.restart_lock, "held", lambda row: node.commands.append("lock") or contextlib.nullcontext()),
        (reboot.redundancy, "wait", lambda row: node.commands.append(f"ready {row['name']}")),
        (reboot.leader, "hand_over", lambda row: node.commands.append(f"hand over, pending {boot.status()['pending']}")),
    ]:
        monkeypatch.setattr(module, name, value)
    return node


def test_drain_order(node):
    reboot.reboot(None, "first", {})
    units = ["kubernetes-keepalived", "kubernetes-haproxy", "kube-scheduler", "kube-controller-manager", "kube-apiserver", "etcd"]
    assert node.commands == [
        *("lock", "ready etcd", "ready kube-apiserver", "hand over, pending True"),
        *(f"stop {unit}.service" for unit in units),
        "systemd-run",
    ]


@pytest.mark.parametrize("failing", ["address", "stop kube-apiserver", "systemd-run"])
def test_failed_drain_starts_everything(node, failing):
    node.failing = failing
    with pytest.raises(FormulaError):
        reboot.reboot(None, "first", {})
    assert {"start", "etcd", "kube-apiserver", "kube-scheduler", "kubernetes-keepalived"} <= {
        *node.commands[-1].replace(".service", "").split()
    }
    assert boot.status() == {"boot_id": "first", "pending": False}


@pytest.mark.parametrize(("boot_id", "system"), [("earlier", "running"), ("first", "stopping"), ("first", "")])
def test_repeated_job_does_nothing(node, boot_id, system):
    node.system = system
    reboot.reboot(None, boot_id, {})
    assert node.commands == []


@pytest.mark.parametrize(
    ("file", "tool", "required"), [(True, None, True), (False, None, False), (False, 0, False), (False, 1, True)]
)
def test_is_required(node, monkeypatch, file, tool, required):
    if file:
        Path(boot.REQUIRED).touch()
    monkeypatch.setattr(boot.shutil, "which", lambda name: tool is not None)
    node.failing = tool and "needs-restarting"
    assert boot.is_required() is required


@pytest.fixture
def start_kernel(node, monkeypatch, tmp_path):
    """Return a function that installs kernels, and boots one so many seconds later."""

    def install(running, installed, after_s=60):
        for release in installed:
            (tmp_path / f"vmlinuz-{release}").touch()
        monkeypatch.setattr(boot.shutil, "which", lambda name: None)
        monkeypatch.setattr(boot.os, "uname", lambda: SimpleNamespace(release=running))
        monkeypatch.setattr(boot.time, "clock_gettime", lambda clock: -after_s)

    return install


@pytest.mark.parametrize(
    ("older", "newer"),
    [
        ("6.1.0-9-amd64", "6.1.0-37-amd64"),
        ("6.1.0-37-cloud-arm64", "6.12.43+deb12-cloud-arm64"),
        ("6.12.9+deb13-amd64", "6.12.48+deb13-amd64"),
        ("6.12.48+deb13-amd64", "6.12.48+deb13+1-amd64"),
        ("6.1.0-0.deb11.17-amd64", "6.1.0-9-amd64"),
        ("6.8.0-99-generic", "6.8.0-100-generic"),
        ("5.14.0-427.el9.x86_64", "5.14.0-427.2.1.el9_4.x86_64"),
    ],
)
def test_newer_kernel_requires_a_reboot(start_kernel, older, newer):
    start_kernel(older, [older, newer])
    assert boot.is_required()
    start_kernel(newer, [])
    assert not boot.is_required()
    start_kernel(older, [])
    Path(boot.CONTAINER).touch()
    assert not boot.is_required()


@pytest.mark.parametrize("installed", [[], ["6.1.0-59-rt-amd64"], ["6.1.0-59-amd64.dpkg-new"], ["0-rescue-0123abcd"], ["linux"]])
def test_other_kernels_require_no_reboot(start_kernel, installed):
    start_kernel("6.1.0-37-amd64", installed)
    assert not boot.is_required()


def test_kernel_that_was_updated_in_place_requires_a_reboot(start_kernel):
    start_kernel("6.1.0-37-amd64", ["6.1.0-37-amd64"], after_s=-60)
    assert boot.is_required()


def test_overdue_backup_is_no_problem(monkeypatch):
    for name in ("_members", "_etcd_disk", "_of_cluster", "_endpoint", "_clock"):
        monkeypatch.setattr(health, name, lambda *_: ())
    monkeypatch.setattr(health, "_machine", lambda cfg: [("disk", failed("full", Cause.DISK_FULL))])
    monkeypatch.setattr(health.scheduled, "checks", lambda cfg: {"last backup": failed("overdue", Cause.BACKUP)})
    assert list(health.run({"components": {}})) == ["disk", "last backup"]
    assert health.before_reboot({"components": {}}) == ["disk: full"]


def test_preview_announces_no_drain_without_a_kubelet(cluster):
    text = "\n".join(result.message for result in run(cluster, test=True).results)
    assert "c1 would be rebooted." in text and "drained" not in text
