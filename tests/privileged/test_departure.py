"""Controllers that leave: what goes from their machine, what is kept, and when that is refused."""

import contextlib
import json
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.backup import transfer
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.cluster import identity, revision
from k8s_core.machine.etcd import datadir, members, restart_lock, survey
from k8s_core.machine.generation import adoption, build, service, store
from k8s_core.machine.rehearsal import sandbox
from k8s_core.machine.report import health
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.etcd.transition import MembershipChange
from k8s_core.system import mounts, processes, run, waiting
from k8s_core.system.processes import Process

CLUSTER = {"state": "founded", "since": "then", "nodes": {f"controller-{number}": f"10.8.0.10{number}" for number in (1, 2, 3)}}


@pytest.fixture
def installed(node, components, tmp_path, monkeypatch):
    """Return a function: a component with a live generation, a unit and (of etcd) data."""
    monkeypatch.setattr(service, "UNITS", str(tmp_path / "units"))
    (tmp_path / "units").mkdir()
    node.fake(run.program, return_value=SimpleNamespace(returncode=0, stdout="", stderr=""))
    node.fake(processes.systemctl)
    node.fake(processes.of_unit, return_value=Process("inactive", 0, None))

    def made(name, *layers):
        component = components(*layers)[name]
        store.promote(component["home"], node.run(store.prepare, component))
        (tmp_path / f"units/{name}.service").write_text(Path(component["home"], "live/unit").read_text())
        if name == "etcd":
            data = Path(component["settings"]["data-dir"], "member/wal")
            data.mkdir(parents=True)
            (data / "0.wal").write_text("")
        return component

    return made


STAMP = "20261217T203000Z"
DATA = (
    f"lib/etcd-data.before-{STAMP}/member/snap/db",
    f"lib/etcd-data.before-repair-{STAMP}/member/snap/db",
    f"lib/etcd-data.removed-{STAMP}/etcd-member/snap/db",
    f"lib/etcd-data.restored-{STAMP}/made/member/snap/db",
    f"lib/kubernetes/quarantine/{STAMP}-0123456789ab.json",
    f"snapshots/etcd-{STAMP}-before-3.7.3.db",
    f"scheduled/kubernetes-{STAMP}.tar.age",
    f"scheduled/kubernetes-{STAMP}.json",
    f"scheduled/etcd-{STAMP}.db.gz.part",
)
THEIRS = ("lib/etcd-data.before/member/snap/db", "lib/etcd-data/copy.db", "snapshots/etcd-mine.db", "scheduled/notes.txt")
OWN = {"kube_system": "uid", "etcd_cluster": "c1"}


def heard(*silent, members=(1, 2, 3)):
    listed, asked = [], {}
    for number in members:
        url = f"https://10.8.0.10{number}:2379"
        listed.append(
            {
                "id": f"{number}" * 4,
                "name": f"controller-{number}",
                "peer_urls": [f"https://10.8.0.10{number}:2380"],
                "client_urls": [url],
                "learner": False,
                "started": True,
            }  # fmt: skip
        )
        well = number not in silent
        asked[url] = {"state": "answers" if well else "refuses", "reason": "" if well else "refused", "healthy": well}
        asked[url] |= {"member": f"{number}" * 4} if well else {}
    return {"members": listed, "asked": asked}


def create(tmp_path, *names):
    for name in names:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("secret")


def existing(tmp_path, names):
    return tuple(name for name in names if (tmp_path / name).exists())


@pytest.mark.parametrize("name", ["etcd", "kube-scheduler"])
def test_a_component_is_taken_away_with_its_keys(node, apply, installed, tmp_path, testmode, name):
    component = installed(name)
    earlier = Path(f"{component['home']}.removed-{STAMP}")
    shutil.copytree(component["home"], earlier, symlinks=True)
    ret = apply(testmode, node, "k8s_component.removed", name, component=component)
    assert ret.result is (None if testmode else True), ret.comment
    assert (ret.changes["unit"], ret.changes[f"{component['home']}/live"]) == ("stopped and removed", "deleted")
    assert {path.exists() for path in (Path(component["home"]), earlier, tmp_path / f"units/{name}.service")} == {testmode}


