"""Several clusters on one master: whose a run is, what each keeps there, and what is refused."""

import multiprocessing
import os
import time
from unittest import mock

import pytest
import yaml

from k8s_core.errors import ConfigError
from k8s_core.master.commands import execution, fleet
from k8s_core.master.commands.parallel import Processes
from k8s_core.master.engine import loop
from k8s_core.master.engine.step import refusal
from k8s_core.master.pki import links
from k8s_core.model.config.parse import clusters
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.model.util import messages
from k8s_core.system import archives
from k8s_core.system import pillar as system_pillar
from tests.support import TIMEOUT_S

ONE, KEY = "kubernetes_controller", "kubernetes_controller_clusters"


def of(*minions, **more):
    """Return the pillar that the minions of a cluster have."""
    return {ONE: {"controllers": {minion: f"10.8.0.{number}" for number, minion in enumerate(minions, 101)}, **more}}


EU, US = of("eu-1", "eu-2"), of("us-1")
TWO = {KEY: {"prod-eu": EU, "prod-us": US}}


def refused(pillar, name=None):
    with pytest.raises(ConfigError) as raised:
        clusters.declared(pillar, name)
    (said,) = raised.value.errors
    return said


# -- which cluster ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("pillar", [{}, EU, {ONE: None}, {ONE: "text"}, {**EU, KEY: {}}])
def test_a_single_cluster_has_its_pillar_as_it_is(pillar):
    assert clusters.declared(pillar) == pillar.get(ONE)
    assert clusters.names(pillar) == []


def test_a_cluster_has_its_own_pillar_and_its_own_places_on_the_master():
    for name, pillar in (("prod-eu", EU), ("prod-us", US)):
        found = clusters.declared(TWO, name)
        assert found == clusters.declared({**TWO, "kubernetes_controller_cluster": name})
        assert found == {
            **pillar[ONE],
            "pki": {
                "directory": f"/srv/kubernetes_controller/clusters/{name}/pki",
                "file_tree": "/srv/kubernetes_controller/pki",
            },
            "backups": {"sets": f"/srv/kubernetes_controller/clusters/{name}/backups"},
            "rollout": {"record_dir": f"/var/log/kubernetes_controller/{name}"},
        }


def test_overrides_of_a_run_apply_to_its_cluster_and_leave_the_pillar(helpers):
    before = yaml.safe_dump(TWO)
    found = clusters.declared({**TWO, ONE: {"rollout": {"adopt": True}}}, "prod-eu")
    assert found["rollout"] == {"record_dir": "/var/log/kubernetes_controller/prod-eu", "adopt": True}
    assert found["controllers"] == EU[ONE]["controllers"]
    assert yaml.safe_dump(TWO) == before


def test_the_places_that_a_pillar_names_count():
    """So the first cluster of a master keeps its files where they are when it gets a name."""
    places = {"pki": {"directory": "/srv/kubernetes_controller/pki"}, "rollout": {"record_dir": "/var/log/kubernetes_controller"}}
    found = clusters.declared({KEY: {"first": of("a", **places), "second": US}}, "first")
    assert (found["pki"]["directory"], found["rollout"]["record_dir"]) == (
        "/srv/kubernetes_controller/pki",
        "/var/log/kubernetes_controller",
    )


def test_a_single_cluster_with_a_name_needs_no_name():
    assert clusters.declared({KEY: {"prod-eu": EU}})["controllers"] == EU[ONE]["controllers"]


def test_names_may_be_numbers_to_yaml():
    assert clusters.declared({KEY: {2026: EU, 2027: US}}, "2026")["controllers"] == EU[ONE]["controllers"]


def test_missing_or_wrong_cluster_name_is_refused_with_all_names():
    assert refused(TWO) == (
        "Name the cluster that you mean. This master has prod-eu, prod-us: add `cluster=prod-eu`, or to the "
        "pillar of a run `kubernetes_controller_cluster: prod-eu`."
    )
    assert refused(TWO, "prod-uk").startswith("There is no cluster 'prod-uk'. This master has prod-eu, prod-us: ")


def test_a_name_on_a_master_with_a_single_cluster_is_refused():
    assert refused(EU, "prod-eu").startswith("There is no cluster 'prod-eu': this master has a single one, without a name (")


