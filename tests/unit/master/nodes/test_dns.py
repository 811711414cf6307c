"""A deploy installs and changes CoreDNS on the simulated cluster. tests/system/test_bare_dns.py has the real one."""

import pytest

from k8s_core.master.addons import dns
from k8s_core.master.engine.step import LateFailure
from k8s_core.model.nodes import dns_objects
from k8s_core.model.nodes.dns_change import BUDGET, DEPLOYMENT
from k8s_core.model.runs.result import Outcome
from tests.support.simulated.kubelets import WORKERS, configure, founded, of_kubelets, problems
from tests.support.simulated.simulated_dns import DEAD, GOOD, NEGATIVE, SERVICE, tag
from tests.support.simulated.simulation import Cluster, Interruption, Trace

MANAGED = {"managed": True, "image": "lab.local/coredns:1", "forwarders": [GOOD]}
RELEASE = {"meta.helm.sh/release-name": "dns", "meta.helm.sh/release-namespace": "tools"}
MONTH_S = 31 * 24 * 3600
CAUGHT_BY_THE_TEST_POD = {
    "image": ({"image": "lab.local/coredns:missing"}, "does not start: on w3, ImagePullBackOff: not found"),
    "forwarder": ({"forwarders": [DEAD]}, "example.com does not resolve"),
    "ignorant forwarder": ({"forwarders": [NEGATIVE]}, "example.com does not resolve"),
    "zone": ({"zones": {"corp.test": DEAD}}, "corp.test gets no answer"),
    "name in a zone": ({"zones": {"corp.test": NEGATIVE}, "check_names": ["db.corp.test"]}, "db.corp.test does not resolve"),
}
CAUGHT_LATER = {"stuck": "do not become ready within 120 s: on w1, ImagePullBackOff", "deaf": "example.com does not resolve"}


@pytest.fixture(scope="session")
def original(tmp_path_factory):
    return founded(tmp_path_factory.mktemp("dns") / "pki", coredns=MANAGED)


def use(cluster, name):
    cluster.declare(coredns={"image": f"lab.local/coredns:{name}"})


def failure(trace):
    assert trace.outcome is Outcome.FAILED
    return "\n".join(message for message, _ in trace.errors)


def jobs(cluster, workflow="deploy", **arguments):
    cluster.jobs.clear()
    assert cluster.run(workflow, **arguments).errors == []
    return [job.removeprefix("k8s_api.") for job in cluster.jobs if "dns" in job]


def interrupt(cluster, monkeypatch):
    """Kill a deploy once it has changed the Deployment."""

    def kill(*_):
        cluster.trace.is_killed = True
        cluster.call([], "test.ping")

    with monkeypatch.context() as patch:
        patch.setattr(dns._Change, "_await_pods", kill)
        assert cluster.run("deploy").outcome is None


def test_first_deploy_ends_with_names_and_the_second_only_asks_once(cluster):
    assert cluster.coredns.error("10.32.0.10", "kubernetes.default.svc.cluster.local") == ""
    assert (cluster.coredns.spec["replicas"], cluster.coredns.test_pod) == (2, None)
    assert jobs(cluster) == ["dns_survey"]


def test_plan_shows_the_difference_and_changes_nothing(cluster):
    cluster.declare(coredns={"image": "lab.local/coredns:2", "replicas": 3, "forwarders": [NEGATIVE]})
    assert jobs(cluster, test=True) == ["dns_survey"]
    result, edits = (result for result in cluster.trace.results if result.outcome is Outcome.PLANNED)
    assert edits.message.startswith("Would deploy the edits of coredns:")
    lines = [" ".join(line.split()) for line in result.message.splitlines()]
    assert {"+ image: lab.local/coredns:2", "- replicas: 2", f"- forward . {GOOD} {{", f"+ forward . {NEGATIVE} {{"} <= {*lines}


def test_plan_of_a_new_cluster_says_that_it_cannot_tell(tmp_path):
    trace = Cluster(tmp_path / "pki", ["c1"], {"coredns": MANAGED}).run("deploy", test=True)
    assert trace.errors == [] and "Not known yet: CoreDNS" in trace.results[-1].message


