"""Promise 30 for the control plane: a change that harms workloads is refused, and one that cuts a connection is rolled back."""

import json
import re
import shlex

import pytest
from kclab import master, worker

from tests.support import TIMEOUT_S
from tests.support.nodes import busy, webhook
from tests.support.nodes.busy import flags, manifest, once, report, run
from tests.support.nodes.variants import NO_POD_SECURITY, NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, UNREHEARSED, merge, variant

BASELINE = busy.pod_security("baseline", "default")
RENAMED_SCHEDULER = busy.profiles({"schedulerName": "bin-packing"})
BUG_OF_1_34 = flags("controller_manager", feature_gates="StatefulSetSemanticRevisionComparison=false")
NO_KUBELETS = flags("apiserver", kubelet_preferred_address_types="ExternalIP")
NOWHERE = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "pool", "operator": "Exists"}]}]}
AFFINITY = {"name": "NodeAffinity", "args": {"addedAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": NOWHERE}}}
ZONES = {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule"}
SPREAD = {"name": "PodTopologySpread", "args": {"defaultingType": "List", "defaultConstraints": [ZONES]}}
ONLY_RBAC = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "AuthorizationConfiguration",
    "authorizers": [{"type": "RBAC", "name": "rbac"}],
}
MISTAKES = {
    "controllers": (
        flags("controller_manager", controllers="*,-cronjob,-replicaset,-endpointslice"),
        [
            "CronJob team-0/app-3: no new pods",
            "Deployment team-0/app-0: no new pods",
            "Service default/web, Service kube-system/kube-dns: endpoints",
        ],
    ),
    "rights of controllers": (
        flags("controller_manager", use_service_account_credentials=False, controllers="*,-csrsigning"),
        ["StatefulSet team-0/app-1", "cannot create resource"],
    ),
    "affinity": (busy.profiles({"pluginConfig": [AFFINITY]}), ["Deployment team-0/app-0", "scheduler-enforced node affinity"]),
    "spread and default limits": (
        merge(busy.profiles({"pluginConfig": [SPREAD]}), flags("apiserver", disable_admission_plugins="LimitRanger")),
        ["Deployment team-0/app-0", "topology spread constraints", "ReplicaSet limited/app", "must specify limits.memory"],
    ),
    "node selector": (
        busy.admission("PodNodeSelector", {"podNodeSelectorPluginConfig": {"clusterDefaultNodeSelector": "pool=none"}}),
        ["Deployment team-0/app-0", "didn't match Pod's node affinity/selector"],
    ),
    "privileges and tokens": (
        flags("apiserver", allow_privileged=False, disable_admission_plugins="ServiceAccount"),
        ["CronJob monitoring/trim", "disallowed by cluster policy", "lack the token of their service account"],
    ),
    "authorizers": (
        flags("apiserver", authorization_mode=None, authorization_config="/etc/authorization.yaml"),
        ["Node worker-1: the kubelet would lose access", "forbidden"],
    ),
    "kinds": (
        flags("apiserver", runtime_config="batch/v1=false"),
        ["does not serve cronjobs.batch (monitoring/trim, team-0/app-3)"],
    ),
}


@pytest.fixture(scope="module")
def cluster(bare_shared):
    lab = bare_shared.lab
    lab.boot_with_mirror(workers=1, kubelets=True)
    worker.declare(lab)
    cluster = variant(bare_shared, SHORT_REHEARSAL, NO_SHUTDOWN_DELAY, NO_POD_SECURITY, controllers=1)
    for node in lab.nodes[1:]:
        node.kill()
    run(cluster, "deploy")
    privileged = {"containers": [{**busy.CONTAINER, "securityContext": {"privileged": True}}]}
    agents = (
        manifest("DaemonSet", "monitoring", "node-agent", {"hostNetwork": True}),
        manifest("CronJob", "monitoring", "trim", privileged),
    )
    limited = (
        busy.document(
            "v1", "LimitRange", "limited", "all", spec={"limits": [{"type": "Container", "default": {"memory": "64Mi"}}]}
        ),
        busy.document("v1", "ResourceQuota", "limited", "all", spec={"hard": {"limits.memory": "1Gi"}}),
        manifest("ReplicaSet", "limited", "app"),
    )
    busy.create(cluster.kubectl, *limited, *busy.mixed(range(4), {}), *agents)
    webhook.deploy(cluster)
    cluster.nodes[0].write("/etc/authorization.yaml", json.dumps(ONLY_RBAC), 0o644)  # where no rule of the pillar sees it
    busy.as_release_1_33_stored(cluster.kubectl, "team-0", "app-1")
    yield cluster
    lab.pillar(None)
    lab.remove_kubelets()


