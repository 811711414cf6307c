"""Every SLS through Salt's real renderers, for many clusters and nodes, ready ones and ones that are not."""

import fnmatch
import json
import re
import socket
from pathlib import Path

import pytest
import yaml

from k8s_core.master import order, runs
from k8s_core.master.pki import rotation as rotation_of_core

CLUSTERS = yaml.safe_load(Path(__file__).with_name("clusters.yaml").read_text())
SLS = {
    path.relative_to(path.parents[1]).with_suffix("") for path in Path(__file__).parents[2].glob("kubernetes_controller/*.sls")
}
SLS = sorted(str(name).replace("/", ".").removesuffix(".init") for name in SLS)
ORCHESTRATIONS = (
    "deploy",
    "controllers",
    "pki",
    "renew",
    "defragment",
    "rotate_ca",
    "rotate_encryption",
    "rotate_issuer",
    "rotate_service_account",
)
ORCHESTRATE = [f"kubernetes_controller.orchestrate.{name}" for name in ORCHESTRATIONS]
CONFIGURED = [*(sls for sls in SLS if sls != "kubernetes_controller.worker"), *ORCHESTRATE]  # a worker has no configuration
NO_ANSWER = "Minion did not return. [No response]"
LIVE = {"serves": True, "providers": {"secrets": [["secretbox", "the-former-key"], ["identity", ""]]}}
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

    def made(
        layer=None,
        name="controller-1",
        pillar=None,
        serving=(),
        stale=(),
        silent=(),
        live=(),
        leads=(),
        runs=None,
        issuers=None,
        **kw,
    ):
        key = (name, *sorted(kw.items()))
        if key not in _kept:
            _kept[key] = new_minion(name=name, **kw)
        one = _kept[key]
        used.append(one)
        if pillar is None:
            pillar = {"kubernetes_controller": helpers.over(declared, layer or {})}
        one.reset(pillar)
        one.fake("master.pki.material.key_names", return_value={"the-former-key"})  # of LIVE
        addresses = pillar.get("kubernetes_controller", {}).get("controllers", {})
        facts = {"inet": [{"address": addresses.get(name, "10.9.9.9") or "10.9.9.9"}]}
        one.fake("network.interfaces", return_value={"lo": {"inet": [{"address": "127.0.0.1"}]}, "tap0": facts})
        one.fake("master.minions.behind", return_value=[])
        one.fake("system.pillar.present_pillar", return_value=dict(pillar))  # what a test adds later is passed by the command

        def holds(node):
            if node in silent or node in stale:
                return NO_ANSWER if node in silent else "'k8s_controller.holds' is not available."
            return {
                "errors": [],
                "runs": ["kube-apiserver", "etcd"] if node in serving else [],
                "live": {"kube-apiserver": runs or "1.37.2", "etcd": "3.7.3"} if node in (*serving, *live) else {},
                "data": True,
                "member": {"leads": node in leads, "full": False, "ended": False, "changes": []},
            }

        told = {
            "k8s_controller.holds": holds,
            "file.is_link": lambda node: NO_ANSWER if node in silent else node in live,
            "k8s_controller.trust": lambda node: {"accepts": {}, "signs": []},
            "k8s_controller.issuers": lambda node: issuers,
            "file.directory_exists": lambda node: True,
            "test.ping": lambda node: True,
            "k8s_encryption.live": lambda node: LIVE if node in serving else {"serves": False},
        }
        nodes = [node for node, address in addresses.items() if address]
        one.asked = one.fake("saltutil.cmd", lambda tgt, fun, **kw: {node: {"ret": told[fun](node)} for node in nodes})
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
    ids = [chunk["__id__"] for chunk in chunks if chunk["state"] == "k8s_component"]
    assert [state_id.removesuffix(" runs as declared") for state_id in ids] == CLUSTERS[cluster]["components"]
    assert chunks[-1]["state"] == "k8s_health"
    assert chunks[-1]["mended_before"] is True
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


def test_an_account_that_is_there_is_left_as_it_is_and_only_a_missing_one_is_made(rendering, testmode):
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


def test_no_state_has_a_condition_that_makes_salt_load_every_state_module(rendering):
    chunks, _ = rendering().low("kubernetes_controller")
    assert [chunk["__id__"] for chunk in chunks if {"unless", "onlyif", "creates"} & set(chunk)] == []


