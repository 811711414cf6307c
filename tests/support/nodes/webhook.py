"""A Deployment with a disruption budget. Behind its Service it answers HTTP, and is an admission and a conversion webhook."""

import base64
import datetime
import functools
import json

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from kclab import worker

from tests.support import TIMEOUT_S
from tests.support.nodes import busy
from tests.support.nodes.watching import Watching

SERVER = """
import base64, http.server, json, ssl, threading

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self, body=b"ok"):
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if review["kind"] == "ConversionReview":
            request = review.pop("request")
            objects = [{**item, "apiVersion": request["desiredAPIVersion"]} for item in request["objects"]]
            review["response"] = {"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": objects}
            return self.do_GET(json.dumps(review).encode())
        patch = base64.b64encode(b'[{"op": "add", "path": "/data", "value": {"admitted": "yes"}}]').decode()
        review["response"] = {"uid": review.pop("request")["uid"], "allowed": True, "patchType": "JSONPatch", "patch": patch}
        self.do_GET(json.dumps(review).encode())

    def log_message(self, *_):
        pass

context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("/tls/pair.pem")
secure = http.server.ThreadingHTTPServer(("", 8443), Handler)
secure.socket = context.wrap_socket(secure.socket, server_side=True, do_handshake_on_connect=False)
threading.Thread(target=secure.serve_forever).start()
http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
"""
# The only image has no TLS server, so the pod borrows the node's Python.
HOST = {"usr": ("/usr", "/usr"), "lib": ("/usr/lib", "/lib"), "lib64": ("/usr/lib64", "/lib64")}
LABELS = {"app": "web"}
PROBE = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "probe", "labels": LABELS}})
PROBE_PATH, ADMITTED = "/api/v1/namespaces/default/configmaps?dryRun=All", '"admitted":"yes"'
POD = {
    "terminationGracePeriodSeconds": 6,
    "topologySpreadConstraints": [
        {
            "maxSkew": 1,
            "topologyKey": "kubernetes.io/hostname",
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": LABELS},
        }
    ],
    "containers": [
        {
            "name": "web",
            "image": worker.POD_IMAGE,
            "command": ["/usr/bin/python3", "-c", SERVER],
            "readinessProbe": {"httpGet": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 5},
            "volumeMounts": [
                {"name": "tls", "mountPath": "/tls"},
                *({"name": name, "mountPath": place, "readOnly": True} for name, (_, place) in HOST.items()),
            ],
        }
    ],
    "volumes": [
        {"name": "tls", "secret": {"secretName": "web"}},
        *({"name": name, "hostPath": {"path": path, "type": "DirectoryOrCreate"}} for name, (path, _) in HOST.items()),
    ],
}


def pair():
    key, name, now = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string("CN=web"), datetime.datetime.now()
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - datetime.timedelta(1), now + datetime.timedelta(2))
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("web.default.svc")]), critical=False)
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return builder.sign(key, hashes.SHA256()).public_bytes(pem), private


def _apply(kubectl, version, kind, **fields):
    kubectl("apply", "-f", "-", input=json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": "web"}, **fields}))


def serve(kubectl, replicas=2):
    """Start the Deployment without its webhook. Returns the address of the Service, and its certificate."""
    (certificate, key), apply = pair(), functools.partial(_apply, kubectl)
    selector, template = {"matchLabels": LABELS}, {"metadata": {"labels": LABELS}, "spec": POD}
    ports = [{"name": "http", "port": 80, "targetPort": 8080}, {"name": "https", "port": 443, "targetPort": 8443}]
    busy.allow_host_access(kubectl)
    apply("v1", "Secret", stringData={"pair.pem": (certificate + key).decode()})
    apply("apps/v1", "Deployment", spec={"replicas": replicas, "selector": selector, "template": template})
    apply("policy/v1", "PodDisruptionBudget", spec={"minAvailable": 1, "selector": selector})
    apply("v1", "Service", spec={"selector": LABELS, "ports": ports})
    kubectl("rollout", "status", "deployment/web", f"--timeout={TIMEOUT_S}s")
    return kubectl("get", "service", "web", "-o", "jsonpath={.spec.clusterIP}").stdout, certificate


def start_client(cluster, program, **fields):
    """Start the pod ``client`` on the controller, and wait until its Python program prints. It never repeats a lookup."""
    mounts = [{"name": name, "mountPath": place, "readOnly": True} for name, (_, place) in HOST.items()]
    command = ["/usr/bin/python3", "-u", "-c", program]
    spec = {
        "nodeName": "controller-1",
        "restartPolicy": "Never",
        "dnsConfig": {"options": [{"name": "attempts", "value": "1"}]},
        "containers": [{"name": "client", "image": worker.POD_IMAGE, "command": command, "volumeMounts": mounts}],
        "volumes": [{"name": name, "hostPath": {"path": path}} for name, (path, _) in HOST.items()],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": spec | fields}
    busy.allow_host_access(cluster.kubectl)
    cluster.kubectl("create", "--filename=-", input=json.dumps(pod))
    cluster.wait_for("the client's first line", lambda: cluster.kubectl("logs", "client", check=False).stdout)


def spread(cluster):
    """Give each worker one pod again. A drain leaves a node empty, and a roll prefers a node with pods as its canary."""
    names = [node.name for node in cluster.lab.workers]
    places = ["get", "pods", "--selector=app=web", "-o", "jsonpath={.items[*].spec.nodeName}"]
    if sorted(cluster.kubectl(*places).stdout.split()) != names:
        cluster.kubectl("scale", "deployment/web", "--replicas=0")
        cluster.wait_for("the former pods to end", lambda: not cluster.kubectl(*places).stdout)
        cluster.kubectl("scale", "deployment/web", f"--replicas={len(names)}")
    cluster.kubectl("rollout", "status", "deployment/web", f"--timeout={TIMEOUT_S}s")
    assert sorted(cluster.kubectl(*places).stdout.split()) == names


def deploy(cluster):
    """Returns the address of the Service."""
    address, certificate = serve(cluster.kubectl)
    hook = {
        "name": "web.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {"service": {"namespace": "default", "name": "web"}, "caBundle": base64.b64encode(certificate).decode()},
        "objectSelector": {"matchLabels": LABELS},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}],
    }
    _apply(cluster.kubectl, "admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration", webhooks=[hook])
    for node in cluster.nodes:
        cluster.wait_for("the webhook", lambda node=node: not admission_error(cluster, f"--server=https://{node.address}:6443"))
    return address


def admission_error(cluster, *options):
    result = cluster.kubectl(*options, "create", "--raw", PROBE_PATH, "-f", "-", input=PROBE, check=False)
    return "" if ADMITTED in result.stdout else result.stderr or result.stdout


class Requests(Watching):
    """Calls ``request``, which returns an error or "", without retries."""

    def __init__(self, request, every_s):
        super().__init__()
        self.request, self.every_s, self.count, self.errors = request, every_s, 0, []

    def look(self):
        self.count += 1
        if error := self.request():
            self.errors.append((f"{datetime.datetime.now():%T}", error))


def service_error(node, address):
    result = node.exec(["curl", "-sSf", "-m", "10", f"http://{address}/"], check=False)
    return "" if result.stdout == "ok" else result.stderr or "no response"
