"""No false alarm on a busy cluster: an upgrade and twenty harmless changes, beside workloads that are broken or in motion."""

import itertools
import json

import pytest
from kclab import binaries, worker
from kclab.master import RELEASE

from tests.support import TIMEOUT_S
from tests.support.nodes import busy
from tests.support.nodes.busy import document, flags, manifest, once, report, run
from tests.support.nodes.variants import NO_POD_SECURITY, NO_SHUTDOWN_DELAY, variant
from tests.support.nodes.watching import Watching
from tests.support.prepare import PREVIOUS_RELEASE

ADMISSION = "admissionregistration.k8s.io/v1"
PACKING = {"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}
HARMLESS = {
    "audit": flags("apiserver", audit_log_maxage=7),
    "requests": flags("apiserver", max_requests_inflight=800, request_timeout="90s"),
    "events": flags("apiserver", event_ttl="10m"),
    "tolerations": flags("apiserver", default_not_ready_toleration_seconds=10, default_unreachable_toleration_seconds=10),
    "plugins": flags(
        "apiserver", enable_admission_plugins="NodeRestriction,AlwaysPullImages,PodNodeSelector,PodTolerationRestriction"
    ),
    "pod security": busy.pod_security("baseline"),
    "TLS": flags("apiserver", tls_min_version="VersionTLS13"),
    "node ports": flags("apiserver", service_node_port_range="20000-32767"),
    "unused API": flags("apiserver", runtime_config="networking.k8s.io/v1/ingresses=false"),
    "cache": flags("apiserver", watch_cache=False),
    "tokens": flags("apiserver", service_account_max_token_expiration="2h"),
    "grace period": flags("controller_manager", node_monitor_grace_period="16s", node_monitor_period="2s"),
    "finished pods": flags("controller_manager", terminated_pod_gc_threshold=1),
    "controllers": flags("controller_manager", controllers="*,bootstrapsigner,tokencleaner,-ttl"),
    "slow manager": flags("controller_manager", kube_api_qps=5, kube_api_burst=5, concurrent_deployment_syncs=1),
    "autoscaler": flags("controller_manager", horizontal_pod_autoscaler_sync_period="1s"),
    "second profile": busy.profiles(
        {"schedulerName": "bin-packing", "pluginConfig": [PACKING]}, {"schedulerName": "default-scheduler"}
    ),
    "scoring": busy.profiles({"pluginConfig": [PACKING]}),
    "verbosity": flags("scheduler", v=4),
    "etcd": flags("etcd", snapshot_count=5000),
}


def noise():
    def with_container(**fields):
        return {"containers": [{**busy.CONTAINER, **fields}]}

    claim = {
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    }
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "rolling"}
    mounted = with_container(volumeMounts=[{"name": "data", "mountPath": "/data"}])
    return [
        manifest("Deployment", "noise", "rolling", replicas=3, minReadySeconds=4),
        manifest("StatefulSet", "noise", "rolling-set", replicas=3, minReadySeconds=4),
        manifest("DaemonSet", "noise", "rolling-agent"),
        manifest("Deployment", "noise", "scaling"),
        manifest("Deployment", "noise", "no-account", {"serviceAccountName": "missing"}),
        manifest("Deployment", "noise", "no-node", {"nodeSelector": {"gpu": "yes"}}),
        manifest("Deployment", "noise", "crashing", with_container(command=["false"])),
        manifest("Deployment", "noise", "idle", replicas=0),
        manifest("Deployment", "noise", "paused", paused=True),
        manifest("StatefulSet", "noise", "no-volume", mounted, volumeClaimTemplates=[claim]),
        manifest("CronJob", "noise", "finishing", with_container(command=["true"]), schedule="* * * * *"),
        manifest("CronJob", "noise", "replacing", schedule="* * * * *", concurrencyPolicy="Replace"),
        document(
            "autoscaling/v2", "HorizontalPodAutoscaler", "noise", "rolling", spec={"maxReplicas": 3, "scaleTargetRef": target}
        ),
        document("v1", "Service", "noise", "rolling", spec={"selector": {"app": "rolling"}, "ports": [{"port": 80}]}),
        document("v1", "Pod", "default", "bare", spec={"containers": [busy.CONTAINER], "hostNetwork": True}),
        document("v1", "ResourceQuota", "full", "pods", spec={"hard": {"pods": "1"}}),
        manifest("Deployment", "full", "at-quota", replicas=2),
        # These comply with Pod Security only by the policy below, which the sandbox lacks like a webhook.
        manifest("Deployment", "mutated", "running", {"hostIPC": True}),
        manifest("CronJob", "mutated", "never-ran", {"hostIPC": True}),
    ]


