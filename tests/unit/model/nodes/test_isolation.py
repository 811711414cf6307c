"""A workload is isolated in each direction in which a policy of its namespace selects its pods."""

from k8s_core.model.nodes import isolation


def policy(namespace, directions, **selector):
    return {"metadata": {"namespace": namespace}, "spec": {"podSelector": selector, "policyTypes": directions}}


def pod(namespace, name, owner="", phase="Running", **spec):
    owners = [{"apiVersion": "apps/v1", "kind": owner, "name": name, "controller": True}] if owner else []
    metadata = {"namespace": namespace, "name": name, "labels": {"app": name}, "ownerReferences": owners}
    return {"metadata": metadata, "spec": spec, "status": {"phase": phase}}


def test_workloads_are_named_by_direction():
    policies = [
        policy("shop", ["Ingress"]),
        policy("shop", ["Egress"], matchExpressions=[{"key": "app", "operator": "In", "values": ["db", "agent"]}]),
        policy("other", ["Ingress", "Egress"], matchLabels={"app": "none"}),
    ]
    pods = [
        *[pod("shop", "db", "StatefulSet")] * 2,
        pod("shop", "debug"),
        pod("shop", "agent", "DaemonSet", hostNetwork=True),
        pod("shop", "done", "Job", "Succeeded"),
        pod("other", "db", "StatefulSet"),
    ]
    expected = {"ingress": ["Pod shop/debug", "StatefulSet shop/db"], "egress": ["StatefulSet shop/db"]}
    assert isolation.isolated(policies, pods) == expected
