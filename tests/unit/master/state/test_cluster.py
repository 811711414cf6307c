"""The mark of a cluster: a cluster is founded once."""

import json
from pathlib import Path

import pytest

from k8s_core.machine.generation import cluster_mark
from k8s_core.master.controllers.steps import RecordCluster
from k8s_core.master.state import cluster
from k8s_core.model.etcd import bootstrap
from k8s_core.system import pillar, pillar_cache

NOW = 1_800_000_000
NODES = ["controller-1", "controller-2"]
FOUNDED = {"state": "founded", "at": 5, "since": "then", "kube_system": "uid"}


def before_bootstrap(state, *good):
    return cluster.before_bootstrap(state, NODES, good, NOW)


def test_empty_nodes_may_bootstrap():
    state = before_bootstrap({}, False, False)
    assert (state["state"], state["at"], state["controllers"]) == ("founding", NOW, NODES)


@pytest.mark.parametrize("state", [{}, {"state": "founding", "at": NOW - 9, "controllers": NODES}], ids=["none", "founding"])
@pytest.mark.parametrize("good", [(True, False), (False, None, True)])
def test_one_good_generation_means_that_the_cluster_exists(state, good):
    assert before_bootstrap(state, *good)["state"] == "founded"


def test_existing_cluster_never_bootstraps_again():
    assert before_bootstrap(FOUNDED, False, False) == before_bootstrap(FOUNDED, None, None) == FOUNDED


def test_silent_node_prevents_a_bootstrap():
    assert before_bootstrap({}, False, None) == {}


def test_unused_permission_to_bootstrap_is_renewed():
    fresh = {"state": "founding", "at": NOW - 60, "since": "then", "controllers": NODES}
    assert before_bootstrap(fresh, False, False) == fresh
    for other in ({**fresh, "at": NOW - 700}, {**fresh, "controllers": ["controller-1"]}):
        assert before_bootstrap(other, False, False)["at"] == NOW


@pytest.fixture
def told(node):
    """Return a function: let the master hand this mark out; None for nothing."""

    def lay(mark):
        material = node.opts["pillar"]["kubernetes_controller_pki"]
        if mark is None:
            material.pop("cluster.json", None)
        else:
            material["cluster.json"] = json.dumps(mark)

    yield lay
    lay(None)


@pytest.mark.parametrize(
    ("master", "own", "state"),
    [
        (None, None, None),
        ({"state": "founding", "controllers": NODES}, None, "founding"),
        ({"state": "founding"}, FOUNDED, "founded"),
        (FOUNDED, None, "founded"),
        (None, FOUNDED, "founded"),
        (FOUNDED, {"state": "founding"}, "founded"),
        ({"state": "nonsense"}, None, None),
    ],
)
def test_a_cluster_exists_whoever_says_so(node, components, told, master, own, state):
    component = components()["etcd"]
    told(master)
    if own:
        Path(component["home"]).mkdir(parents=True, exist_ok=True)
        (Path(component["home"]) / "cluster.json").write_text(json.dumps(own))
    assert node.run(cluster_mark.mark, component).get("state") == state


def test_a_node_keeps_that_its_cluster_exists_and_whose_data_it_has(node, components, told):
    component = components()["etcd"]
    Path(component["home"]).mkdir(parents=True, exist_ok=True)
    told({"state": "founding", "at": 1, "since": "then", "controllers": NODES})
    assert node.run(cluster_mark.keep, component, kube_system="uid") is True
    told(None)
    kept = node.run(cluster_mark.mark, component)
    assert (kept["state"], kept["kube_system"]) == ("founded", "uid")
    assert node.run(cluster_mark.keep, component, kube_system="uid") is False


def test_evidence_of_a_cluster_names_live_and_silent_nodes():
    assert cluster.evidence({"node-a": False, "node-b": False}, "/live") == ""
    assert all(fact in cluster.evidence({"node-a": True, "node-b": None}, "/live") for fact in ("node-a", "node-b", "/live"))
    silent = cluster.evidence({"node-a": False, "node-b": None}, "/live")
    assert ("node-a" in silent, "node-b" in silent) == (False, True)


@pytest.fixture
def record_cluster(new_run, minions, tmp_path):
    """Return a function: the result of the step for these reports of the controllers."""

    def execute(*reports):
        minions.functions["k8s_controller.report"] = dict(zip(NODES, reports, strict=True)).get
        return RecordCluster().attempt(new_run({"controllers": {"controller-3": None}}))

    (tmp_path / "pki").mkdir()
    return execute


def test_new_state_empties_the_pillar_cache(record_cluster, monkeypatch):
    forgotten = []
    monkeypatch.setattr(pillar_cache, "forget", lambda opts, nodes: forgotten.extend(nodes))
    assert record_cluster({"kube_system": "a"}, None).changes
    assert not record_cluster({"kube_system": "a"}, None).changes
    assert forgotten == NODES


