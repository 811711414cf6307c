"""A node's CNI plugins and kernel settings, and the unit of another installer's kubelet, on real files."""

import os
import shutil
from pathlib import Path

import pytest

from k8s_core.machine.kubelet import incumbent, kernel, layout, plugins
from k8s_core.system.processes import Process


@pytest.fixture
def directories(tmp_path, monkeypatch):
    for module, name in ((plugins, "PACKAGED"), (plugins, "DIRECTORY"), (plugins, "RECORD"), (layout, "HOME")):
        monkeypatch.setattr(module, name, str(tmp_path / name))
    packaged, installed = Path(plugins.PACKAGED), Path(plugins.DIRECTORY)
    for directory in (packaged, installed):
        directory.mkdir()
    for name in (*plugins.NEEDED, "vlan"):
        (packaged / name).write_text("first")
        os.utime(packaged / name, (1, 1))
    return packaged, installed


def test_rollback_after_interrupted_updates_restores_the_plugins_that_worked(directories):
    packaged, installed = directories
    plugins.install()
    for text in ("the second", "and the third", "and the third"):
        (packaged / "bridge").write_text(text)
        plugins.update()
        assert (installed / "bridge").read_text() == text and plugins.has_update()
    plugins.conclude(has_failed=True)
    assert {path.read_text() for path in installed.iterdir()} == {"first"} and plugins.has_update()


def test_copies_follow_their_package_and_other_plugins_stay(directories):
    packaged, installed = directories
    (installed / "bridge").write_text("theirs")
    shutil.copy(packaged / "loopback", installed)  # as release 1.1 did
    assert plugins.install() == ["host-local", "portmap", "vlan"] and not plugins.is_due()
    (installed / "portmap").write_text("theirs")
    for path in packaged.iterdir():
        path.write_text("the second")
    assert plugins.install() == [] and plugins.has_update()
    plugins.update()
    plugins.conclude(has_failed=False)
    assert not plugins.has_update()
    assert sorted(path.name for path in installed.iterdir() if path.read_text() == "the second") == [
        "host-local",
        "loopback",
        "vlan",
    ]
    assert sorted(path.name for path in installed.iterdir() if path.read_text() == "theirs") == ["bridge", "portmap"]


def test_later_file_that_undoes_forwarding_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(kernel, "DIRECTORIES", [str(tmp_path)])
    (tmp_path / "10-early.conf").write_text("net.bridge.bridge-nf-call-iptables = 0\n")
    (tmp_path / "hardening").write_text("# net.bridge.bridge-nf-call-iptables=0\nnet/ipv4/ip_forward=0\n")
    (tmp_path / "99-sysctl.conf").symlink_to("hardening")
    assert kernel.overridden(False) == {"net.ipv4.ip_forward": str(tmp_path / "hardening")}
    (tmp_path / "zz.conf").write_text("net.ipv4.ip_forward = 1\n")
    assert kernel.overridden(False) == {}


def test_options_of_a_foreign_unit_are_named_without_values(tmp_path, monkeypatch):
    unit, variables = tmp_path / "kubelet.service", tmp_path / "kubelet.env"
    variables.write_text('ARGS="--v=2 --node-labels a=b"\n# OLD=1\nTOKEN=sesame\n')
    unit.write_text(
        f'RequiresMountsFor=/data\nEnvironment="A=sesame" B=2\nEnvironmentFile=-{variables}\nExecStart=kubelet $ARGS\n'
    )
    monkeypatch.setattr(incumbent.processes, "of_unit", lambda name: Process(unit=str(unit)))
    assert incumbent.options() == {str(unit): ["RequiresMountsFor", "$A", "$B", "ExecStart"], str(variables): ["$TOKEN"]}


def test_outdated_copy_of_release_1_1_follows_after_the_documented_steps(directories, monkeypatch):
    packaged, installed = directories
    monkeypatch.setattr(layout, "OWN_RUNTIME", str(packaged))  # any path that exists
    (installed / "bridge").write_text("an older package")
    plugins.install()
    assert not plugins.has_update()
    shutil.copy(packaged / "bridge", installed)
    os.remove(plugins.RECORD)
    assert plugins.is_due() and plugins.install() == []
    (packaged / "bridge").write_text("the second")
    assert plugins.has_update()
