"""Which pods a rotation waits for, and the CA in kube-public/cluster-info."""

import base64

import pytest
import yaml

from k8s_core.machine.cluster import cluster_info
from k8s_core.master.controllers.rotation import pod_advice
from k8s_core.model.checks import pods as model_pods

BEFORE, SIGNED, AFTER = "2026-12-17T09:00:00Z", "2026-12-17T10:00:00Z", "2026-12-17T10:00:01Z"
ROOT_CA = {"configMap": {"name": "kube-root-ca.crt"}}


def access(seconds=3607):
    return {"projected": {"sources": [{"serviceAccountToken": {"expirationSeconds": seconds}}, ROOT_CA]}}


def item(name, created):
    return {"metadata": {"namespace": "apps", "name": name, "creationTimestamp": created}}


def pod(*volumes, created=BEFORE, **container):
    return {**item("web", created), "spec": {"volumes": list(volumes), "containers": [container]}}


def groups(dependents):
    return [group for group in ("restart", "wait", "recreate") if dependents[group]["count"]]


@pytest.mark.parametrize(
    ("running", "expected"),
    [
        (pod(access()), ["restart"]),
        (pod(ROOT_CA), ["restart"]),
        (pod(access(), created=SIGNED), ["restart"]),
        (pod(access(), created=AFTER), []),
        (pod({"emptyDir": {}}), []),
    ],
)
def test_pod_with_the_former_ca_must_restart(running, expected):
    assert groups(model_pods.dependents([running], [], {"kubernetes": SIGNED}, "2027-01-01T00:00:00Z")) == expected


@pytest.mark.parametrize(
    ("volumes", "until"),
    [
        ([access()], "2026-12-17T11:00:07Z"),
        ([access(600), access(7200)], "2026-12-17T12:00:00Z"),
        ([access(365 * 86400)], "2026-12-18T10:10:00Z"),
        ([access(), {"hostPath": {"path": "/etc/cni/net.d"}}], "2026-12-18T10:10:00Z"),
    ],
)
def test_token_is_waited_for_until_it_is_replaced(volumes, until):
    waiting = model_pods.dependents([pod(*volumes)], [], {"service-account": SIGNED}, AFTER)
    assert (groups(waiting), waiting["until"]) == (["wait"], until)
    assert groups(model_pods.dependents([pod(*volumes)], [], {"service-account": SIGNED}, until)) == []
    assert groups(model_pods.dependents([pod(*volumes, created=AFTER)], [], {"service-account": SIGNED}, AFTER)) == []


@pytest.mark.parametrize(
    "use",
    [
        lambda created: pod({"secret": {"secretName": "token"}}, created=created),
        lambda created: pod({"projected": {"sources": [{"secret": {"name": "token"}}]}}, created=created),
        lambda created: pod(created=created, env=[{"valueFrom": {"secretKeyRef": {"name": "token"}}}, {"value": "x"}]),
        lambda created: pod(created=created, envFrom=[{"secretRef": {"name": "token"}}]),
    ],
)
def test_token_secret_blocks_until_it_and_its_pod_are_new(use):
    def blocked(pod_created, secret):
        return groups(model_pods.dependents([use(pod_created)], [secret], {"service-account": SIGNED}, "2027-01-01T00:00:00Z"))

    assert blocked(AFTER, item("token", BEFORE)) == blocked(BEFORE, item("token", AFTER)) == ["recreate"]
    assert blocked(AFTER, item("token", AFTER)) == blocked(BEFORE, item("another", BEFORE)) == []


def test_advice_names_some_pods_and_counts_the_rest():
    (advice,) = pod_advice(model_pods.dependents([pod(access())] * 50, [], {"kubernetes": SIGNED}, AFTER))
    assert (advice.count("apps/web"), advice.endswith("and 30 more.")) == (20, True)


def test_cluster_info_gets_the_live_cas_once(authorities, new_authority):
    def kubeconfig(bundle):
        cluster = {"server": "https://k8s:6443", cluster_info.FIELD: base64.b64encode(bundle.encode()).decode()}
        return yaml.safe_dump({"clusters": [{"name": "", "cluster": cluster}]})

    former, new = authorities["kubernetes"].crt, new_authority("kubernetes-ca").crt
    assert cluster_info.with_authorities(kubeconfig(former), former + new) == kubeconfig(former + new)
    assert cluster_info.with_authorities(kubeconfig(former + new), new + former) is None
    assert cluster_info.with_authorities(kubeconfig(former), "") is None
    other = authorities["etcd"].crt
    assert cluster_info.with_authorities(kubeconfig(other), new) is None
    assert cluster_info.with_authorities(kubeconfig(other), new, previous=other) == kubeconfig(new)
    for foreign in ("", "text", "{", "clusters: [{cluster: {server: x}}]"):
        assert cluster_info.with_authorities(foreign, new) is None
