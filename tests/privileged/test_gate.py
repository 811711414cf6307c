"""The gate: what has to be seen, how often and for how long, before a component counts as serving; on a clock of its own."""

import datetime
import json
import os
import ssl
import time
from types import SimpleNamespace

import pytest

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import apiserver, readiness
from k8s_core.machine.generation import live, service, store
from k8s_core.machine.probe import diagnosis
from k8s_core.machine.probe import gate as probe_gate
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import Check, failed
from k8s_core.system import files, https, processes, run, waiting
from k8s_core.system.processes import Listener, Process

GATE = {"consecutive": 3, "window_s": 5, "interval_s": 1, "timeout_s": 60}
UNIT = Process("active", pid=7, started=1.0)


class World:
    """A clock, and a component whose answers and process follow it."""

    def __init__(self):
        self.now, self.answers, self.units, self.probed = 1000.0, lambda second: True, lambda second: UNIT, 0

    @property
    def second(self):
        return int(self.now - 1000)

    def monotonic(self):
        return self.now

    def time(self):
        """The wall clock, which somebody sets again and again."""
        return self.now + 3600 * (-1) ** self.second

    def sleep(self, seconds):
        self.now += seconds

    def probe(self, component, since=None, thorough=False):
        self.probed += 1
        ok = bool(self.answers(self.second))
        return Check("served") if ok else failed("connection refused")


@pytest.fixture
def world(node, monkeypatch):
    """The world of one gate; ``wait`` goes through it."""
    world = World()
    clock = SimpleNamespace(monotonic=world.monotonic, sleep=world.sleep, time=world.time)
    monkeypatch.setattr(probe_gate, "time", clock)
    monkeypatch.setattr(probe_gate, "probe", world.probe)
    monkeypatch.setattr(waiting, "time", clock)
    node.fake(readiness.serves, side_effect=lambda component, timeout_s=0: bool(world.answers(world.second)))
    node.fake(processes.of_unit, side_effect=lambda name: world.units(world.second))
    node.fake(processes.complaint, return_value="panic: no such host")
    component = {
        "name": "kube-scheduler",
        "home": "/nowhere",
        "address": "127.0.0.1",
        "port": 1,
        "directories": {"/var/lib/x": "0700"},
    }
    node.fake(processes.last_error, return_value="")
    component["minion"] = "controller-1"
    world.wait = lambda tell=None, since=None, **gate: node.run(
        probe_gate.wait, {**component, "gate": {**GATE, **gate}}, since=since, tell=tell
    )
    return world


def test_one_good_answer_is_not_enough(world):
    assert world.wait().ok is True
    assert (world.probed, world.second) == (6, 5)  # the window is longer than three answers


@pytest.mark.parametrize(("consecutive", "probed"), [(1, 1), (2, 2), (5, 5)])
def test_so_many_answers_in_a_row_are_asked_for(world, consecutive, probed):
    assert world.wait(consecutive=consecutive, window_s=0).ok is True
    assert world.probed == probed


def test_failed_probe_resets_the_count_of_successes(world):
    world.answers = lambda second: second != 2
    assert world.wait(window_s=0).ok is True
    assert world.second == 5


def test_failed_probe_restarts_the_window(world):
    world.answers = lambda second: second != 4
    assert world.wait().ok is True
    assert world.second == 10


def test_gate_fails_without_three_successes_in_a_row(world):
    world.answers = lambda second: second % 3
    found = world.wait()
    assert found.ok is False
    assert "(journal: panic: no such host)" in found.message
    assert 60 <= world.second < 65


def test_flapping_component_is_reported_as_not_steady(world):
    world.answers = lambda second: second % 6
    found = world.wait(window_s=10, timeout_s=20)
    assert (found.ok, found.message) == (False, "not steady: served (journal: panic: no such host)")


