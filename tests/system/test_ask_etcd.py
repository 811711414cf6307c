"""etcd asked with a declared client certificate: a real member on the loopback, real certificates that do not fit."""

import os
import signal
import subprocess
import time

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.machine.clients import etcdctl, readiness
from k8s_core.machine.etcd import quota, restart_lock, survey
from k8s_core.machine.generation import build, store
from k8s_core.machine.preflight import etcd_safety
from k8s_core.system import https
from tests.support import TIMEOUT_S


@pytest.fixture(scope="module")
def member(real_binaries, authorities, tmp_path_factory):
    """The port of a one-member etcd that wants client certificates."""
    directory = tmp_path_factory.mktemp("member")
    pair = authorities["etcd"].issue("etcd", ["serverAuth", "clientAuth"], ["127.0.0.1"])
    for name, text in {"ca": authorities["etcd"].crt, "crt": pair.crt, "key": pair.key}.items():
        (directory / name).write_text(text)
    client, peer = "https://127.0.0.1:23790", "http://127.0.0.1:23800"
    flags = {
        "data-dir": directory / "data", "listen-client-urls": client, "advertise-client-urls": client, "listen-peer-urls": peer,
        "client-cert-auth": "true", "trusted-ca-file": directory / "ca",
        "cert-file": directory / "crt", "key-file": directory / "key",
    }  # fmt: skip
    command = [real_binaries["etcd"], *(f"--{flag}={value}" for flag, value in flags.items())]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    yield client
    process.kill()
    process.wait()


@pytest.fixture
def ask(node, components, real_binaries, member):
    """Return a function: what is said of these etcd servers, for the material that the pillar has by now."""

    def asked(*servers, serves=True, managed=False, **material):
        node.opts["pillar"]["kubernetes_controller_pki"] |= material
        node.fake(readiness.serves, return_value=serves)
        resolved = components({"etcd": {"managed": managed, "servers": list(servers or [member])}})
        component = resolved["kube-apiserver"] = {**resolved["kube-apiserver"], "etcdctl": str(real_binaries["etcdctl"])}
        directory = node.run(build.draft, component)
        try:
            return node.run(etcd_safety.access, resolved, directory)
        finally:
            subprocess.run(["rm", "-r", directory], check=True)

    deadline = time.monotonic() + TIMEOUT_S
    while asked() and time.monotonic() < deadline:
        time.sleep(0.2)
    return asked


def test_a_declared_certificate_that_etcd_takes_passes(ask):
    assert ask() == []


@pytest.mark.parametrize(("serves", "managed", "refused"), [(True, True, True), (False, False, True), (False, True, False)])
@pytest.mark.parametrize(
    ("wrong", "reason"),
    [("alien", "alert unknown ca"), ("expired", "alert certificate expired"), ("server", "alert bad certificate")],
)
def test_a_wrong_client_certificate_is_refused_with_etcds_reason(
    ask, authorities, new_authority, wrong, reason, serves, managed, refused
):
    pair = {
        "alien": lambda: new_authority("alien").issue("x"),
        "expired": lambda: authorities["etcd"].issue("x", days=(-5, -1)),
        "server": lambda: authorities["etcd"].issue("x", ["serverAuth"]),
    }[wrong]()
    material = {"apiserver-etcd-client.crt": pair.crt, "apiserver-etcd-client.key": pair.key}
    found = ask(serves=serves, managed=managed, **material)
    assert bool(found) is refused, found
    for line in found:
        assert line.startswith(
            "kubernetes_controller:etcd:servers: 0 of 1 accept the declared client certificate of kube-apiserver"
        )
        assert reason in line
        assert "An API server with this certificate would reach no etcd: declare a certificate from a CA that etcd trusts" in line


def test_a_majority_is_enough_and_less_is_refused_while_this_node_serves(ask, member):
    dead = ["https://127.0.0.1:1", "https://127.0.0.1:2"]
    assert ask(member, f"{member}/", dead[0]) == []
    (line,) = ask(member, *dead)
    assert "1 of 3 accept" in line
    assert "https://127.0.0.1:1: Connection refused" in line
    assert "This step needs a response from etcd. `salt-run k8s_rollout.status` shows which" in line
    assert ask(member, *dead, serves=False) == []
    assert ask(*dead, serves=False) == []


def test_ca_that_did_not_sign_etcds_certificate_is_reported(ask, authorities):
    (line,) = ask(**{"etcd-ca.crt": authorities["front-proxy"].crt})
    assert "certificate verify failed (TLS)" in line


def test_stored_value_is_read_back_and_failures_raise(node, components, real_binaries, ask, member):
    ask()
    component = {
        **components({"etcd": {"managed": False, "servers": [member]}})["kube-apiserver"],
        "etcdctl": str(real_binaries["etcdctl"]),
    }
    with pytest.raises(CommandExecutionError, match="no generation of kube-apiserver with access to etcd is live here"):
        node.run(etcdctl.get, component, "/a/")
    node.run(store.promote, component["home"], node.run(store.prepare, component))
    node.run(etcdctl.put, component, "/a/b", '{"x": "ü"}')
    node.run(etcdctl.put, component, "/b", "c")
    assert node.run(etcdctl.get, component, "/a/") == {"/a/b": '{"x": "ü"}'}
    with pytest.raises(CommandExecutionError, match="nowhere: No such file or directory"):
        node.run(etcdctl.get, {**component, "etcdctl": "/nowhere"}, "/a/")


