"""A deploy names the other minions that get the cluster's pillar, as Salt's own compiler and matchers decide it."""

from types import SimpleNamespace

import pytest
import salt.cache
import salt.config
import yaml

from k8s_core.master.minions import audience
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.preflight import strangers
from k8s_core.model.controllers.status import ClusterStatus

CLUSTER = {"controllers": {"controller-1": "10.8.0.101"}, "release": "1.37.2", "backups": {"command": "upload --password x"}}
EXACT = {"controller-1,salt_master": [{"match": "list"}, "cluster"]}
MINIONS = ("controller-1", "controller-unifi", "jenkins_master", "web")


@pytest.fixture
def master(tmp_path, monkeypatch):
    """Return a function: the warnings of a deploy on a master with these files, and the minions whose pillar it compiled."""
    monkeypatch.setattr(audience, "COMPILE_S", 600)
    monkeypatch.setattr(audience, "CACHE_S", 600)
    opts = salt.config.apply_master_config({"root_dir": str(tmp_path), "pillar_roots": {"base": [str(tmp_path / "pillar")]}})
    opts |= {"id": "salt_master", "grains": {"id": "salt_master"}, "pki_dir": str(tmp_path / "keys")}
    for directory in ("pillar", "keys/minions"):
        (tmp_path / directory).mkdir(parents=True)

    def deploy(top, minions=MINIONS, cached=(), cluster=None, leaving=(), **files):
        for name, content in {"top": {"base": top}, "cluster": {"kubernetes_controller": CLUSTER}, **files}.items():
            (tmp_path / f"pillar/{name}.sls").write_text(content if isinstance(content, str) else yaml.safe_dump(content))
        for minion in minions:
            (tmp_path / "keys/minions" / minion).write_text("a key")
        for minion in cached:
            salt.cache.factory(opts).store("pillar", minion, {"kubernetes_controller": CLUSTER})
        declaration, compiled = Declaration(opts), []
        copy, of_controller = declaration.copy(cluster), declaration.of_controller
        of_controller("controller-1")  # as the survey does
        declaration.of_controller = lambda minion: compiled.append(minion) or of_controller(minion)
        run = SimpleNamespace(
            declaration=declaration,
            request=SimpleNamespace(cluster=cluster),
            config=CLUSTER,
            cluster=ClusterStatus(state={"nodes": dict.fromkeys(leaving, "10.8.0.109")}),
            transport=SimpleNamespace(opts=opts),
            basis=SimpleNamespace(copy=copy),
        )
        (phase,) = strangers.report.phases
        return " ".join(text for step in phase.steps(run) for text in step.result.warnings), compiled

    return deploy


def test_minions_that_a_pattern_matches_are_named_although_they_never_connected(master):
    text, _ = master({"controller-* or *_master": [{"match": "compound"}, "cluster"]})
    assert "get its pillar: controller-unifi, jenkins_master. " in text


def test_controller_that_is_leaving_is_no_stranger(master):
    assert master({"controller-*": ["cluster"], "salt_master": ["cluster"]}, leaving=["controller-unifi"]) == ("", [])


def test_exact_ids_cost_no_compilation_among_thousands_of_minions(master):
    minions = [*MINIONS, *(f"web-{number}" for number in range(2000))]
    assert master({**EXACT, "*": ["site"]}, minions, site={"site": 1}) == ("", [])


def test_file_with_a_part_of_the_cluster_counts_unless_it_has_only_pins(master):
    files = {
        "part": {"kubernetes_controller": {"backups": {"keep": 3}}},
        "pins": {"kubernetes_controller": {"release": "1.37.2"}},
    }
    text, _ = master({**EXACT, "*_master": ["part"], "*": ["pins"]}, **files)
    assert "get its pillar: jenkins_master. " in text


def test_pillar_that_comes_by_an_include_is_found_in_the_cache_and_a_corrected_one_is_not_named(master):
    text, _ = master({**EXACT, "web": ["web"]}, cached=["web", "jenkins_master"], web={"include": ["cluster"]})
    assert "get its pillar: web. " in text


@pytest.mark.parametrize(("pattern", "named"), [("salt_master", ""), ("*_master", "jenkins_master")])
def test_other_clusters_are_no_strangers_for_their_own_and_shared_files(master, pattern, named):
    files = {
        "common": {"kubernetes_controller": {"backups": {"keep": 3}}},
        "other": {"kubernetes_controller": {"controllers": {"web": "10.8.0.1"}}},
        "clusters": {"include": [{name: {"key": f"kubernetes_controller_clusters:{name}"}} for name in ("cluster", "other")]},
    }
    top = {"controller-1": ["cluster"], "web": ["other"], "controller-1 or web": ["common"], pattern: ["clusters"]}
    text, compiled = master(top, cluster="cluster", **files)
    assert (text.partition("get its pillar: ")[2].partition(".")[0], "web" in compiled) == (named, False)


def test_minion_that_the_top_file_matches_is_named_although_the_time_is_up(master, monkeypatch):
    monkeypatch.setattr(audience, "COMPILE_S", -1)
    text, compiled = master({"controller-*": ["cluster"], "salt_master": ["cluster"]})
    assert ("assigns its pillar to them: controller-unifi. " in text, compiled) == (True, [])


def test_exact_ids_get_no_warning_when_the_time_is_up(master, monkeypatch):
    monkeypatch.setattr(audience, "COMPILE_S", -1)
    pins = {"kubernetes_controller": {"release": "1.37.2"}}
    assert master({**EXACT, "*_master": ["pins"]}, cached=["web"], pins=pins) == ("", [])
