"""The probes of pods' traffic, on two nodes that are real network namespaces, each with a pod."""

import contextlib
import socket
import subprocess
import threading

import pytest

from k8s_core.machine.kubelet import pod_namespaces, traffic
from k8s_core.model.nodes import traffic as model
from k8s_core.model.nodes.check import failed
from k8s_core.system import confined, lookup, packets, salt_minion

# The networks of the first pod, between the nodes, and of the second pod. The host 1 is nearer to the first pod.
NETWORKS = {4: ("10.1.1.{}/24", "10.1.2.{}/24", "10.1.3.{}/24"), 6: ("fd01::{}/64", "fd02::{}/64", "fd03::{}/64")}
NAMES = ("pod", "node", "far_node", "far_pod")
DUAL_STACK = {"family": socket.AF_INET6, "dualstack_ipv6": True}


def address(family, link, host):
    return NETWORKS[family][link].format(host).partition("/")[0]


class Chain:
    def __init__(self, stack):
        self.pids = {}
        for name in NAMES:
            holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep 600"], stdout=subprocess.PIPE)
            stack.enter_context(holder).stdout.readline()
            stack.callback(holder.kill)
            self.pids[name] = holder.pid
            self.ip(name, "link set lo up")
            for setting in ("ipv4/ip_forward=1", "ipv6/conf/all/forwarding=1", "ipv6/conf/default/accept_dad=0"):
                self.inside(name, write_setting, *setting.split("="))
        for link, (near, far) in enumerate(zip(NAMES, NAMES[1:], strict=False)):
            self.ip(near, f"link add right type veth peer name left netns {self.pids[far]}")
            for name, device, host in ((near, "right", 1), (far, "left", 2)):
                addresses = [f"address add {networks[link].format(host)} dev {device}" for networks in NETWORKS.values()]
                self.ip(name, *addresses, f"link set {device} up")
        for name, link, host in (("pod", 0, 2), ("node", 1, 2), ("far_node", 1, 1), ("far_pod", 2, 1)):
            self.ip(name, *(f"route add default via {address(family, link, host)}" for family in NETWORKS))

    def ip(self, name, *commands):
        for command in commands:
            subprocess.run(["nsenter", f"--net=/proc/{self.pids[name]}/ns/net", "ip", *command.split()], check=True)

    def inside(self, name, function, *arguments):
        return confined.in_network(f"/proc/{self.pids[name]}/ns/net", function, *arguments)

    def failures(self, families=(4,)):
        peer = {"node": "far", "namespace": "kube-system", "addresses": [address(family, 2, 2) for family in families]}
        trips = traffic.of_test_pod(None, {"pod": "uid", "service": address(families[0], 2, 2), "peers": [peer]})
        return failed(model.results({"near": trips})["near"])


def write_setting(name, value):
    with open(f"/proc/sys/net/{name}", "w") as file:
        file.write(value)


def serve_names(server, losses):
    """Know kubernetes.default only in the domain svc.cluster.local, as a cluster's DNS server does. Ignore the first sockets."""
    clients = []
    while (request := server.recvfrom(512))[0]:
        query, client = request
        clients += [] if client in clients else [client]
        if clients.index(client) < losses():
            continue
        is_known = b"\x0akubernetes\x07default\x03svc\x07cluster\x05local\x00" in query
        server.sendto(query[:2] + (b"\x81\x80\0\1\0\1" if is_known else b"\x81\x83\0\1\0\0") + query[8:], client)


@pytest.fixture
def chain(monkeypatch):
    with contextlib.ExitStack() as stack:
        chain = Chain(stack)
        stack.enter_context(chain.inside("far_pod", lambda: socket.create_server(("::", 443), **DUAL_STACK)))
        server = stack.enter_context(chain.inside("far_pod", socket.socket, socket.AF_INET, socket.SOCK_DGRAM))
        server.bind(("0.0.0.0", 53))
        chain.lost_lookups = 0
        (thread := threading.Thread(target=serve_names, args=[server, lambda: chain.lost_lookups])).start()
        stack.callback(thread.join)
        stack.callback(server.sendto, b"", ("127.0.0.1", 53))
        chain.resolv_conf = "search kube-system.svc.cluster.local svc.cluster.local\nnameserver 10.1.3.2\n"
        monkeypatch.setattr(pod_namespaces, "_resolv_conf", lambda _: chain.resolv_conf)
        monkeypatch.setattr(pod_namespaces, "running", lambda: {"uid": pod_namespaces.RunningPod("", [chain.pids["pod"]])})
        monkeypatch.setattr(salt_minion, "addresses", lambda _: [address(family, 0, 2) for family in NETWORKS])
        monkeypatch.setattr(traffic, "_firewall", str)
        yield chain