@pytest.mark.parametrize("allowed", [{}, {"peer-cert-allowed-hostname": "etcd-peer"}], ids=["any certificate", "members only"])
def test_the_api_server_is_no_member_and_nobody_else_need_be(resolve, real_binaries, authorities, tmp_path, allowed):
    """Any certificate of etcd's CA that names no address passes at the peer port otherwise (docs/security.md, On the network)."""
    (tmp_path / "ca").write_text(authorities["etcd"].crt)
    nameless = {"minion": "controller-1", "authority": "etcd", "name": "backup", "common_name": "backup", "sans": []}
    for row in [*resolve(node=None)["pki"]["certificates"], {**nameless, "usage": ["clientAuth"]}]:
        if row["minion"] == "controller-1" and row["authority"] == "etcd":
            names = [san.partition(":")[2].replace("10.8.0.101", "127.0.0.1") for san in row["sans"]]
            pair = authorities["etcd"].issue(row["common_name"], row["usage"], names)
            (tmp_path / f"{row['name']}.crt").write_text(pair.crt)
            (tmp_path / f"{row['name']}.key").write_text(pair.key)
    peer = "https://127.0.0.1:23810"
    flags = {
        "data-dir": tmp_path / "data", "listen-client-urls": "http://127.0.0.1:23811", "listen-peer-urls": peer,
        "advertise-client-urls": "http://127.0.0.1:23811", "initial-advertise-peer-urls": peer,
        "initial-cluster": f"default={peer}", "peer-client-cert-auth": "true",
        "peer-trusted-ca-file": tmp_path / "ca", "peer-cert-file": tmp_path / "etcd-peer.crt",
        "peer-key-file": tmp_path / "etcd-peer.key", **allowed,
    }  # fmt: skip
    command = [real_binaries["etcd"], *(f"--{flag}={value}" for flag, value in flags.items())]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            deadline = time.monotonic() + TIMEOUT_S
            while (found := members(tmp_path, "etcd-peer")) is None and time.monotonic() < deadline:
                time.sleep(0.2)
            assert found == 200
            assert members(tmp_path, "apiserver-etcd-client") is None
            assert members(tmp_path, "backup") == (None if allowed else 200)
        finally:
            process.kill()


def members(directory, name):
    """Ask the peer port for the members, as whoever has this pair."""
    try:
        pair = [str(directory / f"{name}.{part}") for part in ("crt", "key")]
        return https.request("127.0.0.1", 23810, "/members", str(directory / "ca"), pair)["status"]
    except https.NoAnswer:
        return None


@pytest.fixture
def small(node, components, real_binaries):
    """A live member of its own on the loopback, whose quota is 16 MB."""
    url, alone = "https://127.0.0.1:{}".format, {"controller-2": None, "controller-3": None}
    settings = {"quota-backend-bytes": 16_000_000, "listen-client-urls": url(23791), "advertise-client-urls": url(23791)}
    settings |= {"listen-peer-urls": url(23801), "unsafe-no-fsync": True}
    component = components({"controllers": alone, "etcd": {"settings": settings}})["etcd"]
    component |= {"etcdctl": str(real_binaries["etcdctl"]), "address": "127.0.0.1"}
    node.run(store.promote, component["home"], node.run(store.prepare, component))
    first = {"initial-advertise-peer-urls": url(23801), "initial-cluster": f"controller-1={url(23801)}"}
    command = [real_binaries["etcd"], *(f"--{flag}={value}" for flag, value in {**component["settings"], **first}.items())]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    deadline = time.monotonic() + TIMEOUT_S
    while not node.run(quota.ask, component) and time.monotonic() < deadline:
        time.sleep(0.2)
    yield component
    process.kill()
    process.wait()


def test_full_etcd_is_readable_refuses_the_lock_and_recovers_with_more_room(node, small):
    access = node.run(etcdctl.environment, small)
    assert node.run(quota.state, small)[0] is True
    put, value = [small["etcdctl"], "put", "/a"], b"x" * 10**6
    while not (done := subprocess.run(put, env=access, input=value, capture_output=True, check=False)).returncode:
        pass
    assert b"database space exceeded" in done.stderr
    ok, said = node.run(quota.state, small)
    assert not ok and "of 15.3 MiB" in said and "`salt-run k8s_rollout.defragment`" in said
    assert set(node.run(etcdctl.complaints, small).values()) == {None}
    assert all(one["healthy"] for one in node.run(survey.survey, small)["asked"].values())
    with pytest.raises(CommandExecutionError, match="A full etcd cannot store a lock"):
        node.run(restart_lock.acquire, small)
    assert node.run(quota.outlook, small)[0] == "full"
    node.run(quota.compact, small)
    node.run(quota.compact, small)
    node.run(quota.defragment, small)
    assert node.run(quota.outlook, small)[0] == "disarm"
    node.run(quota.disarm, small)
    assert node.run(quota.state, small)[0] is True
    node.run(restart_lock.acquire, small).end()


def test_frozen_holder_notices_that_its_lock_has_expired(node, small):
    holder = node.run(restart_lock.acquire, small)
    node.modules.run(holder.confirm)
    os.kill(holder.pid, signal.SIGSTOP)
    try:
        access = node.run(etcdctl.environment, small)
        subprocess.run([small["etcdctl"], "lease", "revoke", holder.key.rpartition("/")[2]], env=access, check=True)
        assert holder.runs()
        with pytest.raises(CommandExecutionError, match="the restart lock was lost"):
            node.modules.run(holder.confirm)
    finally:
        os.kill(holder.pid, signal.SIGCONT)
        holder.end()
