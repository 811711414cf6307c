"""Between its changes, CoreDNS is watched, survives the nodes' resolvers, and stays spread. The cluster is simulated."""

import pytest

from k8s_core.master.addons import dns, dns_watch
from k8s_core.model.controllers import causes
from k8s_core.model.nodes import dns_forwarders, dns_objects
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.kubelets import founded, problems
from tests.support.simulated.simulated_dns import DEAD, GOOD, NEGATIVE, tag

MANAGED = {"managed": True, "image": "lab.local/coredns:1"}
DEPLOY, OTHER, SERVICE = "salt-run k8s_rollout.deploy", "10.8.0.56", "10.32.0.10"
DRAINING = {"files": {"kubelet.yaml": {"cgroupDriver": "systemd"}}}


@pytest.fixture(scope="session")
def original(tmp_path_factory):
    return founded(tmp_path_factory.mktemp("dns") / "pki", ["w1", "w2"], coredns=MANAGED)


@pytest.fixture
def inherited(tmp_path, monkeypatch):
    """A cluster whose pods read resolv.conf, as those of release 1.3 do."""
    with monkeypatch.context() as patch:
        patch.setattr(dns_forwarders, "choose", lambda *_: None)
        return founded(tmp_path / "pki", ["w1", "w2"], coredns=MANAGED)


def advice(cluster):
    return [(problem["cause"], problem["next"]) for problem in problems(cluster)]


def forward(cluster):
    corefile = cluster.coredns.serving["metadata"]["annotations"][dns_objects.COREFILE]
    return [line.split()[2:-1] for line in corefile.splitlines() if "forward" in line]


def deploy(cluster, **settings):
    cluster.declare(coredns=settings)
    trace = cluster.run("deploy")
    assert trace.errors == []
    return trace


def reboot(cluster, **arguments):
    return cluster.run("reboot", confirm=True, **arguments)


@pytest.fixture
def interrupted(cluster, monkeypatch):
    """A deploy was killed after it gave the pods an image that loses all outside names."""

    def kill(*_):
        cluster.trace.is_killed = True
        cluster.call([], "test.ping")

    cluster.declare(coredns={"image": "lab.local/coredns:deaf"})
    with monkeypatch.context() as patch:
        patch.setattr(dns._Change, "_await_pods", kill)
        assert cluster.run("deploy").outcome is None
    return cluster


def test_sound_cluster_has_no_problem_and_its_status_needs_no_further_job(cluster):
    cluster.jobs.clear()
    assert problems(cluster) == [] and [job for job in cluster.jobs if "dns" in job or "resolve" in job] == []


def test_crashing_pod_is_named_by_status_and_deploy(cluster):
    cluster.coredns.crashing = {"w2"}
    (problem,) = problems(cluster)
    assert causes.describe(problem).startswith("cluster: The pod coredns-1 on w2 keeps crashing: CoreDNS exits: [FATAL]")
    assert problem["next"] == "kubectl -n kube-system describe pod/coredns-1"
    trace = deploy(cluster)
    assert "coredns-1 on w2 keeps crashing" in trace.text and "leaves a problem of CoreDNS" in [r.pending for r in trace.results]


@pytest.mark.parametrize("denies_all", [False, True])
@pytest.mark.parametrize("zones", [{}, {"corp.test": OTHER}])
def test_checked_name_is_a_problem_while_its_server_is_down(cluster, zones, denies_all):
    deploy(cluster, zones=zones, check_names=["DB.corp.test."])
    cluster.coredns.denies_all = denies_all
    assert problems(cluster) == [] and "not checked" not in cluster.trace.text
    cluster.coredns.dead |= {OTHER if zones else GOOD}
    (problem,) = problems(cluster)
    assert problem["cause"] == "DNSNameUnresolved" and "CoreDNS does not resolve db.corp.test" in problem["message"]


def test_checked_name_that_its_server_does_not_know_is_a_problem(cluster):
    deploy(cluster, zones={"corp.test": NEGATIVE})
    deploy(cluster, check_names=["db.corp.test", "www.example.org"])
    (problem,) = problems(cluster)
    assert "db.corp.test (no such name)" in problem["message"]


def test_name_that_fails_on_one_pod_names_its_node(inherited):
    deploy(inherited, check_names=["db.corp.test"])
    inherited.coredns.resolvers["w2"] = [DEAD]
    assert ["CoreDNS on w2 does not resolve" in problem["message"] for problem in problems(inherited)] == [True]