@pytest.fixture
def leaving(node, installed, components, tmp_path):
    """Return a function: the arguments of k8s_etcd.erased for a controller with copies of the data, whose member has left."""
    node.fake(datadir.member, return_value="1111")
    node.fake(datadir.cluster, return_value="c1")
    node.fake(identity.remembered, side_effect=lambda _: dict(OWN))
    node.fake(identity.ask, return_value={**OWN, "empty": False})
    node.fake(revision.regression, return_value="")
    node.fake(survey.survey, return_value=heard(members=[2, 3]))
    node.fake(waiting.tries, side_effect=lambda *_: [0])

    def arguments(**rollout):
        layer = {"rollout": {"snapshots": {"directory": str(tmp_path / "snapshots")}, **rollout}}
        installed("etcd", layer)
        create(tmp_path, *DATA, *THEIRS)
        return {"components": components(layer), "backups": str(tmp_path / "scheduled")}

    return arguments


def test_data_are_deleted_once_a_healthy_quorum_has_them(node, apply, leaving, tmp_path, testmode):
    ret = apply(testmode, node, "k8s_etcd.erased", "erased", **leaving())
    assert (set(ret.changes.values()), len(ret.changes)) == ({"deleted"}, len(DATA) + 1), ret.comment
    left = existing(tmp_path, (*DATA, "lib/etcd-data/member", *THEIRS))
    assert left == ((*DATA, "lib/etcd-data/member", *THEIRS) if testmode else THEIRS)


DOUBTS = {
    "still a member": (survey.survey, heard, "its member has not left etcd"),
    "no quorum": (survey.survey, lambda: heard(2, members=[2, 3]), "no healthy quorum"),
    "nobody responds": (survey.survey, lambda: {"members": None, "asked": {}}, "no member of etcd responds"),
    "no quorum read": (identity.ask, dict, "etcd does not respond"),
    "restored since": (datadir.cluster, lambda: "c0", "not known to have the same data"),
    "another cluster": (identity.ask, lambda: {**OWN, "kube_system": "new", "empty": False}, "not known to have the same data"),
    "empty cluster": (identity.ask, lambda: {**OWN, "kube_system": None, "empty": True}, "not known to have the same data"),
    "older data": (revision.regression, lambda: "have gone back", "not known to have the same data"),
}


@pytest.mark.parametrize("doubt", DOUBTS)
def test_what_may_be_the_last_copy_stays(node, apply, leaving, tmp_path, doubt):
    arguments, (function, response, words) = leaving(), DOUBTS[doubt]
    node.fake(function, return_value=response())
    ret = apply(False, node, "k8s_etcd.erased", "erased", **arguments)
    assert (ret.result, [*ret.changes.values()], existing(tmp_path, DATA)) == (True, ["moved aside"], DATA)
    (log,) = tmp_path.glob("lib/etcd-data.removed-*/etcd-member/wal/0.wal")
    assert words in ret.comment and str(log.parents[2]) in ret.comment and '"delete_data": true' in ret.comment


def test_the_operator_may_have_the_last_copy_deleted(node, apply, leaving, tmp_path):
    arguments = leaving(delete_data=True)
    node.fake(survey.survey, return_value=heard(members=[1]))
    assert apply(False, node, "k8s_etcd.erased", "erased", **arguments).result is True
    assert existing(tmp_path, (*DATA, "lib/etcd-data/member", *THEIRS)) == THEIRS


def test_backups_on_a_shared_file_system_stay(node, apply, leaving, tmp_path, monkeypatch):
    (tmp_path / "mounts").write_text(f"/dev/a / ext4 rw 0 0\nnas:/backups {tmp_path}/scheduled nfs4 rw 0 0\n")
    monkeypatch.setattr(mounts, "MOUNTS", str(tmp_path / "mounts"))
    ret = apply(False, node, "k8s_etcd.erased", "erased", **leaving())
    assert (existing(tmp_path, DATA), "scheduled may be shared" in ret.comment) == (DATA[-3:], True)


