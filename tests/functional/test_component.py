"""k8s_component.running with everything on disk real; only systemd, and the gate that asks the process, are stood in for."""

import json
import os
import shutil
import time
from pathlib import Path
from unittest import mock

import pytest
import salt.payload
from salt.exceptions import CommandExecutionError

from k8s_core.machine.clients import apiserver as clients_apiserver
from k8s_core.machine.clients import etcdctl, progress, readiness
from k8s_core.machine.cluster import identity
from k8s_core.machine.etcd import datadir, leader, members, survey
from k8s_core.machine.generation import build, difference, owners, service, store
from k8s_core.machine.operations import housekeeping
from k8s_core.machine.probe import gate as probe_gate
from k8s_core.machine.probe import redundancy
from k8s_core.machine.rehearsal import sandbox, stamps, steps
from k8s_core.machine.rehearsal.exercises import ExerciseFailed
from k8s_core.machine.report import inspection
from k8s_core.machine.rollout import connections, decision, promotion
from k8s_core.model.controllers.causes import Check, failed
from k8s_core.model.controllers.change import ProcessChange
from k8s_core.model.etcd import first_start
from k8s_core.model.etcd.types import FirstStart
from k8s_core.model.pki import pem
from k8s_core.model.util import clock
from k8s_core.system import https, pillar, processes, salt_minion
from tests.support.component import STATE, Component, Systemd, issue_for_scheduler


@pytest.fixture
def scheduler(node, components, apply):
    """With an API server beside it, without which a scheduler is not rehearsed."""
    api = components()["kube-apiserver"]
    store.promote(api["home"], node.run(store.prepare, api))
    return Component(node, components, apply, "scheduler")


@pytest.fixture
def apiserver(node, components, apply):
    return Component(node, components, apply, "apiserver")


def expected(testmode):
    return None if testmode else True


def test_a_first_start_installs_starts_and_is_good(scheduler, testmode):
    ret = scheduler.try_(testmode)
    name = scheduler.digest()
    assert ret.changes == {
        "generation": {"old": None, "new": name},
        "release": {"old": None, "new": "1.37.2"},
        "process": "start",
    }
    assert ret.result is expected(testmode)
    assert scheduler.links() == ({"live": None, "good": None} if testmode else {"live": name, "good": name})
    assert scheduler.systemd.log == ([] if testmode else ["restart"])
    assert scheduler.systemd.enabled is not testmode


def test_a_changed_flag_is_a_restart_and_exactly_that_flag(scheduler, testmode):
    scheduler.run()
    old, changed = scheduler.digest(), scheduler.declare({"settings": {"v": 4}})
    ret = scheduler.try_(testmode, changed)
    assert ret.changes == {
        "generation": {"old": old, "new": scheduler.digest(changed)},
        "flags": {"v": {"old": None, "new": "4"}},
        "process": "restart (flag v)",
    }
    assert ret.result is expected(testmode)
    assert scheduler.systemd.log == ["restart"] * (1 if testmode else 2)
    live = old if testmode else scheduler.digest(changed)
    assert scheduler.links() == {"live": live, "good": live}


def test_reload_touches_the_files_of_the_former_generation(apiserver, authorities, testmode):
    apiserver.run()
    former = apiserver.home / "generations" / apiserver.digest()
    for path in former.iterdir():
        os.utime(path, (1, 1))
    pid = apiserver.systemd.pid
    new = authorities["kubernetes"].issue("kube-apiserver", ["serverAuth"], ["10.8.0.101"])
    apiserver.minion.opts["pillar"]["kubernetes_controller_pki"] |= {"apiserver.crt": new.crt, "apiserver.key": new.key}
    ret = apiserver.try_(testmode)
    assert ret.changes["process"] == "reload (file tls.crt, file tls.key)"
    assert set(ret.changes["files"]) == {"tls.crt", "tls.key"}
    assert ret.changes["files"]["tls.key"] == "changed (secret, not shown)"
    assert ret.result is expected(testmode)
    assert apiserver.systemd.pid == pid
    assert {path.stat().st_mtime > 1 for path in former.iterdir()} == {not testmode}


def test_second_reload_touches_the_generation_that_the_process_started_from(apiserver, authorities):
    apiserver.run()
    first = apiserver.home / "generations" / apiserver.digest()
    for _ in range(2):
        for path in first.iterdir():
            os.utime(path, (1, 1))
        new = authorities["kubernetes"].issue("kube-apiserver", ["serverAuth"], ["10.8.0.101"])
        apiserver.minion.opts["pillar"]["kubernetes_controller_pki"] |= {"apiserver.crt": new.crt, "apiserver.key": new.key}
        assert apiserver.run().changes["process"].startswith("reload")
        assert all(path.stat().st_mtime > 1 for path in first.iterdir())


def test_process_with_a_replaced_binary_is_restarted_instead_of_reloaded(apiserver, authorities, testmode):
    apiserver.run()
    apiserver.systemd.other_binary = True
    new = authorities["kubernetes"].issue("kube-apiserver", ["serverAuth"], ["10.8.0.101"])
    apiserver.minion.opts["pillar"]["kubernetes_controller_pki"] |= {"apiserver.crt": new.crt, "apiserver.key": new.key}
    ret = apiserver.try_(testmode)
    assert ret.changes["process"] == "restart (file tls.crt, file tls.key, and binary was replaced)"
    assert ret.result is expected(testmode)
    assert apiserver.systemd.log == ["restart"] * (1 if testmode else 2)


def test_what_cannot_be_reloaded_is_a_restart(apiserver, material, testmode):
    apiserver.run()
    apiserver.minion.opts["pillar"]["kubernetes_controller_pki"]["service-account.key"] = material["admin.key"]
    assert apiserver.try_(testmode).changes["process"] == "restart (file service-account.key)"


def test_a_component_is_left_out_of_a_rollout_only_if_nothing_is_to_do(scheduler):
    components = {scheduler.name: scheduler.component}
    assert scheduler.minion.run(decision.due, components) == [scheduler.name]
    scheduler.run()
    assert scheduler.minion.run(decision.due, components) == []


def test_stale_pillar_of_certificates_keeps_a_component_in_the_rollout(scheduler, material, resolve):
    def hear(job):
        scheduler.minion.opts["pillar"]["kubernetes_controller_pki"]["kubernetes-ca.crt"] = material["front-proxy-ca.crt"]
        return scheduler.minion.opts["pillar"]

    scheduler.run()
    scheduler.minion.fake("service.status", return_value=True)
    scheduler.minion.fake(pillar.load, return_value={**resolve(), "components": {scheduler.name: scheduler.component}})
    scheduler.minion.fake(salt_minion.refresh, hear)
    scheduler.minion.fake("k8s_salt.errors", return_value=[])
    assert scheduler.minion.run(inspection.survey, None, (), None, test=True)["due"] == [scheduler.name]


def test_unchanged_component_is_only_checked_for_health(scheduler, testmode):
    scheduler.run()
    ret = scheduler.try_(testmode)
    assert (ret.result, ret.changes) == (True, {})
    assert ret.comment == "kube-scheduler runs as declared: fine"


