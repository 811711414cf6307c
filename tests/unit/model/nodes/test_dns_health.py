"""A pod that starts is told from one that fails, and the forwarders follow the nodes without following each odd one."""

import pytest

from k8s_core.machine.kubelet import resolvers
from k8s_core.machine.probe import installer
from k8s_core.model.config import resolve
from k8s_core.model.nodes import dns_forwarders, dns_objects, dns_pods
from k8s_core.model.util import clock
from tests.support.simulated.simulated_pillar import DEFAULTS

NOW = 1_800_000_000
ERROR, REBOOT = {"reason": "Error", "exitCode": 1}, {"reason": "Unknown", "exitCode": 255}
SHUTDOWN, KILLED = {"reason": "Completed", "exitCode": 0}, {"reason": "OOMKilled", "exitCode": 137}
A, B, C = "10.0.0.1", "10.0.0.2", "10.0.0.3"


def running(age_s):
    return {"running": {"startedAt": clock.timestamp(NOW - age_s)}}


def waiting(reason):
    return {"waiting": {"reason": reason}}


@pytest.mark.parametrize(
    ("state", "last", "restarts", "is_ready", "age_s", "fault"),
    [
        (running(900), None, 0, True, 900, ""),
        (waiting("ContainerCreating"), None, 0, False, 20, ""),
        (waiting("ContainerCreating"), None, 0, False, 200, "ContainerCreating"),
        (waiting("ImagePullBackOff"), None, 0, False, 20, "ImagePullBackOff"),
        (running(200), None, 0, False, 200, "does not become ready"),
        (waiting("CrashLoopBackOff"), ERROR, 1, False, 5, "exits: Error"),
        ({"terminated": KILLED}, KILLED, 3, False, 1, "lack of memory"),
        (running(2), ERROR, 5, True, 1, "exits: Error"),  # between two crashes
        (running(900), ERROR, 5, True, 900, ""),
        (running(2), ERROR, 1, False, 5, ""),
        (running(2), REBOOT, 5, False, 5, ""),
        (running(2), SHUTDOWN, 5, True, 1, ""),
        (running(2), REBOOT, 1, False, 900, ""),  # its node was down for long
        ({"terminated": SHUTDOWN}, None, 5, False, 5, ""),
        ({"terminated": REBOOT}, None, 5, False, 5, ""),
    ],
)
def test_pod_has_a_fault_only_if_it_crashes_or_is_overdue(state, last, restarts, is_ready, age_s, fault):
    container = {"state": state, "lastState": {"terminated": last} if last else {}, "restartCount": restarts, "ready": is_ready}
    ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": clock.timestamp(NOW - age_s)}
    status = {"containerStatuses": [container], "conditions": [ready]}
    found = dns_pods.summarize({"metadata": {"namespace": "kube-system"}, "spec": {}, "status": status}, NOW)["fault"]
    assert fault in found and bool(found) == bool(fault)


@pytest.mark.parametrize(
    ("former", "nodes", "expected"),
    [
        ("", [[B, A], [A, B]], [A, B]),
        ("", [[A], [A], [B]], [A, B]),  # two sites
        ("", [[A]] * 5 + [[B]], [A]),  # an odd node
        ("", [["127.0.0.1", "::ffff:127.0.0.1", "0.0.0.0", "10.32.0.10", "fe80::1%x {", "}", A]], [A]),
        (f"{A} {B}", [[A], [A]], [A]),
        (f"{A} {B}", [[A], None], [A, B]),
        (f"{A} {B}", [[A], ["127.0.0.1"]], [A, B]),
        (A, [[C], None], [C]),
        (A, [], [A]),
        ("", [[f"10.0.1.{number}"] for number in range(10, 40)], [f"10.0.1.{number}" for number in range(10, 25)]),
    ],
)
def test_forwarders_are_the_common_servers_of_the_nodes(former, nodes, expected):
    cfg = resolve.resolve(DEFAULTS, {"controllers": {"c1": "10.8.0.1"}, "etcd": {"managed": True}})
    state = {"notes": {"good": {"metadata": {"annotations": {dns_objects.INHERITED: former}}}}, "progress": {"pods": {}}}
    by_node = {f"w{number}": given and {"given": given, "upstream": []} for number, given in enumerate(nodes)}
    assert dns_forwarders.choose(cfg, state, by_node) == expected
    assert dns_forwarders.choose(cfg, state, {"w1": {"given": ["127.0.0.53"], "upstream": [C]}}) == [C]


@pytest.mark.parametrize(("flag", "setting", "expected"), [("", "", "127.0.0.1"), ("", "own", B), ("flag", "own", C)])
def test_node_reports_the_file_that_its_kubelet_gives_to_pods(tmp_path, monkeypatch, flag, setting, expected):
    for name, server in {"resolv.conf": "127.0.0.1", "cache": A, "own": B, "flag": C}.items():
        (tmp_path / name).write_text(f"# a comment\nnameserver {server}\n")
    monkeypatch.setattr(resolvers, "RESOLVER", str(tmp_path / "resolv.conf"))
    monkeypatch.setattr(resolvers, "UPSTREAM_FILES", [str(tmp_path / "missing"), str(tmp_path / "cache")])
    monkeypatch.setattr(installer, "kubelet_flags", lambda: {"resolv-conf": flag and str(tmp_path / flag)})
    monkeypatch.setattr(installer, "kubelet_settings", lambda: {"resolvConf": setting and str(tmp_path / setting)})
    assert resolvers.report() == {"given": [expected], "upstream": [A]}
    monkeypatch.setattr(installer, "kubelet_flags", dict)
    assert resolvers.report() == {"given": None, "upstream": []}
