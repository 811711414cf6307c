"""How a rollout goes over the controllers, from what they report to the survey."""

from pathlib import Path

import pytest

from k8s_core.master.controllers import phases, plan
from k8s_core.master.controllers.steps import Apply, Survey
from k8s_core.master.nodes import endpoint, inventory
from k8s_core.master.pki import shares
from k8s_core.master.state import cluster
from k8s_core.master.workflows import deploy
from k8s_core.model.config.schema import ORDER
from tests.support.phases import steps_of

NODES = ["controller-1", "controller-2", "controller-3"]
ADDRESSES = {name: f"10.8.0.10{number}" for number, name in enumerate(NODES, 1)}
STATE = {"state": "founded", "nodes": ADDRESSES, "members": {name: name[-1] * 4 for name in NODES}}
SHARED = {"managed": True, "address": "10.8.0.100"}
EXTERNAL = {"managed": False, "servers": ["https://10.8.0.9:2379"]}
REMOVE = {"how": "remove", "minion": "controller-2", "said": "member 2222 of controller-2 has to leave"}
RELEASE = {"how": "release", "minion": "controller-3", "said": "member 3333 of controller-3 has to leave"}
VOTE = {"how": "vote", "minion": "controller-1", "said": "learner 1111 of controller-1 has to be promoted"}


@pytest.fixture
def surveyed(new_run, minions, node_status, monkeypatch):
    """
    Return a function: configuration and status of a cluster. ``no_api``, ``no_etcd``, ``no_data`` and ``blank`` (no etcd is
    installed) name controllers, ``fields`` replaces parts of each response, and other keywords are laid over the pillar.
    """

    def survey(
        no_api=(), no_etcd=(), no_data=(), blank=(), unreachable=(), reinstalled=(), members=None, changes=(), state=None,
        fields=None, **pillar,
    ):  # fmt: skip
        def status(node, **_):
            values = {
                "controllers": run.config["controllers"],
                "runs": [name for name, down in (("kube-apiserver", no_api), ("etcd", no_etcd)) if node not in down],
                "live": {"kube-apiserver": "1.37.2"} | ({} if node in blank else {"etcd": "3.7.3"}),
                "data": node not in (*blank, *no_data),
                "member": {"changes": list(changes), **(members or {}).get(node, {})},
                "due": list(ORDER),
            }
            return node_status(node, **values | (fields or {}))

        run, minions.unreachable = new_run(pillar, test=True), set(unreachable)
        minions.transport.silent.clear()
        minions.functions = {
            "k8s_controller.survey": status,
            "test.ping": lambda node: True,
            "file.directory_exists": lambda node, path: node not in reinstalled,
            "service.status": lambda node, name: node not in no_api,
        }
        monkeypatch.setattr(cluster, "read", lambda directory: state or {})
        Survey().execute(run)
        return run.config, run.cluster

    return survey


@pytest.fixture
def planned(surveyed):
    return lambda is_renewal=False, **cluster: plan.rollout(*surveyed(**cluster), is_renewal)


@pytest.fixture
def state_runs(surveyed, new_run):
    """Return a function: the state runs with which a deploy updates the controllers of such a cluster."""

    def planned_steps(**cluster):
        run = new_run()
        run.config, run.cluster = surveyed(**cluster)
        update = [entry for entry in deploy.DEPLOY if getattr(entry, "condition", None) is phases.are_outdated]
        return [step for step in steps_of(update, run) if isinstance(step, Apply)]

    return planned_steps


def test_etcd_leader_goes_last(planned):
    rollout = planned(members={"controller-1": {"leads": True}})
    assert (rollout.serving, rollout.installed) == (True, True)
    assert rollout.phases[0] == plan.SlsGroup(["etcd"], ["controller-2", "controller-3", "controller-1"])
    assert [phase.controllers for phase in rollout.phases[1:]] == [NODES] * (len(rollout.phases) - 1)


def test_what_is_down_goes_first(planned):
    rollout = planned(no_api=["controller-3"], no_etcd=["controller-2"], members={"controller-1": {"leads": True}})
    assert rollout.serving is True
    assert rollout.phases[0] == plan.SlsGroup(["etcd"], ["controller-2", "controller-3", "controller-1"])
    assert rollout.phases[1].controllers == ["controller-3", "controller-1", "controller-2"]


def test_moved_controller_goes_first(planned):
    rollout = planned(state=STATE, controllers={"controller-3": "10.8.0.113"})
    assert rollout.phases[1].controllers == ["controller-3", "controller-1", "controller-2"]