@pytest.mark.parametrize("serves", [True, False])
def test_housekeeping_records_only_what_serves_and_survives_errors(apiserver, serves, tmp_path, monkeypatch):
    apiserver.run()
    monkeypatch.setattr(build, "DRAFT", str(tmp_path / "draft"))
    orphan = tmp_path / "draft-99999999-x"
    orphan.mkdir()
    apiserver.systemd.sick = None if serves else "down"
    apiserver.systemd.published.reset_mock()
    apiserver.minion.fake(readiness.serves, return_value=serves)
    apiserver.minion.fake(identity.served, return_value={"kube_system": "uid"})
    apiserver.minion.fake(sandbox.sweep, side_effect=RuntimeError)
    apiserver.minion.run(housekeeping.run, {apiserver.name: apiserver.component})
    assert not orphan.exists()
    assert (apiserver.home / "identity.json").exists() is serves
    assert apiserver.systemd.published.called is serves


def test_as_declared_but_not_serving_is_a_failure(scheduler, testmode):
    scheduler.run()
    scheduler.systemd.sick = "/healthz returned 500 [-]informer-sync"
    scheduler.minion.fake(clients_apiserver.request, return_value={"status": 200, "body": "ok"})
    ret = scheduler.try_(testmode)
    assert (ret.result, ret.changes) == (False, {})
    assert ret.comment.startswith("kube-scheduler is as declared but does not serve: /healthz returned 500 [-]informer-sync")
    assert "k8s_rollout.status" in ret.comment


def test_two_probes_that_time_out_are_no_failure(scheduler, testmode):
    scheduler.run()
    stall_s = 2 * https.TIMEOUT_S
    scheduler.minion.fake(
        probe_gate.wait, lambda component, timeout_s, **_: (Check if timeout_s > stall_s else failed)("stalled")
    )
    scheduler.minion.fake(clients_apiserver.request, return_value={"status": 200, "body": "ok"})
    ret = scheduler.try_(testmode)
    assert (ret.result, ret.changes) == (True, {})


def test_a_test_run_does_not_fail_for_what_waits_for_its_api_server(scheduler, testmode):
    scheduler.run()
    scheduler.systemd.sick = "/healthz returned 500 [-]informer-sync"
    scheduler.minion.fake(clients_apiserver.request, side_effect=ConnectionRefusedError("refused"))
    ret = scheduler.try_(testmode)
    assert (ret.result, ret.changes) == (None if testmode else False, {})
    assert ret.comment.startswith("kube-scheduler is as declared but does not serve: /healthz returned 500 [-]informer-sync")


FIRST = {"refusal": None, "before": [], "transient": False}


@pytest.mark.parametrize("sick", [None, "no leader"])
def test_a_member_may_found_a_cluster_for_as_long_as_its_change_takes(node, components, sick, tmp_path, monkeypatch):
    """A failed gate left the permission behind: until the next boot, whatever emptied the directory founded a cluster."""
    component = components({"controllers": {"controller-2": None, "controller-3": None}})["etcd"]
    for function, answer in (
        (datadir.unclaimed, None),
        (identity.differs, None),
        (identity.remember, {}),
        (stamps.needed, False),
        (owners.fix_ownership, {}),
        (first_start.decide, FirstStart(state="new", initial_cluster="ALL")),
    ):
        node.fake(function, return_value=answer)
    file = tmp_path / "first-start.env"
    monkeypatch.setattr(members, "FIRST_START", str(file))
    node.fake(survey.survey, return_value={"members": None, "asked": {}})
    systemd, seen = Systemd(node, component), []
    node.fake(processes.restart, side_effect=lambda name: seen.append(file.read_text()) or systemd.restart(name))
    systemd.sick = sick
    ret = node.state(STATE, "etcd", component=component)
    assert ret.result is (sick is None), ret.comment
    assert "ETCD_INITIAL_CLUSTER_STATE=new\n" in seen[0]
    assert not file.exists()


@pytest.mark.parametrize("stopped", [[], ["https://10.8.0.103:2379"]], ids=["others serve", "another one is stopped"])
def test_a_member_of_etcd_waits_only_for_one_that_does_not_run(node, components, stopped):
    node.fake(etcdctl.closed, side_effect=stopped.__contains__)
    assert promotion._dependency_is_down(components()["etcd"]) is bool(stopped)


def test_a_component_that_stopped_is_started(scheduler, testmode):
    scheduler.run()
    scheduler.systemd.pid = 0
    ret = scheduler.try_(testmode)
    assert ret.changes == {"process": "start (unit was inactive)"}
    assert ret.result is expected(testmode)
    assert scheduler.systemd.log == ["restart"] * (1 if testmode else 2)


@pytest.mark.parametrize(
    ("edit", "changes", "restarts"),
    [
        ({"unit": "edited"}, {"unit": "not a copy of live/unit", "process": "restart (unit)"}, 1),
        ({"enabled": False}, {"unit": "not enabled", "process": "none (unit)"}, 0),
        ({"exposed": True}, {"unit": "readable by others", "process": "none (unit)"}, 0),
        (
            {"other_binary": True},
            {"binary": "not what the process was started from", "process": "restart (binary was replaced)"},
            1,
        ),
    ],
)
def test_an_edited_disabled_or_opened_unit_and_a_strange_binary_are_repaired(scheduler, testmode, edit, changes, restarts):
    scheduler.run()
    for name, value in edit.items():
        setattr(scheduler.systemd, name, value)
    ret = scheduler.try_(testmode)
    assert (ret.result, ret.changes) == (expected(testmode), changes)
    assert scheduler.systemd.log == ["restart"] * (1 if testmode else 1 + restarts)


def test_edited_generation_is_replaced_and_kept_for_the_operator(scheduler, testmode, helpers):
    scheduler.run()
    name = scheduler.digest()
    with (scheduler.home / "live/scheduler.yaml").open("a") as file:
        file.write("edited: true\n")
    before = helpers.tree(scheduler.home / "generations" / name)
    ret = scheduler.try_(testmode)
    assert ret.result is expected(testmode)
    assert "-edited: true" in ret.changes["files"]["scheduler.yaml"]
    assert ret.changes["process"] == "restart (file scheduler.yaml)"
    assert helpers.tree(scheduler.home / "generations" / name) == before
    assert scheduler.links()["live"] == (name if testmode else f"{name}.2")


# -- killed runs ------------------------------------------------------------------------------------------------------


def test_a_run_killed_after_its_promotion_is_finished_by_the_next(scheduler, testmode):
    scheduler.run()
    good, changed = scheduler.digest(), scheduler.declare({"settings": {"v": 4}})
    time.sleep(0.02)  # the times of links are coarser than the clock
    live = scheduler.promote(changed)
    ret = scheduler.try_(testmode, changed)
    assert ret.changes == {"generation": {"old": good, "new": live}, "process": "restart (an earlier run was interrupted)"}
    assert ret.result is expected(testmode)
    assert scheduler.systemd.log == ["restart"] * (1 if testmode else 2)
    assert scheduler.links()["good"] == (good if testmode else live)


