"""Every SLS through Salt's real renderers, for many clusters and nodes, ready ones and ones that are not."""

import fnmatch
import json
import re
import socket
from pathlib import Path

import pytest
import yaml
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from k8s_core.machine.generation import cluster_mark
from k8s_core.model.runs.request import RUNNER_ONLY, Options, Workflow
from k8s_core.model.runs.view import VIEW
from k8s_core.system import synced
from tests.support import ROOT

CLUSTERS = yaml.safe_load(Path(__file__).with_name("clusters.yaml").read_text())
SLS = {path.relative_to(path.parents[1]).with_suffix("") for path in ROOT.glob("kubernetes_controller/*.sls")}
SLS = sorted(str(name).replace("/", ".").removesuffix(".init") for name in SLS)
ORCHESTRATE = [f"kubernetes_controller.orchestrate.{workflow.value}" for workflow in Workflow if workflow not in RUNNER_ONLY]
FROM_DEPLOYED = [sls for sls in ORCHESTRATE if sls.rpartition(".")[2] not in ("deploy", "pki", "controllers")]
CONFIGURED = [*(sls for sls in SLS if not sls.endswith((".worker", ".runtime", ".flush"))), *ORCHESTRATE]  # they have no cfg
RESERVED = {"include", "extend"}


@pytest.fixture(autouse=True)
def no_network(monkeypatch):
    def refused(*args, **kw):
        raise AssertionError("rendering asked the network")

    monkeypatch.setattr(socket.socket, "connect", refused)
    monkeypatch.setattr(socket, "create_connection", refused)


@pytest.fixture(scope="module")
def _kept():
    """Minions that were made already; each test gives them another pillar."""
    return {}


@pytest.fixture
def rendering(new_minion, _kept, declared, helpers):
    """Return a function: a minion (or the master) with this pillar, whose interface has its address."""
    used = []

    def made(layer=None, name="controller-1", pillar=None, **kw):
        key = (name, *sorted(kw.items()))
        if key not in _kept:
            _kept[key] = new_minion(name=name, **kw)
        one = _kept[key]
        used.append(one)
        if pillar is None:
            pillar = {"kubernetes_controller": helpers.over(declared, layer or {})}
        one.reset(pillar)
        addresses = pillar.get("kubernetes_controller", {}).get("controllers", {})
        facts = {"inet": [{"address": addresses.get(name, "10.9.9.9") or "10.9.9.9"}]}
        one.fake("network.interfaces", return_value={"lo": {"inet": [{"address": "127.0.0.1"}]}, "tap0": facts})
        return one

    yield made
    for one in used:
        one.reset({"something": "else"})


def nodes_of(cluster):
    changed = cluster["pillar"].get("controllers", {})
    return [node for node in ("controller-1", "controller-2", "controller-3") if changed.get(node, "kept")]


CASES = [(name, node, False) for name, cluster in CLUSTERS.items() for node in nodes_of(cluster)[::2]]
CASES += [(name, "controller-1", True) for name in CLUSTERS]


def assert_well_formed(sls, high):
    assert isinstance(high, dict) or high is None, sls
    for state_id, body in (high or {}).items():
        if state_id in RESERVED:
            continue
        assert re.match(r"\S+ \S+ \S+", state_id), f"{sls}: {state_id!r} is not a sentence"
        ((function, arguments),) = body.items()
        assert "." in function, f"{sls}: {state_id}"
        names = [next(iter(argument)) for argument in arguments]
        assert len(names) == len(set(names)), f"{sls}: {state_id}"


@pytest.mark.parametrize(("cluster", "node", "test"), CASES, ids=lambda word: str(word).replace(" ", "_"))
def test_every_sls_renders_for_every_cluster_and_node(rendering, cluster, node, test):
    one, said = rendering(CLUSTERS[cluster]["pillar"], name=node, test=test), ""
    ids = []
    for sls in SLS:
        text, high = one.render(sls)
        said += text if sls != "kubernetes_controller.certificates" else ""  # it names what is not managed, too
        assert_well_formed(sls, high)
        ids += [state_id for state_id in high or {} if state_id not in RESERVED]
    assert sorted(ids) == sorted(set(ids))
    started = [state_id.removesuffix(" runs as declared") for state_id in ids if state_id.endswith(" runs as declared")]
    assert sorted(started) == sorted(CLUSTERS[cluster]["components"])
    assert [words for words in CLUSTERS[cluster].get("absent", []) if words in said] == []


