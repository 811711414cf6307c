"""
The master's workflows on a real salt-master, by each way that Salt has to start them.

The master has ``failhard``, lets pillars overwrite each other, and has two environments. No run gets as far as a service.
"""

import contextlib
import json
import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest
import requests
import salt.utils.event
import yaml
from pytestshellutils.utils.ports import get_unused_localhost_port

from k8s_core.master.state.lock import run_lock
from k8s_core.system import synced
from tests.support import TIMEOUT_S

MINION, NO_ARCHIVE = "controller-1", "controller-2"
CONTROLLERS, PKI, DEPLOY = (f"kubernetes_controller.orchestrate.{name}" for name in ("controllers", "pki", "deploy"))
SURVEY = "Survey the controllers"
CERTIFICATES = "Issue the certificates"
STEPS = {CONTROLLERS: [SURVEY], PKI: [SURVEY, CERTIFICATES, "Deliver the certificates"]}
PARTS = ("kubernetes_controller", "_utils", "_modules", "_states", "_pillar", "_runners")
SETTINGS = {"enable_fqdns_grains": False, "enable_gpu_grains": False, "pillarenv": "base"}
REACTION = """
react:
  runner.{{ data["runner"] }}:
    - args: {{ data["args"] | json }}
"""
# Appended to a module of the environment staging.
STAGING = """

def errors(only_unsafe=False):
    from k8s_core.system import loader, salt_minion

    return [f"code of staging, saltenv {salt_minion.saltenv(loader.JOB)}"]
"""
pytestmark = pytest.mark.xdist_group("workflows")  # one master for all of them


def append(path, text):
    path.write_text(path.read_text() + text)