def test_credentials_are_deleted_and_those_of_others_named(node, apply, components, tmp_path, monkeypatch, testmode):
    for module, name, path in ((adoption, "HOME", "adoption"), (transfer, "PRIVATE_KEY", "run/key"), (build, "DRAFT", "run/d")):
        monkeypatch.setattr(module, name, str(tmp_path / path))
    node.fake(sandbox.sweep)
    own = (
        *("lib/kubernetes/backup-keys.tar", "lib/kubernetes/backup-rclone.conf", "lib/kubernetes/backup.json"),
        *("adoption/new-keys.json", "run/key", "run/d-99999999-abc/tls.key", f"snapshots/restore-{STAMP}.db.gz"),
        "rehearsals/kubernetes-rehearsal/member/snap/db",
    )
    others = ("lib/kubernetes/generations/my-copy/tls.key", "lib/kubernetes/notes.txt", "rehearsals/other")
    create(tmp_path, *own, *others)
    places = {"snapshots": {"directory": str(tmp_path / "snapshots")}, "rehearsal": {"directory": str(tmp_path / "rehearsals")}}
    name, declared = str(tmp_path / "lib/kubernetes"), components({"rollout": places})
    ret = apply(testmode, node, "k8s_component.credentials_absent", name, components=declared)
    assert (len(ret.changes), existing(tmp_path, (*own, *others))) == (len(own), (*own, *others) if testmode else others)
    assert f"stay in {name}/generations/my-copy." in ret.comment


def test_what_the_formula_did_not_start_is_left_alone(node, apply, components):
    node.fake(processes.of_unit, return_value=Process("active", 77, 1.0))
    ret = apply(False, node, "k8s_component.removed", "kube-scheduler", component=components()["kube-scheduler"])
    assert (ret.result, ret.changes) == (True, {})


def test_the_data_of_an_etcd_that_is_not_adopted_yet_stay(node, apply, components, tmp_path):
    declared = components({"rollout": {"delete_data": True, "snapshots": {"directory": str(tmp_path / "snapshots")}}})
    log = Path(declared["etcd"]["settings"]["data-dir"], "member/wal/0.wal")
    log.parent.mkdir(parents=True)
    log.write_text("")
    ret = apply(False, node, "k8s_etcd.erased", "erased", components=declared)
    assert (ret.result, ret.changes, log.exists()) == (True, {}, True)


def test_a_unit_that_somebody_put_in_the_place_of_the_formulas_stays(node, apply, installed, tmp_path, testmode):
    component, unit = installed("kube-scheduler"), tmp_path / "units/kube-scheduler.service"
    unit.write_text("[Service]\nExecStart=/usr/bin/kube-scheduler\n")
    node.fake(processes.of_unit, return_value=Process("active", 77, 1.0))
    ret = apply(testmode, node, "k8s_component.removed", "kube-scheduler", component=component)
    assert (unit.exists(), "unit" in ret.changes, bool(ret.changes)) == (True, False, True)