@pytest.mark.parametrize("cluster", CLUSTERS, ids=lambda word: word.replace(" ", "_"))
def test_all_of_a_node_compiles_with_requisites_that_are_there(rendering, cluster):
    one = rendering(CLUSTERS[cluster]["pillar"])
    chunks, errors = one.low("kubernetes_controller")
    assert errors == []
    ids = [chunk["__id__"] for chunk in chunks if (chunk["state"], chunk["fun"]) == ("k8s_component", "running")]
    assert [state_id.removesuffix(" runs as declared") for state_id in ids] == CLUSTERS[cluster]["components"]
    health, renewal, flush = chunks[-3:]
    assert renewal["onfail"] == [{"k8s_component": state_id} for state_id in ids]
    assert (health["state"], health["mended_before"], flush["fun"]) == ("k8s_health", True, "flushed")
    for chunk in chunks:
        for requisite in chunk.get("require", []):
            ((kind, name),) = requisite.items()
            there = [c["__sls__"] if kind == "sls" else c["__id__"] for c in chunks if kind in ("sls", c["state"])]
            assert fnmatch.filter(there, name), f"{chunk['__id__']} requires {requisite}, which is not there"


@pytest.mark.parametrize("sls", SLS)
def test_each_sls_can_be_applied_by_itself(rendering, sls):
    chunks, errors = rendering().low(sls)
    assert errors == []
    assert chunks


def test_existing_account_is_left_alone_and_a_missing_one_is_created(rendering, testmode):
    one = rendering({"apiserver": {"user": "operator", "group": "operators"}})
    facts = {"uid": 1000, "gid": 100, "groups": ["users"], "home": "/home/operator", "shell": "/bin/bash", "fullname": "O"}
    accounts = {"operator": {"name": "operator", **facts}}
    one.fake("user.info", lambda name, **kw: dict(accounts.get(name, {})))
    one.fake("user.add", lambda name, **kw: accounts.update({name: {"name": name, **facts, "shell": kw["shell"]}}) or True)
    for change in ("chshell", "chhome", "chgid", "chgroups"):
        one.fake(f"user.{change}", AssertionError(change))
    for again in (False, not testmode):
        low, errors = one.low("kubernetes_controller.prepare")
        assert errors == []
        chunks = {chunk["name"]: chunk for chunk in low if chunk["state"] == "user"}
        assert list(chunks) == ([] if again else ["etcd", "kube-controller-manager", "kube-scheduler"])
        for name, chunk in chunks.items():
            arguments = {key: value for key, value in chunk.items() if key not in ("name", "fun", "state", "require")}
            ret = one.state("user.present", name, test=testmode, **arguments)
            assert ret.result is (None if testmode else True), (name, ret)
            assert bool(ret.changes) is not testmode, (name, ret)
    assert accounts["operator"] == {"name": "operator", **facts}
    assert len(accounts) == (1 if testmode else 4)


def test_the_sls_that_the_manual_calls_internal_say_so_at_their_head():
    (row,) = re.findall(r"^\| (.*) \| \| internal steps", (ROOT / "docs/pillar.md").read_text(), re.M)
    heads = {path.stem: path.read_text().splitlines()[1] for path in ROOT.glob("kubernetes_controller/*.sls")}
    assert {name for name, head in heads.items() if "# Internal. " in head} == {*re.findall(r"`(\w+)`", row)}


@pytest.mark.parametrize(("before", "after"), [(0o770, "0771"), (0o2775, "2775"), (None, "0755")])
def test_existing_log_directory_only_becomes_passable(rendering, tmp_path, before, after):
    logs = tmp_path / "logs"
    if before:
        logs.mkdir()
        logs.chmod(before)
    chunks, _ = rendering({"log_dir": str(logs), "rollout": {"ignore": ["declared"]}}).low("kubernetes_controller.prepare")
    assert [chunk["mode"] for chunk in chunks if chunk["name"] == str(logs)] == [after]


