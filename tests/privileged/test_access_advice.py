"""What a master that does not run as root advises must work when root runs it."""

import os
import re
import subprocess

import pytest

from k8s_core.system import files

NOBODY = 65534


def as_nobody(function, *arguments):
    os.seteuid(NOBODY)
    try:
        return function(*arguments)
    finally:
        os.seteuid(0)


@pytest.mark.parametrize(
    ("existing", "target"),
    [("srv", "srv/clusters/a/pki/hosts"), ("srv/clusters/a/pki", "srv/clusters/a/pki/hosts"), ("srv/tree", "srv/tree/hosts")],
    ids=["missing", "owned by root", "another directory"],
)
def test_advice_gives_access(tmp_path, existing, target):
    (tmp_path / existing).mkdir(parents=True)
    with pytest.raises(PermissionError) as error:
        as_nobody(os.makedirs, tmp_path / target)
    advice = as_nobody(files.explain, error.value, str(tmp_path / "srv/clusters/a/pki"))
    subprocess.run(re.search("\n  As root: (.*)", advice)[1].split(), check=True)
    as_nobody(os.makedirs, tmp_path / target)
    assert (tmp_path / target).stat().st_uid == NOBODY


def test_closed_parent_is_named(tmp_path):
    (tmp_path / "root").mkdir(mode=0o700)
    advice = as_nobody(files.explain, PermissionError(13, "Permission denied", f"{tmp_path}/root/pki"), f"{tmp_path}/root/pki")
    assert f"outside of {tmp_path}/root," in advice
