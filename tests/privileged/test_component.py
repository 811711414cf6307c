"""The process of a component: which binary it was started from, and who holds its port, asked of real processes."""

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from k8s_core.machine.generation import adoption, service, store
from k8s_core.machine.probe import foreign, gate
from k8s_core.system import checksums, processes
from k8s_core.system.processes import Process

S = "kube-scheduler"


@pytest.fixture
def started(node, components):
    """Return a function: start the scheduler's binary (with other bytes at its end, where asked for); component and pid."""
    processes = []

    def start(strange=b""):
        component = components()[S]
        binary = Path(component["binary"])
        put(binary)
        store.promote(component["home"], node.run(store.prepare, component))
        put(binary, strange)
        processes.append(subprocess.Popen([binary, "60"]))
        return component, processes[-1].pid

    yield start
    for process in processes:
        process.kill()
        process.wait()


def put(binary, strange=b""):
    """Put a binary to its place as a fetch does: a file of its own under the same name."""
    scratch = binary.with_suffix(".new")
    shutil.copy(shutil.which("sleep"), scratch)
    with scratch.open("ab") as handle:
        handle.write(strange)
    scratch.rename(binary)


def test_process_of_another_binary_is_detected_after_the_binary_is_restored(node, started):
    component, pid = started(b"strange")
    put(Path(component["binary"]))
    assert service.replaced(component, pid) is True
    node.fake(processes.of_unit, return_value=Process("active", pid, 1.0, binary=f"{component['binary']} (deleted)"))
    answer = node.run(gate.probe, component)
    said = f"process {pid} was not started from release 1.37.2's binary; the next run restarts it"
    assert (answer.ok, answer.message) == (False, said)


def test_a_binary_that_was_fetched_again_as_it_was_is_nothing_to_a_process(started):
    component, pid = started()
    put(Path(component["binary"]))
    assert service.replaced(component, pid) is False


def test_a_binary_that_lies_where_its_process_was_started_from_is_not_read(node, started):
    component, pid = started()
    read = node.fake(checksums.checksum)
    assert service.replaced(component, pid) is False
    assert service.replaced(component, 0) is False
    read.assert_not_called()


@pytest.fixture
def listening():
    """Return a function: listen on an address; the port."""
    sockets = []

    def listen(address):
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        sockets.append(socket.create_server((address, 0), family=family))
        return sockets[-1].getsockname()[1]

    yield listen
    for one in sockets:
        one.close()


@pytest.mark.parametrize(
    ("held", "asked", "counts"),
    [
        ("127.0.0.2", "127.0.0.2", True),
        ("127.0.0.2", "127.0.0.1", False),
        ("127.0.0.2", "0.0.0.0", True),
        ("127.0.0.2", "::", True),
        ("127.0.0.2", None, True),
        ("127.0.0.2", "::1", False),
        ("0.0.0.0", "127.0.0.1", True),
        ("::", "127.0.0.1", True),
        ("::1", "::1", True),
        ("::1", "127.0.0.1", False),
    ],
)
def test_listener_on_another_address_does_not_hold_the_port(listening, held, asked, counts):
    port = listening(held)
    holder = processes.listener(port, asked)
    assert (holder.pid == os.getpid()) if counts else holder is None


@pytest.mark.parametrize("name", ["kube-apiserver", "etcd", S])
def test_load_balancer_on_another_address_is_no_foreign_process(node, components, monkeypatch, listening, name):
    component = {**components()[name], "adopt": False, "port": listening("127.0.0.2"), "address": "127.0.0.1"}
    node.fake(processes.of_unit, return_value=Process("inactive"))
    for address, found in (("127.0.0.1", False), ("127.0.0.2", True)):
        component |= {"address": address, "settings": {"bind-address": address}}
        said = foreign.process(component)
        assert bool(said) is found
        assert not found or f"port {component['port']} is held by process {os.getpid()}" in said


def test_a_static_pod_is_adopted_with_its_flags(node, components, tmp_path):
    binary = tmp_path / "kube-apiserver"
    shutil.copy(os.path.realpath(sys.executable), binary)
    code = "import socket; one = socket.create_server(('127.0.0.1', 0)); print(one.getsockname()[1], flush=True); one.accept()"
    words = [binary, "-c", code, "--service-cluster-ip-range=10.96.0.0/12"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, env={"PYTHONHOME": sys.base_prefix}) as process:
        component = {**components()["kube-apiserver"], "adopt": True, "port": int(process.stdout.readline())}
        node.fake(processes.of_unit, return_value=Process("inactive"))  # a kubelet started it
        try:
            assert adoption.adopted(component)["service-cluster-ip-range"] == "10.96.0.0/12"
            assert adoption.adopted({**component, "adopt": False}) == {}
        finally:
            process.kill()
    assert adoption.adopted(component) == {}
