"""The steps that ask the controllers before anything changes, and after it; minions are stood in for."""

import sys
from pathlib import Path

import pytest

import k8s_core
from k8s_core.master.controllers import certificates, plan
from k8s_core.master.controllers.rotation import RejectMinion
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.minions import minion_keys
from k8s_core.master.state import cluster
from k8s_core.model.config.schema import file_fingerprint

NODES = {"controller-1": "10.8.0.101", "controller-2": "10.8.0.102"}
KEY = "kubernetes_controller_pki"
UNKNOWN = "Passed invalid function\n'k8s_controller.survey' is not available."
SYNC = "saltutil.sync_states"


@pytest.fixture
def responses(minions):
    """The responses to the survey, by minion: the fields that are not those of a healthy controller, or what it says instead."""
    responses = {node: {} for node in NODES}

    def survey(node, **_):
        return (
            minions.status(**{"controllers": NODES, **responses[node]}) if isinstance(responses[node], dict) else responses[node]
        )

    minions.functions["k8s_controller.survey"] = survey
    return responses


@pytest.fixture
def config(resolve, tmp_path):
    return resolve({"controllers": {"controller-3": None}, "pki": {"directory": str(tmp_path / "pki")}}, node=None)


@pytest.fixture
def agreed(steps, responses, config, monkeypatch):
    monkeypatch.setattr(cluster, "read", lambda directory: {"state": "founded", "nodes": NODES})

    def apply(test=False):
        ret = steps.attempt(Survey(), config, test)
        assert ret.changes == {}
        return ret

    return apply


def test_current_controllers_get_one_job(agreed, minions, testmode):
    ret = agreed(testmode)
    assert (ret.result, ret.comment.partition(":")[0]) == (True, "controller-1, controller-2")
    assert minions.jobs == [("k8s_controller.survey", list(NODES))]


def test_notes_are_grouped_warnings(agreed, responses):
    responses |= dict.fromkeys(NODES, {"notes": ["a note"]})
    ret = agreed()
    assert (ret.result, ret.warnings) == (True, ["controller-1, controller-2: a note"])


def test_silent_controller_fails(agreed, responses, testmode):
    responses["controller-2"] = None
    ret = agreed(testmode)
    assert (ret.result, ret.comment.partition(": ")[0]) == (False, "kubernetes_controller:controllers:controller-2")


def test_all_errors_are_reported_at_once(agreed, responses, testmode):
    responses |= {"controller-1": {"errors": ["a: no such key."]}, "controller-2": {"controllers": {}}}
    ret = agreed(testmode)
    first, second, _ = ret.comment.splitlines()
    assert (ret.result, first) == (False, "controller-1: a: no such key.")
    assert second.startswith("controller-2: kubernetes_controller:controllers ")


def test_minion_in_test_mode_fails_a_real_run(agreed, responses, testmode):
    responses["controller-2"] = {"test": True}
    ret = agreed(testmode)
    assert (ret.result, "controller-2: Salt's setting `test: True`" in ret.comment) == (testmode, not testmode)


@pytest.mark.parametrize("response", [UNKNOWN, {"code": {}}], ids=["no modules", "other modules"])
def test_only_a_real_run_sends_code(agreed, responses, minions, testmode, response):
    responses["controller-2"] = response
    minions.functions[SYNC] = lambda node, saltenv: responses.update({node: {}}) or []
    ret = agreed(testmode)
    assert (ret.result, "controller-2" in ret.comment) == (None if testmode else True, True)
    assert [nodes for function, nodes in minions.jobs if function == SYNC] == ([] if testmode else [["controller-2"]])


def test_code_that_does_not_load_fails(agreed, responses):
    responses["controller-2"] = UNKNOWN
    ret = agreed()
    assert (ret.result, ret.comment.splitlines()[:-1]) == (False, ["controller-2: 'k8s_controller.survey' is not available."])


def test_failed_sync_is_the_only_error(agreed, responses, minions):
    responses["controller-2"] = UNKNOWN
    minions.functions[SYNC] = lambda node, saltenv: "Traceback\nfull"
    assert agreed().comment.splitlines()[:-1] == [f"controller-2: {SYNC} failed: full"]