@pytest.mark.parametrize("is_managed", [True, False])
def test_needrestart_exempts_the_units_before_a_package_is_installed(rendering, is_managed):
    external = {"etcd": {"managed": False, "servers": ["https://10.8.0.9:2379"]}}
    pillar = {"endpoint": {"managed": True, "address": "10.8.0.100"}, "rollout": {"ignore": ["declared"]}}
    minion = rendering(pillar if is_managed else pillar | external)
    minion.fake("cmd.which", return_value=None)
    minion.fake("file.directory_exists", lambda path: path == "/etc/needrestart")
    chunks = {chunk["__id__"]: chunk for chunk in minion.low("kubernetes_controller.prepare")[0]}
    exemption = chunks["needrestart does not restart the control plane"]
    assert chunks["haproxy is masked so that its package does not start it"]["require"] == [{"file": exemption["__id__"]}]
    pattern = re.search(r"^\$nrconf\{override_rc\}\{qr/(.*)/\} = 0;$", exemption["contents"], re.M)[1]
    ours = ["kube-apiserver", "kubernetes-haproxy", "kubernetes-keepalived", "kubernetes-backup", *["etcd"] * is_managed]
    assert {unit for unit in [*ours, "etcd", "haproxy", "kubelet"] if re.search(pattern, f"{unit}.service")} == {*ours}
    removed = [chunk["name"] for chunk in minion.low("kubernetes_controller.clean")[0] if chunk["fun"] == "absent"]
    assert exemption["name"] in removed


def test_no_state_has_a_condition_that_makes_salt_load_every_state_module(rendering):
    chunks, _ = rendering().low("kubernetes_controller")
    assert [chunk["__id__"] for chunk in chunks if {"unless", "onlyif", "creates"} & set(chunk)] == []


def test_health_knows_whether_earlier_steps_repair(rendering, declared):
    for pillar, mended in (({}, False), (Options(repaired=True).pillar(), True)):
        one = rendering(pillar={"kubernetes_controller": declared, **pillar})
        (chunk,), _ = one.low("kubernetes_controller.health")
        assert chunk["mended_before"] is mended


@pytest.mark.parametrize("test", [False, True], ids=["real", "testmode"])
@pytest.mark.parametrize("sls", CONFIGURED)
def test_a_node_without_the_modules_is_synced_first_or_says_so(rendering, sls, test):
    one = rendering(synced=False, test=test, master="orchestrate" in sls)
    _, high = one.render(sls)
    assert_well_formed(sls, high)
    *syncs, (_, last) = high.items()
    assert syncs
    assert all(next(iter(body)).startswith("saltutil.sync_") for _, body in syncs)
    ((function, arguments),) = last.items()
    if test:
        assert not function.startswith("k8s_")
        assert "Not known yet" in str(arguments)
        assert "saltutil.sync_all" in str(arguments)
    else:
        assert function == "k8s_sls.applied"
        assert {"name": sls} in arguments
        required = next(argument["require"] for argument in arguments if "require" in argument)
        assert required == [{"saltutil": state_id} for state_id, _ in syncs]


@pytest.mark.parametrize("sls", CONFIGURED)
def test_stale_modules_are_synced_once(rendering, declared, sls):
    master = "orchestrate" in sls
    one = rendering(master=master)
    one.fake(synced.is_stale, return_value=True)
    assert next(iter(next(iter(one.render(sls)[1].values())))) == "saltutil.sync_utils"
    one = rendering(master=master, pillar={"kubernetes_controller": declared, "kubernetes_controller_synced": True})
    one.fake(synced.is_stale, return_value=True)
    ((_, body),) = one.render(sls)[1].items()
    assert list(body) == ["test.configurable_test_state"]


@pytest.mark.parametrize(
    ("layer", "says"),
    [
        ({"apiserver": {"setings": {}}}, "kubernetes_controller:apiserver:setings: no such key (nearest: settings)."),
        ({"release": 'a "b": {{ c }} \\ d'}, "is not a release"),
        ({"interface": []}, "kubernetes_controller:interface: expected a string"),
        (None, "Pillar has no key `kubernetes_controller` for "),
    ],
)
@pytest.mark.parametrize(("sls", "test"), [*((sls, False) for sls in CONFIGURED if sls not in FROM_DEPLOYED), (SLS[0], True)])
def test_a_broken_pillar_is_one_failing_state_that_says_why(rendering, sls, layer, says, test):
    pillar = {"other": "key"} if layer is None else None
    _, high = rendering(layer, pillar=pillar, test=test).render(sls)
    ((state_id, body),) = high.items()
    assert_well_formed(sls, high)
    ((function, arguments),) = body.items()
    assert function == "test.configurable_test_state"
    assert says in next(argument["comment"] for argument in arguments if "comment" in argument)


