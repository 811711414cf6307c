"""The formula's flanneld on two workers. The tests go on from each other, on one lab, and follow the steps that are printed."""

import contextlib
import json
import re
import shlex
import subprocess

import pytest
from kclab import addons, network, worker

from tests.support.nodes import busy
from tests.support.nodes.two_workers import WORKERS, problems, run, shell, spec, started, status
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED, merge, variant

HOST_PORT, RELEASES = 8081, "/opt/kubernetes-node/flanneld"
SHADOW = "sed s/flannel/other/g /etc/cni/net.d/10-flanneld.conflist >/etc/cni/net.d/05-other.conflist"
HOST_GW = {"flannel": {"backend": "host-gw"}}
CONTAINER = {
    "name": "page",
    "image": worker.POD_IMAGE,
    "command": ["sh", "-c", "trap exit TERM; echo ok >/index.html; httpd -f -p 8080 -h / & wait"],
    "ports": [{"containerPort": 8080, "hostPort": HOST_PORT}],
}
LABELS = {"app": "page"}
TEMPLATE = {"metadata": {"labels": LABELS}, "spec": {"containers": [CONTAINER]}}
PAGE = [
    {"apiVersion": "apps/v1", "kind": "DaemonSet", "spec": {"selector": {"matchLabels": LABELS}, "template": TEMPLATE}},
    {"apiVersion": "v1", "kind": "Service", "spec": {"selector": LABELS, "ports": [{"port": 8080}]}},
]


