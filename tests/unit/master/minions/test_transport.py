"""How long the master waits for a job, and which events count. Client, bus and clock are fakes; tests/salted has real ones."""

from types import SimpleNamespace
from unittest import mock

import pytest
from salt.exceptions import SaltClientError

from k8s_core.errors import FormulaError
from k8s_core.master.minions import minion_keys, remote
from k8s_core.master.minions import transport as transports
from k8s_core.master.minions.transport import BUSY_S, Transport
from k8s_core.model.controllers.status import PROGRESS
from k8s_core.model.runs.view import DEPLOYED, VIEW

FIND_JOB = "saltutil.find_job"


class Salt:
    """Salt's client, its bus, and the clock. ``minions`` has a function for each that gets the jobs, and sends events."""

    def __init__(self):
        self.opts = {"timeout": 5, "gather_job_timeout": 10}
        self.now, self.events, self.jobs, self.minions, self.connected, self.destroyed = 0.0, [], [], {}, True, 0

    def send(self, tag, data, after_s=0):
        self.events.append((self.now + after_s, {"tag": tag, "data": data}))
        self.events.sort(key=lambda event: event[0])

    def respond(self, node, jid, value, after_s=0):
        self.send(f"salt/job/{jid}/ret/{node}", {"id": node, "jid": jid, "return": value}, after_s)

    def published(self):
        return [(job.function, job.nodes) for job in self.jobs if job.function != FIND_JOB]

    def run_job(self, tgt, fun, arg, tgt_type, kwarg, start_event):
        job = SimpleNamespace(jid=str(len(self.jobs) + 1), nodes=tgt, function=fun, arguments=arg, keywords=kwarg)
        self.jobs.append(job)
        for node in self.minions.keys() & tgt:
            self.minions[node](node, job)
        return {"jid": job.jid, "minions": tgt}

    def connect_pub(self, timeout):
        return self.connected

    def get_event(self, wait, full):
        assert self.now < 3600, "it waits for ever"
        if self.events and self.events[0][0] <= self.now:
            return self.events.pop(0)[1]
        self.now += wait
        return None

    def destroy(self):
        self.destroyed += 1

    def monotonic(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds

    def working(self, seconds=0, value="done", misses=0, dies_at=None):
        """Return a minion that needs so long for a job, after it has missed the first ``misses``."""
        missed, running = [], {}

        def minion(node, job):
            if dies_at is not None and self.now >= dies_at:
                return
            if job.function == FIND_JOB:
                self.respond(node, job.jid, {"jid": job.arguments[0]} if job.arguments[0] in running else {})
            elif len(missed) < misses:
                missed.append(job)
            else:
                running[job.jid] = job
                self.send(f"salt/job/{job.jid}/start/{node}", {"id": node, "jid": job.jid})
                if dies_at is None:
                    self.respond(node, job.jid, value, seconds)

        return minion


@pytest.fixture
def salt(monkeypatch):
    salt = Salt()
    monkeypatch.setattr("salt.client.get_local_client", lambda path: salt)
    monkeypatch.setattr("salt.utils.event.get_event", lambda node, opts, listen: salt)
    monkeypatch.setattr(transports, "time", salt)
    monkeypatch.setattr(minion_keys, "known", lambda opts: {"minions": ["a", "b"], "minions_pre": ["pending"]})
    return salt


@pytest.fixture
def transport(salt):
    return Transport({"conf_file": "master"})


@pytest.mark.parametrize("value", [None, False, "text", {"a": 1}])
def test_any_value_is_a_response(salt, transport, value):
    salt.minions = {"a": salt.working(value=value)}
    assert transport.call(["a"], "test.echo") == {"a": value}
    assert (salt.now, len(salt.jobs)) == (0, 1)


def test_silent_minion_is_waited_for_once(salt, transport):
    salt.minions = {"a": salt.working()}
    assert transport.call(["a", "b"], "test.ping") == {"a": "done"}
    waited_s = salt.now
    assert 10 < waited_s < 15
    assert transport.apply(["a", "b"], ["x"], {}, test=False) == {"a": "done", "b": None}
    assert transport.call(["b"], "test.ping") == {}
    assert (salt.now, salt.published()) == (waited_s, [("test.ping", ["a", "b"]), ("state.sls", ["a"])])


@pytest.mark.parametrize(("setting", "argument", "expected"), [(60, 0, 60), (60, 5, 5)])
def test_timeout_of_master_and_caller(salt, transport, setting, argument, expected):
    salt.opts["timeout"] = setting
    transport.call(["a"], "test.ping", timeout_s=argument)
    assert salt.now == pytest.approx(expected, abs=0.5)


def test_minion_without_an_accepted_key_is_not_waited_for(salt, transport):
    assert transport.call(["pending", "unknown"], "test.ping") == {}
    assert (salt.now, salt.jobs) == (0, [])


def test_minion_behind_a_syndic_needs_no_key(salt):
    salt.minions = {"far": salt.working()}
    assert Transport({"conf_file": "master", "order_masters": True}).call(["far"], "test.ping") == {"far": "done"}


def test_busy_minion_has_no_time_limit(salt, transport):
    salt.minions = {"a": salt.working(), "b": salt.working(900)}
    waits = set()
    transport.on_wait = lambda nodes, activity: waits.add((*nodes, activity))
    assert transport.call(["a", "b"], "test.sleep", activity="sleeping") == {"a": "done", "b": "done"}
    assert salt.published() == [("test.sleep", ["a", "b"])]
    assert {node for job in salt.jobs[1:] for node in job.nodes} == {"b"}
    assert ("b", "sleeping") in waits


@pytest.mark.parametrize(
    ("setting", "probes"), [({"timeout": 5}, range(25, 31)), ({"timeout": 180}, [2]), ({"gather_job_timeout": 35}, range(13, 16))]
)
def test_longer_timeout_spares_a_slow_minion_most_probes(salt, transport, setting, probes):
    salt.opts |= setting
    salt.minions = {"a": salt.working(150)}
    assert transport.call(["a"], "test.sleep") == {"a": "done"}
    assert sum(job.function == FIND_JOB for job in salt.jobs) in probes


def test_caller_can_give_up_on_a_busy_minion(salt, transport):
    salt.minions = {"a": salt.working(), "b": salt.working(900)}
    assert transport.call(["a", "b"], "test.sleep", give_up=lambda: salt.now > 30) == {"a": "done"}
    assert (round(salt.now), transport.silent) == (30, set())


def test_minion_that_dies_in_a_job_is_given_up(salt, transport):
    salt.minions = {"a": salt.working(dies_at=100)}
    assert transport.apply(["a"], ["x"], {}, test=False) == {"a": None}
    assert 100 < salt.now < 100 + BUSY_S + 1


def test_missed_call_is_published_again(salt, transport):
    salt.minions = {"a": salt.working(), "b": salt.working(misses=1)}
    assert transport.call(["a", "b"], "test.ping") == {"a": "done", "b": "done"}
    assert salt.published() == [("test.ping", ["a", "b"]), ("test.ping", ["b"])]


@pytest.mark.parametrize(("misses", "jobs", "seconds"), [(1, 2, 5), (0, 1, 3)], ids=["missed it", "runs it"])
def test_minion_that_starts_is_asked_at_once_whether_it_has_the_job(salt, transport, misses, jobs, seconds):
    salt.minions = {"a": salt.working(3, misses=misses)}
    salt.send("salt/minion/a/start", {"id": "a"}, after_s=2)
    assert transport.call(["a"], "test.sleep") == {"a": "done"}
    assert (len(salt.published()), salt.now) == (jobs, pytest.approx(seconds, abs=0.9))


def test_call_is_repeated_only_once(salt, transport):
    salt.minions = {"a": salt.working(misses=99)}
    assert transport.call(["a"], "test.ping") == {}
    assert len(salt.published()) == 2


def test_missed_state_run_is_not_repeated(salt, transport):
    salt.minions = {"a": salt.working(misses=1)}
    assert transport.apply(["a"], ["x"], {}, test=False) == {"a": None}
    assert len(salt.published()) == 1


def test_suspended_master_does_not_blame_the_minion(salt, transport):
    def suspend_once(nodes, activity):
        salt.now = max(salt.now, 500)

    salt.minions, transport.on_wait = {"a": lambda node, job: salt.respond(node, job.jid, True, 502)}, suspend_once
    assert transport.call(["a"], "test.ping") == {"a": True}


def test_only_progress_of_this_job_is_passed_on(salt, transport):
    salt.minions, passed = {"a": salt.working(1)}, []
    transport.on_progress = lambda node, event: passed.append((node, event["step"]))
    for node, event in (
        ("a", {"step": "own", "job": "1"}),
        ("a", {"step": "in a thread", "job": ""}),
        ("a", {"step": "of a plain state.apply", "job": "77"}),
        ("b", {"step": "of another cluster"}),
        ("a", "sent by hand"),
    ):
        salt.send(PROGRESS, {"id": node, "data": event})
    salt.send(PROGRESS, None)
    transport.apply(["a"], ["x"], {}, test=False)
    assert passed == [("a", "own"), ("a", "in a thread")]


def test_other_jobs_neither_answer_nor_prolong_the_wait(salt, transport):
    for second in range(300):
        salt.respond("a", "77", "for somebody else", second)
        salt.send(PROGRESS, {"id": "a", "data": {"job": "77"}}, second)
    assert transport.call(["a"], "test.ping") == {}
    assert salt.now < BUSY_S + 1


def test_environments_reach_state_runs_and_the_formulas_functions(salt):
    salt.minions, transport = {"a": salt.working()}, Transport({"conf_file": "master"}, "dev", "staging")
    environment = {"saltenv": "dev", "pillarenv": "staging"}
    transport.apply(["a"], ["x", "y"], {"key": 1}, test=True)
    transport.ask(["a"], remote.api.key_users(1, two=2))
    transport.call(["a"], "test.ping")
    assert [(job.function, job.arguments, job.keywords) for job in salt.jobs] == [
        ("state.sls", ["x,y"], {"pillar": {"key": 1, VIEW: DEPLOYED}, "test": True, "queue": transports.QUEUE, **environment}),
        ("k8s_api.run", ["key_users", {"args": [1], "kwargs": {"two": 2}, **environment}], {}),
        ("test.ping", [], {}),
    ]


def test_view_reaches_the_formulas_jobs_on_controllers(salt):
    view = {"source": "pillar", "run": "a"}
    salt.minions, transport = {"a": salt.working()}, Transport({"conf_file": "master"}, view=view)
    for call in (remote.controller.keep(), remote.api.listed(), remote.node.texts()):
        transport.ask(["a"], call)
    transport.apply(["a"], ["x"], {}, test=False)
    assert [job.arguments[2:] for job in salt.jobs[:-1]] == [[view], [view], []]
    assert salt.jobs[-1].keywords["pillar"] == {VIEW: view}


@pytest.mark.parametrize(
    ("view", "sls", "is_forced"),
    [
        (DEPLOYED, "kubernetes_controller.etcd", True),
        ({"source": "pillar", "run": "a"}, "kubernetes_controller", True),
        ({"source": "pillar"}, "kubernetes_controller", False),
        (DEPLOYED, "site.patches", False),
    ],
)
def test_only_states_with_a_stored_copy_run_while_the_pillar_does_not_render(salt, view, sls, is_forced):
    salt.minions = {"a": salt.working()}
    Transport({"conf_file": "master"}, view=view).apply(["a"], [sls], {}, test=False)
    assert salt.jobs[0].keywords.get("force", False) is is_forced


def test_stopped_master_is_an_error(salt, transport):
    salt.connected = False
    with pytest.raises(FormulaError, match="salt-master"):
        transport.call(["a"], "test.ping")
    assert (salt.jobs, salt.destroyed) == ([], 2)


@pytest.mark.parametrize("outcome", [SaltClientError("timed out"), {}])
def test_unpublished_job_is_an_error(salt, transport, outcome):
    salt.run_job = mock.Mock(side_effect=[outcome])
    with pytest.raises(FormulaError, match="salt-master"):
        transport.call(["a"], "test.ping")


@pytest.mark.parametrize(("setting", "responses"), [(5, {}), (180, {"a": "done"})])
def test_longer_timeout_raises_the_limit_of_a_job(salt, transport, setting, responses):
    salt.opts["timeout"], salt.minions = setting, {"a": salt.working(150)}
    with transport.limited(60):
        assert transport.call(["a"], "test.sleep") == responses
