"""What the health check asks of etcd. In a sound cluster, nothing that runs by routine may cost more with more data."""

import math

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.machine.backup import scheduled
from k8s_core.machine.clients import apiserver, etcdctl, readiness
from k8s_core.machine.cluster import encrypted
from k8s_core.machine.etcd import datadir, quota
from k8s_core.machine.generation import disk, live
from k8s_core.machine.probe import consensus, damage, extensions, gate, inherited, rbac, space, storage
from k8s_core.machine.report import drift, health
from k8s_core.model.controllers.causes import Cause, Check, failed
from k8s_core.system import processes
from k8s_core.system.processes import Process
from tests.support.compacted_etcd import LARGE, SMALL, URLS, Etcd, Member

STATUS, THOROUGH = {"scan_s": 9}, {"scan_s": math.inf}
STUCK = "cacher (secrets): unexpected ListAndWatch error: failed to list *core.Secret: {}"
RELOADS = 'apiserver_encryption_config_controller_automatic_reloads_total{{apiserver_id_hash="sha256:0",status="{}"}} 1\n'


@pytest.fixture
def etcd():
    return Etcd()


@pytest.fixture
def findings(node, resolve, etcd, monkeypatch):
    """Return a function: what the health check of controller-1 finds, while some of its components fail."""
    monkeypatch.setattr("time.sleep", lambda _: None)
    for function in (health._machine, health._etcd_disk, health._endpoint, health._clock):
        node.fake(function, return_value=())
    node.fake(scheduled.checks, return_value={})
    for function, value in {
        etcdctl.environment: {"ETCDCTL_ENDPOINTS": URLS[0]},
        etcdctl.complaints: {},
        apiserver.request: {"status": 200, "body": RELOADS.format("failure")},
        datadir.has_data: True,
        datadir.member: "1",
        disk.links: {"live": "a", "good": "a"},
        readiness.serves: True,
        space.full: None,
        disk.is_installed: True,
        rbac.missing_rbac: None,
        extensions.blocking_webhook: None,
        extensions.unavailable_apis: (),
        damage.slow_disk: None,
        inherited.environment: {},
        processes.of_unit: Process("active", 1),
        processes.last_error: "",
    }.items():
        node.fake(function, return_value=value)
    node.fake(etcdctl.reach, side_effect=lambda url: {"state": "answers", "reason": ""})
    node.fake(etcdctl.ask, side_effect=etcd.ask)
    node.fake(encrypted._stored, side_effect=etcd.range)
    node.fake(storage._list_error, side_effect=lambda *_: etcd.range() or "")

    def check(failing=(), log=(), may_fail=False, **options):
        node.fake(gate.probe, side_effect=lambda component: (failed if component["name"] in failing else Check)(""))
        node.fake(processes.journal, return_value=[*log])
        answers = node.run(health.run, resolve(), **options)
        results = [answer.finding for answer in answers.values() if answer.finding]
        assert may_fail or [finding for finding in results if finding.cause == Cause.CHECK_FAILED] == []
        return results

    return check


def causes(findings):
    return {finding.cause for finding in findings}


@pytest.mark.parametrize("failing", [(), ("etcd",), ("kube-apiserver",)])
@pytest.mark.parametrize(("size", "options", "scans"), [(LARGE, {}, False), (SMALL, {}, True), (LARGE, THOROUGH, True)])
def test_a_large_etcd_is_scanned_only_on_request(findings, etcd, failing, size, options, scans):
    etcd.size = size
    assert bool(findings(failing, [STUCK.format("conversion webhook failed")], **options)) is bool(failing)
    assert set(etcd.scans) == ({"hash", "range"} if scans else set())


@pytest.mark.parametrize(("size", "scans"), [(LARGE, set()), (SMALL, {"hash", "range"})])
def test_status_and_idle_deploy_scan_only_a_small_etcd(findings, node, resolve, etcd, size, scans):
    etcd.size = size
    assert (findings(**STATUS), set(etcd.scans)) == ([], scans)
    etcd.scans.clear()
    node.fake(health._host, return_value=[])
    node.fake(gate.wait, return_value=Check(""))
    assert (node.run(health.risks, resolve()), node.run(drift._health, resolve()), set(etcd.scans)) == ([], False, scans)


@pytest.mark.parametrize(
    ("flags", "reload"), [({}, "success"), ({"watch-cache": "false"}, "failure"), ({"watch-cache-sizes": "secrets#0"}, "failure")]
)
def test_status_searches_a_large_etcd_if_the_cache_proves_nothing(findings, node, etcd, flags, reload):
    node.fake(live.flags, return_value=flags)
    node.fake(apiserver.request, return_value={"status": 200, "body": RELOADS.format(reload)})
    assert (findings(**STATUS), set(etcd.scans)) == ([], {"range"})


