"""
Control planes with both IP families, and on IPv6 alone.

Those of the second kind reach each other by IPv6 only: what of them still used IPv4 would fail. The tests go on from each other,
on one lab.
"""

import ipaddress
import json

import pytest
import yaml
from kclab import master, network, packages, worker

from tests.support import TIMEOUT_S
from tests.support.nodes import busy, vrrp
from tests.support.nodes.variants import SHORT_REHEARSAL, variant

PODS, SERVICES = {4: "10.200.0.0/16", 6: "fd10:200::/48"}, {4: "10.32.0.0/16", 6: "fd10:32::/112"}
SHARED, KUBERNETES = "fd10:8::100", "fd10:32::1"  # the address that the controllers share, and that of the Service
PORTS = {"etcd": 2379, "kube-apiserver": 6443, "kube-controller-manager": 10257, "kube-scheduler": 10259}
NETWORK, MIRROR_PORT = "10.8.0.0/24", 8081


def ranges(*families):
    """Return ``cluster`` with a range of each IP family for pods and for Services, in this order."""
    return {key: ",".join(of[family] for family in families) for key, of in (("pod_cidr", PODS), ("service_cidr", SERVICES))}


def declare(cluster, *families, **more):
    """Declare the controllers, the address that they share and the mirror by their IPv6 addresses."""
    mirror = f"http://[{cluster.lab.master.ipv6}]:{MIRROR_PORT}"
    layer = {"binaries": {"mirror": mirror}, "etcd": {"mirror": f"{mirror}/etcd"}, "cluster": ranges(*families)}
    layer |= {"endpoint": {"managed": True, "address": SHARED}, **SHORT_REHEARSAL}
    cluster.pillar({"controllers": {node.name: node.ipv6 for node in cluster.nodes}, **layer, **more})


def roll_out(cluster):
    """Roll out as an operator does; return what he reads."""
    done = cluster.orchestrate(sls=["k8s_rollout.deploy"])
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-2000:]
    return done.stdout


def assert_served(cluster):
    """Each component is well, and each API server serves the operator at its IPv6 address."""
    status, table = cluster.health()
    assert status == 0, table
    for node in cluster.nodes:
        for name, port in PORTS.items():
            assert table[node.name][name].split()[1] == f"https://[{node.ipv6}]:{port}"
        assert "kube-system" in cluster.kubectl(f"--server=https://[{node.ipv6}]:6443", "get", "namespaces").stdout