def test_a_run_killed_during_its_gate_is_finished_without_another_restart(scheduler, testmode):
    scheduler.run()
    changed = scheduler.declare({"settings": {"v": 4}})
    live = scheduler.promote(changed)
    scheduler.systemd.install_unit(changed)
    time.sleep(0.02)
    scheduler.systemd.restart("kube-scheduler")
    before = list(scheduler.systemd.log)
    ret = scheduler.try_(testmode, changed)
    assert ret.result is expected(testmode)
    assert scheduler.systemd.log == before
    if not testmode:
        assert scheduler.links() == {"live": live, "good": live}


def test_simultaneous_change_is_gated_only_after_all_controllers_have_it(scheduler, testmode):
    scheduler.run()
    told = scheduler.minion.fake(processes.systemctl)
    changed, good = scheduler.declare({"settings": {"v": 4}}), scheduler.links()["good"]
    ret = scheduler.apply(testmode, scheduler.minion, "k8s_component.switched", "kube-scheduler", component=changed)
    assert (ret.result, ret.changes["flags"]) == (expected(testmode), {"v": {"old": None, "new": "4"}})
    if testmode:
        assert not told.called
        return
    assert [one.args for one in told.call_args_list] == [("stop", "kube-scheduler.service")]
    assert scheduler.links() == {"live": f"{scheduler.digest(changed)}", "good": good}
    time.sleep(0.02)
    scheduler.systemd.restart("kube-scheduler")  # as all others do now
    before = list(scheduler.systemd.log)
    assert scheduler.run(changed).result
    assert scheduler.systemd.log == before
    assert scheduler.links()["good"] == scheduler.digest(changed)


def test_power_cut_before_the_unit_is_installed_leads_to_a_restart(scheduler, testmode):
    """It booted with the old unit and the live generation, so its process is younger than the promotion."""
    scheduler.run()
    changed = scheduler.declare({"unit": {"Service": {"Nice": 5}}})
    live = scheduler.promote(changed)
    time.sleep(0.02)
    scheduler.systemd.restart("kube-scheduler")
    before = list(scheduler.systemd.log)
    ret = scheduler.try_(testmode, changed)
    assert ret.result is expected(testmode)
    assert scheduler.systemd.log == before + ([] if testmode else ["restart"])
    if not testmode:
        assert scheduler.links() == {"live": live, "good": live}
        assert scheduler.systemd.unit == scheduler.systemd.live_unit


def test_a_first_run_killed_after_its_promotion_is_finished(scheduler, testmode):
    live = scheduler.promote()
    ret = scheduler.try_(testmode)
    assert ret.changes["generation"] == {"old": None, "new": live}
    assert ret.result is expected(testmode)
    assert scheduler.links()["good"] == (None if testmode else live)


def test_a_declaration_changed_after_a_killed_run_is_a_restart(apiserver, authorities, testmode):
    apiserver.run()
    apiserver.promote(apiserver.declare({"settings": {"v": 4}}))
    apiserver.minion.opts["pillar"]["kubernetes_controller_pki"]["front-proxy-ca.crt"] += authorities["etcd"].crt
    ret = apiserver.try_(testmode, apiserver.declare({"settings": {"v": 4}}))
    assert ret.changes["process"] == "restart (file front-proxy-ca.crt, and an earlier run was interrupted)"
    assert ret.result is expected(testmode)


@pytest.mark.parametrize("when", ["first start", "later"])
def test_a_run_killed_while_it_prepared_leaves_nothing_that_hurts(scheduler, testmode, when):
    if when == "later":
        scheduler.run()
    leftover = scheduler.home / "generations/.prepare-abc"
    leftover.mkdir(parents=True)
    (leftover / "start").write_text("half")
    ret = scheduler.try_(testmode, scheduler.declare({"settings": {"v": 4}}))
    assert ret.result is expected(testmode)
    assert leftover.exists() is testmode


@pytest.mark.parametrize("scratch", [".live.new", ".good.new"])
def test_a_run_killed_between_link_and_rename_leaves_nothing_that_hurts(scheduler, testmode, scratch):
    scheduler.run()
    (scheduler.home / scratch).symlink_to("generations/nowhere")
    ret = scheduler.try_(testmode, scheduler.declare({"settings": {"v": 4}}))
    assert ret.result is expected(testmode)


def test_a_prepared_generation_is_promoted_as_it_is(scheduler, testmode):
    scheduler.minion.run(store.prepare, scheduler.component)
    ret = scheduler.try_(testmode)
    assert (ret.result, ret.changes["process"]) == (expected(testmode), "start")
    if not testmode:
        assert os.listdir(scheduler.home / "generations") == [scheduler.digest()]


def test_a_generation_that_vanished_while_live_is_made_again(scheduler, testmode):
    scheduler.run()
    shutil.rmtree(scheduler.home / "generations" / scheduler.digest())
    ret = scheduler.try_(testmode)
    assert ret.result is expected(testmode)
    if not testmode:
        assert scheduler.links() == {"live": scheduler.digest(), "good": scheduler.digest()}


# -- the order of things ----------------------------------------------------------------------------------------------


def test_the_steps_are_told_in_their_order(apiserver):
    apiserver.run()
    assert apiserver.systemd.steps == ["prepare", "promote", "take_up", "gate", "remember", "done"]
    apiserver.systemd.steps.clear()
    apiserver.minion.fake(readiness.serves, return_value=True)
    take = apiserver.gets_turn()
    changed = apiserver.components({"release": "1.37.3", "rollout": {"turn": {"settle_s": 0.01}}})["kube-apiserver"]
    assert apiserver.run(changed).result is True
    assert apiserver.systemd.steps == [
        "prepare", "rehearse", "snapshot", "turn", "promote", "take_up", "gate", "remember", "settle", "done",
    ]  # fmt: skip
    apiserver.systemd.snapshot.assert_called_once_with({**changed, "job": mock.ANY}, "kube-apiserver-1.37.3")
    take.return_value.end.assert_called_once_with()


@pytest.mark.parametrize("why", ["passed before", "switched off"])
def test_rehearsal_step_is_reported_only_if_it_runs(scheduler, why):
    scheduler.run()
    rehearsal = {"rollout": {"rehearsal": {"enabled": why != "switched off"}}}
    changed = scheduler.components(rehearsal, {"scheduler": {"settings": {"v": 4}}})["kube-scheduler"]
    if why == "passed before":
        new, good = scheduler.digest(changed), scheduler.digest()
        passed = {new: {"generations": {"kube-scheduler": new}, "live": {"kube-scheduler": good}}}
        passed[new]["passed"] = clock.timestamp(time.time())
        (scheduler.home / "rehearsed.json").write_text(json.dumps(passed))
    scheduler.systemd.steps.clear()
    scheduler.systemd.rehearsal.reset_mock()
    assert scheduler.run(changed).result is True
    assert "rehearse" not in scheduler.systemd.steps
    scheduler.systemd.rehearsal.assert_not_called()