@pytest.fixture(scope="module")
def cluster(bare_shared):
    lab = bare_shared.lab
    lab.boot_with_mirror(workers=2)
    worker.declare(lab, flannel=True, coredns=False)
    limits = {"worker": {"drain_timeout_s": 60}, "rollout": {"keep_releases": 1}}
    cluster = variant(bare_shared, UNREHEARSED, NO_SHUTDOWN_DELAY, limits, controllers=1)
    for node in lab.nodes[2:]:
        node.kill()
    cluster.first_output = run(cluster, "deploy")
    busy.allow_host_access(cluster.kubectl)
    items = [entry | {"metadata": {"name": "page"}} for entry in PAGE]
    cluster.kubectl("apply", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    yield cluster
    lab.pillar(None)
    lab.boot(workers=0)


def dual_stack(cluster):
    ranges = {"pod_cidr": "10.200.0.0/16,fd10:200::/48", "service_cidr": "10.32.0.0/16,fd10:32::/112"}
    return {"cluster": ranges, "workers": {node.name: {"address": [node.address, node.ipv6]} for node in cluster.lab.workers}}


def pods(cluster):
    """Return the name and the addresses of the page's pod, by worker, once both are ready."""

    def ready():
        items = json.loads(cluster.kubectl("get", "pods", "--selector=app=page", "-o", "json").stdout)["items"]
        result = {
            pod["spec"]["nodeName"]: (pod["metadata"]["name"], [entry["ip"] for entry in pod["status"]["podIPs"]])
            for pod in items
            if all(entry["ready"] for entry in pod["status"].get("containerStatuses", [{"ready": False}]))
            and "deletionTimestamp" not in pod["metadata"]
        }
        return result if sorted(result) == WORKERS else None

    return cluster.wait_for("a pod on each worker", ready)


def in_pod(cluster, name, script):
    return cluster.kubectl("exec", pods(cluster)[name][0], "--", "sh", "-c", script, check=False).stdout.strip()


def assert_connected(cluster):
    """A pod of each worker reaches the other with full-sized packets, a Service, the other's hostPort, and the outside."""
    service = cluster.kubectl("get", "service", "page", "-o", "jsonpath={.spec.clusterIP}").stdout

    def works(name, other):
        addresses = pods(cluster)[other][1]
        hosts = [f"[{address}]" if ":" in address else address for address in (*addresses, service)]
        places = [*(f"{host}:8080" for host in hosts), f"{cluster.lab.node(other).address}:{HOST_PORT}"]
        commands = [f"timeout 3 wget -qO/dev/null http://{place}/" for place in places]
        commands += [f"ping -qc1 -W2 -s4000 {address} >/dev/null" for address in (*addresses, cluster.lab.master.address)]
        return in_pod(cluster, name, " && ".join([*commands, "echo ok"])) == "ok"

    for pair in (WORKERS, WORKERS[::-1]):
        cluster.wait_for(f"the traffic from {pair[0]}", lambda pair=pair: works(*pair))


def mtus(cluster, name):
    """Return the MTUs of a worker's pod, bridge and tunnels."""
    links = shell(cluster, name, "cat /sys/class/net/cni0/mtu; cat /sys/class/net/flannel*/mtu 2>/dev/null || true")
    return [*map(int, (in_pod(cluster, name, "cat /sys/class/net/eth0/mtu"), *links.split()))]


def booted(cluster):
    """Return a word for the present boot of each worker whose minion responds."""
    result = cluster.lab.salt("--out=txt", "worker-*", "cmd.run", "systemctl show -p InvocationID salt-minion", check=False)
    return {*re.findall(r"InvocationID=(\w+)", result.stdout)}


def follow(cluster, *arguments):
    """Run a deploy that is refused before any kubelet restarts, and yield each of its steps after running it as printed."""
    before = [started(cluster, name) for name in WORKERS]
    result = cluster.orchestrate(*arguments, sls=["k8s_rollout.deploy"])
    assert (result.returncode, [started(cluster, name) for name in WORKERS]) == (1, before)
    steps = re.findall(r"^ +\d\. (.*)", result.stdout, re.M)
    assert steps
    boots = booted(cluster)
    for step in steps:
        if step.startswith("kubectl "):
            cluster.kubectl(*shlex.split(step)[1:])
        elif step.startswith("Wait"):
            cluster.wait_for("the boot", lambda: len(booted(cluster) - boots) == len(WORKERS))
        elif step.startswith("salt"):
            done = cluster.lab.master.exec(["sh", "-c", step], check=False, timeout=900)
            print(step, done.stdout[-4000:], done.stderr[-1000:])
            assert done.returncode == 0 or "system.reboot" in step
        yield step


@contextlib.contextmanager
def no_packet_lost(cluster):
    """Send 50 packets a second from worker-1's pod to that of worker-2 and to the outside, and require each answer."""
    node, targets = cluster.lab.node("worker-1"), (pods(cluster)["worker-2"][1][0], cluster.lab.master.address)
    command = ["sh", "-c", 'exec nsenter --net=/proc/$(pgrep -x httpd)/ns/net ping -n -w 900 -i 0.02 "$0" >/run/ping-"$0"']
    senders = [subprocess.Popen(node.command([*command, target])) for target in targets]
    try:
        yield
    finally:
        shell(cluster, "worker-1", "kill -INT $(pgrep -x ping)")
        for sender in senders:
            sender.wait(30)
    for target in targets:
        numbers = {*map(int, re.findall(r"icmp_seq=(\d+) ttl", shell(cluster, "worker-1", f"cat /run/ping-{target}")))}
        assert len(numbers) == max(numbers) > 100


def test_one_deploy_connects_pods(cluster):
    assert "pod network" not in cluster.first_output
    assert_connected(cluster)
    assert (mtus(cluster, "worker-1"), problems(cluster)) == ([1450] * 3, set())
    # udev replaces only an address that the kernel has chosen, and other nodes would then send to the former one.
    assert shell(cluster, "worker-1", "cat /sys/class/net/flannel.1/addr_assign_type") == "3"
    assert "Nothing to do" in run(cluster, "deploy")
    archive = re.search(r"Wrote (\S+)\. ", run(cluster, "support"))[1]
    assert "Wrote subnet file" in shell(cluster, "salt-master", f"tar -xOf {archive} --wildcards '*/worker-1/flanneld.log'")


def test_update_drops_no_packet_and_deletes_the_former_release(cluster):
    release = addons.PREVIOUS_FLANNEL
    cluster.pillar({"flannel": {"release": release}, "binaries": {"checksums": worker.flannel_pin(release)}})
    with no_packet_lost(cluster):
        run(cluster, "deploy")
    for name in WORKERS:
        assert shell(cluster, name, "readlink /proc/$(pgrep -x flanneld)/exe") == f"{RELEASES}/{release}/bin/flanneld"
        assert shell(cluster, name, f"ls {RELEASES}") == release


def test_flanneld_that_exits_is_rolled_back_on_the_first_node(cluster):
    before = started(cluster)
    cluster.pillar({"flannel": {"flags": {"no-such-flag": True}}})
    output = run(cluster, "deploy", status=1)
    assert re.search(r"worker-1: flanneld keeps exiting. Its log: .*no-such-flag.* It was rolled back\.", output)
    assert (started(cluster), problems(cluster)) == (before, set())
    cluster.pillar()
    assert_connected(cluster)


def test_mtu_reaches_running_pods_and_a_wrong_one_is_undone(cluster):
    cluster.pillar({"flannel": {"mtu": 1300}})
    assert "+ POD_MTU=1300" in run(cluster, "plan", status=2)
    run(cluster, "deploy")
    assert [mtus(cluster, name) for name in WORKERS] == [[1300] * 3] * 2
    cluster.pillar({"flannel": {"mtu": 9000}})
    assert "It was rolled back." in run(cluster, "deploy", status=1)
    assert [mtus(cluster, name) for name in WORKERS] == [[1300] * 3] * 2
    cluster.pillar()
    run(cluster, "deploy")
    assert [mtus(cluster, name) for name in WORKERS] == [[1450] * 3] * 2


@pytest.mark.parametrize(
    "damage", ["nft delete table ip flannel-ipv4", "rm /etc/cni/net.d/10-flanneld.conflist", "systemctl stop flanneld", SHADOW]
)
def test_status_names_what_flanneld_has_lost_and_its_next_command_mends_it(cluster, damage):
    shell(cluster, "worker-2", damage)
    (problem,) = status(cluster)
    assert (problem["cause"], problem["nodes"]) == ("FlannelDown", ["worker-2"])
    shell(cluster, "salt-master", problem["next"])
    assert_connected(cluster)
    cluster.wait_for("the status", lambda: not problems(cluster))


def test_network_returns_after_a_power_cut_without_salt_and_with_a_late_api(cluster):
    machines = [*cluster.lab.workers, cluster.nodes[0]]
    other = {"cniVersion": "0.4.0", "name": "podman", "plugins": [{"type": "loopback"}]}
    cluster.lab.node("worker-1").write("/etc/cni/net.d/87-podman.conflist", json.dumps(other))
    cluster.lab.master.freeze()
    try:
        for node in machines:
            node.kill()
        for node in machines:
            node.start()
            node.wait()
            if node.name in WORKERS:
                cluster.wait_for("flanneld", lambda node=node: node.exec(["pgrep", "-x", "flanneld"], check=False).stdout)
                assert shell(cluster, node.name, "cat /etc/cni/net.d/10-*; ip link show type vxlan") == ""
        assert re.search("(?i)cni config load failed", shell(cluster, "worker-1", "journalctl -b -u containerd | tail -n 30"))
        cluster.wait_for("the API", lambda: not cluster.kubectl("get", "--raw=/readyz", check=False).returncode)
        assert_connected(cluster)
    finally:
        cluster.lab.master.thaw()
        shell(cluster, "worker-1", "rm /etc/cni/net.d/87-podman.conflist")
    cluster.wait_for("the status", lambda: not problems(cluster))


def test_flanneld_follows_a_rotation_of_the_ca(cluster):
    with no_packet_lost(cluster):
        run(cluster, "rotate_ca", "signer")  # which has signed the certificate that flanneld uses
    assert problems(cluster) == set()


def test_node_that_registers_again_gets_its_new_range(cluster):
    before = spec(cluster, "worker-2")["podCIDR"]
    cluster.kubectl("delete", "node", "worker-2")
    holder = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "holder"}, "spec": {"podCIDR": before}}
    cluster.kubectl("create", "-f", "-", input=json.dumps(holder))
    try:
        run(cluster, "deploy")
    finally:
        cluster.kubectl("delete", "node", "holder")
    assert spec(cluster, "worker-2")["podCIDR"] != before
    assert_connected(cluster)


