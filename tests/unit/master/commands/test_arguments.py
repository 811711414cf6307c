"""The arguments of the runner: each is checked before anything begins."""

import base64
import inspect
import json
import shlex

import pytest
import salt.minion
import salt.utils.args
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from k8s_core.errors import ConfigError
from k8s_core.master.commands import execution
from k8s_core.master.report import plan, terminal
from k8s_core.model.backups import resources
from k8s_core.model.config import masking
from k8s_core.model.config.parse import clusters
from k8s_core.model.runs import arguments, request
from k8s_core.model.util import messages

WITH_PILLAR = ("deploy", "renew", "rotate_service_account", "rotate_issuer", "rotate_encryption")


class Started(Exception):
    """The runner got as far as its workflow."""


@pytest.fixture
def salt_run(runner, master_opts, monkeypatch):
    """Call the runner as Salt parses a command line. Returns its error, or the fields of its request."""

    def start(wanted, declaration, what=None, answer=None):
        raise Started(vars(wanted))

    monkeypatch.setattr(execution, "run", start)

    def call(line, is_typed=True):
        name, *words = shlex.split(line)
        master_opts.update(fun=f"k8s_rollout.{name}" * is_typed, arg=words * is_typed)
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
        ("extract namespace=shop", "file"),
        ("extract etcd.db kind=deploy/web", "kind"),
        ("extract etcd.db 'name=web-*'", "name"),
        ("extract etcd.db 'namespace=a b'", "namespace"),
        ("deploy test=True test=False", "test"),
        ("deploy cluster=a cluster=b", "cluster"),
        ("restore from=c1 from=c2", "from"),
        ("extract etcd.db name=a output=new/", "output"),
        ("kubeconfig", "user"),
        ("kubeconfig alice days=31", "days"),
        ("kubeconfig alice groups=a,,b", "groups"),
        ("kubeconfig alice days=36h", "days"),
        ("support path=~/support", "path"),
        *((f"{name} path=new/", "path") for name in ("kubeconfig alice", "emergency_kubeconfig", "report")),
        ("""deploy pillar='{kubernetes_controller_cluster: 007}'""", "pillar"),
        ("""deploy pillar='{kubernetes_controller: {rollout: {replace: [1_000]}}}'""", "pillar"),
        ("status test=True", "test"),
        ("repair confirm=n", "confirm"),
        ("reboot confirm=n", "confirm"),
        *(
            (f"{name} batch_size={value}", "batch_size")
            for name in ("deploy", "plan", "reboot")
            for value in ("0", "-1", "1.5", "0%", "101%", "all", "True", "[2]", "''")
        ),
        *((f"{name} skip={value}", "skip") for name in ("deploy", "plan", "reboot") for value in ("''", "w1,,w2", "'{a: b}'")),
        ("""deploy pillar='{"batch_size": 0}'""", "batch_size"),
        ("""deploy batch_size=2 pillar='{"batch_size": 3}'""", "pillar"),
        ("rotate_ca kubernetes skip=w1", "skip"),
        *((f"deploy ignore={value}", "ignore") for value in ("''", "True", "7", "null", "drain,", ":w1", "'[drain: w1]'")),
        ("status ignore=drain", "ignore"),
        ("migrate confirm=True", "confirm"),
        ("last klaster=a", "klaster"),
    ],
)
def test_wrong_argument_is_refused_by_name(salt_run, line, argument):
    result = salt_run(line)
    assert (result["retcode"], result["error"].partition(":")[0]) == (1, argument)