@pytest.mark.parametrize("mistake", CAUGHT_BY_THE_TEST_POD)
def test_bad_change_never_gets_a_query(cluster, mistake):
    settings, reason = CAUGHT_BY_THE_TEST_POD[mistake]
    before = cluster.coredns.objects[DEPLOYMENT]
    cluster.declare(coredns=settings)
    text = failure(cluster.run("deploy"))
    assert reason in text and "The pods of CoreDNS were not changed." in text and "Next: salt-run k8s_rollout.deploy" in text
    assert (cluster.coredns.objects[DEPLOYMENT], cluster.coredns.test_pod, len(cluster.coredns.has_served)) == (before, None, 1)


@pytest.mark.parametrize("is_interrupted", [False, True])
@pytest.mark.parametrize("image", CAUGHT_LATER)
def test_change_that_passes_only_the_test_pod_is_undone(cluster, monkeypatch, image, is_interrupted):
    cluster.declare(coredns={"image": f"lab.local/coredns:{image}", "replicas": 3})
    if is_interrupted:
        interrupt(cluster, monkeypatch)
        cluster.wait(MONTH_S)
    text = failure(cluster.run("deploy"))
    assert CAUGHT_LATER[image] in text and "The change was undone." in text
    assert (tag(cluster.coredns.spec["template"]), tag(cluster.coredns.serving), cluster.coredns.spec["replicas"]) == (
        "1",
        "1",
        2,
    )
    cluster.declare(coredns=MANAGED | {"replicas": 2})
    assert {*jobs(cluster)} == {"dns_survey"}


def test_interrupted_change_is_replaced_by_a_reverted_pillar(cluster, monkeypatch):
    use(cluster, "deaf")
    interrupt(cluster, monkeypatch)
    use(cluster, "1")
    assert "dns_apply" in jobs(cluster) and tag(cluster.coredns.serving) == "1"
    assert jobs(cluster) == ["dns_survey"]


def test_stop_leaves_the_rest_to_the_next_deploy_and_not_to_a_timer(cluster):
    use(cluster, "2")
    assert cluster.run("deploy", Interruption("stop", "UpdateDns")).outcome is Outcome.STOPPED
    assert jobs(cluster, "renew", scheduled=True) == ["dns_state"] and tag(cluster.coredns.serving) == "1"
    assert "dns_apply" in jobs(cluster) and tag(cluster.coredns.serving) == "2"


def test_what_did_not_resolve_before_blocks_nothing(cluster):
    cluster.coredns.dead.add(GOOD)
    use(cluster, "2")
    trace = cluster.run("deploy")
    assert trace.errors == [] and tag(cluster.coredns.serving) == "2"
    assert "CoreDNS has no answer for example.com" in trace.text


def test_zone_may_know_its_domain_otherwise_than_the_forwarders(cluster):
    cluster.declare(coredns={"zones": {"corp.test": NEGATIVE}})
    assert "dns_apply" in jobs(cluster)


def test_printed_override_keeps_a_change_that_loses_a_name(cluster):
    cluster.declare(coredns={"forwarders": [NEGATIVE]})
    assert "ignore=dns" in failure(cluster.run("deploy"))
    assert "dns_apply" in jobs(cluster, ignore=["dns"]) and jobs(cluster) == ["dns_survey"]


def test_bad_change_of_dns_holds_up_no_node(cluster):
    use(cluster, "missing")
    configure(cluster, maxPods=200)
    trace = cluster.run("deploy")
    assert len(trace.errors) == 1 and "ImagePullBackOff" in failure(trace)
    assert all("maxPods: 200" in of_kubelets(cluster, "good")[name]["kubelet.yaml"] for name in WORKERS)


@pytest.mark.parametrize(("image", "attempts"), [("missing", 2), ("deaf", 1)])
def test_only_a_change_that_got_no_query_is_tried_again_after_the_nodes(cluster, image, attempts):
    use(cluster, image)
    configure(cluster, maxPods=200)
    trace = cluster.run("deploy")
    assert len(trace.errors) == 1 and [type(step) for step in trace.steps].count(dns.UpdateDns) == attempts


def test_status_leads_to_the_key_or_to_a_deploy(cluster):
    cluster.dns = cluster.dns | {"ready": 0}
    assert [problem["next"] for problem in problems(cluster)] == ["salt-run k8s_rollout.deploy"]
    cluster.dns = cluster.dns | {"name": ""}
    assert [problem["next"] for problem in problems(cluster)] == ["salt-run k8s_rollout.deploy"]
    cluster.declare(coredns={"managed": False})
    cluster.run("deploy")
    assert "set kubernetes_controller:coredns:managed" in cluster.run("status", test=True).text