def test_a_pillar_that_does_not_render_is_left_to_salt():
    assert clusters.declared({"_errors": ["Rendering SLS 'a' failed"]}, "prod-eu") is None


@pytest.mark.parametrize("name", ["../pki", "a/b", ".", "", "a b", "x" * 64])
def test_a_name_that_is_no_directory_is_refused(name):
    assert "is not the name of a cluster" in refused({KEY: {name: EU}}, name)
    assert clusters.declared({KEY: {name: EU, "prod-us": US}}, "prod-us") == clusters.declared(TWO, "prod-us")


@pytest.mark.parametrize("given", ["prod-eu", ["prod-eu"]])
def test_names_without_pillars_are_refused(given):
    assert refused({KEY: given}, "prod-eu") == f"{KEY}: expected a dictionary of clusters by their names."
    assert refused({KEY: {"prod-eu": None, "prod-us": US}}, "prod-eu").startswith(f"{KEY}:prod-eu: no key {ONE}. ")


def test_a_cluster_without_a_name_beside_those_with_names_is_refused():
    assert "has kubernetes_controller:controllers beside kubernetes_controller_clusters" in refused({**TWO, **of("x")}, "prod-eu")


# -- what two clusters have in common ----------------------------------------------------------------------------------


def test_a_minion_in_two_clusters_is_refused_for_both_and_for_no_third():
    pillar = {KEY: {"a": of("m-1", "m-2"), "b": of("m-2"), "c": of("m-3")}}
    assert refused(pillar, "a").startswith("m-2 is a controller of a and of b. A minion belongs to one cluster")
    assert refused(pillar, "b").startswith("m-2 is a controller of b and of a.")
    assert clusters.declared(pillar, "c")


def test_backup_leaves_out_another_clusters_directory(tmp_path):
    pillar = {KEY: {"a": of("m-1", pki={"directory": str(tmp_path)}), "b": of("m-2", pki={"directory": f"{tmp_path}/b"})}}
    (tmp_path / "b").mkdir()
    for path in ("own.key", "b/other.key"):
        (tmp_path / path).touch()
    assert [*archives.read_directory(str(tmp_path), clusters.foreign_paths(pillar, "a"))] == ["own.key"]
    assert [*archives.read_directory(f"{tmp_path}/b", clusters.foreign_paths(pillar, "b"))] == ["other.key"]
    assert clusters.foreign_machines(pillar, "a") == {"m-2"}


@pytest.mark.parametrize(
    "place",
    [
        {"pki": {"directory": "/x"}},
        {"backups": {"sets": "/x"}},
        {"rollout": {"record_dir": "/x"}},
        {"admin": {"kubeconfig": "/x"}},
    ],
)
def test_two_clusters_with_one_place_are_refused(place):
    said = refused({KEY: {"a": of("m-1", **place), "b": of("m-2", **place)}}, "a")
    assert said.endswith(": a and b have the same /x; each needs its own.")


S3, SFTP = {"type": "s3", "endpoint": "s3.example.com"}, {"type": "sftp", "host": "nas", "user": "a"}


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        *((("a:bucket/k8s", S3), (place, S3), True) for place in ("a:bucket/k8s/", "a:/bucket//k8s", "b:bucket/./k8s")),
        (("a:bucket", S3), ("b:bucket", {**S3, "endpoint": "https://S3.example.com/", "access_key_id": "other"}), True),
        (("a:/k8s", SFTP), ("b:/k8s/", {**SFTP, "user": "b", "port": 22}), True),
        (("/mnt/k8s", {}), ("b:k8s", {"type": "alias", "remote": "/mnt"}), True),
        (("a:bucket", S3), ("b:bucket", {**S3, "endpoint": "other.example.com"}), False),
        (("a:k8s", SFTP), ("b:k8s", {**SFTP, "user": "b"}), False),
        (("a:k8s", SFTP), ("a:/k8s", SFTP), False),
        (("a:bucket/eu", S3), ("a:bucket/us", S3), False),
    ],
)
def test_destinations_are_compared_by_what_they_mean(first, second, is_same):
    backups = [{"destination": place, "remotes": {place[0]: remote} if remote else {}} for place, remote in (first, second)]
    pillar = {KEY: {"a": of("a-1", backups=backups[0]), "b": of("b-1", backups=backups[1])}}
    assert "backups:destination: a and b have the same" in refused(pillar, "a") if is_same else clusters.declared(pillar, "a")