@pytest.fixture(autouse=True)
def usual_pillar(cluster):
    cluster.pillar()


@pytest.fixture
def untouched(cluster):
    processes, pods = cluster.processes(), busy.pods(cluster.kubectl)
    yield
    assert not cluster.renewed(processes) and busy.pods(cluster.kubectl) == pods


def override(output):
    return shlex.split(re.search(r"To override this for one run: (ignore=\S+)", output)[1])[0]


def live_flags(cluster):
    return cluster.nodes[0].exec(["sh", "-c", "cat /proc/$(systemctl show --value -p MainPID kube-apiserver)/cmdline"]).stdout


def test_rehearse_rolls_nothing_out(cluster, untouched):
    assert run(cluster, "rehearse", once(flags("apiserver", v=3))).endswith(" 9 workloads checked, none affected")
    assert "Nothing to do" in run(cluster, "plan")
    assert "kubernetes_controller:worker cannot be rehearsed" in run(
        cluster, "rehearse", once({"worker": {"batch_size": 2}}), status=1
    )
    assert "no such flag" in run(cluster, "rehearse", once(flags("apiserver", no_such_flag=1)), status=1)


def test_deploy_is_refused_with_all_workloads_in_the_record(cluster, untouched):
    cluster.pillar(merge(BASELINE, BUG_OF_1_34))
    affected = [(entry["name"], entry["check"]) for entry in report(cluster, "deploy", status=1)["affected"]]
    assert affected == [("trim", "admission"), ("node-agent", "admission"), ("app-1", "stability")]


def test_state_apply_is_refused(cluster, untouched):
    cluster.pillar(RENAMED_SCHEDULER)
    (states,) = cluster.apply().values()
    (failure,) = states.failures
    assert "Deployment team-0/app-0" in failure and 'no scheduler takes pods with schedulerName "default-scheduler"' in failure


@pytest.mark.parametrize("mistake", MISTAKES)
def test_other_mistakes_are_found(cluster, untouched, mistake):
    change, phrases = MISTAKES[mistake]
    output = run(cluster, "rehearse", once(change), status=1)
    assert [phrase for phrase in phrases if phrase not in output] == []


def test_lost_kubelets_roll_back_also_after_an_interruption(cluster):
    node = cluster.nodes[0]
    cluster.pillar(merge(UNREHEARSED, NO_KUBELETS))
    cluster.lab.salt("--async", node.name, "state.apply", "kubernetes_controller.apiserver")
    cluster.wait_for("the new flag", lambda: not node.exec(["pgrep", "-f", "types=ExternalIP"], check=False).returncode)
    node.exec(["sh", "-c", "systemctl kill --signal=KILL salt-minion; systemctl restart salt-minion"])
    master.wait_for_minions(cluster.lab.master, [node], 120)
    output = run(cluster, "deploy", status=1)
    assert re.search("no longer reaches kubelet controller-1, kubelet worker-1: no preferred addresses.* Rolled back", output)
    cluster.kubectl("logs", "deployment/web")
    cluster.pillar(NO_KUBELETS)
    assert "failed before and is not tried again" in run(cluster, "rehearse", status=1)
    run(cluster, "deploy", override(output))
    assert "types=ExternalIP" in live_flags(cluster)
    cluster.pillar(UNREHEARSED)
    run(cluster, "deploy")


def create_converted(cluster, client_config):
    """Create a custom object that is still stored in v1, although its kind has moved on to v2."""
    schema = {"openAPIV3Schema": {"type": "object"}}
    versions = {
        stored: [{"name": name, "served": True, "storage": name == stored, "schema": schema} for name in ("v1", "v2")]
        for stored in ("v1", "v2")
    }
    spec = {
        "group": "example.org",
        "scope": "Namespaced",
        "names": {"kind": "Item", "plural": "items"},
        "versions": versions["v1"],
    }
    spec["conversion"] = {"strategy": "Webhook", "webhook": {"clientConfig": client_config, "conversionReviewVersions": ["v1"]}}
    busy.create(
        cluster.kubectl, busy.document("apiextensions.k8s.io/v1", "CustomResourceDefinition", "", "items.example.org", spec=spec)
    )
    cluster.kubectl("wait", "--for=condition=established", "crd/items.example.org")
    item = json.dumps(busy.document("example.org/v1", "Item", "default", "old"))
    cluster.kubectl("create", "--raw", "/apis/example.org/v1/namespaces/default/items", "-f", "-", input=item)
    cluster.kubectl("patch", "crd/items.example.org", "--type=merge", "-p", json.dumps({"spec": {"versions": versions["v2"]}}))


