"""defaults.yaml has the version. What tools/stamp-version copies from there, and the changelog, agree with it."""

import re
import subprocess

import yaml

from tests.support import ROOT

COPIES = ("FORMULA", "_utils/k8s_core/model/config/schema.py")


def test_copies_are_stamped(tmp_path):
    subprocess.check_call(
        ["cp", "--parents", *COPIES, "kubernetes_controller/defaults.yaml", "tools/stamp-version", tmp_path], cwd=ROOT
    )
    subprocess.check_call([tmp_path / "tools/stamp-version"])
    assert [name for name in COPIES if (tmp_path / name).read_text() != (ROOT / name).read_text()] == []


def test_changelog_has_the_version():
    version = yaml.safe_load((ROOT / "kubernetes_controller/defaults.yaml").read_text())["version"]
    assert re.search(r"^## (\d.*)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)[1] == version
