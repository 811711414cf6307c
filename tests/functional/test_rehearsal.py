"""k8s_rehearsal.passed with generations and stamps on disk real; only the stage, which needs systemd, is stood in for."""

import json
import shutil
from pathlib import Path

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.machine.clients import neighbours, progress, readiness
from k8s_core.machine.etcd import snapshot as etcd_snapshot
from k8s_core.machine.generation import build, disk, store
from k8s_core.machine.rehearsal import exercises, sandbox
from k8s_core.model.controllers.causes import Check, failed
from k8s_core.system import processes
from k8s_core.system.processes import Process

STATE, NAME = "k8s_rehearsal.passed", "generations passed"


class Stage:
    """The stage as the rehearsal finds it: everybody who is ``started`` there is well, but for those in ``sick``."""

    def __init__(self, minion, place):
        self.place, self.started, self.sick, self.up, self.left_out = place, [], {}, False, []
        self.without_memory, self.memory_max_mib = [], None
        minion.fake(sandbox.build, self.build)
        minion.fake(sandbox.bound, self.bound)
        minion.fake(sandbox.out_of_memory, self.out_of_memory)
        minion.fake(sandbox.leave, self.leave)
        minion.fake(sandbox.restore, self.restore)
        minion.fake(sandbox.leave_out, self.leave_out)
        minion.fake(sandbox.adapt, self.adapt)
        minion.fake(sandbox.start, self.start)
        minion.fake(sandbox.inside, self.inside)
        for function in (exercises.apiserver, exercises.controllers, exercises.tokens):
            minion.fake(function, return_value=None)
        minion.fake(processes.of_unit, return_value=Process(pid=1))
        minion.fake(processes.complaint, return_value="its last words")
        minion.fake(readiness.serves, return_value=False)
        minion.fake(neighbours.read, return_value={})
        minion.fake(progress.tell, return_value=None)

    def build(self, addresses, timeout_s, directory):
        self.up, self.addresses = True, addresses
        self.place.mkdir(exist_ok=True)
        return str(self.place)

    def bound(self, memory_max_mib):
        self.memory_max_mib = memory_max_mib

    def out_of_memory(self):
        return self.without_memory

    def leave(self):
        self.up = False

    def restore(self, component, snapshot, member, peer_url=None):
        return f"{self.place}/data"

    def leave_out(self, environment, etcdctl, prefix, leases):
        self.left_out = leases
        return 7

    def adapt(self, component, generation, changed):
        return {**component, "unit_name": f"rehearsal-{component['name']}", "since": 0.0, "plays": generation}

    def start(self, component, data=None, environment=None):
        self.started.append((component["name"], component["plays"]))

    def inside(self, function, component, *args, **kwargs):
        return failed(self.sick[component["name"]]) if component["name"] in self.sick else Check("fine")


@pytest.fixture
def stage(node, tmp_path):
    return Stage(node, tmp_path / "stage")


@pytest.fixture
def declare(components):
    """Return a function: the components of a controller for these layers, rehearsed at once and on empty data."""
    quick = {"rollout": {"rehearsal": {"data": "empty"}}}

    def made(*layers):
        resolved = components(quick, *layers)
        for component in resolved.values():
            component["rehearsal"] |= {"window_s": 0, "timeout_s": 5}
        return resolved

    return made


@pytest.fixture
def live(node, declare):
    """All components are live as they are declared."""
    components = declare()
    for component in components.values():
        name = node.run(store.prepare, component)
        for link in ("live", "good"):
            store.promote(component["home"], name, link=link)
    return components


ONCE = 'To override this for one run: pillar=\'{"kubernetes_controller": {"rollout": '
OFF = ONCE + '{"rehearsal": {"enabled": false}}}}\'.'
CORRECT = (
    "Correct the pillar: without the rehearsal, the cluster would fail in the same way. If the rehearsal only needs more "
    "time, raise kubernetes_controller:rollout:rehearsal:timeout_s."
)
ASK = "This step needs a response from etcd. `salt-run k8s_rollout.status`"
CHANGED = {"scheduler": {"settings": {"v": 4}}}


def stamps(component):
    path = Path(component["home"]) / "rehearsed.json"
    return json.loads(path.read_text()) if path.exists() else {}


