"""From the members that etcd has to the declared controllers: which changes, in which order, and when one has to wait."""

import pytest

from k8s_core.model.etcd import transition

ALL = {f"controller-{number}": f"10.8.0.10{number}" for number in (1, 2, 3, 4, 5)}
SILENT, REFUSES, MUTE = "is silent", "refuses", "does not answer"


def controllers(*numbers, **moved):
    return {f"controller-{number}": moved.get(f"c{number}", f"10.8.0.10{number}") for number in numbers}


def known(*numbers):
    return {f"controller-{number}": [f"10.8.0.10{number}", f"{number}" * 4] for number in numbers}


def heard(*members):
    """What was heard of members (number, state): ``well``, ``leads``, ``learner``, ``added``, ``ill``, or why one is silent."""
    listed, asked = [], {}
    for number, state in members:
        url = f"https://10.8.0.10{number}:2379"
        name, started = f"controller-{number}", state != "added"
        listed.append(
            {
                "id": f"{number}" * 4,
                "name": name if started else "",
                "peer_urls": [f"https://10.8.0.10{number}:2380"],
                "client_urls": [url] if started else [],
                "learner": state in ("learner", "added"),
                "started": started,
            }
        )
        if state in (SILENT, REFUSES, MUTE, "added"):
            asked[url] = {"state": REFUSES if state == "added" else state, "reason": "timed out"}
        else:
            asked[url] = {
                "state": "answers", "reason": "", "member": f"{number}" * 4, "healthy": state != "ill", "leads": state == "leads",
            }  # fmt: skip
    return {"members": listed, "asked": asked}


WELL = [(1, "well"), (2, "leads"), (3, "well")]


@pytest.mark.parametrize(
    ("declared", "found", "lost", "expected"),
    [
        (controllers(1, 2, 3), WELL, (), []),
        (controllers(1, 2, 3), [(1, "leads")], (), ["add controller-2", "add controller-3"]),
        (controllers(1, 2, 3), [(1, "leads"), (2, "added")], (), ["add controller-2 2222", "add controller-3"]),
        (controllers(1, 2, 3), [(1, "leads"), (2, "learner")], (), ["vote controller-2 2222", "add controller-3"]),
        (controllers(1, 2, 3), [*WELL[:2], (3, REFUSES)], (), []),
        (
            controllers(1, 2, 3),
            [*WELL[:2], (3, REFUSES)],
            ["controller-3"],
            ["remove controller-3 3333", "add controller-3"],
        ),
        (controllers(1, 2, 3), WELL, ["controller-3"], []),
        (controllers(1, 2, 4), [*WELL[:2], (3, SILENT)], (), ["remove controller-3 3333", "add controller-4"]),
        (controllers(1, 2, 4), WELL, (), ["add controller-4", "release controller-3 3333"]),
        (controllers(1), WELL, (), ["release controller-3 3333", "release controller-2 2222"]),
        (
            controllers(1, 2, 3),
            [*WELL, (4, "well"), (5, SILENT)],
            (),
            ["remove controller-5 5555", "release controller-4 4444"],
        ),
        (controllers(1, 2, 3, c3="10.8.0.113"), WELL, (), ["move controller-3 3333"]),
        (controllers(1, 2, 3, c3="10.8.0.113"), [*WELL[:2], (3, SILENT)], (), ["move controller-3 3333"]),
        (
            controllers(1, 2, 3, c3="10.8.0.113"),
            [*WELL[:2], (3, SILENT)],
            ["controller-3"],
            ["remove controller-3 3333", "add controller-3"],
        ),
        ({"controller-1": "10.8.0.101", "controller-2": "10.8.0.102", "another": "10.8.0.103"}, WELL, (), []),
        (
            {"controller-1": "10.8.0.101", "controller-2": "10.8.0.102", "another": "10.8.0.103"},
            [*WELL[:2], (3, REFUSES)],
            ["another"],
            ["remove another 3333", "add another"],
        ),
        (controllers(2, 3), [(1, SILENT), *WELL[1:]], (), ["remove controller-1 1111"]),
        (controllers(1, 2, 3), [(9, "well"), *WELL], (), []),
        (controllers(1), [*WELL[:2], (3, MUTE)], (), ["release controller-3 3333", "release controller-2 2222"]),
    ],
    ids=[
        "as declared", "one becomes three", "one was added half", "a learner was left", "one restarts", "one has lost its data",
        "one that answers has lost nothing", "a dead one is exchanged", "one that lives is exchanged", "three become one",
        "five become three, one of them dead", "one moves", "one has moved, and is away", "a lost one comes at another address",
        "another minion id", "another minion id on an empty machine", "the first one is dead", "a stranger is listed first",
        "a slow one leaves before the leader",
    ],
)  # fmt: skip
def test_the_way_from_the_members_to_the_controllers(declared, found, lost, expected):
    changes = transition.changes(declared, heard(*found), known(1, 2, 3, 4, 5), lost)
    assert [f"{one.how} {one.minion} {one.member}".strip() for one in changes] == expected


