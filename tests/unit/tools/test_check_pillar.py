"""tools/check-pillar, and what it shares with the runners: limits and encodings. Salt's own compiler reads real files."""

import logging
import os
import subprocess
import sys
import types
from pathlib import Path

import check_pillar
import pytest
import salt.config
import yaml

from k8s_core.errors import ConfigError
from k8s_core.master.minions.declaration import Declaration
from k8s_core.model.config.parse import limits
from k8s_core.system import calendar
from tests.support import ROOT
from tests.support.oversized import CASES, aliases

KEY = "kubernetes_controller"
GOOD = f"{KEY}:\n  controllers: {{c1: 10.8.0.101}}\n  etcd: {{managed: true}}\n"
POLICY = "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n  - level: Metadata\n    users: [jürgen]\n"
IMPORTER = (
    "{%% import_%s 'policy.yaml' as policy %%}\n"
    + GOOD
    + "  apiserver: {settings: {audit-policy-file: '{live}/p.yaml'}, files: {p.yaml: {%s: {{ policy | json }} }}}\n"
)


@pytest.fixture
def write(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def write_(files):
        for name, content in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_bytes(content.encode() if isinstance(content, str) else content)

    return write_


@pytest.fixture
def check(write, capsys, monkeypatch):
    """Return a function: (exit status, output) of the command for these files; by default it gets the first one."""

    def check_(files, *arguments):
        write(files)
        with monkeypatch.context() as patch:
            patch.setattr(logging.root, "handlers", [])
            status = check_pillar.main(arguments or [next(iter(files))])
        output = "".join(capsys.readouterr())
        assert "s3cret" not in output and "Traceback" not in output
        return status, output

    return check_


def test_files_of_manifests_are_checked_if_their_root_is_named(check):
    files = {"p.sls": f"{GOOD}  objects: {{add-on: 'salt://k8s/a.yaml'}}\n", "salt/k8s/a.yaml": "kind: Secret\ndata: s3cret"}
    status, output = check(files)
    assert status == 0 and "salt://k8s/a.yaml was not checked" in output
    status, output = check(files, "p.sls", "--file-root", "salt")
    assert status == 1 and "objects:add-on: salt://k8s/a.yaml, document 1 (line 1): has no apiVersion." in output


@pytest.fixture
def stored(write, tmp_path):
    """Return a function: the pillar that the runners get from these files, of which the top file names p.sls."""

    def stored_(files):
        write({"top.sls": "base: {'*': [p]}\n", **files})
        settings = {"root_dir": str(tmp_path / "salt"), "id": "salt_master", "pillar_roots": {"base": [str(tmp_path)]}}
        return Declaration({**salt.config.apply_master_config(settings), "grains": {"id": "salt_master"}}).stored

    return stored_


def test_executable_works_from_anywhere_and_leaves_nothing(write, tmp_path, helpers):
    write({"my pillar.v2.example": GOOD})
    before = helpers.tree(tmp_path)
    environment = {**os.environ, "HOME": str(tmp_path), "TMPDIR": str(tmp_path)}
    command = [sys.executable, ROOT / "tools/check-pillar", "my pillar.v2.example"]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout, result.stderr) == (0, "my pillar.v2.example: no errors, no notes.\n", "")
    assert helpers.tree(tmp_path) == before


@pytest.mark.parametrize("arguments", [[], ["p", "--grain", "os"], ["p", "--grain", "a=["], ["p", "--root", "/nowhere"]])
def test_wrong_usage_exits_with_2(arguments):
    with pytest.raises(SystemExit, match="^2$"):
        check_pillar.main(arguments)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (GOOD.replace(KEY, "kubernetes-controller"), "p.sls, line 1: the formula reads no top-level key kubernetes-controller"),
        (GOOD + "kubernetes_controler: {}\n", "p.sls, line 4: the formula reads no top-level key kubernetes_controler"),
        (GOOD + f"{KEY}_cluters: {{}}\n", f"(nearest: {KEY}_clusters)"),
        ("other: s3cret\n", f"p.sls: there is no top-level key {KEY}"),
        ("", f"p.sls: there is no top-level key {KEY}"),
        (f"{KEY}:\n", f"p.sls, line 1: {KEY} is empty"),
        (f"{KEY}_clusters: s3cret\n", "expected a dictionary of clusters"),
        ("- s3cret\n", "does not render to a dictionary"),
        (GOOD + "  etcd: s3cret\n", "p.sls, line 4: the key 'etcd' is there twice"),
        (GOOD + "\ta: s3cret\n", "p.sls, line 4: a tab"),
        (GOOD.replace(":\n", ":\xa0\n"), "p.sls, line 1: a no-break space"),
        (f"```yaml\n{GOOD}```\n", "p.sls, line 1: a code fence"),
        (GOOD + "a: !s3cret\n", "p.sls, line 4: an unknown YAML tag"),
        (GOOD + "a: {[s3cret]: 1}\n", "p.sls, line 4: a list or dictionary is used as a key"),
        (GOOD + "a: {{ grains.os }} s3cret\n", "p.sls, line 4: Jinja variable"),
        (GOOD + "include: [nothing]\n", "'nothing' in environment 'base' is not available below"),
        (GOOD + "include: [{a: s3cret}]\n", "p.sls: Salt fails on a top file or an `include`"),
        (IMPORTER % ("yaml", "yaml"), "policy.yaml"),
    ],
)
def test_mistake_is_one_sentence(check, text, words):
    status, output = check({"p.sls": text})
    assert (status, words in output, output.splitlines()[1:]) == (1, True, ["p.sls: 1 error, no notes."]), output