def test_old_python_is_named(agreed, responses, monkeypatch):
    with monkeypatch.context() as old, pytest.raises(ImportError) as refused:  # noqa: PT012
        old.setattr(sys, "version_info", (3, 9, 18, "final", 0))
        exec(Path(k8s_core.__file__).read_text(), {})  # as Salt imports it there
    responses["controller-2"] = f"'k8s_controller' __virtual__ returned False: {refused.value}"  # Salt's words for it
    assert "3.9" in str(refused.value)
    assert agreed().comment.splitlines()[:-1] == [f"controller-2: {refused.value}"]


class BrokenKeys:
    """A store of keys that fails in one way."""

    def __init__(self, listed, rejects):
        self.list_keys, self.reject = listed, rejects

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass


def deny(**_):
    raise PermissionError("minions")


@pytest.mark.parametrize(
    "keys",
    [
        BrokenKeys(deny, deny),
        BrokenKeys(lambda: {"minions": []}, deny),
        BrokenKeys(lambda: {"minions": ["controller-2"]}, deny),
        BrokenKeys(lambda: {"minions": ["controller-2"]}, lambda **_: None),
    ],
    ids=["cannot list", "lists nothing", "cannot reject", "rejects nothing"],
)
def test_key_that_is_not_rejected_fails_the_eviction(steps, monkeypatch, keys):
    monkeypatch.setattr(minion_keys.salt.key, "get_key", lambda opts: keys)
    assert steps.attempt(RejectMinion("Reject", "controller-2"), {}).result is False


# -- the delivery of certificates ----------------------------------------------------------------------------------------


@pytest.fixture
def delivered(steps, responses, config):
    return lambda test: steps.attempt(certificates.AwaitCertificates(), config, test)


def hand_out(responses, tmp_path):
    for minion in NODES:
        share = tmp_path / f"pki/hosts/{minion}/{KEY}"
        responses[minion] = {"files": {path.name: file_fingerprint(path.read_text()) for path in share.iterdir()}}


def test_delivered_files_need_no_second_job(agreed, delivered, responses, minions, pki, tmp_path, testmode):
    hand_out(responses, tmp_path)
    agreed(testmode)
    ret = delivered(testmode)
    assert (ret.result, ret.changes, len(minions.jobs)) == (True, {}, 1)


def test_undelivered_files_fail(agreed, delivered, responses, pki, tmp_path, testmode):
    hand_out(responses, tmp_path)
    lost = sorted(responses["controller-2"]["files"])[:7]
    responses["controller-2"]["files"] |= dict.fromkeys(lost, "another")
    agreed(testmode)
    ret = delivered(testmode)
    error, advice = ret.comment.splitlines()
    assert (ret.result, ret.changes) == (False, {})
    assert error.startswith("controller-2: ") and f"{', '.join(lost[:5])} and 2 more" in error
    assert "file_tree" in advice and str(tmp_path / "pki") in advice


def test_only_a_real_run_waits_for_late_files(delivered, responses, minions, pki, tmp_path, monkeypatch, testmode):
    def survey(node, **_):
        return minions.status(**(responses[node] if len(minions.jobs) > 1 else {}))

    hand_out(responses, tmp_path)
    minions.functions["k8s_controller.survey"] = survey
    monkeypatch.setattr(certificates, "DELIVERY_S", 30)
    assert (delivered(testmode).result, len(minions.jobs)) == ((False, 1) if testmode else (True, 2))


@pytest.mark.parametrize("surveyed", [True, False])
def test_dry_run_does_not_judge_other_code(agreed, delivered, responses, pki, surveyed):
    responses |= dict.fromkeys(NODES, {"code": {}})
    if surveyed:
        agreed(test=True)
    assert delivered(test=True).result is None


def test_dry_run_does_not_judge_planned_files(steps, delivered, responses, pki, tmp_path):
    hand_out(responses, tmp_path)
    files = responses["controller-1"]["files"]
    assert steps.attempt(
        certificates.IssueCertificates(existence=("", None)), pki({"endpoint": {"host": "k8s.example.com"}}), True
    ).changes
    del files["apiserver.crt"], files["apiserver.key"]
    assert delivered(test=True).result is None
    del files["scheduler.crt"]
    ret = delivered(test=True)
    assert (ret.result, "scheduler.crt" in ret.comment, "apiserver.crt" in ret.comment) == (False, True, False)


# -- what a wrong pillar did to the master's files, the right one finds undone -----------------------------------------


