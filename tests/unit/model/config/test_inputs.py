"""Pillars as people type them: each has one meaning, or gets an error with its key."""

import functools
import json
import re
import tempfile
from pathlib import Path

import jsonschema
import pytest
import salt.utils.yaml
import yaml
from hypothesis import HealthCheck, configuration, given, settings
from hypothesis import strategies as st

from k8s_core.errors import ConfigError
from k8s_core.master.minions.declaration import Declaration
from k8s_core.model.config import resolve
from k8s_core.model.config.derive import runtime, workers
from k8s_core.model.config.grammar import kinds
from k8s_core.model.config.parse import normalise
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.sections import TABLE
from tests.support import ROOT

CACHE = tempfile.TemporaryDirectory()
configuration.set_hypothesis_home_dir(CACHE.name)  # not in the checkout

ROWS = yaml.safe_load(Path(__file__).with_name("inputs.yaml").read_text())
FAULTS = yaml.safe_load(Path(__file__).with_name("config_faults.yaml").read_text())
DEFAULTS = TABLE.completed(yaml.safe_load((ROOT / "kubernetes_controller/defaults.yaml").read_text()))
SCHEMA = jsonschema.Draft7Validator(json.loads((ROOT / "pillar.schema.json").read_text()))
BASE = {"controllers": {f"controller-{number}": f"10.8.0.10{number}" for number in (1, 2, 3)}, "etcd": {"managed": True}}
NODE = {"id": "controller-1", "arch": "amd64", "interfaces": {"lo": ["127.0.0.1"], "tap0": ["10.8.0.101"]}}
SEEDED = settings(max_examples=400, derandomize=True, database=None, deadline=None, suppress_health_check=list(HealthCheck))


def load(typed, node=NODE):
    return resolve.resolve(DEFAULTS, with_overrides(BASE, salt.utils.yaml.safe_load(typed)), node)


def errors_of(typed, node=NODE):
    with pytest.raises(ConfigError) as raised:
        load(typed, node)
    return raised.value.errors


def rows(key):
    return pytest.mark.parametrize("row", [row for row in ROWS if key in row], ids=lambda row: row["typed"][:70])


@rows("same")
def test_one_meaning_is_accepted(row):
    assert load(row["typed"]) | {"notes": []} == load(row["same"]) | {"notes": []}
    assert load(row["typed"], node=None) == load(row["same"], node=None)


@rows("error")
def test_two_meanings_are_refused(row):
    errors = errors_of(row["typed"])
    assert len(errors) == row.get("count", 1), errors
    assert errors[0].startswith("kubernetes_controller:")
    assert [words for words in row["error"] if words not in errors[0]] == [], errors


@rows("note")
def test_value_without_effect_gets_a_note(row):
    (note,) = load(row["typed"])["notes"]
    assert [words for words in row["note"] if words not in note] == [], note


@pytest.mark.parametrize(
    "typed",
    [
        "{}",
        "apiserver: {settings: {profiling: null}, unit: {Service: {ProtectHome: null}}}",
        "apiserver: {files: {authentication.yaml: {yaml: {anonymous: {enabled: false, conditions: null}}}}}",
        "apiserver: {files: {x: {text: 'echo ${{user}} ${HOME} {Name}'}}}",
        "{etcd: {managed: false, servers: [10.8.0.9:2379]}, backups: {schedule: daily}}",
    ],
)
def test_intended_value_gets_no_note(typed):
    assert load(typed)["notes"] == []


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("flags", "{v: 2}"),
        ("registries", "{docker.io: m.example}"),
        ("files", "{a: b}"),
        ("containerd", "{root: /a}"),
        ("runtime", "{release: 2.3.9}"),
        ("proxy", "{url: p, no_proxy: a}"),
    ],
)
def test_null_in_a_pool_removes_what_worker_sets(key, value):
    cfg = load(f"worker: {{{key}: {value}}}\npools: {{without: {{{key}: null}}, same: {{{key}: {{}}}}}}")
    default = load("release: 1.37.2")["worker"][key]
    assert cfg["pools"]["without"][key] == default != cfg["pools"]["same"][key] == cfg["worker"][key]
    assert cfg["notes"] == []


