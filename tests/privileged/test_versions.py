"""Versions and clocks: the rules as a table, and the asking against real TLS servers on the loopback."""

import http.server
import json
import time

import pytest

from k8s_core.machine.clients import neighbours
from k8s_core.machine.clients.neighbours import Neighbour
from k8s_core.machine.generation import disk, store
from k8s_core.machine.preflight import suite, versions
from k8s_core.model.checks import skew

A, C, S = "kube-apiserver", "kube-controller-manager", "kube-scheduler"


@pytest.mark.parametrize(
    ("declared", "live", "others", "says"),
    [
        ({A: "1.37.2"}, {}, {}, []),
        ({A: "1.37.2"}, {A: None}, {"b": None}, []),
        ({A: "1.37.2"}, {A: "1.37.2"}, {"b": "1.37.2"}, []),
        ({A: "1.37.2"}, {A: "1.36.3"}, {"b": "1.36.3"}, []),
        ({A: "1.37.1"}, {A: "1.37.2"}, {"b": "1.37.2"}, []),
        (
            {A: "1.37.2"},
            {A: "1.35.4"},
            {},
            ["2 minor releases from the live 1.35.4; one at a time is supported, go to 1.36"],
        ),
        (
            {A: "1.38.0"},
            {A: "1.35.4"},
            {},
            ["3 minor releases from the live 1.35.4; one at a time is supported, go to 1.36"],
        ),
        (
            {A: "1.37.2"},
            {A: "1.35.4"},
            {"b": "1.37.1"},
            ["is supported, but b has 1.37.1 already: leave the release as it is"],
        ),
        ({A: "1.37.2", S: "1.37.2"}, {A: "1.36.3", S: "1.35.0"}, {}, ["kube-scheduler 1.37.2 is 2 minor releases"]),
        ({A: "1.36.3"}, {A: "1.37.2"}, {}, ["kube-apiserver 1.36.3 would be a minor-release downgrade, 1.37.2 is live"]),
        ({A: "1.35.3"}, {A: "1.37.2"}, {}, ["would be a minor-release downgrade", "go to 1.36 first"]),
        ({A: "1.37.2"}, {}, {"b": "1.35.4", "c": "1.36.3"}, ["would be more than one minor release from that of b (1.35.4)"]),
        ({A: "1.35.4"}, {A: "1.36.3"}, {"b": "1.37.2"}, ["would be a minor-release downgrade", "from that of b (1.37.2)"]),
        ({C: "1.37.2"}, {A: "1.36.3", C: "1.36.3"}, {}, ["kube-controller-manager 1.37.2 would be newer than this controller's"]),
        ({A: "1.37.2", C: "1.37.2", S: "1.37.2"}, {A: "1.36.3", C: "1.36.3", S: "1.36.3"}, {}, []),
        (
            {A: "1.36.3", C: "1.36.3", S: "1.36.3"},
            {A: "1.37.2", C: "1.37.2", S: "1.36.3"},
            {},
            ["release: kube-apiserver, kube-controller-manager 1.36.3 would be a minor-release downgrade, 1.37.2 is live"],
        ),
        ({A: "2.0.0"}, {A: "1.37.2"}, {}, ["963 minor releases"]),
        ({A: "1.37.0-rc.1"}, {A: "1.36.3"}, {}, []),
        ({"etcd": "3.7.3"}, {"etcd": "3.5.9"}, {}, ["kubernetes_controller:etcd:release: etcd 3.7.3 is 2 minor"]),
        ({"etcd": "3.6.1"}, {"etcd": "3.7.3"}, {}, ["etcd 3.6.1 would be a minor-release downgrade"]),
    ],
)
def test_releases_move_as_the_version_skew_policy_says(declared, live, others, says):
    found = skew.version_refusals(declared, live, others)
    assert len(found) == len(says), found
    for part in says:
        assert any(part in line for line in found), found
    assert all(line.startswith("kubernetes_controller:") and '{"rollout": {"ignore": [' in line for line in found)
    assert skew.version_refusals(declared, live, others, ["skew", "downgrade"]) == []


def test_refusal_of_an_etcd_downgrade_explains_before_it_names_the_override():
    (said,) = skew.version_refusals({"etcd": "3.6.16"}, {"etcd": "3.7.3"}, {})
    before, _, after = said.partition("run `etcdctl downgrade enable 3.6` on one controller, and wait until ")
    assert "3.7.3 is live" in before
    assert '"ignore"' not in before
    assert "shows storageVersion 3.6.0 for each member. Only then override this check. To override this for one run: " in after
    (said,) = skew.version_refusals({A: "1.36.3"}, {A: "1.37.2"}, {})
    assert "etcdctl" not in said