def test_other_port_and_backend_are_refused_and_the_printed_steps_lead_there(cluster):
    before = pods(cluster)
    cluster.pillar({"worker": {"files": {"flanneld.json": {"Backend": {"Port": 4789}}}}})
    assert "port 4789" in run(cluster, "deploy", status=1)
    cluster.pillar(HOST_GW)
    assert len([*follow(cluster)]) == 2
    assert_connected(cluster)
    assert (pods(cluster), mtus(cluster, "worker-1")) == (before, [1500] * 2)


def test_restore_of_a_backup_from_before_that_change_leaves_the_annotations_current(cluster):
    annotation = "flannel.alpha.coreos.com/backend-type"
    cluster.kubectl("annotate", "--overwrite", "node", "worker-2", f"{annotation}=vxlan")
    backup = re.search(r"Wrote (/\S+\.tar\.age) ", run(cluster, "backup"))[1]
    command = re.search(r"To restore: \S+ \S+ (\S+ confirm=\w+)", run(cluster, "restore", backup))[1]
    run(cluster, "restore", *shlex.split(command))
    cluster.wait_for("the annotation", lambda: f"{annotation}: host-gw" in cluster.kubectl("describe", "node", "worker-2").stdout)
    assert_connected(cluster)


def test_printed_steps_replace_flannel_and_bring_it_back(cluster):
    cluster.pillar(merge(HOST_GW, {"flannel": {"managed": False}}))
    for step in follow(cluster):
        if step.startswith("salt-run"):
            traces = "ls /etc/cni/net.d; ip link show type vxlan; nft list tables | grep flannel || true"
            assert shell(cluster, "worker-1", traces) == ""
        elif step.startswith("Install"):
            worker.connect(cluster.lab)
    assert_connected(cluster)
    cluster.pillar(HOST_GW)
    for step in follow(cluster):
        if step.startswith("Uninstall"):
            assert "kube-system/pod-network" in step
            cluster.kubectl("delete", f"--filename={worker.POD_NETWORK}", "--cascade=foreground")
    assert_connected(cluster)


