"""A pillar that Salt cannot render is one sentence with file and line. Salt's own compiler reads real files here."""

import logging

import pytest
import salt.config
import salt.pillar

from k8s_core.errors import ConfigError
from k8s_core.master import minions
from k8s_core.master.report import output
from k8s_core.node.rollout import inventory
from k8s_core.system import pillar, rendering

MASTER = "salt.example.org_master"
GOOD = "kubernetes_controller: {controllers: {controller-1: 10.8.0.101}}\n"
BROKEN = {
    "a tab": ("kubernetes_controller:\n  release: 1.37.2\n\tinterface: eth0\n", "line 3: found a tab character"),
    "a brace too few": ("kubernetes_controller:\n  controllers: {a: 10.0.0.1\n  interface: eth0\n", "line 3: did not find"),
    "a key twice": ("kubernetes_controller:\n  token: s3cret\n  token: s3cret\n", "line 3: found conflicting ID 'token'"),
    "jinja": ("a: 1\n{% if %}\n", "line 2: Jinja syntax error: "),
    "a name that jinja does not know": ("a: 1\nb: {{ nothing.more }}\n", "line 2: Jinja variable 'nothing' is undefined"),
}


@pytest.fixture
def write(tmp_path, monkeypatch):
    """Write files of the pillar; the master and an orchestration read them."""
    places = {"root_dir": str(tmp_path), "cachedir": str(tmp_path / "cache"), "extension_modules": str(tmp_path / "ext")}
    places["pillar_roots"] = {"base": [str(tmp_path / "pillar")]}
    opts = {**salt.config.master_config(None), **places, "id": MASTER, "file_client": "local"}

    def show(minion):
        return salt.pillar.Pillar(opts, {"id": minion}, minion, None).compile_pillar()

    def written(**files):
        for name, text in {"top": "base: {'*': [clusters]}\n", **files}.items():
            path = tmp_path / f"pillar/{name}.sls"
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        return tmp_path / "pillar"

    for module in (pillar, rendering, inventory):
        monkeypatch.setattr(module, "__opts__", opts)
    monkeypatch.setattr(pillar, "__salt__", {"pillar.show_pillar": show})
    monkeypatch.setattr(pillar, "__context__", {})
    return written


@pytest.mark.parametrize("kind", BROKEN)
def test_file_and_line_are_named_and_nothing_else_is_said(write, caplog, kind):
    text, said = BROKEN[kind]
    root = write(**{"clusters/init": "include: [clusters.prod-eu]\n", "clusters/prod-eu": text})
    with caplog.at_level(logging.ERROR), pytest.raises(ConfigError) as refused:
        pillar.choose(None)
    (sentence,) = refused.value.errors
    assert sentence.startswith(f"{root}/clusters/prod-eu.sls, {said}"), sentence
    assert "s3cret" not in sentence and "\n" not in sentence
    assert caplog.text == ""  # Salt's traceback


def test_a_fault_of_the_top_file_is_told_too(write):
    root = write(top="base:\n  '*':\n\t- clusters\n", clusters=GOOD)
    with pytest.raises(ConfigError, match=f"^{root}/top.sls, line 3: "):
        pillar.choose(None)


def test_an_sls_that_is_not_there_is_named(write):
    write(top="base: {'*': [clusters, nowhere]}\n", clusters=GOOD)
    with pytest.raises(ConfigError, match="^The pillar: Specified SLS 'nowhere' in environment 'base' is not available"):
        pillar.choose(None)


def test_a_pillar_that_only_a_controller_has_is_told_by_the_master(write, monkeypatch):
    """The controller does not have the file, and did not lack the key."""
    root = write(top=f"base: {{'{MASTER}': [clusters], 'controller-1': [own]}}\n", clusters=GOOD, own=BROKEN["a tab"][0])
    pillar.choose(None)
    monkeypatch.setattr(pillar, "refresh", lambda: {"_errors": ["Rendering SLS 'own' failed. Please see master log"]})
    answer = inventory.holds()
    (sentence,) = minions.faults({"controller-1": "10.8.0.101"}, {"controller-1": answer})
    assert sentence.startswith(f"controller-1: {root}/own.sls, line 3: found a tab character")


def test_records_can_be_read_all_the_same(write):
    write(clusters=BROKEN["a tab"][0])
    assert output.find("last", None)[0].endswith(".json")
