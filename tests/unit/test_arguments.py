"""The arguments of the runner: each is checked before anything begins, in the positional form of either release."""

import inspect
import json
import shlex

import pytest
import salt.minion
import salt.utils.args

from k8s_core.errors import ConfigError
from k8s_core.master import commands
from k8s_core.model import arguments, request

WITH_PILLAR = ("deploy", "renew", "rotate_service_account", "rotate_issuer", "rotate_encryption")


class Started(Exception):
    """The runner got as far as its workflow."""


@pytest.fixture
def salt_run(runner, monkeypatch):
    """Call the runner as salt-run parses a command line. Returns its error, or the fields of its request."""

    def start(wanted, declaration, what=None, answer=None):
        raise Started(vars(wanted))

    monkeypatch.setattr(commands, "run", start)

    def call(line):
        name, *words = shlex.split(line)
        function = getattr(runner, name)
        positional, keywords = salt.minion.load_args_and_kwargs(function, salt.utils.args.parse_input(words))
        try:
            return function(*positional, **keywords)
        except Started as started:
            return started.args[0]

    return call


@pytest.mark.parametrize(
    ("line", "argument"),
    [
        *((f"evict controller-4 confirm={word}", "confirm") for word in ("n", "N", "y", "flase", "2", "[]", "''")),
        ("evict controller-4 controller-5", "confirm"),
        ("evict", "minion"),
        ("evict controller-4 minion=controller-5", "minion"),
        *((f"evict controller-4 since={word}", "since") for word in ("yesterday", "24h", "2026-13-01", "9999-01-01", "17.12.26")),
        ("rotate_ca kubernetes overlap=False confirm=n", "confirm"),
        ("rotate_ca kubernetes overlap=n", "overlap"),
        ("rotate_ca kubernetes etcd", "until"),
        ("rotate_ca '{a: b}'", "authority"),
        ("rotate_service_account ignore_pods=maybe", "ignore_pods"),
        ("renew force=n", "force"),
        ("deploy tset=True", "tset"),
        ("deploy test=ture", "test"),
        *((f"{name} pillar={value}", "pillar") for name in WITH_PILLAR for value in ("rollout", "[a]", """'{"a": 1'""")),
        ("""deploy pillar='{"rollout": {"adopt": true}}'""", "pillar"),
        ("""deploy pillar='{"kubernetes_controler": {}}'""", "pillar"),
        ("restore etcd.db test=True", "test"),
        ("restore etcd.db confirm=True", "confirm"),
        ("restore etcd.db form=controller-1", "form"),
        ("worker w1 10.8.0.201 server=k8s.example.com:6443", "server"),
        ("worker w1 10.8.0.300", "address"),
        ("fleet at_once=two", "at_once"),
        ("fleet at_once=0", "at_once"),
        *((f"emergency_kubeconfig days={days}", "days") for days in ("0", "-1", "3650", "1.5", "True")),
        ("kubeconfig", "user"),
        ("kubeconfig alice days=31", "days"),
        ("kubeconfig alice groups=a,,b", "groups"),
        ("support path=True", "path"),
        ("status test=True", "test"),
        ("repair confirm=n", "confirm"),
        ("reboot confirm=n", "confirm"),
        ("migrate confirm=True", "confirm"),
        ("report path=True", "path"),
        ("last klaster=a", "klaster"),
    ],
)
def test_wrong_argument_is_refused_by_name(salt_run, line, argument):
    result = salt_run(line)
    assert (result["retcode"], result["error"].partition(":")[0]) == (1, argument)


@pytest.mark.parametrize("line", ["restore", "restore etcd.db from=controller-1", "last a b"])
def test_wrong_number_of_arguments_exits_with_1(salt_run, line):
    assert salt_run(line)["retcode"] == 1


