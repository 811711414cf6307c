"""Whom an API server would ask outside of a rehearsal, and how the copy of its generation does without him."""

import socket
from pathlib import Path

import pytest
import yaml

from k8s_core.machine.rehearsal import outside

ADMISSION = "admission-control-config-file"


@pytest.fixture
def shut(components, tmp_path):
    """Return a function: the component and the file on the sandbox, of an API server that has this document by this flag."""

    def asked(flag, document, within=True):
        home = tmp_path / "sandbox"
        component = components(binaries=False)["kube-apiserver"]
        (home / "live").mkdir(parents=True, exist_ok=True)
        file = home / "live/x.yaml" if within else tmp_path / "x.yaml"
        file.write_text(document if isinstance(document, str) else yaml.safe_dump(document))
        named = f"{component['home']}/live/x.yaml" if within else str(file)
        (home / "live/start").write_text(f"#!/bin/sh\nexec /bin/kube-apiserver \\\n  --{flag}={named}\n")
        staged = {**component, "home": str(home), "stands_for": component["home"]}
        return outside.shut(staged), Path(file).read_text()

    return asked


def selection(name, path):
    transport = {"uds": {"udsName": path}}
    return {"name": name, "connection": {"proxyProtocol": "GRPC", "transport": transport}}


def test_sandbox_hides_egress_sockets_and_connects_to_its_own_etcd(shut):
    """Through such a proxy the rehearsed API server would write to the etcd that is live."""
    document = {"egressSelections": [selection("cluster", "/run/konnectivity.sock"), selection("etcd", "/etc/k/etcd.sock")]}
    component, text = shut("egress-selector-config-file", document)
    assert component["unit"]["Service"]["InaccessiblePaths"][-2:] == ["-/run/konnectivity.sock", "-/etc/k/etcd.sock"]
    cluster, etcd = yaml.safe_load(text)["egressSelections"]
    assert (cluster, etcd) == (document["egressSelections"][0], {"name": "etcd", "connection": {"proxyProtocol": "Direct"}})


def test_sockets_of_an_unmanaged_file_are_hidden_without_changing_it(shut):
    document = {"egressSelections": [selection("etcd", "/run/etcd.sock")]}
    component, text = shut("egress-selector-config-file", document, within=False)
    assert component["unit"]["Service"]["InaccessiblePaths"][-1:] == ["-/run/etcd.sock"]
    assert yaml.safe_load(text) == document


def test_a_silent_authorization_webhook_has_no_opinion(shut):
    webhook = {"timeout": "3s", "failurePolicy": "Deny"}
    document = {"authorizers": [{"type": "Webhook", "name": "a", "webhook": webhook}, {"type": "RBAC", "name": "b"}]}
    _, text = shut("authorization-config", document)
    webhook["failurePolicy"] = "NoOpinion"
    assert yaml.safe_load(text) == document


def test_a_silent_webhook_for_images_admits_the_pod_of_the_rehearsal(shut, components, tmp_path):
    policy = {"imagePolicy": {"kubeConfigFile": "/k", "defaultAllow": False}}
    other = {"name": "PodSecurity", "configuration": {"defaults": {"enforce": "baseline"}}}
    _, text = shut(ADMISSION, {"plugins": [other, {"name": "ImagePolicyWebhook", "configuration": policy}]})
    allowed = {"imagePolicy": {"kubeConfigFile": "/k", "defaultAllow": True}}
    assert yaml.safe_load(text) == {"plugins": [other, {"name": "ImagePolicyWebhook", "configuration": allowed}]}


def test_a_silent_webhook_for_images_with_a_file_of_its_own_admits_it_too(shut, components, tmp_path):
    home, file = components(binaries=False)["kube-apiserver"]["home"], tmp_path / "sandbox/live/images.yaml"
    file.parent.mkdir(parents=True)
    file.write_text("imagePolicy: {defaultAllow: false}")
    shut(ADMISSION, {"plugins": [{"name": "ImagePolicyWebhook", "path": f"{home}/live/images.yaml"}]})
    assert yaml.safe_load(file.read_text()) == {"imagePolicy": {"defaultAllow": True}}