@pytest.mark.parametrize(
    ("cluster", "serving", "test"),
    [(name, serving, False) for name in CLUSTERS for serving in ((), ("controller-1",))]
    + [("external etcd", serving, True) for serving in ((), ("controller-1",))],
    ids=lambda word: "_".join(word.split()) if isinstance(word, str) else str(bool(word)),
)
def test_the_orchestration_renders_on_the_master(rendering, cluster, serving, test):
    one, declared = rendering(CLUSTERS[cluster]["pillar"], master=True, serving=serving, test=test), CLUSTERS[cluster]
    for sls in ORCHESTRATE:
        assert_well_formed(sls, one.render(sls)[1])
    text, high = one.render(ORCHESTRATE[0])
    assert ("The operator has a kubeconfig" in text) is (declared["pillar"].get("admin") != {"kubeconfig": ""})
    states = {
        state_id: arguments
        for state_id, body in high.items()
        for function, arguments in (body.items() if isinstance(body, dict) else ())
        if function in ("salt.state", "k8s_controllers.rolled")
    }
    flat = {state_id: {k: v for argument in arguments for k, v in argument.items()} for state_id, arguments in states.items()}
    flat = {
        state_id: {"tgt": [arguments["node"]], "expect_minions": True, **arguments} if "node" in arguments else arguments
        for state_id, arguments in flat.items()
    }
    assert {name for arguments in flat.values() for name in arguments["tgt"]} == set(nodes_of(declared))
    for state_id, arguments in flat.items():
        assert arguments["expect_minions"] is True, state_id
        assert "node" in arguments or arguments["test"] is test, f"{state_id} skips a minion that has test: True"
        assert "node" in arguments or type(arguments["queue"]) is int, f"{state_id} fails if Salt applies something else there"
        for name in [arguments["sls"]] if isinstance(arguments["sls"], str) else arguments["sls"]:
            assert name in SLS, f"{state_id}: there is no SLS {name}"
    rolled = [arguments["tgt"] for arguments in flat.values() if "kubernetes_controller.scheduler" in arguments["sls"]]
    ordered = sorted(nodes_of(declared), key=lambda node: node in serving)
    assert rolled == ([[node] for node in ordered] if serving else [])
    _, errors = one.low(ORCHESTRATE[0])
    assert errors == []


@pytest.mark.parametrize(
    ("serving", "test", "stale", "last"),
    [
        ((), False, (), "All controllers are set up at once, as nothing serves yet"),
        (("controller-1",), False, (), "Every component of every controller serves"),
        (("controller-1",), True, (), "Every component of every controller serves"),
        (("controller-1",), True, ("controller-2",), "The changes on the controllers are not known yet"),
    ],
    ids=["idle", "serving", "test run", "unsynced test run"],
)
@pytest.mark.parametrize("sls", ["deploy", "renew"])
def test_the_operators_kubeconfig_waits_for_the_end_of_the_rollout(rendering, serving, test, stale, last, sls):
    one = rendering(master=True, serving=serving, test=test, stale=stale)
    chunks, errors = one.low(f"kubernetes_controller.orchestrate.{sls}")
    assert errors == []
    (chunk,) = (chunk for chunk in chunks if chunk["state"] == "k8s_kubeconfig")
    required = {name for requisite in chunk["require"] for name in requisite.values()}
    assert required == {"kubernetes_controller.orchestrate.pki", last}
    assert last in [chunk["__id__"] for chunk in chunks]
    assert chunk["keep"] == "/srv/kubernetes_controller/pki"
    assert chunk["mended_before"] is True


def test_only_behind_steps_that_mend_does_a_test_run_not_know_whether_a_component_serves(rendering, rotation, declared):
    key = "kubernetes_controller_mended_before"
    chunks, _ = rendering(master=True, serving=NODES, test=True).low(ORCHESTRATE[0])
    (last,) = (chunk for chunk in chunks if chunk.get("sls") == "kubernetes_controller.health")
    assert last["pillar"][key] is True
    first = next(arguments for _, arguments in rotation(authority="etcd").values())
    assert key not in first.get("pillar", {})
    for pillar, mended in (({}, False), ({key: True}, True)):
        one = rendering(pillar={"kubernetes_controller": declared, **pillar})
        (chunk,), _ = one.low("kubernetes_controller.health")
        assert chunk["mended_before"] is mended


@pytest.mark.parametrize("sls", ORCHESTRATE)
def test_a_test_run_syncs_no_minion(rendering, sls):
    master = rendering(master=True, serving=NODES, test=True)
    master.fake("master.minions.behind", return_value=["controller-2"])
    master.render(sls)
    assert [call.args[1] for call in master.asked.call_args_list if "sync" in call.args[1]] == []


def test_a_node_that_does_not_answer_may_serve(rendering):
    for silent in ([], ["controller-2"], ["controller-1", "controller-2", "controller-3"]):
        text, _ = rendering(master=True, silent=silent).render(ORCHESTRATE[0])
        assert ("All controllers are set up at once" in text) is (not silent)
        assert ("passes preflight and rehearsal" in text) is bool(silent)


NODES = ("controller-1", "controller-2", "controller-3")


def order_of(one, phase):
    chunks, errors = one.low("kubernetes_controller.orchestrate.deploy")
    assert errors == []
    return [chunk["node"] for chunk in chunks if re.match(rf"{phase}\b.* of controller-", chunk["__id__"])]


def test_what_does_not_serve_is_repaired_first_and_the_leader_of_etcd_goes_last(rendering):
    one = rendering({"etcd": {"managed": True}}, master=True, serving=["controller-1", "controller-2"], leads=["controller-1"])
    assert order_of(one, "etcd") == ["controller-3", "controller-2", "controller-1"]
    assert order_of(one, "apiserver") == ["controller-3", "controller-1", "controller-2"]
    one = rendering({"etcd": {"managed": True}}, master=True, serving=NODES)
    assert order_of(one, "etcd") == order_of(one, "apiserver") == list(NODES)


