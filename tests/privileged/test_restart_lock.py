"""The restart lock: whom it asks before something that serves is interrupted, against real TLS servers on the loopback."""

import http.server
import time
from pathlib import Path

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.machine.clients import etcdctl as clients_etcdctl
from k8s_core.machine.clients import readiness
from k8s_core.machine.etcd import quota, restart_lock
from k8s_core.machine.generation import store
from k8s_core.machine.probe import redundancy
from k8s_core.system import https, processes
from k8s_core.system.processes import Process
from tests.support import TIMEOUT_S

A, S = "kube-apiserver", "kube-scheduler"


@pytest.fixture
def server(https_server, authorities):
    """
    Return a function that starts an HTTPS server on the loopback; it answers ``status``, without a client ``nobody``, and only
    after ``drips_s`` seconds, in which it sends a byte now and then.
    """

    def start(status=200, nobody=None, required=False, authority="kubernetes", drips_s=0):
        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                until = time.monotonic() + drips_s
                while time.monotonic() < until:
                    self.wfile.write(b"H")
                    time.sleep(0.1)
                known = self.connection.getpeercert()
                self.send_response(status if known or nobody is None else nobody)
                self.send_header("Content-Length", "0")
                self.end_headers()

        pair = authorities[authority].issue("server", ["serverAuth"], ["127.0.0.1"])
        return https_server(Handler, pair, authorities[authority], required)

    return start


@pytest.fixture
def prepared(node, components):
    """Return a function: a component with one neighbour on the loopback, and its prepared generation; nothing is live."""

    def made(name, port, *layers, key="port", section=None):
        section = section or {A: "apiserver", "etcd": "etcd", S: "scheduler"}[name]
        component = components({section: {key: port}}, *layers)[name]
        component |= {"address": "127.0.0.1", "neighbours": {"controller-2": "127.0.0.1"}}
        generation = node.run(store.prepare, component)
        return component, f"{component['home']}/generations/{generation}"

    return made


def test_neighbours_are_waited_for_as_long_as_the_pillar_says(node, prepared, server):
    component, _ = prepared(A, server(status=500), {"rollout": {"turn": {"neighbours_timeout_s": 0.5}}})
    store.promote(component["home"], node.run(store.prepare, component))
    began = time.monotonic()
    with pytest.raises(CommandExecutionError) as raised:
        node.run(redundancy.wait, component)
    assert time.monotonic() - began > 0.5
    assert str(raised.value).startswith(
        "controller-2 is not ready (/readyz returned 500). A second API server would be down. Nothing was changed. Waited 0.5 s "
        "(kubernetes_controller:rollout:lock:neighbours_timeout_s). Repair it first: `salt-run k8s_rollout.status` "
        "says what is wrong. To override this for one run: "
    )


def test_a_neighbour_is_asked_at_the_declared_port_and_at_that_of_now(node, prepared, server):
    """As where ``apiserver:port`` changes: some neighbours have had their turn, others not yet."""
    here, there = server(), server(status=500)
    live, _ = prepared(A, here)
    store.promote(live["home"], node.run(store.prepare, live))
    assert node.run(redundancy.refusals, prepared(A, 1)[0]) == []
    assert node.run(redundancy.refusals, prepared(A, here)[0]) == []
    live, _ = prepared(A, there)
    store.promote(live["home"], node.run(store.prepare, live))
    (said,) = node.run(redundancy.refusals, prepared(A, 1)[0])
    assert said.startswith("controller-2 is not ready (")
    assert said.endswith("; /readyz returned 500)")


def test_running_component_that_is_briefly_silent_counts_as_serving(node, prepared, server):
    component, _ = prepared(A, 1)
    store.promote(component["home"], node.run(store.prepare, component))
    process = node.fake(processes.of_unit, return_value=Process(pid=7))
    began = time.monotonic()
    assert readiness.serves(component, timeout_s=1) is False
    assert time.monotonic() - began >= 1
    process.return_value = Process()
    assert readiness.serves(component, timeout_s=60) is False


