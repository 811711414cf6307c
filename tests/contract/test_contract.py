"""What the last release's manual shows keeps working, and each release's pillar and record. interface.py writes the lists."""

import ast
import inspect
import json
import re

import pytest
import salt.config
import salt.loader
import salt.minion
import yaml

from k8s_core.errors import ConfigError
from k8s_core.master.commands import execution
from k8s_core.master.commands.runner import Runner
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.report import summary
from k8s_core.master.report.record import Recorder
from k8s_core.model.config.sections import FORMER_OVERRIDES
from k8s_core.model.runs.record import RETCODES
from k8s_core.model.runs.result import Outcome, Result
from tests.support import interface

ROOT, RELEASES = interface.ROOT, interface.releases()
KINDS = ("modules", "states", "runners")
MANUAL = yaml.safe_load(interface.MANUAL.read_text())
# Fields of a record that only some runs have.
OPTIONAL = {
    "api_down", "archive", "awaits", "backup", "backups", "behind", "certificates", "changes", "clusters", "error", "extraction",
    "kubeconfig", "missing", "pending", "problems", "rolls", "runs", "set_aside", "signer", "status", "summary", "turn",
    "unfinished", "unrenewed", "waves", "workloads",
}  # fmt: skip
REQUIRED, COMPUTED = inspect.Parameter.empty, object()


def parameters(signature):
    """Return the parameters of a recorded signature with their defaults, those that have a position, and its ``**kwargs``."""
    arguments = ast.parse(f"def f{signature}: pass").body[0].args
    nodes = [*[None] * (len(arguments.args) - len(arguments.defaults)), *arguments.defaults, *arguments.kw_defaults]
    names = [argument.arg for argument in arguments.args + arguments.kwonlyargs]
    return dict(zip(names, map(default_of, nodes), strict=True)), names[: len(arguments.args)], arguments.kwarg


def default_of(node):
    if node is None:
        return REQUIRED
    return COMPUTED if isinstance(node, ast.Name | ast.Attribute) else ast.literal_eval(node)


def incompatibilities(signature, function):
    """Return why a call that fits the recorded ``signature`` would fail or mean something else."""
    released, positional, varkw = parameters(signature)
    spec, current = inspect.getfullargspec(function), inspect.signature(function).parameters
    errors = [f"{name} is gone" for name in released if name not in spec.args + spec.kwonlyargs]
    if varkw and not spec.varkw:
        errors.append("takes no further arguments")
    for position, name in enumerate(spec.args + spec.kwonlyargs):
        default = current[name].default
        if name in positional and (position != positional.index(name) or name not in spec.args):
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
def announced():
    """The names that the upgrade steps since the manual's release have as code. Only those may be gone."""
    newer = (ROOT / "CHANGELOG.md").read_text().partition(f"\n## {MANUAL['version']}\n")[0]
    steps = re.findall(r"^### Upgrade steps$(.*?)(?=^##|\Z)", newer, re.M | re.S)
    return set(re.findall(r"`([\w.]+)`", "".join(steps)))


def test_manual_is_that_of_the_last_release():
    assert MANUAL["version"] == [*RELEASES][-1]


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_functions(kind, loaders, announced):
    errors = []
    for name, signature in MANUAL[kind].items():
        if name in loaders[kind]:
            errors += [f"{name}: {problem}" for problem in incompatibilities(signature, loaders[kind][name].func)]
        elif name not in announced:
            errors.append(f"{name} is gone")
    assert errors == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "argument", "value"),
    [
        *((name, "cluster", "prod") for name in ("deploy", "plan", "renew", "rotate_service_account", "rotate_encryption")),
        ("rotate_ca", "authority", "etcd"),
    ],
)
def test_first_argument_needs_no_name(name, argument, value, salt_run, monkeypatch):
    """A command's signature does not show how many arguments it takes by position."""
    requests = []
    monkeypatch.setattr(execution, "run", lambda request, *_: requests.append(request) or new_record())
    salt_run(f"k8s_rollout.{name}", value)
    salt_run(f"k8s_rollout.{name}", **{argument: value})
    by_position, by_name = requests
    assert by_position == by_name and value in repr(getattr(by_name, argument))