@pytest.mark.parametrize("families", [(4,), (6,), (4, 6)])
def test_sound_network_passes(chain, families):
    assert chain.failures(families) == {}


def test_node_that_forwards_nothing_fails_all_but_the_size(chain):
    chain.inside("node", write_setting, "ipv4/ip_forward", "0")
    assert chain.failures() == {
        "Services": "its pods reach no Service: kubernetes at 10.1.3.2 (no response)",
        "pod traffic": "its pods reach no pod on another node: 10.1.3.2 on far (no response)",
        "names": "its pods resolve no names: kubernetes.default at the DNS server 10.1.3.2 (no response)",
    }


def test_loss_of_the_second_family_is_noticed(chain):
    chain.inside("node", write_setting, "ipv6/conf/all/forwarding", "0")
    assert [*chain.failures((4, 6))] == ["dual stack"]


@pytest.mark.parametrize("family", NETWORKS)
def test_refusal_on_the_way_is_no_response_of_the_pod(chain, family):
    chain.ip("far_node", f"route add prohibit {address(family, 2, 2)}")
    assert f"says {address(family, 1, 2)}" in chain.inside("pod", packets.connection_error, address(family, 2, 2), 9, 5, True)


@pytest.mark.parametrize("family", NETWORKS)
@pytest.mark.parametrize(
    ("links", "error"),
    [
        ([("far_node", "left")], "(no response)"),
        ([("node", "right"), ("far_node", "left")], "(its own node cannot forward so much)"),
        ([("far_node", "right"), ("far_pod", "left")], ""),
        ([("pod", "right")], ""),
    ],
    ids=["black hole", "pod above its node", "smaller peer", "smaller pod"],
)
def test_full_sized_packet_has_to_cross_the_network(chain, family, links, error):
    for name, device in links:
        chain.ip(name, f"link set {device} mtu 1300")
    if links == [("pod", "right")]:
        chain.ip("node", "link set left mtu 1300")
    for _ in range(2):  # what the kernel has learned from the first must not hide the fault
        expected = f"so an MTU is wrong: 1500 bytes to {address(family, 2, 2)} on far {error}"
        assert [text.partition(", ")[2] for text in chain.failures((family,)).values()] == ([expected] if error else [])


@pytest.mark.parametrize(
    ("resolv_conf", "error"),
    [
        ("search svc.cluster.local\nnameserver 10.1.3.1", "at the DNS server 10.1.3.1 ("),
        ("search svc.example.org\nnameserver 10.1.3.2", "at the DNS server 10.1.3.2 (no such name)"),
        ("nameserver not-an-address\nnameserver ::1%\0", "they are given no DNS server"),
    ],
)
def test_wrong_resolver_settings_fail_only_the_names(chain, resolv_conf, error):
    chain.resolv_conf = resolv_conf
    assert {check: error in text for check, text in chain.failures().items()} == {"names": True}


def test_lookups_that_go_to_a_dead_replica_of_the_dns_server_are_no_fault_of_the_node(chain):
    chain.lost_lookups = 8
    assert chain.failures() == {}


def test_pod_that_another_kernel_serves_sends_nothing(chain):
    chain.ip("pod", "address flush dev right", "-6 route flush default")
    assert traffic.of_test_pod(None, {"pod": "uid", "service": "10.1.3.2", "peers": []}) == []


def test_node_tells_an_unknown_name_from_a_failure(chain):
    names = ["kubernetes.default.svc.cluster.local", "other.example"]
    assert [chain.inside("node", lookup.error, "10.1.3.2", [name], 5) for name in names] == ["", model.NO_SUCH_NAME]
    assert chain.inside("node", lookup.error, "127.0.0.1", names, 5) == "Connection refused"


@pytest.mark.parametrize(("device", "is_used"), [("tunl0", True), ("tap0_kata", False)])
def test_pod_is_used_unless_a_device_takes_its_traffic(chain, device, is_used):
    chain.ip("pod", f"link add {device} type veth peer name other")
    assert pod_namespaces.running()["uid"].is_plain is is_used


def test_pod_whose_sidecar_accepts_all_connections_is_recognized(chain):
    pod = pod_namespaces.running()["uid"]
    assert not traffic._has_proxy(pod, "10.1.3.2")
    chain.ip("pod", "route add local 10.1.3.2 dev lo")
    with chain.inside("pod", socket.create_server, ("", traffic.DISCARD)):
        assert traffic._has_proxy(pod, "10.1.3.2")