def test_each_missing_or_broken_file_is_named(check):
    assert check({}, "a.sls", ".")[1].startswith("error: a.sls: no such file.\nerror: .: is not a file.\n")
    output = check({"a.example": b"\xfc", "b.example": "a: 1\na: 2\n"}, "a.example", "b.example")[1]
    assert "error: a.example: line 1 is not UTF-8" in output and "error: b.example, line 2: the key" in output


def test_mistake_in_an_import_names_that_file(check):
    output = check({"p.sls": IMPORTER % ("yaml", "yaml"), "policy.yaml": "a: s3cret\nb:\n\tc: 1\n"})[1]
    assert output.startswith("error: policy.yaml, line 3: a tab")


def test_all_errors_are_printed(check):
    status, output = check({"p.sls": GOOD + "  relase: 1\n  scheduler: {prot: 1}\n"})
    assert (status, output.count("no such key")) == (1, 2)


def test_notes_are_printed_once_and_do_not_fail(check):
    status, output = check({"p.sls": GOOD.replace("c1:", "c2: 10.8.0.102, c1:") + "apiserver: {}\n"})
    assert (status, output.count("2 members of etcd")) == (0, 1)
    assert "note: p.sls, line 4: apiserver is a top-level key" in output


def test_other_keys_and_encrypted_values_are_left_alone(check):
    secret = "'-----BEGIN PGP MESSAGE-----s3cret-----END PGP MESSAGE-----'"
    text = f"#!yaml|gpg\n{GOOD}{KEY}_pki: {{}}\n{KEY}_secrets: {secret}\nkubernetes_worker: {{}}\n"
    assert check({"p.sls": text}) == (0, "p.sls: no errors, no notes.\n")


def test_later_file_wins(check):
    files = {"good.sls": GOOD + "  apiserver: {port: 6443}\n", "bad.yaml": f"{KEY}: {{apiserver: {{port: 0}}}}\n"}
    assert [check(files, *order)[0] for order in (["good.sls", "bad.yaml"], ["bad.yaml", "good.sls"])] == [1, 0]


@pytest.mark.parametrize("name", ["init.sls", "own.sls", "own.example"])
def test_includes_are_found_from_the_root(check, name):
    files = {f"pillar/k8s/{name}": "include: [.near, far]\n", "pillar/k8s/near.sls": GOOD, "pillar/far.sls": "a: 1\n"}
    assert check(files)[0] == 1
    assert check(files, f"pillar/k8s/{name}", "--root", "pillar")[0] == 0
    assert check({**files, "pillar/top.sls": ""})[0] == 0


def test_top_file_id_and_grains(check):
    text = GOOD + "  apiserver: {port: {{ grains.ports[opts.id] }} }\n"
    files = {"top.sls": "base: {'c*': [p]}\n", "p.sls": text}
    statuses = [check(files, "top.sls", "--id", minion, "--grain", "ports={c1: 6443, c2: 0}")[0] for minion in ("c1", "c2", "w")]
    assert statuses == [0, 1, 1]


def test_each_cluster_is_checked(check):
    files = {
        "all.sls": "include:\n" + "".join(f"  - {name}: {{key: '{KEY}_clusters:{name}'}}\n" for name in "abc"),
        **{f"{name}.sls": GOOD.replace("c1", name) + "  relase: 1\n" * (name != "b") for name in "abc"},
    }
    status, output = check(files)
    assert (status, [line.split(": ")[1] for line in output.splitlines()[:-1]]) == (1, ["cluster a", "cluster c"])


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES)
def test_pillar_beyond_a_limit_is_refused_with_its_file(check, stored, case):
    text, words = CASES[case]
    status, output = check({"p.sls": f"{KEY}:{text()}"})
    assert (status, output.startswith("error: p.sls"), words in output) == (1, True, True), output
    with pytest.raises(ConfigError, match=f"p.sls.*{words}"):
        stored({})


