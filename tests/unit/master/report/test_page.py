"""The page of a rollout's record: what is on it, and that nothing a node says is more than text there."""

import html.parser
import json

import pytest

from k8s_core.master.report import changes, page
from k8s_core.model.util import clock
from tests.support import ROOT

STARTED = "2026-11-24T20:54:19Z"
DIGEST = {"old": "8ec40bbe06dfb56a", "new": "abc77f5a918ab38a"}
CHANGED = {"generation": DIGEST, "flags": {"v": {"old": "2", "new": "3"}}, "process": "restart (flag v)"}


def told(after_s, step, ok=None, component="kube-scheduler", node="controller-1"):
    return {"after_s": after_s, "node": node, "component": component, "step": step, "said": f"of {step}", "ok": ok}


def row(node="controller-1", result="new serving", **facts):
    return {
        "node": node, "component": "kube-scheduler", "from": None, "to": None, "process": "restart (flag v)", "seconds": 1.0,
        "away_s": 0.5, "result": result, "step": "done", "changes": CHANGED, **facts,
    }  # fmt: skip


def wave(number, nodes, after_s, seconds=10.0, result="passed", action="reboot"):
    began = clock.epoch(STARTED) + after_s
    return {"action": action, "number": number, "nodes": nodes, "began": began, "seconds": seconds, "result": result}


@pytest.fixture
def data():
    """A record with something of everything."""
    ending = {"days": 9, "until": "2026-12-03", "subject": "CN=a"}
    return {
        "jid": "1", "what": "rollout", "pids": [1], "test": False, "started": STARTED, "seconds": 40.0, "result": "failed",
        "retcode": 1, "nodes": ["controller-1", "controller-2"], "rows": [row(), row("controller-2", "old serving")],
        "progress": [
            told(2.0, "rehearsal", component="kube-apiserver, kube-scheduler"),
            told(10.0, "rehearsal", ok=True, component="kube-apiserver, kube-scheduler"),
            told(20.0, "turn"), told(22.0, "take_up"), told(25.0, "remember"), told(26.0, "done", ok=True),
            told(30.0, "gate", node="controller-2"), told(31.0, "failed", ok=False, node="controller-2"),
        ],
        "steps": [{"name": "a step", "seconds": 2.0, "result": False, "nodes": ["controller-2"], "after_s": 1.0}],
        "failures": [{"node": "controller-2", "state": "kube-scheduler runs as declared", "said": "its journal: unknown flag"}],
        "unknown": [{"node": "controller-1", "state": "tls.crt", "said": "not made yet"}],
        "others": [{"node": "controller-1", "state": "links", "said": "kubectl was linked"}],
        "not_started": ["the rest"],
        "rolls": [{"action": "reboot", "waves": [["w1", "w2"], ["w3"], ["w4"]], "blockers": []}],
        "waves": [wave(1, ["w1", "w2"], 10.0), wave(2, ["w3"], 20.0, result="failed")],
        "set_aside": {"w2": "its drain timed out", "w5": "its minion is silent", "w6": "its minion is silent"},
        "certificates": {
            "controller-1": {"etcd": {"peer.crt": {**ending, "days": 364}, "server.crt": ending}},
            "master": {"admin": {"old.crt": "12 days, until 2026-12-07 (CN=a)", "broken.crt": dict.fromkeys(ending)}},
        },
    }  # fmt: skip


class Reader(html.parser.HTMLParser):
    """Collects elements with their attributes, and text."""

    def __init__(self, text):
        super().__init__()
        self.elements, self.text = [], ""
        self.feed(text)
        self.close()

    def handle_starttag(self, tag, attributes):
        self.elements.append((tag, dict(attributes)))

    def handle_data(self, text):
        self.text += text


def test_the_page_tells_what_changed_what_failed_and_what_ends(data):
    text = Reader(page.build(data, "It FAILED.")).text
    for said in (
        "It FAILED.", "FAILED on controller-2: kube-scheduler runs as declared", "its journal: unknown flag",
        "- --v=2", "+ --v=3",
        "ready, down for 0.5 s", "restart (flag v)", "kubectl was linked", "not started", "tls.crt",
    ):  # fmt: skip
        assert said in text, said
    certificates = text[text.index("Certificates by days left") :]
    places = [certificates.index(name) for name in ("etcd: server.crt", "etcd: peer.crt", "admin: broken.crt")]
    assert places == sorted(places)
    assert "12 days, until 2026-12-07" in certificates  # as release 0.1.0 told it


def planted(value, text):
    """Return a record in which each text that a node could have said is another one."""
    if isinstance(value, dict):
        return {key: planted(one, text) for key, one in value.items()} | ({text: text} if "flags" in value else {})
    if isinstance(value, list):
        return [planted(one, text) for one in value]
    return text if isinstance(value, str) else value