def test_what_does_not_pass_its_rehearsal_is_not_promoted(scheduler):
    scheduler.run()
    good = scheduler.digest()
    scheduler.systemd.rehearsal.side_effect = ExerciseFailed(
        "kube-scheduler", "no process (unit is failed): Error: unknown flag: --v"
    )
    ret = scheduler.run(scheduler.declare({"settings": {"v": 4}}))
    assert (ret.result, ret.changes) == (False, {})
    assert "the rehearsal failed: kube-scheduler: no process (unit is failed): Error: unknown flag: --v." in ret.comment
    assert "pillar=" not in ret.comment, "the binary itself refused it: without a rehearsal it would, too"
    assert scheduler.links() == {"live": good, "good": good}
    assert scheduler.systemd.log == ["restart"]


def test_running_component_gets_more_time_than_one_hanging_request_takes(scheduler):
    """Else an API server that is only busy is restarted without the restart lock and whatever its neighbours are."""
    scheduler.run()
    hangs_s = https.TIMEOUT_S
    asked = scheduler.minion.fake(readiness.serves, return_value=False)
    scheduler.run(scheduler.declare({"settings": {"v": 4}}))
    assert asked.call_args.kwargs["timeout_s"] > 2 * hangs_s


def test_a_member_that_goes_back_hands_the_lead_over_first(node, components):
    """As one that goes forward: what a leader that stops was to pass on is lost."""
    done = []
    for function in (
        store.promote,
        service.install_unit,
        owners.fix_ownership,
        leader.hand_over,
    ):
        node.fake(function, lambda *args, _name=function.__name__, **kw: done.append(_name))
    node.fake(processes.restart, lambda name: done.append("restart"))
    node.fake(probe_gate.wait)
    node.run(promotion._restore_good, components()["etcd"], "0123", ProcessChange("restart"))
    assert done[-2:] == ["hand_over", "restart"]
    done.clear()
    node.run(promotion._restore_good, components()["kube-apiserver"], "0123", ProcessChange("restart"))
    assert "hand_over" not in done


def test_a_turn_that_was_lost_is_not_used(scheduler):
    scheduler.run()
    good = scheduler.digest()
    scheduler.minion.fake(readiness.serves, return_value=True)
    take = scheduler.gets_turn(confirmations=0)
    ret = scheduler.run(scheduler.declare({"settings": {"v": 4}}))
    assert (ret.result, ret.changes) == (False, {})
    assert "the restart lock was lost" in ret.comment
    assert scheduler.links() == {"live": good, "good": good}
    take.return_value.end.assert_called_once_with()


def test_lock_lost_after_the_promotion_prevents_the_restart(scheduler):
    scheduler.run()
    good, changed = scheduler.digest(), scheduler.declare({"settings": {"v": 4}})
    scheduler.minion.fake(readiness.serves, return_value=True)
    scheduler.gets_turn(confirmations=1)
    scheduler.systemd.log.clear()
    ret = scheduler.run(changed)
    assert ret.result is False and "the restart lock was lost" in ret.comment
    assert scheduler.systemd.log == []
    assert scheduler.links() == {"live": scheduler.digest(changed), "good": good}
    scheduler.gets_turn()
    assert scheduler.run(changed).result is True
    assert scheduler.systemd.log == ["restart"]
    assert scheduler.links()["good"] == scheduler.digest(changed)


def test_manual_mode_prepares_and_rehearses_and_leaves_the_rest_to_the_operator(scheduler, testmode):
    manual = {"rollout": {"mode": "manual"}}
    assert scheduler.run(scheduler.components(manual)["kube-scheduler"]).changes["process"] == "start"  # nothing runs yet
    good = scheduler.digest()
    changed = scheduler.components(manual, {"scheduler": {"settings": {"v": 4}}})["kube-scheduler"]
    ret = scheduler.try_(testmode, changed)
    assert (ret.result, ret.changes) == (True, {})
    assert "as only a deploy does that (restart (flag v))" in ret.comment
    assert '{"rollout": {"mode": "automatic"}}' in ret.comment
    assert scheduler.links() == {"live": good, "good": good}
    assert (scheduler.home / "generations" / scheduler.digest(changed)).exists() is not testmode


RENEWED = {  # what a run in the mode `renewals` finds, and whether that waits for a deploy
    "the same names": ({}, False),
    "another name": ({"sans": ["kube-scheduler", "other"]}, True),
    "another subject": ({"name": "other"}, True),
    "another use": ({"usage": ["serverAuth", "clientAuth"]}, True),
    "a flag waits, too": ({}, True),
    "a flag waits, too, and the present one ends in days": ({"days": (-360, 5)}, True),
    "another server, too": ({}, True),
    "a CA": ({}, True),
    "a key that belongs to no certificate": ({}, True),
}


def live_texts(component):
    return {path.name: path.read_text() for path in (component.home / "live").iterdir()}


@pytest.mark.parametrize("found", RENEWED)
def test_mode_renewals_promotes_only_certificates(scheduler, authorities, testmode, found):
    layers = [{"rollout": {"mode": "renewals"}}, {"scheduler": {"files": {"shared.key": {"pki": ["service-account.key"]}}}}]
    files, other, waits = scheduler.minion.opts["pillar"]["kubernetes_controller_pki"], {**RENEWED[found][0]}, RENEWED[found][1]

    def issue(days, **other):
        asked = {"name": "kube-scheduler", "usage": ["serverAuth"], "sans": ["kube-scheduler"]} | other
        for name, one in (("scheduler-server", asked), ("scheduler", {"name": "system:kube-scheduler"})):
            pair = authorities["kubernetes"].issue(days=days, **one)
            files.update({f"{name}.crt": pair.crt, f"{name}.key": pair.key})

    issue(days=other.pop("days", (-1, 365)))
    scheduler.run(scheduler.components(*layers)["kube-scheduler"])
    scheduler.minion.fake(steps.beside_live)
    before = live_texts(scheduler)
    issue(days=(-1, 400), **other)
    if "a flag waits, too" in found:
        layers.append({"scheduler": {"settings": {"v": 4}}})
    if found == "another server, too":
        layers.append({"scheduler": {"files": {"kubeconfig": {"kubeconfig": {"server": "https://127.0.0.1:7443"}}}}})
    if found == "a CA":
        files["kubernetes-ca.crt"] += authorities["etcd"].crt
    if found == "a key that belongs to no certificate":
        files["service-account.key"] = authorities["etcd"].issue("another").key
    ret = scheduler.try_(testmode, scheduler.components(*layers)["kube-scheduler"])
    assert ("but not promoted, as only a deploy does that" in ret.comment) is waits, ret.comment
    assert ret.result is expected(testmode)
    after = live_texts(scheduler)
    # A serving certificate for another purpose is a change, and only the client's is renewed then.
    renewed = {"kubeconfig"} if other else {"kubeconfig", "tls.crt", "tls.key"}
    assert {name for name in after if after[name] != before[name]} == (set() if testmode else renewed)
    assert difference.PAIR.sub("", after["kubeconfig"]) == difference.PAIR.sub("", before["kubeconfig"])


@pytest.mark.parametrize("mode", ["manual", "renewals", "automatic"])
def test_a_minor_release_that_waits_on_the_whole_node_is_no_failure(scheduler, mode):
    """The API server waits, too, so the scheduler is refused only if it would be promoted without it."""
    scheduler.run()
    before = scheduler.links()
    ret = scheduler.run(scheduler.components({"release": "1.38.0", "rollout": {"mode": mode}})["kube-scheduler"])
    assert scheduler.links() == before
    assert ret.result is (mode != "automatic")
    assert (
        "not promoted, as only a deploy" if ret.result else "would be newer than this controller's kube-apiserver"
    ) in ret.comment