def test_new_default_of_runc_does_not_get_around_a_pin():
    typed = "workers: {w1: 10.8.0.201}\nworker: {runtime: {release: 2.3.9}}\nbinaries: {checksums: {runc-%s.amd64: %s}}"
    former, present = (load(typed % (release, "a" * 64)) for release in ("1.5.3", "1.5.4"))
    assert [cfg["worker"]["runtime"]["runc_release"] for cfg in (former, present)] == ["1.5.3", "1.5.4"]
    assert ["keep the pinned runc 1.5.3" in note for note in former["notes"] + present["notes"]] == [True]


def test_null_of_a_node_removes_a_label_of_its_pool():
    cfg = load("pools: {gpu: {labels: {a: b, c: d}}}\nworkers: {w1: {address: 10.8.0.201, pool: gpu, labels: {a: null}}}")
    assert workers.declared(cfg)["w1"].marks["labels"] == {"c": "d"}


def test_login_is_also_stored_under_the_spelling_of_its_mirror():
    cfg = load("worker: {registries: {docker.io: mirror, 'mirror:443': {username: a, password: {pillar: b}}}}")
    assert '"configs"."mirror"."auth"' in runtime.texts(cfg, cfg["worker"], {"b": "c"}, "")["containerd.toml"]


def test_extra_name_keeps_the_default_names():
    def names(typed):
        return next(row["sans"] for row in load(typed, None)["pki"]["certificates"] if row["name"] == "apiserver")

    typed = "pki: {certificates: {apiserver: {extra_sans: [k8s.example.com, 10.8.0.9, localhost]}}}"
    assert names(typed) == [*names("{}"), "DNS:k8s.example.com", "IP:10.8.0.9"]
    assert "extra_sans: 'https://a' is neither" in errors_of(typed.replace("localhost", "'https://a'"), None)[0]


def test_variables_as_a_dictionary_are_one_line_each():
    cfg = load("unit: {Service: {Environment: {GOGC: 50, GOMAXPROCS: 4, NO_PROXY: [a, b], URL: a%40b%H, NAME: 'a \"b\"'}}}")
    lines = ["GOGC=50", "GOMAXPROCS=4", '"NAME=a \\"b\\""', "NO_PROXY=a,b", "URL=a%%40b%H"]
    assert cfg["components"]["kube-scheduler"]["unit"]["Service"]["Environment"] == lines


@pytest.mark.parametrize(
    "typed",
    [
        "backups: {remotes: {offsite: {type: s3, secret_access_key:hunter2}}}",
        "backups: {remotes: {offsite: {type: s3, pass: abc,hunter2}}}",
        "objects: {a: {apiVersion: v1, kind: Secret, metadata: {name: a}, stringData: {password=hunter2}}}",
        "apiserver: {files: {tokens.csv: {text:hunter2}}}",
        "apiserver: {files: {tokens.csv: 'hunter2,admin,1'}}",
        "apiserver: {settings: [token+=hunter2]}",
    ],
)
def test_mistake_is_reported_without_its_secret(typed):
    try:
        messages = load(typed)["notes"]
    except ConfigError as exc:
        messages = exc.errors
    assert messages
    assert "hunter2" not in str(messages)


def test_overrides_merge_with_any_spelling():
    declaration = Declaration({})
    declaration.stored = {"kubernetes_controller": {"pki": {"directory": "/srv/own"}, "worker": {"files": [{"a": "1"}]}}}
    declared = declaration.declared(None, {"kubernetes_controller": {"pki": None, "worker": {"files": {"b": "2"}}}})
    assert declared == {"pki": {"directory": "/srv/own"}, "worker": {"files": {"a": "1", "b": "2"}}}


@pytest.mark.parametrize("cluster", [None, "eu"])
@pytest.mark.parametrize(("stored", "override"), [("turn", "lock"), ("lock", "turn"), ("lock", "lock")])
def test_override_replaces_a_value_under_either_name(cluster, stored, override):
    declaration, pillar = Declaration({}), {"kubernetes_controller": {"rollout": {stored: {"ttl_s": 20, "timeout_s": 30}}}}
    declaration.stored = {"kubernetes_controller_clusters": {cluster: pillar}} if cluster else pillar
    declared = declaration.declared(cluster, {"kubernetes_controller": {"rollout": {override: {"timeout_s": 5}}}})
    assert declared["rollout"]["turn"] == {"ttl_s": 20, "timeout_s": 5}
    assert "lock" not in declared["rollout"]


