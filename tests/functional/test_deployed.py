"""
A controller's deployed configuration, through Salt's own loader: who stores it, and which jobs use it in place of the pillar.

The SLS files, the generations and the stored copies are real. Systemd, the gate and the API's client are fakes.
"""

import copy
import hashlib
import json
import shutil
from pathlib import Path

import pytest
import yaml
from salt.exceptions import CommandExecutionError

from k8s_core.machine.cluster import identity, manifests, revision
from k8s_core.machine.generation import disk as generations
from k8s_core.machine.generation import service
from k8s_core.machine.probe import gate, triage
from k8s_core.machine.rehearsal import steps
from k8s_core.machine.report import health
from k8s_core.machine.rollout import connections
from k8s_core.model.config import pillar_copy
from k8s_core.model.config.schema import API, PILLAR
from k8s_core.model.controllers.causes import failed
from k8s_core.model.controllers.status import SCHEDULED_BACKUPS
from k8s_core.model.etcd import bootstrap
from k8s_core.model.runs.request import KEEP_EDITS, OVERRIDES
from k8s_core.model.runs.view import DEPLOYED, VIEW
from k8s_core.model.util.job import Job
from k8s_core.system import deployed, pillar, processes, salt_minion
from k8s_core.system.loader import CALL
from k8s_core.system.salt_minion import ERRORS
from tests.support import calls
from tests.support.component import STATE, Systemd, issue_for_scheduler

PKI, SCHEDULER = "kubernetes_controller_pki", "kube-scheduler"
SLS = {API: "apiserver", SCHEDULER: "scheduler"}
OLD, NEW = "1.37.2", "1.37.3"
PINNING = {"source": "pillar", "run": "first"}
RENEWAL = {VIEW: DEPLOYED, KEEP_EDITS: True, OVERRIDES: {"rollout": {"mode": "renewals"}}}
FLAG = {"scheduler": {"settings": {"v": 4}}}
SECRET_FILE = {"scheduler": {"files": {"token": {"pillar": "secrets:token"}}}}
BINDING = {
    "apiVersion": "rbac.authorization.k8s.io/v1",
    "kind": "ClusterRoleBinding",
    "metadata": {"name": "everybody"},
    "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
    "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "developers"}],
}
OBJECT_AND_BACKUPS = {"objects": {"everybody": BINDING}, "backups": {"schedule": "daily"}}