@pytest.mark.parametrize("image", ["2", "missing"])
def test_roll_that_stops_neither_holds_up_nor_hides_a_change_of_dns(cluster, image):
    use(cluster, image)
    configure(cluster, podLogsDir="/no-sandbox")
    trace = cluster.run("deploy")
    assert ("ImagePullBackOff" in failure(trace), tag(cluster.coredns.serving)) == ((False, "2") if image == "2" else (True, "1"))


@pytest.mark.parametrize("interruption", [None, Interruption("stop", "UpdateDns")])
def test_node_that_is_set_aside_is_reported_beside_dns_and_after_a_stop(cluster, interruption):
    use(cluster, "missing")
    configure(cluster, maxPods=200)
    cluster.machines["w2"].responds = False
    trace = cluster.run("deploy", interruption)
    late = {step.subject: step.result for step in trace.steps if isinstance(step, LateFailure)}
    assert [*late[""].fields["set_aside"]] == ["w2"]
    assert "DNS" in late or interruption
    advised = [subject for subject, result in late.items() if result.message.endswith("Next: salt-run k8s_rollout.deploy")]
    assert advised == [subject for subject in late if subject or not interruption]  # a stop has its own advice


def test_timer_neither_makes_a_change_nor_repeats_an_undone_one(cluster):
    use(cluster, "deaf")
    assert jobs(cluster, "renew", scheduled=True) == ["dns_state"]
    assert "The change was undone." in failure(cluster.run("deploy"))
    assert jobs(cluster, "renew", scheduled=True) == ["dns_state"] and tag(cluster.coredns.serving) == "1"


def test_other_commands_leave_dns_alone(cluster):
    use(cluster, "2")
    assert {*jobs(cluster, "rotate_ca", authority=["signer"])} == {"dns_state"}


@pytest.mark.parametrize(("declared", "expected"), [(2, 2), (None, 5)])
def test_scaling_stays_only_if_the_pillar_leaves_it_to_others(cluster, declared, expected):
    cluster.pillar["coredns"] = cluster.pillar["coredns"] | {"replicas": declared}
    use(cluster, "2")
    cluster.coredns.spec["replicas"] = 5
    assert "dns_apply" in jobs(cluster) and cluster.coredns.spec["replicas"] == expected
    assert jobs(cluster) == ["dns_survey"]


@pytest.mark.parametrize("title", [DEPLOYMENT, SERVICE, BUDGET, "clusterrolebinding/coredns"])
def test_deleted_object_comes_back(cluster, title):
    before = cluster.coredns.objects[title]
    cluster.coredns.delete(title)
    assert "dns_apply" in jobs(cluster) and cluster.coredns.objects[title] == before


def test_key_that_is_turned_off_touches_nothing(cluster):
    cluster.declare(coredns={"managed": False, "replicas": 7})
    assert jobs(cluster) == []


def test_budget_lets_all_pods_go_once_a_single_worker_is_left(cluster):
    assert cluster.coredns.objects[BUDGET]["spec"]["maxUnavailable"] == 1
    cluster.declare(workers=dict.fromkeys(WORKERS[1:]))
    trace = cluster.run("deploy", remove=WORKERS[1:])
    steps = [type(step).__name__ for step in trace.steps]
    assert trace.errors == [] and steps.index("UpdateDns") < steps.index("Drain")
    assert cluster.coredns.objects[BUDGET]["spec"]["maxUnavailable"] == "100%"


@pytest.mark.parametrize(
    ("workers", "reason"),
    [({}, "the cluster has no node"), ({"w1": {"address": "10.8.1.1", "taints": ["gpu:NoSchedule"]}}, "all nodes have taints")],
)
def test_without_a_place_for_its_pods_the_deploy_says_why(tmp_path, workers, reason):
    cluster = founded(tmp_path / "pki", [*workers], workers=workers, coredns=MANAGED)
    assert f"it cannot run, as {reason}" in cluster.trace.text and cluster.coredns.objects == {}
    assert "has not installed CoreDNS" in [result.pending for result in cluster.trace.results]


