"""A deploy installs and changes the real CoreDNS, while a pod looks names up. The tests continue from each other."""

import contextlib
import json
import re

import pytest
from kclab import network, worker

from k8s_core.model.nodes import dns_objects
from tests.support.nodes import dns_upstream, webhook
from tests.support.nodes.variants import NO_POD_SECURITY, NO_SHUTDOWN_DELAY, UNREHEARSED, merge, variant

UPSTREAM, OF_ZONE = 5301, 5302  # ports on controller-1. Each server gives every name an address of its own
ADDRESSES = {UPSTREAM: "192.0.2.1", OF_ZONE: "192.0.2.2"}
CLIENT = """
import itertools, socket, time
for number in itertools.count():
    try:
        socket.gethostbyname("kubernetes.default") and socket.gethostbyname(f"host{number}.outside.test.")
        print("ok")
    except OSError as error:
        print(time.strftime("%T"), error)
    time.sleep(0.1)
"""
BAD_CHANGES = {
    "image": ({"image": "lab.local/coredns:missing"}, "lab.local/coredns:missing"),
    "Corefile": ({"zones": {"bad.test": {"text": "no-such-plugin"}}}, "Unknown directive 'no-such-plugin'"),
    "forwarder": ({"forwarders": [network.GATEWAY]}, "example.com does not resolve"),
    "zone": ({"zones": {"dead.test": network.GATEWAY}}, "dead.test gets no answer"),
}
# It lets only the test pod through, as a node that cannot pull the image would.
POLICY = """
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: only-tests}, spec: {
  matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]},
  validations: [{message: not in earnest, expression: "!has(object.metadata.annotations) || has(object.spec.readinessGates) ||
    !object.metadata.annotations.exists(key, object.metadata.annotations[key].contains('late.test'))"}]}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: only-tests},
  spec: {policyName: only-tests, validationActions: [Deny]}}
"""


@pytest.fixture(scope="session")
def lab(smaller_lab):
    return smaller_lab


@pytest.fixture(scope="module")
def cluster(bare_shared):
    lab = bare_shared.lab
    lab.boot_with_mirror(workers=2, kubelets=True)
    worker.declare(lab, flannel=True, coredns=True)
    controller = lab.nodes[0]
    for port, address in ADDRESSES.items():
        dns_upstream.start(controller, port, address)
    upstream = {"coredns": {"forwarders": [f"{controller.address}:{UPSTREAM}"]}}
    # With the formula's admission configuration, the API server would not judge the pods of kube-system.
    yield variant(bare_shared, UNREHEARSED, NO_SHUTDOWN_DELAY, NO_POD_SECURITY, upstream)
    lab.pillar(None)
    lab.remove_kubelets()


@pytest.fixture(scope="module")
def zones(cluster):
    hosts = {"db.fixed.test": "192.0.2.3"}
    return {
        "corp.test": f"{cluster.nodes[0].address}:{OF_ZONE}",
        "fixed.test": {"hosts": hosts},
        "text.test": {"text": 'template IN A {\n    answer "{{ .Name }} 5 IN A 192.0.2.4"\n}'},
        "local": f"{cluster.nodes[0].address}:{OF_ZONE}",  # the cluster's domain is below it
    }


def run(cluster, command="deploy", *arguments, status=0):
    done = cluster.orchestrate(*arguments, sls=[f"k8s_rollout.{command}"])
    assert done.returncode == status
    return " ".join((done.stdout + done.stderr).split())


def system(cluster, *arguments, **options):
    return cluster.kubectl("--namespace=kube-system", *arguments, **options).stdout


def pods(cluster):
    """Return the node of each pod of CoreDNS that is not terminating."""
    items = json.loads(system(cluster, "get", "pods", "--selector=k8s-app=kube-dns", "--output=json"))["items"]
    return {pod["metadata"]["name"]: pod["spec"].get("nodeName") for pod in items if "deletionTimestamp" not in pod["metadata"]}


def address_of(cluster, name):
    program = f"import socket; print(socket.gethostbyname({name!r}))"
    return cluster.kubectl("exec", "client", "--", "/usr/bin/python3", "-c", program, check=False).stdout.strip()


@contextlib.contextmanager
def no_failed_lookup(cluster):
    start = len(cluster.kubectl("logs", "client").stdout.splitlines())
    yield
    selector = "--selector=k8s-app=kube-dns"
    cluster.wait_for("the end of the old pods", lambda: "Terminating" not in system(cluster, "get", "pods", selector))
    lines = cluster.kubectl("logs", "client").stdout.splitlines()[start:]
    print(f"{len(lines)} rounds of lookups")
    assert len(lines) > 10 and [line for line in lines if line != "ok"] == []


