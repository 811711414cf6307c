"""A core that is written while it is imported: a copy of the package's own file over small modules, without Salt."""

import os
import shutil
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from tests.support import TIMEOUT_S

NAMES = ("model/first", "model/second", "machine/third")
IMPORTS = "from edited_core.model import first, second\nfrom edited_core.machine import third"


@pytest.fixture
def core(tmp_path, helpers, monkeypatch):
    """``edit`` writes an edition of a core, ``load`` returns of which edition each module is that a process then has."""
    root = tmp_path / "extmods"
    home = root / "utils/edited_core"
    for area in ("model", "machine"):
        (home / area).mkdir(parents=True)
        (home / area / "__init__.py").touch()
    shutil.copy(helpers.root / "_utils/k8s_core/__init__.py", home)
    monkeypatch.syspath_prepend(root / "utils")
    monkeypatch.setattr(sys, "dont_write_bytecode", False)

    def edit(number, more="", names=NAMES, below=home):
        for name in names:
            (below / f"{name}.py").write_text(f"EDITION = {number}\n{more}")

    def load(caller=root / "modules/any.py", imports=IMPORTS, between=""):
        entry_point = {"__file__": str(caller)}
        exec(f"import edited_core\nedited_core.renew(__file__)\n{between}\n{imports}", entry_point)
        return [entry_point[name].EDITION for name in ("first", "second", "third", "top") if name in entry_point]

    yield SimpleNamespace(edit=edit, load=load, home=home, root=root)
    for name in [name for name in sys.modules if name.partition(".")[0] == "edited_core"]:
        del sys.modules[name]


@pytest.mark.slow
def test_an_edit_of_the_same_size_right_after_an_import_is_taken_up(core):
    for number in (1, 2, 3):
        core.edit(number)
        assert core.load() == [number] * 3


def test_only_what_the_caller_imports_is_imported(core):
    core.edit(1)
    assert core.load(imports="from edited_core.model import first") == [1]
    assert {name for name in sys.modules if name.startswith("edited_core.")} == {"edited_core.model", "edited_core.model.first"}


def test_a_sync_between_two_entry_points_also_replaces_what_the_first_has_imported(core):
    core.edit(1)
    assert core.load(imports="from edited_core.model import first") == [1]
    core.edit(2)
    assert core.load() == [2] * 3


def test_a_sync_between_renew_and_the_callers_imports_does_not_reach_the_caller(core, monkeypatch):
    core.edit(1)
    core.load(imports="from edited_core.model import first")
    monkeypatch.setattr(sys, "synced_meanwhile", lambda: core.edit(22), raising=False)
    assert core.load(between="import sys; sys.synced_meanwhile()") == [1] * 3


def test_the_package_keeps_no_module_of_the_former_version(core):
    for number in (1, 2):
        core.edit(number, names=["top"])
        assert core.load(imports="from edited_core import top") == [number]


def test_a_sync_that_begins_while_the_core_is_imported_leaves_no_mixture(core, monkeypatch):
    core.edit(1)
    core.edit(1, "import sys; sys.synced_meanwhile()", names=NAMES[1:2])
    monkeypatch.setattr(sys, "synced_meanwhile", lambda: core.edit(2), raising=False)
    assert core.load() == [2] * 3


@pytest.mark.slow
def test_a_sync_that_is_under_way_is_waited_for(core):
    core.edit(1)
    assert core.load() == [1] * 3
    core.edit("", names=NAMES[:1])  # as a file is that is half written
    thread = threading.Thread(target=lambda: [(time.sleep(0.5), core.edit(2, names=[name])) for name in NAMES])
    thread.start()
    assert core.load() == [2] * 3
    thread.join()


def test_fault_in_the_core_raises_each_time_until_it_is_fixed(core):
    core.edit("")
    for _ in range(2):
        with pytest.raises(SyntaxError):
            core.load()
    core.edit(1)
    assert core.load() == [1] * 3


def test_files_of_earlier_releases_do_no_harm(core):
    core.edit(1)
    (core.home / "rollout").mkdir()
    core.edit(0, "from edited_core.model.first import removed", names=["rollout/stale", "machine/stale"])
    assert core.load() == [1] * 3


def test_threads_and_their_children_get_the_same(core):
    core.edit(1)
    core.load()
    core.edit(2)

    def child():
        pid = os.fork()
        if not pid:
            os._exit(core.load() != [2] * 3)
        return os.waitpid(pid, 0)[1]

    with ThreadPoolExecutor() as pool:
        loads = [pool.submit(core.load) for _ in range(8)]
        assert pool.submit(child).result(timeout=TIMEOUT_S) == 0
        assert [load.result() for load in loads] == [[2] * 3] * 8


def test_each_caller_gets_the_core_beside_it(core, tmp_path):
    core.edit(1)
    checkout = tmp_path / "formula/_utils/edited_core"
    shutil.copytree(core.home, checkout)
    core.edit(2, below=checkout)
    (tmp_path / "formula/_runners").mkdir()
    (tmp_path / "runners").symlink_to(tmp_path / "formula/_runners")
    assert core.load() == [1] * 3
    assert core.load(tmp_path / "runners/any.py") == [2] * 3
    assert core.load() == [1] * 3


def test_another_thread_may_import_while_the_core_is_replaced(core, monkeypatch):
    class Interrupting(str):
        """A module's name that imports another module when it is examined, as a thread may at that moment."""

        def startswith(self, prefix):
            monkeypatch.setitem(sys.modules, "imported_by_another_thread", sys)
            return super().startswith(prefix)

    core.edit(1)
    monkeypatch.setitem(sys.modules, Interrupting("interrupting"), sys)
    assert core.load() == [1] * 3
    assert "imported_by_another_thread" in sys.modules