@pytest.mark.parametrize("pillar", [{"kubernetes_controller": {"nonsense": 1}}, {"other": "key"}], ids=["invalid", "missing"])
@pytest.mark.parametrize("sls", FROM_DEPLOYED)
def test_orchestration_leaves_a_broken_pillar_to_its_workflow(rendering, sls, pillar):
    """These workflows work from the deployed configuration, so a pending edit must not keep them from starting."""
    _, high = rendering(pillar=pillar, master=True).render(sls)
    assert [[*body] for body in high.values()] == [["k8s_workflow.run"]]


def test_a_broken_pillar_fails_the_whole_node_once_per_sls_without_clashes(rendering):
    chunks, errors = rendering({"nonsense": 1}).low("kubernetes_controller")
    assert errors == []
    assert {chunk["fun"] for chunk in chunks} == {"configurable_test_state"}


def test_no_sls_renders_a_secret(rendering, declared, material):
    pillar = {"kubernetes_controller": declared, "kubernetes_controller_pki": material}
    said = ""
    for name in ("controller-1", "controller-2"):
        one = rendering(name=name, pillar=pillar)
        said += "".join(one.render(sls)[0] for sls in SLS) + json.dumps(one.low("kubernetes_controller")[0], default=str)
    one = rendering(pillar=pillar, master=True)
    said += "".join(one.render(sls)[0] for sls in ORCHESTRATE)
    assert "kubernetes_controller_pki" in said
    for name, text in material.items():
        assert not [line for line in text.splitlines() if "-----" not in line and line in said], name


@pytest.mark.parametrize("test", [False, True])
def test_only_an_orchestration_that_starts_them_again_stops_components(rendering, declared, test):
    for pillar, state in ((Options(together=True).pillar(), "k8s_component"), ({}, "test")):
        one = rendering(pillar={"kubernetes_controller_together": False, **pillar, "kubernetes_controller": declared}, test=test)
        chunks, errors = one.low("kubernetes_controller.switch")
        assert errors == []
        assert {chunk["state"] for chunk in chunks} == {state}
    assert chunks[0]["result"] is False


ENDED = {
    "The backup timer is stopped": ["kubernetes-backup.timer"],
    "HAProxy and keepalived are stopped": ["kubernetes-keepalived.service", "kubernetes-haproxy.service"],
}


@pytest.mark.parametrize(
    ("sls", "ended"), [("backups", [*ENDED][:1]), ("endpoint", [*ENDED][1:]), ("handover", [*ENDED][1:]), ("clean", [*ENDED])]
)
def test_undeclared_units_are_removed_unless_cleaning_is_refused(rendering, sls, ended):
    one = rendering({"rollout": {"ignore": ["declared"]}, "backups": {"schedule": False}})
    one.fake("file.file_exists", return_value=True)
    high = one.render(f"kubernetes_controller.{sls}")[1]
    for state_id in ended:
        (arguments,) = high[state_id].values()
        said = {name: value for argument in arguments for name, value in argument.items()}
        assert (said["names"], said["enable"]) == (ENDED[state_id], False)
        assert bool(said.get("require")) is (sls == "clean")
        assert f"/etc/systemd/system/{ENDED[state_id][0]} is gone" in high


@pytest.mark.parametrize("recipients", [[], ["age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"]])
def test_the_program_that_encrypts_backups_is_there_before_anything_is_touched(rendering, recipients):
    one = rendering({"backups": {"schedule": "daily", "recipients": recipients}})
    one.fake("cmd.which", return_value=None)
    for sls in ("kubernetes_controller.rehearsal", "kubernetes_controller.backups", "kubernetes_controller"):
        chunks, errors = one.low(sls)
        assert errors == []
        states = [(chunk["state"], chunk["name"]) for chunk in chunks]
        assert [name for state, name in states if state == "pkg"] == ["age"] * len(recipients)
    kinds = [state for state, _ in states]
    assert kinds.index("k8s_component") > (kinds.index("pkg") if recipients else 0)


