"""The quick tests see only the programs of a fresh machine, even where more are installed, as in CI."""

import shutil


def test_programs_of_the_full_run_are_out_of_reach():
    assert [name for name in ("sh", "age", "git", "ip", "rclone", "systemd-analyze") if shutil.which(name)] == ["sh"]