@pytest.mark.parametrize(
    ("found", "ignore", "change", "words"),
    [
        (heard(), [], "member 1111 of controller-1 has to leave (its controller is being uninstalled)", None),
        (heard(1), [], "member 1111 of controller-1 has to leave (its controller is being uninstalled)", None),
        (heard(2), [], None, "that would put the quorum at risk: not all other voting members"),
        (heard(2, 3), [], None, "1 of 3 voting members are healthy, 2 are needed"),
        (heard(members=[1]), [], None, "is the last one: removing it would destroy the cluster"),
        ({"members": None, "asked": {}}, [], None, "no member returns the list of members"),
        (heard(members=[1]), ["quorum"], None, None),
        (heard(members=[2, 3]), [], None, None),
    ],
    ids=["all well", "it is stopped", "another is silent", "no quorum", "the last", "nobody answers", "overruled", "it has left"],
)
def test_a_member_whose_loss_would_cost_the_quorum_stays(node, installed, found, ignore, change, words):
    component = installed("etcd", {"rollout": {"ignore": ignore}})
    node.fake(datadir.member, return_value="1111")
    node.fake(survey.survey, return_value=found)
    ret = node.state("k8s_etcd.left", "left", test=True, component=component)
    if words:
        assert ret.result is False and words in ret.comment
        assert '"ignore": ["quorum"]' in ret.comment
        assert node.state("k8s_etcd.dispensable", "dispensable", component=component).result is False
    else:
        assert (ret.result, ret.changes) == ((None, {"1111": change}) if change else (True, {}))


def test_dead_members_are_removed_first_and_running_ones_last(node, components, monkeypatch):
    node.opts["pillar"]["kubernetes_controller_pki"]["cluster.json"] = json.dumps(CLUSTER)
    component = components({"controllers": {"controller-3": None}})["etcd"]
    etcd, made = {"found": heard(3)}, []
    node.fake(survey.survey, side_effect=lambda *args, **kw: etcd["found"])
    released = node.fake(restart_lock.acquire).return_value.end

    def make(component, change, found, directory=None):
        made.append(change.how)
        etcd["found"] = heard(members=[1, 2])

    node.fake(members.make, side_effect=make)
    arguments = {"component": component, "release": False}
    assert node.state("k8s_etcd.settled", "settled", test=True, **arguments).result is None
    ret = node.state("k8s_etcd.settled", "settled", **arguments)
    assert (ret.result, made, released.call_count) == (True, ["remove"], 1)
    assert node.state("k8s_etcd.settled", "settled", **arguments).changes == {}
    etcd["found"] = heard()
    assert node.state("k8s_etcd.settled", "settled", **arguments).changes == {}, "it answers, and its clients need it yet"
    assert node.state("k8s_etcd.settled", "settled", component=component, release=True).result is True
    assert made == ["remove", "release"]


@pytest.mark.parametrize("is_planned", [False, True])
def test_a_member_that_has_to_leave_fails_only_the_dry_run_that_does_not_remove_it(node, components, is_planned):
    node.fake(health.wait, return_value=({}, [Finding(Cause.MEMBERS, "It has to leave.", "release")]))
    arguments = {"components": components(), "mended_before": True, "members_changed_before": is_planned}
    assert node.state("k8s_health.ready", "serves", test=True, **arguments).result is (None if is_planned else False)
    assert node.state("k8s_health.ready", "serves", **arguments).result is False


def test_a_joining_member_removes_no_omitted_one(node, components, tmp_path, monkeypatch):
    monkeypatch.setattr(members, "FIRST_START", str(tmp_path / "first-start"))
    known = {**CLUSTER, "nodes": {**CLUSTER["nodes"], "controller-4": "10.8.0.104"}}
    node.opts["pillar"]["kubernetes_controller_pki"]["cluster.json"] = json.dumps(known)
    node.fake(survey.survey, return_value=heard(4, members=[2, 3, 4]))
    make = node.fake(members.make)
    with pytest.raises(FormulaError, match="deploy remove=controller-4"):
        node.run(members.allow_first_start, components()["etcd"], "/none")
    assert not make.called


@pytest.mark.parametrize("how", ["remove", "relaese"])
def test_only_a_known_change_removes_a_member(node, installed, how):
    component, ask = installed("etcd"), node.fake(etcdctl.ask)
    with contextlib.nullcontext() if how == "remove" else pytest.raises(KeyError):
        node.modules.run(
            members.make, component, MembershipChange(how, "controller-2", "b2", "gone"), {"members": [], "asked": {}}
        )
    assert [call.args[1] for call in ask.call_args_list] == ([["member", "remove", "b2"]] if how == "remove" else [])