@pytest.mark.parametrize("line", ["restore", "restore etcd.db from=controller-1", "last a b", "extract etcd.db"])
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
        *(
            case
            for name in ("deploy", "plan", "reboot")
            for case in (
                (name, {"skip": (), "batch_size": 0}),
                (f"{name} skip=007,db-* batch_size=10%", {"skip": ["007", "db-*"], "batch_size": "10%"}),
                (f"{name} 'skip=[w1, w2]' batch_size=3", {"skip": ["w1", "w2"], "batch_size": 3}),
                (f"""{name} pillar='{{"skip": "w1", "batch_size": 2}}'""", {"skip": ["w1"], "batch_size": 2}),
            )
        ),
        ("""rotate_ca kubernetes pillar='{"skip": "w1", "batch_size": "large"}'""", {"skip": (), "batch_size": 0}),
        ("plan prod None dev staging", {**PROD, "saltenv": "dev", "pillarenv": "staging"}),
        ("reboot w1 True False None 900 prod None True dev staging", {**PROD, "test": True, "pillarenv": "staging"}),
        ("rotate_ca cluster=eu etcd overlap=False", {"cluster": "eu", "authority": ["etcd"], "overlap": False}),
        ("deploy cluster=None pillarenv=null", {"cluster": None, "pillarenv": None}),
        ("extract etcd.db 1e3 kind=no name=007,a", {"selection": resources.Selection(("1e3",), ("no",), ("007", "a"))}),
        ("extract etcd.db name=007", {"selection": resources.Selection(names=("007",))}),
        ("kubeconfig alice days=7d", {"user": request.User("alice", (), 7)}),
        ("reboot timeout_s=20m", {"reboot": request.RebootArguments(timeout_s=1200)}),
        ("worker w1 1:2:3:4:5:6:7:8", {"worker": request.WorkerArguments("w1", "1:2:3:4:5:6:7:8")}),
        ("restore /etcd.db confirm=False", {"source": {"file": "/etcd.db"}, "token": None}),
        ("restore /etcd.db confirm=T1", {"source": {"file": "/etcd.db"}, "token": "T1"}),
        ("renew 1", {"cluster": "1", "force": False}),
        ("rotate_ca etcd sign", {"authority": ["etcd"], "until": "sign"}),
        ("rotate_service_account prod until=sign", {**PROD, "until": "sign"}),
    ],
)
def test_arguments_reach_the_request(salt_run, line, expected):
    assert salt_run(line).items() >= expected.items()


@pytest.mark.parametrize("is_typed", [True, False])
@pytest.mark.parametrize(
    "line",
    [
        "deploy None True",
        f"deploy {PILLAR} True",
        "renew None None True",
        "rotate_ca etcd None None True",
        f"rotate_ca etcd sign {PILLAR} True",
        "rotate_service_account None None True",
        "rotate_service_account None None False",
        "rotate_encryption None True",
    ],
)
def test_switch_without_its_name_starts_nothing(salt_run, line, is_typed):
    result = salt_run(line, is_typed)
    assert result["retcode"] == 1
    assert "such as test=True" in result["error"] and result["error"].endswith("Nothing was started.")


@pytest.mark.parametrize("line", ["renew True", "renew False", "rotate_service_account sign", f"deploy {PILLAR}"])
def test_value_in_the_place_of_the_cluster_is_refused(runner, master_opts, minions, line):
    name, word = shlex.split(line)
    master_opts.update(fun=f"k8s_rollout.{name}", arg=[word])
    assert getattr(runner, name)(salt.utils.args.yamlify_arg(word))["retcode"] == 1
    assert minions.jobs == []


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


def test_override_without_the_formulas_key_is_refused(defaults):
    for key in {*defaults} - {"version"}:
        with pytest.raises(ValueError, match=f"^{key} below the key kubernetes_controller"):
            arguments.overrides({key: {}})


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


def test_keywords_of_salt_api_are_refused_only_if_typed(salt_run):
    assert salt_run("deploy timeout=60 tgt=controller-1", is_typed=False) == salt_run("deploy")
    assert salt_run("deploy tgt=controller-1")["retcode"] == 1


def test_override_that_reaches_no_controller_is_refused(salt_run, runner):
    """The plan of another release said that there was nothing to do."""
    sections = {"rollout": {"ignore": ["skew"]}, "pki": {"days_valid": 30}}
    refused = salt_run(f"plan pillar='{json.dumps({'kubernetes_controller': {**sections, 'release': '1.37.3'}})}'")
    assert refused["retcode"] == runner.context["retcode"] == 1
    assert "kubernetes_controller:release" in refused["error"]
    assert salt_run(f"plan pillar='{json.dumps({'kubernetes_controller': sections})}'")["test"] is True


def ignoring(checks, **rollout):
    return {"kubernetes_controller": {"rollout": {**rollout, "ignore": checks}}}


