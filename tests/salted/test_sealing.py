"""A real salt-master, which is never restarted, starts to seal what it hands out, and follows the key of a minion."""

import json
import shutil
from pathlib import Path

import pytest
import yaml

from k8s_core.system import sealed_pillar

MINION, SHARE = "controller-1", "kubernetes_controller_pki"
pytestmark = pytest.mark.xdist_group("sealing")


@pytest.fixture(scope="module")
def salted(salt_factories, tmp_path_factory, helpers, new_salted):
    """A cluster with certificates, from a formula that does not seal yet."""
    directory = tmp_path_factory.mktemp("sealing")
    for name in ("formula", "pillar", "pki"):
        (directory / name).mkdir()
    for part in ("kubernetes_controller", "_utils", "_modules", "_states", "_runners"):
        (directory / "formula" / part).symlink_to(helpers.root / part)
    (directory / "pillar/top.sls").write_text(yaml.safe_dump({"base": {"*": ["declared"]}}))
    settings = {
        "file_roots": {"base": [f"{directory}/formula"]},
        "pillar_roots": {"base": [f"{directory}/pillar"]},
        "runner_dirs": [f"{directory}/formula/_runners"],
        "ext_pillar": [{"file_tree": {"root_dir": f"{directory}/pki", "keep_newline": True}}],
        "minion_data_cache": True,
        "pillar_cache": True,
    }
    master = salt_factories.salt_master_daemon("sealing", overrides=settings)
    salted = new_salted(master, directory)
    salted.pillar(salted.declared)
    with master.started():
        own = {key: f"{directory}/minion/{key}" for key in ("cachedir", "pki_dir", "extension_modules")}
        salted.master, salted.minion = master, master.salt_minion_daemon(MINION, overrides=own)
        with salted.minion.started():
            issue(salted)
            salted.call("saltutil.refresh_pillar", "wait=True")
            salted.exposed = holders(salted)
            (directory / "formula/_pillar").symlink_to(helpers.root / "_pillar")
            issue(salted)
            yield salted


def issue(salted):
    states, status = salted.orchestrate("kubernetes_controller.orchestrate.pki")
    assert status == 0, states


def has_key(salted, text):
    keys = [path.read_text().splitlines()[1] for path in salted.pki.rglob("*.key")]
    assert keys
    return any(key in text for key in [*keys, (salted.pki / "shared/encryption-key1").read_text().strip()])


def holders(salted):
    """Return the files in the caches of master and minion that have a key, by their paths in the cache."""
    roots = [Path(daemon.config["cachedir"]) for daemon in (salted.master, salted.minion)]
    paths = [(root, path) for root in roots for path in root.rglob("*") if path.is_file()]
    return {str(path.relative_to(root)) for root, path in paths if has_key(salted, path.read_text(errors="replace"))}


def test_after_the_update_no_output_and_no_cache_has_a_key(salted):
    assert {f"pillar/{MINION}.p", f"pillar_compile/{MINION}.p"} <= salted.exposed
    answers = [salted.call(function) for function in ("pillar.items", "pillar.data", "pillar.raw")]
    for pillar in [*answers, salted.run("pillar.show_pillar", MINION).data]:
        assert sealed_pillar.is_sealed(pillar[SHARE]["apiserver.key"])
        assert not has_key(salted, json.dumps(pillar))
    assert holders(salted) == set()


def test_minion_with_a_new_key_gets_one_error_and_then_its_files(salted):
    keys = Path(salted.minion.config["pki_dir"])
    with salted.minion.stopped():
        shutil.rmtree(keys)
        keys.mkdir(mode=0o700)
        assert salted.master.salt_key_cli().run("-y", "-d", MINION).returncode == 0
    # The master's cache still has the pillar for the former key.
    (state,) = salted.apply("kubernetes_controller").values()
    assert (state["result"], state["changes"]) == (False, {})
    assert f"Next: `salt {MINION} saltutil.refresh_pillar`" in state["comment"]
    salted.call("saltutil.refresh_pillar", "wait=True")
    pillar = sealed_pillar.opened(salted.call("pillar.items", "unmask=True"), salted.minion.config)
    assert pillar[SHARE]["apiserver.key"] == (salted.pki / f"hosts/{MINION}/{SHARE}/apiserver.key").read_text()
