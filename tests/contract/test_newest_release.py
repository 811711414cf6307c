"""The manual finds releases by the subjects of their commits, so a clone needs no tags."""

import re
import subprocess

import pytest

from tests.support import ROOT


@pytest.mark.parametrize("page", ["docs/install.md", "docs/masterless.md"])
def test_installation_checks_out_the_newest_release_of_a_repository_without_tags(page, tmp_path):
    git = ["git", "-C", tmp_path, "-c", "user.name=test", "-c", "user.email=test@example.invalid"]
    subprocess.check_call([*git, "init", "--quiet", "--initial-branch=main"])
    for subject in ("Release 1.9.0", "Release 1.10.0", "Release the lock earlier", "Release 1.11.0 needs a fix"):
        subprocess.check_call([*git, "commit", "--quiet", "--allow-empty", f"--message={subject}"])
    (block,) = re.findall(r'^git clone "\$url" .*?(?=^```)', (ROOT / page).read_text(), re.M | re.S)
    script = f"url={tmp_path}\n{block.replace('/srv', str(tmp_path))}git log -1 --format=%s"
    assert subprocess.check_output(["bash", "-euc", script], text=True) == "Release 1.10.0\n"
    assert re.search(r"--grep='.*'", block)[0] in (ROOT / "docs/upgrade.md").read_text()
