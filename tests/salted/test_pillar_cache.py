"""
A real salt-master that caches pillars gives no rollout an outdated one, and no secret of the pillar leaves through Salt.

No run gets further than the download, whose URL shows the release that the controller was given.
"""

import json
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.support import TIMEOUT_S

MINION, MIRROR = "controller-1", "https://127.0.0.1:9"
PASSWORD = "a-password-that-only-the-pillar-has"  # noqa: S105 (made up)
pytestmark = pytest.mark.xdist_group("pillar cache")


@pytest.fixture(scope="module")
def salted(salt_factories, tmp_path_factory, helpers, new_salted):
    directory = tmp_path_factory.mktemp("cached")
    for name in ("formula", "pillar", "pki"):
        (directory / name).mkdir()
    for part in ("kubernetes_controller", "_utils", "_modules", "_states", "_pillar", "_runners"):
        (directory / "formula" / part).symlink_to(helpers.root / part)
    (directory / "pillar/top.sls").write_text(yaml.safe_dump({"base": {"*": ["declared"]}}))
    settings = {
        "file_roots": {"base": [f"{directory}/formula"]},
        "pillar_roots": {"base": [f"{directory}/pillar"]},
        "runner_dirs": [f"{directory}/formula/_runners"],
        "ext_pillar": [{"file_tree": {"root_dir": f"{directory}/pki", "keep_newline": True}}],
        "pillar_cache": True,
    }
    master = salt_factories.salt_master_daemon("cached", overrides=settings)
    salted = new_salted(master, directory)
    salted.master = master
    declare(salted, "1.37.1")
    with master.started():
        # pytest-salt-factories keeps one directory for each minion ID.
        own = {key: f"{directory}/minion/{key}" for key in ("cachedir", "pki_dir", "extension_modules")}
        with master.salt_minion_daemon(MINION, overrides=own).started():
            yield salted


def declare(salted, release):
    backups = {"remotes": {"store": {"type": "s3", "secret_access_key": PASSWORD}}}
    nowhere = {"release_dir": f"{salted.directory}/node/opt", "binaries": {"mirror": MIRROR}}
    etcd = {**salted.declared["etcd"], "mirror": MIRROR, "release_dir": f"{salted.directory}/node/opt-etcd"}
    salted.pillar({**salted.declared, **nowhere, "etcd": etcd, "release": release, "backups": backups})


def test_first_and_later_rollouts_use_the_pillar_that_is_declared_now(salted):
    for release in ("1.37.2", "1.37.3"):
        declare(salted, release)
        process = salted.run("k8s_rollout.deploy")
        assert f"{MIRROR}/v{release}/" in json.dumps(salted.records()[-1]), process


def test_cache_that_the_formula_cannot_empty_ends_the_run_with_an_error(salted, tmp_path):
    """The command reads other settings than the master runs with, so it knows nothing of the cache."""
    settings = yaml.safe_load(Path(salted.master.config_file).read_text())
    (tmp_path / "master").write_text(yaml.safe_dump({**settings, "pillar_cache": False}))
    salted.call("pillar.ls")  # fills the cache
    declare(salted, "1.37.4")
    command = ["salt-run", "-c", tmp_path, "k8s_rollout.deploy"]
    process = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    record = salted.records()[-1]
    assert (process.returncode, [step["name"] for step in record["steps"]]) == (1, ["Survey the controllers"]), process
    error = f"{MINION}: got another pillar from Salt than is declared now (different: kubernetes_controller:release)"
    assert error in record["failures"][0]["said"]


def test_orchestration_refuses_the_masters_outdated_pillar_once(salted):
    sls = "kubernetes_controller.orchestrate.controllers"
    salted.orchestrate(sls)  # fills the cache
    declare(salted, "1.37.5")
    states, status = salted.orchestrate(sls)
    assert status == 1 and "this salt-master caches pillars" in json.dumps(states), states
    states, status = salted.orchestrate(sls)
    assert status == 0, states


def test_no_secret_reaches_output_debug_logs_records_or_the_job_cache(salted):
    """Only some releases of Salt mask the values of a pillar."""
    process = salted.run("-l", "debug", "k8s_rollout.deploy")
    calls = [
        ("k8s_config.load", "fresh=True"),
        ("k8s_controller.run", "diagnose", "{args: [null]}"),
        ("state.show_sls", "kubernetes_controller"),
    ]
    texts = {"deploy": process.stdout + process.stderr, **{call[0]: json.dumps(salted.call(*call)) for call in calls}}
    jobs = [path for path in Path(salted.master.config["cachedir"], "jobs").rglob("*") if path.is_file()]
    texts |= {str(path): path.read_text(errors="replace") for path in [*jobs, *(salted.directory / "records").glob("*.json")]}
    keys = [path.read_text().splitlines()[1] for path in salted.pki.rglob("*.key")]
    assert jobs and keys
    assert [name for name, text in texts.items() if any(secret in text for secret in [PASSWORD, *keys])] == []
