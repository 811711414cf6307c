"""An eviction ends only when no encryption key of the machine is in use, and a former key never encrypts again."""

import base64
import json
import shutil

import pytest

from k8s_core.master.controllers.steps import Apply
from k8s_core.model.config.schema import API
from k8s_core.model.keys import configuration, succession
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system.pki import key_history
from tests.support.simulated.operator_machine import tree
from tests.support.simulated.simulation import Cluster, Interruption

KEY1, KEY2, SUCCESSOR = "encryption-key1", "encryption-key2", "encryption-key1-r2"
ROTATE = "salt-run k8s_rollout.rotate_encryption"
KMS = {"apiVersion": "v2", "name": "vault", "endpoint": "unix:///run/kms.sock"}


class Encrypting(Cluster):
    """Knows under which keys etcd may have objects, and notes each API server that starts without one of them."""

    stored = frozenset()

    def keys_of(self, node):
        return succession.names(self._live_encryption(node)["providers"])

    def _promote(self, component, generations, rollout, start):
        super()._promote(component, generations, rollout, start)
        nodes = [node for node in self.controllers if API in self.machines[node].live]
        self.stored |= {*succession.writers(*(self._live_encryption(node)["providers"] for node in nodes))}
        self.violations += [f"{node} cannot read {self.stored}" for node in nodes if not self.stored <= {*self.keys_of(node)}]

    def _apply(self, nodes, sls, pillar):
        super()._apply(nodes, sls, pillar)
        if sls == "encryption":
            self.stored = frozenset(succession.writers(*(self._live_encryption(node)["providers"] for node in self.controllers)))


def rules(*keys, resources=("secrets",)):
    return [{"resources": [*resources], "providers": [{"secretbox": {"keys": [*keys]}}, {"identity": {}}]}]


def built(directory, **pillar):
    cluster = Encrypting(directory / "pki", ["c1", "c2", "c3"], pillar)
    if pillar.get("pki"):
        bring(cluster, KEY1, b"1")
    assert cluster.run("deploy").errors == []
    return cluster


def bring(cluster, name, byte):
    (cluster.directory / "brought").mkdir(parents=True, exist_ok=True)
    (cluster.directory / "brought" / name).write_bytes(base64.b64encode(32 * byte))


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return built(tmp_path_factory.mktemp("original"))


@pytest.fixture
def cluster(original, tmp_path):
    return original.copy(tmp_path / "pki")


def evict(cluster, minion="c3", interruption=None):
    cluster.declare([node for node in cluster.nodes if node != minion])
    return cluster.run("evict", interruption, evict=minion, confirm=True)


def live(cluster):
    (keys,) = {tuple(cluster.keys_of(node)) for node in cluster.nodes}
    return [*keys]


def status(cluster):
    return cluster.run("status").results[-1].fields


def causes(cluster):
    return {str(problem["cause"]): problem["next"] for problem in status(cluster)["problems"]}


def assert_settled(cluster, keys):
    """The API servers have these keys, the status has nothing to say of them, and a deploy changes no machine's components."""
    assert (live(cluster), cluster.stored, cluster.violations) == (keys, {keys[0]}, [])
    assert not causes(cluster).keys() & {"EvictedKeyInUse", "OperationUnfinished"}
    assert status(cluster)["status"]["pending"] == []
    before = {node: dict(cluster.machines[node].live) for node in cluster.nodes}
    assert cluster.run("deploy").errors == []
    assert {node: cluster.machines[node].live for node in cluster.nodes} == before


def test_eviction_replaces_the_key_without_an_edit_of_the_pillar(cluster):
    stolen = cluster.share("c3")[KEY1]
    cluster.declare(["c1", "c2"])
    assert f"{KEY1}: a new key takes its place" in cluster.run("evict", evict="c3").text
    assert evict(cluster).errors == []
    assert_settled(cluster, [SUCCESSOR])
    cluster.apply_states(cluster.nodes)
    assert live(cluster) == [SUCCESSOR]
    assert [node for node in cluster.nodes if stolen in cluster.share(node).values()] == []
    assert list(cluster.directory.glob(f"**/hosts/c3/*/{SUCCESSOR}")) == []


