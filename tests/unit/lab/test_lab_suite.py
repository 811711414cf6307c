"""Which system the lab's nodes run, and what it refuses; nothing is built or booted."""

import json
from types import SimpleNamespace

import pytest
from kclab import image, lab, master
from kclab.shell import LabError


def test_an_unknown_suite_is_refused_before_anything_is_built(monkeypatch, tmp_path):
    monkeypatch.setattr(image, "SUITE", "trixy")
    with pytest.raises(LabError, match="KUBERNETES_CONTROLLER_LAB_SUITE: nodes can run bookworm, trixie, noble, not 'trixy'"):
        image.ensure(tmp_path)
    assert not list(tmp_path.iterdir())


def test_lab_with_another_suite_is_refused(monkeypatch, tmp_path):
    for name in ("STATE", "LOCKS"):
        monkeypatch.setattr(lab, name, tmp_path / name)
    monkeypatch.setattr(image, "ASKED", "trixie")
    one = lab.Lab("one")
    one.directory.mkdir(parents=True)
    (one.directory / "lab.json").write_text(json.dumps({"nodes": 3, "suite": "bookworm"}))
    with pytest.raises(LabError, match="Lab one has bookworm nodes; to have trixie, take it down first"):
        one.boot()


def test_a_minion_whose_key_is_rejected_is_not_waited_for(tmp_path):
    """After an eviction a reset took 120 s and printed hundreds of lines."""
    rejected = tmp_path / "etc/salt/pki/master/minions_rejected"
    rejected.mkdir(parents=True)
    (rejected / "controller-2").touch()
    minions = [SimpleNamespace(name=f"controller-{number}") for number in (1, 2)]
    with pytest.raises(LabError, match="rejects the key of controller-2, .* salt-key --yes --include-rejected -a controller-2"):
        master.wait_for_minions(SimpleNamespace(root=tmp_path), minions, 1)