class Controller:
    """A minion with an API server and a scheduler. Each of its jobs starts with the ``pillar`` as it is then."""

    def __init__(self, minion, components, declared, over):
        self.minion, self.components, self.over = minion, components, over
        self.pillar = {PILLAR: declared, PKI: minion.opts["pillar"][PKI], "secrets": {"token": "first"}}
        self.directory = Path(minion.opts["root_dir"], deployed.DIRECTORY)
        self.units = {name: Systemd(minion, component) for name, component in components().items()}
        self.rejected_flag = None  # a generation with it fails its gate
        minion.fake(processes.of_unit, lambda name: self.units[name].of_unit(name))
        minion.fake(processes.restart, lambda name: self.units[name].restart(name))
        minion.fake(service.install_unit, lambda component: self.units[component["name"]].install_unit(component))
        minion.fake(service.unit_differs, lambda component: self.units[component["name"]].unit_differs(component))
        minion.fake(gate.wait, self._gate)
        minion.fake(gate.probe, self._gate)
        minion.fake("network.interfaces", return_value={"tap0": {"inet": [{"address": declared["controllers"]["controller-1"]}]}})
        minion.fake("k8s_salt.errors", return_value=[])
        minion.fake(salt_minion.present_pillar, lambda job: dict(self.pillar))
        minion.fake(triage.find_outages, return_value={})
        minion.fake(identity.is_known, return_value=True)
        minion.fake(identity.differs, return_value=None)
        minion.fake(identity.remember, return_value={})
        for function in (identity.learn, revision.checkpoint, connections.remember, steps.beside_live):
            minion.fake(function)

    def edit(self, *layers):
        """Change the formula's key of the pillar. A release that it names is installed."""
        self.pillar[PILLAR] = self.over(self.pillar[PILLAR], *layers)
        self.components({"release": self.pillar[PILLAR]["release"]})

    def change_defaults(self, layer):
        """Let the file server have a formula with other defaults."""
        defaults = yaml.safe_load(self.minion.modules["cp.get_file_str"](salt_minion.DEFAULTS))
        self.minion.fake("cp.get_file_str", return_value=yaml.safe_dump(self.over(defaults, layer), sort_keys=False))

    def call(self, function, *arguments, view=None, **keywords):
        """Call an execution function as an operator does, or an offered one with a ``view`` as the master does."""
        self._begin_job({})
        if function not in self.minion.modules:
            return calls.run(self.minion.modules, function, *arguments, view=view, **keywords)
        return self.minion.modules[function](*arguments, **keywords)

    def configuration(self):
        """Return the configuration that an execution function uses."""
        self._begin_job({})
        return self.minion.modules.run(pillar.load, CALL)

    def survey(self, view, **keywords):
        return self.call("k8s_controller.survey", view=view, **keywords)

    def states(self, sls, **values):
        """Return the states of an SLS in a run whose pillar has these further ``values``."""
        self._begin_job(values)
        states, errors = self.minion.low(f"kubernetes_controller.{sls}")
        assert errors == []
        return states

    def apply(self, name=SCHEDULER, test=False, **values):
        """Run the state of a component as its SLS declares it."""
        (state,) = (state for state in self.states(SLS[name], **values) if state["__id__"] == f"{name} runs as declared")
        return self.minion.state(STATE, name, test=test, component=state["component"])

    def deploy(self, *layers):
        self.edit(*layers)
        for name in SLS:
            ret = self.apply(name)
            assert ret.result is True, ret.comment
        self.call("k8s_controller.keep", view={"source": "pillar"})

    def renew(self, name=SCHEDULER):
        """Run the state of a component as the master's renewal does."""
        return self.apply(name, **RENEWAL)

    def renew_beside_edits(self):
        """Run what the master's renewal does if the controllers differ from a configuration that is only assumed."""
        states = self.states("renewal", **RENEWAL | {VIEW: {**DEPLOYED, "is_renewal": True}})
        (state,) = (state for state in states if state["fun"] == "renewed")
        return self.minion.state("k8s_component.renewed", state["name"], components=state["components"])

    def hand_out(self, defaults):
        """Do what the master does at the end of a deploy."""
        self.pillar[pillar_copy.SHARE] = {pillar_copy.FILE: pillar_copy.dumps(pillar_copy.of(self.pillar, defaults))}

    def in_force(self, name=SCHEDULER):
        return self.configuration()["components"][name]

    def stored(self, name=SCHEDULER):
        return json.loads((self.directory / f"{name}.json").read_text())["pillar"]

    def live(self, file, name=SCHEDULER):
        return Path(self.units[name].component["home"], "live", file).read_text()

    def generation(self, name=SCHEDULER):
        return generations.target(self.units[name].component["home"], "live")

    def _begin_job(self, values):
        self.minion.compiler.state_con.clear()
        self.minion.opts["pillar"].clear()
        self.minion.opts["pillar"].update({**self.pillar, **values})

    def _gate(self, component, *arguments, **keywords):
        if self.rejected_flag and self.rejected_flag in self.live("start", component["name"]):
            return failed("it crashes")
        return self.units[component["name"]].gate(component, *arguments, **keywords)


@pytest.fixture
def bare(node, components, declared, disk, helpers, monkeypatch):
    monkeypatch.setattr(Job, "has_master", True)
    return Controller(node, components, helpers.over(declared, disk, SECRET_FILE), helpers.over)


@pytest.fixture
def controller(bare, authorities):
    """A deployed controller, whose scheduler has certificates for 100 days."""
    issue_for_scheduler(bare, authorities, 100)
    bare.deploy()
    return bare


@pytest.fixture
def updated(controller, declared):
    """A controller as release 1.3.0 has left it: it has the cluster mark, but no copy of its pillar."""
    shutil.rmtree(controller.directory)
    mark = {"state": bootstrap.FOUNDED, "nodes": declared["controllers"], "members": dict.fromkeys(declared["controllers"], "1")}
    controller.pillar[PKI][bootstrap.FILE] = bootstrap.text_of(mark)
    return controller


