"""The formula's package has what an operator needs, and pip says that the repository is no Python package."""

import shutil
import subprocess
import sys

import build_backend
import pytest
import yaml

from tests.support import ROOT

FORMULA = yaml.safe_load((ROOT / "FORMULA").read_text())


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--editable"], ["--no-build-isolation"]], ids=str)
def test_pip_fails_with_one_message_that_says_how_to_install_the_formula(options, tmp_path):
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    shutil.copytree(ROOT / "tools", tmp_path / "tools")
    command = [sys.executable, "-m", "pip", "install", "--no-index", "--dry-run", *options, "."]
    done = subprocess.run(command, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert done.returncode == 1
    assert " ".join(done.stdout.split()).count(" ".join(build_backend.MESSAGE.split())) == 1
    assert "Traceback" not in done.stdout


def test_each_file_of_the_spm_package_exists():
    assert [name for name in FORMULA["files"] if not (ROOT / name).exists()] == []


def test_spm_package_has_all_directories_that_salt_loads_and_the_files_for_monitoring():
    loaded = {path.name for path in ROOT.glob("_[a-z]*")}
    assert loaded | {"kubernetes_controller", "monitoring"} <= set(FORMULA["files"])


def test_both_descriptions_of_the_project_are_the_same():
    assert f'\ndescription = "{FORMULA["summary"]}"\n' in (ROOT / "pyproject.toml").read_text()
