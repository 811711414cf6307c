"""What was released keeps working. releases/ lists the interface of each release; interface.py writes these lists."""

import ast
import inspect
import itertools
import json
import re

import pytest
import salt.config
import salt.loader
import salt.minion

from k8s_core.master.commands import execution
from k8s_core.master.commands.runner import Runner
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.report import summary
from k8s_core.master.report.record import Recorder
from k8s_core.model.runs.result import Outcome, Result
from tests.support import interface

ROOT, RELEASES = interface.ROOT, interface.releases()
KINDS = ("modules", "states", "runners")
# The releases disagree on the order of their arguments, so calls prove the positions: here for runners, in test_aliases.py for
# modules.
TWO_FORMS = {
    "modules": ["k8s_config.load", "k8s_encryption.plan"],
    "states": [],
    "runners": [
        f"k8s_rollout.{name}" for name in ("deploy", "renew", "rotate_ca", "rotate_service_account", "rotate_encryption")
    ],
}
SAMPLES = {
    "authority": "etcd",
    "cluster": "prod",
    "confirm": True,
    "force": True,
    "ignore_pods": True,
    "overlap": False,
    "pillar": {"kubernetes_controller": {"rollout": {"adopt": True}}},
    "pillarenv": "staging",
    "remove": "worker-1",
    "saltenv": "dev",
    "test": True,
    "until": "trust",
}
# In 0.1.0 the third argument is ``test``, later ``overlap``. The former counts, so that a test run never becomes a real one.
AMBIGUOUS = [("k8s_rollout.rotate_service_account", (None, None, value)) for value in (True, False)]
# Fields of a record that only some runs have.
OPTIONAL = {
    "api_down", "archive", "awaits", "backup", "backups", "behind", "certificates", "changes", "clusters", "error", "extraction",
    "kubeconfig", "missing", "pending", "problems", "runs", "signer", "status", "summary", "turn", "unfinished", "unrenewed",
    "workloads",
}  # fmt: skip
# Why a function of 0.1.0 has no alias: it took internal data by one of these arguments, or it returned keys.
INTERNAL_ARGUMENTS = {"row", "components", "cfg", "pki", "api", "handle", "answers", "records", "old"}
RETURNED_KEYS = {"k8s_encryption.parse", "k8s_kubeconfig.from_references", "k8s_kubeconfig.pair"}
REQUIRED, COMPUTED = inspect.Parameter.empty, object()


def parameters(signature):
    """Return the named parameters of a recorded signature with their defaults, and its ``*args`` and ``**kwargs``."""
    arguments = ast.parse(f"def f{signature}: pass").body[0].args
    defaults = [COMPUTED if isinstance(node, ast.Name | ast.Attribute) else ast.literal_eval(node) for node in arguments.defaults]
    defaults = [REQUIRED] * (len(arguments.args) - len(defaults)) + defaults
    return dict(zip([argument.arg for argument in arguments.args], defaults, strict=True)), arguments.vararg, arguments.kwarg


def incompatibilities(signature, function, check_order=True):
    """Return why a call that fits the recorded ``signature`` would fail or mean something else."""
    released, varargs, varkw = parameters(signature)
    spec, current = inspect.getfullargspec(function), inspect.signature(function).parameters
    errors = [f"{name} is gone" for name in released if name not in spec.args]
    if (varargs and not spec.varargs) or (varkw and not spec.varkw):
        errors.append("takes no further arguments")
    for position, name in enumerate(spec.args + spec.kwonlyargs):
        default = current[name].default
        if check_order and name in released and position != list(released).index(name):
            errors.append(f"{name} moved")
        if default is REQUIRED and released.get(name) is not REQUIRED:
            errors.append(f"{name} is required now")
        elif released.get(name, REQUIRED) not in (REQUIRED, COMPUTED, default):
            errors.append(f"the default of {name} changed")
    return errors


def new_record():
    return Recorder("1", "rollout", False, 1).record


def key_paths(tree, prefix=""):
    items = tree.items() if isinstance(tree, dict) else ()
    return {path for key, value in items for path in (f"{prefix}:{key}", *key_paths(value, f"{prefix}:{key}"))}


