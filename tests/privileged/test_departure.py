"""Controllers that leave: what goes from their machine, what is kept, and when that is refused."""

import contextlib
import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from k8s_core.machine.clients import etcdctl
from k8s_core.machine.etcd import datadir, members, restart_lock, survey
from k8s_core.machine.generation import service, store
from k8s_core.model.etcd.transition import MembershipChange
from k8s_core.system import processes, run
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


def kept(tmp_path, pattern):
    return list((tmp_path / "lib").glob(pattern))


@pytest.mark.parametrize("name", ["etcd", "kube-scheduler"])
def test_a_component_is_taken_away_and_its_data_and_keys_are_moved_aside(node, apply, installed, tmp_path, testmode, name):
    component = installed(name)
    ret = apply(testmode, node, "k8s_component.removed", name, component=component)
    assert ret.result is (None if testmode else True), ret.comment
    assert ret.changes["unit"] == "stopped and removed"
    assert ret.changes[f"{component['home']}/generations"] == "moved aside"
    if not testmode:
        assert not Path(component["home"]).exists()
        assert not (tmp_path / f"units/{name}.service").exists()
        home = Path(component["home"]).name
        assert kept(tmp_path, f"{home}.removed-*/generations/*/start")
        assert bool(kept(tmp_path, "etcd-data.removed-*/etcd-member/wal/0.wal")) is (name == "etcd")
        assert datadir.beside(component) == [] or name != "etcd", "what was removed hinders no new cluster"


def test_the_operator_may_have_all_deleted(node, apply, installed, tmp_path):
    component = installed("etcd", {"rollout": {"delete_data": True}})
    ret = apply(False, node, "k8s_component.removed", "etcd", component=component)
    assert set(ret.changes.values()) == {"stopped and removed", "deleted"}
    assert not kept(tmp_path, "*removed*")
    assert not Path(component["settings"]["data-dir"]).exists()


def test_what_the_formula_did_not_start_is_left_alone(node, apply, components):
    node.fake(processes.of_unit, return_value=Process("active", 77, 1.0))
    ret = apply(False, node, "k8s_component.removed", "kube-scheduler", component=components()["kube-scheduler"])
    assert (ret.result, ret.changes) == (True, {})


def test_the_data_of_an_etcd_that_is_not_adopted_yet_stay(node, apply, components):
    component = components({"rollout": {"delete_data": True}})["etcd"]
    log = Path(component["settings"]["data-dir"], "member/wal/0.wal")
    log.parent.mkdir(parents=True)
    log.write_text("")
    ret = apply(False, node, "k8s_component.removed", "etcd", component=component)
    assert (ret.result, ret.changes, log.exists()) == (True, {}, True)


def test_a_unit_that_somebody_put_in_the_place_of_the_formulas_stays(node, apply, installed, tmp_path, testmode):
    component, unit = installed("kube-scheduler"), tmp_path / "units/kube-scheduler.service"
    unit.write_text("[Service]\nExecStart=/usr/bin/kube-scheduler\n")
    node.fake(processes.of_unit, return_value=Process("active", 77, 1.0))
    ret = apply(testmode, node, "k8s_component.removed", "kube-scheduler", component=component)
    assert (unit.exists(), "unit" in ret.changes, bool(ret.changes)) == (True, False, True)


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


@pytest.mark.parametrize("how", ["remove", "relaese"])
def test_only_a_known_change_removes_a_member(node, installed, how):
    component, ask = installed("etcd"), node.fake(etcdctl.ask)
    with contextlib.nullcontext() if how == "remove" else pytest.raises(KeyError):
        node.modules.run(
            members.make, component, MembershipChange(how, "controller-2", "b2", "gone"), {"members": [], "asked": {}}
        )
    assert [call.args[1] for call in ask.call_args_list] == ([["member", "remove", "b2"]] if how == "remove" else [])