def test_restart_lock_is_released_if_its_holder_cannot_be_recorded(node, prepared):
    component, _ = prepared(A, 6443)
    store.promote(component["home"], node.run(store.prepare, component))
    etcdctl, holder = Path(component["home"]) / "etcdctl", Path(component["home"]) / "pid"
    Path(component["home"]).chmod(0o777)  # it is nobody who notes it
    etcdctl.write_text(f"#!/bin/sh\necho $$ >{holder}\necho /the/key/lease\nexec sleep 60\n")
    etcdctl.chmod(0o755)
    node.fake(clients_etcdctl.put, side_effect=CommandExecutionError("etcdserver: no leader"))
    node.fake(quota.ask, return_value=[])  # it would run the same program, and replace the holder's pid
    with pytest.raises(
        CommandExecutionError, match="no leader; nothing was touched. This step needs a response from etcd"
    ) as told:
        node.run(restart_lock.acquire, component | {"etcdctl": str(etcdctl)})
    assert "ignore" not in str(told.value)
    assert not Path("/proc", holder.read_text().strip()).exists()


def test_neighbour_that_drips_bytes_counts_as_not_ready(node, prepared, server, monkeypatch):
    """It sent one byte every now and then, and held the restart lock of this node for ever."""
    monkeypatch.setattr(https, "TIMEOUT_S", 0.5)
    component, _ = prepared(A, server(drips_s=TIMEOUT_S))
    store.promote(component["home"], node.run(store.prepare, component))
    began = time.monotonic()
    (said,) = node.run(redundancy.refusals, component)
    assert time.monotonic() - began < TIMEOUT_S
    assert said.startswith("controller-2 is not ready (")


def test_lock_holder_is_not_blocked_by_its_own_warnings(node, prepared):
    """In a long outage etcdctl warns again and again; a full pipe stopped it, and the restart lock with it."""
    component, _ = prepared(A, 6443)
    store.promote(component["home"], node.run(store.prepare, component))
    etcdctl, goes_on = Path(component["home"]) / "etcdctl", Path(component["home"]) / "goes-on"
    Path(component["home"]).chmod(0o777)  # it is nobody who notes it
    etcdctl.write_text(
        '#!/bin/sh\ncase "$*" in *lock*) echo /the/key/lease; yes warning | head -c 1000000 >&2;\n'
        f"touch {goes_on}; echo 'Error: at last' >&2; exec sleep 60 ;; esac\n"
    )
    etcdctl.chmod(0o755)
    turn = node.run(restart_lock.acquire, component | {"etcdctl": str(etcdctl)})
    deadline = time.monotonic() + TIMEOUT_S
    while not goes_on.exists():
        assert time.monotonic() < deadline
        time.sleep(0.05)
    assert turn.runs() is True
    turn.end()
    assert turn.runs() is False


def test_only_the_restart_lock_of_etcd_uses_the_neighbours_as_endpoints(node, prepared):
    """Else the restart lock ends while the member that holds it restarts, and its failure counts as one of the network."""
    component, _ = prepared("etcd", 2379, key="client_port")
    component |= {"address": "10.8.0.101", "neighbours": {"controller-2": "10.8.0.102", "controller-3": "fd00::3"}}
    store.promote(component["home"], node.run(store.prepare, component))
    own = clients_etcdctl.environment(component)
    assert own["ETCDCTL_ENDPOINTS"] == "https://10.8.0.101:2379"
    etcdctl, asked = Path(component["home"]) / "etcdctl", Path(component["home"]) / "asked"
    Path(component["home"]).chmod(0o777)  # it is nobody who notes it
    etcdctl.write_text(
        f'#!/bin/sh\necho "$ETCDCTL_ENDPOINTS" >>{asked}\ncase "$*" in\n'
        "*get*) echo '{}' ;;\n*lock*) echo /the/key/lease; exec sleep 60 ;;\nesac\n"
    )
    etcdctl.chmod(0o755)
    component |= {"etcdctl": str(etcdctl)}
    turn = node.run(restart_lock.acquire, component)  # a lock and a put
    node.run(clients_etcdctl.get, component, "/a/")
    assert turn.runs() is True
    turn.end()
    assert asked.read_text().splitlines() == ["https://10.8.0.101:2379,https://10.8.0.102:2379,https://[fd00::3]:2379"] * 3
    assert clients_etcdctl.environment(component) == own


