"""NetworkPolicies on two workers with both IP families. The tests go on from each other, on one lab."""

import json
import time

import pytest
from kclab import addons, worker

from tests.support import TIMEOUT_S
from tests.support.nodes import policies
from tests.support.nodes.kubelets import objects
from tests.support.nodes.two_workers import WORKERS, expect, follow, problems, run, shell, started, status
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, UNREHEARSED, variant

RANGES = {"pod_cidr": "10.200.0.0/16,fd10:200::/48", "service_cidr": "10.32.0.0/16,fd10:32::/112"}
TRACES = "iptables-save; ip6tables-save; ipset list -name; nft list tables; ls /opt/cni/bin; cat /etc/cni/net.d/*"


@pytest.fixture(scope="module")
def cluster(bare_shared):
    lab = bare_shared.lab
    lab.boot_with_mirror(workers=2)
    worker.declare(lab)
    workers = {node.name: {"address": [node.address, node.ipv6]} for node in lab.workers}
    settings = {"worker": {"drain_timeout_s": 90}, "cluster": RANGES, "workers": workers}
    cluster = variant(bare_shared, UNREHEARSED, NO_SHUTDOWN_DELAY, settings, controllers=1)
    for node in lab.nodes[2:]:
        node.kill()
    run(cluster, "deploy")
    policies.install(cluster)
    yield cluster
    lab.pillar(None)
    lab.boot(workers=0)