@pytest.mark.parametrize(("runs", "first"), [("1.38.0", "controller_manager"), ("1.37.3", "apiserver"), ("1.36.3", "apiserver")])
def test_api_servers_go_first_but_last_on_the_way_back_over_a_minor_release(rendering, runs, first):
    chunks, errors = rendering(master=True, serving=NODES, runs=runs).low(ORCHESTRATE[0])
    assert errors == []
    names = [chunk["__id__"].split(", ")[0].split(" of ")[0] for chunk in chunks if " of controller-" in chunk["__id__"]]
    assert list(dict.fromkeys(names)) == ["etcd", *sorted(["apiserver", "controller_manager"], key=lambda name: name != first)]


def test_a_dead_api_server_goes_first_on_the_way_back_too(rendering):
    one = rendering(master=True, serving=NODES[1:], runs="1.38.0")
    ids = [chunk["__id__"] for chunk in one.low(ORCHESTRATE[0])[0] if " of controller-1" in chunk["__id__"]]
    assert [name.split(",")[0].split(" of ")[0] for name in ids] == ["etcd", "apiserver", "controller_manager"]


def test_where_the_cluster_is_down_all_rehearse_before_all_are_repaired_at_once(rendering):
    chunks, errors = rendering(master=True, live=["controller-2"]).low(ORCHESTRATE[0])
    assert errors == []
    ids = [chunk["__id__"] for chunk in chunks if chunk["state"] == "salt" and chunk["fun"] == "state"]
    assert ids == [
        "Every controller passes preflight and rehearsal",
        "All controllers are set up at once, as nothing serves yet",
    ]


@pytest.mark.parametrize("serving", [(), NODES], ids=["down", "serving"])
def test_a_test_run_makes_no_certificates_and_tells_the_nodes_what_the_master_would_make_first(rendering, serving):
    key = "kubernetes_controller_coming"
    for test in (False, True):
        chunks, errors = rendering(master=True, serving=serving, live=NODES, test=test).low(ORCHESTRATE[0])
        assert errors == []
        undone = [chunk["onfail"] for chunk in chunks if chunk["fun"] == "taken_back"]
        assert undone == ([] if test else [[{"salt": "Every controller passes preflight and rehearsal"}]])
        assert {key in chunk["pillar"] for chunk in chunks if "pillar" in chunk} == {test}


@pytest.fixture
def membership(rendering):
    """Return a function: the states of a rollout (those that are called with chunks) where so many serve and these change."""

    def made(serving, layer=None, test=False, unknown=(), **changed):
        etcd = {"managed": False, "servers": ["https://10.8.0.9:2379"]}
        one, plan = rendering({"etcd": etcd, **(layer or {})}, master=True, serving=serving, test=test), order.plan

        def planned(*arguments):
            found = plan(*arguments)
            return {**found, "unknown": [*unknown], "membership": {**found["membership"], **changed}}

        one.fake("master.order.plan", side_effect=planned)
        chunks, errors = one.low(ORCHESTRATE[0])
        assert errors == []
        return {chunk["__id__"]: chunk for chunk in chunks}

    return made


@pytest.mark.parametrize("serving", [(), NODES], ids=["all are new", "some stay"])
def test_who_leaves_is_cleaned_before_the_master_forgets_it(membership, serving):
    found = membership(serving, leaving=["former-1", "former-2"])
    cleaned = [f"former-{number} is no longer a controller and is cleaned" for number in (1, 2)]
    assert [found[one]["tgt"] for one in cleaned] == [["former-1"], ["former-2"]]
    assert all(found[one]["require"] for one in cleaned)
    assert {"salt": cleaned[0]} in found["The master knows that the cluster exists"]["require"]
    assert [*found].index(cleaned[1]) < [*found].index("The master knows that the cluster exists")


def test_who_leaves_gives_the_shared_address_up_before_the_others_forget_it_and_who_is_new_gets_it_at_the_end(membership):
    found = membership(NODES, {"endpoint": {"managed": True, "address": "10.8.0.100"}}, unknown=["new"], leaving=["former"])
    steps = [*found]
    first, last = "former leaves the address of the cluster to the others", "New controllers share the address of the cluster"
    changes = [steps.index(one) for one in steps if " of controller-" in one]
    assert steps.index("Every controller passes preflight and rehearsal") < steps.index(first) < min(changes)
    assert max(changes) < steps.index(last) < steps.index("former is no longer a controller and is cleaned")
    assert (found[last]["tgt"], found[last]["pillar"]["kubernetes_controller_known"]) == (["new"], True)


@pytest.mark.parametrize("test", [False, True])
def test_a_rollout_that_would_cut_workers_off_ends_before_its_first_step(membership, test):
    found = membership(NODES, test=test, fault="controller-1 is needed.")
    first = found["Nobody relies on a controller or member that leaves"]
    assert (first["result"], first["comment"], first["allow_test_mode_failure"]) == (False, "controller-1 is needed.", True)
    assert {"test": first["__id__"]} in found["Every controller answers and has a valid pillar"]["require"]