def test_every_command_that_takes_a_pillar_takes_ignore(salt_run, runner, monkeypatch):
    monkeypatch.setattr(execution, "query", execution.run)
    monkeypatch.setattr(runner.several, "deploy", lambda names, at_once, *prepared: execution.run(*prepared))
    required = {"rotate_ca": "etcd", "evict": "c1", "worker": "w1 10.8.0.201", "kubeconfig": "alice"}
    required |= {"restore": "/etcd.db", "extract": "/etcd.db shop"}
    functions = [f for f in vars(runner).values() if inspect.isfunction(f) and "__signature__" in vars(f)]
    names = [f.__name__ for f in functions if "pillar" in inspect.signature(f).parameters]
    assert len(names) > 20
    for name in names:
        assert salt_run(f"{name} {required.get(name, '')} ignore=lock,drain:w-*")["pillar"] == ignoring(["lock", "drain:w-*"])


@pytest.mark.parametrize(
    ("given", "joined"),
    [(["skew", "drain"], ["skew", "drain"]), ("skew", ["skew", "drain"]), (None, ["drain"]), ([], ["drain"])],
)
def test_ignore_is_joined_with_the_list_in_the_pillar(salt_run, given, joined):
    pillar = {"site": 1, **ignoring(given, adopt=True)}
    assert salt_run(f"deploy ignore=drain pillar='{json.dumps(pillar)}'")["pillar"] == {"site": 1, **ignoring(joined, adopt=True)}


def test_ignore_hides_no_mistake_in_the_pillar(salt_run):
    pillar = {"kubernetes_controller": {"rollout": "adopt"}}
    assert salt_run(f"deploy ignore=drain pillar='{json.dumps(pillar)}'")["pillar"] == pillar


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("ignore=drian", "ignore: no such override as 'drian' (nearest: drain)."),
        ("ignore=skew,node-gaet:w1", "ignore: no such override as 'node-gaet' (nearest: node-gate)."),
        ("ignore=skew:w1", "ignore: skew cannot be limited to nodes. Write skew alone. Only these can: drain, unmanaged-pods,"),
        ("ignore=drain:", "ignore: expected a Node's name, a minion ID or a glob after drain:, found ''."),
        ("ignore=skew ignore=drain:w1", "Separate the names with commas: ignore=skew,drain:w1"),
        ("batch_size=0", "batch_size: expected a whole number of at least 1, or a whole percentage from 1% to 100%, got '0'."),
        ("batch_size=12.5%", "or a whole percentage from 1% to 100%, got '12.5%'."),
    ],
)
def test_wrong_override_or_size_gets_one_clear_error(salt_run, words, error):
    first, last = salt_run(f"deploy {words}")["error"].splitlines()
    assert (error in first, last) == (True, "Nothing was started.")


@pytest.mark.parametrize(
    "words",
    [
        "skip='w1,db-*' batch_size=10% ignore='lock,drain:w-*' cluster=prod",
        f"batch_size=2 ignore=skew pillar={PILLAR}",
        """pillar='{"kubernetes_controller": {"rollout": {"ignore": []}}}'""",
    ],
)
def test_plan_prints_the_command_that_rolls_out_the_same(salt_run, words):
    planned = salt_run(f"plan {words}")
    printed = plan.command(request.Request(**planned))
    assert printed == f"salt-run k8s_rollout.deploy {words}"
    assert salt_run(printed.removeprefix("salt-run k8s_rollout.")) == {**planned, "test": False}


@pytest.mark.parametrize(
    ("checks", "argument"),
    [
        (["skew"], "ignore=skew"),
        (["lock", "node-gate:w3.example.com"], "ignore=lock,node-gate:w3.example.com"),
        (["drain:w[12]*"], "ignore='drain:w[12]*'"),
        (["drain:o'neill"], messages.once({"ignore": ["drain:o'neill"]})),
    ],
)
def test_override_that_a_runner_prints_works_as_printed(salt_run, capsys, checks, argument):
    terminal.printer({})(f"Refused. {messages.override({'ignore': checks})}")
    assert capsys.readouterr().out.splitlines()[-1].strip() == argument
    assert salt_run(f"deploy {argument}")["pillar"] == ignoring(checks)


def test_every_command_takes_the_environments(runner):
    functions = [f for f in vars(runner).values() if inspect.isfunction(f) and "__signature__" in vars(f)]
    assert len(functions) > 10
    assert [f.__name__ for f in functions if not {"saltenv", "pillarenv"} <= {*inspect.signature(f).parameters}] == []