@pytest.mark.parametrize(
    ("files", "culprit"),
    [
        ({"p.sls": f"{{% set a = 1 %}}\n{KEY}:{aliases(9)}"}, "p.sls"),
        ({"p.sls": f"#!yaml\n'{KEY}_clusters':{aliases(9)}"}, "p.sls"),
        ({"p.sls": f"other:{aliases(9)}{KEY}: {{objects: *a9}}\n"}, "p.sls"),
        ({"p.sls": f'#!json\n{{"{KEY}": {"[" * 200}{"]" * 200}}}'}, "p.sls"),
        ({"p.sls": IMPORTER % ("yaml", "yaml"), "policy.yaml": aliases(9)}, "policy.yaml"),
        ({"p.sls": f"include: [q: {{key: '{KEY}:objects'}}]\n", "q.sls": aliases(9)}, "q.sls"),
    ],
    ids=["jinja", "clusters", "anchor elsewhere", "json", "import", "include with key"],
)
def test_limits_hold_however_the_value_arrives(stored, files, culprit):
    with pytest.raises(ConfigError, match=f"/{culprit}.*(250,000 values|100 levels)"):
        stored(files)


@pytest.mark.parametrize("target", ["c1,salt-1.example_master", "'L@c1,salt-1.example_master'", "salt-1.example_master"])
def test_top_file_is_rendered_for_the_master_that_it_names(check, target):
    top = f"# not for jenkins_master\nbase:\n  {target}:\n    - match: {'compound' if '@' in target else 'list'}\n    - p\n"
    assert check({"top.sls": top, "p.sls": GOOD}, "top.sls")[0] == 0


@pytest.mark.parametrize(
    "value",
    [lambda more: "[" * (100 + more) + "]" * (100 + more), lambda more: f"[&a [{'1,' * 499}]{', *a' * 499}{', 1' * more}]"],
)
def test_yaml_may_reach_a_limit(value):
    limits.check_yaml(f"{KEY}: {value(0)}", "p.sls")
    with pytest.raises(ConfigError):
        limits.check_yaml(f"{KEY}: {value(1)}", "p.sls")


SAVED = {
    "CRLF": (lambda text: text.replace("\n", "\r\n").encode(), None),
    "BOM": (lambda text: text.encode("utf-8-sig"), None),
    "UTF-16": (lambda text: text.encode("utf-16"), "UTF-16"),
    "UTF-16 without BOM": (lambda text: text.encode("utf-16-be"), "UTF-16"),
    "Latin-1": (lambda text: text.encode("latin-1"), "is not UTF-8"),
}


@pytest.mark.parametrize("form", SAVED)
@pytest.mark.parametrize(("name", "kind"), [("p.sls", "yaml"), ("policy.yaml", "yaml"), ("policy.yaml", "text")])
def test_file_saved_otherwise_is_read_alike_or_the_cause_is_named(check, stored, caplog, form, name, kind):
    files = {"p.sls": IMPORTER % (kind, kind) + "note: |\n  grüße\n  mehr\n", "policy.yaml": POLICY}
    (encode, words), clean = SAVED[form], stored(files)
    status, output = check({**files, name: encode(files[name])})
    if words:
        assert (status, output.startswith(f"error: {name}"), words in output) == (1, True, True), output
        with pytest.raises(ConfigError, match=f"/{name}.*{words}"):
            stored({})
    elif (form, kind) == ("BOM", "text"):
        assert (status, output.startswith("note: policy.yaml: its byte order mark")) == (0, True)
        assert stored({}) != clean and "policy.yaml: its byte order mark" in caplog.text
    else:
        assert (output, stored({})) == ("p.sls: no errors, no notes.\n", clean)


def test_byte_order_mark_before_the_renderer_line_is_refused(stored):
    with pytest.raises(ConfigError, match="p.sls, line 1: a byte order mark"):
        stored({"p.sls": f"\ufeff#!yaml|gpg\n{GOOD}"})


@pytest.mark.parametrize(
    ("lines", "place"),
    [
        ("  backups: {remotes: {a: {type: s3, region: 00451234}}}", "backups:remotes:a:region"),
        ("  backups: {remotes: {a: {type: s3, region: 12:30}}}", "backups:remotes:a:region"),
        ("  objects:\n    0x1F: {apiVersion: v1, kind: Namespace, metadata: {name: a}}", "objects"),
        ("  scheduler: {files: {a: {yaml: {defaultMode: 0400}}}}", "scheduler:files:a:yaml:defaultMode"),
    ],
)
def test_spelling_that_yaml_loses_gets_a_note(check, lines, place):
    status, output = check({"p.sls": f"{GOOD}{lines}\n"})
    assert status == 0 and f"p.sls, line {4 + lines.count(chr(10))}: {KEY}:{place}: " in output
    assert "451234" not in output