def test_manual_mode_starts_what_is_good_where_nothing_runs(scheduler, testmode):
    manual = {"rollout": {"mode": "manual"}}
    scheduler.run(scheduler.components(manual)["kube-scheduler"])
    good = scheduler.digest()
    changed = scheduler.components(manual, {"scheduler": {"settings": {"v": 4}}})["kube-scheduler"]
    scheduler.systemd.pid = 0
    ret = scheduler.try_(testmode, changed, again=False)
    assert (ret.result, ret.changes) == (True, {} if testmode else {"process": "start"})
    assert (f"The component was down: generation {good} was started and serves: fine" in ret.comment) is not testmode
    assert scheduler.links() == {"live": good, "good": good}
    assert bool(scheduler.systemd.pid) is not testmode


@pytest.mark.parametrize("pillar_says", ["another", "live", "good"])
def test_manual_mode_finishes_an_interrupted_run_but_promotes_nothing_new(scheduler, testmode, pillar_says):
    manual = {"rollout": {"mode": "manual"}}
    wanted = {name: scheduler.components(manual, {"scheduler": {"settings": {"v": v}}})["kube-scheduler"]
              for name, v in {"good": 3, "live": 4, "another": 5}.items()}  # fmt: skip
    scheduler.run(wanted["good"])
    scheduler.promote(wanted["live"])
    before = scheduler.links()
    ret = scheduler.try_(testmode, wanted[pillar_says])
    if pillar_says == "another":
        assert (ret.result, ret.changes) == (True, {})
        assert "as only a deploy does that (restart (flag v, and an earlier run was interrupted))" in ret.comment
        assert scheduler.links() == before
        assert scheduler.systemd.log == ["restart"]
        return
    assert ret.result is expected(testmode)
    name = scheduler.digest(wanted[pillar_says])
    assert scheduler.links() == (before if testmode else {"live": name, "good": name})


# -- failures ---------------------------------------------------------------------------------------------------------


def test_a_failed_gate_fails_with_the_reason_and_leaves_good(scheduler):
    scheduler.run()
    good, changed = scheduler.digest(), scheduler.declare({"settings": {"v": 4}})
    scheduler.systemd.sick = "no process (unit is failed): unknown flag: --v"
    ret = scheduler.run(changed)
    assert ret.result is False
    assert f"{scheduler.digest(changed)} (restart (flag v)) did not pass its gate in 90.0 s: no process" in ret.comment
    assert f"Rolled back to generation {good}, which does not serve either" in ret.comment
    assert ret.changes == {}
    assert scheduler.links() == {"live": good, "good": good}
    scheduler.systemd.sick = None
    assert scheduler.run(changed).result is True
    assert scheduler.links()["good"] == scheduler.digest(changed)


def test_failed_first_start_still_publishes_the_keys_that_it_accepts(scheduler):
    """It may serve a moment later. The next run asked for that, and refused to go on with the founding."""
    scheduler.systemd.sick = "no answer"
    ret = scheduler.run()
    assert "There is no previous generation to roll back to." in ret.comment
    scheduler.systemd.published.assert_called_once()


@pytest.mark.parametrize("step", [store.promote, store.record_failure])
def test_what_fails_while_going_back_does_not_hide_why(scheduler, step):
    """As with no space left. What was tried, why it failed and what runs is said all the same, and a later run mends it."""
    scheduler.run()
    good, changed = scheduler.digest(), scheduler.declare({"settings": {"v": 4}})

    def full(home, name, *rest, **named):
        if step.__name__ == "record_failure" or name == good:
            raise OSError(28, "No space left on device", home)
        return step(home, name, *rest, **named)

    answer = Check("fine", seconds=1.0)
    scheduler.minion.fake(
        probe_gate.wait, side_effect=[answer._replace(message="no answer", finding=failed("no answer").finding), answer]
    )
    fake = scheduler.minion.fake(step, side_effect=full)
    ret = scheduler.run(changed)
    assert (ret.result, "did not pass its gate in 1.0 s: no answer." in ret.comment) == (False, True), ret.comment
    assert f"{scheduler.home}: No space left on device" in ret.comment
    if step.__name__ == "promote":
        assert f"Cannot roll back to generation {good}: " in ret.comment
        assert scheduler.links() == {"live": scheduler.digest(changed), "good": good}
    else:
        assert (
            f"Rolled back to generation {good}, which serves: fine. The next run tries the failed generation again" in ret.comment
        )
    fake.side_effect = step
    scheduler.minion.fake(
        probe_gate.wait, side_effect=[answer._replace(message="no answer", finding=failed("no answer").finding), answer]
    )
    assert f"Rolled back to generation {good}, which serves: fine" in scheduler.run(changed).comment
    assert scheduler.links() == {"live": good, "good": good}


@pytest.mark.parametrize("held", [True, False])
def test_failure_is_remembered_unless_the_restart_lock_was_lost(scheduler, held):
    scheduler.run()
    changed = scheduler.declare({"settings": {"v": 4}})
    scheduler.minion.fake(readiness.serves, return_value=True)
    scheduler.gets_turn().return_value.runs.return_value = held
    answer = Check("fine", seconds=1.0, downtime_s=0.5)
    scheduler.minion.fake(
        probe_gate.wait, side_effect=[answer._replace(message="no answer", finding=failed("no answer").finding), answer]
    )
    ret = scheduler.run(changed)
    assert ret.result is False
    assert "which serves: fine" in ret.comment
    assert [scheduler.systemd.tell.call_args.kwargs[name] for name in ("seconds", "away_s")] == [2.0, 1.0], "with the way back"
    assert ("The restart lock was lost meanwhile" in ret.comment) is not held
    known = store.failures(str(scheduler.home))
    assert known == ({scheduler.digest(changed): "no answer"} if held else {})


def test_rollback_holds_the_restart_lock_until_load_balancers_have_settled(apiserver):
    apiserver.run()
    apiserver.minion.fake(readiness.serves, return_value=True)
    apiserver.gets_turn().return_value.end.side_effect = lambda: apiserver.systemd.steps.append("release")
    answer = Check("fine", seconds=1.0)
    apiserver.minion.fake(
        probe_gate.wait, side_effect=[answer._replace(message="no answer", finding=failed("no answer").finding), answer]
    )
    changed = apiserver.components({"apiserver": {"settings": {"v": 4}}, "rollout": {"turn": {"settle_s": 0.01}}})[
        "kube-apiserver"
    ]
    apiserver.systemd.steps.clear()
    assert "which serves: fine" in apiserver.run(changed).comment
    assert apiserver.systemd.steps[-4:] == ["go_back", "settle", "failed", "release"]