@pytest.mark.parametrize("name", ["007", "7", "1e3", "1.10", "0x1F", "0b11", "1_000", "12:30", "no", "On", "null", "+1"])
def test_name_is_taken_as_typed(salt_run, name):
    assert salt_run(f"kubeconfig {name} groups={name}")["user"] == request.User(name, (name,))
    assert salt_run(f"""kubeconfig "user='{name}'" 'groups=[{name}, b]'""")["user"] == request.User(name, (name, "b"))
    assert salt_run(f"worker {name} 10.8.0.201")["worker"].name == name
    assert salt_run(f"evict {name} cluster={name}").items() >= {"evict": name, "cluster": name}.items()
    assert salt_run(f"reboot {name}")["reboot"].nodes == (name,)
    assert salt_run(f"restore from={name}")["source"] == {"from": name}


@pytest.mark.parametrize("line", ["kubeconfig 007", "kubeconfig alice groups=[12:30]", "worker no 10.8.0.201", "evict 0x1F"])
def test_name_whose_spelling_is_unknown_needs_quotes(salt_run, line):
    """A schedule, a reactor and salt-api pass only what YAML made of it."""
    assert "in quotes" in salt_run(line, is_typed=False)["error"]


def test_boolean_is_no_token(salt_run):
    assert "a run without `confirm` prints" in salt_run("restore etcd.db confirm=True")["error"]


def private_keys():
    keys = {"rsa": rsa.generate_private_key(65537, 2048), "ec": ec.generate_private_key(ec.SECP256R1())}
    keys |= {"p521": ec.generate_private_key(ec.SECP521R1()), "ed25519": ed25519.Ed25519PrivateKey.generate()}
    for name, key in keys.items():
        for form in ("PKCS8", "OpenSSH", *["TraditionalOpenSSL"] * (name != "ed25519")):
            pem = key.private_bytes(
                serialization.Encoding.PEM, getattr(serialization.PrivateFormat, form), serialization.NoEncryption()
            )
            yield pytest.param(pem.decode(), id=f"{name} {form}")
            yield pytest.param("".join(pem.decode().splitlines()[1:-1]), id=f"{name} {form} body")
            yield pytest.param(base64.b64encode(pem).decode(), id=f"{name} {form} base64")
    yield from (AGE_KEY, AGE_KEY.lower(), f"# created: today\n{AGE_KEY}\n", "AGE-PLUGIN-YUBIKEY-1" + "Q" * 30)


AGE_KEY = "AGE-SECRET-KEY-1" + "Q" * 58


@pytest.mark.parametrize("key", [*private_keys()])
def test_private_key_is_recognised(key):
    assert masking.without_private_key(f"got {key}").endswith(" (a private key)") or key.startswith("#")
    assert masking.has_private_key({"a": [key]})


@pytest.mark.parametrize("value", ["/root/age-secret-key.txt", "age1" + "q" * 58, "MIIDxzCCAq+gAwIBAgIQ" + "A" * 44])
def test_path_or_public_key_is_no_private_key(value):
    assert not masking.has_private_key(value)


def test_private_key_in_any_argument_is_refused_unseen(runner, capsys):
    for function in [f for f in vars(runner).values() if inspect.isfunction(f) and "__signature__" in vars(f)]:
        results = [function("a", AGE_KEY), function(**{AGE_KEY: 1}), function(pillar={"site": [AGE_KEY]})]
        results += [function(**{name: AGE_KEY}) for name in inspect.signature(function).parameters]
        results.append(function("-----BEGIN", "EC", "PRIVATE", "KEY-----", "QQQQ"))
        assert all("contains a private key" in result["error"] for result in results)
        assert "QQQQ" not in f"{results}{capsys.readouterr()}"


def test_key_of_a_remote_passes_and_is_not_printed(salt_run):
    pillar = {"kubernetes_controller": {"backups": {"remotes": {"offsite": {"type": "sftp", "key_pem": AGE_KEY}}}}}
    assert salt_run(f"backup pillar='{json.dumps(pillar)}'")["pillar"] == pillar
    assert "QQQQ" not in plan.command(request.Request(request.Workflow.DEPLOY, pillar=pillar))