def test_crash_loop_ends_the_gate_early(world):
    world.answers = lambda second: False
    world.units = lambda second: UNIT._replace(restarts=second // 2)
    found = world.wait()
    assert (found.ok, "panic: no such host" in found.message) == (False, True)
    assert world.second < 15


def test_a_unit_that_systemd_gave_up_ends_the_gate_at_once(world):
    world.answers, world.units = lambda second: False, lambda second: UNIT._replace(pid=0, state="failed")
    assert world.wait().ok is False
    assert world.second == 0


def test_other_holder_of_the_port_is_named_and_the_generation_is_not_blamed(world, node):
    """All ports are above 1023: whoever listens there while a component restarts keeps it out."""
    world.answers = lambda second: False
    assert world.wait().blames_generation is True
    node.fake(live.flags, return_value={"secure-port": "10259", "bind-address": "10.8.0.101"})
    node.fake(processes.listener, return_value=Listener(4711, "/usr/bin/nc"))
    found = world.wait()
    assert (found.ok, found.blames_generation) == (False, False)
    assert "Port 10259 is held by process 4711 (/usr/bin/nc): stop it, then run this again" in found.message
    node.fake(processes.listener, return_value=Listener(UNIT.pid, "/opt/kube-scheduler"))
    assert world.wait().blames_generation is True
    node.fake(processes.complaint, return_value="Error: listen tcp 10.8.0.101:10259: bind: address already in use")
    assert world.wait().blames_generation is False


@pytest.mark.parametrize(("unit", "is_own"), [("kube-scheduler", True), ("old-kube-scheduler", False)])
def test_unit_that_restarted_since_it_was_observed_holds_its_own_port(world, node, unit, is_own):
    world.answers = lambda second: False
    cgroups = {"/proc/4711/cgroup": f"1:cpu:/\n0::/system.slice/{unit}.service\n"}
    node.fake(live.flags, return_value={"secure-port": "10259", "bind-address": "10.8.0.101"})
    node.fake(processes.listener, return_value=Listener(4711, "/opt/kube-scheduler"))
    node.fake(files.text, lambda path: cgroups.get(path, ""))
    assert ("is held by" not in world.wait().message) is is_own


@pytest.mark.parametrize(("free_mib", "full"), [(0, True), (63, True), (64, False)])
def test_a_full_disk_is_named_and_the_generation_not_blamed(world, monkeypatch, free_mib, full):
    """etcd said only `failed to repair WAL`, and the gate that there is no generation to go back to."""
    world.answers = lambda second: False
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_bavail=free_mib * 256, f_frsize=4096))
    found = world.wait()
    assert found.blames_generation is not full
    assert (f". /var/lib/x has {free_mib} MiB free: free up space, then run this again" in found.message) is full


@pytest.mark.parametrize(
    ("cause", "since", "gives_up"), [("WebhookBlocks", None, True), ("NoQuorum", None, False), ("WebhookBlocks", 1, False)]
)
def test_gate_gives_up_when_waiting_cannot_help(world, node, cause, since, gives_up):
    world.answers = lambda second: False
    node.fake(
        diagnosis.cause,
        return_value=causes.Finding(causes.Cause(cause)),
    )
    answer = world.wait(since=since)
    assert (answer.seconds < 10, answer.blames_generation) == (gives_up, False)
    assert "Next: `" in answer.message


@pytest.mark.parametrize(("age_s", "limited"), [(1, False), (60, True)])
def test_complaints_of_earlier_processes_expire(node, age_s, limited):
    node.fake(processes.of_unit, return_value=Process("active", pid=7, started=time.monotonic() - age_s))
    program = node.fake(run.program, return_value=SimpleNamespace(stdout="", stderr=""))
    processes.complaint("etcd")
    assert any(word.startswith("--since=") for word in program.call_args.args[0]) is limited


def test_journal_begins_within_the_second(node, monkeypatch):
    program = node.fake(run.program, return_value=SimpleNamespace(stdout="", stderr=""))
    monkeypatch.setattr(processes, "time", SimpleNamespace(time=lambda: 1000.5, monotonic=lambda: 50.0))
    processes.journal("etcd", since=40.25)
    assert "--since=@990.750000" in program.call_args.args[0]


@pytest.mark.parametrize(("restarts", "since"), [(0, 995), (1, 990)])
def test_the_journal_of_the_replaced_process_is_not_quoted(node, world, restarts, since):
    world.answers, world.units = lambda second: False, lambda second: Process("active", pid=7, started=995, restarts=restarts)
    complaint = node.fake(processes.complaint, return_value="")
    assert not world.wait(since=990).ok
    assert complaint.call_args.kwargs == {"since": since}


def test_failing_gate_reports_its_reason_periodically(world):
    world.answers, told = lambda second: second >= 40, []
    assert world.wait(tell=told.append).ok
    assert told == ["connection refused"] * 2


def test_late_start_passes_and_its_downtime_is_reported(world):
    world.answers = lambda second: second >= 20
    found = world.wait()
    assert (found.ok, found.downtime_s, found.seconds) == (True, 19.0, 25.0)


# -- one answer ---------------------------------------------------------------------------------------------------------


@pytest.fixture
def probe(node, components, monkeypatch, new_authority):
    """Return a function: what the probe of a scheduler finds for this answer, process and moment."""
    component = components()["kube-scheduler"]
    store.promote(component["home"], node.run(store.prepare, component))
    own = ssl.PEM_cert_to_DER_cert(files.text(f"{component['home']}/live/tls.crt"))
    node.fake(service.replaced, return_value=False)
    monkeypatch.setattr(probe_gate, "_leader", lambda component: "leader controller-2")

    def ask(status=200, certificate=own, since=None, **process):
        node.fake(processes.of_unit, return_value=UNIT._replace(**{"started": 50.0, **process}))
        answer = {"status": status, "body": "[+]ping ok\n[-]leaderElection failed", "certificate": certificate}
        node.fake(https.request, return_value=answer)
        return node.run(probe_gate.probe, component, since=since)

    return ask


