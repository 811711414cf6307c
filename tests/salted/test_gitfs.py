"""The formula comes only from gitfs, and nothing was synced: a real master and minion."""

import json
import shutil
import subprocess

import pytest
import salt.config
import salt.fileserver
import yaml

from k8s_core.master.minions.formula import Formula
from k8s_core.system import synced

PARTS = ("kubernetes_controller", "_utils", "_modules", "_states", "_runners")
MINION, CONTROLLERS = "controller-1", "kubernetes_controller.orchestrate.controllers"
GRAINS = {"enable_fqdns_grains": False, "enable_gpu_grains": False}
MARKER = "code of the branch prod"
# Long, because Salt fetches the core file by file in each sync.
pytestmark = [pytest.mark.long, pytest.mark.xdist_group("gitfs")]  # the tests continue from each other, on one master


@pytest.fixture(scope="module")
def file_server(tmp_path_factory, helpers):
    """In the environment prod, loading the configuration fails with MARKER."""
    repository = tmp_path_factory.mktemp("repository")
    for part in PARTS:
        shutil.copytree(helpers.root / part, repository / part, ignore=shutil.ignore_patterns("__pycache__"))

    def git(*arguments):
        subprocess.check_call(
            ["git", "-c", "user.name=test", "-c", "user.email=test@example.invalid", *arguments], cwd=repository
        )

    git("init", "--quiet", "--initial-branch=master")
    git("add", "--all")
    git("commit", "--quiet", "--message=base")
    git("switch", "--quiet", "--create", "prod")
    with (repository / "_utils/k8s_core/system/pillar.py").open("a") as file:
        file.write(f"\n\ndef load(*args, **kwargs):\n    return {{'errors': ['{MARKER}']}}\n")
    git("commit", "--quiet", "--all", "--message=prod")
    return {"fileserver_backend": ["gitfs"], "gitfs_remotes": [repository.as_uri()]}


@pytest.fixture(scope="module")
def salted(salt_factories, file_server, tmp_path_factory, new_salted):
    directory = tmp_path_factory.mktemp("gitfs")
    (directory / "pillar").mkdir()
    (directory / "pillar/top.sls").write_text(yaml.safe_dump({"base": {"*": ["declared"]}}))
    overrides = {**file_server, **GRAINS, "pillar_roots": {"base": [f"{directory}/pillar"]}}
    master = salt_factories.salt_master_daemon("gitfs", overrides=overrides)
    salted = new_salted(master, directory)
    salted.pillar(salted.declared)
    with master.started(), master.salt_minion_daemon(MINION, overrides=GRAINS).started():
        salted.run("fileserver.update")
        yield salted


def test_master_syncs_once(salted):
    states, status = salted.orchestrate(CONTROLLERS)
    assert status == 0, states
    assert [record["result"] for record in salted.records()] == ["ok"]
    states, status = salted.orchestrate(CONTROLLERS, "test=True")
    assert (status, {state["result"] for state in states.values()}) == (0, {True}), states


def test_master_replaces_modules_of_another_version(salted):
    states, _ = salted.orchestrate(CONTROLLERS, "saltenv=prod")
    assert MARKER in json.dumps(states)


def test_masterless_machine_with_the_served_files_is_not_stale(file_server, tmp_path):
    """The second answer comes from the backend's cache."""
    opts = salt.config.apply_minion_config(
        {**file_server, "id": "node", "file_client": "local", "root_dir": str(tmp_path)}, cache_minion_id=False
    )
    salt.fileserver.Fileserver(opts).update()
    synced.install(opts["extension_modules"], synced.KINDS, Formula.read(opts, "base").code)
    assert [synced.is_stale(opts, saltenv) for saltenv in ("base", "base", "prod")] == [False, False, True]
