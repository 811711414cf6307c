"""The directory of records on the master."""

import json
import os
import stat

import pytest

from k8s_core.master.engine.step import CONFIRM
from k8s_core.master.report import page, store, summary
from k8s_core.master.report.record import Recorder

BEGAN = 1795553659.0  # 2026-11-24T20:54:19Z


def keep(directory, what="rollout", after_s=0, test=False, **fields):
    record = {**Recorder("1", what, test, BEGAN + after_s).record, **fields}
    store.save(store.create(str(directory), record["started"]), record)
    return record


def test_record_is_private_and_last_leads_to_it(tmp_path):
    directory = tmp_path / "records"
    record = keep(directory)
    assert os.readlink(directory / "last.json") == "rollout-20261124T205419Z.json"
    assert [stat.S_IMODE(path.stat().st_mode) for path in (directory, directory / "last.json")] == [0o700, 0o600]
    assert store.last_rollout(str(directory)) == record


def test_existing_directory_keeps_its_mode(tmp_path):
    """As the place of records, /var/log became root's alone."""
    tmp_path.chmod(0o755)
    keep(tmp_path)
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o755


def test_runs_of_one_second_have_a_record_each(tmp_path):
    keep(tmp_path)
    keep(tmp_path)
    names = sorted(path.name for path in tmp_path.glob("rollout-*"))
    assert names == ["rollout-20261124T205419Z-2.json", "rollout-20261124T205419Z.json"]


@pytest.mark.parametrize(("what", "test"), [("plan", True), ("preparation", False), ("backup", False)])
def test_other_runs_do_not_hide_the_last_rollout(tmp_path, what, test):
    other = keep(tmp_path, what, test=test)
    assert store.last_rollout(str(tmp_path)) == other
    rollout = keep(tmp_path, after_s=10)
    keep(tmp_path, what, after_s=20, test=test)
    assert store.last_rollout(str(tmp_path)) == rollout


def test_plans_push_no_rollout_out(tmp_path):
    for number in range(240):  # 120 rollouts, then 120 plans
        (tmp_path / f"rollout-20250101T{number:06}Z.json").write_text(json.dumps({"what": "rollout", "test": number >= 120}))
        (tmp_path / f"rollout-20250101T{number:06}Z.log").touch()
    (tmp_path / "mine.txt").touch()
    store.prune(str(tmp_path))
    for suffix in ("json", "log"):
        assert sorted(int(path.name[17:23]) for path in tmp_path.glob(f"*.{suffix}")) == [*range(20, 120), *range(140, 240)]
    assert (tmp_path / "mine.txt").exists()


def test_durations_are_of_the_last_successful_change(tmp_path):
    row = {"component": "kube-scheduler", "process": "restart (flag v)", "result": "new serving"}
    keep(tmp_path, rows=[{**row, "seconds": 9.0}])
    keep(tmp_path, after_s=10, rows=[{**row, "seconds": 1.04}])
    keep(tmp_path, after_s=20, rows=[{**row, "seconds": 60.0, "result": "old serving"}])
    assert store.durations(str(tmp_path)) == {"kube-scheduler restart": 1.04}


@pytest.mark.parametrize("version", ["0.1.0", "0.2.0", "1.0.0", "1.1.0"])
def test_released_records_open(helpers, tmp_path, version):
    text = (helpers.root / f"tests/contract/releases/{version}.record.json").read_text()
    (tmp_path / "rollout-1.json").write_text(text)
    (tmp_path / "last.json").symlink_to("rollout-1.json")
    record = store.last_rollout(str(tmp_path))
    assert record == json.loads(text)
    row = record["rows"][0]
    assert row["to"]["generation"][:8] in summary.summary(record)
    assert row["component"] in page.build(record, summary.verdict(record))
    assert store.durations(str(tmp_path))[f"{row['component']} {row['process']}"] == row["seconds"]


@pytest.mark.parametrize(
    ("text", "kind"),
    [(f"All stop.\n{CONFIRM}", "question"), ("The next rollout goes on from there.", "silence"), ("other", None)],
)
def test_released_failures_get_their_kind(tmp_path, text, kind):
    keep(tmp_path, result="failed", failures=[{"node": "master", "state": "a step", "said": text}])
    record = store.last_rollout(str(tmp_path))
    assert record["failures"][0].get("kind") == kind
    assert text.splitlines()[0] in summary.summary(record)
