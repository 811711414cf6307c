"""After the formula was updated on the file server, no SLS runs on the modules of before: real master, minion and salt-call."""

import itertools
import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import salt.client
import yaml

from tests.support import TIMEOUT_S

PARTS = ("kubernetes_controller", "_utils", "_modules", "_states", "_runners")
SLS = "kubernetes_controller.encryption"
EDITIONS = itertools.count()
GRAINS = {"enable_fqdns_grains": False, "enable_gpu_grains": False}
# Long, because Salt fetches the core file by file in each sync.
pytestmark = [pytest.mark.long, pytest.mark.xdist_group("stale modules")]  # one master for all of them


@pytest.fixture(scope="module")
def checkout(tmp_path_factory, helpers):
    directory = tmp_path_factory.mktemp("checkout")
    for part in PARTS:
        shutil.copytree(helpers.root / part, directory / part, ignore=shutil.ignore_patterns("__pycache__"))
    return directory


@pytest.fixture(scope="module")
def file_server(checkout):
    return {"file_roots": {"base": [str(checkout)], "prod": [str(checkout)]}, "fileserver_list_cache_time": 0}


@pytest.fixture(scope="module")
def master(salt_factories, file_server):
    master = salt_factories.salt_master_daemon("stale", overrides=file_server)
    with master.started():
        yield master


@pytest.fixture(scope="module")
def minion(master):
    """Return a function that runs a job on a minion whose jobs share one process."""
    daemon = master.salt_minion_daemon("node", overrides={**GRAINS, "multiprocessing": False})
    with daemon.started(), salt.client.get_local_client(mopts=dict(master.config)) as client:
        client.cmd("node", "saltutil.sync_all", timeout=TIMEOUT_S)
        yield lambda function, *arguments: client.cmd("node", function, arguments, timeout=TIMEOUT_S)["node"]


def salt_call(directory, settings):
    """Return a function that runs a command on a machine without a master."""
    (directory / "minion").write_text(yaml.safe_dump({**settings, **GRAINS, "id": "node", "root_dir": str(directory)}))

    def call(*arguments):
        command = [Path(sys.executable).with_name("salt-call"), "--local", "--out=json", "-c", directory, *arguments]
        return json.loads(subprocess.run(command, capture_output=True, text=True, check=False).stdout)["local"]

    return call


@pytest.fixture(scope="module")
def masterless(file_server, tmp_path_factory):
    call = salt_call(tmp_path_factory.mktemp("masterless"), file_server)
    call("saltutil.sync_all")
    return call


def pull(checkout, path="_utils/k8s_core/system/pillar.py"):
    """Update a file so that loading the configuration fails with a new marker, which is returned."""
    marker = f"edition-{next(EDITIONS)}."
    with (checkout / path).open("a") as file:
        file.write(f"\n\ndef load(*args, **kwargs):\n    return {{'errors': ['{marker}']}}\n")
    return marker


def comments(states):
    assert isinstance(states, dict), states
    return " ".join(state["comment"] for state in states.values())


def syncs(states):
    return [key for key in states if key.startswith("saltutil_")]


@pytest.mark.parametrize("kind", ["minion", "masterless"])
def test_apply_uses_the_updated_core(request, checkout, kind):
    call = request.getfixturevalue(kind)
    marker = pull(checkout)
    assert marker in comments(call("state.apply", SLS))
    assert not syncs(call("state.apply", SLS))


def test_every_kind_of_file_counts(checkout, minion):
    minion("saltutil.sync_utils")
    for path in ("_modules/k8s_health.py", "_states/k8s_health.py", "_utils/k8s_core/system/added.py"):
        pull(checkout, path)
        assert minion("k8s_formula.stale") is True, path
        minion(f"saltutil.sync{path.partition('/')[0]}")
        assert minion("k8s_formula.stale") is False, path


def test_modules_from_before_this_check_are_synced(checkout, minion, tmp_path):
    shutil.move(checkout / "_modules/k8s_formula.py", tmp_path)
    minion("saltutil.sync_modules")
    shutil.move(tmp_path / "k8s_formula.py", checkout / "_modules")
    marker = pull(checkout)
    assert marker in comments(minion("state.apply", SLS))


def test_dry_run_syncs_nothing(checkout, minion):
    pull(checkout)
    assert "`salt node saltutil.sync_all`" in comments(minion("state.apply", SLS, "test=True"))
    assert minion("k8s_formula.stale") is True


def test_other_environment_is_synced(checkout, minion):
    marker = pull(checkout)
    assert "`salt node saltutil.sync_all saltenv=base,prod`" in comments(minion("state.apply", SLS, "saltenv=prod", "test=True"))
    assert marker in comments(minion("state.apply", SLS, "saltenv=prod"))


@pytest.mark.parametrize(
    ("settings", "cause"),
    [
        ({"lock_saltenv": True, "state_auto_order": False, "jinja_sls_env": {"trim_blocks": True}}, None),
        ({"extmod_whitelist": {"states": ["own"]}}, "extmod_whitelist"),
        ({"whitelist_modules": ["config", "cp", "saltutil", "state", "sys", "test"]}, "whitelist_modules"),
    ],
    ids=["works", "extmod_whitelist", "whitelist_modules"],
)
def test_bare_machine_in_another_environment(checkout, tmp_path, settings, cause):
    marker = pull(checkout)
    call = salt_call(tmp_path, {"file_roots": {"base": [], "prod": [str(checkout)]}, "saltenv": "prod", **settings})
    assert (cause or marker) in comments(call("state.apply", SLS))


@pytest.mark.parametrize(("own", "other"), [("base", "prod"), ("prod", "base")])
def test_highstate_takes_the_modules_of_its_sls_and_keeps_the_others(checkout, tmp_path, own, other):
    """The other environment has another version of one file. It comes later in the top file, so it wins Salt's own sync."""
    marker, site = pull(checkout), tmp_path / "site"
    files = {
        "_modules/k8s_formula.py": "def stale(saltenv):\n    return True\n",
        "top/top.sls": yaml.safe_dump({own: {"*": [SLS]}, other: {"*": ["nothing"]}, "dev": {"*": ["nothing"]}}, sort_keys=False),
        "nothing.sls": "",
        "dev/nothing.sls": "",
        "dev/_modules/site.py": "",
    }
    for path, text in files.items():
        (site / path).parent.mkdir(parents=True, exist_ok=True)
        (site / path).write_text(text)
    roots = {own: [str(checkout)], other: [str(site)], "dev": [f"{site}/dev"]}
    roots["base"].append(f"{site}/top")
    call = salt_call(tmp_path, {"file_roots": roots})
    assert marker in comments(call("state.apply"))
    assert (tmp_path / "var/cache/salt/minion/extmods/modules/site.py").exists()


def test_orchestration_uses_the_updated_core(checkout, master):
    run = master.salt_run_cli(timeout=TIMEOUT_S).run
    for kind in ("utils", "modules", "states"):
        run(f"saltutil.sync_{kind}")
    marker = pull(checkout)
    assert marker in run("state.orchestrate", "kubernetes_controller.orchestrate.pki").stdout