def test_a_member_that_the_cluster_never_had_as_a_controller_is_left_alone():
    assert transition.changes(controllers(1, 2), heard(*WELL), known(1, 2)) == []
    assert transition.changes(controllers(1, 2), heard(*WELL), {"controller-3": ["3333"]})[0].how == "release"


def test_member_does_not_move_from_an_address_that_the_cluster_never_had():
    declared = controllers(1, 2, 3, c3="10.8.0.113")
    assert transition.changes(declared, heard(*WELL), {"controller-3": ["3333"]}) == []


def test_member_is_recognized_by_its_id_at_any_url():
    survey = heard((1, "well"))
    (response,) = survey["asked"].values()
    assert transition.heard_of(survey["members"][0], {"https://127.0.0.1:2379": response}) == response


def test_hindrance_names_each_unhealthy_voter():
    survey = heard((1, "leads"), (2, SILENT), (3, "ill"), (4, SILENT))
    del survey["asked"]["https://10.8.0.104:2379"]
    survey["members"][3]["name"] = ""
    change = transition.changes(controllers(1, 2, 3), survey, known(4))[0]
    reason = transition.hindrance(change, survey)
    assert "(controller-2: timed out; controller-3: answers; 4444: no response)" in reason


def test_the_operator_reads_what_happens_and_why():
    found = heard(*WELL[:2], (3, SILENT))
    said = list(map(str, transition.changes(controllers(1, 2, 4), found, known(1, 2, 3))))
    assert said == [
        "member 3333 of controller-3 has to leave (not declared any more, and does not respond)",
        "controller-4 has to join (it is declared)",
    ]


@pytest.mark.parametrize(
    ("declared", "found", "lost", "words"),
    [
        (controllers(1, 2, 3), [(1, "leads")], (), None),
        (controllers(1, 2), WELL, (), None),
        (controllers(1, 2, 4), [*WELL[:2], (3, SILENT)], (), None),
        (controllers(1, 2, 3, 4), [*WELL[:2], (3, SILENT)], (), "not all other voting members are healthy (controller-3"),
        (controllers(1, 2, 3, 4), [*WELL[:2], (3, "ill")], (), "not all other voting members are healthy (controller-3"),
        (controllers(1, 2), [(1, "leads"), (2, SILENT), (3, "well")], (), "not all other voting members"),
        (controllers(1), [(1, "leads"), (2, SILENT), (3, SILENT)], (), "1 of 3 voting members are healthy, 2 are needed"),
        (controllers(1, 2, 3, c3="10.8.0.113"), [*WELL[:2], (3, SILENT)], (), None),
        (controllers(1, 2, 3, c3="10.8.0.113"), [(1, "leads"), (2, SILENT), (3, "well")], (), "not all other voting members"),
        (controllers(1, 2, 3, 4), [*WELL, (4, "learner")], (), None),
        (controllers(1), [(1, "leads"), (2, SILENT)], (), "1 of 2 voting members are healthy, 2 are needed"),
    ],
    ids=[
        "add to one", "remove one that lives", "remove a dead one", "add beside a dead one", "add beside an ill one",
        "remove one that lives beside a dead one", "no quorum", "move one that is away", "move one beside a dead one",
        "a learner beside well ones", "one of two is dead",
    ],
)  # fmt: skip
def test_a_change_waits_while_it_could_cost_the_quorum(declared, found, lost, words):
    found = heard(*found)
    first = transition.changes(declared, found, known(1, 2, 3), lost)[0]
    why = transition.hindrance(first, found)
    assert why is None if words is None else words in why