def test_each_refusal_is_overruled_by_its_own_word():
    both = ({A: "1.35.3"}, {A: "1.37.2"}, {})
    assert ["downgrade" in line for line in skew.version_refusals(*both, ignore=["skew"])] == [True]
    assert ['"skew"' in line for line in skew.version_refusals(*both, ignore=["downgrade"])] == [True]


@pytest.mark.parametrize(
    ("live", "release", "refused"), [("1.36.3", "1.37.2", True), ("1.37.0", "1.37.2", False), (None, "1.37.2", False)]
)
def test_nothing_gets_newer_than_the_api_server_that_is_live(node, components, live, release, refused):
    node.fake(disk.release, return_value=live)
    component = {**components()[S], "release": release}
    said = versions.newer_than_api(component)
    assert bool(said) is refused
    assert versions.newer_than_api({**component, "ignore": ["skew"]}) is None
    assert versions.newer_than_api(components()[A]) is None


@pytest.mark.parametrize(("seconds", "refused"), [(0, False), (4, False), (-4, False), (7, True), (-7, True), (86400, True)])
def test_clocks_that_are_too_far_apart_are_named_both(seconds, refused):
    answer = Neighbour(clock=1000.0, here=1000.5 + seconds, serves=True)
    found = [
        finding.detail
        for finding in suite.clock_refusals({"controller-2": answer, "c": answer._replace(clock=None)}, 5, here="controller-1")
    ]
    assert bool(found) is refused
    for line in found:
        way = "ahead of" if seconds > 0 else "behind"
        assert line.startswith(f"the clock of controller-1 is {abs(seconds)} s {way} that of controller-2 (at most 5 s, ")
        enough = f'"rollout": {{"preflight": {{"max_clock_skew_s": {abs(seconds) + 2}}}}}'
        assert line.endswith(f"NTP. To override this for one run: pillar='{{\"kubernetes_controller\": {{{enough}}}}}'.")


@pytest.fixture
def api_server(https_server, authorities):
    """Return a function that starts an API server's front on the loopback: status, version and how wrong its clock is."""

    def start(status=200, version="v1.36.3", clock=0, names=("127.0.0.1",)):
        asked = []

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                asked.append((self.path, self.headers["X-Remote-User"], bool(self.connection.getpeercert())))
                body = json.dumps({"gitVersion": version}).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def date_time_string(self, timestamp=None):
                return super().date_time_string(time.time() + clock)

        pair = authorities["kubernetes"].issue("kube-apiserver", ["serverAuth"], names)
        return https_server(Handler, pair, authorities["front-proxy"]), asked

    return start


@pytest.mark.parametrize("installed", [True, False])
def test_neighbours_are_asked_as_the_front_proxy_and_verified(node, components, api_server, installed):
    port, asked = api_server(clock=-60)
    component = components({"apiserver": {"port": port}})[A]
    component["neighbours"] = {"controller-2": "127.0.0.1"}
    generation, directory = node.run(store.prepare, component), None
    if installed:
        store.promote(component["home"], generation)
    else:
        assert neighbours.neighbours(component) == {}
        directory = f"{component['home']}/generations/{generation}"
    answer = neighbours.neighbours(component, directory)["controller-2"]
    assert asked == [("/version", "kubernetes-controller-formula", True)]
    assert (answer.release, answer.serves, answer.message) == ("1.36.3", True, "")
    assert answer.here - answer.clock == pytest.approx(60, abs=2)


@pytest.mark.parametrize(
    ("answers", "says", "serves"),
    [
        ({"status": 403}, "/version returned 403", True),
        ({"names": ["10.9.9.9"]}, "CERTIFICATE_VERIFY_FAILED", False),
        (None, "refused", False),
    ],
)
def test_a_neighbour_that_does_not_tell_is_no_traceback(node, components, api_server, answers, says, serves):
    port, _ = api_server(**(answers or {}))
    component = components({"apiserver": {"port": port if answers else 1}})[A]
    component["neighbours"] = {"controller-2": "127.0.0.1"}
    store.promote(component["home"], node.run(store.prepare, component))
    answer = neighbours.neighbours(component)["controller-2"]
    assert (answer.release, answer.serves) == (None, serves)
    assert says in answer.message
