"""The pillar of docs/production.md is valid, and has everything that the page's checklist asks of a pillar."""

import logging
import re

import check_pillar
import pytest
import yaml

from k8s_core.master.commands import pins
from k8s_core.model.config import resolve as resolver
from k8s_core.model.config.derive import downloads
from k8s_core.model.config.schema import PILLAR
from tests.support import ROOT
from tests.support.nodes.variants import merge

PAGE = (ROOT / "docs/production.md").read_text()
TEXT = re.search(r"^```yaml production: pillar\n(.*?)^```", PAGE, re.M | re.S)[1]


@pytest.fixture
def configure(defaults_yaml):
    """Return a function: the configuration of controller-1 for the page's pillar, and further layers."""
    node = {"id": "controller-1", "arch": "amd64", "interfaces": {"eth0": ["10.8.0.101"]}}
    return lambda *layers: resolver.resolve(defaults_yaml, merge(yaml.safe_load(TEXT), *layers)[PILLAR], node)


def test_check_pillar_has_no_error_and_no_note(tmp_path, capsys, monkeypatch):
    (path := tmp_path / "kubernetes_controller.sls").write_text(TEXT)
    monkeypatch.setattr(logging.root, "handlers", [])
    assert (check_pillar.main([str(path)]), "".join(capsys.readouterr())) == (0, f"{path}: no errors, no notes.\n")


def test_cluster_survives_the_loss_of_a_controller_and_runs_pods(configure):
    cfg = configure()
    assert len(cfg["controllers"]) == 3
    assert [cfg[section]["managed"] for section in ("etcd", "endpoint", "flannel", "coredns")] == [True] * 4
    assert len(cfg["workers"]) >= 2
    assert cfg["worker"]["on_controllers"]


def test_releases_are_named_and_no_check_is_off(configure):
    cfg = configure()
    assert {"release", "etcd:release"}.isdisjoint(cfg["unsaid"])
    assert (cfg["rollout"]["ignore"], cfg["notes"]) == ([], [])


def test_backups_are_scheduled_encrypted_and_uploaded(configure):
    cfg = configure()
    assert "OnCalendar=" in cfg["scheduled"]["/etc/systemd/system/kubernetes-backup.timer"]
    assert cfg["backups"]["destination"].partition(":")[0] in yaml.safe_load(TEXT)[PILLAR]["backups"]["remotes"]
    assert set(cfg["packages"]["backups"]) == {"age", "rclone"}


def test_pillar_has_each_setting_with_which_the_manual_collects_the_controllers_metrics():
    pillar = yaml.safe_load(TEXT)
    section = (ROOT / "docs/monitoring.md").read_text().partition("## Collect the metrics")[2].partition("\n## ")[0]
    settings = [yaml.safe_load(text) for text in re.findall(r"```yaml.*?\n(.*?) *```", section, re.S)]
    assert {key for block in settings for key in block} == {PILLAR, "schedule"}
    assert merge(pillar, *settings) == pillar


def test_generated_pins_cover_each_download_of_controllers_and_nodes(configure, monkeypatch):
    class Job:
        bind = staticmethod(list)

    monkeypatch.setattr(pins, "_learned", lambda *_: (f"sha256:{'0' * 64}", "by the mirror"))
    cfg = configure(yaml.safe_load(pins.text(pins.collect(Job, configure(), ["amd64"], None), "Pins")))
    rows = [*cfg["downloads"], *downloads.of_nodes(cfg, "amd64", cfg["release"])]
    assert {"etcd", "kube-apiserver", "kubelet", "flanneld"} <= {row["name"] for row in rows}
    assert [row["name"] for row in rows if not row["checksum"]] + cfg["notes"] == []