@pytest.mark.parametrize("test", [False, True])
def test_a_rollout_that_leads_the_operator_nowhere_ends_before_its_first_step(rendering, test):
    one = rendering(master=True, serving=NODES, test=test)
    one.fake("system.pki.kubeconfig.estranged", return_value="k8s.example.com has no address.")
    chunks, errors = one.low(ORCHESTRATE[0])
    assert errors == []
    found = {chunk["__id__"]: chunk for chunk in chunks}
    first = found["The operator finds the API servers"]
    assert (first["result"], first["comment"]) == (False, "k8s.example.com has no address.")
    assert {"test": first["__id__"]} in found["Every controller answers and has a valid pillar"]["require"]


def test_a_scheduled_renewal_leaves_all_but_renewals_to_the_operator_if_the_mode_is_manual(rendering, declared, helpers):
    manual = helpers.over(declared, {"rollout": {"mode": "manual"}})
    for scheduled, expected in ((True, "renewals"), (False, "automatic")):
        one = rendering(pillar={"kubernetes_controller": manual}, master=True, serving=NODES)
        one.opts["pillar"]["scheduled"] = scheduled
        chunks, errors = one.low("kubernetes_controller.orchestrate.renew")
        assert errors == []
        modes = {chunk["pillar"]["kubernetes_controller"]["rollout"]["mode"] for chunk in chunks if "pillar" in chunk}
        assert modes == {expected}


def told_to_exist(one, sls):
    """Return what each state of an orchestration is told of a cluster that is there already."""
    chunks, errors = one.low(f"kubernetes_controller.orchestrate.{sls}")
    assert errors == []
    return {chunk["exists"] for chunk in chunks if (chunk["state"], chunk["fun"]) == ("k8s_pki", "managed")}


@pytest.mark.parametrize("sls", ["pki", "renew", "deploy"])
@pytest.mark.parametrize(
    ("live", "silent", "says"),
    [
        ([], [], ""),
        (
            [],
            ["controller-2"],
            "controller-2 did not answer whether kube-apiserver is live there (a new cluster needs all minions)",
        ),
        (
            ["controller-1", "controller-3"],
            [],
            "kube-apiserver of this formula is live on controller-1, controller-3 (/var/lib/kubernetes/live)",
        ),
        (
            ["controller-1"],
            ["controller-2"],
            "kube-apiserver of this formula is live on controller-1 (/var/lib/kubernetes/live), and controller-2 did not answer",
        ),
        (
            [],
            ["controller-1", "controller-2", "controller-3"],
            "controller-1, controller-2, controller-3 did not answer whether kube-apiserver is live there "
            "(a new cluster needs all minions)",
        ),
    ],
)
def test_a_master_without_a_directory_asks_whether_the_cluster_is_there(rendering, tmp_path, sls, live, silent, says):
    layer = {"pki": {"directory": str(tmp_path / "pki")}}
    assert told_to_exist(rendering(layer, master=True, live=live, silent=silent), sls) == {says}


def test_what_somebody_else_installed_can_be_adopted_with_new_or_brought_cas(rendering, tmp_path):
    """Its API server serves, but nothing of the formula is live."""
    layer = {"pki": {"directory": str(tmp_path / "pki")}}
    nodes = ["controller-1", "controller-2", "controller-3"]
    assert told_to_exist(rendering(layer, master=True, serving=nodes), "deploy") == {""}


@pytest.mark.parametrize("there", ["authorities/kubernetes-ca.crt", "hosts/controller-1/kubernetes_controller_pki/ca.crt"])
def test_a_master_that_has_a_directory_goes_by_it(rendering, tmp_path, there):
    (tmp_path / there).parent.mkdir(parents=True)
    (tmp_path / there).touch()
    one = rendering({"pki": {"directory": str(tmp_path)}}, master=True, live=["controller-1"])
    assert told_to_exist(one, "renew") == {""}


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
    one.fake("system.synced.is_stale", return_value=True)
    assert next(iter(next(iter(one.render(sls)[1].values())))) == "saltutil.sync_utils"
    one = rendering(master=master, pillar={"kubernetes_controller": declared, "kubernetes_controller_synced": True})
    one.fake("system.synced.is_stale", return_value=True)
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
@pytest.mark.parametrize(("sls", "test"), [*((sls, False) for sls in CONFIGURED), (SLS[0], True)])
def test_a_broken_pillar_is_one_failing_state_that_says_why(rendering, sls, layer, says, test):
    pillar = {"other": "key"} if layer is None else None
    _, high = rendering(layer, pillar=pillar, test=test, master="orchestrate" in sls).render(sls)
    ((state_id, body),) = high.items()
    assert_well_formed(sls, high)
    ((function, arguments),) = body.items()
    assert function == "test.configurable_test_state"
    assert says in next(argument["comment"] for argument in arguments if "comment" in argument)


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
    one = rendering(pillar=pillar, master=True, serving=("controller-1",))
    said += "".join(one.render(sls)[0] for sls in ORCHESTRATE)
    assert "kubernetes_controller_pki" in said
    for name, text in material.items():
        assert not [line for line in text.splitlines() if "-----" not in line and line in said], name


