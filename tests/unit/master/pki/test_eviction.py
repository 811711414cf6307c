"""Who may be evicted, which keys he had, and what he may have left in the cluster."""

import shutil

import pytest

from k8s_core.master.pki import eviction, material, rotation, shares
from k8s_core.model.keys import review

NODES = {"controller-1": "10.8.0.101", "controller-2": "10.8.0.102", "controller-3": "10.8.0.103"}
MARK = {"state": "founded", "nodes": NODES}
LEFT = {node: address for node, address in NODES.items() if node != "controller-2"}


@pytest.mark.parametrize(
    ("minion", "controllers", "known", "says"),
    [
        ("controller-2", LEFT, True, ""),
        (
            "controller-2",
            NODES,
            True,
            "kubernetes_controller:controllers:controller-2 is declared. Remove it from the pillar first",
        ),
        ("controler-2", LEFT, False, "This master never had a controller 'controler-2' (the last rollout had controller-1, "),
        (
            "controller-2",
            {**LEFT, "controller-4": "10.8.0.104"},
            True,
            "kubernetes_controller:controllers has an unfinished change (controller-4)",
        ),
        ("controller-0", NODES, True, ""),  # it left before, and was found to be taken over since
    ],
)
def test_a_machine_is_evicted_that_was_a_controller_and_is_none(minion, controllers, known, says):
    said = eviction.refusal(minion, controllers, MARK, known)
    assert said.startswith(says) if says else said == ""


def test_all_that_a_machine_had_is_exchanged_once(resolve, tmp_path):
    def master(controllers):
        return resolve({"controllers": controllers}, {"pki": {"directory": str(tmp_path)}}, node=None)

    material.make(master({})["pki"])
    cfg = master({"controller-2": None})
    material.make(cfg["pki"])  # which takes its share away
    every = ["kubernetes", "signer", "etcd", "front-proxy", "service-account"]
    assert eviction.had(cfg["pki"], "controller-2") == (True, every)
    assert eviction.had(cfg["pki"], "controller-9") == (False, every)
    assert eviction.rotated(cfg, eviction.encryption_keys(cfg, "controller-2")) == ["encryption-key1"]
    (logins,) = eviction.by_hand(cfg, "controller-2")
    assert "backups:remotes" in logins
    rotation.exchange(cfg["pki"], every)
    material.make(cfg["pki"])
    assert eviction.had(cfg["pki"], "controller-2") == (True, [])


@pytest.fixture
def without_controller_2(resolve, tmp_path):
    """The PKI of a cluster from which controller-2 was removed."""
    for controllers in ({}, {"controller-2": None}):
        pki = resolve({"controllers": controllers}, {"pki": {"directory": str(tmp_path)}}, node=None)["pki"]
        material.make(pki)
    return pki


def test_a_former_ca_counts_until_its_rotation_has_ended(without_controller_2):
    pki = without_controller_2
    for step in (*rotation.STEPS, "end"):
        rotation.advance(pki, rotation.managed(pki), step)
        material.make(pki)
        assert eviction.had(pki, "controller-2")[1] == ([] if step == "end" else rotation.managed(pki)), step


@pytest.mark.parametrize("damage", [lambda share: (share / "etcd-ca.crt").write_text("garbage"), shutil.rmtree])
def test_a_machine_whose_copies_are_lost_may_have_had_the_ca(without_controller_2, tmp_path, damage):
    (share,) = tmp_path.glob("kept/*/hosts/controller-2/*")
    damage(share)
    assert eviction.had(without_controller_2, "controller-2")[1] == rotation.managed(without_controller_2)


def test_a_worker_loses_both_cas_that_it_knows_and_gets_nothing_new(resolve, tmp_path):
    """Its files have names of their own, so it counted as a machine that had nothing."""
    cfg = resolve({"pki": {"directory": str(tmp_path)}}, node=None)
    material.make(cfg["pki"])
    for name, address in (("worker-1", "10.8.0.201"), ("worker-2", "10.8.0.202")):
        material.for_worker(cfg, name, address)
    for _ in range(2):  # killed in between, the same command goes on
        assert eviction.had(cfg["pki"], "worker-1") == (True, ["kubernetes", "signer"])
        pods, _ = eviction.by_hand(cfg, "worker-1")
        assert "`kubectl delete node worker-1`" in pods
        shares.withdraw(cfg["pki"], "worker-1")
    rotation.exchange(cfg["pki"], ["kubernetes", "signer"])
    material.make(cfg["pki"])
    assert eviction.had(cfg["pki"], "worker-1") == (True, [])
    assert eviction.had(cfg["pki"], "worker-2") == (True, ["kubernetes", "signer"])
    assert shares.names(cfg["pki"]) == ["worker-2"]


