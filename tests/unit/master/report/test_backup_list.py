"""The table that ``k8s_rollout.backups`` prints."""

import re

import pytest

from k8s_core.master.report import backups
from k8s_core.model.backups import backup


@pytest.mark.parametrize(
    ("file", "keys"),
    [
        ("kubernetes-20261226T020000Z.tar.age", "yes"),
        ("kubernetes-20261226T020000Z.tar", "yes, NOT ENCRYPTED"),
        ("etcd-20261226T020000Z.db.gz", "no"),
    ],
)
def test_keys_column(file, keys):
    lines = backups.table(backup.copies("master", "/backups", {file: 1000}, {}), 2e9).splitlines()
    headings, cells = (re.split(r"  +", line) for line in lines[:2])
    assert cells[headings.index("KEYS")] == keys
