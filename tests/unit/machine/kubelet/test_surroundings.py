"""What a node finds out about its own disks, files, kernel settings and firewall rules."""

import base64
import json
import os
import subprocess
import time
from types import SimpleNamespace

import pytest

from k8s_core.machine.kubelet import kernel, layout, lifecycle, pod_rules, surroundings
from k8s_core.system.processes import Process

SANDBOX = "ab12" * 16
BRIDGE = {"type": "bridge", "ipMasq": True}
PORTMAP = {"type": "portmap", "capabilities": {"portMappings": True}}


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({}, ""),
        ({"f_bavail": 100}, "no space left"),
        ({"f_favail": 3}, "no inodes left"),
        ({"f_files": 0, "f_favail": 0}, ""),  # btrfs counts no inodes
        ({"f_flag": os.ST_RDONLY}, "read-only"),
    ],
)
def test_disk_that_takes_no_more_data_is_named_once(tmp_path, monkeypatch, fields, reason):
    disk = {"f_flag": 0, "f_blocks": 10**6, "f_bavail": 10**5, "f_frsize": 4096, "f_files": 10**6, "f_favail": 10**5}
    monkeypatch.setattr(os, "statvfs", lambda path: SimpleNamespace(**disk | fields))
    monkeypatch.setattr(layout, "RUNTIME_CONFIG", str(tmp_path / "config.toml"))
    (tmp_path / "config.toml").write_text(f'root = "{tmp_path}/.."\n')
    assert surroundings._unwritable(str(tmp_path)).get(str(tmp_path), "") == reason
    assert f"{tmp_path}/.." not in surroundings._unwritable(str(tmp_path))


@pytest.mark.parametrize(
    ("ipv6", "addresses", "names"),
    [
        (False, ["10.8.0.201"], ["net.ipv4.ip_forward"]),
        (False, ["fd10::201"], ["net.ipv6.conf.all.forwarding"]),
        (True, ["10.8.0.201", "fd10::201"], ["net.ipv4.ip_forward", "net.ipv6.conf.all.forwarding"]),
    ],
)
def test_only_the_families_in_use_need_forwarding(monkeypatch, ipv6, addresses, names):
    monkeypatch.setattr(kernel, "_value", lambda name: 0)
    monkeypatch.setattr(kernel.bridge, "BRIDGES", ("no-such-bridge",))
    assert kernel.disabled(ipv6, addresses) == names


def test_machine_of_release_1_2_0_gets_the_module_of_conntrack(tmp_path, monkeypatch):
    monkeypatch.setattr(kernel, "wanted", lambda ipv6: {})
    for name in ("MODULES", "SETTINGS"):
        monkeypatch.setattr(kernel, name, str(tmp_path / "file"))
    for text, is_prepared in (("overlay\nbr_netfilter\n", False), ("overlay\nbr_netfilter\nnf_conntrack\n", True)):
        (tmp_path / "file").write_text(text)
        assert kernel.is_prepared(False) is is_prepared


@pytest.fixture
def home(tmp_path, monkeypatch):
    for name, path in (("CONFIG", tmp_path), ("HOME", tmp_path / "node"), ("ACTIVATING", tmp_path / "activating")):
        monkeypatch.setattr(layout, name, str(path))
    (tmp_path / "node/live").mkdir(parents=True)
    for name in ("kept.yaml", "edited.yaml", "deleted.yaml"):
        (tmp_path / "node/live" / name).write_text("a: 1\n")
    (tmp_path / "kept.yaml").write_text("a: 1\n\n")
    (tmp_path / "edited.yaml").write_text("a: 2\n")
    return tmp_path


def test_edits_and_deletions_are_distinguished_from_an_interrupted_change(home):
    assert layout.tampered() == ([f"{home}/edited.yaml"], [f"{home}/deleted.yaml"])
    (home / "activating").touch()
    assert layout.tampered() == ([], [])


@pytest.mark.parametrize(("started_s_ago", "names"), [(10, ["edited.yaml"]), (1000, []), (None, [])])
def test_rollback_brings_back_only_the_edits_with_which_a_program_has_started(home, monkeypatch, started_s_ago, names):
    (home / "node/good").symlink_to("live")
    os.utime(home / "edited.yaml", (time.time() - 100,) * 2)
    process = Process(started=started_s_ago and time.monotonic() - started_s_ago)
    monkeypatch.setattr(lifecycle.processes, "of_unit", lambda unit: process)
    assert [*lifecycle._edits_in_use()] == names


def test_change_whose_programs_were_not_restarted_is_not_kept(home):
    (home / "activating").touch()
    assert "was interrupted" in lifecycle.conclude(None, "", True, 0, {})["error"]
    assert not (home / "node/good").exists()


@pytest.mark.parametrize(
    ("plugins", "rules", "runs", "lost"),
    [
        ([BRIDGE, PORTMAP], f'-m comment --comment "name: pods id: {SANDBOX}"', True, []),
        ([BRIDGE, PORTMAP], "", True, [pod_rules.HOST_PORTS, pod_rules.MASQUERADING]),
        ([{"type": "flannel"}, PORTMAP], "", True, [pod_rules.HOST_PORTS]),
        ([{"type": "cilium-cni"}], "", True, []),
        ([BRIDGE, PORTMAP], "", False, []),
    ],
    ids=["intact", "flushed", "no masquerading", "no portmap", "ended by a reboot"],
)
def test_running_pods_that_lost_their_rules_are_named(tmp_path, monkeypatch, plugins, rules, runs, lost):
    record = {
        "containerId": SANDBOX,
        "ifName": "eth0",
        "config": base64.b64encode(json.dumps({"plugins": plugins}).encode()).decode(),
        "cniArgs": [["K8S_POD_NAMESPACE", "edge"], ["K8S_POD_NAME", "ingress"]],
        "capabilityArgs": {"portMappings": [{"HostPort": 80}]},
    }
    (tmp_path / "record").write_text(json.dumps(record))
    (tmp_path / "tasks" / (SANDBOX if runs else "other")).mkdir(parents=True)
    monkeypatch.setattr(pod_rules, "RESULTS", str(tmp_path))
    monkeypatch.setattr(pod_rules, "TASKS", str(tmp_path / "tasks"))
    monkeypatch.setattr(pod_rules.shutil, "which", lambda program: program)
    monkeypatch.setattr(pod_rules.run, "program", lambda command: subprocess.CompletedProcess(command, 0, rules))
    error = pod_rules.error([*pod_rules.sandboxes()])
    assert [kind for kind in pod_rules.CHAINS if f"{kind}: edge/ingress" in error] == lost