def test_restart_lock_of_an_api_server_uses_its_own_etcd_servers(node, prepared):
    component, staged = prepared(A, 6443)
    assert node.run(clients_etcdctl.whole, component, staged) == clients_etcdctl.environment(component, staged)


# -- anonymous requests are off -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", [A, S])
@pytest.mark.parametrize("nobody", [401, 403])
def test_neighbours_that_tell_strangers_nothing_are_asked_as_the_api_server(node, prepared, server, name, nobody):
    port = server(nobody=nobody)
    api, component = (prepared(each, port, section="apiserver")[0] for each in (A, name))
    for one in (api, component):
        store.promote(one["home"], node.run(store.prepare, one))
    assert node.run(redundancy.refusals, component) == []


@pytest.mark.parametrize(
    ("answers", "serves"), [({"nobody": 401}, True), ({"status": 500, "nobody": 401}, False), ({"status": 401}, False)]
)
def test_api_server_without_anonymous_access_is_probed_with_credentials(node, prepared, server, answers, serves):
    """It counted as one that does not serve, and so was interrupted without the restart lock."""
    component, _ = prepared(A, server(**answers), {"apiserver": {"settings": {"bind-address": "127.0.0.1"}}})
    store.promote(component["home"], node.run(store.prepare, component))
    assert readiness.serves(component) is serves


# -- what is adopted --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("answers", "serves"),
    [
        ({}, True),
        ({"status": 403}, True),  # it does not answer nobody
        ({"status": 500}, False),
        ({"required": True}, True),  # it answers only whom it knows
        (None, False),
    ],
)
def test_foreign_process_serves_unless_it_responds_with_its_own_error(prepared, server, answers, serves):
    component, staged = prepared(A, 1 if answers is None else server(**answers))
    assert readiness.foreign_serves(component, staged) is serves


@pytest.mark.parametrize(("status", "serves"), [(200, True), (503, False)])
def test_an_etcd_to_be_adopted_is_asked_as_the_member_that_replaces_it(prepared, server, status, serves):
    component, staged = prepared("etcd", server(status=status, required=True, authority="etcd"), key="client_port")
    assert readiness.foreign_serves(component, staged) is serves


@pytest.mark.parametrize("name", [A, S])
def test_adoption_probes_closed_neighbours_with_the_api_servers_identity(node, prepared, server, name):
    port = server(nobody=401)
    api, staged = prepared(A, port)
    if name == S:
        store.promote(api["home"], node.run(store.prepare, api))
        component, staged = prepared(S, port, section="apiserver")
    else:
        component = api
    assert node.run(redundancy.refusals, component, staged) == []


def test_restart_lock_is_requested_with_the_prepared_identity(prepared):
    component, staged = prepared(A, 6443)
    environment = clients_etcdctl.environment(component, staged)
    assert environment["ETCDCTL_CERT"] == f"{staged}/etcd-client.crt"
    with pytest.raises(CommandExecutionError, match="no generation of kube-apiserver with access to etcd is live here"):
        clients_etcdctl.environment(prepared(S, 10259)[0], staged)


def test_without_an_api_server_of_the_formula_there_is_no_neighbour_to_ask(node, components):
    component = components({"apiserver": {"enabled": False}})[S]
    assert component["neighbours"] and component["api"] is None
    assert node.run(redundancy.refusals, component) == []