def wait_for(condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not (value := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.2)
    return value


def ended(salted, name="records"):
    return [record for record in salted.records(name) if record["result"] != "running"]


def lock_is_free(directory):
    with run_lock(str(directory), "the test", lambda holder: False) as acquired:
        return acquired


def react(master, runner, arguments):
    with salt.utils.event.get_master_event(master.config, master.config["sock_dir"], listen=False) as bus:
        bus.fire_event({"runner": runner, "args": [{key: value} for key, value in arguments.items()]}, "react")


def outline(record):
    return record["result"], [step["name"] for step in record["steps"]]


@pytest.fixture(scope="module")
def directory(tmp_path_factory, helpers):
    directory = tmp_path_factory.mktemp("workflows")
    for saltenv, pillar in (("base", "pillar"), ("staging", "pillar-staging")):
        for part in PARTS:
            shutil.copytree(helpers.root / part, directory / saltenv / part, ignore=shutil.ignore_patterns("__pycache__"))
        (directory / pillar).mkdir()
        (directory / pillar / "top.sls").write_text(yaml.safe_dump({saltenv: {"*": ["declared"]}}))
    append(directory / "staging/_modules/k8s_salt.py", STAGING)
    (directory / "pki").mkdir()
    (directory / "reaction.sls").write_text(REACTION)
    return directory


@pytest.fixture(scope="module")
def master(salt_factories, directory):
    overrides = {
        "file_roots": {saltenv: [f"{directory}/{saltenv}"] for saltenv in ("base", "staging")},
        "pillar_roots": {"base": [f"{directory}/pillar"], "staging": [f"{directory}/pillar-staging"]},
        "pillarenv": "base",
        "runner_dirs": [f"{directory}/base/_runners"],
        "ext_pillar": [{"file_tree": {"root_dir": f"{directory}/pki", "keep_newline": True}}],
        "failhard": True,
        "pillar_source_merging_strategy": "overwrite",
        "rest_tornado": {"address": "127.0.0.1", "port": get_unused_localhost_port(), "disable_ssl": True},
        "netapi_enable_clients": ["runner"],
        "external_auth": {"sharedsecret": {"operator": ["@runner"]}},
        "sharedsecret": "of the test",
        "reactor": [{"react": [f"{directory}/reaction.sls"]}],
        "schedule": {"at the start": {"function": "state.orchestrate", "args": [PKI], "days": 1, "run_on_start": True}},
    }
    return salt_factories.salt_master_daemon("workflows", overrides=overrides)


@pytest.fixture(scope="module")
def started(master, directory, new_salted):
    """The master's schedule begins a run at once, which waits for the run lock until the minion is up. Neither was synced."""
    salted = new_salted(master, directory)
    salted.pillar({**salted.declared, "rollout": {"record_dir": f"{directory}/scheduled"}})
    with contextlib.ExitStack() as stack:
        with run_lock(f"{directory}/scheduled", "the test", lambda holder: False):
            stack.enter_context(master.started())
            salted.daemon = stack.enter_context(master.salt_minion_daemon(MINION, overrides=SETTINGS).started())
            wait_for(lambda: any("the test" in record["turn"] for record in salted.records("scheduled")))
            assert not list(salted.pki.iterdir())
        wait_for(lambda: ended(salted, "scheduled"))
        yield salted


@pytest.fixture
def salted(started):
    started.pillar(started.declared)
    shutil.rmtree(started.directory / "records", ignore_errors=True)
    return started


def test_schedule(salted):
    (record,) = salted.records("scheduled")
    assert outline(record) == ("ok", STEPS[PKI]), record["failures"]
    assert (salted.pki / "authorities/kubernetes-ca.key").exists()
    assert record["origin"] == {"user": None, "via": "schedule", "command": f"state.orchestrate mods={PKI}"}
    wait_for(lambda: lock_is_free(salted.directory / "scheduled"))


@pytest.mark.parametrize("sls", STEPS)
def test_orchestration_lists_its_steps(salted, sls):
    states, status = salted.orchestrate(sls)
    assert (status, list(states)[1:]) == (0, STEPS[sls]), states
    assert [(state["result"], state["changes"]) for state in states.values()] == [(True, {})] * len(states)
    assert [*map(outline, salted.records())] == [("ok", STEPS[sls])]


@pytest.mark.parametrize(
    ("runner", "arguments", "steps"),
    [("state.orchestrate", {"mods": PKI}, STEPS[PKI]), ("k8s_rollout.rotate_ca", {"authority": "etcd", "overlap": False}, None)],
    ids=["orchestration", "runner"],
)
def test_reactor(salted, master, runner, arguments, steps):
    """The reactor's process lives on, so a lock that is not released would stay."""
    react(master, runner, arguments)
    (record,) = wait_for(lambda: ended(salted))
    assert (record["origin"]["via"], record["origin"]["user"]) == ("reactor", None)
    if steps:
        assert outline(record) == ("ok", steps), record["failures"]
    else:
        assert [failure.get("kind") for failure in record["failures"]] == ["question"], record["failures"]
    wait_for(lambda: lock_is_free(salted.directory / "records"))


def test_salt_api(salted, master):
    url = f"http://127.0.0.1:{master.config['rest_tornado']['port']}/run"
    login = {"client": "runner", "eauth": "sharedsecret", "username": "operator", "password": "of the test"}
    calls = [{"fun": "state.orchestrate", "mods": PKI}, {"fun": "k8s_rollout.rotate_ca", "authority": "etcd", "overlap": False}]
    with master.salt_api_daemon().started():
        responses = [requests.post(url, json=[login | call], timeout=TIMEOUT_S).json()["return"][0] for call in calls]
    assert (responses[0]["retcode"], responses[1]["retcode"]) == (0, 1), responses
    orchestration, runner = salted.records()
    assert outline(orchestration) == ("ok", STEPS[PKI])
    assert [failure.get("kind") for failure in runner["failures"]] == ["question"]
    assert orchestration["origin"] == {"user": "operator", "via": "api", "command": f"state.orchestrate mods={PKI}"}
    assert runner["origin"] == {"user": "operator", "via": "api", "command": "k8s_rollout.rotate_ca authority=etcd overlap=False"}


def test_history_names_user_command_and_change(salted, master):
    def run(*words, user="carol"):
        return master.salt_run_cli(timeout=TIMEOUT_S).run(*words, env={**os.environ, "SUDO_USER": user})

    secret = {"site": {"db": "open-sesame"}}
    assert run("k8s_rollout.kubeconfig", "alice", "days=2", f"pillar={json.dumps(secret)}").returncode == 0
    assert run("k8s_rollout.kubeconfig", "system:masters").returncode == 1
    (salted.pki / f"hosts/{MINION}/kubernetes_controller_pki/apiserver.crt").unlink()
    assert run("state.orchestrate", PKI, f"pillar={json.dumps({'force': False, **secret})}", user="dave").returncode == 0
    (salted.directory / "records/rollout-20250101T000000Z.json").write_text("{")
    done = run("k8s_rollout.history")
    issued, renewed = done.data["history"]
    assert (done.returncode, len(done.data["warnings"])) == (0, 1)
    assert (issued["user"], issued["via"], issued["result"]) == ("carol", "salt-run", "ok")
    assert issued["command"] == """k8s_rollout.kubeconfig user=alice days=2 pillar='{"site": {"db": "(masked)"}}'"""
    assert (renewed["user"], renewed["command"]) == ("dave", f"""state.orchestrate mods={PKI} pillar='{{"force": false}}'""")
    assert renewed["changes"][0]["subject"] == "certificates" and "apiserver.crt" in renewed["changes"][0]["details"]
    assert "kubeconfig by carol: ok" in done.stderr
    assert not any("open-sesame" in path.read_text() for path in (salted.directory / "records").glob("rollout-*"))


def test_soft_kill_stops_the_run_of_a_reactor(salted, master):
    with run_lock(f"{salted.directory}/records", "the test", lambda holder: False):
        react(master, "state.orchestrate", {"mods": PKI})
        (waiting,) = wait_for(salted.records)
        salted.run("state.soft_kill", waiting["jid"])
        (record,) = wait_for(lambda: ended(salted))
    assert (record["retcode"], SURVEY in outline(record)[1]) == (1, False)


# -- a site's settings ------------------------------------------------------------------------------------------------


def test_refused_rollout_takes_certificates_back_despite_failhard(salted, helpers):
    """Something of the formula is live there. The minion finds no binaries, and the same pillar asks for other names."""

    def without_mark(entries):  # the permission to bootstrap in cluster.json is renewed by the clock
        return {path: entry for path, entry in entries.items() if Path(path).name != "cluster.json"}

    before = without_mark(helpers.tree(salted.pki / "hosts"))
    live = salted.directory / "node/kubernetes/live"
    live.parent.mkdir(parents=True)
    live.symlink_to("nowhere")
    nowhere = {"release_dir": f"{salted.directory}/node/opt", "binaries": {"mirror": "https://127.0.0.1:9"}}
    names = {"pki": {**salted.declared["pki"], "certificates": {"apiserver": {"sans": ["{address}", "typo.example.org"]}}}}
    salted.pillar({**salted.declared, **nowhere, **names})
    try:
        states, status = salted.orchestrate(DEPLOY)
    finally:
        shutil.rmtree(live.parent)
    assert (status, "https://127.0.0.1:9" in json.dumps(states)) == (1, True), states
    issued = without_mark(states[CERTIFICATES]["changes"])
    assert {Path(path).name for path in issued} == {"apiserver.crt", "apiserver.key"}
    assert without_mark(states["Revert the new certificates"]["changes"]).keys() == issued.keys()
    assert without_mark(helpers.tree(salted.pki / "hosts")) == before


def test_override_keeps_the_rest_of_the_pillar_despite_overwrite(salted):
    override = {"kubernetes_controller": {"rollout": {"adopt": True}}}
    states, status = salted.orchestrate(CONTROLLERS, f"pillar={json.dumps(override)}")
    assert status == 0, states


@pytest.mark.parametrize("command", [["k8s_rollout.deploy"], ["state.orchestrate", CONTROLLERS]], ids=["runner", "orchestration"])
def test_pillarenv(salted, command):
    """Both pillars of the minion have a mistake, so the survey tells which one it got."""
    for name, pillarenv in (("pillar", "base"), ("pillar-staging", "staging")):
        declared = {**salted.declared, "rollout": {"record_dir": f"{salted.directory}/records/{pillarenv}"}}
        mistake = f"{{% if grains.get('id') == '{MINION}' %}}\n  only_in_{pillarenv}: 1\n{{% endif %}}\n"
        (salted.directory / name / "declared.sls").write_text(yaml.safe_dump({"kubernetes_controller": declared}) + mistake)
    done = salted.run(*command, "pillarenv=staging")
    assert (done.returncode, salted.records("records/base")) == (1, []), done
    (record,) = salted.records("records/staging")
    assert f"{MINION}: kubernetes_controller:only_in_staging" in record["failures"][0]["said"]


@pytest.mark.parametrize("command", [["k8s_rollout.deploy"], ["state.orchestrate", CONTROLLERS]], ids=["runner", "orchestration"])
def test_saltenv(salted, command):
    salted.pillar({**salted.declared, "interface": "absent0"})  # which ends the run also if the environment is ignored
    done = salted.run(*command, "saltenv=staging")
    (record,) = salted.records()
    assert (done.returncode, f"{MINION}: code of staging, saltenv staging" in record["failures"][0]["said"]) == (1, True), done


# -- how code gets to where it runs -----------------------------------------------------------------------------------


def minion_code(directory):
    return {path for path in synced.installed(directory) if not path.startswith(synced.MASTER_ONLY)}


def test_archive_replaces_the_former_layout(salted, master):
    root = Path(salted.daemon.config["extension_modules"])
    assert not (root / synced.MASTER_ONLY).exists()  # a sync would have brought it
    shutil.rmtree(root / synced.CORE)
    former = {
        "utils/k8s_core/__init__.py": "",
        "utils/k8s_core/rollout/inventory.py": "def holds():\n    return {}\n",
        "utils/k8s_core/system/messages.py": "",
        "modules/k8s_controller.py": "def holds():\n    return {}\n",
        "modules/site.py": "",
    }
    for path, text in former.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    salted.call("saltutil.refresh_modules")
    states, status = salted.orchestrate(CONTROLLERS)
    assert status == 0, states
    assert set(synced.installed(root)) == minion_code(master.config["extension_modules"])
    assert (root / "modules/site.py").exists()


def test_minion_that_cannot_unpack_is_synced(salted, master):
    salted.pillar({**salted.declared, "controllers": {NO_ARCHIVE: salted.declared["controllers"][MINION]}})
    with master.salt_minion_daemon(NO_ARCHIVE, overrides={**SETTINGS, "disable_modules": ["archive"]}).started() as daemon:
        states, _ = salted.orchestrate(CONTROLLERS)
    assert states[SURVEY]["result"] is True, states
    assert synced.installed(daemon.config["extension_modules"]) == synced.installed(master.config["extension_modules"])


@pytest.fixture(scope="module")
def synced_runner(started, master, tmp_path_factory):
    """Return a function that calls salt-run with a configuration without ``runner_dirs``."""
    home = tmp_path_factory.mktemp("synced")
    own = {"runner_dirs": [], "extension_modules": f"{home}/extmods"}
    (home / "master").write_text(yaml.safe_dump({**yaml.safe_load(Path(master.config_file).read_text()), **own}))

    def run(*words):
        return subprocess.run(["salt-run", "-c", home, *words], capture_output=True, text=True, timeout=TIMEOUT_S, check=False)

    for kind in ("utils", "runners"):
        assert run(f"saltutil.sync_{kind}").returncode == 0
    return run


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("_utils/k8s_core/master/engine/loop.py", '\nVALID_PILLAR = "edited core"\n'),
        ("_runners/k8s_rollout.py", '\nfrom k8s_core.master.engine import loop\n\nloop.VALID_PILLAR = "edited runner"\n'),
    ],
    ids=["core", "runner"],
)
def test_synced_runner_starts_again_with_new_code(salted, synced_runner, path, text):
    salted.pillar({**salted.declared, "interfase": "lo"})
    append(salted.directory / "base" / path, text)
    done = synced_runner("k8s_rollout.deploy")
    assert (done.returncode, done.stdout.count("interfase: no such key")) == (1, 1), done
    assert [*map(outline, salted.records())] == [("failed", [text.split('"')[1]])]