@pytest.mark.parametrize(
    ("parse", "options", "words"),
    [
        (request.parse_restore, {"source": {"file": "a"}, "confirm": AGE_KEY}, "private key"),
        (request.parse_restore, {"source": {"former": AGE_KEY}}, "private key"),
        (request.parse_restore, {"source": "etcd.db"}, "expected a dictionary"),
        (request.parse_restore, {"confirm": True}, "token"),
        (request.parse_worker, {"name": 7, "address": "10.8.0.201"}, "in quotes"),
        (request.parse_worker, {"name": "w1", "server": AGE_KEY}, "private key"),
        (request.parse_reboot, {"nodes": [AGE_KEY]}, "private key"),
        (request.parse_cluster, False, "a name"),
    ],
)
def test_pillar_of_an_orchestration_is_checked_like_arguments(parse, options, words):
    with pytest.raises(ConfigError, match=words) as raised:
        parse(options)
    assert "QQQQ" not in str(raised.value)


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("reboot w1 w2", "nodes=w1,w2"),
        ("reboot w1, w2 confirm=True", "nodes=w1,w2"),
        ("reboot w1 , w2 True", "nodes=w1,w2"),
        ("reboot 'w*' c1", "nodes='w*,c1'"),
        ("reboot a b c d e f g h i j k l", "nodes=a,b,c,d,e,f,g,h,i,j,k,l"),
        ("adopt c1 c2 c3", "nodes=c1,c2,c3"),
        ("fleet staging prod", "names=staging,prod"),
        ("rotate_ca kubernetes etcd", "authority=kubernetes,etcd"),
        ("kubeconfig alice dev ops", "groups=dev,ops"),
        ("extract etcd.db namespace=a namespace=b,007", "namespace=a,b,007"),
        ("deploy remove=w1 remove=w2", "remove=w1,w2"),
    ],
)
def test_list_without_commas_is_refused_with_the_right_form(salt_run, line, advice):
    error, _ = salt_run(line)["error"].splitlines()
    assert "commas" in error and error.endswith(f": {advice}")


@pytest.mark.parametrize(
    ("line", "corrected"),
    [
        ("reboot skip=w1 w2 confirm=True", "reboot skip=w1,w2 confirm=True"),
        ("reboot skip=w1, w2 confirm=True", "reboot skip=w1,w2 confirm=True"),
        ("reboot skip=w1 , w2 ,w3", "reboot skip=w1,w2,w3"),
        ("reboot skip= w1", "reboot skip=w1"),
        ("reboot 'w*' skip=w1 'db-*'", "reboot 'w*' skip='w1,db-*'"),
        ("reboot nodes=w1 w2 sls=patch kernel", "reboot nodes=w1,w2 sls=patch,kernel"),
        ("reboot ignore=drain:w1 w2", "reboot ignore=drain:w1,drain:w2"),
        ("reboot ignore=drain:w1, w2 lock", "reboot ignore=drain:w1,drain:w2,lock"),
        ("deploy prod remove=w1 w2 w3", "deploy prod remove=w1,w2,w3"),
        ("plan skip=w1 w2", "plan skip=w1,w2"),
        ("evict ignore=drain:w1 w2 confirm=True minion=w1", "evict ignore=drain:w1,drain:w2 confirm=True minion=w1"),
        ("rotate_ca authority=etcd signer", "rotate_ca authority=etcd,signer"),
        ("kubeconfig alice groups=dev ops", "kubeconfig alice groups=dev,ops"),
        ("extract f kind=pv cm", "extract f kind=pv,cm"),
    ],
)
def test_word_after_a_list_is_refused_with_a_command_that_works(salt_run, line, corrected):
    error, _ = salt_run(line)["error"].splitlines()
    assert error.endswith(f": salt-run k8s_rollout.{corrected}")
    assert "workflow" in salt_run(corrected)


@pytest.mark.parametrize("is_typed", [True, False])
def test_no_list_of_any_command_loses_a_word_to_another_argument(salt_run, runner, is_typed):
    functions = [f for f in vars(runner).values() if inspect.isfunction(f) and "__signature__" in vars(f)]
    required = {"rotate_ca": "etcd", "evict": "c1", "worker": "w1 10.8.0.201", "kubeconfig": "alice", "extract": "/etcd.db"}
    lines = [
        f"{function.__name__} {required.get(function.__name__, '')} {name}=lock {word}"
        for function in functions
        for name, parameter in inspect.signature(function).parameters.items()
        if name != "options" and parameter.annotation.__metadata__[0] in arguments.LISTS
        for word in ("w2", "True", "7")
    ]
    assert len(lines) > 90
    assert [line for line in lines if "commas" not in salt_run(line, is_typed).get("error", "")] == []