@pytest.fixture
def rotation(rendering, tmp_path):
    """Return a function: {ID: (function, arguments)} of the rotation of a CA, on a master whose files are below tmp_path."""

    def rendered(*, test=False, **pillar):
        one = rendering({"pki": {"directory": str(tmp_path)}}, master=True, test=test)
        one.opts["pillar"].update(pillar)
        _, high = one.render("kubernetes_controller.orchestrate.rotate_ca")
        assert_well_formed("kubernetes_controller.orchestrate.rotate_ca", high)
        found = {}
        for state_id, body in high.items():
            if state_id in RESERVED:
                assert body == [f"kubernetes_controller.orchestrate.{'controllers' if pillar.get('overlap', True) else 'pki'}"]
                continue
            ((function, arguments),) = body.items()
            found[state_id] = function, {k: v for argument in arguments for k, v in argument.items()}
        return found

    return rendered


def test_a_rotation_is_three_changes_of_files_each_before_its_rollout(rotation):
    found = list(rotation(authority=["kubernetes", "etcd"]).values())
    assert [function for function, _ in found] == [
        "salt.state", *["k8s_pki.rotated", "k8s_sls.applied"] * 2, "k8s_rotation.pods_followed",
        "k8s_pki.rotated", "k8s_sls.applied", "k8s_pki.rotated",
    ]  # fmt: skip
    assert [arguments["step"] for function, arguments in found if "step" in arguments] == ["trust", "sign", "drop", "end"]
    assert {tuple(arguments["authorities"]) for _, arguments in found if "step" in arguments} == {("kubernetes", "etcd")}
    assert all(arguments.get("require") for _, arguments in found)
    assert found[0][1]["sls"] == "kubernetes_controller.health"


def join(directory, worker):
    share = directory / f"hosts/{worker}/kubernetes_worker"
    share.mkdir(parents=True)
    (share / "kubelet.crt").touch()


def test_a_rotation_waits_once_for_workers_that_are_no_minions(rotation, tmp_path, monkeypatch):
    monkeypatch.setattr("k8s_core.master.minions._keys", lambda: {"minions": ["controller-1", "worker-1"]})
    join(tmp_path, "worker-1")
    join(tmp_path, "worker-2")
    mark = tmp_path / "authorities/signer-ca.rotation"
    mark.parent.mkdir()

    def taken(**pillar):
        return [arguments.get("workers", arguments.get("step")) for _, arguments in rotation(**pillar).values()]

    assert taken(authority="etcd")[-1] == "end"
    assert taken(authority="signer")[-3:] == ["sign", None, ["worker-2"]]
    mark.write_text("{step: sign}")  # cut off: nobody was told
    assert taken(authority="signer") == taken(authority="signer", until="sign") == ["sign", None, ["worker-2"]]
    rotating = {"directory": str(tmp_path)}
    rotation_of_core.wait(rotating, ["signer", "etcd"])
    assert taken(authority="signer")[-1] == "end"
    assert taken(authority=["signer", "kubernetes"], ignore_pods=True)[-1] == ["worker-2"]
    mark.write_text("{step: drop}")
    assert taken(authority="signer")[-1] == "end"


def test_workers_that_are_minions_are_updated_before_the_former_ca_is_dropped(rotation, tmp_path, monkeypatch):
    monkeypatch.setattr("k8s_core.master.minions._keys", lambda: {"minions": ["controller-1", "worker-1"]})
    join(tmp_path, "worker-1")
    found = list(rotation(authority="signer").items())
    ((place, (state_id, update)),) = [
        (i, one) for i, one in enumerate(found) if one[1][1].get("sls") == "kubernetes_controller.worker"
    ]
    assert (update[0], update[1]["tgt"], update[1]["expect_minions"]) == ("salt.state", ["worker-1"], True)
    assert update[1]["require"] == [{"k8s_sls": found[place - 1][0]}]
    assert found[place + 1][1][1]["step"] == "drop"
    assert found[place + 1][1][1]["require"] == [{"salt": state_id}]
    assert "kubernetes_controller.worker" not in [arguments.get("sls") for _, arguments in rotation(authority="etcd").values()]
    without_overlap = list(rotation(authority="signer", overlap=False, confirm=True).values())
    assert without_overlap[-1] == ("salt.state", {**update[1], "require": [{"k8s_pki": "The keys are exchanged everywhere"}]})


def test_a_rotation_stops_where_it_is_told_to_and_goes_on_where_it_stands(rotation, tmp_path):
    assert [a["step"] for _, a in rotation(authority="etcd", until="trust").values() if "step" in a] == ["trust"]
    (tmp_path / "authorities").mkdir()
    (tmp_path / "authorities/etcd-ca.rotation").write_text("{step: sign, since: now, begun: then}")
    found = rotation(authority="etcd")
    assert [a["step"] for _, a in found.values() if "step" in a] == ["sign", "drop", "end"]
    assert "salt.state" not in [function for function, _ in found.values()]  # what does not serve, its rollout repairs
    ((_, (function, arguments)),) = rotation(authority="etcd", until="trust").items()
    assert (function, arguments["name"][:32]) == ("test.succeed_without_changes", "etcd CA: step 2 of 3, sign: the ")


