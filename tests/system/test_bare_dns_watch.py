"""The real CoreDNS between its changes: a patch day, a dead upstream server, a crash. The tests continue from each other."""

import json

import pytest

from k8s_core.model.nodes import dns_objects
from tests.support.nodes import dns_upstream
from tests.support.nodes.kubelets import objects
from tests.support.nodes.two_workers import WORKERS, deployed, expect, follow, problems, run, shell, status, write_patch

OUTSIDE, NAME, OF_ZONE = "192.0.2.1", "db.corp.test", 5302


@pytest.fixture(scope="module")
def cluster(bare_shared):
    """The nodes of the lab know no DNS server at first."""
    with deployed(bare_shared, {"coredns": {"forwarders": []}}) as cluster:
        for port in (53, OF_ZONE):
            dns_upstream.start(cluster.nodes[0], port, OUTSIDE)
        yield cluster


def pods(cluster):
    listed = objects(cluster, "pods", "--namespace=kube-system", "--selector=k8s-app=kube-dns")
    return {name: pod for name, pod in listed.items() if "deletionTimestamp" not in pod["metadata"]}


def look_up(cluster, name, server="10.32.0.10"):
    return cluster.kubectl("exec", "deployment/web", "--", "nslookup", name, server, check=False).stdout


def test_coredns_runs_without_a_server_and_gets_that_of_the_nodes(cluster):
    assert "10.32.0.1\n" in look_up(cluster, "kubernetes.default.svc.cluster.local")
    expect(cluster, ("master", "DNSForwardersOutdated"))
    for name in WORKERS:
        shell(cluster, name, f"echo nameserver {cluster.nodes[0].address} >/etc/resolv.conf")
    (problem,) = status(cluster)
    assert f"The nodes now use the DNS servers {cluster.nodes[0].address}" in problem["message"]
    follow(cluster, problem)
    assert OUTSIDE in look_up(cluster, NAME)
    assert problems(cluster) == set()


def test_reverse_zone_of_the_site_leaves_services_their_names(cluster):
    zones = {"10.in-addr.arpa": f"{cluster.nodes[0].address}:{OF_ZONE}"}
    cluster.pillar({"coredns": {"zones": zones, "check_names": [NAME]}})
    run(cluster, "deploy")
    assert "kubernetes.default.svc.cluster.local" in look_up(cluster, "10.32.0.1")
    assert "svc.cluster.local" not in look_up(cluster, cluster.nodes[0].address)  # although it is an endpoint of that Service
    assert "Nothing to do" in run(cluster, "deploy")
    assert problems(cluster) == set()


def test_patch_day_with_a_local_cache_ends_with_sound_pods_on_both_nodes(cluster):
    write_patch(cluster, "echo nameserver 127.0.0.1 >/etc/resolv.conf")
    assert "They are now on worker-1, worker-2" in run(cluster, "reboot", "nodes=worker-*", "sls=patch", "confirm=True")
    assert [shell(cluster, name, "cat /etc/resolv.conf") for name in WORKERS] == ["nameserver 127.0.0.1"] * 2
    present = pods(cluster).values()
    assert sorted(pod["spec"]["nodeName"] for pod in present) == WORKERS
    for pod in present:
        assert pod["status"]["containerStatuses"][0]["restartCount"] == 0
        assert OUTSIDE in look_up(cluster, NAME, pod["status"]["podIP"])
    assert problems(cluster) == set()
    run(cluster, "plan")


def test_status_reports_a_checked_name_while_the_upstream_server_is_down(cluster):
    dns_upstream.stop(cluster.nodes[0], 53)
    (problem,) = expect(cluster, ("master", "DNSNameUnresolved"))
    assert NAME in problem["message"] and f"{cluster.nodes[0].address}:53" in follow(cluster, problem)
    dns_upstream.start(cluster.nodes[0], 53, OUTSIDE)
    expect(cluster)


def test_status_names_a_crashing_pod(cluster):
    (name,) = [name for name, pod in pods(cluster).items() if pod["spec"]["nodeName"] == "worker-2"]
    killer = "for round in `seq 300`; do kill -KILL `pidof coredns`; sleep 1; done"
    cluster.lab.node("worker-2").exec(["systemd-run", "--unit=crash", "sh", "-c", killer])
    (problem,) = expect(cluster, ("master", "DNSPodFailing"))
    assert f"{name} on worker-2 keeps crashing" in problem["message"] and "137" in follow(cluster, problem)
    shell(cluster, "worker-2", "systemctl stop crash")
    cluster.kubectl("--namespace=kube-system", "delete", "pod", name)
    expect(cluster)


def test_unfinished_change_is_known_to_status_and_reboot(cluster):
    """The note is the one that a killed deploy leaves. The unit tests kill one."""
    annotations = objects(cluster, "deployments", "--namespace=kube-system")["coredns"]["metadata"]["annotations"]
    notes = json.loads(annotations[dns_objects.NOTES]) | {"expected": {NAME: 2}}
    note = f"{dns_objects.NOTES}={json.dumps(notes)}"
    cluster.kubectl("--namespace=kube-system", "annotate", "--overwrite", "deployment/coredns", note)
    (problem,) = expect(cluster, ("master", "DNSChangeUnfinished"))
    assert "A change of CoreDNS is unfinished" in run(cluster, "reboot", "nodes=worker-1", "confirm=True", status=1)
    follow(cluster, problem)
    assert problems(cluster) == set()
