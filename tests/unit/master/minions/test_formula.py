"""Whether a machine has the formula's code, and how it gets it."""

import io
import zipfile

import pytest

from k8s_core.master.minions.formula import Formula
from k8s_core.system import synced

NODE_CODE = {"states/k8s_a.py": b"1", "utils/k8s_core/node/b.py": b"2"}
FORMULA = Formula("staging", {}, {**NODE_CODE, "utils/k8s_core/master/engine/loop.py": b"3"})


@pytest.fixture
def unpacked(tmp_path):
    zipfile.ZipFile(io.BytesIO(FORMULA.archive())).extractall(tmp_path)
    return tmp_path


def test_archive_has_only_the_code_of_nodes(unpacked):
    digests = synced.installed(str(unpacked))
    assert digests.keys() == NODE_CODE.keys()
    assert FORMULA.matches(digests)
    assert not any(path.startswith(synced.MASTER_ONLY) for path in digests)


@pytest.mark.parametrize("path", NODE_CODE)
def test_changed_or_missing_file_is_another_version(unpacked, path):
    (unpacked / path).write_text("other")
    assert not FORMULA.matches(synced.installed(str(unpacked)))
    (unpacked / path).unlink()
    assert not FORMULA.matches(synced.installed(str(unpacked)))


def test_foreign_files_do_not_count(unpacked):
    for name in ("other.py", "k8s_a.pyc"):
        (unpacked / "states" / name).touch()
    assert synced.installed(str(unpacked)).keys() == NODE_CODE.keys()


def test_node_that_cannot_unpack_syncs_and_reports_the_last_line(minions):
    minions.functions = {
        "config.get": lambda node, key: "/var/cache/salt/minion/extmods",
        "hashutil.base64_decodefile": lambda node, **_: True,
        "file.remove": lambda node, **_: True,
        "archive.unzip": lambda node, **_: [] if node == "a" else "'archive.unzip' is not available.",
        "saltutil.refresh_modules": lambda node: True,
        "saltutil.sync_utils": lambda node, saltenv: [],
        "saltutil.sync_modules": lambda node, saltenv: [],
        "saltutil.sync_states": lambda node, saltenv: [] if node == "b" else "Traceback\nOSError: no space left on device",
    }
    (error,) = FORMULA.install(minions.transport, ["a", "b", "c"])
    assert error == "c: saltutil.sync_states failed: OSError: no space left on device"
    assert minions.targets("saltutil.sync_utils") == [["b", "c"]]
    assert minions.jobs[-1].keywords == {"saltenv": "base,staging"}