def has_new_certificate(controller):
    return controller.live("tls.crt") == controller.pillar[PKI]["scheduler-server.crt"]


def break_rendering(controller):
    """Leave what Salt makes of a pillar whose SLS does not render: its errors, and the files of ``file_tree``."""
    del controller.pillar[PILLAR], controller.pillar["secrets"]
    controller.pillar[ERRORS] = ["Rendering SLS 'cluster' failed. Please see master log for details."]


VALID_EDITS = {
    "flag": lambda controller: controller.edit(FLAG),
    "release": lambda controller: controller.edit({"release": NEW}),
    "referenced secret": lambda controller: controller.pillar.update(secrets={"token": "second"}),
    "defaults of the formula": lambda controller: controller.change_defaults(FLAG),
}
BROKEN_EDITS = {"invalid": lambda controller: controller.edit({"no_such_key": 1}, FLAG), "unrendered": break_rendering}
EDITS = VALID_EDITS | BROKEN_EDITS


# -- what stores a copy -------------------------------------------------------------------------------------------------


def test_state_run_stores_the_copy_of_its_component_for_root_alone(bare):
    assert bare.apply(API).result is True
    modes = {path.name: path.stat().st_mode & 0o777 for path in (bare.directory, *bare.directory.iterdir())}
    assert modes == {bare.directory.name: 0o700, f"{API}.json": 0o600}
    assert bare.stored(API) == {PILLAR: bare.pillar[PILLAR], "secrets": {"token": "first"}}


def test_copy_has_no_secret_that_the_formula_does_not_refer_to(bare):
    bare.pillar["secrets"]["database"] = "password"
    bare.deploy()
    assert bare.stored()["secrets"] == {"token": "first"}
    assert bare.stored().keys() == {PILLAR, "secrets"}


def test_edit_that_changes_no_generation_is_stored_by_a_real_run_alone(controller, testmode):
    controller.edit({"rollout": {"gate": {"timeout_s": 77}}})
    ret = controller.apply(test=testmode)
    assert (ret.result, ret.changes) == (True, {})
    assert ("rollout" in controller.stored()[PILLAR]) is not testmode


def test_change_that_was_rolled_back_is_not_stored(controller):
    before, generation = controller.stored(), controller.generation()
    controller.edit(FLAG)
    controller.rejected_flag = "--v=4"
    ret = controller.apply()
    assert (ret.result, "Rolled back" in ret.comment) == (False, True), ret.comment
    assert (controller.stored(), controller.generation()) == (before, generation)
    ret = controller.apply(**{VIEW: DEPLOYED})
    assert (ret.result, ret.changes) == (True, {})


def test_overrides_of_one_run_are_not_stored(controller):
    controller.edit(FLAG)
    assert controller.apply(**{OVERRIDES: {"rollout": {"ignore": ["neighbours"]}}}).result is True
    assert controller.stored()[PILLAR] == controller.pillar[PILLAR]


@pytest.mark.parametrize("key", OBJECT_AND_BACKUPS)
def test_objects_and_backups_are_stored_by_their_own_sls_alone(bare, key):
    controller = bare
    controller.edit({"backups": {"schedule": False}})
    controller.deploy()
    controller.edit(OBJECT_AND_BACKUPS)
    assert [controller.apply(name).result for name in SLS] == [True, True]
    assert pending_states(controller, **{VIEW: DEPLOYED}) == set()
    (state,) = (state for state in controller.states(key) if state["fun"] == "recorded")
    assert controller.minion.state("k8s_sls.recorded", state["name"]).result is True
    stored, edited = controller.stored(API)[PILLAR], controller.pillar[PILLAR]
    assert {name for name in OBJECT_AND_BACKUPS if stored.get(name) == edited[name]} == {key}
    assert len(pending_states(controller, **{VIEW: DEPLOYED})) == 1


def test_renewal_does_not_take_back_a_plain_state_apply(controller, defaults, authorities):
    controller.hand_out(defaults)
    controller.edit(FLAG)
    assert controller.apply().result is True
    issue_for_scheduler(controller, authorities, 365)
    assert controller.renew().result is True
    assert has_new_certificate(controller)
    assert "--v=4" in controller.live("start")


