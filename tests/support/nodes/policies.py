"""A server behind a NetworkPolicy, a client that the policy names and one that it does not, each with a pod on both workers."""

import json

from kclab import worker

from tests.support import TIMEOUT_S
from tests.support.nodes.kubelets import objects
from tests.support.nodes.two_workers import WORKERS

NAMESPACE, PORT = "guarded", 8080
CLIENTS = ("named", "other")
SERVE = f"trap 'sleep 3; exit' TERM; echo ok >/index.html; httpd -f -p {PORT} -h / & wait"
# Each request leaves a line on the node, so that the lines of all pods outlast them.
FETCH = f'timeout 8 wget -qO/dev/null "http://$SERVICE:{PORT}/" 2>/error'
REQUEST = f'{FETCH} && echo passed || echo "failed $(date +%T) $(cat /error)"'
ASK = f"trap exit TERM; while :; do ({REQUEST}) >>/log/$APP; sleep 0.3; done"
LOGS = "/var/log/guarded"


def apply(cluster, *items):
    cluster.kubectl("apply", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


def policy(name, namespace, **spec):
    metadata = {"name": name, "namespace": namespace}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": metadata,
        "spec": {"podSelector": {}, **spec},
    }


def deny_all(namespace):
    return policy("deny-all", namespace, policyTypes=["Ingress", "Egress"])


def _deployment(app, script, service=""):
    labels = {"app": app}
    container = {
        "name": app,
        "image": worker.POD_IMAGE,
        "command": ["sh", "-c", script],
        "env": [{"name": "APP", "value": app}, {"name": "SERVICE", "value": service}],
        "volumeMounts": [{"name": "log", "mountPath": "/log"}],
    }
    if app == "server":
        container["readinessProbe"] = {"tcpSocket": {"port": PORT}, "periodSeconds": 2}
    spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway"}
    pod = {
        "containers": [container],
        "volumes": [{"name": "log", "hostPath": {"path": LOGS, "type": "DirectoryOrCreate"}}],
        "topologySpreadConstraints": [spread | {"labelSelector": {"matchLabels": labels}}],
    }
    spec = {"replicas": 2, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": app, "namespace": NAMESPACE}, "spec": spec}


def install(cluster):
    """Create the policy and the pods, and wait for them. The clients send requests to the Service from their start on."""
    labels = {"pod-security.kubernetes.io/enforce": "privileged"}
    service = {"selector": {"app": "server"}, "ports": [{"port": PORT}], "ipFamilyPolicy": "PreferDualStack"}
    ingress = [{"from": [{"podSelector": {"matchLabels": {"app": "named"}}}]}]
    apply(
        cluster,
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE, "labels": labels}},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "server", "namespace": NAMESPACE}, "spec": service},
        policy("server", NAMESPACE, podSelector={"matchLabels": {"app": "server"}}, ingress=ingress),
        _deployment("server", SERVE),
    )
    _await(cluster)
    apply(cluster, *(_deployment(app, ASK, service_addresses(cluster)[0]) for app in CLIENTS))
    _await(cluster)


def _await(cluster):
    cluster.kubectl("rollout", "status", "deployment", f"--namespace={NAMESPACE}", f"--timeout={TIMEOUT_S}s")


def service_addresses(cluster):
    return objects(cluster, "services", f"--namespace={NAMESPACE}")["server"]["spec"]["clusterIPs"]


def pods(cluster, app):
    listed = objects(cluster, "pods", f"--namespace={NAMESPACE}", f"--selector=app={app}")
    return {name: pod for name, pod in listed.items() if "deletionTimestamp" not in pod["metadata"]}


def reached(cluster, app):
    """Return whether each pod of a client gets the page from each address of the Service and of its pods."""
    addresses = [entry["ip"] for pod in pods(cluster, "server").values() for entry in pod["status"]["podIPs"]]
    hosts = [f"[{own}]" if ":" in own else own for own in (*addresses, *service_addresses(cluster))]
    script = " ".join(f"(timeout 5 wget -qO- 'http://{host}:{PORT}/' 2>/dev/null || echo no) &" for host in hosts) + " wait"
    words = [
        cluster.kubectl("exec", f"--namespace={NAMESPACE}", name, "--", "sh", "-c", script).stdout for name in pods(cluster, app)
    ]
    return [word == "ok" for word in "".join(words).split()]


def assert_enforced(cluster, families=1):
    """The named client passes and the other one does not: on its own node, across nodes, and through the Service."""
    for app in (*CLIENTS, "server"):
        assert sorted(pod["spec"]["nodeName"] for pod in pods(cluster, app).values()) == WORKERS
    cluster.wait_for("the rules of new pods", lambda: all(reached(cluster, "named")))
    trips = 2 * 3 * families
    assert (reached(cluster, "named"), reached(cluster, "other")) == ([True] * trips, [False] * trips)


def requests(cluster, app):
    """Return the outcome of each request that a client has sent so far."""
    paths = [cluster.lab.node(name).root / LOGS.lstrip("/") / app for name in WORKERS]
    return [line for path in paths if path.exists() for line in path.read_text().splitlines() if line]


def forget_requests(cluster):
    for name in WORKERS:
        cluster.lab.node(name).exec(["sh", "-c", f"rm -f {LOGS}/*"])


def assert_all_requests_were_judged_rightly(cluster):
    named, other = (requests(cluster, app) for app in CLIENTS)
    print(f"{len(named)} allowed and {len(other)} forbidden requests")
    assert ({*named}, "passed" in other, min(len(named), len(other)) > 5) == ({"passed"}, False, True)
