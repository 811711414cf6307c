"""An external etcd with authentication enabled: real binaries on the loopback, no nodes."""

import contextlib
import gzip
import json
import os
import subprocess
from types import SimpleNamespace

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.machine.backup import timer
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.etcd import restart_lock, snapshot
from k8s_core.machine.generation import store
from k8s_core.machine.rehearsal import sandbox, scratch
from k8s_core.model.config.derive import schedule
from k8s_core.system import run
from tests.support.loopback import free_url, running

GRANTS = {"objects": ["/registry/"], "locks": ["/registry/", "/kubernetes_controller/"]}  # user: its prefixes


@pytest.fixture(scope="module")
def server(real_binaries, authorities, tmp_path_factory):
    """The URL of an etcd whose users are those of GRANTS, and ``admin`` with the role root."""
    directory, url = tmp_path_factory.mktemp("auth"), free_url("https")
    pair = authorities["etcd"].issue("root", ["serverAuth", "clientAuth"], ["127.0.0.1"])
    paths = [str(directory / name) for name in ("ca", "crt", "key")]
    for name, text in {"ca": authorities["etcd"].crt, "crt": pair.crt, "key": pair.key}.items():
        (directory / name).write_text(text)
    flags = {"data-dir": directory / "data", "listen-client-urls": url, "advertise-client-urls": url, "client-cert-auth": "true"}
    flags |= dict(zip(("trusted-ca-file", "cert-file", "key-file"), paths, strict=True))
    flags |= {"listen-peer-urls": free_url("http")}
    commands = ["put /registry/pods/a kept", "put /registry/secrets/default/a dropped", "role add root"]
    for user in ("root", "admin"):
        commands += [f"user add {user} --no-password", f"user grant-role {user} root"]
    for user, prefixes in GRANTS.items():
        commands += [f"user add {user} --no-password", f"role add {user}", f"user grant-role {user} {user}"]
        commands += [f"role grant-permission {user} --prefix readwrite {prefix}" for prefix in prefixes]
    with running([real_binaries["etcd"], *(f"--{flag}={value}" for flag, value in flags.items())]):
        for command in [*commands, "auth enable"]:
            arguments = [real_binaries["etcdctl"], "--dial-timeout=60s", "--command-timeout=60s", *command.split()]
            subprocess.run(arguments, env=etcdctl.access_to(url, *paths), check=True)
        yield url


@pytest.fixture
def api_server(node, components, real_binaries, authorities, server, monkeypatch):
    """Return a function: a live API server whose client certificate names this user of etcd."""
    monkeypatch.setattr(run, "_low_priority", lambda _: [])  # the slice needs systemd

    def make(user):
        pair = authorities["etcd"].issue(user)
        material = {"apiserver-etcd-client.crt": pair.crt, "apiserver-etcd-client.key": pair.key}
        node.opts["pillar"]["kubernetes_controller_pki"] |= material
        component = components({"etcd": {"managed": False, "servers": [server]}})["kube-apiserver"]
        component["etcdctl"] = str(real_binaries["etcdctl"])
        store.promote(component["home"], node.run(store.prepare, component))
        return component

    return make


@pytest.fixture
def loopback_sandbox(tmp_path, monkeypatch):
    """The sandbox's etcd as a plain process on the loopback, without systemd and a network namespace."""
    for name, scheme in {"ETCD_URL": "http", "PEER_URL": "http", "ADMIN_URL": "https"}.items():
        monkeypatch.setattr(sandbox, name, free_url(scheme), raising=False)
    monkeypatch.setattr(scratch, "WHERE", str(tmp_path))
    monkeypatch.setattr(sandbox, "inside", lambda function, *arguments, **options: function(*arguments, **options))
    with contextlib.ExitStack() as stack:

        def start_unit(_, text):
            stack.enter_context(running(text.partition("ExecStart=")[2].splitlines()[0].split()))

        monkeypatch.setattr(sandbox, "_start_unit", start_unit)
        yield SimpleNamespace(access=etcdctl.access_to(sandbox.ETCD_URL), peer_url=sandbox.PEER_URL)


def test_rehearsal_can_use_the_copy(api_server, loopback_sandbox, tmp_path):
    component = api_server("admin")
    data = sandbox.restore(component, snapshot.save(component, str(tmp_path / "copy.db")), "default", loopback_sandbox.peer_url)
    sandbox.start_plain_etcd(component, data)
    sandbox.leave_out(loopback_sandbox.access, component["etcdctl"], "/registry", [])
    assert etcdctl.ask(component, ["get", "--prefix", "/"], loopback_sandbox.access).split() == ["/registry/pods/a", "kept"]
    assert "Authentication Status: true" in etcdctl.ask(component, ["auth", "status"], etcdctl.environment(component))


def test_rehearsal_on_empty_data(api_server, loopback_sandbox):
    component = api_server("objects")
    sandbox.start_plain_etcd(component, sandbox.restore(component, None, "default"))
    assert etcdctl.ask(component, ["get", "--prefix", "/"], loopback_sandbox.access) == ""


@pytest.mark.parametrize("user", ["objects", "unknown"])
def test_denied_lock_names_user_and_prefix(node, api_server, user):
    with pytest.raises(CommandExecutionError, match=f"'{user}' needs readwrite on the prefix /kubernetes_controller/ ") as error:
        node.modules.run(restart_lock.acquire, api_server(user))
    assert "k8s_health.status" not in str(error.value)


def test_prefix_is_enough_for_lock_and_health(node, api_server, server):
    component = api_server("locks")
    node.modules.run(restart_lock.acquire, component).end()
    assert etcdctl.complaints(component) == {server: None}


@pytest.mark.parametrize("user", ["locks", "unknown"])
def test_denied_snapshot_names_the_role(api_server, tmp_path, user):
    component = api_server(user) | {"snapshots": {"directory": str(tmp_path / "snapshots"), "keep": 1}}
    with pytest.raises(CommandExecutionError, match=f'etcdctl user grant-role {user} root.*"keep": 0'):
        snapshot.keep(component, "upgrade")
    assert os.listdir(tmp_path / "snapshots") == []


def scheduled_backup(component, directory):
    """Return the exit status of the timer's program."""
    declared = {"directory": str(directory), "keep": 1, "recipients": [], "command": "", "destination": "", "timeout_s": 600}
    declared["schedule"] = "daily"
    client = {key: component[key] for key in ("name", "home", "address", "etcdctl", "turn")} | {
        "api": {"home": component["home"]}
    }
    settings = {"node": "controller-1", "place": 0, "controllers": 1, "backups": declared, "client": client, "components": {}}
    (directory.parent / schedule.SETTINGS).write_text(json.dumps(settings))
    return timer.main(str(directory.parent), masterless=True)


def test_scheduled_backup_with_the_role(api_server, tmp_path):
    assert scheduled_backup(api_server("admin"), tmp_path / "backups") == 0
    (backup,) = (tmp_path / "backups").glob("*.gz")
    assert b"/registry/pods/a" in gzip.decompress(backup.read_bytes())


def test_denied_scheduled_backup_names_the_role(api_server, tmp_path, capsys):
    assert scheduled_backup(api_server("locks"), tmp_path / "backups") == 1
    assert "role root" in capsys.readouterr().err.splitlines()[-1]
    assert os.listdir(tmp_path / "backups") == []
