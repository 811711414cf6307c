"""The arguments of the runner: each is checked before anything begins, in the positional form of either release."""

import importlib.util
import inspect
import shlex

import pytest
import salt.minion
import salt.utils.args

from k8s_core.master import command, orchestration, runs
from k8s_core.master.report import output
from k8s_core.model import arguments


class Started(Exception):
    """The runner got as far as its orchestration."""


@pytest.fixture
def runner(helpers, monkeypatch):
    spec = importlib.util.spec_from_file_location("k8s_rollout", helpers.root / "_runners/k8s_rollout.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    for part in (command, output):
        monkeypatch.setattr(part, "__opts__", {})
    monkeypatch.setattr(command, "__context__", {})
    return module


@pytest.fixture
def salt_run(runner, monkeypatch):
    """Call the runner as salt-run parses a command line. Returns its error, or what it would start."""

    def start(sls, what, pillar, test, answer_of=None, **options):
        raise Started({**(pillar or {}), "test": test, **options})

    monkeypatch.setattr(orchestration, "run", start)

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
        ("deploy pillar=rollout", "pillar"),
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


ADOPT = {"kubernetes_controller": {"rollout": {"adopt": True}}}
PILLAR = """'{"kubernetes_controller": {"rollout": {"adopt": true}}}'"""
PROD = {"kubernetes_controller_cluster": "prod"}


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("evict controller-4 confirm=yes", {"confirm": True}),
        ("evict controller-4 confirm=no", {"confirm": False}),
        ("deploy test=0", {"test": False}),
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
        ("restore /etcd.db confirm=False", {"kubernetes_controller_restore": {"source": {"file": "/etcd.db"}, "confirm": None}}),
        ("restore /etcd.db confirm=T1", {"kubernetes_controller_restore": {"source": {"file": "/etcd.db"}, "confirm": "T1"}}),
        ("renew 1", {"kubernetes_controller_cluster": "1", "force": False}),
        ("rotate_ca etcd None False True prod", {"overlap": False, "confirm": True, **PROD}),
        ("rotate_service_account prod sign", {**PROD, "until": "sign"}),
    ],
)
def test_arguments_reach_the_orchestration(salt_run, line, expected):
    assert salt_run(line).items() >= expected.items()


def test_every_command_is_checked(runner):
    commands = [
        f for name, f in vars(runner).items() if inspect.isfunction(f) and f.__module__ == runner.__name__ and name[0] != "_"
    ]
    assert len(commands) > 10
    assert {function(no_such=1)["retcode"] for function in commands} == {1}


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
    assert runs.passed(stored, stored, {}) == {}
    assert runs.passed({**stored, "confirm": True, "overlap": False}, stored, {}) == {"confirm": True, "overlap": False}
    assert runs.passed(stored, stored, {"force": True}) == {"force": True}
    assert runs.passed(stored, stored, {"confirm": True}) == {}  # typed for the site's orchestration that calls this one


def test_argument_in_the_pillar_is_not_dropped():
    assert runs.parse({"scheduled": "yes", "until": "sign"}, until="sign") == {"scheduled": True, "until": "sign"}
    with pytest.raises(arguments.ConfigError, match="until"):
        runs.parse({"until": "trust"}, until=None)


def test_keywords_of_salt_api_are_refused_only_if_typed(salt_run, monkeypatch):
    assert salt_run("deploy timeout=60 tgt=controller-1") == {"test": None}
    monkeypatch.setattr(command, "__opts__", {"fun": "k8s_rollout.deploy"})
    assert salt_run("deploy tgt=controller-1")["retcode"] == 1