@pytest.mark.parametrize(
    ("release", "no_api", "last"), [("1.36.5", [], True), ("1.36.5", NODES[:1], False), ("1.37.1", [], False)]
)
def test_api_servers_go_last_in_a_downgrade(planned, release, no_api, last):
    phases = planned(release=release, no_api=no_api).phases
    assert (phases[0].sls, "apiserver" in phases[-1].sls) == (["etcd"], last)


@pytest.mark.parametrize(
    ("cluster", "serving"),
    [
        ({"no_etcd": NODES[1:]}, False),
        ({"no_etcd": NODES}, False),
        ({"no_etcd": NODES[:1]}, True),
        ({"no_etcd": NODES[1:], "unreachable": NODES[2:]}, True),
        ({"no_etcd": NODES, "etcd": EXTERNAL}, True),
        ({"no_etcd": NODES, "fields": {"live": {}}}, True),
        ({"no_etcd": NODES[:1], "controllers": {"controller-3": None}}, False),
        ({"no_etcd": NODES[1:], "blank": NODES[1:], "state": STATE}, False),
        ({"no_etcd": NODES[1:], "blank": NODES[1:]}, True),
    ],
    ids=[
        "two stopped", "all stopped", "one stopped", "one stopped, one unknown", "external", "not adopted yet",
        "one of two stopped", "two lost", "two new",
    ],
)  # fmt: skip
def test_nothing_serves_without_quorum(planned, cluster, serving):
    rollout = planned(**cluster)
    assert (rollout.serving, rollout.installed) == (serving, True)


@pytest.mark.parametrize(("expired", "serving"), [(NODES[:1], True), (NODES[:2], False), (NODES, False)])
def test_expired_members_change_together(planned, expired, serving):
    """One by one, each would wait for others that refuse it."""
    rollout = planned(members={node: {"ended": True, "leads": node == "controller-1"} for node in expired})
    assert rollout.serving is serving
    assert rollout.phases[0].controllers[0] in expired


def test_renamed_minions_count_for_quorum(planned):
    renamed = {"controller-2": None, "controller-3": None, "another": "10.8.0.102", "one-more": "10.8.0.103"}
    assert planned(state=STATE, controllers=renamed, no_etcd=["another"]).serving is True
    assert planned(state=STATE, controllers=renamed, no_etcd=["another", "one-more"]).serving is False


@pytest.mark.parametrize("full", [True, False])
def test_full_etcd_changes_without_the_restart_lock(state_runs, full):
    steps = state_runs(members={"controller-2": {"full": full}}, rollout={"ignore": ["skew"]})
    ignored = {(step.sls == ["etcd"], *step.options.overrides["rollout"]["ignore"]) for step in steps}
    assert ignored == {(True, "skew", *["turn"] * full), (False, "skew")}


def test_full_external_etcd_keeps_the_restart_lock(planned):
    assert not planned(members={"controller-2": {"full": True}}, etcd=EXTERNAL).etcd_full


def test_all_rehearse_first_and_then_one_changes_at_a_time(state_runs):
    rehearsal, *changes, health = state_runs()
    assert (rehearsal.sls, rehearsal.machines, health.sls, health.machines) == (["rehearsal"], NODES, ["health"], NODES)
    assert {len(step.machines) for step in changes} == {1}


def test_component_that_is_not_due_gets_no_state_run(state_runs):
    names = {name for step in state_runs(fields={"due": ["kube-scheduler"]}) for name in step.sls}
    assert "scheduler" in names
    assert "etcd" not in names
    assert not plan.needs({"due": ["kube-scheduler"]}, ["kubernetes_controller.etcd"])


def test_converged_cluster_gets_no_state_run(state_runs):
    converged = {"state": STATE, "fields": {"due": [], "converged": True}}
    assert state_runs(**converged) == []
    assert state_runs(**converged, controllers={"controller-3": None}) != []


@pytest.mark.parametrize(
    "change",
    [
        {"controllers": {"controller-4": "10.8.0.104"}},
        {"changes": [REMOVE]},
        {"controllers": {"controller-3": None}, "unreachable": NODES[2:]},
        {"controllers": {"controller-3": None}, "reinstalled": NODES[2:], "etcd": EXTERNAL},
    ],
    ids=["newcomer", "member leaves", "silent former controller", "vacated address"],
)
def test_no_node_is_converged_while_machines_come_or_go(planned, change):
    assert planned(state=STATE, fields={"due": [], "converged": True}, **change).converged == []


def test_new_cluster_is_set_up_at_once(planned, state_runs):
    empty = {"no_api": NODES, "no_etcd": NODES, "fields": {"live": {}}}
    assert (planned(**empty).serving, planned(**empty).installed) == (False, False)
    assert [(step.machines, step.sls) for step in state_runs(**empty)] == [(NODES, [])]


