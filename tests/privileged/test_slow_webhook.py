"""An API server that waits for a webhook is silent for longer than a probe may be."""

import http.server
import json
import time

import pytest

from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster import encrypted, objects
from k8s_core.machine.generation import live, store
from k8s_core.system import https

DOCUMENT = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a", "namespace": "default"}}


@pytest.fixture
def api(node, components, https_server, authorities, monkeypatch):
    """An API server that answers late for one object; ``writes`` has the methods by which it was written."""
    monkeypatch.setattr(https, "TIMEOUT_S", 0.5)
    writes = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            if self.command != "GET":
                writes.append(self.command)
                self.rfile.read(int(self.headers["Content-Length"]))
            is_object = self.path.startswith("/api/v1/namespaces/")
            time.sleep(1 if is_object else 0)
            body = json.dumps(DOCUMENT if is_object else {"resources": [{"name": "secrets", "kind": "Secret"}]}).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_PUT = do_PATCH = do_GET

    port = https_server(
        Handler, authorities["kubernetes"].issue("api", ["serverAuth"], ["127.0.0.1"]), authorities["front-proxy"]
    )
    monkeypatch.setattr(live, "address", lambda *_: ("127.0.0.1", port))
    component = components()["kube-apiserver"]
    store.promote(component["home"], node.run(store.prepare, component))
    return component | {"writes": writes}


def test_object_is_compared_and_applied(api):
    assert objects.differences(api, DOCUMENT) == {}
    objects.apply(api, DOCUMENT)
    assert api["writes"] == ["PATCH"]


def test_secret_is_rewritten_once(api, monkeypatch):
    monkeypatch.setattr(encrypted, "_strangers", lambda component, resource, *_: ["default/a"])
    assert encrypted.rewrite(api) == {"secrets": 1}
    assert api["writes"] == ["PUT"]


def test_probe_gives_up(api):
    with pytest.raises(https.NoAnswer):
        apiserver.request(api, "/api/v1/namespaces/default", probe=True)