def test_pods_that_no_node_may_reach_raise_no_alarm_and_are_no_pass(cluster):
    deploy(cluster, check_names=["db.corp.test"])
    cluster.coredns.hosts, cluster.coredns.denies_all = ["foreign-1", "foreign-2"], True
    assert problems(cluster) == [] and "check_names: not checked" in cluster.trace.text


def test_silent_node_does_not_hide_a_lost_name(cluster):
    deploy(cluster, check_names=["db.corp.test"])
    cluster.machines["w1"].responds = False
    cluster.coredns.dead.add(GOOD)
    assert "DNSNameUnresolved" in dict(advice(cluster))


def test_unfinished_change_is_a_problem_that_its_command_ends(interrupted):
    assert advice(interrupted) == [("DNSChangeUnfinished", DEPLOY)]
    assert "The change was undone." in interrupted.run("deploy").text
    assert problems(interrupted) == [] and reboot(interrupted).errors == []


@pytest.mark.parametrize("confirm", [False, True])
def test_unfinished_change_refuses_a_reboot(interrupted, confirm):
    before, trace = interrupted.snapshot(), interrupted.run("reboot", confirm=confirm)
    assert trace.outcome is Outcome.FAILED and "ignore=dns" in trace.text and f"Next: {DEPLOY}" in trace.text
    assert interrupted.snapshot() == before
    assert reboot(interrupted, ignore=["dns"]).errors == [] and interrupted.coredns.evicted == []


@pytest.mark.parametrize(("workflow", "arguments"), [("renew", {"scheduled": True}), ("rotate_ca", {"authority": ["signer"]})])
def test_other_commands_run_beside_an_unfinished_change_and_name_it(interrupted, workflow, arguments):
    trace = interrupted.run(workflow, **arguments)
    assert trace.errors == [] and "A change of CoreDNS is unfinished" in trace.text and tag(interrupted.coredns.serving) == "deaf"


@pytest.mark.parametrize("servers", [["127.0.0.1"], ["127.0.0.53"], ["::1"], [], [SERVICE], ["127.0.1.1", GOOD]])
@pytest.mark.parametrize("names", [["w1"], ["w1", "w2"]])
def test_resolver_of_a_node_neither_crashes_coredns_nor_changes_it(cluster, names, servers):
    cluster.coredns.resolvers = dict.fromkeys(names, servers)
    assert reboot(cluster).errors == [] and problems(cluster) == []
    assert cluster.coredns.error(SERVICE, "example.com") == ""
    deploy(cluster)
    assert (forward(cluster), len(cluster.coredns.has_served)) == ([[GOOD]], 1)


def test_cluster_with_only_local_caches_gets_its_own_names_and_is_told_what_to_set(tmp_path):
    cluster = founded(tmp_path / "pki", ["w1", "w2"])
    cluster.coredns.resolvers = {"w1": ["127.0.0.1"], "w2": ["::1"]}
    assert deploy(cluster, **MANAGED).text.count("Set kubernetes_controller:coredns:forwarders") == 1
    assert forward(cluster) == [] and cluster.coredns.error(SERVICE, "kubernetes.default.svc.cluster.local") == ""
    assert advice(cluster) == [("DNSForwardersOutdated", DEPLOY)]
    deploy(cluster, forwarders=[GOOD])
    assert problems(cluster) == []


def test_no_deploy_is_advised_while_another_run_is_under_way(cluster):
    cluster.dns = cluster.dns | {"ready": 0}
    assert advice(cluster) == [("ClusterDNSDown", DEPLOY)]
    reports = {"c1": {"dns": cluster.dns}}
    (finding,) = dns_watch.judge(cluster.trace.runs[0], reports, is_running=True).findings
    assert finding.problem("master")["next"].startswith("kubectl describe pods")


def test_new_servers_of_the_nodes_are_reported_and_tested_before_coredns_gets_them(cluster):
    cluster.coredns.resolvers = dict.fromkeys(["w1", "w2"], [DEAD])
    assert advice(cluster) == [("DNSForwardersOutdated", DEPLOY)]
    assert "example.com does not resolve" in cluster.run("deploy").errors[0][0] and forward(cluster) == [[GOOD]]
    cluster.coredns.resolvers = dict.fromkeys(["w1", "w2"], [OTHER])
    deploy(cluster)
    assert (forward(cluster), problems(cluster)) == ([[OTHER]], [])