@pytest.mark.parametrize(("present", "expected"), [(2, {Cause.MEMBERS_DIFFER, Cause.MEMBER_DIVERGED}), (1, set())])
def test_status_confirms_different_kept_hashes_by_a_scan(findings, etcd, present, expected):
    etcd.members[URLS[0]].kept[30]["hash"], etcd.members[URLS[0]].scanned = 8, present
    assert (causes(findings(**STATUS)), set(etcd.scans)) == (expected, {"hash"})


@pytest.mark.parametrize(("url", "expected"), [(URLS[0], {Cause.MEMBER_DIVERGED}), (URLS[1], set())])
def test_a_diverged_member_is_noticed_by_the_hash_of_a_compaction(findings, etcd, url, expected):
    etcd.members[url].kept[30]["hash"] = 8
    assert causes(findings()) == {Cause.MEMBERS_DIFFER, *expected}
    assert etcd.scans == []


def test_a_member_that_lost_a_write_is_noticed_by_its_revision(findings, etcd):
    etcd.members[URLS[1]].revision -= 1
    assert causes(findings()) == {Cause.MEMBERS_DIFFER}
    assert etcd.scans == []


@pytest.mark.parametrize(
    "member",
    [Member(kept={}), Member(compacted=30, kept={}), Member(kept={30: {"hash": 8, "compact_revision": 10}})],
    ids=["restarted", "restarted, and yet to compact", "missed a compaction"],
)
def test_a_member_without_a_comparable_hash_is_neither_scanned_nor_blamed(findings, etcd, member):
    etcd.members[URLS[0]] = member
    assert (findings(), etcd.scans) == ([], [])
    etcd.members[URLS[1]].kept[30]["hash"] = 9
    assert (causes(findings()), etcd.scans) == ({Cause.MEMBERS_DIFFER}, [])


@pytest.mark.parametrize("compactions", [{}, {0: 0}, {0: 40, 40: 0}, {0: 35}])
def test_nothing_is_hashed_before_two_compactions_are_known(findings, etcd, compactions):
    etcd.compactions = compactions
    assert (findings(), etcd.scans) == ([], [])


@pytest.mark.parametrize("error", [OSError("reset"), CommandExecutionError("etcd"), KeyError("hunter2"), TimeoutError()])
@pytest.mark.parametrize(
    "function",
    [
        encrypted._stored,
        storage._stuck_caches,
        rbac.missing_rbac,
        extensions.blocking_webhook,
        extensions.unavailable_apis,
        consensus.judge,
        quota.state,
    ],
)
def test_a_check_that_raises_is_unknown_and_prevents_a_reboot(findings, node, resolve, function, error):
    assert findings(**THOROUGH) == []
    node.fake(function, side_effect=error)
    (finding,) = findings(may_fail=True, **THOROUGH)
    assert finding.cause == (Cause.TIMEOUT if isinstance(error, TimeoutError) else Cause.CHECK_FAILED)
    assert "hunter2" not in finding.detail
    assert len(node.run(health.before_reboot, resolve())) == 1


def test_a_member_that_gives_no_hash_is_unknown(findings, etcd, monkeypatch):
    monkeypatch.setattr(etcd, "hash", lambda url, revision: url != URLS[1] and {"hash": 1, "compact_revision": 40})
    (finding,) = findings(may_fail=True, **THOROUGH)
    assert (finding.cause, URLS[1] in finding.detail) == (Cause.CHECK_FAILED, True)


def test_a_scan_that_is_cut_short_is_unknown(findings, node, etcd):
    etcd.size = SMALL
    node.fake(encrypted._stored, return_value=[(b"/registry/secrets/a/b", b"k8s\0")])
    assert causes(findings(scan_s=-1)) == {Cause.TIMEOUT}


@pytest.mark.parametrize("failing", [(), ("kube-apiserver",)])
def test_the_checks_of_an_api_server_that_is_down_are_quiet_only_beside_that_problem(findings, node, failing):
    node.fake(readiness.serves, side_effect=lambda component: component["name"] != "kube-apiserver")
    assert causes(findings(failing, may_fail=True)) == {Cause.NOT_READY if failing else Cause.CHECK_FAILED}


def test_an_unreadable_object_is_noticed_in_the_log(findings, etcd):
    (finding,) = findings(log=[STUCK.format("unable to transform or decode 1 objects: {")])
    assert "cannot read an object of secrets" in finding.detail
    assert (finding.problem("controller-1")["next"], etcd.scans) == ("salt-run k8s_rollout.status", [])