@pytest.mark.parametrize("is_typed", [True, False])
@pytest.mark.parametrize(
    ("words", "advice"),
    [
        *((f"'{name}=w1 w2'", "w1,w2") for name in ("skip", "nodes", "sls")),
        ("'skip=w1 w2, w3'", "w1,w2,w3"),
        ("'skip=[w1 w2]'", "w1,w2"),
        ("ignore=drain:w1,w2", "drain:w1,drain:w2"),
        ("'ignore=lock drain:w1 w2'", "lock,drain:w1,drain:w2"),
    ],
)
def test_list_in_one_word_needs_its_commas(salt_run, words, advice, is_typed):
    assert f"Write {advice} with commas" in salt_run(f"reboot {words}", is_typed)["error"]


@pytest.mark.parametrize("argument", ["reboot skip=", "reboot nodes=", "deploy remove=", "deploy ignore=drain:"])
@pytest.mark.parametrize(
    "pattern",
    [
        *("w[1:3]", "w[01-12]", "w[1-12]", "w[1..3]", "w[1,3]", "w[1-3,5]", "w[1", "w{1..3}", "w{1,3}", "w1..w3"),
        *("!w1", "! w1", "w[!1]", "w[^1]", "G@role:db", "L@w1,w2", "E@w.*", "not w1", "w* and not w1", "w1 - w3"),
    ],
)
def test_range_or_target_of_another_tool_is_refused(salt_run, argument, pattern):
    result = salt_run(argument + shlex.quote(pattern))
    assert result["retcode"] == 1
    assert "compound targets" in result["error"] or (" " in pattern and "ignore" in argument)


@pytest.mark.parametrize("pattern", ["*", "w?", "w[13]", "w[1-3]", "w0[1-9]", "[a-z0-9]*.example.com", "w1-w3", "k8s_w@site"])
def test_name_or_glob_passes(salt_run, pattern):
    assert salt_run(f"reboot 'skip={pattern}'")["skip"] == [pattern]


@pytest.mark.parametrize(
    ("pillar", "words"),
    [
        ("{skip: w1,w2}", "skip: ['w1', 'w2']"),
        ("{skip:w1}", "skip: VALUE"),
        ("{skip=w1}", "skip: VALUE"),
        ("{nodes: w1}", "does not read nodes"),
        ("{kubernetes_controller_reboot: {nodes: w1}}", "does not read kubernetes_controller_reboot"),
    ],
)
def test_limit_in_the_pillar_is_not_lost(salt_run, pillar, words):
    assert words in salt_run(f"reboot confirm=True 'pillar={pillar}'")["error"]


@pytest.mark.parametrize(
    "line",
    [
        "reboot w1 yes",
        "reboot '*'",
        "deploy test=True test=True",
        "kubeconfig bob 'groups=Domain Admins'",
        "reboot w1 skip=w2 confirm=True",
        "deploy 'pillar={skip: [w1], site: null}'",
        "kubeconfig bob a 7d",
        "extract f a cm b",
    ],
)
def test_correct_list_gets_no_advice(salt_run, capsys, line):
    assert "workflow" in salt_run(line)
    assert "".join(capsys.readouterr()) == ""


@pytest.mark.parametrize(
    "words",
    [
        *(f"nodes={AGE_KEY} w2 nodes=w1", "pillar='{a: QQQQ}' pillar='{b: 1}'", "w1 w2 '{a: QQQQ}'"),
        *("skip=w1 '{a: QQQQ}'", "skip=w1 w2 pillar='{a: QQQQ}'", "'{a: QQQQ}' skip=w1 w2", "skip=w1 w2 pilar='{a: QQQQ}'"),
    ],
)
def test_advice_shows_no_secret(salt_run, capsys, words):
    assert "QQQQ" not in f"{salt_run(f'reboot {words}')['error']}{capsys.readouterr()}"


def test_fleet_names_the_matches_of_a_glob(salt_run, monkeypatch):
    monkeypatch.setattr(clusters, "names", lambda pillar: ["test", "prod-eu", "prod-us"])
    assert salt_run("fleet 'prod-*'")["error"].endswith("names=prod-eu,prod-us")


@pytest.mark.parametrize("word", ["plan=", "plan=null", "plan=None", "plan=~", "'pillar={plan: }'"])
def test_deploy_refuses_a_plan_that_a_pipeline_has_lost(salt_run, word):
    assert "plan: expected the ID that k8s_rollout.plan prints" in str(salt_run(f"deploy {word}"))