@pytest.mark.parametrize(
    "text",
    ["<script>alert(1)</script>", "\"'><img src=x onerror=alert(1)>", "</style></pre><b onclick='x'>", "&lt;i&gt;\u202e\x1b[2J"],
)
def test_whatever_a_node_says_is_text(data, text):
    expected, found = Reader(page.build(data, "as said")), Reader(page.build(planted(data, text), text))
    assert {tag for tag, _ in found.elements} <= {tag for tag, _ in expected.elements}
    assert {name for _, attributes in found.elements for name in attributes} <= {
        "lang", "charset", "http-equiv", "content", "name", "class", "style", "title",
    }  # fmt: skip
    assert "\x1b" not in found.text
    assert "\u202e" not in found.text
    assert found.text.count(text.replace("\u202e\x1b", "??")) > 10


def test_the_page_needs_nothing_from_elsewhere_and_forbids_scripts(data):
    text = page.build(data, "")
    (policy,) = [one["content"] for _, one in Reader(text).elements if one.get("http-equiv") == "Content-Security-Policy"]
    assert policy.startswith("default-src 'none'; style-src 'unsafe-inline'")
    assert "script-src" not in policy
    assert not any(word in text for word in ("src=", "href=", "url(", "@import", "<script", "http://", "https://"))


def stretches(data, component, node="controller-1"):
    lane = [one for one in data["progress"] if one["node"] == node and component in one["component"]]
    return [(kind, start, stop) for kind, start, stop, _ in page._stretches(lane, data["seconds"])]


def test_the_time_line_tells_work_waiting_interruption_and_service_apart(data):
    assert stretches(data, "kube-scheduler") == [
        ("ready", 2.0, 10.0), ("lock", 20.0, 22.0), ("away", 22.0, 25.0), ("good", 25.0, 26.0), ("good", 26.0, 40.0),
    ]  # fmt: skip
    assert stretches(data, "kube-apiserver") == [("ready", 2.0, 10.0)]
    assert stretches(data, "kube-scheduler", "controller-2") == [("away", 30.0, 31.0), ("bad", 31.0, 40.0)]


def test_after_a_failure_the_former_generation_is_shown_to_serve_again():
    lane = [told(30.0, "gate"), told(31.0, "go_back"), told(35.0, "failed", ok=False)]
    assert [one[:3] for one in page._stretches(lane, 40.0, old_serves=True)] == [
        ("away", 30.0, 31.0), ("bad", 31.0, 35.0), ("good", 35.0, 40.0),
    ]  # fmt: skip


def test_the_time_line_goes_from_the_first_that_is_interrupted_to_the_last(data):
    text = page.build(data, "")
    names = [
        f"<b>{name}</b>"
        for name in ("controller-1  kube-scheduler", "controller-2  kube-scheduler", "controller-1  kube-apiserver")
    ]
    assert sorted(names, key=text.index) == names  # the last one was only rehearsed


@pytest.mark.parametrize(
    ("end", "marks"),
    [(0.5, ["0 s"]), (40.8, ["0 s", "10 s", "20 s", "30 s"]), (700, ["0 min", "2 min", "4 min", "6 min", "8 min", "10 min"])],
)
def test_the_time_line_has_a_few_marks_at_round_times(end, marks):
    assert [Reader(mark).text for mark in page._marks(end)] == marks
    assert len(list(page._marks(1e6))) < 5


def step_lane(data):
    """Return the title and the style of each segment in the lane of the master's steps."""
    return [(one["title"], one["style"]) for _, one in Reader(page.build(data, "")).elements if one.get("class") == "step"]


def test_the_time_line_shows_each_step_that_is_long_enough_to_see(data):
    data["steps"].append({"name": "a moment", "seconds": 0.1, "result": True, "nodes": [], "after_s": 3.0})
    assert step_lane(data) == [("a step, 2 s", "left:2.50%;width:5.00%")]


def test_page_of_a_first_rollout_calls_no_worker_a_controller_and_shows_its_preparation():
    data = json.loads((ROOT / "tests/contract/releases/1.1.1.record.json").read_text())
    assert "Machines: controller-1, worker-1, worker-2." in page.build(data, "")
    assert {
        "Install the container runtime and the kernel settings, 16 s",
        "Start the kubelet on worker-1, worker-2, 19 s",
    } <= {title for title, _ in step_lane(data)}


@pytest.mark.parametrize(
    ("files", "days", "colour"),
    [
        (["admin.crt"], 29, "good"), (["admin.crt"], 10, "good"), (["admin.crt"], 9, "lock"), (["admin.crt"], 4, "bad"),
        (["kubernetes-ca.crt"], 60, "good"), (["kubernetes-ca.crt"], 59, "lock"), (["kubernetes-ca.crt"], 13, "bad"),
        (["admin.crt", "kubernetes-ca.crt"], 29, "lock"),
    ],
)  # fmt: skip
def test_admin_certificate_gets_a_warning_colour_only_once_it_is_due(data, files, days, colour):
    data["certificates"] = {"master": {"admin": dict.fromkeys(files, {"days": days, "until": "2026-12-03"})}}
    table = page.build(data, "").partition("Certificates by days left")[2]
    assert [one["class"] for tag, one in Reader(table).elements if tag == "i"] == [colour]