def made(name, **more):
    return {"metadata": {"name": name, "creationTimestamp": "2026-12-17T20:00:00Z"}, **more}


def test_a_binding_to_a_role_that_can_do_all_or_give_itself_more_is_listed():
    roles = [
        made("cluster-admin", rules=[{"verbs": ["*"], "resources": ["*"]}]),
        made("of-roles", rules=[{"verbs": ["escalate"], "resources": ["clusterroles"]}]),
        made("of-maps", rules=[{"verbs": ["*"], "resources": ["configmaps"]}]),
        made("empty", rules=None),
    ]
    who = [{"kind": "ServiceAccount", "namespace": "default", "name": "x"}, {"kind": "User", "name": "y"}]
    bindings = [
        made(f"to-{role['metadata']['name']}", roleRef={"kind": "ClusterRole", "name": role["metadata"]["name"]}, subjects=who)
        for role in roles
    ]
    found = review.powerful(roles, bindings)
    assert [(one.name, one.message) for one in found] == [
        ("to-cluster-admin", "cluster-admin for ServiceAccount default/x, User y"),
        ("to-of-roles", "of-roles for ServiceAccount default/x, User y"),
    ]


def rule(verbs, resources, group=""):
    return {"verbs": verbs.split(), "resources": resources.split(), "apiGroups": [group]}


@pytest.mark.parametrize(
    ("rules", "counts"),
    [
        ([rule("get list watch create update patch delete", "*", "*")], True),
        ([rule("*", "secrets serviceaccounts/token")], True),
        ([rule("list", "secrets")], True),
        ([rule("list", "*")], True),
        ([rule("create", "serviceaccounts/token")], True),
        ([rule("get", "*/exec")], True),
        ([rule("create", "jobs", "batch")], True),
        ([rule("*", "clusterroles", "rbac.authorization.k8s.io")], True),
        ([rule("update", "certificatesigningrequests/approval", "certificates.k8s.io")], True),
        ([rule("get list watch", "pods pods/log configmaps nodes"), rule("delete", "pods")], False),
        ([rule("get list watch", "*", "custom.metrics.k8s.io")], False),
        ([{"verbs": ["get"], "nonResourceURLs": ["*"]}], False),
    ],
)
def test_what_gives_power_is_found_however_it_is_written(rules, counts):
    binding = made("x", roleRef={"kind": "ClusterRole", "name": "x"})
    assert bool(review.powerful([made("x", rules=rules)], [binding])) is counts


def test_a_binding_counts_from_its_last_change_on_and_that_of_its_role():
    """Who adds himself to an old one is in the list since the break-in, too."""
    role, binding = made("x", rules=[rule("*", "*")]), made("x", roleRef={"kind": "ClusterRole", "name": "x"})
    for one, day in ((binding, "2026-12-18T00:00:00Z"), (role, "2026-12-19T00:00:00Z")):
        changes = [{"time": day}, {"time": "2026-12-20T00:00:00Z", "subresource": "status"}]
        one["metadata"]["managedFields"] = changes
        assert review.powerful([role], [binding])[0].made == day


@pytest.mark.parametrize(
    ("item", "said"),
    [
        ({"webhooks": []}, ""),
        ({"spec": {"groupPriorityMinimum": 1, "service": {"namespace": "a", "name": "b"}}}, "by a/b"),
        ({"spec": {"groupPriorityMinimum": 1}}, None),
        (
            {"spec": {"signerName": "kubernetes.io/x", "username": "y"}, "status": {"conditions": [{"type": "Approved"}]}},
            "kubernetes.io/x for y, not signed yet",
        ),
        ({"spec": {"signerName": "kubernetes.io/x"}, "status": {}}, None),
    ],
)
def test_other_objects_are_listed_if_they_grant_privileges(item, said):
    assert [one.message for one in review.entries(made("it", **item))] == ([] if said is None else [said])
