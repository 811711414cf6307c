"""With the settings of the manual's pipeline, Salt shows a branch only to a command that names its environment."""

import logging
import re

import check_pillar
import pytest
import salt.config
import yaml

from k8s_core.system import rendering
from tests.support import ROOT

BLOCKS = dict(re.findall(r"^```yaml pipeline: (\w+)\n(.*?)^```", (ROOT / "docs/change.md").read_text(), re.M | re.S))
TOP = BLOCKS["top"] + "  '*': [kubernetes_controller]\n"


@pytest.fixture
def options(tmp_path):
    """Return the options of a master that has a live pillar and the branch ``review-1``, each with a key of its own."""
    for directory, key in (("pillar", "live"), ("reviews/review-1/pillar", "branch")):
        (path := tmp_path / directory).mkdir(parents=True)
        (path / "top.sls").write_text(TOP)
        (path / "kubernetes_controller.sls").write_text(f"{key}: true\n")
    roots = yaml.safe_load(BLOCKS["pillar_roots"].replace("/srv", str(tmp_path)))
    (tmp_path / "master").write_text(yaml.safe_dump({"root_dir": str(tmp_path), **roots}))
    return salt.config.master_config(str(tmp_path / "master"))


@pytest.mark.parametrize(
    ("saltenv", "pillarenv", "key"),
    [(None, None, "live"), ("base", None, "live"), ("base", "review-1", "branch"), ("review-1", "review-1", "branch")],
)
def test_pillar_comes_from_one_environment_alone(options, saltenv, pillarenv, key):
    assert rendering.compile_pillar(options, {}, "controller-1", saltenv, pillarenv) == {key: True}


def test_check_pillar_follows_the_top_file(tmp_path, capsys, monkeypatch):
    (tmp_path / "top.sls").write_text(TOP)
    (tmp_path / "kubernetes_controller.sls").write_text("kubernetes_controller: {no_such_key: 1}\n")
    monkeypatch.setattr(logging.root, "handlers", [])
    assert check_pillar.main([str(tmp_path / "top.sls")]) == 1
    assert "kubernetes_controller:no_such_key: no such key" in "".join(capsys.readouterr())