def test_first_deploy_ends_with_names_and_the_second_changes_nothing(cluster):
    assert "CoreDNS is installed" in run(cluster)
    assert sorted(pods(cluster).values()) == ["worker-1", "worker-2"]
    webhook.start_client(cluster, CLIENT)
    assert (address_of(cluster, "kubernetes.default"), address_of(cluster, "any.test.")) == ("10.32.0.1", ADDRESSES[UPSTREAM])
    assert "Nothing to do" in run(cluster)
    enforcing = ["label", "--dry-run=server", "namespace", "kube-system", "pod-security.kubernetes.io/enforce=restricted"]
    assert cluster.kubectl(*enforcing).stderr == ""
    assert (
        "coredns_build_info" in cluster.nodes[0].exec(["curl", "-s", "--max-time", "10", "http://10.32.0.10:9153/metrics"]).stdout
    )


def test_update_brings_zones_and_fails_no_lookup(cluster, zones):
    cluster.pillar({"coredns": {"zones": zones}})
    before = pods(cluster)
    assert "+ corp.test:53 {" in run(cluster, "plan", status=2) and pods(cluster) == before
    with no_failed_lookup(cluster):
        run(cluster)
    assert before.keys().isdisjoint(pods(cluster)) and sorted(pods(cluster).values()) == ["worker-1", "worker-2"]
    names = ("a.corp.test.", "db.fixed.test.", "other.fixed.test.", "a.text.test.", "kubernetes.default")
    assert [address_of(cluster, name) for name in names] == ["192.0.2.2", "192.0.2.3", "192.0.2.1", "192.0.2.4", "10.32.0.1"]
    run(cluster, "plan")


@pytest.mark.parametrize("mistake", BAD_CHANGES)
def test_bad_change_gets_no_query(cluster, zones, mistake):
    settings, reason = BAD_CHANGES[mistake]
    cluster.pillar({"coredns": merge({"zones": zones}, settings)})
    before = pods(cluster)
    with no_failed_lookup(cluster):
        assert reason in run(cluster, status=1)
    assert pods(cluster) == before


def test_change_that_fails_after_its_test_is_undone(cluster, zones):
    cluster.kubectl("apply", "--filename=-", input=POLICY)
    late = {"late.test": {"hosts": {"late.test": "192.0.2.5"}}}
    cluster.pillar({"coredns": {"zones": zones | late}, "worker": {"ready_timeout_s": 30}})
    before = pods(cluster)
    with no_failed_lookup(cluster):
        text = run(cluster, status=1)
    assert "not in earnest" in text and "The change was undone." in text and pods(cluster) == before
    cluster.kubectl("delete", "--filename=-", input=POLICY)
    cluster.pillar({"coredns": {"zones": zones}})
    assert "No machine would change" in run(cluster, "plan", status=2)  # the failed deploy has recorded its edits


def test_scaling_by_others_stays_without_replicas_in_the_pillar(cluster):
    system(cluster, "scale", "deployment/coredns", "--replicas=3")
    cluster.pillar({"coredns": {"replicas": None}})
    run(cluster)
    assert len(pods(cluster)) == 3
    cluster.pillar()
    run(cluster)
    assert len(pods(cluster)) == 2


def test_another_server_is_refused_and_the_printed_commands_replace_it_without_a_failed_lookup(cluster):
    """The objects have the names that kubeadm gives them, and the Deployment has none of the formula's notes."""
    system(cluster, "label", "deployment/coredns", "service/kube-dns", "serviceaccount/coredns", f"{dns_objects.MANAGED_BY}-")
    system(cluster, "annotate", "deployment/coredns", f"{dns_objects.NOTES}-")
    cluster.pillar({"coredns": {"zones": {"new.test": {"hosts": {"new.test": "192.0.2.6"}}}}})
    before, text = pods(cluster), run(cluster, status=1)
    assert "the cluster has another DNS server" in text and pods(cluster) == before
    with no_failed_lookup(cluster):
        for command in re.findall(r"kubectl (.*?) &&", text):
            cluster.kubectl(*command.split())
        run(cluster)
    assert before.keys().isdisjoint(pods(cluster)) and address_of(cluster, "new.test.") == "192.0.2.6"


def test_single_worker_is_updated_and_rebooted(cluster):
    single = {"workers": {"worker-2": None}}
    cluster.pillar(single)
    with no_failed_lookup(cluster):
        run(cluster, "deploy", "remove=worker-2")
    cluster.pillar(single | {"coredns": {"zones": {"one.test": {"hosts": {"one.test": "192.0.2.7"}}}}})
    with no_failed_lookup(cluster):
        run(cluster)
    assert [*pods(cluster).values()] == ["worker-1"] * 2
    run(cluster, "reboot", "worker-1", "confirm=True")
    cluster.wait_for("names", lambda: address_of(cluster, "one.test.") == "192.0.2.7")


def test_deleted_deployment_is_reported_and_comes_back(cluster):
    system(cluster, "delete", "deployment/coredns", "--cascade=foreground")
    text = run(cluster, "status", status=1)
    assert "has no ready endpoint" in text and "Next: salt-run k8s_rollout.deploy" in text
    run(cluster)
    assert address_of(cluster, "one.test.") == "192.0.2.7"
