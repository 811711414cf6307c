"""The master compiles each controller's pillar itself, and compares it with the one that the controller got."""

import pytest
import salt.config
import salt.payload
import yaml

from k8s_core.master.controllers import survey
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.minions import remote
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.formula import Formula
from k8s_core.model.config.parse import pillar_parts

NODE, SHARE, SURVEY = "controller-1", "kubernetes_controller_pki", "k8s_controller.survey"
OWN = {"release": "1.37.2", "apiserver": {"files": {"token": {"pillar": "site:token"}}}}
PILLAR = {"kubernetes_controller": OWN, "site": {"token": "hunter2"}, SHARE: {"a.key": "private"}}
OF_MINION = Declaration.of_minion  # which the fixture master_pillar replaces


@pytest.fixture
def gather(new_run, minions, node_status, master_opts, tmp_path, monkeypatch):
    """Return a function: survey a controller that got ``PILLAR``, while the master's files have this text."""
    places = {"pillar_roots": {"base": [str(tmp_path / "pillar")]}, "pki_dir": str(tmp_path / "keys")}
    master_opts.update({**salt.config.master_config(None), **master_opts, **places})
    monkeypatch.setattr(Declaration, "of_minion", OF_MINION)
    (tmp_path / "pillar").mkdir()
    (tmp_path / "pillar/top.sls").write_text("base: {'*': [declared]}")
    minions.functions["grains.items"] = lambda node: {"release": "1.37.2"}

    def gather(text, **fields):
        (tmp_path / "pillar/declared.sls").write_text(text)
        used = {"saltenv": "base", "pillarenv": None, "has_extra_data": False, "share": SHARE, **fields}
        used["fingerprints"] = pillar_parts.fingerprints(PILLAR, SHARE)
        minions.functions[SURVEY] = lambda node, **_: node_status(node, **({"pillar": used} if node == NODE else {}))
        run = new_run()
        return survey.gather(run, run.config["controllers"], {}, remote.controller.survey())

    return gather


def changed(old, new):
    return yaml.safe_dump(PILLAR).replace(old, new)


def test_present_pillar_takes_no_further_job(gather, minions):
    assert gather(yaml.safe_dump(PILLAR | {"unrelated": 1})).errors == []
    assert [job.function for job in minions.jobs] == [SURVEY]


@pytest.mark.parametrize(
    ("old", "new", "name"),
    [
        ("1.37.2", "1.37.3", "kubernetes_controller:release"),
        ("  release: 1.37.2\n", "", "kubernetes_controller:release"),
        ("hunter2", "hunter3", "site:token"),
        ("private", "renewed", SHARE),
    ],
)
def test_outdated_part_is_named(gather, master_opts, old, new, name):
    master_opts["pillar_cache"] = True
    (error,) = gather(changed(old, new)).errors
    assert error.startswith(f"{NODE}: got another pillar from Salt than is declared now (different: {name}).")


def test_outdated_pillar_stops_a_rollout_but_no_backup(gather, new_run, monkeypatch):
    monkeypatch.setattr(Formula, "install", lambda *_: [])
    assert NODE in gather(changed("1.37.2", "1.37.3")).controllers
    assert [Survey(required=required).attempt(new_run()).passed for required in (True, False)] == [False, True]


def test_pillar_may_depend_on_grains_that_the_master_does_not_keep(gather):
    cluster = gather(changed("1.37.2", "{{ grains['release'] }}"))
    assert (cluster.errors, cluster.controllers[NODE]["notes"]) == ([], [])


def test_value_that_is_new_each_time_is_no_error(gather):
    assert gather(changed("hunter2", "x{{ range(10 ** 15) | random }}")).errors == []


def test_only_the_value_that_is_referred_to_is_compared(gather, master_opts):
    master_opts["pillar_cache"] = True
    assert gather(changed("token: hunter2", "token: hunter2\n  time: 1")).errors == []


def test_secret_that_only_the_masters_service_knows_stops_no_master_without_a_cache(gather):
    cluster = gather(changed("hunter2", "''"))
    assert cluster.errors == [] and "other values for site:token" in cluster.controllers[NODE]["notes"][0]


def test_minion_that_passes_own_data_to_the_pillar_gets_a_note(gather):
    cluster = gather(changed("hunter2", "other"), has_extra_data=True)
    assert cluster.errors == [] and "pass_to_ext_pillars" in cluster.controllers[NODE]["notes"][0]


@pytest.mark.parametrize("has_cache", [True, False])
def test_pillar_that_does_not_render_is_an_error_if_a_cache_may_hide_that(gather, master_opts, has_cache):
    master_opts["pillar_cache"] = has_cache
    cluster = gather("a:\n\tb: 1\n")
    (message,) = cluster.errors if has_cache else cluster.controllers[NODE]["notes"]
    assert "declared.sls, line 2" in message and bool(cluster.errors) is has_cache


def test_fingerprints_survive_salts_transport():
    pillar = {"kubernetes_controller": {"a": {1: (b"text", b"\xff", 1.5, True, None, "", b"")}}, SHARE: {"a.key": b"private"}}
    received = salt.payload.loads(salt.payload.dumps(pillar))
    assert pillar_parts.fingerprints(received, SHARE) == pillar_parts.fingerprints(pillar, SHARE)


def test_password_cannot_be_guessed_without_the_controllers_keys():
    guess = pillar_parts.fingerprints({**PILLAR, SHARE: {}}, SHARE)
    assert guess["site:token"] != pillar_parts.fingerprints(PILLAR, SHARE)["site:token"]