# -- pending edits ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("edit", VALID_EDITS)
def test_state_run_without_a_view_applies_the_edit(controller, edit):
    before = controller.generation()
    EDITS[edit](controller)
    assert [controller.apply(name).result for name in SLS] == [True, True]
    assert controller.generation() != before
    assert controller.apply(**{VIEW: DEPLOYED}).changes == {}


@pytest.mark.parametrize("edit", EDITS)
def test_functions_ignore_a_pending_edit(controller, edit):
    configuration, expiry = controller.configuration(), controller.call("k8s_certificate.expiry")
    EDITS[edit](controller)
    assert controller.configuration() == configuration
    assert controller.call("k8s_certificate.expiry").keys() == expiry.keys()
    status = controller.survey(DEPLOYED)
    assert (status["errors"], SLS.keys() & {*status["due"]}) == ([], set())


@pytest.mark.parametrize("edit", EDITS)
def test_state_run_on_the_deployed_configuration_ignores_a_pending_edit(controller, edit):
    before = controller.stored()
    EDITS[edit](controller)
    for name in SLS:
        ret = controller.apply(name, **{VIEW: DEPLOYED})
        assert (ret.result, ret.changes, ret.warnings) == (True, {}, [])
    assert controller.stored() == before


@pytest.mark.parametrize("edit", EDITS)
def test_renewal_brings_certificates_and_no_pending_edit(controller, authorities, edit):
    start = controller.live("start")
    EDITS[edit](controller)
    issue_for_scheduler(controller, authorities, 365)
    assert controller.renew().result is True
    assert has_new_certificate(controller)
    assert (controller.live("start"), controller.live("token").strip()) == (start, "first")


@pytest.mark.parametrize(
    ("edit", "pending"),
    [
        ("flag", [[PILLAR, "scheduler", "settings", "v"]]),
        ("release", [[PILLAR, "release"]]),
        ("referenced secret", [["secrets", "token"]]),
        ("unrendered", [[PILLAR]]),
    ],
)
def test_survey_names_the_pending_keys_without_their_values(controller, edit, pending):
    EDITS[edit](controller)
    assert controller.survey(DEPLOYED)["edits"] == {"pending": pending, "applied": [], "keys": [], "has_own": True}


@pytest.mark.parametrize(("name", "is_taken"), [("own.example", True), ("other.example", False)])
def test_certificate_that_the_pillar_renews_is_no_edit_unless_it_has_other_names(controller, authorities, name, is_taken):
    def issue(name, days):
        pair = authorities["kubernetes"].issue("own", ["serverAuth"], [name], days=(-1, days))
        controller.pillar["vault"] = {"crt": pair.crt, "key": pair.key}
        return [pair.crt, pair.key]

    old = issue("own.example", 10)
    controller.deploy({"scheduler": {"files": {"own.crt": {"pillar": "vault:crt"}, "own.key": {"pillar": "vault:key"}}}})
    new = issue(name, 365)
    assert controller.renew().result is True
    assert [controller.live("own.crt"), controller.live("own.key")] == (new if is_taken else old)


def test_command_takes_only_the_keys_that_its_view_names(controller):
    controller.edit(FLAG, {"release": NEW})
    view = {**DEPLOYED, "edits": [{"path": [PILLAR, "scheduler", "settings", "v"], "value": 4}]}
    assert controller.apply(**{VIEW: view}).changes["process"] == "restart (flag v)"
    assert (controller.in_force()["settings"]["v"], controller.in_force()["release"]) == ("4", OLD)


def test_half_done_upgrade_is_neither_finished_nor_undone(controller, defaults):
    controller.hand_out(defaults)
    controller.edit({"release": NEW})
    assert controller.apply(API).result is True
    configuration = controller.configuration()
    downloads = {row["name"]: row["directory"] for row in configuration["downloads"]}
    for name, release in {API: NEW, SCHEDULER: OLD}.items():
        assert configuration["components"][name]["release"] == release
        assert release in downloads[name]
        ret = controller.apply(name, **{VIEW: DEPLOYED})
        assert (ret.result, ret.changes) == (True, {})
        assert controller.stored(name)[PILLAR]["release"] == release