def on(*servers, prefix=None, **etcd):
    settings = {"etcd-prefix": prefix} if prefix else {}
    return {"etcd": {"servers": [f"https://{one}:2379" for one in servers], **etcd}, "apiserver": {"settings": settings}}


@pytest.mark.parametrize(
    ("one", "two", "prefix"),
    [
        (on("e1", "e2"), on("e2", "e3"), "/registry"),
        (on("e1"), on("e1", prefix="registry/"), "/registry"),
        (on("e1", prefix="/a"), on("e1", prefix="/a"), "/a"),
        (on("e1"), on("e1", prefix="/b"), None),
        (on("e1", prefix="/{cluster_name}"), on("e1", prefix="/{cluster_name}"), None),
        (on("e1"), on("e2"), None),
        (on("127.0.0.1"), on("127.0.0.1"), None),
        (on(managed=True), on(managed=True), None),
    ],
)
def test_two_clusters_never_have_their_objects_in_one_place(one, two, prefix):
    pillar = {KEY: {"a": of("m-1", **one), "b": of("m-2", **two), "c": of("m-3", etcd={"servers": 5}, apiserver="x")}}
    if prefix is None:
        assert clusters.declared(pillar, "a") and clusters.declared(pillar, "b")
        return
    said = refused(pillar, "b")
    assert said.startswith("kubernetes_controller:etcd:servers: b and a have the same https://e")
    assert f"the same prefix {prefix}, " in said and "its own kubernetes_controller:apiserver:settings:etcd-prefix" in said


@pytest.mark.parametrize("other", [None, "text", {ONE: ["a"]}, {ONE: {"controllers": "eu-1", "pki": "x", "admin": None}}])
def test_the_faults_of_another_cluster_keep_nobody(other):
    assert clusters.declared({KEY: {"prod-eu": EU, "broken": other}}, "prod-eu")["controllers"] == EU[ONE]["controllers"]


# -- on the master -----------------------------------------------------------------------------------------------------


def test_the_masters_overrides_replace_an_alias_in_a_nodes_pillar(node):
    stored = {"rollout": {"lock": {"ttl_s": 20, "timeout_s": 30}, "bootstrap": False}}
    overrides = {"rollout": {"turn": {"timeout_s": 5}, "found": True}}
    declared = node.run(system_pillar._declared, {"kubernetes_controller": stored, "kubernetes_controller_overrides": overrides})
    assert declared == {"rollout": {"turn": {"ttl_s": 20, "timeout_s": 5}, "found": True}}


def test_the_master_loads_the_cluster_that_the_run_names(minion, defaults):
    etcd = {"interface": "lo", "etcd": {"managed": True}}
    pillar = {KEY: {"a": of("m-1", **etcd), "b": of("m-2", **etcd)}}
    one = minion({**pillar, "kubernetes_controller_cluster": "b"}, master=True)
    assert list(one.run(system_pillar.load, defaults)["controllers"]) == ["m-2"]
    one.opts["pillar"]["kubernetes_controller_cluster"] = "a"
    assert list(one.run(system_pillar.load, defaults)["controllers"]) == ["m-1"]
    del one.opts["pillar"]["kubernetes_controller_cluster"]
    assert "This master has a, b" in one.run(system_pillar.load, defaults)["errors"][0]


@pytest.fixture
def pki(tmp_path):
    """Return a function: the directory of a cluster, whose minions find their files below another one."""

    def made(name, *minions):
        directory = tmp_path / "clusters" / name
        for one in minions:
            (directory / "hosts" / one / "kubernetes_controller_pki").mkdir(parents=True, exist_ok=True)
        return {"directory": str(directory), "file_tree": str(tmp_path / "pki")}

    return made


def link(pki, *minions):
    done = [(path, act()) for path, act in links.lacking(pki, [f"{pki['directory']}/hosts/{one}/key" for one in minions])]
    return [os.path.basename(path) for path, _ in done]


def test_salt_finds_the_files_of_each_cluster_below_one_directory(pki, tmp_path):
    a, b = pki("a", "m-1", "m-2"), pki("b", "m-3")
    assert (link(a, "m-1", "m-2"), link(b, "m-3")) == (["m-1", "m-2"], ["m-3"])
    assert (link(a, "m-1", "m-2"), link(b, "m-3")) == ([], [])
    assert os.path.realpath(tmp_path / "pki/hosts/m-3") == f"{b['directory']}/hosts/m-3"
    assert list(links.lacking({**a, "file_tree": ""}, [f"{a['directory']}/hosts/m-9/key"])) == []
    assert list(links.lacking({**a, "file_tree": a["directory"]}, [f"{a['directory']}/hosts/m-9/key"])) == []