def test_printed_steps_add_ipv6(cluster):
    """The restarted controller manager assigns the first range again, so one worker usually keeps its IPv4 range."""
    cluster.pillar(merge(HOST_GW, dual_stack(cluster)))
    assert len([*follow(cluster)]) == 3
    assert_connected(cluster)
    assert [len(addresses) for _, addresses in pods(cluster).values()] == [2, 2]


def test_dual_stack_through_the_tunnel_leaves_room_for_the_larger_header(cluster):
    cluster.pillar(dual_stack(cluster))
    assert len([*follow(cluster)]) == 2
    assert_connected(cluster)
    assert mtus(cluster, "worker-1") == [1430] * 4
    assert network.ipv6("10.8.0.202") not in shell(cluster, "worker-1", "ip -6 route show root fd10:200::/48")


def test_removed_node_keeps_nothing_of_the_network(cluster):
    declared = dual_stack(cluster)
    cluster.pillar(merge(declared, {"workers": {"worker-2": None}}))
    run(cluster, "deploy", "remove=worker-2")
    traces = f"ip link; ip route; ip -6 route; nft list tables; ls -A /etc/cni/net.d /etc/kubernetes /run {RELEASES} ||:"
    assert not re.findall(r"flannel(?!d:).*|cni0|10\.200\.|fd10:200:|0\.28\.", shell(cluster, "worker-2", traces))
    assert shell(cluster, "worker-1", "ip route show dev flannel.1") == ""