def test_failed_generation_is_skipped_and_the_good_one_is_started(scheduler, testmode):
    scheduler.run()
    good, changed = scheduler.digest(), scheduler.declare({"settings": {"v": 4}})
    name = scheduler.minion.run(store.prepare, changed)
    store.record_failure(str(scheduler.home), name, "it crashed")
    ret = scheduler.try_(testmode, changed, again=False)
    assert (ret.result, ret.changes) == (False, {})
    assert ret.comment.endswith("The good generation keeps running.")
    scheduler.systemd.pid = 0
    ret = scheduler.try_(testmode, changed, again=False)
    assert ret.result is False
    assert testmode or ret.comment.endswith(f"The component was down: generation {good} was started and serves: fine")
    assert scheduler.links() == {"live": good, "good": good}


def test_a_failed_gate_after_a_reload_is_a_reload_of_the_good_generation(apiserver, authorities):
    apiserver.run()
    good, pid = apiserver.links()["good"], apiserver.systemd.pid
    new = authorities["kubernetes"].issue("kube-apiserver", ["serverAuth"], ["10.8.0.101"])
    apiserver.minion.opts["pillar"]["kubernetes_controller_pki"] |= {"apiserver.crt": new.crt, "apiserver.key": new.key}
    apiserver.systemd.sick = "it serves a certificate other than the live one"
    ret = apiserver.run()
    assert ret.result is False
    assert f"Rolled back to generation {good}" in ret.comment
    assert apiserver.links() == {"live": good, "good": good}
    assert apiserver.systemd.pid == pid


def test_a_gate_that_breaks_is_no_pass_and_no_reason_to_stay(apiserver):
    apiserver.run()
    good, changed = apiserver.links()["good"], apiserver.components({"apiserver": {"settings": {"v": 4}}})["kube-apiserver"]
    answer = Check("fine", seconds=1.0)
    apiserver.minion.fake(probe_gate.wait, side_effect=[TypeError("no number"), answer])
    ret = apiserver.run(changed)
    assert ret.result is False
    assert "no number" in ret.comment
    assert f"Rolled back to generation {good}" in ret.comment
    assert apiserver.links() == {"live": good, "good": good}


def test_a_foreign_process_is_an_error_and_not_touched_until_it_is_adopted(scheduler, testmode, helpers):
    scheduler.systemd.stranger = "kube-scheduler: port 10259 is held by process 7, but not from this formula."
    ret = scheduler.try_(testmode, again=False)
    assert (ret.result, ret.changes) == (False, {})
    assert ret.comment == scheduler.systemd.stranger
    assert not scheduler.home.exists()
    adopted = scheduler.components({"rollout": {"adopt": True}})["kube-scheduler"]
    assert scheduler.try_(testmode, adopted).result is expected(testmode)


@pytest.mark.parametrize("serves", [True, False])
def test_adoption_needs_the_restart_lock_only_for_a_serving_process(scheduler, serves):
    scheduler.systemd.restart("kube-scheduler")  # whatever it is, it was not the formula
    adopted = scheduler.components({"rollout": {"adopt": True}})["kube-scheduler"]
    staged = f"{scheduler.home}/generations/{scheduler.digest(adopted)}"
    asked = scheduler.minion.fake(readiness.foreign_serves, return_value=serves)
    take = scheduler.gets_turn()
    neighbours = scheduler.minion.fake(redundancy.wait, side_effect=CommandExecutionError("controller-2 is not ready"))
    ret = scheduler.run(adopted)
    asked.assert_called_once_with(adopted, staged)
    if not serves:
        assert (ret.result, ret.changes["process"]) == (True, "restart (adopted)")
        take.assert_not_called()
        return
    assert (ret.result, ret.changes) == (False, {})
    assert "controller-2 is not ready" in ret.comment
    assert scheduler.systemd.log == ["restart"]
    take.assert_called_once_with(adopted, staged)
    neighbours.assert_called_once_with(adopted, staged)
    take.return_value.end.assert_called_once_with()
    neighbours.side_effect = None
    assert scheduler.run(adopted).result is True
    assert scheduler.systemd.log == ["restart", "restart"]


@pytest.mark.parametrize("missing", ["material", "binary"])
def test_missing_input_is_an_error_but_unknown_in_a_dry_run(scheduler, testmode, missing):
    if missing == "binary":
        Path(scheduler.component["binary"]).unlink()
        what = f"{scheduler.component['binary']}: No such file or directory. Apply kubernetes_controller.binaries first"
        what = "kube-scheduler 1.37.2 has to be downloaded first" if testmode else what
    else:
        del scheduler.minion.opts["pillar"]["kubernetes_controller_pki"]["scheduler.key"]
        what = "pillar kubernetes_controller_pki:scheduler.key is missing, kube-scheduler needs it."
    ret = scheduler.try_(testmode, again=False)
    assert (ret.result, ret.changes) == (None if testmode else False, {})
    assert what in ret.comment
    assert ret.unknown is testmode


def test_error_that_no_earlier_step_fixes_fails_a_dry_run_too(scheduler, testmode):
    scheduler.component["files"]["extra.yaml"] = {"pillar": "nowhere:at-all"}
    ret = scheduler.try_(testmode, again=False)
    assert (ret.result, ret.changes) == (False, {})
    assert ret.comment == "kube-scheduler: pillar nowhere:at-all: missing, or not a text."


def test_an_error_after_the_promotion_is_a_way_back_and_not_remembered(scheduler):
    """As with no space left in systemd's directory. Else the next restart would run what never passed a gate."""
    scheduler.run()
    good = scheduler.digest()
    scheduler.systemd.refuses = "/etc/systemd/system/kube-scheduler.service: No space left on device"
    changed = scheduler.declare({"unit": {"Service": {"Nice": 5}}})
    ret = scheduler.run(changed)
    assert (ret.result, ret.changes) == (False, {})
    assert f"{scheduler.systemd.refuses}. Rolled back to generation {good}, which serves: fine" in ret.comment
    assert "the next run tries it again" in ret.comment
    assert scheduler.links() == {"live": good, "good": good}
    scheduler.systemd.refuses = None
    assert scheduler.run(changed).result is True
    assert scheduler.links()["good"] == scheduler.digest(changed)


def test_unwritable_directory_is_reported_without_a_traceback(scheduler):
    scheduler.home.parent.mkdir(parents=True, exist_ok=True)
    scheduler.home.write_text("a file")
    ret = scheduler.run()
    assert (ret.result, ret.changes) == (False, {})
    assert str(scheduler.home) in ret.comment


def test_no_secret_is_in_what_a_state_answers(apiserver, material):
    apiserver.run()
    pillar = apiserver.minion.opts["pillar"]["kubernetes_controller_pki"]
    for name in material:
        if name.endswith(".key"):
            pillar[name] = material["admin.key"]
    ret = apiserver.run()
    for name, text in material.items():
        if not name.endswith((".crt", ".pub")):
            assert not [line for line in text.splitlines() if "-----" not in line and line in str(vars(ret))], name


# -- owners and modes -------------------------------------------------------------------------------------------------

BIN = {"user": "bin", "group": "bin"}


@pytest.fixture
def logging(apiserver):
    """An API server that runs, and its audit log."""
    apiserver.run()
    log = Path(next(iter(apiserver.component["directories"]))) / "audit.log"
    log.write_text("{}")
    log.chmod(0o600)
    shutil.chown(log, "daemon", "daemon")
    return apiserver, log


