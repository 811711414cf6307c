"""Each program is pinned at its first use, and no machine runs another file: the real workflows on a simulated cluster."""

import re
import shutil

import pytest

from k8s_core.master.state import pins as stored
from k8s_core.model.config.derive import pins
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.runs.result import Outcome
from k8s_core.system.pki.tree import holders
from tests.support.simulated.operator_machine import disruptions, tree
from tests.support.simulated.simulated_programs import GOOD, DownloadingCluster, sha256
from tests.support.simulated.simulation import Machine, address

API, KUBELET = "kube-apiserver 1.37.2 (amd64)", "kubelet 1.37.2 (amd64)"
NAMES = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl")


@pytest.fixture
def new(tmp_path):
    return DownloadingCluster(tmp_path / "pki", ["c1", "c2"])


@pytest.fixture
def cluster(new):
    assert new.run("deploy").errors == []
    return new


def recorded(cluster):
    return {program: pin["sha256"] for program, pin in stored.read(str(cluster.directory)).items()}


def copy_of(cluster, node):
    return cluster.directory / "hosts" / node / pins.SHARE / pins.FILE


def add_workers(cluster, *names):
    cluster.machines |= {name: Machine() for name in names}
    cluster.declare(workers={name: {"address": address(name)} for name in names})


def forget_pins(cluster):
    """Leave the cluster as release 1.3.0 does."""
    stored.hand_out(str(cluster.directory), ())
    (cluster.directory / pins.FILE).unlink()


def names_both(trace, other="bad"):
    return all(sha256(file) in f"{trace.text}{trace.errors}" for file in (GOOD, other))


def test_first_deploy_pins_each_program_and_gives_the_controllers_a_copy(cluster):
    assert {program.split()[0]: checksum for program, checksum in recorded(cluster).items()} == dict.fromkeys(
        (*NAMES, "etcd"), sha256(GOOD)
    )
    assert {copy_of(cluster, node).read_text() for node in cluster.nodes} == {(cluster.directory / pins.FILE).read_text()}


def test_controllers_that_get_different_files_at_first_run_none_until_the_wrong_one_is_gone(new):
    new.mirror["c2"] = "bad"
    for _ in range(2):
        trace = new.run("deploy")
        assert (trace.outcome, recorded(new), new.running("etcd")) == (Outcome.FAILED, {}, set())
        assert f"{sha256(GOOD)} on c1, {sha256('bad')} on c2" in trace.text
        assert f"{PILLAR}:binaries:checksums:kube-apiserver: a pin in the pillar wins" in trace.text
    new.mirror, new.files = {}, {key: checksum for key, checksum in new.files.items() if key[0] == "c1"}
    assert (new.run("deploy").errors, recorded(new)[API]) == ([], sha256(GOOD))


@pytest.mark.parametrize("has_pins", [True, False])
def test_new_controller_is_held_to_what_the_others_run(cluster, has_pins):
    if not has_pins:
        forget_pins(cluster)
    cluster.declare(["c1", "c2", "c3"])
    cluster.mirror["c3"] = "bad"
    assert names_both(cluster.run("deploy"))
    assert (cluster.machines["c3"].live, copy_of(cluster, "c3").exists()) == ({}, False)
    cluster.mirror.clear()
    assert (cluster.run("deploy").errors, copy_of(cluster, "c3").exists()) == ([], True)


def test_former_controller_keeps_no_copy(cluster):
    cluster.declare(["c1"])
    assert (cluster.run("deploy", remove=("c2",)).errors, copy_of(cluster, "c2").parent.exists()) == ([], False)


def test_existing_cluster_is_pinned_without_a_change_and_not_by_a_plan(cluster):
    add_workers(cluster, "w1")
    assert cluster.run("deploy").errors == []
    pinned = recorded(cluster)
    forget_pins(cluster)
    files, machines, fetches = tree(cluster.directory), disruptions(cluster.snapshot()), [*cluster.fetches]

    def plan():
        trace = cluster.run("deploy", test=True)
        assert [result for result in trace.results if result.outcome is not Outcome.OK] == []
        return next(result.fields["plan"] for result in trace.results if "plan" in result.fields)

    approved = plan()
    assert tree(cluster.directory) == files
    assert cluster.run("deploy", plan=approved).errors == []
    assert (recorded(cluster), disruptions(cluster.snapshot()), cluster.fetches) == (pinned, machines, fetches)
    assert plan() == approved


def test_rehearsal_pins_another_release_before_it_runs_that(cluster):
    other, program = {PILLAR: {"release": "1.37.3"}}, "kube-apiserver 1.37.3 (amd64)"
    cluster.mirror["c2"] = "bad"
    trace = cluster.run("rehearse", pillar=other)
    assert names_both(trace) and ["rehearsal"] not in [getattr(step, "sls", None) for step in trace.steps]
    del cluster.mirror["c2"]
    cluster.files = {key: checksum for key, checksum in cluster.files.items() if checksum == sha256(GOOD)}
    assert (cluster.run("rehearse", pillar=other).errors, recorded(cluster)[program]) == ([], sha256(GOOD))
    assert program in copy_of(cluster, "c2").read_text()