def first_request(cluster, namespace, name, hook=False):
    """Start a pod whose first act is a request to the lab's mirror, and return its outcome and how long it took."""
    url = f"{worker.ROUTER_MIRROR}/v{addons.ROUTER}/checksums.txt"
    request = f"timeout 30 wget -qO/dev/null {url} 2>/dev/null && echo passed || echo refused"
    script = f"began=$(date +%s); outcome=$({request}); echo $outcome $(($(date +%s) - began))"
    container = {"name": "first", "image": worker.POD_IMAGE, "command": ["sh", "-c", script]}
    if hook:
        container["lifecycle"] = {"postStart": {"exec": {"command": ["sh", "-c", f"({script}) >/outcome"]}}}
        container["command"] = ["sh", "-c", "until [ -s /outcome ]; do sleep 1; done; cat /outcome; sleep 2"]
    spec = {"containers": [container], "restartPolicy": "Never", "nodeName": "worker-1"}
    policies.apply(cluster, {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": namespace}, "spec": spec})
    cluster.kubectl(
        "wait", f"--namespace={namespace}", "--for=jsonpath={.status.phase}=Succeeded", f"pod/{name}", f"--timeout={TIMEOUT_S}s"
    )
    outcome = cluster.kubectl("logs", f"--namespace={namespace}", name).stdout.split()
    cluster.kubectl("delete", "pod", f"--namespace={namespace}", name, "--wait=false")
    print(namespace, name, *outcome)
    return outcome[0]


def test_named_client_passes_and_another_does_not(cluster):
    policies.assert_enforced(cluster, families=2)
    assert problems(cluster) == set()
    policies.assert_all_requests_were_judged_rightly(cluster)
    assert "Nothing to do" in run(cluster, "deploy")


def test_only_kube_router_may_read_policies_and_all_pods(cluster):
    def may(user, group, *action):
        return not cluster.kubectl("auth", "can-i", *action, "-A", f"--as={user}", f"--as-group={group}", check=False).returncode

    subject = shell(cluster, "worker-1", "openssl x509 -noout -subject -nameopt RFC2253 -in /etc/kubernetes/kube-router.crt")
    router = dict(part.split("=") for part in subject.removeprefix("subject=").split(","))
    actions = [("list", "networkpolicies"), ("list", "pods"), ("get", "secrets"), ("patch", "nodes")]
    assert [may(router["CN"], router["O"], *action) for action in actions] == [True, True, False, False]
    assert not any(may("system:node:worker-1", "system:nodes", *action) for action in actions[:3])


def test_policy_holds_from_the_first_packet_and_other_pods_do_not_fail(cluster):
    for namespace in ("closed", "open"):
        cluster.kubectl("create", "namespace", namespace)
    allowing = policies.policy("outside", "open", policyTypes=["Egress"], egress=[{"to": [{"ipBlock": {"cidr": "10.8.0.0/24"}}]}])
    policies.apply(cluster, policies.deny_all("closed"), allowing)
    outcomes = {
        own: [first_request(cluster, own, f"first-{number}") for number in range(3)] for own in ("closed", "open", "default")
    }
    assert outcomes == {"closed": ["refused"] * 3, "open": ["passed"] * 3, "default": ["passed"] * 3}
    assert [first_request(cluster, namespace, "hooked", hook=True) for namespace in ("open", "default")] == ["passed"] * 2


@pytest.mark.parametrize("reload", ["nft flush ruleset", "iptables -F; ip6tables -F"])
def test_rules_return_after_a_reload_of_the_firewall(cluster, reload):
    began = time.monotonic()
    shell(cluster, "worker-2", reload)
    cluster.wait_for("the rules", lambda: "KUBE-POD-FW" in shell(cluster, "worker-2", "iptables -S KUBE-ROUTER-FORWARD || true"))
    print(f"{reload}: the rules were back after {time.monotonic() - began:.1f} s")
    expect(cluster)
    policies.assert_enforced(cluster, families=2)


@pytest.mark.parametrize(
    ("damage", "cause"),
    [
        ("systemctl stop kube-router", "KubeRouterFailing"),
        ("systemctl stop kube-router-guard", "KubeRouterFailing"),
        ("ip link set flannel.1 down; ip link set flannel.1 up", "FlannelDown"),
        ("ip route flush root 10.200.0.0/16 dev flannel.1", "FlannelDown"),
    ],
)
def test_status_names_only_the_broken_node_and_its_next_command_mends_it(cluster, damage, cause):
    shell(cluster, "worker-2", damage)
    (problem,) = status(cluster)
    assert (problem["cause"], problem["nodes"]) == (cause, ["worker-2"])
    follow(cluster, problem)
    expect(cluster)


def test_deploy_restores_lost_routes(cluster):
    before = started(cluster, "worker-1")
    shell(cluster, "worker-2", "ip link set flannel.1 down; ip link set flannel.1 up")
    run(cluster, "deploy")
    policies.assert_enforced(cluster, families=2)
    assert started(cluster, "worker-1") == before


def test_update_and_renewal_fail_no_allowed_request_and_pass_no_forbidden_one(cluster):
    certificate = shell(cluster, "worker-1", "cat /etc/kubernetes/kube-router.crt")
    policies.forget_requests(cluster)
    cluster.pillar({"flannel": {"kube_router": {"flags": {"iptables-sync-period": "4m"}}}})
    run(cluster, "deploy")
    policies.assert_all_requests_were_judged_rightly(cluster)
    assert all("--iptables-sync-period=4m" in shell(cluster, name, "pgrep -ax kube-router") for name in WORKERS)
    run(cluster, "renew", "force=True")
    assert shell(cluster, "worker-1", "cat /etc/kubernetes/kube-router.crt") != certificate
    policies.assert_all_requests_were_judged_rightly(cluster)


def test_enforcer_that_writes_no_rules_for_pods_is_rolled_back_on_the_first_node(cluster):
    before = started(cluster)
    flags = {"master": "https://127.0.0.1:9", "cache-sync-timeout": "1h"}  # it waits for the API, and its former rules stay
    cluster.pillar({"flannel": {"kube_router": {"flags": flags}}})
    output = run(cluster, "deploy", status=1)
    assert "worker-1: NetworkPolicies do not apply to its new pods" in output and "rolled back" in output
    cluster.pillar()
    assert started(cluster) == before
    policies.assert_enforced(cluster, families=2)


def test_running_cluster_enforces_only_once_it_is_told_to(cluster):
    pods = {pod["metadata"]["uid"] for pod in objects(cluster, "pods", f"--namespace={policies.NAMESPACE}").values()}
    cluster.pillar({"flannel": {"network_policy": "ignore"}})
    run(cluster, "deploy")
    assert all(policies.reached(cluster, "other")) and problems(cluster) == set()
    assert not any(
        word in shell(cluster, name, TRACES).lower() for name in WORKERS for word in ("kube-router", "kube-src", "kube-dst")
    )
    cluster.pillar()
    before = started(cluster)
    run(cluster, "deploy")
    assert started(cluster) == before
    expect(cluster, ("master", "NetworkPolicyNotEnforced"))

    policies.apply(cluster, *map(policies.deny_all, ("default", "kube-system")))
    cluster.pillar({"flannel": {"network_policy": "enforce"}})
    assert "for ingress: Deployment guarded/server, Deployment kube-system/coredns" in run(cluster, "plan", status=2)
    run(cluster, "deploy")
    policies.assert_enforced(cluster, families=2)
    assert pods == {pod["metadata"]["uid"] for pod in objects(cluster, "pods", f"--namespace={policies.NAMESPACE}").values()}


def test_default_deny_raises_no_false_alarm_and_hides_no_node_that_is_cut_off(cluster):
    policies.apply(cluster, policies.deny_all(policies.NAMESPACE))
    try:
        assert problems(cluster) == set()
        shell(
            cluster, "worker-2", "nft 'table inet site { chain forward { type filter hook forward priority 0; policy drop; }; }'"
        )
        assert ("worker-2", "PodTrafficFailing") in problems(cluster)
    finally:
        shell(cluster, "worker-2", "nft delete table inet site || true")
        cluster.kubectl("delete", "networkpolicies", "--all-namespaces", "--field-selector=metadata.name=deny-all")


def test_reboot_of_all_workers_fails_no_allowed_request_and_passes_no_forbidden_one(cluster):
    cluster.wait_for("the named client", lambda: all(policies.reached(cluster, "named")))
    time.sleep(2)  # for the requests that are under way
    policies.forget_requests(cluster)
    run(cluster, "reboot", "nodes=worker-*", "confirm=True")
    policies.assert_all_requests_were_judged_rightly(cluster)


def test_policy_holds_after_a_power_cut_without_salt(cluster):
    def boots():
        return {node["status"]["nodeInfo"]["bootID"] for node in objects(cluster, "nodes").values()}

    before = boots()
    cluster.lab.master.freeze()
    try:
        policies.forget_requests(cluster)
        for node in cluster.lab.workers:
            node.kill()
        for node in cluster.lab.workers:
            node.start()
        cluster.wait_for("the boots", lambda: boots().isdisjoint(before))
        passed = policies.requests(cluster, "named").count("passed")
        cluster.wait_for("the clients", lambda: policies.requests(cluster, "named").count("passed") > passed + 30)
        assert "passed" not in policies.requests(cluster, "other")
    finally:
        cluster.lab.master.thaw()


def test_status_names_pods_that_have_lost_the_bridge_and_its_next_command_mends_it(cluster):
    expect(cluster)
    name = next(iter(policies.pods(cluster, "server").values()))["spec"]["nodeName"]
    shell(cluster, name, "ip route flush dev cni0")
    assert (name, "PodBridgeBroken") in problems(cluster)
    shell(cluster, name, "ip link delete cni0")
    problem = status(cluster)[0]
    assert (problem["cause"], problem["nodes"]) == ("PodBridgeBroken", [name]), json.dumps(problem)
    follow(cluster, problem, "confirm=True")
    expect(cluster)
