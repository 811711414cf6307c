"""In which order a rollout goes over the controllers, from what they answer."""

from pathlib import Path

import pytest

from k8s_core.master.pki import workers

NODES = ["controller-1", "controller-2", "controller-3"]
INSTALLED = ("/var/lib/kubernetes", "/var/lib/kubernetes-etcd", "/opt/kubernetes", "/opt/etcd")


@pytest.fixture
def plan(node, resolve):
    """Return a function: the plan where of these nodes the services do not run."""

    def made(
        *,
        api=(),
        etcd=(),
        leads=None,
        unreachable=(),
        fresh=False,
        managed=True,
        mark=None,
        changes=(),
        blank=(),
        empty=(),
        said=None,
        again=(),
        **more,
    ):
        def holds(one):
            live = {"kube-apiserver": "1.37.2"} | ({} if one in blank else {"etcd": "3.7.3"})
            member = {"leads": one == leads, "full": False, "ended": False, "changes": changes, **(said or {}).get(one, {})}
            return {
                "errors": [],
                "runs": [name for name, down in (("kube-apiserver", api), ("etcd", etcd)) if one not in down],
                "live": {} if fresh else live,
                "data": one not in (*blank, *empty),
                "member": member,
            }

        answers = {
            "k8s_controller.holds": holds,
            "service.status kube-apiserver": lambda one: one not in api,
            **dict.fromkeys(map("file.directory_exists {}".format, INSTALLED), lambda one: one not in again),
            "test.ping": lambda one: True,
        }

        def ask(nodes, function, arg, **_):
            answer = answers[function if function == "k8s_controller.holds" else " ".join([function, *arg])]
            return {one: {"ret": answer(one)} for one in nodes if one not in unreachable}

        node.fake("saltutil.cmd", side_effect=ask)
        node.fake("master.cluster.known", return_value=mark or {})
        node.fake("master.minions.behind", return_value=[])
        servers = {} if managed else {"etcd": {"managed": False, "servers": ["https://10.8.0.9:2379"]}}
        return node.core["master.order.plan"](resolve(servers, more, node=None))

    return made


def test_where_all_serve_etcds_leader_goes_last(plan):
    made = plan(leads="controller-1")
    assert (made["serving"], made["installed"]) == (True, True)
    assert made["phases"][0] == [["etcd"], ["controller-2", "controller-3", "controller-1"]]
    assert [order for _, order in made["phases"][1:]] == [NODES] * (len(made["phases"]) - 1)


def test_what_does_not_run_goes_first(plan):
    made = plan(api=["controller-3"], etcd=["controller-2"], leads="controller-1")
    assert made["serving"] is True
    assert made["phases"][0] == [["etcd"], ["controller-2", "controller-3", "controller-1"]]
    assert made["phases"][1][1] == ["controller-3", "controller-1", "controller-2"]


@pytest.mark.parametrize(
    ("nodes", "serving"),
    [
        ({"etcd": NODES[1:]}, False),
        ({"etcd": NODES}, False),
        ({"etcd": NODES[:1]}, True),
        ({"etcd": NODES[1:], "unreachable": NODES[2:]}, True),
        ({"etcd": NODES, "managed": False}, True),
        ({"etcd": NODES, "fresh": True}, True),
    ],
    ids=["two stopped", "all stopped", "one stopped", "one stopped, one unknown", "an etcd of others", "a foreign etcd so far"],
)
def test_where_etcd_has_lost_its_quorum_nothing_serves_and_all_nodes_go_at_once(plan, nodes, serving):
    made = plan(**nodes)
    assert (made["serving"], made["installed"]) == (serving, True)


@pytest.mark.parametrize(("ended", "serving"), [(NODES[:1], True), (NODES[:2], False), (NODES, False)])
def test_members_whose_certificates_have_ended_change_together(plan, ended, serving):
    """One by one each would wait for others that refuse it."""
    made = plan(said={node: {"ended": True} for node in ended}, leads="controller-1")
    assert made["serving"] is serving
    assert made["phases"][0][1][0] in ended


def test_a_full_etcd_has_no_room_for_the_turn(plan):
    made = plan(said={"controller-2": {"full": True}}, rollout={"ignore": ["skew"]})
    assert (made["serving"], made["ignore"]) == (True, ["skew", "turn"])
    assert plan(rollout={"ignore": ["skew"]})["ignore"] == ["skew"]