@pytest.mark.parametrize("mode", ["manual", "renewals", "automatic"])
def test_a_scheduled_run_leaves_the_shared_address_to_the_operator(rendering, mode):
    one = rendering({"endpoint": {"managed": True, "address": "10.8.0.100"}, "rollout": {"mode": mode}})
    high = one.render("kubernetes_controller.endpoint")[1]
    assert ("HAProxy and keepalived run as declared" in high) is (mode == "automatic")
    assert ("Changes of the shared address wait for an operator's deploy" in high) is (mode != "automatic")


@pytest.mark.parametrize("known", [False, True])
def test_a_new_controller_shares_the_address_when_the_others_know_it(rendering, declared, helpers, known):
    pillar = helpers.over(declared, {"endpoint": {"managed": True, "address": "10.8.0.100"}})
    mark = {"state": "founded", "nodes": {"controller-2": "10.8.0.102"}}
    told = {"kubernetes_controller": pillar, "kubernetes_controller_known": known}
    one = rendering(pillar=told)
    one.fake(cluster_mark.mark, return_value=mark)
    high = one.render("kubernetes_controller.endpoint")[1]
    assert ("HAProxy and keepalived run as declared" in high) is known
    assert ("keepalived waits until the other controllers have this one as a peer" in high) is not known


@pytest.mark.parametrize(
    "name",
    [
        "init",
        "binaries",
        "preflight",
        "prepare",
        "rehearsal",
        "etcd",
        "apiserver",
        "controller_manager",
        "scheduler",
        "objects",
        "links",
        "backups",
        "endpoint",
        "handover",
        "clean",
    ],
)
def test_changes_are_flushed_last(rendering, name):
    minion = rendering({"rollout": {"ignore": ["declared"]}})
    minion.fake("file.file_exists", lambda path: path.startswith("/etc/systemd/"))
    chunks, errors = minion.low(f"kubernetes_controller.{name}".removesuffix(".init"))
    assert (errors, chunks[-1]["state"], chunks[-1]["fun"]) == ([], "k8s_sls", "flushed")


def test_packages_for_the_shared_address_are_there_before_anything_is_touched(rendering):
    one = rendering({"endpoint": {"managed": True, "address": "10.8.0.100"}})
    one.fake("cmd.which", return_value=None)
    installed = [chunk["name"] for chunk in one.low("kubernetes_controller.rehearsal")[0] if chunk["state"] == "pkg"]
    assert installed == ["haproxy", "keepalived"]


def test_masterless_certificates_are_created_once_and_not_after_a_loss(rendering, tmp_path, monkeypatch):
    def apply():
        chunks, errors = one.low("kubernetes_controller.certificates")
        assert errors == []
        rest = [{key: value for key, value in chunk.items() if not key.startswith("__")} for chunk in chunks]
        return [one.state(f"{chunk.pop('state')}.{chunk.pop('fun')}", chunk.pop("name"), **chunk) for chunk in rest]

    directory, conf_dir = tmp_path / "pki", tmp_path / "conf"
    one = rendering({"pki": {"directory": str(directory)}, "conf_dir": str(conf_dir)})
    assert [(ret.result, bool(ret.changes)) for ret in apply()] == [(True, True), (True, True), (True, False)]
    assert (directory / "hosts/controller-1/kubernetes_controller_pki/apiserver.key").exists()
    assert (directory / "admin/kubeconfig").exists()
    assert [(ret.result, ret.changes) for ret in apply()] == [(True, {})] * 3
    directory.rename(tmp_path / "lost")
    conf_dir.mkdir()
    (conf_dir / "live").symlink_to("generations/1")
    lost = apply()[0]
    assert lost.result is False
    assert "has none of the cluster's CAs and keys, but kube-apiserver of this formula is live here" in lost.comment
    monkeypatch.setitem(one.opts, "file_client", "remote")
    one.reset(one.opts["pillar"])
    assert "controller-1 has a salt-master, which makes the certificates" in apply()[0].comment


