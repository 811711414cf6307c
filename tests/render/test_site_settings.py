"""A site's settings of Salt do not change what the SLS compile to, or the SLS name them."""

import contextlib

import pytest

from k8s_core.machine.rollout import balancer
from k8s_core.model.config import salt_settings
from k8s_core.model.runs.request import RUNNER_ONLY, Workflow
from tests.support import ROOT

FORMULA = ROOT / "kubernetes_controller"
EVERYTHING = {
    "endpoint": {"managed": True, "address": "10.8.0.100"},
    "backups": {
        "schedule": "hourly",
        "recipients": ["age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"],
        "destination": "offsite:backups",
        "remotes": {"offsite": {"type": "local"}},
    },
}
WORKER = {"bootstrap.kubeconfig": "a", "client-ca.crt": "b", "kubelet.service": "c"}
SETTINGS = {
    "trim_blocks": {"jinja_sls_env": {"trim_blocks": True}},
    "lstrip_blocks": {"jinja_sls_env": {"lstrip_blocks": True}},
    "old names": {"jinja_trim_blocks": True, "jinja_lstrip_blocks": True, "jinja_env": {}, "jinja_sls_env": {}},
    "line breaks": {"jinja_sls_env": {"newline_sequence": "\r\n", "keep_trailing_newline": True, "autoescape": True}},
    "jinja_env": {"jinja_env": {"trim_blocks": True, "variable_start_string": "<<"}},
    "renderer": {"renderer": "jinja|json", "allow_undefined": True, "use_yamlloader_old": True},
} | {
    f"prefixes {statement} {comment}": {"jinja_sls_env": {"line_statement_prefix": statement, "line_comment_prefix": comment}}
    for statement, comment in zip(
        *(salt_settings.SAFE_PREFIXES[f"line_{kind}_prefix"] for kind in ("statement", "comment")), strict=True
    )
}


@contextlib.contextmanager
def configured(minion, settings):
    """Give settings to the compiler and to each loader, which has a copy of the options."""
    compiler = minion.compiler
    loaders = (compiler.rend._dict, compiler.states, minion.modules, minion.modules.pack["__salt__"])
    copies = {id(opts): opts for opts in (minion.highstate.opts, minion.opts, *(loader.opts for loader in loaders))}.values()
    before = [(opts, {key: opts.get(key) for key in settings}) for opts in copies]
    for opts in copies:
        opts.update(settings)
    try:
        yield minion
    finally:
        for opts, values in before:
            opts.update(values)


@pytest.fixture(scope="module")
def machines(new_minion):
    return {"synced": new_minion(), "bare": new_minion(synced=False)}


@pytest.fixture
def controller(machines, declared, helpers):
    def with_pillar(layer=None, **pillar):
        minion = machines["synced"]
        minion.reset({"kubernetes_controller": helpers.over(declared, layer or {}), **pillar})
        minion.fake("network.interfaces", return_value={"tap0": {"inet": [{"address": "10.8.0.101"}]}})
        minion.fake("cmd.which", return_value=None)
        return minion

    return with_pillar


def compiled(minion, sls):
    minion.highstate.iorder = 10000
    chunks, errors = minion.low(f"kubernetes_controller.{sls}".removesuffix(".init"))
    assert errors == []
    return chunks


@pytest.fixture
def compile_all(controller, machines):
    """Return a function that compiles every SLS, with pillars that reach most of their branches."""
    apart = ("certificates", "clean", "defragment", "encryption", "handover", "members", "revert", "switch", "worker")

    def compile_(settings):
        states = {}
        pillar = {"kubernetes_controller_together": True, "kubernetes_controller_known": True, "kubernetes_worker": WORKER}
        with configured(controller({**EVERYTHING, "rollout": {"ignore": ["declared"]}}, **pillar), settings) as minion:
            minion.fake("file.file_exists", lambda path: path.startswith("/etc/systemd/"))
            minion.fake("k8s_adoption.stages", return_value={"etcd": "adopted"})
            states |= {sls: compiled(minion, sls) for sls in ("init", *apart)}
        with configured(controller(), settings) as minion:
            minion.fake("file.file_exists", lambda path: path.startswith("/etc/systemd/"))
            states |= {f"plain {sls}": compiled(minion, sls) for sls in ("backups", "endpoint", "switch", "worker")}
        with configured(controller(kubernetes_worker={"node.json": '{"socket": "", "ipv6": true}'}), settings) as minion:
            states |= {f"declared {sls}": compiled(minion, sls) for sls in ("runtime", "worker")}
        with configured(controller({"release": "none"}), settings) as minion:
            states["invalid"] = compiled(minion, "init")
        with configured(machines["bare"], settings) as minion:
            states["bare"] = compiled(minion, "init")
        return states

    return compile_


@pytest.fixture(scope="module")
def baseline():
    return {}


@pytest.mark.parametrize("name", SETTINGS)
def test_same_states(compile_all, baseline, name):
    if not baseline:
        baseline.update(compile_all({}))
    assert salt_settings.errors(SETTINGS[name], is_master=True) == []
    assert compile_all(SETTINGS[name]) == baseline


@pytest.fixture(scope="module")
def master(new_minion):
    return new_minion(master=True)