def test_each_eviction_brings_another_key_and_a_repeated_one_none(cluster):
    assert evict(cluster).errors == evict(cluster).errors == []
    assert live(cluster) == [SUCCESSOR]
    assert evict(cluster, "c2").errors == []
    assert_settled(cluster, ["encryption-key1-r3"])


@pytest.mark.parametrize("is_recorded", [True, False], ids=["deployed", "of release 1.3.0"])
@pytest.mark.parametrize("steps_left", [2, 4, 5, 10, 13])
def test_killed_eviction_is_finished_by_the_same_command(cluster, tmp_path, steps_left, is_recorded):
    if not is_recorded:
        cluster.forget_deployed()
    count = len(evict(cluster.copy(tmp_path / "trial")).results)
    assert evict(cluster, interruption=Interruption("kill", count - steps_left)).outcome is None
    assert "OperationUnfinished" in causes(cluster)
    assert evict(cluster).errors == []
    assert_settled(cluster, [SUCCESSOR])


def test_exposed_keys_for_reading_are_dropped_too(cluster):
    cluster.declare(encryption=rules(KEY2, KEY1))
    assert cluster.run("rotate_encryption").errors == evict(cluster).errors == []
    assert_settled(cluster, ["encryption-key2-r2"])


@pytest.mark.parametrize("workflow", ["deploy", "rotate_encryption"])
def test_exposed_key_may_be_declared_for_reading(cluster, workflow):
    evict(cluster)
    cluster.declare(encryption=rules(SUCCESSOR, KEY1))
    assert cluster.run(workflow).errors == []
    assert_settled(cluster, [SUCCESSOR, KEY1])


@pytest.mark.parametrize("keeps_history", [True, False], ids=["with history", "of release 1.3.0"])
@pytest.mark.parametrize("keys", [[KEY1], [KEY1, KEY2]], ids=",".join)
@pytest.mark.parametrize("workflow", ["deploy", "rotate_encryption"])
def test_former_key_is_refused_for_writing_before_any_change(cluster, workflow, keys, keeps_history):
    cluster.declare(encryption=rules(KEY2))
    assert cluster.run("rotate_encryption").errors == []
    if not keeps_history:
        (cluster.directory / key_history.FILE).unlink()
        cluster.forget_deployed()
    cluster.declare(encryption=rules(*keys))
    files, before = tree(cluster.directory), live(cluster)
    ((message, _),) = cluster.run(workflow).errors
    assert f"{KEY1} is a former key" in message
    assert (tree(cluster.directory), live(cluster)) == (files, before)


def test_key_that_deploys_have_retired_is_a_former_one_under_any_name(tmp_path):
    cluster = built(tmp_path, pki={"encryption": {"managed": False}})
    bring(cluster, KEY2, b"2")
    bring(cluster, "copy", b"1")
    for keys in ([KEY1, KEY2], [KEY2, KEY1]):
        cluster.declare(encryption=rules(*keys))
        assert cluster.run("deploy").errors == []
    for keys in ([KEY1, KEY2], ["copy", KEY2, KEY1]):
        cluster.declare(encryption=rules(*keys))
        assert f"{keys[0]} is a former key" in cluster.run("deploy").errors[0][0]


def test_key_stays_a_former_one_while_encryption_is_off(cluster):
    cluster.declare(encryption=[{"resources": ["secrets"], "providers": [{"identity": {}}]}])
    assert cluster.run("rotate_encryption").errors == []
    cluster.declare(encryption=rules(KEY1))
    assert f"{KEY1} is a former key" in cluster.run("rotate_encryption").errors[0][0]