@pytest.mark.parametrize(
    ("manager", "service", "expected"),
    [
        (None, "kube-dns", "label --overwrite serviceaccount/coredns service/kube-dns app.kubernetes.io/managed-by="),
        (None, "dns", "kubectl -n kube-system delete service/dns && kubectl -n kube-system delete serviceaccount/coredns"),
        ("Helm", "coredns", "Next: helm uninstall dns -n tools && salt-run k8s_rollout.deploy"),
    ],
)
def test_another_dns_server_is_refused_before_anything_changes(cluster, manager, service, expected):
    api = cluster.coredns
    api.objects[SERVICE]["metadata"]["name"] = service
    api.objects = {
        dns_objects.title(api.objects[title]): api.objects[title] for title in ("serviceaccount/coredns", SERVICE, DEPLOYMENT)
    }
    for document in api.objects.values():
        document["metadata"]["labels"] = {dns_objects.MANAGED_BY: manager} if manager else {}
        document["metadata"]["annotations"] = RELEASE if manager else {}
    cluster.declare(scheduler={"settings": {"v": 4}})
    before, api.applied = cluster.snapshot(), []
    text = failure(cluster.run("deploy"))
    assert "the cluster has another DNS server" in text and expected in text
    assert (cluster.snapshot(), api.applied) == (before, [])


def test_server_with_another_name_is_handed_over_too(cluster):
    api = cluster.coredns
    api.objects["deployment/kube-dns"] = api.objects[DEPLOYMENT] | {"metadata": {"name": "kube-dns"}}
    assert "Next: kubectl -n kube-system delete --cascade=orphan deployment/kube-dns &&" in failure(cluster.run("deploy"))


def test_no_deletion_is_advised_while_coredns_could_not_be_installed(cluster):
    cluster.coredns.objects[DEPLOYMENT]["metadata"] |= {"labels": {}, "annotations": RELEASE}
    for name in WORKERS:
        cluster.machines[name].kubelet.marks["taints"] = ["gpu:NoSchedule"]
    text = failure(cluster.run("deploy"))
    assert "cannot replace it now, as all nodes have taints" in text and "uninstall" not in text


@pytest.mark.parametrize(
    ("address", "reason", "deletes"),
    [
        ("10.32.0.53", "the Service kube-system/kube-dns has 10.32.0.10", True),
        ("10.23.0.10", "cannot be moved, as 10.23.0.10 is outside of", False),
        ("10.32.0.99", "belongs to the Service shop/db", False),
    ],
)
def test_another_address_is_refused(cluster, address, reason, deletes):
    metadata = {"name": "db", "namespace": "shop", "annotations": RELEASE}
    spec = {"clusterIP": "10.32.0.99", "ports": [{"port": 5432}]}
    cluster.coredns.objects["service/db"] = {"kind": "Service", "metadata": metadata, "spec": spec}
    cluster.declare(cluster={"dns_ip": address})
    text = failure(cluster.run("deploy"))
    assert reason in text and ("&&" in text) is deletes


def test_pods_are_the_proof_if_the_nodes_never_reached_the_service(cluster):
    cluster.coredns.reaches_service = False
    use(cluster, "2")
    assert "dns_apply" in jobs(cluster)
    cluster.declare(coredns={"forwarders": [DEAD]})
    assert "example.com does not resolve" in failure(cluster.run("deploy"))


def test_restored_service_that_does_not_work_fails_the_run_although_nodes_change(cluster):
    cluster.coredns.delete(SERVICE)
    cluster.coredns.reaches_service = False
    configure(cluster, maxPods=200)
    assert "kubernetes.default.svc.cluster.local does not resolve" in failure(cluster.run("deploy"))


@pytest.mark.parametrize(("image", "text", "live"), [("stuck", "goes on unchecked", "stuck"), ("deaf", "does not resolve", "1")])
def test_stop_undoes_a_known_loss_and_names_an_unchecked_change(cluster, monkeypatch, image, text, live):
    use(cluster, image)
    api = cluster.coredns
    monkeypatch.setattr(Trace, "is_due", lambda _, kind: kind == "stop" and api.applied[-1:] == [DEPLOYMENT])
    api.applied = []
    trace = cluster.run("deploy")
    assert trace.outcome is Outcome.STOPPED and text in trace.text and tag(api.spec["template"]) == live


def test_another_domain_needs_the_former_one_as_a_zone(cluster):
    cluster.declare(cluster={"domain": "example.org"})
    assert "add `cluster.local: {text: kubernetes}`" in failure(cluster.run("deploy"))
    cluster.declare(coredns={"zones": {"cluster.local": GOOD}})
    assert "kubernetes.default.svc.cluster.local does not resolve" in failure(cluster.run("deploy"))
    cluster.declare(coredns={"zones": {"cluster.local": None}})
    cluster.declare(coredns={"zones": {"cluster.local": {"text": "kubernetes"}}})
    assert "dns_apply" in jobs(cluster)