ADOPT = {"pillar": {"kubernetes_controller": {"rollout": {"adopt": True}}}}
PILLAR = """'{"kubernetes_controller": {"rollout": {"adopt": true}}}'"""
PROD = {"cluster": "prod"}


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("evict controller-4 confirm=yes", {"confirm": True}),
        ("evict controller-4 confirm=no", {"confirm": False}),
        ("deploy", {"test": False, "overrule_test": False}),
        ("deploy test=0", {"test": False, "overrule_test": True}),
        ("""deploy pillar='{"kubernetes_controller_cluster": "prod"}'""", PROD),
        ("deploy test=1", {"test": True}),
        ("rotate_ca etcd,signer", {"authority": ["etcd", "signer"]}),
        # 0.1.0
        (f"deploy {PILLAR} True", {**ADOPT, "test": True}),
        ("deploy None True", {"test": True}),
        (f"renew True {PILLAR} True", {"force": True, **ADOPT, "test": True}),
        (f"rotate_ca etcd sign {PILLAR} True", {"until": "sign", "overlap": True, "confirm": False, **ADOPT, "test": True}),
        ("rotate_ca etcd None None True", {"overlap": True, "confirm": False, "test": True}),
        ("rotate_service_account sign", {"until": "sign"}),
        (f"rotate_encryption {PILLAR} True", {**ADOPT, "test": True}),
        # 0.2.0
        (f"deploy prod {PILLAR} True", {**PROD, **ADOPT, "test": True}),
        ("renew prod True", {**PROD, "force": True}),
        ("renew None True", {"force": True}),
        ("restore /etcd.db confirm=False", {"source": {"file": "/etcd.db"}, "token": None}),
        ("restore /etcd.db confirm=T1", {"source": {"file": "/etcd.db"}, "token": "T1"}),
        ("renew 1", {"cluster": "1", "force": False}),
        ("rotate_ca etcd None False True prod", {"overlap": False, "confirm": True, **PROD}),
        ("rotate_service_account prod sign", {**PROD, "until": "sign"}),
    ],
)
def test_arguments_reach_the_request(salt_run, line, expected):
    assert salt_run(line).items() >= expected.items()


def test_every_command_is_checked(runner):
    functions = [
        f for name, f in vars(runner).items() if inspect.isfunction(f) and f.__module__ == runner.__name__ and name[0] != "_"
    ]
    assert len(functions) > 10
    assert {function(no_such=1)["retcode"] for function in functions} == {1}


@pytest.mark.parametrize(
    ("typed", "timestamp"),
    [
        *((date, "2025-12-17T00:00:00Z") for date in ("2025-12-17", "2025/12/17", 20251217)),
        ("2025-12", "2025-12-01T00:00:00Z"),
        ("2025-12-17 20:15", "2025-12-17T20:15:00Z"),
        ("2025-12-17T20:15:00+02:00", "2025-12-17T18:15:00Z"),
    ],
)
def test_since_becomes_a_timestamp(typed, timestamp):
    assert arguments.past_time(typed) == timestamp


def test_sections_are_those_of_the_defaults(defaults):
    assert {*defaults} - {"version"} == arguments.SECTIONS


def test_stored_pillar_passes_no_argument():
    stored = {"force": True, "until": "2030", "confirm": False}
    assert request.passed(stored, stored, {}) == {}
    assert request.passed({**stored, "confirm": True, "overlap": False}, stored, {}) == {"confirm": True, "overlap": False}
    assert request.passed(stored, stored, {"force": True}) == {"force": True}
    assert request.passed(stored, stored, {"confirm": True}) == {}  # typed for the site's orchestration that calls this one


def test_argument_in_the_pillar_is_not_dropped():
    assert request.parse_arguments({"scheduled": "yes", "until": "sign"}, until="sign") == {"scheduled": True, "until": "sign"}
    with pytest.raises(ConfigError, match="until"):
        request.parse_arguments({"until": "trust"}, until=None)


def test_keywords_of_salt_api_are_refused_only_if_typed(salt_run, master_opts):
    assert salt_run("deploy timeout=60 tgt=controller-1") == salt_run("deploy")
    master_opts["fun"] = "k8s_rollout.deploy"
    assert salt_run("deploy tgt=controller-1")["retcode"] == 1


def test_override_that_reaches_no_controller_is_refused(salt_run, runner):
    """The plan of another release said that there was nothing to do."""
    sections = {"rollout": {"ignore": ["skew"]}, "pki": {"days_valid": 30}}
    refused = salt_run(f"plan pillar='{json.dumps({'kubernetes_controller': {**sections, 'release': '1.37.3'}})}'")
    assert refused["retcode"] == runner.context["retcode"] == 1
    assert "kubernetes_controller:release" in refused["error"]
    assert salt_run(f"plan pillar='{json.dumps({'kubernetes_controller': sections})}'")["test"] is True


def test_every_command_takes_the_environments(runner):
    functions = [f for f in vars(runner).values() if inspect.isfunction(f) and "__signature__" in vars(f)]
    assert len(functions) > 10
    assert [f.__name__ for f in functions if not {"saltenv", "pillarenv"} <= {*inspect.signature(f).parameters}] == []