@pytest.fixture
def pki(node, resolve, tmp_path):
    """Return a function: the arguments of the state for two controllers, whose files are below tmp_path."""

    def declared(*layers):
        two = {"controllers": {"controller-3": None}, "pki": {"directory": str(tmp_path / "pki")}}
        return {"name": str(tmp_path / "pki"), "pki": resolve(two, *layers, node=None)["pki"]}

    node.state("k8s_pki.managed", **declared())
    return declared


WRONG = {
    "a mistyped minion id": {"controllers": {"controller-2": None, "controler-2": "10.8.0.102"}},
    "a component of others": {"scheduler": {"enabled": False}},
}


@pytest.mark.parametrize("wrong", WRONG)
def test_withdrawn_key_pairs_are_reused(node, apply, testmode, pki, tmp_path, helpers, wrong):
    hosts = tmp_path / "pki/hosts"
    before = {path: path.read_text() for path in hosts.rglob("*") if path.is_file()}
    node.state("k8s_pki.managed", **pki(WRONG[wrong]))
    gone = [path for path in before if not path.exists()]
    assert gone
    ret = apply(testmode, node, "k8s_pki.managed", **pki())
    pairs = {path for path in gone if "-ca" not in path.name and path.suffix in (".crt", ".key") and "service" not in path.name}
    back = {path for path, change in ret.changes.items() if change["old"] == "declared again; reused"}
    assert back == {str(path) for path in pairs}
    assert f"{len(back)} files {'would be' if testmode else 'were'} reused" in ret.comment
    if not testmode:
        assert {path: path.read_text() for path in before} == before
        withdrawn = tmp_path / "pki/kept/withdrawn/hosts"
        assert not [path for path in withdrawn.rglob("scheduler*") if path.is_file() and path.parts[-3] != "controler-2"]


def test_a_pair_that_does_not_fit_any_more_is_made_anew_and_kept(node, apply, testmode, pki, tmp_path):
    node.state("k8s_pki.managed", **pki(WRONG["a component of others"]))
    other = {"pki": {"certificates": {"scheduler": {"common_name": "other"}}}}
    (former,) = (tmp_path / "pki/kept/withdrawn/hosts/controller-1").rglob("scheduler.key")
    text = former.read_text()
    ret = apply(testmode, node, "k8s_pki.managed", **pki(other))
    (path,) = (path for path in ret.changes if path.endswith("controller-1/kubernetes_controller_pki/scheduler.key"))
    assert ret.changes[path]["old"] == "missing"
    if not testmode:
        kept = [one for one in (tmp_path / "pki/kept").rglob("scheduler.key") if one.read_text() == text]
        assert kept


@pytest.mark.parametrize("part", ["key", "crt"])
def test_a_run_that_was_cut_off_while_it_took_a_pair_back_is_finished(node, pki, tmp_path, part):
    share = tmp_path / "pki/hosts/controller-1/kubernetes_controller_pki"
    before = (share / "scheduler.crt").read_text()
    node.state("k8s_pki.managed", **pki(WRONG["a component of others"]))
    (former,) = (tmp_path / "pki/kept/withdrawn/hosts/controller-1").rglob("scheduler.key")
    if part == "key":
        (share / "scheduler.key").write_text(former.read_text())
        former.unlink()
    ret = node.state("k8s_pki.managed", **pki())
    assert ret.result is True
    assert (share / "scheduler.crt").read_text() == before
    again = node.state("k8s_pki.managed", **pki())
    assert (again.result, again.changes) == (True, {})


# -- what changes, and who is left out -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("said", "sls", "left_out"),
    [
        ([], ["controller_manager", "scheduler"], True),
        (["kube-apiserver"], ["etcd"], True),
        (["kube-scheduler"], ["controller_manager", "scheduler"], False),
        ([], ["apiserver", "objects"], False),
        (None, ["etcd"], False),
    ],
    ids=["nothing changes", "something else", "one of them", "more than components", "silent"],
)
def test_only_a_controller_that_says_that_nothing_changes_is_left_out(steps, agreed, responses, said, sls, left_out):
    responses["controller-1"] = said if said is None else {"due": said}
    agreed()
    names = [f"kubernetes_controller.{one}" for one in sls]
    assert plan.needs(steps.run.cluster.controllers.get("controller-1"), names) is not left_out