def test_nothing_runs_anywhere(plan):
    made = plan(api=NODES, etcd=NODES, fresh=True)
    assert (made["serving"], made["installed"]) == (False, False)


@pytest.mark.parametrize(
    ("said", "scheduled", "mode"),
    [("manual", True, "renewals"), ("manual", False, "automatic"), ("automatic", True, "automatic")],
)
def test_a_scheduled_run_leaves_all_but_renewals_to_the_operator_if_he_said_so(node, resolve, said, scheduled, mode):
    node.fake("saltutil.cmd", return_value={})
    cfg = resolve({"rollout": {"mode": said}}, node=None)
    assert node.core["master.order.plan"](cfg, scheduled=scheduled)["mode"] == mode


# -- the controllers change -------------------------------------------------------------------------------------------

PLACES = {name: f"10.8.0.10{number}" for number, name in enumerate(NODES, 1)}
MARK = {"state": "founded", "nodes": PLACES, "members": {name: name[-1] * 4 for name in NODES}}


def test_without_a_change_of_controllers_nobody_leaves(plan):
    membership = plan(mark=MARK)["membership"]
    assert (membership["said"], membership["before"], membership["after"], membership["leaving"]) == ([], False, False, [])


def test_an_empty_machine_goes_first_and_its_member_is_replaced(plan):
    change = {"how": "remove", "minion": "controller-2", "said": "member 2222 of controller-2 has to leave"}
    made = plan(api=["controller-2"], etcd=["controller-2"], blank=["controller-2"], mark=MARK, changes=[change])
    membership = made["membership"]
    assert made["serving"] is True
    assert made["phases"][0][1][0] == "controller-2"
    assert (membership["replace"], membership["before"], membership["said"]) == (["controller-2"], True, [change["said"]])
    assert membership["keeper"] != "controller-2"


def test_data_that_the_operator_calls_lost_are_part_of_the_plan(plan):
    """The master would not know the id of the member that takes the place otherwise."""
    change = {"how": "remove", "minion": "controller-2", "said": "member 2222 of controller-2 has to leave"}
    said = {"etcd": ["controller-2"], "mark": MARK, "rollout": {"replace": ["controller-2"]}}
    membership = plan(**said, empty=["controller-2"], changes=[change])["membership"]
    assert (membership["replace"], membership["before"], membership["changes"]) == (["controller-2"], True, True)


def test_a_member_that_has_its_data_stays_although_it_is_still_named_as_lost(plan):
    """The line may be of months ago, and its etcd has only stopped."""
    membership = plan(etcd=["controller-2"], mark=MARK, rollout={"replace": ["controller-2"]})["membership"]
    assert (membership["replace"], membership["before"]) == ([], False)
    assert "controller-2 has data in /var/lib/etcd/member, so its member stays" in membership["said"][0]
    assert membership["fault"] == ""


def test_a_master_that_joins_lists_cannot_shorten_one_for_controllers_so_it_is_refused(plan, node, monkeypatch):
    monkeypatch.setitem(node.opts, "pillar_merge_lists", True)
    fault = plan(etcd=["controller-2"], mark=MARK, rollout={"replace": ["controller-2"]})["membership"]["fault"]
    assert "take controller-2 out of this list" in fault and "pillar_merge_lists" in fault
    assert plan(empty=["controller-2"], mark=MARK, rollout={"replace": ["controller-2"]})["membership"]["fault"] == ""


def test_machines_with_other_minion_ids_count_for_the_quorum(plan):
    declared = {"controller-2": None, "controller-3": None, "another": "10.8.0.102", "one-more": "10.8.0.103"}
    assert plan(mark=MARK, controllers=declared, etcd=["another"])["serving"] is True
    assert plan(mark=MARK, controllers=declared, etcd=["another", "one-more"])["serving"] is False


def test_a_controller_that_is_not_declared_any_more_leaves(plan):
    change = {"how": "release", "minion": "controller-3", "said": "member 3333 of controller-3 has to leave"}
    membership = plan(mark=MARK, changes=[change], controllers={"controller-3": None})["membership"]
    assert (membership["leaving"], membership["after"], membership["before"]) == (["controller-3"], True, False)
    assert membership["said"] == [change["said"]]