def node_lanes(data):
    """Return the text of each node's lane, and the class and style of its bars."""
    lanes = [Reader(part.partition("</div>")[0]) for part in page.build(data, "").split('<div class="node">')[1:]]
    return [(lane.text, [(one["class"], one["style"]) for tag, one in lane.elements if tag == "i"]) for lane in lanes]


@pytest.mark.parametrize("has_controllers", [True, False])
def test_each_node_has_a_lane_with_a_bar_for_its_wave(data, has_controllers):
    data["progress"] = data["progress"] if has_controllers else []
    assert node_lanes(data) == [
        ("w1wave 1, reboot, passed", [("good", "left:25.00%;width:25.00%")]),
        ("w2wave 1, reboot, passed; set aside", [("good", "left:25.00%;width:25.00%")]),
        ("w3wave 2, reboot, failed", [("bad", "left:50.00%;width:25.00%")]),
    ]
    assert "Waves of the reboot: 2 begun, 3 expected." in page.build(data, "")


def test_node_in_two_rolls_has_one_lane_and_an_open_wave_lasts_until_the_end(data):
    data["waves"] = [wave(1, ["w1"], 0.0, action="update"), wave(1, ["w1"], 30.0, 0.0, "unfinished")]
    bars = [("good", "left:0.00%;width:25.00%"), ("away", "left:75.00%;width:25.00%")]
    assert node_lanes(data) == [("w1wave 1, update, passed; wave 1, reboot, unfinished", bars)]


def test_nodes_that_were_set_aside_are_listed_by_reason(data):
    text = Reader(page.build(data | {"waves": []}, "")).text
    assert "Nodes set aside: 3w2its drain timed outw5, w6its minion is silent" in text


def test_no_node_of_a_large_cluster_is_cut_off(data):
    names = [f"worker-{number:03}.rack.example.com" for number in range(200)]
    data["waves"] = [wave(number + 1, names[8 * number : 8 * number + 8], 100.0 * number, 100.0) for number in range(25)]
    data["set_aside"] = dict.fromkeys(names, "it cannot download")
    lanes = node_lanes(data)
    assert [text.partition("wave")[0] for text, _ in lanes] == names
    assert lanes[-1][1] == [("good", "left:96.00%;width:4.00%")]  # although the record's own duration is out of date
    assert ", ".join(names) in Reader(page.build(data, "")).text


def test_a_record_of_an_older_release_is_a_page_too(data):
    for key in ("progress", "others", "unknown", "rolls", "waves", "set_aside"):
        del data[key]
    for one in data["rows"]:
        del one["changes"]
    del data["steps"][0]["after_s"]
    assert "restart (flag v)" in page.build(data, "")


@pytest.mark.parametrize("strange", [7, None, ["x"], {"x": {"y": 1}}, "text"])
def test_facts_of_an_unexpected_type_do_not_prevent_the_page(data, strange):
    names = ("process", "seconds", "away_s", "result", "step", "changes", "component")
    variants = [{"rows": [row(**{name: strange})]} for name in names]
    variants += [{"certificates": {"controller-1": value}} for value in (strange, {"etcd": {"a.crt": strange}})]
    for variant in variants:
        assert "its journal: unknown flag" in page.build(data | variant, "")


@pytest.mark.parametrize(
    ("change", "lines"),
    [
        ({"release": {"old": "1.36.1", "new": "1.37.2"}}, ["- release: 1.36.1", "+ release: 1.37.2"]),
        ({"flags": {"v": {"old": None, "new": "3"}}}, ["+ --v=3"]),
        ({"flags": {"issuer": {"old": ["a", "b"], "new": "a"}}}, ["- --issuer=a", "- --issuer=b", "+ --issuer=a"]),
        ({"files": {"encryption.yaml": "changed (secret, not shown)"}}, ["  encryption.yaml: changed (secret, not shown)"]),
        ({"files": {"a.yaml": "--- live\n+++ declared\n@@ -1 +1 @@\n-a: 1\n+a: 2"}}, ["  a.yaml:", "- a: 1", "+ a: 2"]),
        ({"files": {"ca.crt": "added"}}, ["+ ca.crt: added"]),
        ({"owners": {"/a": {"old": "root", "new": "etcd"}}}, ["- /a: root", "+ /a: etcd"]),
        ({"generation": DIGEST, "process": "restart"}, []),
        ({"unit": "not enabled"}, ["  unit: not enabled"]),
        ({"unit": "--- a\n+++ b"}, ["  unit:"]),
        ("said by hand", []),
    ],
)  # fmt: skip
def test_changes_are_lines_of_a_diff(change, lines):
    assert [*changes.lines(json.loads(json.dumps(change)))] == lines
