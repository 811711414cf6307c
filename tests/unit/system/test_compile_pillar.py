"""A pillar that Salt cannot render is one sentence with file and line. Salt's own compiler reads real files here."""

import sys

import pytest
import salt.config

from k8s_core import system
from k8s_core.errors import ConfigError
from k8s_core.model.config.parse import clusters
from k8s_core.system import pillar_files, rendering
from k8s_core.system.salt_minion import ERRORS

BROKEN = {
    "tab": ("a:\n  token: s3cret\n\tb: 1\n", 3),
    "open brace": ("a:\n  token: {a: s3cret\n  b: 1\n", 3),
    "duplicate key": ("a:\n  token: s3cret\n  token: s3cret\n", 3),
    "jinja syntax": ("token: s3cret\n{% if %}\n", 2),
    "undefined name": ("token: s3cret\nb: {{ nothing.more }}\n", 2),
}


@pytest.fixture
def compile_files(tmp_path):
    def compile_(files, pillarenv=None, **settings):
        for name, text in {"base/top": "base: {'*': [cluster]}\n", **files}.items():
            path = tmp_path / f"{name}.sls"
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, errors="surrogateescape")
        opts = {
            **salt.config.master_config(None),
            "cachedir": str(tmp_path / "cache"),
            "extension_modules": str(tmp_path / "ext"),
            "pillar_roots": {env: [str(tmp_path / env)] for env in ("base", "test")},
            **settings,
        }
        return rendering.compile_pillar(opts, {}, "controller-1", pillarenv=pillarenv)

    return compile_


@pytest.mark.parametrize(
    ("kind", "settings"),
    [
        *((kind, {}) for kind in BROKEN),
        ("tab", {"ext_pillar_first": True}),
        ("jinja syntax", {"pillar_safe_render_error": False}),
    ],
)
def test_error_has_file_and_line_but_no_text(compile_files, tmp_path, caplog, kind, settings):
    text, line = BROKEN[kind]
    caplog.set_level("WARNING")
    with pytest.raises(rendering.Unrendered) as raised:
        compile_files({"base/cluster/init": "include: [cluster.eu]\n", "base/cluster/eu": text}, **settings)
    (error,) = raised.value.errors
    assert error.startswith(f"{tmp_path}/base/cluster/eu.sls, line {line}: ")
    assert "s3cret" not in error + caplog.text


def test_broken_top_file(compile_files, tmp_path):
    with pytest.raises(rendering.Unrendered, match=f"^{tmp_path}/base/top.sls, line 3: "):
        compile_files({"base/top": "base:\n  '*':\n\t- cluster\n"})


@pytest.mark.parametrize("name", ["top", "cluster"])
def test_file_that_salt_cannot_decode_is_named(compile_files, tmp_path, name):
    compile_files({"base/cluster": "a: 1\n"})
    with pytest.raises(rendering.Unrendered, match=f"^{tmp_path}/base/{name}.sls: line 2 is not UTF-8") as raised:
        compile_files({f"base/{name}": "\n# s3cret \udcfc\n"})
    assert len(raised.value.errors) == 1


def test_core_may_be_renewed_while_a_pillar_is_compiled(compile_files, monkeypatch):
    monkeypatch.delitem(sys.modules, pillar_files.__name__)
    monkeypatch.delattr(system, "pillar_files")
    assert compile_files({"base/cluster": "a: 1\n"}) == {"a": 1}


def test_missing_sls(compile_files):
    with pytest.raises(rendering.Unrendered, match="'cluster'"):
        compile_files({})


def test_cache_and_earlier_pillar_are_ignored(compile_files):
    for value in (1, 2):
        assert compile_files({"base/cluster": f"a: {value}\n"}, pillar_cache=True, pillar={"old": 1}) == {"a": value}


def test_pillarenv(compile_files):
    files = {"base/cluster": "a: base\n", "test/top": "test: {'*': [cluster]}\n", "test/cluster": "b: test\n"}
    assert compile_files(files, pillarenv="test") == {"b": "test"}


def test_minion_reports_no_text():
    (error,) = rendering.faults({ERRORS: ["Rendering SLS 'own' failed, render error:\ntoken: s3cret"]})
    assert "'own'" in error and "s3cret" not in error


def named(*names):
    return "include:\n" + "".join(f"  - {name}: {{key: '{clusters.CLUSTERS}:{name}'}}\n" for name in names)


@pytest.mark.parametrize("kind", ["tab", "undefined name"])
def test_broken_file_blocks_only_the_clusters_that_include_it(compile_files, kind):
    own, shared = "kubernetes_controller: {interface: lo}\n", "include: [common]\n"
    files = {"base/a": own + shared, "base/b": own, "base/c": own + shared, "base/common": BROKEN[kind][0]}
    pillar = compile_files({"base/cluster": named("a", "b", "c"), **files})
    assert clusters.declared(pillar, "b")["interface"] == "lo"
    for name, error in {"a": "common.sls, line", "c": "common.sls, line"}.items():
        with pytest.raises(ConfigError, match=error):
            clusters.declared(pillar, name)
    with pytest.raises(rendering.Unrendered):
        compile_files({"base/cluster": named("a", "b") + "  - common\n"})
    with pytest.raises(rendering.Unrendered, match="common.sls, line"):
        compile_files({"base/top": "base: {'*': [common, cluster]}\n", "base/cluster": named("a", "b")})
    with pytest.raises(rendering.Unrendered, match="'missing'"):
        compile_files({"base/top": "base: {'*': [cluster]}\n", "base/cluster": named("b", "missing")})


def test_pillar_is_the_one_that_salt_alone_compiles(compile_files):
    files = {
        "base/cluster": "include: [py, json, plain: {defaults: {x: 1}}]\n{% from 'map.sls' import a with context %}a: {{ a }}\n",
        "base/map": "{% set a = [opts.id, sls, tpldir, pillar.first, salt['grains.get']('os', 'none')] | join('-') %}",
        "base/py": "#!py\ndef run():\n    return {'py': __salt__['test.echo'](__opts__['id'])}\n",
        "base/json": '#!jinja|json\n{"json": {{ 1 + 1 }} }',
        "base/plain": "plain: {{ x }}\n",
    }
    settings = {"ext_pillar": [{"cmd_json": "echo '{\"first\": 7}'"}], "ext_pillar_first": True}
    expected = {"first": 7, "py": "controller-1", "json": 2, "plain": 1, "a": "controller-1-cluster-.-7-none"}
    assert compile_files(files, **settings) == expected


def test_debug_log_does_not_quote_the_pillar(compile_files, caplog):
    caplog.set_level("DEBUG")
    assert compile_files({"base/cluster": "token: s3cret\n"}) == {"token": "s3cret"}
    assert "s3cret" not in caplog.text