def admission():
    def only(namespace):
        return {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}}

    rules = [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}]
    mutation = {
        "patchType": "ApplyConfiguration",
        "applyConfiguration": {"expression": "Object{spec: Object.spec{hostIPC: false}}"},
    }
    policy = {
        "matchConstraints": {"resourceRules": rules, **only("mutated")},
        "mutations": [mutation],
        "reinvocationPolicy": "Never",
    }
    dead = {
        "name": "dead.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "rules": rules,
        **only("team-3"),
    }
    dead["clientConfig"] = {"url": "https://127.0.0.1:9/"}
    return [
        document(ADMISSION, "MutatingAdmissionPolicy", "", "harden", spec=policy),
        document(ADMISSION, "MutatingAdmissionPolicyBinding", "", "harden", spec={"policyName": "harden"}),
        document(ADMISSION, "ValidatingWebhookConfiguration", "", "dead", webhooks=[dead]),
    ]


class Users(Watching):
    """Keeps rollouts in progress."""

    every_s = 12

    def __init__(self, kubectl):
        super().__init__()
        self.kubectl, self.replicas = kubectl, itertools.cycle([3, 1])

    def look(self):
        names = ["deployment/rolling", "statefulset/rolling-set", "daemonset/rolling-agent"]
        self.kubectl("rollout", "restart", "-n", "noise", *names, check=False)
        self.kubectl("scale", "-n", "noise", "deployment/scaling", f"--replicas={next(self.replicas)}", check=False)


@pytest.fixture(scope="module")
def cluster(bare_shared):
    lab = bare_shared.lab
    binaries.ensure(kubernetes=[PREVIOUS_RELEASE], workers=[PREVIOUS_RELEASE])
    lab.boot_with_mirror(workers=1)
    worker.declare(lab)
    cluster = variant(bare_shared, NO_SHUTDOWN_DELAY, NO_POD_SECURITY, {"worker": {"release": PREVIOUS_RELEASE}}, controllers=1)
    for node in lab.nodes[1:]:
        node.kill()
    cluster.pillar({"release": PREVIOUS_RELEASE})
    run(cluster, "deploy")
    busy.create(cluster.kubectl, *admission(), busy.phantom(), *busy.mixed(range(21), {}), *busy.mixed(range(21, 85)))
    cluster.kubectl("rollout", "status", "-n", "team-0", "deployment/app-14", f"--timeout={TIMEOUT_S}s")
    busy.create(cluster.kubectl, *noise())
    with Users(cluster.kubectl):
        yield cluster
    lab.pillar(None)
    lab.boot(workers=0)


def assert_quiet(result):
    print(json.dumps(result))
    assert (result["affected"], result["not_checked"]) == ([], [])
    assert result["checked"] > 100 and "no-account" in [entry["name"] for entry in result["already_failing"]]


def test_upgrade_raises_no_alarm(cluster):
    before = cluster.processes()
    assert_quiet(report(cluster, "rehearse", once({"release": RELEASE})))
    assert not cluster.renewed(before)
    cluster.pillar({"release": RELEASE})
    assert_quiet(report(cluster, "deploy"))


@pytest.mark.parametrize("change", HARMLESS)
def test_harmless_change_raises_no_alarm(cluster, change):
    assert_quiet(report(cluster, "rehearse", once(HARMLESS[change])))


def test_cordon_and_another_scheduler_raise_no_alarm(cluster):
    busy.create(cluster.kubectl, manifest("Job", "noise", "gang", {"schedulerName": "volcano"}))
    busy.create(cluster.kubectl, manifest("Job", "noise", "placed"))
    cluster.wait_for("its pod", lambda: "Running" in cluster.kubectl("get", "pods", "-n", "noise", "-l", "app=placed").stdout)
    cluster.kubectl("cordon", "worker-1")
    result = report(cluster, "rehearse", once(HARMLESS["scoring"]))
    cluster.kubectl("uncordon", "worker-1")
    assert_quiet(result)
    assert "placed" in [entry["name"] for entry in result["already_failing"]]


def test_noise_hides_no_loss(cluster):
    exempt = [f"team-{number}" for number in range(4)]
    change = busy.pod_security("restricted", "noise", "mutated", *exempt)
    result = report(
        cluster, "rehearse", once(change | flags("controller_manager", controllers="*,-persistentvolume-binder")), status=1
    )
    assert [entry["name"] for entry in result["affected"]] == ["at-quota", "no-volume"]