@pytest.mark.parametrize(
    "document",
    [
        "",
        "[1]",
        "a: [",
        "authorizers: 5",
        "egressSelections: [5, {name: a}, {connection: x}]",
        "plugins: [5, {name: ImagePolicyWebhook, configuration: 7}]",
    ],
)
@pytest.mark.parametrize("flag", ["authorization-config", "egress-selector-config-file", ADMISSION, "audit-policy-file"])
def test_what_is_no_such_document_is_left_to_the_api_server(shut, flag, document):
    _, text = shut(flag, document)
    assert yaml.safe_load(text) == yaml.safe_load(document) if document != "a: [" else text == document


@pytest.mark.parametrize(
    ("mode", "changed"),
    [("blocking", "batch"), ("blocking-strict", "batch"), ("batch", None), (None, None)],
)
def test_no_request_waits_for_an_audit_webhook(mode, changed):
    found = outside.changed({"audit-webhook-mode": mode} if mode else {})
    assert found == ({"audit-webhook-mode": changed} if changed else {})


# -- what no rehearsal notices ------------------------------------------------------------------------------------------


@pytest.fixture
def unreached(components, tmp_path):
    """Return a function: what is wrong with an API server that has these flags and files and this environment."""

    def asked(server, authorizer=None, environment=None, first=(), **flags):
        authorizers = [*first, authorizer or {}]
        files = {"k": {"clusters": [{"name": "a", "cluster": {"server": server}}]}, "a": {"authorizers": authorizers}}
        for name, document in files.items():
            (tmp_path / name).write_text(yaml.safe_dump(document))
        component = components(binaries=False)["kube-apiserver"]
        unit = {**component["unit"], "Service": {**component["unit"]["Service"], "Environment": environment or []}}
        settings = {**component["settings"], **{flag.replace("_", "-"): f"{value}" for flag, value in flags.items()}}
        return outside.unreached({**component, "unit": unit, "settings": settings}, str(tmp_path))

    return asked


@pytest.fixture
def silent():
    """A URL at which nobody listens."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
    return f"https://127.0.0.1:{port}/"


def blocking(components):
    return {
        "audit_webhook_mode": "blocking",
        "audit_webhook_config_file": f"{components(binaries=False)['kube-apiserver']['home']}/live/k",
    }


def denying(components, tmp_path, **more):
    home = components(binaries=False)["kube-apiserver"]["home"]
    connection = {"type": "KubeConfigFile", "kubeConfigFile": f"{tmp_path}/k"}
    webhook = {"failurePolicy": "Deny", "connectionInfo": connection, **more}
    return {"authorizer": {"type": "Webhook", "webhook": webhook}, "authorization_config": f"{home}/live/a"}


def test_a_webhook_that_every_request_waits_for_has_to_answer_before_the_rollout(unreached, components, tmp_path, silent):
    (said,) = unreached(silent, **blocking(components))
    assert said.startswith("kubernetes_controller:apiserver:settings:audit-webhook-mode: with blocking each request waits for")
    assert f"{silent}, which does not respond (Connection refused)" in said
    (said,) = unreached(silent, **denying(components, tmp_path))
    assert "authorization-config: with failurePolicy Deny" in said and said.endswith("or use NoOpinion.")
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"https://127.0.0.1:{server.getsockname()[1]}"
        assert unreached(url, **blocking(components)) == unreached(url, **denying(components, tmp_path)) == []


def test_webhook_is_not_probed_if_it_is_nonblocking_or_behind_a_proxy(unreached, components, tmp_path, silent):
    assert unreached(silent, **{**blocking(components), "audit_webhook_mode": "batch"}) == []
    assert unreached(silent, **denying(components, tmp_path, failurePolicy="NoOpinion")) == []
    assert unreached(silent, **denying(components, tmp_path, matchConditions=[{"expression": "false"}])) == []
    assert unreached(silent, environment=["HTTPS_PROXY=http://proxy.example:3128"], **blocking(components)) == []
    assert unreached(silent, egress_selector_config_file="/etc/egress.yaml", **blocking(components)) == []


@pytest.mark.parametrize("server", [None, 5, "", "webhook", "gopher://a", "https://[", "https://a:b"])
def test_what_is_no_kubeconfig_is_left_to_the_api_server(unreached, components, tmp_path, server):
    assert (
        unreached(server, **blocking(components)) == unreached(server, **denying(components, tmp_path, connectionInfo=None)) == []
    )