def test_pods_of_an_earlier_release_stay_until_coredns_changes(inherited):
    inherited.coredns.resolvers["w2"] = None  # its kubelet is just restarting
    deploy(inherited)
    assert (forward(inherited), problems(inherited)) == ([["/etc/resolv.conf"]], [])
    deploy(inherited, image="lab.local/coredns:2")
    assert forward(inherited) == [[GOOD]]


def test_pods_of_an_earlier_release_are_mended_by_the_printed_command(inherited):
    inherited.coredns.resolvers["w1"] = ["127.0.0.1"]
    assert advice(inherited) == [("DNSForwardersOutdated", DEPLOY), ("DNSPodFailing", DEPLOY)]
    deploy(inherited)
    assert (forward(inherited), problems(inherited)) == ([[GOOD]], [])


def test_pods_that_keep_their_declared_forwarders_are_not_said_to_exit_on_a_local_cache(cluster):
    deploy(cluster, forwarders=[GOOD])
    cluster.coredns.resolvers = dict.fromkeys(["w1", "w2"], ["127.0.0.1"])
    cluster.declare(coredns={"forwarders": []})
    assert "example.com does not resolve" in cluster.run("deploy").errors[0][0]
    assert (forward(cluster), problems(cluster)) == ([[GOOD]], [])


def test_pods_that_still_read_resolv_conf_are_watched_although_forwarders_are_declared(inherited):
    inherited.declare(coredns={"forwarders": [DEAD]})
    assert "example.com does not resolve" in inherited.run("deploy").errors[0][0]
    inherited.coredns.hosts, inherited.coredns.resolvers["w1"] = ["w2", "w2"], ["127.0.0.1"]
    assert ["would exit when it starts on w1" in problem["message"] for problem in problems(inherited)] == [True]


def test_reverse_zone_keeps_the_names_of_services_and_a_text_that_loses_them_is_stopped(cluster):
    deploy(cluster, zones={"10.in-addr.arpa": OTHER})
    assert cluster.coredns.error(SERVICE, "1.0.32.10.in-addr.arpa") == ""
    cluster.declare(coredns={"zones": {"32.10.in-addr.arpa": {"text": f"kubernetes other.test\nforward . {OTHER}"}}})
    assert "1.0.32.10.in-addr.arpa does not resolve" in cluster.run("deploy").errors[0][0]


def test_patch_day_ends_with_pods_on_two_nodes(cluster):
    assert reboot(cluster).errors == []
    assert (sorted(cluster.coredns.hosts), len(cluster.coredns.evicted), cluster.coredns.test_pod) == (["w1", "w2"], 1, None)


def test_deploy_that_drains_ends_with_pods_on_two_nodes(cluster):
    cluster.declare(worker=DRAINING)
    deploy(cluster)
    assert (sorted(cluster.coredns.hosts), len(cluster.coredns.evicted)) == (["w1", "w2"], 1)


@pytest.mark.parametrize(("trouble", "reason"), [("full", "prefers no other node"), ("crashing", "a test pod does not start")])
def test_no_pod_is_evicted_unless_it_can_run_elsewhere(cluster, trouble, reason):
    setattr(cluster.coredns, trouble, {"w2"})
    cluster.coredns.hosts = ["w1", "w1"]
    trace = reboot(cluster, skip=["w1"])
    assert (trace.errors, cluster.coredns.evicted) == ([], []) and "stay on w1" in trace.text and reason in trace.text


def test_reboot_fails_if_the_moved_pod_does_not_return(cluster, monkeypatch):
    api, schedule = cluster.coredns, type(cluster.coredns)._schedule
    api.hosts = ["w1", "w1"]

    def crash_on_arrival(own, index):
        schedule(own, index)
        own.crashing.add("w2")

    monkeypatch.setattr(type(api), "_schedule", crash_on_arrival)
    assert "its replacement is not ready" in reboot(cluster, skip=["w1"]).errors[0][0]


def test_commands_without_a_drain_move_no_pod_and_the_status_says_how(cluster):
    cluster.coredns.hosts = ["w1", "w1"]
    cluster.declare(scheduler={"settings": {"v": 4}})
    deploy(cluster)
    assert reboot(cluster, skip=["w*"]).errors == [] and cluster.run("reboot", confirm=True, test=True).errors == []
    assert (cluster.coredns.evicted, problems(cluster)) == ([], [])
    assert "`kubectl -n kube-system delete pod coredns-0`" in cluster.trace.text