# -- the pillar of a deploy ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("edit", ["release", "referenced secret", *BROKEN_EDITS])
def test_deploy_applies_the_pillar_of_its_survey_and_no_later_edit(controller, edit):
    controller.edit(FLAG)
    facts, pinned = controller.survey(PINNING)["pillar"], copy.deepcopy(controller.pillar[PILLAR])
    EDITS[edit](controller)
    status = controller.survey(PINNING)
    assert (status["errors"], status["pillar"]) == ([], facts)
    assert controller.apply(**{VIEW: PINNING}).changes["process"] == "restart (flag v)"
    assert controller.stored() == {PILLAR: pinned, "secrets": {"token": "first"}}


def test_pinned_pillar_is_private_and_not_yet_deployed(controller):
    controller.edit(FLAG)
    assert controller.survey(PINNING)["is_kept"]
    assert (controller.directory / f"{deployed.PINNED}.json").stat().st_mode & 0o777 == 0o600
    assert controller.apply(**{VIEW: DEPLOYED}).changes == {}


@pytest.mark.parametrize("view", [PINNING, {"source": "pillar"}], ids=["deploy", "plan"])
@pytest.mark.parametrize(("saltenv", "is_fetched"), [("base", False), ("other", True)])
def test_survey_takes_the_masters_defaults_of_its_own_environment(controller, view, saltenv, is_fetched):
    text = controller.minion.modules["cp.get_file_str"](salt_minion.DEFAULTS)
    fetch = controller.minion.fake("cp.get_file_str", return_value=text)
    status = controller.survey(view, defaults={saltenv: yaml.safe_load(text)})
    assert (status["errors"], fetch.called) == ([], is_fetched)


def test_health_check_of_a_deploy_tells_whether_the_configuration_is_stored(controller):
    def is_kept():
        (state,) = controller.states("health", **{VIEW: PINNING})
        return controller.minion.compiler.states["k8s_health.ready"]("health", state["components"])["is_kept"]

    controller.minion.fake(health.wait, return_value=({}, []))
    controller.edit(FLAG)
    controller.survey(PINNING)
    assert is_kept() is False
    controller.call("k8s_controller.keep", view=PINNING)
    assert is_kept() is True


@pytest.mark.parametrize("other", [None, {"source": "pillar", "run": "second"}], ids=["no pin", "pin of another deploy"])
def test_job_without_its_pin_fails(controller, other):
    controller.edit(FLAG)
    if other:
        controller.survey(other)
    (state,) = controller.states("scheduler", **{VIEW: PINNING})
    assert (state["fun"], deployed.NOT_PINNED in json.dumps(state)) == ("configurable_test_state", True)
    for function in ("k8s_controller.trust", "k8s_controller.keep"):
        with pytest.raises(CommandExecutionError, match=deployed.NOT_PINNED):
            controller.call(function, view=PINNING)


# -- files of manifests -------------------------------------------------------------------------------------------------


class Api:
    """Stands in for the client of the API. ``sizes`` has the value of each ConfigMap ``settings`` that was written."""

    def __init__(self):
        self.sizes = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def find(self, path):
        return {"resources": [{"kind": "ConfigMap", "name": "configmaps", "namespaced": True}]} if path == "/api/v1" else None

    def items(self, path, **_):
        return []

    def call(self, path, method, text, **_):
        document = json.loads(text)
        if document["metadata"]["name"] == "settings":
            self.sizes.append(document["data"]["size"])
        return document


def settings(size):
    return yaml.safe_dump({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"size": size}})


@pytest.fixture
def api(monkeypatch):
    api = Api()
    monkeypatch.setattr(manifests, "Client", lambda *_, **__: api)
    return api


@pytest.fixture
def served(bare, tmp_path):
    """The file of an add-on on the file server. The minion fetches it into a cache, as one with a master does."""
    served, cached = tmp_path / "add-on.yaml", tmp_path / "cached.yaml"
    served.write_text(settings("reviewed"))
    bare.minion.fake("cp.is_cached", lambda path, saltenv: str(cached) if cached.exists() else "")
    cache_file = bare.minion.modules["cp.cache_file"]

    def fetch(path, *arguments, **keywords):
        return str(shutil.copy(served, cached)) if path == "salt://add-on.yaml" else cache_file(path, *arguments, **keywords)

    bare.minion.fake("cp.cache_file", fetch)
    bare.edit({"objects": {"add-on": "salt://add-on.yaml"}})
    bare.survey(PINNING)
    return served


