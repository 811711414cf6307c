"""The ID of a plan, and deploys that require one, on the simulated cluster."""

import re
import shutil
from pathlib import Path

import pytest

from k8s_core.errors import ConfigError
from k8s_core.master.preflight import approval
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.runs import arguments
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.runs.result import Outcome
from tests.support.simulated import pending_edits, simulated_manifests, simulated_pillar
from tests.support.simulated.operator_machine import NODES, next_commands, parse, tree
from tests.support.simulated.pending_edits import deployed
from tests.support.simulated.simulation import Cluster, Interruption, Machine, address

REFERENCE = {"apiserver": {"files": {"token": {"pillar": "site:password"}}}}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    pillar = {"workers": {"w1": address("w1")}, "objects": {"add-on": simulated_manifests.ENTRY}, **REFERENCE}
    cluster = Cluster(tmp_path_factory.mktemp("approval") / "pki", NODES, pillar)
    cluster.machines["w1"] = Machine()
    assert cluster.run("deploy").errors == []
    return cluster


@pytest.fixture
def cluster(original, tmp_path):
    """A cluster with a pending flag."""
    cluster = original.copy(tmp_path / "pki")
    pending_edits.edit(cluster, "flag", 4)
    return cluster


def plan(cluster, **arguments):
    trace = cluster.run("deploy", test=True, **arguments)
    assert trace.errors == []
    (identity,) = [result.fields["plan"] for result in trace.results if "plan" in result.fields]
    return identity


def refusal(cluster, identity, **arguments):
    """Return the message of a deploy that is refused before any change."""
    before = tree(cluster.directory), cluster.snapshot(), cluster.backups
    ((message, _),) = cluster.run("deploy", plan=identity, **arguments).errors
    assert (tree(cluster.directory), cluster.snapshot(), cluster.backups) == before
    return message


def named(message):
    return re.findall("^- (.*)", message, re.MULTILINE)


def set_password(cluster, password):
    cluster.whole_pillar = {**cluster.whole_pillar, "site": {"password": password}}


def stored(cluster):
    return tree(Path(cluster.opts["cachedir"], PILLAR, ".plans"))


def test_deploy_takes_the_id_of_its_plan(cluster):
    identity = plan(cluster)
    assert (arguments.plan(identity), plan(cluster)) == (identity, identity)
    trace = cluster.run("deploy", plan=identity)
    assert (trace.errors, deployed(cluster)["scheduler"]) == ([], {"settings": {"v": 4}})
    assert {"plan": identity, "approved": True} in [result.fields for result in trace.results]


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        ("flag", "scheduler:settings:v"),
        ("release", "release"),
        ("controller", "controllers:c9"),
        ("missing controller", "controllers:c2"),
        ("worker", "workers:w209:address"),
        ("missing worker", "workers:w1:address"),
        ("kubelet", "worker:files:kubelet.yaml:maxPods"),
        ("object", "objects:team-9"),
        ("destination", "backups:destination"),
    ],
)
def test_later_edit_is_refused_and_named(cluster, kind, name):
    identity = plan(cluster)
    pending_edits.edit(cluster, kind, 9)
    message = refusal(cluster, identity)
    assert (name in named(message), next_commands(message)) == (True, ["salt-run k8s_rollout.plan"])


def test_reordered_controllers_are_refused(cluster):
    identity = plan(cluster)
    cluster.declare(NODES[::-1])
    assert named(refusal(cluster, identity)) == ["the entries of controllers"]


def test_changed_file_of_manifests_is_refused(cluster):
    identity = plan(cluster)
    cluster.add_on.declared += 1
    assert named(refusal(cluster, identity)) == ["the file of objects:add-on"]


def test_changed_formula_is_refused(cluster, monkeypatch):
    identity = plan(cluster)
    monkeypatch.setattr(simulated_pillar.FORMULA, "minion_digests", {"modules/k8s_controller.py": "other"})
    assert named(refusal(cluster, identity)) == ["the formula"]


def test_edit_for_one_controller_is_refused_with_its_name(cluster, monkeypatch):
    def of_minion(_, minion, *__):
        return cluster.whole_pillar | ({"site": {"password": "other"}} if minion == "c2" else {})

    identity = plan(cluster)
    monkeypatch.setattr(simulated_pillar.Pillar, "of_minion", of_minion)
    assert named(refusal(cluster, identity)) == ["site:password (on c2)"]


@pytest.mark.parametrize(
    ("given", "name"),
    [
        ({"remove": ["w1"]}, "the arguments remove= and confirm="),
        ({"confirm": True}, "the arguments remove= and confirm="),
        ({"pillar": {PILLAR: {"release": "1.37.3"}}}, "the argument pillar="),
    ],
    ids=str,
)
def test_argument_that_the_plan_lacked_is_refused(cluster, given, name):
    assert named(refusal(cluster, plan(cluster), **given)) == [name]