def test_names():
    gone = {kind: sorted({*MANUAL[kind]} - {*names}) for kind, names in interface.names(ROOT).items()}
    assert gone == dict.fromkeys(gone, [])


def test_json_fields():
    current, documents = interface.json_fields(ROOT), MANUAL["json"].items()
    missing = [f"{name}: {field}" for name, fields in documents for field in fields if field not in current.get(name, ())]
    assert missing == [], "If a definition only moved, correct its place in JSON_SOURCES of interface.py."


def test_exit_statuses_of_runs():
    """The tests of ``plan`` and ``last`` have status 2."""
    assert RETCODES.items() >= {"ok": 0, "failed": 1, "stopped": 1, "paused": 3}.items()
    assert {*RETCODES.values(), 2} >= {*MANUAL["exit_statuses"]}


def test_record_has_the_fields_of_the_manual():
    """The declarations that test_json_fields reads are not the record itself."""
    recorder = Recorder("1", "rollout", False, 1)
    recorder.progress("controller-1", {"component": "etcd", "step": "promote", "said": "begins"}, 3)
    recorder.step("roll", "", Result("it failed", Outcome.FAILED), 2, 4)
    recorder.end(Outcome.FAILED, 4)
    record = recorder.record
    documents = {"record": record} | {f"record.{key}": record[key][0] for key in ("rows", "steps", "failures", "progress")}
    for name, document in documents.items():
        assert set(MANUAL["json"].get(name, ())) - set(document) <= OPTIONAL, name


@pytest.mark.parametrize("node_name", [None, "controller-1"])
def test_pillar(release, node_name, resolve, declared):
    """A pillar that spells out each key with the default of its release is valid, and no key is dropped."""
    ignore = [name for name in release["rollout_ignore"] if name not in FORMER_OVERRIDES]
    config = resolve(release["pillar"], declared, {"rollout": {"ignore": ignore}}, node=node_name)
    # For the master, the table of certificates becomes a list.
    expected = {path for path in key_paths(release["pillar"]) if node_name or not path.startswith(":pki:certificates:")}
    assert sorted(expected - key_paths(config)) == []


@pytest.mark.parametrize(
    ("entry", "replacement"), [("nodes", "skip='*'"), ("used-runtimes", "displaced-pods"), ("used-runtimes:w1", "displaced-pods")]
)
def test_former_override_gets_one_error_with_its_replacement(entry, replacement, resolve, declared, salt_run):
    with pytest.raises(ConfigError) as refusal:
        resolve(declared, {"rollout": {"ignore": [entry]}})
    (error,) = refusal.value.errors
    assert replacement in error
    assert replacement in salt_run("k8s_rollout.deploy", ignore=entry)["error"]


@pytest.mark.parametrize("name", FORMER_OVERRIDES)
def test_former_override_has_an_upgrade_step(name):
    assert f"`ignore={name}`" in (ROOT / "CHANGELOG.md").read_text()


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
        (lambda name, *, link="live": None, ["link moved"]),
        (lambda name, link="good": None, ["the default of link changed"]),
        (lambda name, link: None, ["link is required now"]),
        (lambda name, link="live", *, added: None, ["added is required now"]),
    ],
)
def test_incompatible_signatures_are_detected(function, errors):
    assert incompatibilities("(name, link='live')", function) == errors


def test_argument_after_the_star_may_move():
    assert incompatibilities("(name, *, link='live')", lambda name, added=None, link="live": None) == []


def test_missing_commit_is_an_error(tmp_path):
    with pytest.raises(LookupError, match="git fetch --unshallow"):
        interface.export("0" * 40, tmp_path)