@pytest.mark.parametrize(
    ("reports", "words"),
    [
        (
            [{"kube_system": "a"}, {"kube_system": "b"}],
            ["controller-1: kube-system has the UID a; controller-2: kube-system has the UID b"],
        ),
        ([{"etcd_cluster": "c"}, {"etcd_cluster": "d"}], ["controller-1: etcd cluster c; controller-2: etcd cluster d"]),
        ([{"kube_system": "a", "etcd_cluster": "c"}, {"etcd_cluster": "d"}], ["UID a; controller-2: etcd cluster d"]),
        ([{"kube_system": "a", "etcd_cluster": "c"}, {"kube_system": "a", "etcd_cluster": "d"}], None),
        ([{"kube_system": "a"}, {"etcd_cluster": "d"}], None),
        ([{"kube_system": "a"}, None], None),
    ],
    ids=["two UIDs", "two ids", "an id beside a UID", "restored under another id", "not comparable", "one is silent"],
)
def test_controllers_that_serve_different_data_get_no_mark(record_cluster, tmp_path, reports, words):
    """Three etcds were founded, and the mark of one of them was handed out to all."""
    result = record_cluster(*reports)
    assert result.passed is (words is None)
    assert (tmp_path / "pki/cluster.json").exists() is (words is None)
    assert all(word in result.message for word in words or ())


# -- controllers that come and go -------------------------------------------------------------------------------------

HAD = {"controller-1": "10.8.0.101", "controller-2": "10.8.0.102", "controller-4": "10.8.0.104"}


def test_the_master_tells_who_comes_until_a_whole_rollout_has_ended():
    mark = {**FOUNDED, "nodes": HAD}
    assert bootstrap.expecting(mark, HAD) == mark
    coming = bootstrap.expecting(mark, {**HAD, "controller-3": "10.8.0.103", "controller-2": "10.8.0.112"})
    assert coming["coming"] == {"controller-3": "10.8.0.103", "controller-2": "10.8.0.112"}
    assert bootstrap.expecting(coming, HAD) == coming, "what was begun is known, whatever is declared since"
    assert bootstrap.traces({**coming, "members": {"controller-3": "33"}})["controller-3"] == [
        "10.8.0.103",
        "33",
    ]
    assert bootstrap.expecting(FOUNDED, HAD) == FOUNDED, "a cluster of an earlier release of the formula"


def test_a_node_knows_who_is_new_who_moved_and_who_left(node, components, told):
    component = components()["etcd"]
    told({**FOUNDED, "nodes": {**HAD, "controller-2": "10.8.0.112"}})
    assert node.run(cluster_mark.newcomers, component) == ["controller-3"]
    assert node.run(cluster_mark.former, component) == {"controller-4": "10.8.0.104"}
    assert node.run(cluster_mark.former_address, component, "controller-2") == "10.8.0.112"
    told({**FOUNDED, "nodes": {**HAD, "another": "10.8.0.103"}})
    assert node.run(cluster_mark.newcomers, component) == [], "a machine with another minion id is not new"
    assert node.run(cluster_mark.former, component) == {"controller-4": "10.8.0.104"}
    restored = bootstrap.restored({**FOUNDED, "nodes": HAD, "members": {"controller-4": "44"}}, {"a": "10.8.0.9"})
    told(restored)
    assert node.run(cluster_mark.former, component) == {}, (
        "the cluster that was copied runs on there, or a member with former data"
    )
    assert restored["nodes"] == {**HAD, "a": "10.8.0.9"}
    told({"state": "founding", "nodes": HAD})
    assert node.run(cluster_mark.newcomers, component) == [], "all are new, and all are needed"


def test_only_a_machine_that_is_not_declared_is_cleaned(minion, declared):
    def leaving(**more):
        left = minion({"kubernetes_controller": {**declared, **more}}, name="controller-9")
        left.fake("network.interfaces", return_value={"tap0": {"inet": [{"address": "10.8.0.109"}]}})
        return left.run(pillar.leaving)

    found = leaving()
    assert "errors" not in found and "kube-scheduler" in found["components"], found
    assert "kube-scheduler" in leaving(scheduler={"enabled": False})["components"], "switched off is not stopped"
    clash = {"port": 10259}  # the scheduler's
    assert "errors" in leaving(apiserver=clash)
    assert "errors" not in leaving(apiserver={**clash, "enabled": False}), "nobody asks whether what is off is whole"
    alone, lonely = {"controller-1": "10.8.0.101"}, {"settings": {"leader-elect": False}}
    assert "errors" not in leaving(controllers=alone, controller_manager=lonely), "one that leaves is no second one"
    own = {**declared["controllers"], "controller-9": "10.8.0.109"}
    (said,) = leaving(controllers=own)["errors"]
    assert "controller-9 is still declared, so nothing was removed" in said
    assert "errors" not in leaving(controllers=own, rollout={"ignore": ["declared"]})
