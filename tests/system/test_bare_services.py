"""Services move to another range, by the steps of docs/networking.md, on one controller."""

import ipaddress
import json
import shlex

import pytest
import yaml
from kclab.shell import run

from tests.support.nodes.stored import runner
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, variant

DEPLOY = "k8s_rollout.deploy"
BEFORE, AFTER = (ipaddress.ip_network(name) for name in ("10.32.0.0/16", "10.96.0.0/16"))


@pytest.fixture(scope="session")
def lab(smaller_lab):
    """One machine in the place of three."""
    return smaller_lab


@pytest.fixture(scope="module")
def steps(code_blocks):
    """What the docs run and declare for this: the one with the former range, the other with the next one."""
    blocks = [text for _, text in code_blocks("docs/networking.md") if str(AFTER) in text]
    (shell,) = [text for text in blocks if "kubectl" in text]
    (declared,) = [text for text in blocks if "service_cidr" in text]
    return shell, declared


def service(cluster, name):
    return json.loads(cluster.kubectl("get", "service", name, "-o", "json").stdout)


def address(cluster, name):
    return ipaddress.ip_address(service(cluster, name)["spec"]["clusterIP"])


def test_services_move_to_another_range(bare_shared, steps):
    cluster, (shell, declared) = variant(bare_shared, SHORT_REHEARSAL, NO_SHUTDOWN_DELAY), steps
    runner(cluster, DEPLOY)
    cluster.kubectl("create", "service", "clusterip", "web", "--tcp=80")
    assert address(cluster, "web") in BEFORE
    cluster.kubectl("wait", "--for=jsonpath={.metadata.finalizers}", "servicecidr/kubernetes")  # else it would go at once

    run(["bash", "-euc", f'kubectl() {{ {shlex.join(cluster.lab.kubectl_command())} "$@"; }}\n{shell}'])
    again = service(cluster, "web")
    for key in ("clusterIP", "clusterIPs"):
        del again["spec"][key]
    cluster.kubectl("replace", "--force", "--filename=-", input=json.dumps(again))
    assert address(cluster, "web") in AFTER

    cluster.pillar(yaml.safe_load(declared)["kubernetes_controller"])
    runner(cluster, DEPLOY)
    cluster.kubectl("delete", "service", "kubernetes")
    cluster.wait_for("the Service kubernetes in the new range", lambda: "kubernetes" in names(cluster, "services"))
    assert address(cluster, "kubernetes") == AFTER[1]
    cluster.wait_for("the new range as the first one", lambda: ranges(cluster).get("kubernetes") == [str(AFTER)])
    cluster.kubectl("delete", "servicecidr", "next", "--wait=false")

    end = yaml.safe_load(declared)["kubernetes_controller"]
    del end["pki"]
    cluster.pillar({**end, "rollout": {"ignore": ["names", "plain-mirror"]}})
    runner(cluster, DEPLOY)
    cluster.pillar(end)
    runner(cluster, "k8s_rollout.plan")  # its status is 0 only if nothing would change
    cluster.wait_for("the end of the range in between", lambda: set(ranges(cluster)) == {"kubernetes"})
    assert address(cluster, "web") in AFTER
    assert cluster.health()[0] == 0


def names(cluster, kind):
    return {one["metadata"]["name"] for one in json.loads(cluster.kubectl("get", kind, "-o", "json").stdout)["items"]}


def ranges(cluster):
    """Return {name: ranges} of the ServiceCIDRs."""
    found = json.loads(cluster.kubectl("get", "servicecidrs", "-o", "json").stdout)["items"]
    return {one["metadata"]["name"]: one["spec"]["cidrs"] for one in found}