def test_synced_runner_is_updated_by_any_command_and_leaves_other_modules(salted, synced_runner):
    """The new runner's answer is a text, which Salt prints."""
    extmods = Path(synced_runner("--out=txt", "config.get", "extension_modules").stdout.strip())
    other = extmods / "runners/of_another_environment.py"
    other.write_text("")
    append(salted.directory / "base/_runners/k8s_rollout.py", '\n\n@RUNNER.command()\ndef last():\n    return "edited last"\n')
    process = synced_runner("k8s_rollout.last")
    assert (process.returncode, process.stdout) == (0, "edited last\n"), process
    assert other.exists()


def test_name_on_the_command_line_is_no_number(salted):
    assert salted.run("k8s_rollout.kubeconfig", "007", "groups=12:30").returncode == 0
    (record,) = salted.records()
    assert (record["kubeconfig"]["user"], record["kubeconfig"]["groups"]) == ("007", ["12:30"])
    states, status = salted.orchestrate("kubernetes_controller.orchestrate.evict", "pillar={evict: 007}")
    assert status == 1 and "Quote it" in json.dumps(states)


@pytest.mark.parametrize(
    "pillar",
    [
        "{kubernetes_controller_restore: {source: {file: a}, confirm: KEY}}",
        "{kubernetes_controller_cluster: KEY}",
        "{kubernetes_controller: {rollout: {replace: [KEY]}}}",
    ],
)
def test_private_key_in_the_pillar_of_an_orchestration_is_not_repeated(salted, pillar):
    pillar = pillar.replace("KEY", "AGE-SECRET-KEY-1" + "Q" * 58)
    states, status = salted.orchestrate("kubernetes_controller.orchestrate.restore", f"pillar={pillar}")
    assert (status, salted.records()) == (1, [])
    assert "private key" in json.dumps(states) and "QQQQ" not in json.dumps(states)