def test_owners_and_modes_of_live_files_are_fixed_without_a_restart(logging, testmode):
    apiserver, log = logging
    shutil.chown(apiserver.home, "root", "games")
    apiserver.home.chmod(0o750)
    shutil.chown(apiserver.home / "live/start", "games")
    log.chmod(0)
    links = apiserver.links()
    ret = apiserver.try_(testmode)
    assert ret.changes == {
        "owners": {
            str(apiserver.home / f"generations/{links['live']}/start"): {"old": "games:daemon 0750", "new": "root:daemon 0750"},
            str(apiserver.home): {"old": "root:games 0750", "new": "root:root 0711"},
            str(log): {"old": "daemon:daemon 0000", "new": "daemon:daemon 0600"},
        },
        "process": "none (owners)",
    }
    assert ret.result is expected(testmode)
    assert (apiserver.links(), apiserver.systemd.log) == (links, ["restart"])
    assert (log.stat().st_mode & 0o777) == (0 if testmode else 0o600)


@pytest.mark.parametrize("why", ["stopped", "another flag", "manual", "failed before", "not rehearsed"])
def test_owners_are_fixed_even_with_another_change_or_a_refusal(logging, testmode, why):
    apiserver, log = logging
    layers = [{"settings": {"v": 4}}] if why not in ("stopped",) else []
    component = apiserver.declare(*layers)
    if why == "stopped":
        apiserver.systemd.pid = 0
    if why == "manual":
        component = {**component, "mode": "manual"}
    if why == "failed before":
        store.record_failure(str(apiserver.home), apiserver.digest(component), "it crashed")
    if why == "not rehearsed":
        apiserver.systemd.rehearsal.side_effect = CommandExecutionError("it did not start")
    shutil.chown(log, "games", "games")
    ret = apiserver.try_(testmode, component, again=False)
    process = {"stopped": "start (unit was inactive)", "another flag": "restart (flag v)", "not rehearsed": "restart (flag v)"}
    if why == "not rehearsed" and not testmode or why in ("manual", "failed before"):
        process = {}
    assert ret.changes.get("process") == process.get(why)
    assert ret.changes["owners"] == {str(log): {"old": "games:games 0600", "new": "daemon:daemon 0600"}}
    assert ret.result is (False if why == "failed before" else None if testmode else why != "not rehearsed")
    assert log.owner() == ("games" if testmode else "daemon")


def test_failure_to_fix_owners_stops_the_promotion(logging):
    apiserver, log = logging
    links = apiserver.links()
    apiserver.minion.fake(owners.fix_ownership, side_effect=CommandExecutionError(f"{log}: Operation not permitted"))
    shutil.chown(log, "games", "games")
    ret = apiserver.run(apiserver.declare({"settings": {"v": 4}}))
    assert (ret.result, ret.changes, ret.comment) == (False, {}, f"kube-apiserver: {log}: Operation not permitted")
    assert (apiserver.links(), apiserver.systemd.log) == (links, ["restart"])


def test_promotion_gives_the_components_files_to_the_new_account(logging, testmode):
    apiserver, log = logging
    component = apiserver.declare(BIN)
    ret = apiserver.try_(testmode, component)
    assert ret.changes["process"].startswith("restart (unit, file ")
    assert "owners" not in ret.changes
    assert ret.result is expected(testmode)
    owner = "daemon" if testmode else "bin"
    assert [(path.owner(), path.group()) for path in (log.parent, log)] == [(owner, owner)] * 2
    assert (apiserver.home / "live/start").group() == owner
    if not testmode:
        assert apiserver.run(apiserver.component).result is True
        assert [(path.owner(), path.group()) for path in (log.parent, log)] == [("daemon", "daemon")] * 2


def test_they_go_back_with_a_failed_gate(logging):
    apiserver, log = logging
    good = apiserver.links()["good"]
    given = []

    def gate(component, since=None, **options):
        given.append(log.owner())
        return (Check if len(given) > 1 else failed)("no answer")._replace(seconds=1.0)

    apiserver.minion.fake(probe_gate.wait, gate)
    ret = apiserver.run(apiserver.declare(BIN))
    assert f"Rolled back to generation {good}, which serves" in ret.comment
    assert given == ["bin", "daemon"]
    assert [(path.owner(), path.group()) for path in (log.parent, log)] == [("daemon", "daemon")] * 2
    assert apiserver.links() == {"live": good, "good": good}


def test_good_generation_is_started_even_if_owners_cannot_be_restored(logging):
    apiserver, log = logging
    good = apiserver.links()["good"]
    apiserver.minion.fake(owners.fix_ownership, side_effect=CommandExecutionError(f"{log}: Operation not permitted"))
    ret = apiserver.run(apiserver.declare(BIN))
    assert f"Cannot roll back to generation {good}: {log}: Operation not permitted" in ret.comment
    assert apiserver.links() == {"live": good, "good": good}
    assert apiserver.systemd.log == ["restart", "restart"]


@pytest.mark.parametrize("pillar", ["as it was killed", "as before"])
def test_run_killed_before_it_changed_owners_is_finished_or_rolled_back(logging, testmode, pillar):
    apiserver, log = logging
    component = apiserver.declare(BIN)
    apiserver.promote(component)
    ret = apiserver.try_(testmode, component if pillar == "as it was killed" else apiserver.component)
    assert "an earlier run was interrupted" in ret.changes["process"]
    assert "owners" not in ret.changes  # the process may still be the former account's
    owner = "bin" if pillar == "as it was killed" and not testmode else "daemon"
    assert [(path.owner(), path.group()) for path in (log.parent, log)] == [(owner, owner)] * 2


def test_process_is_restarted_if_its_account_was_rolled_back(apiserver, testmode):
    """The run that took it back was killed before its restart."""
    apiserver.run()
    apiserver.systemd.other_account = True
    ret = apiserver.try_(testmode)
    assert ret.changes == {"account": "not the one that the process has", "process": "restart (account)"}
    assert ret.result is expected(testmode)
    assert apiserver.systemd.log == ["restart"] * (1 if testmode else 2)


# -- what earlier steps of a rollout would make first ------------------------------------------------------------------


def comes(apiserver, *sans, key=""):
    """Let a test run know that the master would first make another pair."""
    told = dict.fromkeys(["apiserver.crt", "apiserver.key"], {"sans": list(sans), "key": key})
    apiserver.minion.opts["pillar"]["kubernetes_controller_coming"] = {"controller-1": told}


def test_a_test_run_names_the_names_of_a_certificate_that_is_yet_to_be_made(apiserver, authorities):
    pair = authorities["kubernetes"].issue("kube-apiserver", ["serverAuth"], ["kubernetes", "10.8.0.101"])
    pillar = apiserver.minion.opts["pillar"]["kubernetes_controller_pki"]
    pillar |= {"apiserver.crt": pair.crt, "apiserver.key": pair.key}
    apiserver.run()
    alien = authorities["etcd"].issue("what a refused rollout left", ["clientAuth"])
    pillar |= {"apiserver.crt": alien.crt, "apiserver.key": alien.key}
    comes(apiserver, "DNS:k8s.example.org", "IP:10.8.0.101")
    ret = apiserver.try_(True)
    assert (ret.result, ret.changes["process"]) == (None, "reload (file tls.crt, file tls.key)")
    assert ret.changes["files"] == {
        "tls.crt": "a new one, with k8s.example.org and without kubernetes",
        "tls.key": "changed (secret, not shown)",
    }
    comes(apiserver, "DNS:kubernetes", "IP:10.8.0.101")
    assert apiserver.try_(True).changes["files"]["tls.crt"] == "a new one, for the same names"
    comes(apiserver, "DNS:kubernetes", "IP:10.8.0.101", key=pem.public_keys(pair.crt)[0])
    assert apiserver.try_(True).changes == {}, "the master takes back what is live"
    assert "kubernetes" not in apiserver.run().changes["files"]["tls.crt"]["new"], "a real run takes what is there"