@pytest.mark.parametrize("declared_mode", ["manual", "automatic"])
@pytest.mark.parametrize(("is_renewal", "mode"), [(True, "renewals"), (False, "automatic")])
def test_renewal_only_renews_in_any_mode(planned, declared_mode, is_renewal, mode):
    rollout = planned(is_renewal, rollout={"mode": declared_mode}, state=STATE, controllers={"controller-3": None})
    assert (rollout.mode, bool(rollout.membership.leaving)) == (mode, mode == "automatic")


def test_renewal_removes_no_member(surveyed):
    cluster = surveyed(state=STATE, controllers={"controller-3": None}, changes=[REMOVE, RELEASE])
    deploy, renewal = plan.rollout(*cluster).membership, plan.rollout(*cluster, is_renewal=True).membership
    assert (deploy.remove_first, deploy.remove_last) == (True, True)
    assert (renewal.remove_first, renewal.remove_last, renewal.vacated, renewal.refusal) == (False, False, [], "")


@pytest.mark.parametrize(
    ("live", "unsaid", "changes"),
    [
        ({"kube-apiserver": "1.37.2", "etcd": "3.7.3"}, [], False),
        ({"kube-apiserver": "1.36.4", "etcd": "3.7.3"}, [], True),
        ({"kube-apiserver": "1.37.2", "etcd": "3.6.5"}, ["release"], True),
        ({"kube-apiserver": "1.36.4", "etcd": "3.6.5"}, ["release", "etcd:release"], False),
        ({}, [], False),
    ],
    ids=["as declared", "upgrade", "upgrade of etcd", "none declared", "new cluster"],
)
def test_change_of_release(surveyed, live, unsaid, changes):
    config, status = surveyed(fields={"live": live}, etcd={"release": "3.7.3"})
    assert plan.changes_release({**config, "unsaid": unsaid}, status) is changes


@pytest.mark.parametrize(
    ("cluster", "healthy"),
    [({}, True), ({"no_etcd": NODES[:1]}, False), ({"fields": {"health": {"serving": False}}}, False)],
    ids=["serving", "stopped", "not ready"],
)
def test_health_before_a_rollout(surveyed, cluster, healthy):
    assert plan.is_healthy(surveyed(**cluster)[1]) is healthy


# -- the controllers change -------------------------------------------------------------------------------------------


def test_same_controllers_change_no_member(planned):
    assert planned(state=STATE).membership == plan.Membership(keeper="controller-1")


def test_blank_machine_goes_first_and_its_member_is_replaced(planned, minions):
    lost = ["controller-2"]
    rollout = planned(no_api=lost, no_etcd=lost, blank=lost, state=STATE, changes=[REMOVE])
    membership = rollout.membership
    assert (rollout.serving, rollout.phases[0].controllers[0]) == (True, "controller-2")
    assert (membership.replace, membership.remove_first, membership.notes) == (lost, True, [REMOVE["said"]])
    assert membership.keeper != "controller-2"
    assert minions.jobs[-1].keywords["lost"] == lost


@pytest.mark.parametrize(
    "cluster",
    [
        {"state": STATE, "no_data": NODES[:1]},
        {"state": STATE, "fields": {"live": {"kube-apiserver": "1.37.2"}}},
        {"blank": NODES[:1]},
    ],
    ids=["missing mount", "data without a generation", "members unknown"],
)
def test_member_is_not_replaced_on_suspicion(planned, cluster):
    assert planned(no_etcd=NODES[:1], **cluster).membership.replace == []


def test_no_member_changes_without_quorum(planned):
    assert planned(state=STATE, no_etcd=NODES[1:], changes=[REMOVE]).membership == plan.Membership(keeper="controller-1")


@pytest.mark.parametrize(("change", "keeper"), [(VOTE, "controller-2"), (RELEASE, "controller-1")])
def test_unaffected_controller_finishes_a_change_of_members(planned, change, keeper):
    membership = planned(state=STATE, changes=[change]).membership
    assert (membership.keeper, membership.remove_last) == (keeper, True)


def test_external_etcd_has_no_member_to_keep(planned):
    assert planned(state=STATE, etcd=EXTERNAL, rollout={"replace": NODES[:1]}).membership.notes == []


def test_member_declared_as_lost_is_replaced(planned):
    """Otherwise the master would not learn the id of the member that takes its place."""
    lost = ["controller-2"]
    membership = planned(no_etcd=lost, no_data=lost, state=STATE, rollout={"replace": lost}, changes=[REMOVE]).membership
    assert (membership.replace, membership.remove_first, membership.changes) == (lost, True, True)