def test_a_minion_goes_to_another_cluster_only_without_its_files(pki, tmp_path):
    a, b = pki("a", "m-1"), pki("b", "m-1")
    link(a, "m-1")
    file = tmp_path / "clusters/a/hosts/m-1/kubernetes_controller_pki/ca.crt"
    file.touch()
    with pytest.raises(Exception, match="m-1 belongs to another cluster: its files are in .*/clusters/a/hosts/m-1/"):
        link(b, "m-1")
    file.unlink()
    assert link(b, "m-1") == ["m-1"]
    assert os.path.realpath(tmp_path / "pki/hosts/m-1") == f"{b['directory']}/hosts/m-1"


# -- a rollout over several ---------------------------------------------------------------------------------------------


def deploy(name):
    print("nobody reads this")
    if name == "killed":
        os._exit(3)
    time.sleep(0.3)
    return name != "bad", f"{name} ended"


def test_no_cluster_is_begun_after_a_failure_and_those_that_run_go_on(capfd):
    assert fleet.roll(["a", "bad", "c"], 1, deploy, print) == {"a": (True, "a ended"), "bad": (False, "bad ended")}
    assert set(fleet.roll(["bad", "b", "c"], 2, deploy, print)) == {"bad", "b"}
    said = capfd.readouterr().out
    assert "nobody" not in said
    assert [line.split()[1:] for line in said.splitlines()[:2]] == [["a", "starts"], ["a", "a", "ended"]]


def test_clusters_are_rolled_out_at_the_same_time_as_many_as_asked():
    barrier = multiprocessing.Barrier(4)

    def meet(name):
        barrier.wait(TIMEOUT_S)
        return True, name

    assert fleet.roll("abcd", 4, meet, print) == {name: (True, name) for name in "abcd"}


def test_a_process_that_dies_is_a_failure():
    assert fleet.roll(["killed", "b"], 1, deploy, print) == {"killed": (False, "its process ended without a result (status 3)")}


def test_process_that_ignores_its_timeout_is_killed():
    with loop.stop_signals():  # whose handler the process inherits
        processes = Processes(lambda name, reason: reason, timeout_s=0.1, grace_s=0.1)
        processes.start("a", lambda name: time.sleep(600))
        while not (results := processes.collect(stop=False)):
            pass
    assert results == {"a": "its process was killed, as it did not end within 0.1 s"}


@pytest.mark.parametrize(
    "template",
    [
        "Run `salt-run k8s_rollout.rotate_ca{} etcd overlap=False confirm=True`.",
        "See `salt-run k8s_rollout.plan{}`, then `salt-run k8s_rollout.deploy cluster=eu`.",
        "Next: salt-run k8s_rollout.status{}\nNext: salt-run k8s_rollout.repair confirm=True cluster=eu",
        "`salt-run k8s_rollout.fleet`, `salt-run k8s_rollout.unpack FILE DIRECTORY`, `salt-run saltutil.sync_all`",
    ],
)
def test_commands_name_their_cluster_once(template):
    assert messages.for_cluster(template.format(""), "eu") == template.format(" cluster=eu")
    assert messages.for_cluster(template.format(""), None) == template.format("")


def test_runs_queries_and_states_print_commands_for_their_cluster(monkeypatch):
    step, texts = refusal("Find", "There is no backup. Next: `salt-run k8s_rollout.backups`"), []
    monkeypatch.setattr(loop, "run", lambda steps, request, declaration, reporter: reporter.refused(step))
    monkeypatch.setattr(execution.task_log, "record", lambda *_: None)
    monkeypatch.setattr(execution.terminal, "printer", lambda *_, **__: texts.append)
    arguments = Request(Workflow.DRILL, cluster="eu"), mock.Mock(opts={})
    execution.run(*arguments)
    execution.query(*arguments)
    texts.append(execution.run_as_state("drill", *arguments)["comment"])
    assert sum("k8s_rollout.backups cluster=eu" in text for text in texts) == 3