def test_new_pin_is_no_change_in_a_plan_and_reaches_scheduled_backups_with_the_next_renewal(cluster):
    before = cluster.machines["c1"].backup_keys
    assert cluster.run("rehearse", pillar={PILLAR: {"release": "1.37.3"}}).errors == []
    assert {result.outcome for result in cluster.run("deploy", test=True).results} == {Outcome.OK}
    assert cluster.run("renew").errors == []
    assert cluster.machines["c1"].backup_keys != before


def test_pin_in_the_pillar_wins_and_replaces_the_recorded_one_once_it_is_deployed(cluster):
    cluster.mirror = dict.fromkeys(cluster.nodes, "rebuilt")
    cluster.declare(binaries={"checksums": {"kube-apiserver": sha256("rebuilt")}})
    assert (cluster.run("rehearse").errors, recorded(cluster)[API]) == ([], sha256(GOOD))
    assert (cluster.run("deploy").errors, recorded(cluster)[API]) == ([], sha256("rebuilt"))


def test_new_master_holds_new_machines_to_the_pins_of_the_backup(cluster):
    cluster.writes_backups = True
    assert cluster.run("backup").errors == []
    source, pinned = {"file": str(next((cluster.state / "sets").glob("*.tar*")))}, recorded(cluster)
    cluster.machines |= {node: Machine(responds=False) for node in cluster.nodes}
    shutil.rmtree(cluster.directory)
    cluster.directory.mkdir()
    cluster.declare(["c4"])
    cluster.mirror["c4"] = "bad"
    assert names_both(cluster.run("restore", source=source))
    cluster.mirror.clear()
    token = re.search(r"confirm=(\w+)", cluster.run("restore", source=source).text)[1]
    assert tree(cluster.directory) == {}
    assert (cluster.run("restore", source=source, token=token).errors, recorded(cluster)) == ([], pinned)
    assert holders(str(cluster.directory), f"{stored.SHARE}/{stored.FILE}") == ["c4"]


def test_damaged_record_stops_a_deploy_but_no_renewal(cluster):
    (cluster.directory / pins.FILE).write_text('{"kubectl": 1}')
    assert "pins.json is damaged" in cluster.run("deploy").text
    assert cluster.run("renew", force=True).errors == []
    assert API in copy_of(cluster, "c1").read_text()


def test_worker_with_another_file_is_set_aside_and_holds_up_no_other(cluster):
    add_workers(cluster, "w1", "w2", "w3")
    cluster.mirror["w1"] = "bad"
    trace = cluster.run("deploy")
    assert names_both(trace) and [*trace.runs[0].set_aside] == ["w1"]
    assert [name for name in ("w1", "w2", "w3") if cluster.machines[name].kubelet.live] == ["w2", "w3"]
    cluster.mirror.clear()
    assert (cluster.run("deploy").errors, cluster.files["w1", KUBELET]) == ([], sha256(GOOD))


def test_two_workers_that_differ_run_nothing_not_even_in_a_check(cluster):
    add_workers(cluster, "w1", "w2")
    cluster.mirror["w1"] = "bad"
    assert names_both(cluster.run("deploy"))
    cluster.declare(scheduler={"settings": {"v": 3}})  # so that the nodes are checked before the control plane changes
    assert names_both(cluster.run("deploy"))
    assert KUBELET not in recorded(cluster) and not {"k8s_node.check", "k8s_node.update"} & {*cluster.jobs}


def test_controllers_outvote_any_number_of_workers(cluster):
    add_workers(cluster, "w1", "w2", "w3")
    cluster.declare(worker={"on_controllers": True})
    cluster.mirror = dict.fromkeys(("w1", "w2", "w3"), "bad")
    trace = cluster.run("deploy")
    assert (recorded(cluster)[KUBELET], [*trace.runs[0].set_aside]) == (sha256(GOOD), ["w1", "w2", "w3"])


def test_worker_that_claims_a_release_first_or_a_foreign_program_pins_nothing(cluster):
    add_workers(cluster, "w1", "w2", "w3")
    claims = dict.fromkeys((KUBELET, API, "kube-apiserver 1.37.3 (amd64)"), sha256("bad")) | {"kube-proxy 1.37.2 (amd64)": "x"}
    cluster.machines["w1"].kubelet.facts["checksums"] = claims
    cluster.run("deploy")
    assert {*recorded(cluster).values()} == {sha256(GOOD)}


def test_later_worker_is_held_to_the_pin(cluster):
    add_workers(cluster, "w1")
    assert cluster.run("deploy").errors == []
    add_workers(cluster, "w2", "w3")
    cluster.mirror = dict.fromkeys(("w2", "w3"), "bad")
    assert names_both(cluster.run("deploy"))
    assert (recorded(cluster)[KUBELET], ("w2", KUBELET) in cluster.files) == (sha256(GOOD), False)