def test_without_overlap_all_controllers_stop_before_any_starts_with_the_new_keys(rotation):
    found = rotation(authority="all", overlap=False, confirm=True)
    assert [(function, arguments.get("sls", "")) for function, arguments in found.values()] == [
        ("k8s_pki.exchanged", ""),
        ("salt.state", "kubernetes_controller.rehearsal"),
        ("salt.state", "kubernetes_controller.switch"),
        ("salt.function", ""),
        ("salt.state", "kubernetes_controller"),
        ("k8s_sls.applied", ""),
        ("k8s_pki.rotated", ""),
    ]
    assert all(arguments["require"] for _, arguments in found.values())


def test_what_a_thief_had_signed_is_exchanged_by_one_command(rotation):
    """As docs/ca-rotation.md has it: a CA and the service-account key, together."""
    found = list(rotation(authority=["signer", "service-account"], overlap=False, confirm=True).values())
    assert found[0][0] == "k8s_pki.exchanged"
    assert found[0][1]["authorities"] == ["signer", "service-account"]


@pytest.mark.parametrize("more", [{}, {"confirm": True, "test": True}], ids=["unconfirmed", "testmode"])
def test_without_overlap_nothing_happens_before_it_is_confirmed(rotation, more):
    ((_, (function, arguments)),) = rotation(authority=["signer"], overlap=False, **more).items()
    assert (function, arguments["result"]) == ("test.configurable_test_state", False)
    assert (
        "each kubelet has to join again\nNothing was changed. To do it, run this again with confirm=True." in arguments["comment"]
    )


def test_keys_are_not_exchanged_together_with_a_change_of_controllers(rotation, tmp_path):
    nodes = {"controller-1": "10.8.0.101", "controller-2": "10.8.0.102"}
    (tmp_path / "cluster.json").write_text(json.dumps({"state": "founded", "nodes": nodes}))
    ((_, (_, arguments)),) = rotation(authority="all", overlap=False, confirm=True).items()
    assert arguments["comment"].startswith("kubernetes_controller:controllers is not as in the last rollout (controller-3).")


@pytest.mark.parametrize("confirm", [False, True])
def test_who_took_over_a_machine_is_put_out_in_one_order_once_that_is_confirmed(rendering, tmp_path, declared, confirm):
    nodes = [node for node in declared["controllers"] if node != "controller-2"]
    one = rendering({"controllers": {"controller-2": None}, "pki": {"directory": str(tmp_path)}}, master=True, serving=nodes)
    one.opts["pillar"].update(evict="controller-2", confirm=confirm)
    one.fake("master.eviction.had", return_value=(True, []))
    (tmp_path / "cluster.json").write_text(json.dumps({"state": "founded", "nodes": declared["controllers"]}))
    _, high = one.render("kubernetes_controller.orchestrate.evict")
    assert_well_formed("kubernetes_controller.orchestrate.evict", high)
    functions = [next(iter(body)) for state_id, body in high.items() if state_id not in RESERVED]
    assert functions == (
        ["k8s_controllers.rejected", "k8s_pki.withdrawn", "salt.state", "k8s_sls.applied"]
        if confirm
        else ["test.configurable_test_state"]
    )


def test_a_worker_that_is_evicted_is_not_brought_the_new_certificates(rendering, tmp_path, declared, monkeypatch):
    monkeypatch.setattr("k8s_core.master.minions._keys", lambda: {"minions": ["worker-1", "worker-2"]})
    monkeypatch.setattr("k8s_core.master.eviction.had", lambda pki, minion: (True, ["kubernetes", "signer"]))
    for worker in ("worker-1", "worker-2", "worker-3"):
        join(tmp_path, worker)
    one = rendering({"pki": {"directory": str(tmp_path)}}, master=True, serving=list(declared["controllers"]))
    one.opts["pillar"].update(evict="worker-1", confirm=True)
    _, high = one.render("kubernetes_controller.orchestrate.evict")
    assert_well_formed("kubernetes_controller.orchestrate.evict", high)
    (arguments,) = (body["salt.state"] for state_id, body in high.items() if state_id.startswith("Workers that are minions"))
    assert {"tgt": ["worker-2"]} in arguments
    assert {"workers": ["worker-3"]} in high["Workers that are no minions need their new files"]["k8s_pki.cut_off"]
    one.opts["pillar"][runs.RUN] = {"evict": "worker-1"}
    assert "workers that are no minions of this master: worker-3." in one.render("kubernetes_controller.orchestrate.evict")[0]