def test_what_differs_is_rehearsed_once_with_the_others_as_they_are_live(node, apply, testmode, stage, live, declare):
    components = declare(CHANGED)
    component = components["kube-scheduler"]
    digest = node.run(build.digest, component)
    ret = apply(testmode, node, STATE, NAME, components=components)
    assert ret.result is (None if testmode else True)
    assert ret.changes == {}
    assert disk.links(component["home"])["live"] != digest
    assert not stage.up
    if testmode:
        assert ret.comment == "kube-scheduler would be rehearsed."
        assert stage.started == []
    else:
        said = "kube-scheduler passed on empty data, beside the live etcd, kube-apiserver, kube-controller-manager, in "
        assert ret.comment.startswith(said)
        assert [name for name, _ in stage.started] == ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
        assert dict(stage.started)["kube-scheduler"] == digest
        assert list(stamps(component)) == [digest]
        assert stamps(component)[digest]["data"] == "empty"


def test_sandbox_has_all_addresses_of_the_controller(node, stage, live, declare):
    node.fake("network.ip_addrs", return_value=["10.8.0.101", "192.0.2.5"])
    node.fake("network.ip_addrs6", return_value=["2001:db8::5", "fe80::1"])
    assert node.state(STATE, NAME, components=declare(CHANGED)).result is True
    assert stage.addresses == ["10.8.0.101", "192.0.2.5", "2001:db8::5"]


@pytest.mark.parametrize(
    ("layer", "leases"),
    [
        (CHANGED, ["kube-system/kube-controller-manager", "kube-system/kube-scheduler"]),
        (
            {"scheduler": {"config": {"leaderElection": {"resourceName": "mine"}}}},
            ["kube-system/kube-controller-manager", "kube-system/mine"],
        ),
        (
            {
                "scheduler": {"config": {"leaderElection": {"leaderElect": False}}},
                "controllers": {"controller-2": None, "controller-3": None},
            },
            ["kube-system/kube-controller-manager"],
        ),
        ({"scheduler": {"settings": {"v": 4}, "probe": {"lease": "a/mine"}}}, ["kube-system/kube-controller-manager", "a/mine"]),
    ],
    ids=["as ever", "another lease", "no election", "the operator's"],
)
def test_the_leases_that_the_cast_takes_are_left_out_of_the_copy(node, stage, live, declare, layer, leases):
    components = declare(layer)
    assert node.state(STATE, NAME, components=components).result
    assert stage.left_out == leases


@pytest.fixture
def snapshot(tmp_path):
    """A copy of 3 MiB of data."""
    path = tmp_path / "snapshot.db"
    path.write_bytes(b"0" * 3 * 2**20)
    return str(path)


def test_a_pass_on_a_copy_of_the_data_is_remembered_as_one(node, stage, live, declare, snapshot):
    node.fake(etcd_snapshot.save, return_value=snapshot)
    components = declare(CHANGED, {"rollout": {"rehearsal": {"data": "snapshot"}}})
    ret = node.state(STATE, NAME, components=components)
    assert ret.comment.startswith("kube-scheduler passed on a copy of the data")
    (stamp,) = stamps(components["kube-scheduler"]).values()
    assert stamp["data"] == "snapshot"


def test_a_member_gives_the_copy_where_the_api_servers_identity_does_not(node, stage, live, declare, snapshot):
    def save(component, path, max_mib, directory=None):
        if component["name"] != "etcd":
            raise CommandExecutionError("certificate has expired")
        return snapshot

    node.fake(etcd_snapshot.save, save)
    ret = node.state(STATE, NAME, components=declare(CHANGED, {"rollout": {"rehearsal": {"data": "snapshot"}}}))
    assert ret.comment.startswith("kube-scheduler passed on a copy of the data")


def test_error_about_too_much_data_suggests_an_empty_rehearsal(node, stage, live, declare):
    complaint = "etcd holds 4711 MiB"
    node.fake(etcd_snapshot.save, side_effect=CommandExecutionError(complaint))
    node.fake(readiness.serves, return_value=True)
    ret = node.state(STATE, NAME, components=declare(CHANGED, {"rollout": {"rehearsal": {"data": "snapshot"}}}))
    empty = ONCE + '{"rehearsal": {"data": "empty"}}}}\''
    assert (ret.result, ret.comment) == (False, f"The rehearsal failed: {complaint}. {empty}. Nothing was touched.")


def test_an_etcd_that_gives_no_copy_has_to_answer_first(node, stage, live, declare):
    node.fake(readiness.serves, return_value=True)
    ret = node.state(STATE, NAME, components=declare(CHANGED, {"rollout": {"rehearsal": {"data": "snapshot"}}}))
    assert ret.result is False
    assert ret.comment.startswith("The rehearsal failed: Cannot take a snapshot of etcd: ")
    assert ASK in ret.comment
    assert ONCE not in ret.comment


