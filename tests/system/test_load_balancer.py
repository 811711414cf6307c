"""Real HAProxy, with the manual's configuration and with the formula's, in front of stand-ins for API servers on loopback."""

import http.client
import http.server
import re
import shutil
import socket
import ssl
import subprocess
import threading
import time

import jinja2
import pytest
from kclab import haproxy

from tests.support import ROOT
from tests.support.authority import Authority

LOOPBACK, TIMEOUT_S = "127.0.0.1", 30


class BusyHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/readyz":
            time.sleep(1)
            self.server.checks.release()
        self.send_response(200)
        self.end_headers()


@pytest.fixture
def busy_server(tmp_path):
    """A healthy server that takes longer for a health check than the time between two checks."""
    certificate = Authority("ca").issue("server", usage=["serverAuth"])
    (tmp_path / "server.pem").write_text(certificate.crt + certificate.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")
    with http.server.ThreadingHTTPServer((LOOPBACK, 0), BusyHandler) as server:
        server.socket, server.checks = context.wrap_socket(server.socket, server_side=True), threading.Semaphore(0)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def managed_configuration():
    template = jinja2.Template((ROOT / "kubernetes_controller/files/endpoint/haproxy.conf").read_text())
    return template.render(controllers={"controller-1": LOOPBACK})


def on_loopback(configuration, frontend, backends):
    """Return the configuration with these sockets in place of its addresses."""
    servers = "".join(f"    server s{backend.fileno()} {LOOPBACK}:{backend.getsockname()[1]}\n" for backend in backends)
    for keyword, lines in {"server": servers, "bind": f"    bind fd@{frontend.fileno()}\n", "user|group": ""}.items():
        configuration = re.sub(rf"(^ +({keyword}) .*\n)+", lines, configuration + "\n", flags=re.M)
    return configuration


@pytest.mark.parametrize("configuration", [haproxy.configuration, managed_configuration], ids=["manual", "managed"])
def test_busy_server_is_preferred_to_one_that_starts(configuration, busy_server, tmp_path):
    """An API server that starts has its port open for seconds before it accepts a connection."""
    assert shutil.which("haproxy"), "This test needs Debian's package haproxy."
    path, context = tmp_path / "haproxy.cfg", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with socket.create_server((LOOPBACK, 0)) as frontend, socket.create_server((LOOPBACK, 0)) as starting_server:
        path.write_text(on_loopback(configuration(), frontend, [busy_server.socket, starting_server]))
        with subprocess.Popen(["haproxy", "-db", "-f", path], pass_fds=[frontend.fileno()]) as process:
            try:
                assert all(busy_server.checks.acquire(timeout=TIMEOUT_S) for _ in range(4))
                for _ in range(4):
                    connection = http.client.HTTPSConnection(*frontend.getsockname(), context=context, timeout=TIMEOUT_S)
                    connection.request("GET", "/version")
                    with connection.getresponse() as response:
                        assert response.status == 200
            finally:
                process.kill()