@pytest.mark.parametrize("name", ["defaults", *SETTINGS])
def test_each_orchestration_is_one_state(master, declared, name):
    master.reset({"kubernetes_controller": declared})
    with configured(master, SETTINGS.get(name, {})):
        states = {path.stem: compiled(master, f"orchestrate.{path.stem}") for path in FORMULA.glob("orchestrate/*")}
    calls = {sls: [(chunk["state"], chunk["fun"], chunk.get("workflow")) for chunk in chunks] for sls, chunks in states.items()}
    names = [workflow.value for workflow in Workflow if workflow not in RUNNER_ONLY]
    assert calls == {name: [("k8s_workflow", "run", name)] for name in names}


def test_every_sls_and_state_module_is_covered(compile_all):
    states = compile_all({})
    chunks = [chunk for chunks in states.values() for chunk in chunks]
    assert {chunk["__sls__"].partition(".")[2] or "init" for chunk in chunks} == {path.stem for path in FORMULA.glob("*.sls")}
    masterless, of_workers = {"k8s_pki", "k8s_kubeconfig"}, {"cmd", "sysctl"}
    of_workers |= {"k8s_cni"}
    assert {chunk["state"] for chunk in chunks} - masterless - of_workers == {*salt_settings.SALT_STATES, *salt_settings.STATES}
    used = {key for chunk in chunks for key in chunk if key.startswith(("require", "watch", "on", "prereq", "listen"))}
    assert used - {"onfail"} == set(salt_settings.REQUISITES)  # without onfail, the renewal finds nothing left to do


@pytest.mark.parametrize("layer", [{}, EVERYTHING], ids=["plain", "everything"])
def test_order_without_state_auto_order(controller, layer):
    with configured(controller(layer), {"state_auto_order": False}) as minion:
        minion.fake("file.file_exists", return_value=True)
        chunks = compiled(minion, "init")
    ids = [chunk["__id__"] for chunk in chunks]
    apiserver, health = ids.index("kube-apiserver runs as declared"), ids.index("Every component of this controller serves")
    assert ids.index("etcd accepts writes") < apiserver
    for sls, end in (("backups", len(ids)), ("endpoint", health)):
        positions = [index for index, chunk in enumerate(chunks) if chunk["__sls__"].endswith(sls)]
        assert apiserver < min(positions) and max(positions) < end


def test_switch_order_without_state_auto_order(controller):
    with configured(controller(kubernetes_controller_together=True), {"state_auto_order": False}) as minion:
        names = [chunk["name"] for chunk in compiled(minion, "switch")]
    assert names == ["kube-scheduler", "kube-controller-manager", "kube-apiserver", "etcd"]


@pytest.mark.parametrize("failhard", [False, True])
def test_failhard_leaves_no_restart_behind(controller, failhard):
    with configured(controller(), {"failhard": failhard}) as minion:
        assert any(chunk.get("parallel") for chunk in compiled(minion, "init")) is not failhard


@pytest.mark.parametrize(
    ("sls", "setting", "value"),
    [
        ("init", "disabled_requisites", ["require"]),
        ("clean", "disabled_requisites", ["require"]),
        ("worker", "disabled_requisites", ["onchanges"]),
        ("init", "global_state_conditions", {"k8s_rehearsal": ["G@os:Other"]}),
    ],
)
def test_unsafe_setting_is_refused(controller, sls, setting, value):
    with configured(controller(kubernetes_worker=WORKER), {setting: value}) as minion:
        (chunk,) = compiled(minion, sls)
    assert chunk["result"] is False and setting in chunk["comment"]


def test_met_condition_is_accepted(controller):
    with configured(controller(), {"global_state_conditions": {"*": ["G@os:Debian"]}}) as minion:
        assert [chunk["state"] for chunk in compiled(minion, "health")] == ["k8s_health"]


@pytest.mark.parametrize(
    ("setting", "value"),
    [
        ("extmod_whitelist", {"states": []}),
        ("extmod_blacklist", {"utils": ["k8s_core.errors"]}),
        ("disable_states", ["k8s_sls"]),
        ("whitelist_state_modules", ["test", "file"]),
    ],
)
def test_bare_machine_names_what_keeps_modules_out(machines, setting, value):
    with configured(machines["bare"], {setting: value}) as minion:
        (chunk,) = compiled(minion, "init")
    assert chunk["result"] is False and setting in chunk["comment"]


def test_endpoint_files_ignore_jinja_env(controller):
    minion = controller(EVERYTHING, kubernetes_controller_known=True)
    (state,) = [chunk for chunk in compiled(minion, "endpoint") if chunk["state"] == "k8s_endpoint"]
    expected = minion.run(balancer.contents, state["api"], state["words"])
    with configured(minion, {"jinja_env": {"trim_blocks": True, "line_comment_prefix": "#"}}):
        assert minion.run(balancer.contents, state["api"], state["words"]) == expected


def test_endpoint_files_ignore_the_order_of_the_controllers(controller):
    """The SLS passes them sorted, and the survey as the pillar has them."""
    minion = controller(EVERYTHING, kubernetes_controller_known=True)
    (state,) = [chunk for chunk in compiled(minion, "endpoint") if chunk["state"] == "k8s_endpoint"]
    controllers = dict(reversed(state["words"]["controllers"].items()))
    assert minion.run(balancer.contents, state["api"], {**state["words"], "controllers": controllers}) == minion.run(
        balancer.contents, state["api"], state["words"]
    )
