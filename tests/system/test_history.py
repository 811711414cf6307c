"""The check of the clients' history in tests/soak/power and robustness can fail. It needs Go, but no lab."""

import pytest

from tests.support.nodes.robustness.history import INITIAL, History, build_checker


def read(call, value):
    return "read", "key", call, call + 1, value


def write(call, value, previous=INITIAL, acknowledged=True):
    return "write", "key", call, call + 1 if acknowledged else None, value, previous


BACKUP, RESTORE = ("backup", "key", 13, 14), ("restore", "key", 25, 26)
HISTORIES = {
    "a write is read": (True, write(10, "a"), read(20, "a")),
    "an acknowledged write is lost": (False, write(10, "a"), read(20, INITIAL)),
    "a write without a response is lost": (True, write(10, "a", acknowledged=False), read(20, INITIAL)),
    "a write without a response arrives late": (True, write(10, "a", acknowledged=False), read(20, INITIAL), read(30, "a")),
    "a value goes back in time": (False, write(10, "a", acknowledged=False), read(20, "a"), read(30, INITIAL)),
    "two writes replace one value": (False, write(10, "a"), write(20, "b")),
    "a key is gone": (False, read(10, "missing")),
    "a restore brings the backup": (True, write(10, "a"), BACKUP, write(20, "b", "a"), RESTORE, read(30, "a")),
    "a restore brings older data": (False, write(10, "a"), BACKUP, RESTORE, read(30, INITIAL)),
    "a restore has no effect": (False, write(10, "a"), BACKUP, write(20, "b", "a"), RESTORE, read(30, "b")),
}


@pytest.fixture(scope="module")
def checker(tmp_path_factory):
    return build_checker(tmp_path_factory.mktemp("checker"))


@pytest.mark.parametrize("name", HISTORIES)
def test_verdict(checker, tmp_path, name):
    history, (is_linearizable, *events) = History(), HISTORIES[name]
    for event in events:
        history.add(*event)
    error = history.error(checker, tmp_path / "history.html")
    assert not error if is_linearizable else "is not linearizable" in error