@pytest.fixture(params=RELEASES)
def release(request):
    return RELEASES[request.param]


@pytest.fixture(scope="module")
def current():
    return interface.describe(ROOT)


@pytest.fixture(scope="module")
def runners(tmp_path_factory):
    options = {"runner_dirs": [str(ROOT / "_runners")], "cachedir": str(tmp_path_factory.mktemp("master")), "quiet": True}
    return salt.loader.runner({**salt.config.master_config(None), **options})


@pytest.fixture
def loaders(node, runners):
    return {"modules": node.modules, "states": node.compiler.states, "runners": runners}


@pytest.fixture
def salt_run(runners, monkeypatch):
    """Call a runner with the arguments that Salt makes of a command line."""
    monkeypatch.setattr(Runner, "sync", lambda self, declaration: None)

    def call(name, *args, **kwargs):
        args, kwargs = salt.minion.load_args_and_kwargs(runners[name], [*args, {"__kwarg__": True, **kwargs}])
        return runners[name](*args, **kwargs)

    return call


@pytest.fixture(scope="module")
def removed():
    """The functions of 0.1.0 that the upgrade notes list with their replacement."""
    section = (ROOT / "CHANGELOG.md").read_text().partition("#### Removed functions")[2].partition("\n#")[0]
    rows = re.findall(r"^\| `(k8s_\w+)` \| (.+) \| \S.+ \|$", section, re.M)
    return {f"{module}.{name}" for module, names in rows for name in re.findall(r"`(\w+)`", names)}


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_functions(release, kind, loaders, removed):
    errors = []
    for name, signature in release[kind].items():
        if name in loaders[kind]:
            problems = incompatibilities(signature, loaders[kind][name].func, check_order=name not in TWO_FORMS[kind])
            errors += [f"{name}: {problem}" for problem in problems]
        elif (release["version"], kind) != ("0.1.0", "modules") or name not in removed:
            errors.append(f"{name} is gone")
    assert errors == []


def test_only_internal_functions_were_removed(node, removed):
    signatures = RELEASES["0.1.0"]["modules"]
    assert removed == {name for name in signatures if name not in node.modules}
    assert {name for name in removed if INTERNAL_ARGUMENTS.isdisjoint(parameters(signatures[name])[0])} == RETURNED_KEYS


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "name"),
    [
        (version, name)
        for version, release in RELEASES.items()
        for name in (*TWO_FORMS["runners"], "k8s_rollout.plan")
        if name in release["runners"]
    ],
)
def test_positional_runner_arguments(version, name, salt_run, monkeypatch):
    """Each call by position starts the same run as the call by keywords, and each argument changes the run."""
    runs = []

    def run(request, *_):
        runs.append(repr(request))
        return new_record()

    def started(*args, **kwargs):
        runs.clear()
        result = salt_run(name, *args, **kwargs)
        assert len(runs) == 1, (args, kwargs, result)
        return runs[0]

    monkeypatch.setattr(execution, "run", run)
    defaults = parameters(RELEASES[version]["runners"][name])[0]
    choices = [[SAMPLES[key]] if default is REQUIRED else [default, SAMPLES[key]] for key, default in defaults.items()]
    distinct_runs = set()
    for values in itertools.product(*choices):
        keywords = dict(zip(defaults, values, strict=True))
        expected = started(**keywords)
        distinct_runs.add(expected)
        for count in range(1, len(values) + 1):
            rest = {key: value for key, value in list(keywords.items())[count:] if value != defaults[key]}
            if version == "0.1.0" or (name, values[:count]) not in AMBIGUOUS:
                assert started(*values[:count], **rest) == expected, (values[:count], rest)
    assert len(distinct_runs) == len(list(itertools.product(*choices)))


@pytest.mark.parametrize("section", ["sls", "metrics", "alerts", "command_line_pillar"])
def test_names(release, section, current):
    assert sorted(set(release[section]) - set(current[section])) == []


def test_json_fields(release, current):
    documents = release["json"].items()
    missing = [f"{name}: {field}" for name, fields in documents for field in fields if field not in current["json"].get(name, ())]
    assert missing == [], "If a definition only moved, add its new place to JSON_SOURCES in interface.py."