def converge(controller, task, text=None):
    """Do a task with the add-on, whose file had this text when the deploy began. Return its fault."""
    digests = {"add-on": hashlib.sha256(text.encode()).hexdigest()} if text else {}
    order = {"task": task, "bookmark": None, "is_retry": False}
    return controller.call("k8s_api.manifests", order, [], digests, view=PINNING)["reports"]["add-on"]["fault"]


def test_file_that_changes_before_the_deploy_has_fetched_it_is_refused(bare, served, api):
    served.write_text(settings("later"))
    assert "has changed since this deploy began" in converge(bare, "apply", settings("reviewed"))
    assert api.sizes == []


def test_file_that_changes_after_the_deploy_has_fetched_it_is_applied_as_it_was(bare, served, api):
    assert converge(bare, "read", settings("reviewed")) == ""
    served.write_text(settings("later"))
    assert converge(bare, "apply", settings("reviewed")) == ""
    assert api.sizes == ["reviewed"]


def test_next_deploy_applies_the_changed_file(bare, served, api):
    converge(bare, "read", settings("reviewed"))
    served.write_text(settings("later"))
    assert converge(bare, "apply", settings("later")) == ""
    assert api.sizes == ["later"]


def test_manifests_in_the_pillar_are_applied_as_they_were_pinned(bare, api):
    bare.edit({"objects": {"add-on": {"pillar": "add-on"}}})
    bare.pillar["add-on"] = settings("reviewed")
    bare.survey(PINNING)
    bare.pillar["add-on"] = settings("later")
    assert converge(bare, "apply") == ""
    assert api.sizes == ["reviewed"]


# -- a controller without a copy ----------------------------------------------------------------------------------------


def test_controller_without_a_copy_keeps_its_release_and_controllers(updated, declared):
    updated.edit({"release": NEW, "controllers": {"controller-3": None}})
    configuration = updated.configuration()
    assert configuration["controllers"] == declared["controllers"]
    assert {configuration["components"][name]["release"] for name in SLS} == {OLD}
    assert updated.survey(DEPLOYED, pending=True)["undeployed"].keys().isdisjoint(SLS)
    assert [updated.renew(name).changes for name in SLS] == [{}, {}]


def test_controller_without_a_copy_gets_the_admission_configuration_only_from_a_deploy(controller):
    controller.deploy({"apiserver": {"pod_security": "none"}})
    shutil.rmtree(controller.directory)
    del controller.pillar[PILLAR]["apiserver"]["pod_security"]
    assert API not in controller.survey(DEPLOYED, pending=True)["undeployed"]
    assert controller.apply(API, test=True).changes["files"] == {"pod-security-defaults.yaml": "added"}


def test_member_without_a_copy_gets_the_checks_of_its_data_only_from_a_deploy(updated, tmp_path):
    updated.edit({"etcd": {"managed": True, "servers": None, "conf_dir": str(tmp_path / "member")}})
    assert "feature-gates" in updated.in_force("etcd")["settings"]
    (tmp_path / "member/live").mkdir(parents=True)
    (tmp_path / "member/live/start").write_text("exec etcd\n")
    assert "feature-gates" not in updated.in_force("etcd")["settings"]
    assert "feature-gates" in updated.call("k8s_config.load")["components"]["etcd"]["settings"]


def test_controller_without_a_copy_reports_what_may_be_an_edit(updated):
    updated.edit(FLAG, {"backups": {"schedule": "daily"}})
    undeployed = updated.survey(DEPLOYED, pending=True)["undeployed"]
    assert (undeployed[SCHEDULER], API in undeployed) == ([{"kind": "flag", "name": "v"}], False)
    assert undeployed[SCHEDULED_BACKUPS] == [{"kind": "other", "name": "settings"}]


def test_controller_with_a_copy_reports_nothing_as_undeployed(controller):
    controller.edit(FLAG, {"backups": {"schedule": "daily"}})
    assert controller.survey(DEPLOYED, pending=True)["undeployed"] == {}


