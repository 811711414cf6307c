"""
The recipes of docs/waves.md, as printed, against a real kube-apiserver on the loopback. No nodes.

Neither Longhorn nor Rook runs here. The CustomResourceDefinitions have only the fields that the recipes read.
"""

import contextlib
import socket
import subprocess
from types import SimpleNamespace

import pytest
import yaml

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster import conditions as on_controller
from k8s_core.master.engine.step import Run
from k8s_core.master.minions.remote import Replies
from k8s_core.master.roll import conditions
from k8s_core.model.formats import shell
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.system import waiting
from tests.support import TIMEOUT_S
from tests.support.clock import Clock

VOLUMES = "/apis/longhorn.io/v1beta2/namespaces/longhorn-system/volumes"
CEPH = "/apis/ceph.rook.io/v1/namespaces/rook-ceph/cephclusters"
DEPLOYMENTS = "/apis/apps/v1/namespaces/queue/deployments"
MERGE = "application/merge-patch+json"


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@contextlib.contextmanager
def running(command, log):
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            yield process
        finally:
            process.kill()


def define(api, group, version, kind, *field):
    """Serve a resource whose only field is a string at this path."""
    schema, plural = {"type": "string"}, f"{kind.lower()}s"
    for key in reversed(field):
        schema = {"type": "object", "properties": {key: schema}}
    versions = [{"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}]
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
    definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
    apiserver.Client(api).call("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "POST", definition)
    assert waiting.until(lambda: apiserver.peek(api, f"/apis/{group}/{version}/{plural}"), TIMEOUT_S, 0.2)


@pytest.fixture(scope="module")
def api(real_binaries, authorities, tmp_path_factory):
    """An API server that runs from a live generation, so that the formula's client finds its way in."""
    home, port = tmp_path_factory.mktemp("api"), free_port()
    live, store, peer = home / "live", f"http://127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}"
    serving, proxy = authorities["kubernetes"].issue("api", ["serverAuth"], ["127.0.0.1"]), authorities["front-proxy"].issue("a")
    files = {
        "tls-cert-file": serving.crt, "tls-private-key-file": serving.key,
        "proxy-client-cert-file": proxy.crt, "proxy-client-key-file": proxy.key,
        "service-account-key-file": serving.crt, "service-account-signing-key-file": serving.key,
        "requestheader-client-ca-file": authorities["front-proxy"].crt,
    }  # fmt: skip
    flags = {name: live / name for name in files} | {
        "etcd-servers": store, "bind-address": "127.0.0.1", "advertise-address": "127.0.0.1", "secure-port": port,
        "endpoint-reconciler-type": "none", "service-cluster-ip-range": "10.32.0.0/24", "authorization-mode": "RBAC",
        "service-account-issuer": "https://kubernetes.default.svc",
        "requestheader-username-headers": "X-Remote-User", "requestheader-group-headers": "X-Remote-Group",
    }  # fmt: skip
    command = [str(real_binaries["kube-apiserver"]), *(f"--{flag}={value}" for flag, value in flags.items())]
    live.mkdir()
    for name, text in {**files, "ca.crt": authorities["kubernetes"].crt, "start": f"\n{shell.exec_command(command)}"}.items():
        (live / name).write_text(text)
    etcd = [real_binaries["etcd"], f"--data-dir={home}/data", f"--listen-peer-urls={peer}", "--unsafe-no-fsync"]
    etcd += [f"--listen-client-urls={store}", f"--advertise-client-urls={store}"]
    api = {"name": "kube-apiserver", "home": str(home), "address": "127.0.0.1", "port": port}
    with running(etcd, home / "etcd.log"), running(command, home / "api.log") as process:
        waiting.until(lambda: process.poll() is not None or apiserver.is_ready(api), TIMEOUT_S, 0.5)
        assert apiserver.is_ready(api), (home / "api.log").read_text()[-3000:]
        for name in ("longhorn-system", "rook-ceph", "queue"):
            apiserver.Client(api).call("/api/v1/namespaces", "POST", {"metadata": {"name": name}})
        define(api, "longhorn.io", "v1beta2", "Volume", "status", "robustness")
        define(api, "ceph.rook.io", "v1", "CephCluster", "status", "ceph", "health")
        yield api


@pytest.fixture
def client(api):
    client = apiserver.Client(api, tries=10)
    yield client
    for path in (VOLUMES, CEPH, DEPLOYMENTS):
        client.call(path, "DELETE")


@pytest.fixture
def wait(api, code_blocks, resolve, monkeypatch):
    """Return a function that runs the step for a recipe, with ``keys`` changed. ``events`` has functions by their second."""

    def run_step(recipe, events=None, **keys):
        (text,) = [text for words, text in code_blocks("docs/waves.md") if words == f"yaml recipe: {recipe}"]
        pillar = yaml.safe_load(text)["kubernetes_controller"]
        (condition,) = pillar["worker"]["between_waves"].values()
        condition.update(keys)

        def ask(minions, call, activity):
            (events or {}).pop(clock.slept_s, lambda: None)()
            try:
                return Replies(minions, dict.fromkeys(minions, on_controller.unmet(api, *call.args)), {})
            except FormulaError as exc:
                return Replies(minions, {}, dict.fromkeys(minions, str(exc)))

        run = Run(Request(Workflow.DEPLOY), resolve(pillar, node=None), None, SimpleNamespace(ask=ask))
        with monkeypatch.context() as patch:
            clock = Clock().install(patch)
            (step,) = conditions.steps(run)
            result = step.attempt(run)
        return SimpleNamespace(passed=result.passed, message=result.message, seconds=clock.slept_s)

    return run_step


def add_volumes(client, *robustness):
    for number, value in enumerate(robustness):
        volume = {"apiVersion": "longhorn.io/v1beta2", "kind": "Volume", "metadata": {"name": f"pvc-{number}"}}
        client.call(VOLUMES, "POST", volume | {"status": {"robustness": value}})


def add_ceph(client, health):
    cluster = {"apiVersion": "ceph.rook.io/v1", "kind": "CephCluster", "metadata": {"name": "main"}}
    client.call(CEPH, "POST", cluster | {"status": {"ceph": {"health": health}}})


def change(client, path, **status):
    return lambda: client.call(path, "PATCH", {"status": status}, content_type=MERGE)


def test_longhorn_waits_for_a_rebuild_but_not_for_a_detached_volume(client, wait):
    add_volumes(client, "healthy", "degraded", "unknown")
    result = wait("longhorn", {300: change(client, f"{VOLUMES}/pvc-1", robustness="healthy")})
    assert (result.passed, result.seconds) == (True, 330), result.message


@pytest.mark.parametrize("robustness", ["degraded", "faulted"])
def test_longhorn_stops_the_run_with_the_message_of_the_manual(client, wait, helpers, monkeypatch, robustness):
    monkeypatch.setattr(conditions, "POLL_S", 600)  # saves 700 requests
    add_volumes(client, "healthy", robustness)
    result = wait("longhorn")
    assert (result.passed, result.seconds) == (False, 3600)
    quoted = result.message.rpartition("\n")[0].replace(robustness, "degraded")
    page = (helpers.root / "docs/waves.md").read_text()
    assert " ".join(f"``` {quoted} ```".split()) in " ".join(page.split())  # the page wraps the message


def test_degraded_volume_is_found_on_a_later_page(client, wait):
    add_volumes(client, *["healthy"] * (apiserver.PAGE + 1))
    change(client, f"{VOLUMES}/pvc-99", robustness="degraded")()  # the last in the order of names
    assert "longhorn-system/pvc-99 is degraded" in wait("longhorn", stable_s=0, timeout_s=1).message


def test_ceph_is_not_trusted_before_rook_has_refreshed_its_status(client, wait):
    add_ceph(client, "HEALTH_OK")
    reports = {60: "HEALTH_WARN", 240: "HEALTH_OK"}
    result = wait("rook-ceph", {at: change(client, f"{CEPH}/main", ceph={"health": health}) for at, health in reports.items()})
    assert (result.passed, result.seconds) == (True, 360), result.message


@pytest.mark.parametrize("health", ["HEALTH_WARN", "HEALTH_ERR"])
def test_ceph_that_stays_unhealthy_stops_the_run(client, wait, monkeypatch, health):
    monkeypatch.setattr(conditions, "POLL_S", 600)
    add_ceph(client, health)
    result = wait("rook-ceph")
    assert not result.passed
    assert f"rook-ceph/main is {health}" in result.message


def test_deployments_are_awaited_by_their_status_condition(client, wait):
    labels = {"app": "broker"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "broker", "image": "broker"}]}}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    client.call(DEPLOYMENTS, "POST", {"metadata": {"name": "broker"}, "spec": spec})
    events = {
        at: change(client, f"{DEPLOYMENTS}/broker/status", conditions=[{"type": "Available", "status": status}])
        for at, status in {10: "False", 20: "True"}.items()
    }
    result = wait("deployments", events)
    assert (result.passed, result.seconds) == (True, 20), result.message


@pytest.mark.parametrize(
    ("typo", "words"),
    [
        ({"api_version": "longhorn.com/v1beta2"}, "the API serves no volumes (longhorn.com/v1beta2)"),
        ({"api_version": "longhorn.io/v1"}, "the API serves no volumes (longhorn.io/v1)"),
        ({"resource": "volume"}, "the API serves no volume "),
        ({"namespace": "longhorn"}, "there are no volumes (longhorn.io/v1beta2) in the namespace longhorn\n"),
        ({"field": "status.robust", "one_of": None, "none_of": ["degraded"]}, "has the field status.robust\n"),
    ],
)
def test_typo_stops_the_run_although_all_volumes_are_healthy(client, wait, typo, words):
    add_volumes(client, "healthy")
    result = wait("longhorn", timeout_s=40, **typo)
    assert not result.passed
    assert words in result.message