def test_record_has_the_released_fields(release):
    """The declarations that test_json_fields reads are not the record itself."""
    recorder = Recorder("1", "rollout", False, 1)
    recorder.progress("controller-1", {"component": "etcd", "step": "promote", "said": "begins"}, 3)
    recorder.step("roll", "", Result("it failed", Outcome.FAILED), 2, 4)
    recorder.end(Outcome.FAILED, 4)
    record = recorder.record
    documents = {"record": record} | {f"record.{key}": record[key][0] for key in ("rows", "steps", "failures", "progress")}
    for name, document in documents.items():
        assert set(release["json"].get(name, ())) - set(document) <= OPTIONAL, name


@pytest.mark.parametrize("node_name", [None, "controller-1"])
def test_pillar(release, node_name, resolve, declared):
    """A pillar that spells out each key with the default of its release is valid, and no key is dropped."""
    config = resolve(release["pillar"], declared, {"rollout": {"ignore": release["rollout_ignore"]}}, node=node_name)
    # For the master, the table of certificates becomes a list.
    expected = {path for path in key_paths(release["pillar"]) if node_name or not path.startswith(":pki:certificates:")}
    assert sorted(expected - key_paths(config)) == []


def test_top_level_pillar(release):
    assert set(release["top_level_pillar"]) <= interface.top_level_pillar(ROOT, *interface.SOURCES)


@pytest.mark.parametrize(("fields", "status"), [({}, 0), ({"rows": [{}]}, 2), ({"others": [{}]}, 2), ({"retcode": 1}, 1)])
def test_exit_status_of_plan(salt_run, runners, monkeypatch, fields, status):
    monkeypatch.setattr(execution, "run", lambda *_: {**new_record(), "result": "ok", "retcode": 0, **fields})
    assert salt_run("k8s_rollout.plan")["retcode"] == runners.pack["__context__"]["retcode"] == status


@pytest.fixture
def record_dir(tmp_path, monkeypatch):
    monkeypatch.setattr(Declaration, "stored", {"kubernetes_controller": {"rollout": {"record_dir": str(tmp_path)}}})
    return tmp_path


@pytest.mark.parametrize(("result", "retcode", "status"), [("ok", 0, 0), ("failed", 1, 1), ("stopped", 1, 1), ("running", 1, 2)])
def test_stored_record(release, salt_run, runners, record_dir, monkeypatch, result, retcode, status):
    """``last`` and ``report`` open a record in the format of the release, and ``last`` exits with its status."""
    monkeypatch.setattr(summary, "_is_salt", lambda pid: True)
    record = json.loads((interface.RELEASES / f"{release['version']}.record.json").read_text())
    record |= {"result": result, "retcode": retcode}
    (record_dir / "rollout-1.json").write_text(json.dumps(record))
    (record_dir / "last.json").symlink_to("rollout-1.json")

    assert salt_run("k8s_rollout.last") == {**record, "retcode": status}
    assert runners.pack["__context__"]["retcode"] == status
    page = record_dir / "page.html"
    assert salt_run("k8s_rollout.report", "rollout-1", str(page)) == str(page)
    assert record["rows"][0]["component"] in page.read_text()


def test_last_without_a_record_fails(salt_run, runners, record_dir):
    assert salt_run("k8s_rollout.last")["retcode"] == runners.pack["__context__"]["retcode"] == 1


@pytest.mark.parametrize(
    ("function", "errors"),
    [
        (lambda name, link="live", added=None: None, []),
        (lambda name: None, ["link is gone"]),
        (lambda name, added=None, link="live": None, ["link moved"]),
        (lambda name, link="good": None, ["the default of link changed"]),
        (lambda name, link: None, ["link is required now"]),
        (lambda name, link="live", *, added: None, ["added is required now"]),
    ],
)
def test_incompatible_signatures_are_detected(function, errors):
    assert incompatibilities("(name, link='live')", function) == errors


def test_missing_commit_is_an_error(tmp_path):
    with pytest.raises(LookupError, match="git fetch --unshallow"):
        interface.export("0" * 40, tmp_path)
