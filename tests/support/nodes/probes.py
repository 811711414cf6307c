"""Requests to the Deployment of ``webhook``, sent by this process. To start curl or kubectl for each would load the machine."""

import base64
import contextlib
import http.client
import ssl
import tempfile
import time

import yaml
from kclab import master, network

from k8s_core.system import confined
from tests.support.nodes import webhook

TRIES = 10


def service(node, address):
    """Return the requests from a node to the Service."""
    return webhook.Requests(lambda: _error(node, http.client.HTTPConnection(address, timeout=10), "ok", "GET", "/"), 0.2)


def admission(lab):
    """Return the requests that the webhook has to admit. They go to the server of the admin kubeconfig."""
    kubeconfig = yaml.safe_load((lab.master.root / master.KUBECONFIG[1:]).read_text())
    cluster, user = kubeconfig["clusters"][0]["cluster"], kubeconfig["users"][0]["user"]
    context = ssl.create_default_context(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # as in Go, because an adopted cluster's CA may lack extensions
    with tempfile.NamedTemporaryFile(buffering=0) as pair:
        pair.write(b"\n".join(base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")))
        context.load_cert_chain(pair.name)
    connection = http.client.HTTPSConnection(cluster["server"].removeprefix("https://"), timeout=60, context=context)
    request = "POST", webhook.PROBE_PATH, webhook.PROBE, {"Content-Type": "application/json"}
    return webhook.Requests(lambda: _error(lab.master, connection, webhook.ADMITTED, *request), 0.5)


def _error(node, connection, expected, *request):
    """Send a request on a new connection, and return "" if the response has ``expected``. Like kubectl, it obeys Retry-After."""
    for _ in range(TRIES):
        try:
            with contextlib.closing(connection):
                confined.in_network(network.NETNS / node.netns, connection.connect)
                connection.request(*request)
                response = connection.getresponse()
                body = response.read().decode()
        except (OSError, http.client.HTTPException) as exc:
            return repr(exc)
        if not response.getheader("Retry-After"):
            break
        time.sleep(int(response.getheader("Retry-After")))
    return "" if response.status < 300 and expected in body else f"{response.status} {body[:300]}"