def test_member_with_data_stays_although_declared_as_lost(planned, state_runs):
    """The line may be months old, and its etcd has only stopped."""
    stale = {"no_etcd": ["controller-2"], "state": STATE, "rollout": {"replace": ["controller-2"]}}
    membership = planned(**stale).membership
    assert (membership.replace, membership.remove_first, membership.refusal) == ([], False, "")
    assert "/var/lib/etcd/member" in membership.notes[0]
    # Not under kubernetes_controller, where pillar_merge_lists would join this list with the declared one.
    pillars = [step.options.pillar() for step in state_runs(**stale)]
    assert {len(pillar["kubernetes_controller_overrides"]["rollout"]["replace"]) for pillar in pillars} == {0}


def test_undeclared_controller_leaves(planned):
    membership = planned(state=STATE, changes=[RELEASE], controllers={"controller-3": None}).membership
    assert (membership.leaving, membership.remove_last, membership.remove_first) == (["controller-3"], True, False)
    assert membership.notes == [RELEASE["said"]]


def test_silent_former_controller_stays(planned):
    membership = planned(state=STATE, controllers={"controller-3": None}, unreachable=["controller-3"]).membership
    assert membership.leaving == []


def test_reinstalled_machine_is_not_cleaned(planned):
    assert planned(state=STATE, controllers={"controller-3": None}, reinstalled=["controller-3"]).membership.leaving == []


def test_renamed_minion_does_not_leave(planned):
    assert planned(state=STATE, controllers={"controller-3": None, "another": "10.8.0.103"}).membership.leaving == []


def test_restored_copy_does_not_clean_the_original(planned):
    elsewhere = {**dict.fromkeys(NODES), "drill-1": "10.8.0.201"}
    copy = {"state": {**STATE, "members": {}}, "controllers": elsewhere, "no_etcd": ["drill-1"]}
    assert planned(**copy, no_api=["drill-1"]).membership.leaving == []
    assert planned(**copy, no_api=["drill-1", *NODES]).membership.leaving == NODES


def test_new_or_moved_controller_shares_the_address_last(planned):
    moved = {"controller-3": "10.8.0.113", "controller-4": "10.8.0.104"}
    assert planned(state=STATE, endpoint=SHARED, controllers=moved).newcomers == [*moved]
    assert planned(state=STATE, endpoint=SHARED, controllers={"controller-3": None, "another": "10.8.0.103"}).newcomers == []
    assert planned(state=STATE, controllers=moved).newcomers == planned(endpoint=SHARED).newcomers == []


@pytest.mark.parametrize(("silent", "evicted", "vacated"), [([], [], True), (NODES[2:], [], False), (NODES[2:], NODES[2:], True)])
def test_silent_machine_keeps_its_address_unless_evicted(planned, minions, silent, evicted, vacated):
    minions.keys = {"minions_rejected": evicted}
    controllers = {"controller-2": "10.8.0.112", "controller-3": None}
    membership = planned(state=STATE, endpoint=SHARED, controllers=controllers, unreachable=silent).membership
    assert membership.vacated == ["10.8.0.102"] + ["10.8.0.103"] * vacated


def test_controller_that_workers_need_is_not_removed(surveyed, new_run, tmp_path):
    def add_worker(server=""):
        share = tmp_path / "pki/hosts/worker-1/kubernetes_worker"
        share.mkdir(parents=True, exist_ok=True)
        (share / "kubelet.crt").touch()
        for path, text in shares.texts(new_run().config, "worker-1", "10.8.0.201", server).items():
            Path(path).write_text(text)

    def refusal(**case):
        run = new_run()
        run.config, run.cluster = surveyed(**{"state": STATE, "controllers": {"controller-1": None}} | case)
        run.nodes = inventory.read(run)
        endpoint.note_dependents(run)
        return plan.rollout(run.config, run.cluster, False).membership.refusal

    add_worker()
    assert all(fact in refusal() for fact in ("controller-1", "(worker-1)", '"ignore": ["names"]'))
    harmless = [
        {"rollout": {"ignore": ["names"]}},
        {"no_api": ["controller-1"]},
        {"unreachable": ["controller-1"]},
        {"controllers": {"controller-2": None}},
        {"controllers": {"controller-1": None, "another": "10.8.0.101"}},
    ]
    assert [refusal(**case) for case in harmless] == [""] * len(harmless)
    add_worker("https://[fd00::1]:6443")
    assert refusal() == ""
