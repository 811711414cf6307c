"""Runs a real API server and its etcd on the loopback, for tests that need no nodes."""

import contextlib
import shutil
import socket
import subprocess

import pytest
import yaml
from kclab import binaries, master

from k8s_core.machine.clients import apiserver
from k8s_core.machine.generation import live
from k8s_core.model.config.derive.pod_security import FLAG, document
from k8s_core.system import waiting
from tests.support import TIMEOUT_S
from tests.support.authority import Authority

API = {"name": "kube-apiserver", "address": "127.0.0.1", "port": 0}


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def binaries_in(directory):
    """Return {name: path} of the real binaries of the lab's releases on this machine. etcd's are unpacked into ``directory``."""
    mirror = binaries.ensure(kubernetes=[master.RELEASE], etcd=[master.ETCD_RELEASE])
    (archive,) = (mirror / f"etcd/v{master.ETCD_RELEASE}").glob("*.tar.gz")
    shutil.unpack_archive(archive, directory)
    kubernetes = (mirror / f"v{master.RELEASE}/bin/linux/{binaries.ARCH}").glob("kube*[!26]")
    return {path.name: path for path in [*directory.glob("*/etcd*"), *kubernetes] if not path.suffix}


@contextlib.contextmanager
def standalone(directory):
    """Yield a client and the command of kubectl, for a script that has none of pytest's fixtures."""
    programs, authorities = binaries_in(directory / "etcd"), {name: Authority(name) for name in ("kubernetes", "front-proxy")}
    pair = authorities["kubernetes"].issue("service-account")
    with running(programs, authorities, {"service-account.pub": pair.crt, "service-account.key": pair.key}, directory) as client:
        yield client, kubectl(programs, authorities, directory)


def kubectl(real_binaries, authorities, directory):
    """Return the command of the real kubectl for the API server that runs. Like an operator's, it has a client certificate."""
    flags, pair = live.flags(API), authorities["kubernetes"].issue("admin")
    (file := directory / "admin.pem").write_text(pair.crt + pair.key)
    server = [f"--server=https://127.0.0.1:{flags['secure-port']}", f"--certificate-authority={flags['client-ca-file']}"]
    client = [f"--client-certificate={file}", f"--client-key={file}", f"--cache-dir={directory}/cache"]
    return [real_binaries["kubectl"], "--kubeconfig=/dev/null", *server, *client]


@contextlib.contextmanager
def running(real_binaries, authorities, material, directory):
    """Yield a client of the API server, which the formula takes for the live one."""
    port, etcd = free_port(), f"http://127.0.0.1:{free_port()}"
    serving, proxy = (
        authorities["kubernetes"].issue("api", ["serverAuth"], ["127.0.0.1"]),
        authorities["front-proxy"].issue("proxy"),
    )
    texts = {
        "tls-cert-file": serving.crt, "tls-private-key-file": serving.key, "client-ca-file": authorities["kubernetes"].crt,
        "proxy-client-cert-file": proxy.crt, "proxy-client-key-file": proxy.key,
        "requestheader-client-ca-file": authorities["front-proxy"].crt,
        "service-account-key-file": material["service-account.pub"],
        "service-account-signing-key-file": material["service-account.key"],
        FLAG: yaml.safe_dump(document(is_enforced=True)),
    }  # fmt: skip
    for name, text in texts.items():
        (directory / name).write_text(text)
    flags = {name: str(directory / name) for name in texts} | {
        "etcd-servers": etcd, "bind-address": "127.0.0.1", "advertise-address": "127.0.0.1", "secure-port": port,
        "allow-privileged": "true", "endpoint-reconciler-type": "none", "disable-admission-plugins": "ServiceAccount",
        "service-account-issuer": "https://issuer", "service-cluster-ip-range": "10.32.0.0/16",
        "requestheader-username-headers": "X-Remote-User", "requestheader-group-headers": "X-Remote-Group",
    }  # fmt: skip
    of_etcd = {"data-dir": directory / "data", "listen-client-urls": etcd, "advertise-client-urls": etcd}
    of_etcd["listen-peer-urls"] = f"http://127.0.0.1:{free_port()}"
    with contextlib.ExitStack() as stack:
        for program, own in {"etcd": of_etcd, "kube-apiserver": flags}.items():
            command = [real_binaries[program], *(f"--{flag}={value}" for flag, value in own.items())]
            stack.callback(stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL)).kill)
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        patch.setattr(live, "flags", lambda api: flags)
        patch.setattr(live, "authority", lambda *_: flags["client-ca-file"])
        assert waiting.until(lambda: apiserver.is_ready(API), TIMEOUT_S, 1)
        yield apiserver.Client(API)