@pytest.mark.parametrize("edit", EDITS)
def test_controller_without_a_copy_renews_its_certificates_alone(updated, authorities, disk, edit):
    updated.change_defaults(disk)  # a pillar that cannot be used leaves only the default directories
    start = updated.live("start")
    EDITS[edit](updated)
    issue_for_scheduler(updated, authorities, 365)
    assert updated.renew_beside_edits().result is True
    assert has_new_certificate(updated)
    assert (updated.live("start"), updated.live("token").strip()) == (start, "first")
    assert not updated.directory.exists()


def test_controller_without_a_copy_leaves_objects_and_backups_to_a_deploy(updated):
    updated.edit(OBJECT_AND_BACKUPS)
    assert pending_states(updated, **{VIEW: DEPLOYED}) == set()


def test_assumed_configuration_is_never_stored(updated):
    assert updated.apply(**{VIEW: DEPLOYED}).result is True
    updated.call("k8s_controller.keep", view=DEPLOYED)
    assert not updated.directory.exists()


# -- highstates ---------------------------------------------------------------------------------------------------------


def pending_states(controller, **values):
    """Return the states of a run that would apply OBJECT_AND_BACKUPS."""
    states = [*controller.states("objects", **values), *controller.states("backups", **values)]
    return {state["__id__"] for state in states} & {
        "ClusterRoleBinding everybody is in the cluster",
        "Backups are taken on schedule",
    }


@pytest.mark.parametrize(("mode", "count"), [("automatic", 2), ("renewals", 0), ("manual", 0)])
def test_only_an_automatic_highstate_applies_objects_and_backups(controller, mode, count):
    controller.edit(OBJECT_AND_BACKUPS, {"rollout": {"mode": mode}})
    assert len(pending_states(controller)) == count


@pytest.mark.parametrize("mode", ["renewals", "manual"])
def test_first_highstate_installs_objects_and_backups_in_each_mode(bare, mode):
    bare.edit(OBJECT_AND_BACKUPS, {"rollout": {"mode": mode}})
    assert len(pending_states(bare)) == 2


@pytest.mark.parametrize("mode", ["renewals", "manual"])
@pytest.mark.parametrize("days", [100, 5, 0.5])
def test_highstate_leaves_a_flag_pending_and_only_renewals_swaps_certificates(controller, authorities, mode, days):
    issue_for_scheduler(controller, authorities, days)
    controller.deploy({"rollout": {"mode": "automatic"}})
    start, stored = controller.live("start"), controller.stored()
    controller.edit(FLAG, {"rollout": {"mode": mode}})
    issue_for_scheduler(controller, authorities, 365)
    ret = controller.apply()
    assert (ret.result, "but not promoted" in ret.warnings[0]) == (True, True)
    assert has_new_certificate(controller) is (mode == "renewals")
    assert (controller.live("start"), controller.stored()) == (start, stored)


# -- the master's copy --------------------------------------------------------------------------------------------------

DAMAGE = {
    "deleted": Path.unlink,
    "empty": lambda path: path.write_text(""),
    "cut off": lambda path: path.write_text(path.read_text()[:100]),
    "binary": lambda path: path.write_bytes(b"\xff\xfe\0"),
    "list": lambda path: path.write_text("[]"),
    "no defaults": lambda path: path.write_text('{"pillar": {}}'),
    "no dictionaries": lambda path: path.write_text('{"pillar": null, "defaults": 1}'),
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_damaged_copy_gives_way_to_that_of_the_master(controller, defaults, damage):
    controller.hand_out(defaults)
    stored = controller.stored()
    DAMAGE[damage](controller.directory / f"{SCHEDULER}.json")
    controller.edit(FLAG)
    ret = controller.apply(**{VIEW: DEPLOYED})
    assert (ret.result, ret.changes) == (True, {})
    assert controller.stored() == stored


def test_machines_are_those_of_the_masters_copy(controller, defaults):
    controller.edit({"controllers": {"controller-3": None}})
    controller.hand_out(defaults)
    controller.edit({"controllers": {"controller-2": None}})
    assert [*controller.configuration()["controllers"]] == ["controller-1", "controller-2"]