def test_an_answer_of_another_server_at_the_same_address_does_not_count(probe):
    assert probe().ok is True
    found = probe(certificate=b"another")
    assert (found.ok, "it serves a certificate other than the live one" in found.message) == (False, True)


def test_the_former_process_does_not_count(probe):
    assert probe(since=49.0).ok is True
    assert probe(since=51.0).finding.detail == "the old process is still running"


@pytest.mark.parametrize("status", [500, 503, 401, 301])
def test_only_status_200_passes_and_the_failed_check_is_named(probe, status):
    found = probe(status)
    assert (found.ok, "[-]leaderElection failed" in found.message) == (False, True)


def test_withheld_reason_of_a_failed_check_is_fetched_with_credentials(node, components):
    withheld = "[+]ping ok\n[-]kms-providers failed: reason withheld\n[-]poststarthook/crd failed: reason withheld\nreadyz failed"
    node.fake(readiness.probe, return_value={"status": 500, "body": withheld})
    why = "kms-provider-0: dial unix /run/kms/kms.sock: connect: connection refused"
    reason = node.fake(apiserver.request, return_value={"status": 500, "body": f"internal server error: {why}\n"})
    node.fake(live.flags, return_value={"secure-port": "6443"})
    node.fake(probe_gate._process_error, return_value="")
    component = components()["kube-apiserver"]
    finding = node.run(probe_gate.probe, component).finding
    assert finding.detail.endswith(
        f"/readyz returned 500 [-]kms-providers failed: {why}; [-]poststarthook/crd failed: reason withheld"
    )
    assert finding.needs == (), "etcd does not explain it"
    reason.assert_called_once_with(component, "/readyz/kms-providers", probe=True)
    reason.side_effect = OSError("timed out")
    assert "[-]kms-providers failed: reason withheld" in node.run(probe_gate.probe, component).message


def test_another_program_in_the_components_place_does_not_count(probe):
    assert "is not kube-scheduler" in probe(binary="/usr/bin/nc").message


def test_systemd_executor_is_not_reported_as_another_program(probe):
    said = "process 7 has not started kube-scheduler yet, it is still /usr/lib/systemd/systemd-executor"
    assert probe(state="activating", binary="/usr/lib/systemd/systemd-executor").finding.detail == said


def test_crash_loop_is_always_reported_with_the_journal(probe, node):
    node.fake(processes.complaint, return_value="failed to repair WAL")
    said = probe(state="activating", binary="/usr/lib/systemd/systemd", restarts=39).message
    assert said.endswith(
        "has not started kube-scheduler yet, it is still /usr/lib/systemd/systemd. The previous one exited: failed to repair WAL"
    )


def test_journal_line_is_quoted_without_its_stack_trace(node):
    reason = '{"level":"fatal","msg":"failed to repair WAL","error":"unexpected EOF"'
    said = SimpleNamespace(stdout=f'started\n{reason},"stacktrace":"go.etcd.io/etcd"}}\nFailed to start\n', stderr="")
    node.fake(run.program, return_value=said)
    assert processes.complaint("etcd", since=1) == reason


@pytest.mark.parametrize(
    ("age_s", "holder", "said"),
    [
        (1, "controller-3_9d", ""),
        (24, "controller-3_9d", ""),
        (31, "controller-3_9d", " s ago by controller-3_9d"),
        (11, "", "by nobody"),
    ],
)
def test_expired_lease_is_a_fault_only_after_time_for_an_election(node, components, age_s, holder, said):
    """CI met the moment between two leaders: the former one had been restarted 15 s before."""
    component = components()["kube-scheduler"]
    renewed = datetime.datetime.now(datetime.timezone.utc) - datetime.timedelta(seconds=age_s)
    spec = {"renewTime": f"{renewed:%Y-%m-%dT%H:%M:%S.%fZ}", "leaseDurationSeconds": 15, "holderIdentity": holder}
    node.fake(apiserver.request, return_value={"status": 200, "body": json.dumps({"spec": spec})})
    leader = probe_gate._leader
    if not said:
        assert leader(component) == "controller-3"
        return
    with pytest.raises(FormulaError, match=said):
        leader(component)


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ('E1224 10:06:36.123456   4242 run.go:72] "command failed" err="no etcd"', 'run.go:72] "command failed" err="no etcd"'),
        ('{"level":"fatal","ts":"2026-12-24T10:06:36Z","msg":"no room"}', '{"level":"fatal","msg":"no room"}'),
        ("panic: no such host", "panic: no such host"),
    ],
)
def test_same_complaint_reads_the_same_on_each_controller(node, line, said):
    node.fake(run.program, return_value=SimpleNamespace(stdout=f"{line}\n    a help text\n", stderr=""))
    assert processes.complaint("kube-apiserver", since=1) == said