@pytest.mark.parametrize(("layer", "mib"), [({}, 2048 + 4 * 3), ({"memory_max_mib": 777}, 777)], ids=["by the data", "declared"])
def test_the_memory_of_all_that_is_rehearsed_is_bounded(node, stage, live, declare, snapshot, layer, mib):
    node.fake(etcd_snapshot.save, return_value=snapshot)
    components = declare(CHANGED, {"rollout": {"rehearsal": {"data": "snapshot", **layer}}})
    assert node.state(STATE, NAME, components=components).result is True
    assert stage.memory_max_mib == mib


def test_a_lack_of_memory_is_no_fault_of_a_generation(node, stage, live, declare):
    stage.sick["kube-scheduler"], stage.without_memory = "no process", ["kubernetes-rehearsal-kube-scheduler.service"]
    ret = node.state(STATE, NAME, components=declare(CHANGED))
    assert ret.result is False
    said = "The rehearsal failed: kubernetes-rehearsal-kube-scheduler.service ran out of memory and was killed: "
    assert ret.comment.startswith(said)
    assert "2048 MiB (kubernetes_controller:rollout:rehearsal:memory_max_mib;" in ret.comment
    assert ret.comment.endswith(f"The generation itself was not tested. Nothing was touched. {OFF}")


@pytest.mark.parametrize("error", ["Cannot take a snapshot", "no place"])
def test_an_upgrade_without_a_snapshot_is_refused_with_the_way(live, tmp_path, error):
    component = {**live["kube-apiserver"], "snapshots": {"directory": str(tmp_path / "kept"), "keep": 3}}
    component["etcdctl"] = str(tmp_path / "etcdctl")
    if error == "no place":
        (tmp_path / "kept").touch()
    with pytest.raises(CommandExecutionError) as told:
        etcd_snapshot.keep(component, "kube-apiserver-1.37.3")
    assert error in str(told.value) or "rollout:snapshots:directory)" in str(told.value)
    if error == "no place":
        assert str(told.value).endswith(ONCE + '{"snapshots": {"keep": 0}}}}\'.')
    else:
        assert ASK in str(told.value)
        assert ONCE not in str(told.value)


@pytest.mark.parametrize("what", ["nothing differs", "nothing is live", "switched off"])
def test_nothing_is_rehearsed_where_there_is_nothing_to_protect(node, apply, testmode, stage, declare, request, what):
    if what != "nothing is live":
        request.getfixturevalue("live")
    off = {"rollout": {"rehearsal": {"enabled": False}}}
    components = declare(*([] if what == "nothing differs" else [CHANGED]), *([off] if what == "switched off" else []))
    ret = apply(testmode, node, STATE, NAME, components=components)
    assert (ret.result, ret.changes, ret.comment) == (True, {}, "No rehearsal is needed.")
    assert stage.started == []


def test_failing_component_is_named_and_not_marked_as_rehearsed(node, stage, live, declare):
    stage.sick["kube-scheduler"] = "no process"
    components = declare(CHANGED)
    for _ in range(2):
        ret = node.state(STATE, NAME, components=components)
        assert (ret.result, ret.changes) == (False, {})
        why = f"The rehearsal failed: kube-scheduler: no process. Nothing was touched. {CORRECT}"
        assert ret.comment.splitlines()[0] == why
        assert "\nWhat differs from what runs: " in ret.comment
        assert not stage.up
    assert stamps(components["kube-scheduler"]) == {}
    del stage.sick["kube-scheduler"]
    assert node.state(STATE, NAME, components=components).result is True


def test_sandbox_that_cannot_be_built_is_reported_without_a_traceback(node, stage, live, declare):
    node.fake(sandbox.build, side_effect=CommandExecutionError("ip: no such command"))
    ret = node.state(STATE, NAME, components=declare(CHANGED))
    assert (ret.result, ret.changes) == (False, {})
    assert ret.comment == f"The rehearsal failed: ip: no such command. Nothing was touched. {OFF}"


def test_a_copy_that_finds_no_room_says_so(node, stage, live, declare):
    """Python's error of a whole directory has the reason of each file, and none of its own."""
    reason = "[Errno 28] No space left on device"
    node.fake(sandbox.adapt, side_effect=shutil.Error([("a/start", "b/start", reason)]))
    assert reason in node.state(STATE, NAME, components=declare(CHANGED)).comment


def test_missing_input_is_an_error_but_unknown_in_a_dry_run(node, apply, testmode, stage, live, declare):
    del node.opts["pillar"]["kubernetes_controller_pki"]["scheduler.key"]
    ret = apply(testmode, node, STATE, NAME, again=False, components=declare(CHANGED))
    assert (ret.result, ret.changes) == (None if testmode else False, {})
    assert "scheduler.key" in ret.comment
    assert ret.unknown is testmode
    assert stage.started == []