@pytest.mark.parametrize(
    "rollout",
    [{"turn": {"ttl_s": 5}, "found": True, "ignore": ["turn"]}, {"lock": {"ttl_s": 5}, "bootstrap": True, "ignore": ["lock"]}],
)
def test_both_names_pass_the_schema_and_resolve_to_the_released_ones(rollout):
    SCHEMA.validate({"kubernetes_controller": {"rollout": rollout}})
    resolved = load(json.dumps({"rollout": rollout}))["rollout"]
    assert (resolved["turn"]["ttl_s"], resolved["found"], resolved["ignore"]) == (5, True, ["turn"])
    assert resolved.keys() == DEFAULTS["rollout"].keys()


def test_override_for_a_node_keeps_the_spelling_of_the_node():
    rollout = {"ignore": ["drain:Worker-3", "node-gate:db-*", "between-waves"]}
    SCHEMA.validate({"kubernetes_controller": {"rollout": rollout}})
    assert load(json.dumps({"rollout": rollout}))["rollout"]["ignore"] == rollout["ignore"]
    assert load("rollout: {ignore: 'Drain:W1, lock'}")["rollout"]["ignore"] == ["drain:W1", "turn"]


@pytest.mark.parametrize(
    ("entry", "words"),
    [
        ("'lock:c1'", "lock cannot be limited to nodes"),
        ("'drian:w1'", "(nearest: drain)"),
        ("'drain:'", "expected a Node's name"),
        ("'drain:w1 w2'", "expected a Node's name"),
        ("drain: w1", "Write drain:NODE, without a space"),
    ],
)
def test_wrong_override_for_a_node_gets_one_error(entry, words):
    (error,) = errors_of(f"rollout: {{ignore: [{entry}]}}")
    assert "rollout:ignore" in error and words in error


def test_all_errors_come_at_once_and_none_that_follows_from_another():
    errors = errors_of("""
        relase: 1.37.2
        controllers: {controller-2: ten, controller-3: 10.8.0.101}
        etcd: {managed: maybe}
        apiserver: {port: 0, files: {x: {text: 5}}, settings: {token-auth-file: "{live}/x", bind-address: "{adress}"}}
        rollout: {replace: [controller-2]}
    """)
    keys = ["relase", "controllers:controller-2", "etcd:managed", "apiserver:port", "apiserver:files:x:text"]
    keys += ["controllers:controller-3", "apiserver:settings:bind-address"]
    assert sorted(error.split(": ")[0].partition(":")[2] for error in errors) == sorted(keys)


def test_interface_is_found_unless_the_pillar_names_one():
    node = {**NODE, "interfaces": {"tap0": ["10.9.0.1"], "eth1": ["10.8.0.101"]}}
    assert load("{}", node)["interface"] == "eth1"
    assert "is not an address of interface tap0" in errors_of("interface: tap0", node)[0]
    assert "no interface of controller-1 has 10.8.0.101" in errors_of("{}", {**NODE, "interfaces": {"eth0": []}})[0]


def test_example_works_without_a_note():
    example = salt.utils.yaml.safe_load((ROOT / "pillar.example").read_text())
    assert resolve.resolve(DEFAULTS, example["kubernetes_controller"], NODE)["notes"] == []
    SCHEMA.validate(example)


# -- the JSON Schema --------------------------------------------------------------------------------------------------


def test_schema_accepts_the_defaults_and_the_pillars_that_work():
    jsonschema.Draft7Validator.check_schema(SCHEMA.schema)
    pillars = [{key: value for key, value in DEFAULTS.items() if key != "version"}]
    pillars += [fault["pillar"] for fault in FAULTS if fault.get("ok")]
    pillars += [normalise.form(salt.utils.yaml.safe_load(row["typed"])) for row in ROWS if "same" in row]
    pillars += [{"release": "v1.37.2", "apiserver": {"port": "6443", "settings": ["--v=2"]}, "scheduler": None}]
    pillars += [{"pki": {"algorithm": spelling}} for spelling in ("ecdsa", "RSA")]
    assert [error.message for pillar in pillars for error in SCHEMA.iter_errors({"kubernetes_controller": pillar})] == []