def test_arguments_that_only_steer_the_rollout_keep_the_id(cluster):
    assert cluster.run("deploy", plan=plan(cluster), ignore=["backup"], batch_size=2).errors == []


def test_id_fits_again_once_the_edit_is_taken_back(cluster):
    identity = plan(cluster)
    with pending_edits.made(cluster, ["worker"]):
        assert plan(cluster) != identity
    assert cluster.run("deploy", plan=identity).errors == []


def test_renewal_between_plan_and_deploy_keeps_the_id(cluster):
    identity = plan(cluster)
    assert (cluster.run("renew", force=True).errors, cluster.run("deploy", plan=identity).errors) == ([], [])


def test_refusal_renews_no_certificate(cluster):
    identity = plan(cluster)
    cluster.reach_last_day()
    cluster.machines["c1"].is_expiring = True
    pending_edits.edit(cluster, "flag", 9)
    assert named(refusal(cluster, identity)) == ["scheduler:settings:v"]


def test_unknown_id_is_refused(cluster):
    assert "does not know the plan p000000000000" in refusal(cluster, "p000000000000")


def test_id_of_another_master_is_refused(cluster):
    identity = plan(cluster)
    shutil.rmtree(cluster.opts["cachedir"])
    assert f"does not know the plan {identity}" in refusal(cluster, identity)


@pytest.mark.parametrize("value", ["", " ", True, 123456789012, "p123", "../p0123456789ab", "p0123456789ab\n", "P0123456789AB"])
def test_empty_or_malformed_id_is_refused(value):
    with pytest.raises(ValueError, match="the ID that k8s_rollout.plan prints"):
        arguments.plan(value)


def test_only_a_deploy_takes_an_id():
    with pytest.raises(ConfigError, match="only a deploy takes `plan`"):
        Request(Workflow.RENEW, plan="p0123456789ab")


def test_secret_is_covered_and_shows_nowhere(cluster):
    identity = plan(cluster)
    set_password(cluster, "open-barley")
    message = refusal(cluster, identity)
    assert (named(message), plan(cluster) != identity) == (["site:password"], True)
    texts = [message, *(data.decode() for data in stored(cluster).values())]
    assert [text for text in texts if "sesame" in text or "barley" in text] == []


def test_guess_of_a_secret_cannot_be_tested_without_the_masters_key(cluster):
    identity = plan(cluster)
    (key,) = [path for path in stored(cluster) if path.name == ".key"]
    assert key.stat().st_mode & 0o077 == 0
    key.unlink()
    assert plan(cluster) != identity


@pytest.mark.parametrize(("kind", "moment"), [("fail", "Apply"), ("kill", "CheckHealth"), ("stop", "ApplyChange")])
def test_interrupted_deploy_resumes_with_the_same_id(cluster, kind, moment):
    for edit in ("release", "controller", "kubelet"):
        pending_edits.edit(cluster, edit, 4)
    identity = plan(cluster)
    cluster.run("deploy", Interruption(kind, moment), plan=identity)
    assert cluster.run("deploy", plan=identity).errors == []
    assert (deployed(cluster), [*cluster.members]) == (simulated_pillar.present(cluster).declared, [*NODES, "c4"])


def test_command_that_resumes_a_deploy_has_its_id(cluster):
    pending_edits.edit(cluster, "controller", 4)
    identity = plan(cluster)
    trace = cluster.run("deploy", Interruption("stop", "CheckHealth"), plan=identity)
    assert (trace.outcome, next_commands(trace.text)) == (Outcome.STOPPED, [f"salt-run k8s_rollout.deploy plan={identity}"])


def test_command_that_catches_up_with_a_silent_node_has_the_id_and_fits(cluster):
    cluster.machines["w2"] = Machine()
    cluster.declare(workers={"w2": address("w2")})
    assert cluster.run("deploy").errors == []
    for kind in ("missing worker", "kubelet"):
        pending_edits.edit(cluster, kind, 4)
    identity = plan(cluster, remove=["w1"])
    cluster.machines["w2"].responds = False
    trace = cluster.run("deploy", plan=identity, remove=["w1"])
    workflow, given = parse(next(command for command in next_commands(trace.text) if "k8s_rollout.deploy" in command))
    cluster.machines["w2"].responds = True
    assert (given["plan"], cluster.run(workflow, **given).errors) == (identity, [])


def test_only_the_newest_plans_are_kept(cluster, monkeypatch):
    monkeypatch.setattr(approval, "KEPT", 2)
    identities = []
    for number in (5, 6, 7):
        pending_edits.edit(cluster, "flag", number)
        identities.append(plan(cluster))
    assert {path.stem for path in stored(cluster) if path.suffix == ".json"} == {*identities[1:]}