def test_an_exchange_counts_the_holders_last(rendering, tmp_path, declared, monkeypatch):
    monkeypatch.setattr("k8s_core.master.minions._keys", lambda: {"minions": ["worker-1", "worker-2"]})
    monkeypatch.setattr("k8s_core.master.eviction.had", lambda pki, minion: (True, ["kubernetes", "signer"]))
    for worker in ("worker-1", "worker-2"):
        join(tmp_path, worker)
    layer = {"pki": {"directory": str(tmp_path)}, "endpoint": {"managed": True, "address": "10.8.0.100"}}
    master = rendering(layer, master=True, serving=list(declared["controllers"]))
    master.opts["pillar"].update(evict="worker-1", confirm=True)
    _, high = master.render("kubernetes_controller.orchestrate.evict")
    assert_well_formed("kubernetes_controller.orchestrate.evict", high)
    assert {"ignore": ["holders"]} in high["A complete rollout follows"]["k8s_sls.applied"]
    last_step = list(high.values())[-1]["salt.state"]
    assert {"sls": "kubernetes_controller.health"} in last_step
    assert "holders" not in str(last_step)


@pytest.mark.parametrize("test", [False, True])
def test_only_an_orchestration_that_starts_them_again_stops_components(rendering, rotation, declared, test):
    said = next(a["pillar"] for _, a in rotation(authority="all", overlap=False, confirm=True).values() if "switch" in str(a))
    for pillar, state in ((said, "k8s_component"), ({}, "test")):
        one = rendering(pillar={"kubernetes_controller_together": False, **pillar, "kubernetes_controller": declared}, test=test)
        chunks, errors = one.low("kubernetes_controller.switch")
        assert errors == []
        assert {chunk["state"] for chunk in chunks} == {state}
    assert chunks[0]["result"] is False


def test_a_test_run_of_a_rotation_rolls_nothing_out(rotation):
    found = rotation(authority="all", test=True, ignore_pods=True)
    assert [function for function, _ in found.values()] == ["salt.state", *["k8s_pki.rotated"] * 3]


@pytest.mark.parametrize("authority", ["kubernetes", "service-account"])
def test_the_former_key_is_dropped_only_after_pods_have_followed(rotation, authority):
    states = rotation(authority=authority)
    ((check, arguments),) = [(name, arguments) for name, (function, arguments) in states.items() if "pods" in function]
    assert arguments["pause"] is True
    assert states["drop, the files on the master"][1]["require"] == [{"k8s_rotation": check}]
    assert rotation(authority=authority, until="sign")[check][1]["pause"] is False
    assert check not in rotation(authority=authority, ignore_pods=True)
    assert check not in rotation(authority="front-proxy")


@pytest.mark.parametrize("authority", [None, "nonsense", ["etcd", "nonsense"]])
def test_what_cannot_be_rotated_is_one_failing_state(rotation, authority):
    ((_, (function, arguments)),) = rotation(authority=authority).items()
    assert function == "test.configurable_test_state"
    assert "Valid names: kubernetes, signer, etcd, front-proxy, service-account; " in arguments["comment"]


@pytest.mark.parametrize("test", [False, True], ids=["real", "testmode"])
def test_keys_that_cannot_be_exchanged_are_one_failing_state(rendering, declared, test):
    entry = {"resources": ["*."], "providers": [{"secretbox": {"keys": ["another-key"]}}, {"identity": {}}]}
    one = rendering({"encryption": [entry]}, master=True, serving=list(declared["controllers"]), test=test)
    ((state_id, body),) = one.render("kubernetes_controller.orchestrate.rotate_encryption")[1].items()
    ((function, arguments),) = body.items()
    assert function == "test.configurable_test_state"
    said = {name: value for argument in arguments for name, value in argument.items()}
    assert (said["result"], said["allow_test_mode_failure"]) == (False, True)
    assert said["comment"].startswith("kubernetes_controller:encryption: the keys of *., secrets would change, and *. is live ")


def test_while_a_controller_does_not_serve_nothing_is_touched_not_even_the_masters_files(rendering, declared):
    one = rendering(master=True, serving=list(declared["controllers"])[1:])
    high = one.render("kubernetes_controller.orchestrate.rotate_encryption")[1]
    assert list(high) == ["Every controller serves before keys are exchanged"]


def test_a_former_key_that_is_used_again_is_a_warning_of_the_rotation(rendering, declared):
    one = rendering(master=True, serving=list(declared["controllers"]))
    one.fake("master.pki.shared.former", return_value=["key1 is a former key"])
    high = one.render("kubernetes_controller.orchestrate.rotate_encryption")[1]
    assert {"warnings": ["key1 is a former key"]} in high["A former key is used again"]["test.configurable_test_state"]


def test_keys_are_exchanged_in_steps_each_after_the_one_before(rendering, declared):
    one = rendering(master=True, serving=list(declared["controllers"]))
    high = one.render("kubernetes_controller.orchestrate.rotate_encryption")[1]
    assert high.pop("include") == ["kubernetes_controller.orchestrate.pki"]
    assert [state_id.partition(",")[0] for state_id in high if "rehearsal" in state_id or "rewrite" in state_id] == [
        "add", "promote", "rewrite", "drop",
    ]  # fmt: skip
    (arguments,) = (
        body["k8s_pki.managed"] for state_id, body in high.items() if state_id.startswith("The former keys are no longer")
    )
    flat = {name: value for argument in arguments for name, value in argument.items()}
    assert flat["dropped"] is True
    assert flat["require"][1] == {"salt": "drop, the API server of controller-3"}