@pytest.mark.parametrize(
    ("pillar", "task", "edit"),
    [
        ({"pki": {"encryption": {"managed": False}}}, "Write a new key", rules(KEY2)),
        (
            {"encryption": [{"resources": ["secrets"], "providers": [{"kms": KMS}]}]},
            "give the provider vault a new `name`",
            [{"resources": ["secrets"], "providers": [{"kms": {**KMS, "name": "vault-2"}}]}],
        ),
    ],
    ids=["brought", "KMS"],
)
def test_eviction_stays_unfinished_until_the_operator_has_replaced_the_key(tmp_path, pillar, task, edit):
    cluster = built(tmp_path, **pillar)
    trace = evict(cluster)
    assert (trace.outcome, task in trace.text, "is evicted" in trace.text) == (Outcome.FAILED, True, False)
    assert cluster.run("renew").errors == cluster.run("deploy").errors == []
    assert task in cluster.run("rotate_encryption").errors[0][0]
    assert causes(cluster).items() >= {"OperationUnfinished": ROTATE, "EvictedKeyInUse": ROTATE}.items()
    bring(cluster, KEY2, b"2")
    cluster.declare(encryption=edit)
    assert cluster.run("rotate_encryption").errors == evict(cluster).errors == []
    assert_settled(cluster, succession.writers(configuration.flat(edit)))


def test_eviction_with_a_wildcard_names_the_procedure(tmp_path):
    cluster = built(tmp_path, encryption=rules(KEY1, resources=["*.*"]))
    assert "Wildcards and a second etcd" in evict(cluster).errors[0][0]
    for keys in ([KEY1, KEY2], [KEY2, KEY1]):
        cluster.declare(encryption=rules(*keys, resources=["*.*"]))
        assert cluster.run("deploy").errors == []
        assert "Wildcards and a second etcd" in cluster.run("rotate_encryption").errors[0][0]
        assert causes(cluster).keys() >= {"EvictedKeyInUse", "OperationUnfinished"}
    cluster.declare(encryption=rules(KEY2, resources=["*.*"]))
    assert cluster.run("deploy", pillar={"kubernetes_controller": {"rollout": {"drop_encryption_keys": True}}}).errors == []
    assert cluster.run("rotate_encryption").errors == []
    assert not causes(cluster).keys() & {"EvictedKeyInUse", "OperationUnfinished"}


def test_failed_rewrite_leaves_only_a_rotation_that_holds_up_no_renewal(cluster, monkeypatch):
    def refuse(step, run, execute=Apply.execute):
        return Result("A webhook refused.", Outcome.FAILED) if step.title.startswith("Re-encrypt") else execute(step, run)

    with monkeypatch.context() as patch:
        patch.setattr(Apply, "execute", refuse)
        trace = evict(cluster)
    assert (trace.outcome, "k8s_review.listed" in trace.text, "is evicted" in trace.text) == (Outcome.FAILED, True, False)
    assert causes(cluster)["OperationUnfinished"] == ROTATE
    assert cluster.run("renew").errors == cluster.run("rotate_encryption").errors == []
    assert_settled(cluster, [SUCCESSOR])


@pytest.mark.parametrize("evidence", ["Salt key", "record", None])
def test_status_reports_the_key_of_a_machine_that_an_earlier_release_evicted(cluster, evidence):
    cluster.declare(["c1", "c2"])
    assert cluster.run("deploy", remove=["c3"]).errors == []
    if evidence == "Salt key":
        cluster.rejected.add("c3")
    if evidence == "record":
        steps = [{"name": "Reject the Salt key of c3", "result": True}]
        (cluster.state / "history").mkdir(exist_ok=True)
        record = {"what": "eviction", "test": False, "started": "2999-01-01T00:00:00Z", "steps": steps}
        (cluster.state / "history/rollout-29990101T000000Z.json").write_text(json.dumps(record))
    assert causes(cluster).get("EvictedKeyInUse") == (evidence and ROTATE)
    assert cluster.run("rotate_encryption").errors == []
    assert_settled(cluster, [SUCCESSOR if evidence else KEY1])


def test_new_master_restores_with_the_successor_and_the_unedited_pillar(cluster, tmp_path):
    evict(cluster)
    cluster.writes_backups = True
    assert cluster.run("backup").errors == []
    (backup,) = (cluster.state / "sets").glob("*.tar*")
    source = {"file": shutil.copy(backup, tmp_path)}
    new = Encrypting(tmp_path / "new", ["c4"])
    preview = new.run("restore", source=source)
    assert preview.errors == []
    token = preview.text.partition("confirm=")[2].split()[0]
    assert new.run("restore", source=source, token=token).errors == []
    assert live(new) == [SUCCESSOR]