def test_schema_has_only_escapes_that_javascript_takes():
    patterns = re.findall(r'"pattern": (".*")', json.dumps(SCHEMA.schema, indent=1))
    escapes = {escape for pattern in patterns for escape in re.findall(r"(?s)\\(.)", json.loads(pattern))}
    assert escapes <= {*"^$\\.*+?()[]{}|/-dDsSwWbn"}


@pytest.mark.parametrize(
    "typed",
    [
        "apiserver: {setings: {}}",
        "apiserver: {port: 70000}",
        "apiserver: {files: {x: {txt: a}}}",
        "apiserver: {settings: {Profiling: false}}",
        "release: 1.37",
        "rollout: {mode: sometimes}",
        "rollout: {ignore: [skwe]}",
        "rollout: {ignore: ['skew:w1']}",
        "etcd: {managed: maybe, data_dir: data}",
        "controllers: {controller-1: ten}",
        "encryption: [{resources: [secrets], providers: [{secretbx: {}}]}]",
    ],
)
def test_schema_marks_a_mistake(typed):
    pillar = {"kubernetes_controller": yaml.safe_load(typed)}
    assert not SCHEMA.is_valid(pillar)
    assert not SCHEMA.is_valid({"kubernetes_controller_clusters": {"eu": pillar}})


# -- properties -------------------------------------------------------------------------------------------------------


def places(kind, default, path=()):
    """Yield the path of each key that the table or the defaults have, and of a new entry in each open table."""
    yield path
    default = default if isinstance(default, dict) else {}
    names = [*kind.keys | kind.names] if isinstance(kind, kinds.Section) else [*default, *["new"] * isinstance(kind, kinds.Table)]
    for name in names:
        yield from places(kind.child(name), default.get(name), (*path, name))


def leaves(value):
    yield value
    for item in value.values() if isinstance(value, dict) else value if isinstance(value, list) else ():
        yield from leaves(item)


PLACES = [path for path in places(TABLE, DEFAULTS) if path]
SAMPLES = [leaf for row in ROWS for leaf in leaves(salt.utils.yaml.safe_load(row["typed"]))]
SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text() | st.binary() | st.dates()
KEYS = SCALARS | st.sampled_from(sorted({path[-1] for path in PLACES}))
VALUES = st.recursive(
    SCALARS | st.sampled_from(SAMPLES) | st.sets(st.integers(), max_size=2),
    lambda parts: st.lists(parts, max_size=3) | st.dictionaries(KEYS, parts, max_size=3),
    max_leaves=5,
)


def placed(entries):
    pillar = BASE
    for path, value in entries:
        pillar = with_overrides(pillar, functools.reduce(lambda inner, key: {key: inner}, reversed(path), value))
    return pillar


PILLARS = st.lists(st.tuples(st.sampled_from(PLACES), VALUES), min_size=1, max_size=3).map(placed)


@SEEDED
@given(PILLARS)
def test_normalising_twice_changes_nothing(pillar):
    before = repr(pillar)
    once, errors = normalise.read(pillar)
    assert repr(normalise.read(once)) == repr((once, errors))  # by their text, as nan is not equal to itself
    assert repr(pillar) == before


@pytest.mark.slow
@SEEDED
@given(PILLARS | VALUES.filter(bool), st.sampled_from([NODE, None]))
def test_any_value_gives_a_configuration_or_an_error_with_its_key(pillar, node):
    errors, cfg = [], None
    try:
        cfg = resolve.resolve(DEFAULTS, pillar, node)
    except ConfigError as exc:
        errors = exc.errors
    assert [error for error in errors if not error.startswith(("kubernetes_controller", "Pillar has no key"))] == []
    assert errors or json.loads(json.dumps(cfg, sort_keys=True, allow_nan=False, ensure_ascii=False).encode()) == cfg