def test_minion_id_that_yaml_changes_gets_a_note(check):
    assert "Quote it" in check({"p.sls": GOOD.replace("c1", "007")})[1]
    assert "no notes" in check({"p.sls": GOOD.replace("c1", "'007'")})[1]
    assert "no notes" in check({"p.sls": GOOD.replace("c1", "7") + "other: {007: 0400}\n"})[1]


def test_schedule_is_checked_on_this_machine(check, monkeypatch):
    monkeypatch.setattr(calendar, "is_available", lambda: True)
    monkeypatch.setattr(calendar, "occurrences", lambda *_: [])
    status, output = check({"p.sls": f"{GOOD}  backups: {{schedule: '2020-01-01'}}\n"})
    assert status == 1 and f"error: {KEY}:backups:schedule: " in output


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("release: 1.32.8", "error: KEY:release: 1.32.8 is not supported"),
        ("binaries: {mirror: 'http://mirror.example'}", "error: KEY:binaries:mirror: "),
        ("backups: {sets: /srv/salt}", "error: KEY:backups:sets: Salt serves"),
        ("pki: {directory: /srv/salt/pki}", "error: KEY:pki:directory: Salt serves"),
        ("admin: {kubeconfig: /srv/salt/admin.conf}", "error: KEY:admin:kubeconfig: Salt serves"),
        ("apiserver: {settings: {authorization-config: /etc/a.yaml}}", "error: KEY:apiserver:settings:authorization-mode: "),
        ("apiserver: {files: {a: {pillar: 'secrets:a'}}}", "note: KEY:apiserver:files:a:pillar: "),
    ],
)
def test_what_a_node_or_the_master_would_refuse_is_reported(check, line, message):
    status, output = check({"p.sls": f"{GOOD}  {line}\n"})
    assert (status, len(output.splitlines())) == (message.startswith("error"), 2), output
    assert output.startswith(message.replace("KEY", KEY))


def test_master_refuses_a_place_that_it_serves(tmp_path, defaults):
    (tmp_path / "link").symlink_to(tmp_path / "states")
    declaration = Declaration({"id": "salt_master", "file_roots": {"other": [f"{tmp_path}/states/"]}})
    declaration.formula = types.SimpleNamespace(defaults=defaults)
    declared = {"controllers": {"c1": "10.8.0.101"}, "etcd": {"managed": True}}
    assert declaration.resolve({**declared, "backups": {"sets": "/srv/salt/backups"}})
    with pytest.raises(ConfigError, match="backups:sets: Salt serves"):
        declaration.resolve({**declared, "backups": {"sets": f"{tmp_path}/link/backups"}})


NODE_INPUTS = yaml.safe_load(Path(__file__).with_name("node_inputs.yaml").read_text())
NODE_CASES = [
    *((text, "no errors, no notes", "") for text in NODE_INPUTS["silent"]),
    *((text, "no errors, 1 note", words) for text, words in NODE_INPUTS["notes"].items()),
    *((text, "1 error, no notes", words) for text, words in NODE_INPUTS["errors"].items()),
]


@pytest.mark.slow
@pytest.mark.parametrize(("text", "counts", "words"), NODE_CASES, ids=[case[0] for case in NODE_CASES])
def test_input_for_nodes(check, text, counts, words):
    if 'containerd: "' in text:
        pytest.importorskip("tomllib")
    if "workers:" not in text:
        text += f"\n  workers: {{w1: {{address: 10.8.0.201{', pool: gpu' if 'pools:' in text else ''}}}}}"
    _, output = check({"site.sls": f"{GOOD}  {text}\nsite: {{password: open-sesame}}\n"})
    assert counts in output and words in output and "sesame" not in output, output


def test_python_without_salt_restarts_with_the_python_of_salt(write):
    write({"good.sls": GOOD})
    command = [sys.executable, "-S", ROOT / "tools/check-pillar", "good.sls"]
    process = subprocess.run(command, env={"PATH": str(Path(sys.executable).parent)}, capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stderr


def test_error_that_quotes_other_characters_is_printed_in_an_ascii_locale(write):
    write({"p.sls": f"{GOOD}  rollout: {{mode: manüal}}\n"})
    environment = {**os.environ, "LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    command = [sys.executable, ROOT / "tools/check-pillar", "p.sls"]
    process = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (process.returncode, process.stderr) == (1, "")
    assert r"'man\xfcal'" in process.stdout