@pytest.mark.parametrize(("test", "told"), [(False, "comment"), (True, "name")])
def test_a_minion_of_salt_3006_tells_what_is_wrong_in_a_test_run_too(rendering, monkeypatch, test, told):
    one = rendering({"apiserver": {"setings": {}}}, test=test)
    monkeypatch.setitem(one.opts["grains"], "saltversioninfo", [3006, 30])
    ((_, body),) = one.render("kubernetes_controller.preflight")[1].items()
    assert body == {
        "test.fail_without_changes": [{told: "kubernetes_controller:apiserver:setings: no such key (nearest: settings)."}]
    }


@pytest.mark.parametrize("test", [False, True])
def test_a_minion_with_an_older_python_is_refused_before_it_is_synced(rendering, monkeypatch, test):
    one = rendering(synced=False, test=test)
    for name, value in {"saltversion": "3006.30", "pythonversion": [3, 9, 18, "final", 0]}.items():
        monkeypatch.setitem(one.opts["grains"], name, value)
    ((_, body),) = one.render("kubernetes_controller")[1].items()
    assert "Salt 3006.30 runs with Python 3.9 on controller-1, and this formula needs 3.10 or newer. Upgrade Salt" in str(body)


AWKWARD = [
    "team: a",
    "😀\x7f\x85\u2028\u2029\ufeff\uffff",
    "{{ a }} {% b %} {# c",
    '1e-05,\n"a": NaN',
    "a \\" * 2000,
    "\x85" * 200,
]
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text() | st.sampled_from(AWKWARD),
    lambda values: st.lists(values) | st.dictionaries(st.text() | st.sampled_from(AWKWARD), values),
)


@settings(derandomize=True, database=None, deadline=None, max_examples=40, suppress_health_check=list(HealthCheck))
@given(name=st.text(), value=VALUES)
@example(name="team: a", value={"ratio": 0.00001, "others": [1e22, -1e-7, 1.5e-9, float("-inf")]})
@example(name="".join(AWKWARD), value={text: [text] for text in AWKWARD})
def test_any_value_reaches_its_state(rendering, resolve, name, value):
    document = {"kind": "Text", "metadata": {"name": name}, "spec": value}
    minion = rendering()
    minion.fake("k8s_config.declared", return_value={**resolve(), "objects": {name: document}})
    arguments = minion.render("kubernetes_controller.objects")[1][f"Text {name} is in the cluster"]["k8s_object.applied"]
    assert {"name": name} in arguments
    assert {"document": document} in arguments


def test_names_and_directories_of_the_pillar_stay_text(rendering):
    document = {"apiVersion": "example.com/v1", "kind": "Text", "metadata": {"name": "a"}, "spec": {"ratio": 0.00001}}
    layer = {"objects": {"team: a": document}, "log_dir": "/var/log/a:", "apiserver": {"user": "no", "group": "null"}}
    chunks, errors = rendering(layer).low("kubernetes_controller")
    assert errors == []
    by_name = {(chunk["state"], chunk["name"]): chunk for chunk in chunks}
    assert by_name["k8s_object", "team: a"]["document"] == document
    assert {("file", "/var/log/a:"), ("user", "no"), ("group", "null")} <= {*by_name}


@pytest.mark.parametrize(
    ("rollout", "of_master", "is_applied"),
    [({}, False, True), ({}, True, False), ({"mode": "manual"}, False, False), ({"ignore": ["manifests"]}, False, False)],
)
def test_files_of_manifests_are_left_to_the_deploy_in_its_state_runs(rendering, resolve, rollout, of_master, is_applied):
    minion, config = rendering(), resolve({"objects": {"add-on": "salt://a.yaml"}, "rollout": rollout})
    minion.reset({VIEW if of_master else "site": {"source": "pillar"}})
    minion.fake("k8s_config.declared", return_value=config)
    assert ("The files of manifests are applied" in minion.render("kubernetes_controller.objects")[1]) is is_applied


@pytest.mark.parametrize("text", AWKWARD, ids=range(len(AWKWARD)))
def test_any_error_of_the_pillar_is_shown(rendering, text):
    minion = rendering()
    minion.fake("k8s_config.declared", return_value={"errors": [text]})
    (state,) = minion.render("kubernetes_controller.objects")[1].values()
    assert {"comment": text} in state["test.configurable_test_state"]