def families(cluster, name):
    """Create a Service for as many IP families as the cluster has; return the IP family of each of its addresses."""
    spec = {"ipFamilyPolicy": "PreferDualStack", "ports": [{"port": 80}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
    cluster.kubectl("create", "-f", "-", input=yaml.safe_dump(service))
    return within(json.loads(cluster.kubectl("get", "service", name, "-o", "jsonpath={.spec.clusterIPs}").stdout), SERVICES)


def families_of_pods(cluster, name):
    """Create a node; return the IP family of each range that it gets for its pods."""
    cluster.kubectl("create", "-f", "-", input=yaml.safe_dump({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}))
    asked = ["get", "node", name, "-o", "jsonpath={.spec.podCIDRs}"]
    found = cluster.wait_for("ranges of pods", lambda: cluster.kubectl(*asked).stdout)
    cluster.kubectl("delete", "node", name)
    return within(json.loads(found), PODS)


def within(found, declared):
    """Return the IP family of each address or range, each of which is within the declared one."""
    networks = [ipaddress.ip_network(one) for one in found]
    assert all(one.subnet_of(ipaddress.ip_network(declared[one.version])) for one in networks), found
    return [one.version for one in networks]


def test_a_control_plane_is_founded_with_ipv6_as_its_second_family(bare_shared):
    cluster = variant(bare_shared, controllers=1)
    cluster.pillar({"cluster": ranges(4, 6)})
    roll_out(cluster)
    status, table = cluster.health()
    assert status == 0, table
    assert families(cluster, "both") == [4, 6]
    assert families_of_pods(cluster, "both") == [4, 6]
    for minion, answer in cluster.apply().items():
        assert answer.ok and not answer.changes, (minion, answer.failures)


@pytest.fixture(scope="module")
def alone(bare_shared):
    """Bare controllers without a route to each other's IPv4 addresses, and a mirror at an IPv6 address. Salt has IPv4."""
    lab = bare_shared.lab
    lab.reset()
    packages.offer(lab, ["haproxy", "keepalived"])
    serve = ["python3", "-m", "http.server", "--directory=/srv/mirror", f"--bind={lab.master.ipv6}", str(MIRROR_PORT)]
    lab.master.exec(["systemd-run", "--unit=mirror-ipv6", *serve])
    for node in lab.nodes:
        node.exec(["ip", "route", "replace", master.ADDRESS, "dev", "tap0", "src", node.address])
        node.exec(["ip", "route", "delete", NETWORK, "dev", "tap0"])
    yield bare_shared
    lab.boot(workers=0)
    for node in lab.nodes:
        node.exec(["ip", "route", "replace", NETWORK, "dev", "tap0", "src", node.address])
    lab.master.exec(["systemctl", "stop", "mirror-ipv6"])


def test_first_rollout_fails_while_vrrp_is_dropped(alone):
    declare(alone, 6)
    try:
        for node in alone.nodes:
            vrrp.block(node, "output")
        result = alone.orchestrate(sls=["k8s_rollout.deploy"])
        assert result.returncode == 1
        assert "IP protocol 112" in " ".join(result.stdout.split())
        status, table = alone.health(tries=1)
        assert status == 1
        assert all(f"{SHARED} has 3 holders" in checks["endpoint"] for checks in table.values()), table
    finally:
        for node in alone.nodes:
            vrrp.allow(node)


def test_a_control_plane_is_founded_on_ipv6_alone(alone):
    declare(alone, 6)
    roll_out(alone)
    assert_served(alone)

    def endpoint_slice():
        return json.loads(alone.kubectl("get", "endpointslice", "kubernetes", "-o", "json").stdout)

    # Each API server adds itself some seconds after it is ready.
    alone.wait_for("an endpoint for each API server", lambda: len(endpoint_slice()["endpoints"] or ()) == len(alone.nodes))
    endpoints = endpoint_slice()
    assert endpoints["addressType"] == "IPv6"
    assert sorted(endpoint["addresses"][0] for endpoint in endpoints["endpoints"]) == [node.ipv6 for node in alone.nodes]
    assert families(alone, "first") == [6]
    assert families_of_pods(alone, "first") == [6]
    for node in alone.nodes:
        listeners = {line.split()[3] for line in node.exec(["ss", "-4Hltn"]).stdout.splitlines()}
        assert listeners <= {"127.0.0.1:6443"}  # HAProxy's, for its health check


def test_the_controllers_share_an_ipv6_address(alone):
    status, table = alone.health()
    assert status == 0, table
    assert sum("this controller has it" in checks["endpoint"] for checks in table.values()) == 1
    server = alone.kubectl("config", "view", "-o", "jsonpath={.clusters[0].cluster.server}").stdout
    assert server == f"https://[{SHARED}]:6443"
    assert alone.kubectl("get", "--raw", "/readyz").stdout == "ok"


def test_a_second_run_on_ipv6_changes_nothing(alone):
    for minion, answer in alone.apply().items():
        assert answer.ok, (minion, answer.failures)
        assert not answer.changes, minion


def test_the_runbooks_etcdctl_lists_the_members_on_ipv6(alone, code_blocks):
    (tell_etcdctl,) = [text for words, text in code_blocks("docs/runbook-by-hand.md") if words == "bash etcdctl"]
    listed = alone.nodes[0].exec(["bash", "-ec", tell_etcdctl]).stdout
    assert all(listed.count(f"https://[{node.ipv6}]:2380") == 1 for node in alone.nodes), listed


def test_a_cluster_on_ipv6_gets_ipv4_as_its_second_family(alone):
    before = alone.processes()
    declare(alone, 6, 4, backups={"schedule": "02:00"})
    changed = ("kube-apiserver", "kube-controller-manager")
    assert roll_out(alone).count(f"{', '.join(changed)} passed on a copy of the data") == len(alone.nodes)
    assert alone.renewed(before) == {(node.name, component) for node in alone.nodes for component in changed}
    assert_served(alone)
    asked = ["get", "servicecidr", "kubernetes", "-o", "jsonpath={.spec.cidrs[1]}"]
    alone.wait_for("the second range", lambda: alone.kubectl(*asked).stdout == SERVICES[4])
    assert families(alone, "later") == [6, 4]
    assert families_of_pods(alone, "later") == [6, 4]


def test_a_scheduled_backup_is_taken_on_ipv6(alone):
    node = alone.nodes[0]
    node.exec(["systemctl", "start", "kubernetes-backup"])
    assert list((node.root / "var/backups/kubernetes_controller/scheduled").glob("kubernetes-*.tar.age"))


def test_a_worker_joins_on_ipv6(alone):
    alone.lab.boot_with_mirror(workers=1)
    (node,) = alone.lab.workers
    worker.declare(alone.lab, ipv6=True, flannel=False, coredns=False)
    assert alone.orchestrate().returncode == 0
    # Its kube-proxy leads to the API servers, and these reach its kubelet.
    node.exec(["ip", "-6", "route", "replace", "default", "via", network.ipv6(network.GATEWAY)])
    ask = ["curl", "-sk", "-m", "5", f"https://[{KUBERNETES}]/readyz"]
    alone.wait_for("the Service", lambda: node.exec(ask, check=False).stdout == "ok")
    worker.connect(alone.lab)
    alone.token()  # the default service account is there
    busy.allow_host_access(alone.kubectl)
    pod = ["run", "hello", f"--image={worker.POD_IMAGE}", "--restart=Never", '--overrides={"spec": {"hostNetwork": true}}']
    alone.kubectl(*pod, "--", "echo", "hello")
    alone.kubectl("wait", "--for=jsonpath={.status.phase}=Succeeded", f"--timeout={TIMEOUT_S}s", "pod/hello")
    for one in alone.nodes:
        assert alone.kubectl(f"--server=https://[{one.ipv6}]:6443", "logs", "hello").stdout == "hello\n"