def test_one_that_leaves_and_does_not_answer_is_told_with_what_to_do_later(plan):
    membership = plan(mark=MARK, controllers={"controller-3": None}, unreachable=["controller-3"])["membership"]
    assert membership["leaving"] == []
    assert "`salt controller-3 state.apply kubernetes_controller.clean`" in membership["said"][0]


def test_a_machine_that_was_installed_again_has_nothing_that_a_rollout_could_clean(plan):
    membership = plan(mark=MARK, controllers={"controller-3": None}, again=["controller-3"])["membership"]
    assert membership["leaving"] == []


def test_a_copy_that_was_restored_elsewhere_cleans_no_controller_of_the_original(plan):
    elsewhere = {**dict.fromkeys(NODES), "drill-1": "10.8.0.201"}
    copy = {"mark": {**MARK, "members": {}}, "controllers": elsewhere, "etcd": ["drill-1"], "api": ["drill-1"]}
    assert plan(**copy)["membership"]["leaving"] == []
    assert plan(**{**copy, "api": ["drill-1", *NODES]})["membership"]["leaving"] == NODES


SHARED = {"managed": True, "address": "10.8.0.100"}


def test_who_is_new_or_has_moved_shares_the_address_when_the_others_know_it(plan):
    moved = {"controller-3": "10.8.0.113", "controller-4": "10.8.0.104"}
    assert plan(mark=MARK, endpoint=SHARED, controllers=moved)["unknown"] == [*moved]
    assert plan(mark=MARK, endpoint=SHARED, controllers={"controller-3": None, "another": "10.8.0.103"})["unknown"] == []
    assert plan(mark=MARK, controllers=moved)["unknown"] == plan(endpoint=SHARED)["unknown"] == []


@pytest.mark.parametrize(("silent", "evicted", "left"), [([], [], True), (NODES[2:], [], False), (NODES[2:], NODES[2:], True)])
def test_one_that_is_off_may_come_back_with_the_shared_address_unless_it_was_evicted(plan, node, silent, evicted, left):
    node.fake("master.minions.rejected", return_value=evicted)
    gone = {"controller-2": "10.8.0.112", "controller-3": None}
    membership = plan(mark=MARK, endpoint=SHARED, controllers=gone, unreachable=silent)["membership"]
    assert membership["left"] == ["10.8.0.102"] + ["10.8.0.103"] * left


@pytest.fixture
def worker(resolve, tmp_path):
    """Return a function: a worker that was made for this URL (default: the first controller's), below the directory returned."""

    def made(server=""):
        cfg = resolve({"pki": {"directory": str(tmp_path)}}, node=None)
        share = tmp_path / "hosts/worker-1/kubernetes_worker"
        share.mkdir(parents=True, exist_ok=True)
        (share / "kubelet.crt").touch()
        for path, text in workers.texts(cfg, "worker-1", "10.8.0.201", server).items():
            Path(path).write_text(text)
        return {"directory": str(tmp_path)}

    return made


def test_a_controller_to_which_workers_lead_is_not_removed(plan, worker):
    gone = {"mark": MARK, "controllers": {"controller-1": None}, "pki": worker()}
    said = plan(**gone)["membership"]["fault"]
    assert "controller-1 is not declared any more" in said
    assert "(worker-1)" in said
    assert '"ignore": ["names"]' in said
    fine = [
        {"rollout": {"ignore": ["names"]}},
        {"api": ["controller-1"]},
        {"unreachable": ["controller-1"]},
        {"controllers": {"controller-2": None}},
        {"controllers": {"controller-1": None, "another": "10.8.0.101"}},
    ]
    assert [plan(**{**gone, **one})["membership"]["fault"] for one in fine] == [""] * len(fine)
    worker("https://[fd00::1]:6443")
    assert plan(**gone)["membership"]["fault"] == ""


def test_a_machine_with_another_minion_id_is_none_that_leaves(plan):
    declared = {"controller-3": None, "another": "10.8.0.103"}
    assert plan(mark=MARK, controllers=declared)["membership"]["leaving"] == []


def test_what_has_another_address_goes_before_those_that_stay(plan):
    made = plan(mark=MARK, controllers={"controller-3": "10.8.0.113"})
    assert made["phases"][1][1] == ["controller-3", "controller-1", "controller-2"]