def test_lost_webhooks_and_aggregated_apis_roll_back(cluster):
    (hook,) = json.loads(cluster.kubectl("get", "mutatingwebhookconfiguration", "web", "-o", "json").stdout)["webhooks"]
    create_converted(cluster, hook["clientConfig"])
    rule = {"apiGroups": ["apps"], "apiVersions": ["*"], "operations": ["UPDATE"], "resources": ["daemonsets"]}
    hook |= {"name": "open.example.com", "failurePolicy": "Ignore", "objectSelector": {}, "rules": [rule]}
    api = {"group": "example.com", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1, **hook["clientConfig"]}
    busy.create(
        cluster.kubectl,
        busy.document("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration", "", "open", webhooks=[hook]),
        busy.document("apiregistration.k8s.io/v1", "APIService", "", "v1.example.com", spec=api),
    )
    cluster.kubectl("wait", "--for=condition=Available", "apiservice/v1.example.com")
    cluster.pillar(flags("apiserver", v=3))
    assert "Rolled back" not in run(cluster, "deploy")
    proxy = ["HTTPS_PROXY=http://127.0.0.1:9", "NO_PROXY=10.8.0.0/24"]
    cluster.pillar(merge(UNREHEARSED, {"apiserver": {"unit": {"Service": {"Environment": proxy}}}}))
    output = run(cluster, "deploy", status=1)
    cluster.kubectl("delete", "apiservice/v1.example.com", "mutatingwebhookconfiguration/open", "crd/items.example.org")
    assert "reaches aggregated API example.com/v1, conversion webhook of items.example.org, " in output
    assert "mutating webhook open.example.com, mutating webhook web.example.com" in output
    assert "Correct the pillar" in output and not webhook.admission_error(cluster)


def test_override_holds_for_one_run_and_the_way_back_passes(cluster):
    cluster.pillar(merge(BASELINE, BUG_OF_1_34, flags("controller_manager", controllers="*,-replicaset")))
    pod = ["get", "pod", "-n", "team-0", "app-1-0", "-o", "jsonpath={.metadata.uid}", "--ignore-not-found"]
    uid = cluster.kubectl(*pod).stdout
    assert "Accepted with rollout:ignore" in run(cluster, "deploy", override(run(cluster, "deploy", status=1)))
    cluster.wait_for("the predicted restart", lambda: cluster.kubectl(*pod).stdout not in (uid, ""))
    cluster.kubectl("delete", "pods", "-n", "monitoring", "--all")
    cluster.kubectl("scale", "deployment/web", "--replicas=1")
    cluster.pillar()
    assert report(cluster, "deploy")["affected"] == []
    cluster.kubectl("rollout", "status", "-n", "monitoring", "daemonset/node-agent", f"--timeout={TIMEOUT_S}s")


def test_harmful_edit_lets_no_certificate_expire(cluster):
    def days_left():
        (components,) = cluster.salt("k8s_certificate.expiry").values()
        return min(facts["days"] for files in components.values() for facts in files.values())

    run(cluster, "renew", "force=True", once({"pki": {"days_valid": 20}, **UNREHEARSED}))
    serial = cluster.serial(cluster.lab.workers[0], 10250)
    assert days_left() < 21
    cluster.pillar(BASELINE)
    run(cluster, "scheduled", "renewal")
    assert days_left() > 300 and "admission-control-config-file" not in live_flags(cluster)
    cluster.wait_for("the kubelet's new certificate", lambda: cluster.serial(cluster.lab.workers[0], 10250) != serial)
    cluster.pillar()
    assert not any(states.changes for states in cluster.apply().values())


def test_refused_state_apply_renews_certificates_too(cluster):
    run(cluster, "renew", "force=True", once({"pki": {"certificates": {"scheduler": {"days_valid": 20}}}, **UNREHEARSED}))
    cluster.pillar(BASELINE)
    cluster.make_pki()
    (states,) = cluster.apply().values()
    assert "DaemonSet monitoring/node-agent" in "".join(states.failures)
    assert [*states.changes.values()] == [{"kube-scheduler": {"renewed": ["kubeconfig"]}}]


def test_cluster_that_is_down_is_repaired(cluster):
    cluster.nodes[0].exec(["systemctl", "stop", "kube-apiserver"])
    assert "No API server is ready" in run(cluster, "rehearse", status=1)
    cluster.pillar(BASELINE)
    assert "The workloads were not checked" in run(cluster, "deploy")