def test_a_test_run_tells_what_an_upgrade_changes_before_the_binaries_are_there(apiserver):
    apiserver.run()
    upgrade = apiserver.components({"release": "1.37.9", "apiserver": {"settings": {"v": 4}}}, binaries=False)["kube-apiserver"]
    assert not Path(upgrade["binary"]).exists()
    ret = apiserver.try_(True, upgrade)
    assert (ret.result, ret.changes["process"]) == (None, "restart (release, flag v)")
    assert ret.changes["release"] == {"old": "1.37.2", "new": "1.37.9"}
    assert apiserver.run(upgrade).result is False


def test_a_test_run_judges_an_encryption_key_that_is_yet_to_be_made(apiserver):
    apiserver.run()
    providers = [{"secretbox": {"keys": ["key-9"]}}, {"identity": {}}]
    declared = apiserver.components({"encryption": [{"resources": ["secrets"], "providers": providers}]})["kube-apiserver"]
    apiserver.minion.opts["pillar"]["kubernetes_controller_coming"] = {"controller-1": {"key-9": {"sans": [], "key": ""}}}
    ret = apiserver.try_(True, declared)
    assert ret.result is None
    assert "encryption.yaml" in ret.changes["process"]
    assert apiserver.run(declared).result is False


@pytest.mark.parametrize("process", [os.getpid, os.getppid], ids=["itself", "parallel"])
@pytest.mark.parametrize(("jobs", "told"), [(["20261124205419274372"], "20261124205419274372"), (["1", "2"], "")])
def test_a_component_tells_in_which_job_it_is(minion, jobs, told, process):
    """On a minion whose jobs are threads, several have one process."""
    one = minion()
    sent, noted = one.fake("event.send", return_value=True), Path(one.opts["cachedir"], "proc")
    noted.mkdir(parents=True, exist_ok=True)
    for name, pid in {"20261124205419274371": os.getpid() + os.getppid(), **dict.fromkeys(jobs, process())}.items():
        (noted / name).write_bytes(salt.payload.dumps({"jid": name, "pid": pid}))
    (noted / "20261124205419274374").touch()
    one.run(progress.tell, "etcd", "gate", "waits")
    assert sent.call_args.args[1]["job"] == told


@pytest.fixture
def connected(node, components, apply):
    """A running API server. ``error`` returns why it does not reach its only kubelet."""
    api = Component(node, components, apply, "apiserver")
    api.run()
    api.changed = api.declare({"settings": {"v": 4}})
    node.fake(clients_apiserver.is_ready, return_value=True)
    node.fake(connections._ask, lambda api_server, names=None: {"kubelet w1": api.error()})
    with mock.patch.object(connections, "RECONNECT_S", 0.5):
        yield api


def test_lost_connection_is_rolled_back_until_it_is_accepted(connected):
    good = connected.links()
    connected.error = lambda: "" if connected.links() == good else "x509"
    assert "no longer reaches kubelet w1: x509. Rolled back" in connected.run(connected.changed).comment
    assert "is not tried again" in connected.run(connected.changed).comment and connected.links() == good
    assert connected.run({**connected.changed, "ignore": ["connections"]}).result is True
    assert connected.run().result is True


def test_kubelet_that_dies_during_the_restart_fails_no_change(connected):
    pid = connected.systemd.pid
    connected.error = lambda: "" if connected.systemd.pid == pid else "no route to host"
    assert connected.run(connected.changed).result is True
    assert connected.links()["good"] == connected.digest(connected.changed)


@pytest.mark.parametrize(
    ("days", "sans", "expected"),
    [
        (10, ["kube-scheduler", "more"], ["kubeconfig", "tls.crt", "tls.key"]),
        (10, ["other"], ["kubeconfig"]),
        (1, ["other"], ["kubeconfig", "tls.crt", "tls.key"]),
        (60, ["kube-scheduler"], []),
    ],
    ids=["expiring", "a name would be lost", "last chance", "not urgent"],
)
def test_renewal_after_a_refusal_keeps_the_live_settings(scheduler, authorities, testmode, days, sans, expected):
    issue_for_scheduler(scheduler, authorities, days)
    scheduler.run()
    issue_for_scheduler(scheduler, authorities, 365, sans)
    rehearsal = scheduler.minion.fake(steps.beside_live)
    refused = scheduler.declare(
        {"settings": {"v": 4}, "files": {"kubeconfig": {"kubeconfig": {"server": "https://127.0.0.1:7443"}}}}
    )
    ret = scheduler.apply(testmode, scheduler.minion, "k8s_component.renewed", "renewal", components={scheduler.name: refused})
    assert ret.result is not False and ret.changes == ({scheduler.name: {"renewed": expected}} if expected else {})
    assert rehearsal.called is (days == 10 and not testmode)
    if expected[1:] and not testmode:
        assert scheduler.links() == dict.fromkeys(("live", "good"), scheduler.digest())


@pytest.mark.parametrize("days", [10, 1])
def test_renewal_completes_an_interrupted_promotion_and_changes_no_member(scheduler, authorities, days):
    node = scheduler.minion
    issue_for_scheduler(scheduler, authorities, days)
    scheduler.run()
    changed = scheduler.declare({"settings": {"v": 4}})
    scheduler.promote(changed)
    scheduler.gets_turn()
    node.fake(readiness.serves, return_value=True)
    issue_for_scheduler(scheduler, authorities, 365)
    node.fake(steps.beside_live)
    membership, neighbours = node.fake(members.pending_change), node.fake(redundancy.wait)
    assert scheduler.apply(False, node, "k8s_component.renewed", "renewal", components={scheduler.name: changed}).result
    assert scheduler.links() == dict.fromkeys(("live", "good"), scheduler.digest(changed))
    assert not membership.called
    assert ("neighbours" in neighbours.call_args.args[0]["ignore"]) is (days == 1)


@pytest.mark.parametrize(("has_data", "error"), [(True, "data of another member"), (False, "only a rollout lets it join")])
def test_renewal_starts_etcd_only_on_its_own_data(node, components, has_data, error):
    node.fake(datadir.has_data, return_value=has_data)
    node.fake(members.allow_first_start, side_effect=CommandExecutionError("data of another member"))
    node.fake(members.forbid_first_start)
    plan = promotion.ProcessChange("restart", only_renews=True)
    with pytest.raises(CommandExecutionError, match=error), promotion._join(components()["etcd"], plan, "generation"):
        pass