@pytest.mark.parametrize("test", [False, True], ids=["real", "testmode"])
def test_a_new_issuer_is_accepted_everywhere_before_it_signs(rendering, declared, test):
    former, new = "https://kubernetes.default.svc.cluster.local", "https://kubernetes.default.svc.{domain}"
    layer = {"cluster": {"domain": "example.org"}, "apiserver": {"settings": {"service-account-issuer": [new, former]}}}
    sls, nodes = "kubernetes_controller.orchestrate.rotate_issuer", list(declared["controllers"])
    one = rendering(layer, master=True, serving=nodes, issuers=[former], test=test)
    high = one.render(sls)[1]
    assert_well_formed(sls, high)
    assert high.pop("include") == ["kubernetes_controller.orchestrate.pki"]
    assert list(high) == [
        "trust, every controller passed its rehearsal", *[f"trust, the API server of {node}" for node in nodes],
        "sign, rolled out to every controller",
    ]  # fmt: skip
    *trust, sign = ({k: v for argument in next(iter(body.values())) for k, v in argument.items()} for body in high.values())
    lists = [one["pillar"]["kubernetes_controller"]["apiserver"]["settings"] for one in trust]
    assert lists == [{"service-account-issuer": [former, new]}] * 4
    assert sign["require"] == [{"salt": "trust, the API server of controller-3"}]
    assert list(high["sign, rolled out to every controller"]) == ["test.show_notification" if test else "k8s_sls.applied"]
    assert one.low(sls)[1] == []

    one = rendering(layer, master=True, serving=nodes, issuers=[former, "https://kubernetes.default.svc.example.org"], test=test)
    assert list(one.render(sls)[1]) == ["include", "sign, rolled out to every controller"], "a run that was cut off goes on"


ENDED = {
    "No backup is taken on schedule": ["kubernetes-backup.timer"],
    "No address of the cluster is on this node": ["kubernetes-keepalived.service", "kubernetes-haproxy.service"],
}


@pytest.mark.parametrize(
    ("sls", "ended"), [("backups", [*ENDED][:1]), ("endpoint", [*ENDED][1:]), ("handover", [*ENDED][1:]), ("clean", [*ENDED])]
)
def test_what_is_not_declared_any_more_ends_and_a_node_that_may_not_be_cleaned_keeps_it(rendering, sls, ended):
    one = rendering({"rollout": {"ignore": ["declared"]}})
    one.fake("file.file_exists", return_value=True)
    high = one.render(f"kubernetes_controller.{sls}")[1]
    for state_id in ended:
        (arguments,) = high[state_id].values()
        said = {name: value for argument in arguments for name, value in argument.items()}
        assert (said["names"], said["enable"]) == (ENDED[state_id], False)
        assert said.get("require") == ([{"k8s_binary": "No release is left on this node"}] if sls == "clean" else None)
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
    assert ("The address of the cluster waits for a rollout" in high) is (mode != "automatic")


@pytest.mark.parametrize("known", [False, True])
def test_a_new_controller_shares_the_address_when_the_others_know_it(rendering, declared, helpers, known):
    pillar = helpers.over(declared, {"endpoint": {"managed": True, "address": "10.8.0.100"}})
    mark = {"state": "founded", "nodes": {"controller-2": "10.8.0.102"}}
    told = {"kubernetes_controller": pillar, "kubernetes_controller_known": known}
    one = rendering(pillar=told)
    one.fake("system.pki.founding.mark", return_value=mark)
    high = one.render("kubernetes_controller.endpoint")[1]
    assert ("HAProxy and keepalived run as declared" in high) is known
    assert ("The address of the cluster waits until the other controllers know this one" in high) is not known


def test_packages_for_the_shared_address_are_there_before_anything_is_touched(rendering):
    one = rendering({"endpoint": {"managed": True, "address": "10.8.0.100"}})
    one.fake("cmd.which", return_value=None)
    installed = [chunk["name"] for chunk in one.low("kubernetes_controller.rehearsal")[0] if chunk["state"] == "pkg"]
    assert installed == ["haproxy", "keepalived"]


def test_without_a_master_the_certificates_are_made_once_and_never_for_a_cluster_that_lost_them(rendering, tmp_path, monkeypatch):
    def apply():
        chunks, errors = one.low("kubernetes_controller.certificates")
        assert errors == []
        rest = [{key: value for key, value in chunk.items() if not key.startswith("__")} for chunk in chunks]
        return [one.state(f"{chunk.pop('state')}.{chunk.pop('fun')}", chunk.pop("name"), **chunk) for chunk in rest]

    directory, conf_dir = tmp_path / "pki", tmp_path / "conf"
    one = rendering({"pki": {"directory": str(directory)}, "conf_dir": str(conf_dir)})
    assert [(ret.result, bool(ret.changes)) for ret in apply()] == [(True, True)] * 2
    assert (directory / "hosts/controller-1/kubernetes_controller_pki/apiserver.key").exists()
    assert (directory / "admin/kubeconfig").exists()
    assert [(ret.result, ret.changes) for ret in apply()] == [(True, {})] * 2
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
