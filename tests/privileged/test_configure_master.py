"""tools/configure-master on masters whose settings stand in each place that Salt reads. Salt's own reader judges the result."""

import json
import os
import pwd
import re
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import salt.config
import yaml

from k8s_core.master.state import task_log, timers
from k8s_core.system import processes
from tests.support import ROOT

PKI = {"file_tree": {"root_dir": "/srv/kubernetes_controller/pki", "follow_dir_links": False, "keep_newline": True}}
TRANSFERS = "/srv/kubernetes_controller/.transfers"
OWN = {
    "file_roots": {"base": ["/srv/site"], "dev": ["/srv/dev"]},
    "ext_pillar": [{"mysql": {"password": "hunter2"}}],
    "runner_dirs": ["/srv/runners"],
    "fileserver_backend": ["roots", "minionfs"],
    "gitfs_remotes": ["https://git.invalid/site"],
    "file_recv": False,
}


@pytest.fixture
def configure(units, tmp_path, monkeypatch, capsys):
    """Return a function that writes the master's files, runs the tool, and returns its status, its output and the settings."""
    main = runpy.run_path(str(ROOT / "tools/configure_master.py"))["main"]
    monkeypatch.setitem(main.__globals__, "DIRECTORIES", [f"{tmp_path}/home", f"{tmp_path}/home/pki"])
    monkeypatch.setitem(main.__globals__, "IDENTITY", f"{tmp_path}/home/backup.key")

    def configure(files, *words):
        for name, settings in {"master": {}, **files}.items():
            base = {"pillar_roots": {"base": [f"{tmp_path}/pillar"]}} if name == "master" else {}
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(yaml.safe_dump({**base, **settings}))
        monkeypatch.setattr(sys, "argv", ["configure-master", f"--config-dir={tmp_path}", *words])
        status = main()
        return status, "".join(capsys.readouterr()), salt.config.master_config(str(tmp_path / "master"))

    return configure


def test_defaults_stay(configure):
    status, _, settings = configure({})
    assert status == 0
    assert settings["file_roots"] == {"base": ["/srv/salt", "/srv/spm/salt", TRANSFERS, str(ROOT)]}
    assert (settings["ext_pillar"], settings["runner_dirs"], settings["file_recv"]) == ([PKI], [f"{ROOT}/_runners"], True)


@pytest.mark.parametrize("place", ["master", "master.d/a.conf", "master.d/z.conf"])
@pytest.mark.parametrize("gitfs", [False, True])
def test_own_settings_stay_and_nothing_is_doubled(configure, place, gitfs):
    words = ["--gitfs=https://git.invalid/formula", "--ref=v1"] * gitfs
    status, output, settings = configure({place: OWN}, *words)
    assert status == 0 and "hunter2" not in output
    assert settings["file_roots"] == {"base": ["/srv/site", TRANSFERS, *[str(ROOT)] * (not gitfs)], "dev": ["/srv/dev"]}
    assert settings["ext_pillar"] == [*OWN["ext_pillar"], PKI]
    assert settings["runner_dirs"] == ["/srv/runners", *[f"{ROOT}/_runners"] * (not gitfs)]
    assert settings["fileserver_backend"] == ["roots", "minionfs", *["gitfs"] * gitfs]
    assert settings["gitfs_remotes"][:1] == OWN["gitfs_remotes"] and len(settings["gitfs_remotes"]) == 1 + gitfs
    assert settings["file_recv"] is False
    assert ("It repeats your entries" in output) == (place == "master")
    again = configure({place: OWN}, *words)[1]
    assert again.splitlines()[0].endswith("kubernetes_controller.conf is up to date.")
    assert not re.search("Wrote|Created", again)


def test_rerun_follows_the_main_file(configure):
    configure({"master": OWN})
    settings = configure({"master": {"runner_dirs": ["/srv/other"]}})[2]
    assert (settings["runner_dirs"], settings["ext_pillar"]) == (["/srv/other", f"{ROOT}/_runners"], [PKI])


def test_dynamic_and_default_environments(configure):
    settings = configure({"master": {"saltenv": "prod", "file_roots": {"__env__": ["/srv/__env__/salt"]}}})[2]
    assert settings["file_roots"] == {"__env__": ["/srv/__env__/salt"], "prod": ["/srv/prod/salt", TRANSFERS, str(ROOT)]}


def test_include_that_wins_is_refused_until_it_has_the_entry(configure, tmp_path):
    main = {"master": {"include": "site.yaml"}}
    status, output, _ = configure({**main, "site.yaml": {"runner_dirs": ["/srv/runners"]}})
    assert status == 1 and f"runner_dirs:\n- {ROOT}/_runners\n" in output
    assert sorted(path.name for path in tmp_path.iterdir()) == ["master", "site.yaml"]
    assert configure({**main, "site.yaml": {"runner_dirs": ["/srv/runners", f"{ROOT}/_runners"]}})[0] == 0


def test_former_installation_gets_only_what_it_lacks(configure):
    former = {"file_roots": {"base": ["/srv/salt", str(ROOT)]}, "ext_pillar": [PKI], "runner_dirs": [f"{ROOT}/_runners"]}
    settings = configure({"master.d/kubernetes_controller.conf": former})[2]
    assert {key: settings[key] for key in former} == {**former, "file_roots": {"base": ["/srv/salt", str(ROOT), TRANSFERS]}}


def test_default_roots_that_were_not_served_stay_so(configure):
    settings = configure({"master.d/site.conf": {"fileserver_backend": ["gitfs"], "ext_pillar": {}, "environment": "prod"}})[2]
    assert (settings["fileserver_backend"], settings["ext_pillar"]) == (["gitfs", "roots"], [PKI])
    assert settings["file_roots"] == {"prod": [TRANSFERS, str(ROOT)]}


@pytest.mark.parametrize(
    ("settings", "url", "error"),
    [
        ({}, "git://git.invalid/formula", "Salt takes a URL"),
        ({"gitfs_remotes": ["https://git.invalid/formula"]}, "https://git.invalid/formula", "this URL already"),
        ({"gitfs_remotes": [{"https://git.invalid/formula": []}]}, "https://git.invalid/formula", "this URL already"),
        ({"file_roots": {"base": [str(ROOT)]}}, "https://git.invalid/formula", "another copy of the formula"),
        ({"default_include": ""}, "https://git.invalid/formula", "default_include"),
    ],
)
def test_refusal_touches_nothing(configure, tmp_path, settings, url, error):
    status, output, _ = configure({"master": settings}, f"--gitfs={url}", "--ref=v1")
    assert status == 1 and error in output
    assert [path.name for path in tmp_path.iterdir()] == ["master"]


def test_dry_run_touches_nothing(configure, units, tmp_path):
    status, output, _ = configure({}, "--dry-run")
    assert status == 0 and "Would write" in output and os.listdir(units) == []
    assert [path.name for path in tmp_path.iterdir()] == ["master"]


def test_owners_and_modes(configure, tmp_path):
    (tmp_path / "master").touch(mode=0o640)
    (tmp_path / "pillar").mkdir(mode=0o755)
    assert configure({"master": {"user": "nobody"}}, "--gitfs=https://git.invalid/formula", "--ref=v1")[0] == 0
    paths = [tmp_path / name for name in ("home/pki", "pillar", "master.d/zz_kubernetes_controller.conf", "home/backup.key")]
    nobody = pwd.getpwnam("nobody").pw_uid
    assert [(path.stat().st_uid, path.stat().st_mode & 0o777) for path in paths] == [
        (nobody, 0o700),
        (0, 0o755),
        (0, 0o640),
        (nobody, 0o600),
    ]


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("file_roots: [", "/master"),
        ("user: nosuchuser", "nosuchuser"),
        ("user:", "user: "),
        ("file_roots: [/srv/salt]", "file_roots"),
    ],
)
def test_broken_configuration_is_one_error(tmp_path, text, error):
    (tmp_path / "master").write_text(text)
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    without_systemd = ["--renewal=off", "--backup=off", "--drill=off"]
    command = [ROOT / "tools/configure-master", f"--config-dir={tmp_path}", "--dry-run", *without_systemd]
    process = subprocess.run(command, capture_output=True, text=True, env=environment, check=False)
    assert process.returncode == 1 and error in process.stderr and "Traceback" not in process.stderr


def test_missing_directory_is_refused(configure, tmp_path):
    status, output, _ = configure({}, "--dry-run", f"--config-dir={tmp_path}/missing")
    assert status == 1 and "no salt-master is configured" in output


@pytest.fixture
def units(node, tmp_path_factory, monkeypatch):
    """The directory of systemd's units."""
    directory = tmp_path_factory.mktemp("units")
    monkeypatch.setattr(timers, "UNITS", str(directory))
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    is_directory = os.path.isdir
    monkeypatch.setattr(os.path, "isdir", lambda path: path == "/run/systemd/system" or is_directory(path))
    node.fake(processes.systemctl)
    return directory


def schedules(settings):
    stored = task_log.settings(settings)
    return [stored.get(name, {}).get("schedule") for name in ("renewal", "master-backup", "drill")]


@pytest.mark.parametrize("words", [[], ["--gitfs=https://git.invalid/formula", "--ref=v1"]], ids=["clone", "gitfs"])
def test_plain_run_schedules_all_tasks(configure, units, words):
    status, output, settings = configure({}, *words)
    assert (status, schedules(settings), len(os.listdir(units))) == (0, ["03:00", "01:00", "04:00"], 7)
    assert f"top.sls: {settings['id']}\n" in output
    subprocess.run(["systemd-analyze", "verify", *units.iterdir()], check=True)


def test_choices_outlast_later_runs(configure, units):
    before = task_log.settings(configure({}, "--drill=Sun 04:00", "--renewal=off")[2])
    assert "Wrote" not in configure({})[1] + configure({}, "--drill=Sun 04:00")[1]
    assert task_log.settings(configure({}, "--timeout=60")[2]) == {**before, "timeout_s": 60}
    assert "TimeoutStartSec=720\n" in (units / "kubernetes-drill.service").read_text()
    assert schedules(configure({}, "--drill=off")[2]) == [None, "01:00", None] and len(os.listdir(units)) == 3
    assert configure({}, "--backup=off")[0] == configure({})[0] == 0 and os.listdir(units) == []
    assert schedules(configure({}, "--renewal=05:00")[2]) == ["05:00", None, None]


def test_settings_of_1_3_0_are_kept_and_completed(configure, tmp_path):
    (tmp_path / "key").touch()
    former = {"drill": {"schedule": "Sun 04:00", "since": 5}, "identity": f"{tmp_path}/key", "timeout_s": 60}
    (tmp_path / task_log.SCHEDULE).write_text(json.dumps(former))
    settings = configure({})[2]
    assert {key: task_log.settings(settings)[key] for key in former} == former
    assert (schedules(settings), (tmp_path / "home/backup.key").exists()) == (["03:00", "01:00", "Sun 04:00"], False)


@pytest.mark.parametrize("site", [{}, OWN, {"saltenv": "prod"}])
@pytest.mark.parametrize("words", [[], ["--renewal=05:00"]])
def test_gitfs_stays_without_its_options(configure, site, words):
    before = configure({"master": site}, "--gitfs=https://git.invalid/formula", "--ref=v1")[2]
    status, _, after = configure({"master": site}, *words)
    assert (status, after["gitfs_remotes"], after["file_roots"]) == (0, before["gitfs_remotes"], before["file_roots"])


def test_tasks_only_leaves_salts_settings(configure, units, tmp_path):
    assert (configure({}, "--tasks-only")[0], len(os.listdir(units))) == (0, 7)
    assert sorted(os.listdir(tmp_path)) == ["home", task_log.SCHEDULE, "master"]


def test_identity_is_made_once_and_never_shown(configure, tmp_path):
    _, output, settings = configure({})
    path = Path(task_log.settings(settings)["identity"])
    key = path.read_text()
    assert path == tmp_path / "home/backup.key" and sorted(os.listdir(path.parent)) == ["backup.key", "pki"]
    assert subprocess.check_output(["age-keygen", "-y", path], text=True).startswith("age1")
    assert "salt-run k8s_rollout.identity stored=True" in output and "AGE-SECRET" not in output
    (tmp_path / task_log.SCHEDULE).unlink()  # as after an interruption, or on a new master that has got the old key
    assert (task_log.settings(configure({})[2])["identity"], path.read_text()) == (str(path), key)


def test_lost_identity_is_replaced_with_a_warning(configure, tmp_path):
    configure({})
    (tmp_path / "home/backup.key").unlink()
    status, output, _ = configure({})
    assert (status, (tmp_path / "home/backup.key").exists()) == (0, True)
    assert "opens no earlier backup" in output and "stored=True" in output


def test_operators_own_identity_is_never_made_up(configure, tmp_path):
    (tmp_path / "key").touch()
    configure({}, f"--identity={tmp_path}/key")
    (tmp_path / "key").unlink()
    status, output, _ = configure({})
    assert (status, "Put your copy there" in output, (tmp_path / "key").exists()) == (1, True, False)
    status, output, settings = configure({}, "--tasks-only", f"--identity={tmp_path}/home/backup.key")
    assert (status, "opens no earlier backup" in output) == (0, True)
    assert Path(task_log.settings(settings)["identity"]).samefile(tmp_path / "home/backup.key")


def test_missing_age_is_one_error_and_touches_nothing(configure, units, tmp_path, monkeypatch):
    which = shutil.which
    monkeypatch.setattr(shutil, "which", lambda name, **where: None if name.startswith("age") else which(name, **where))
    status, output, _ = configure({})
    assert (status, output.count("\n"), "`apt-get install age`" in output) == (1, 1, True)
    assert (os.listdir(tmp_path), os.listdir(units)) == (["master"], [])


def test_master_without_systemd_has_to_turn_the_tasks_off(configure, tmp_path, monkeypatch):
    is_directory = os.path.isdir
    monkeypatch.setattr(os.path, "isdir", lambda path: path != "/run/systemd/system" and is_directory(path))
    monkeypatch.setattr(processes, "systemctl", None)
    status, output, _ = configure({})
    assert (status, os.listdir(tmp_path)) == (1, ["master"])
    assert configure({}, *output.split("`")[1].split())[0] == 0


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (["--renewal=02:00,14:00"], "--renewal"),
        (["--renewal=0 3 * * *"], "cron"),
        (["--backup=25:00"], "--backup"),
        (["--drill=04:00", "--identity=AGE-SECRET-KEY-1HUNTER2"], "--identity"),
        (["--renewal=03:00", "--timeout=0"], "--timeout"),
    ],
)
def test_bad_schedule_touches_nothing(configure, units, tmp_path, words, error):
    status, output, _ = configure({}, *words)
    assert status == 1 and error in output and "HUNTER2" not in output
    assert (os.listdir(tmp_path), os.listdir(units)) == (["master"], [])


def test_recipe_of_1_0_0_is_pointed_out(configure, units):
    job = {"function": "state.orchestrate", "args": ["kubernetes_controller.orchestrate.renew"], "days": 1}
    output = configure({"master.d/renew.conf": {"schedule": {"renew daily": job}}}, "--renewal=03:00", "--dry-run")[1]
    assert "Remove 'renew daily'" in output and os.listdir(units) == []


@pytest.mark.parametrize(
    ("name", "content", "error"),
    [
        *((name, b"a: 1\n# hunter2 f\xfcr\n", f"/{name}: line 2 is not UTF-8") for name in ("master", "master.d/a.conf", "site")),
        ("master", "a: 1".encode("utf-16"), "/master: line 1 is not UTF-8"),
        ("nested", b"# f\xfcr", "includes is not UTF-8"),
        ("master", b"include: 5", "include: "),
        ("site", b"include: site", "`include`"),
        ("site", b"include: [5]", "`include`"),
        ("master", b"file_roots: {base: [{a: b}]}", "file_roots:base: "),
        ("master", b"file_roots: {__env__: [null]}", "file_roots:__env__: "),
        ("master", b"pillar_roots: {base: [null]}", "pillar_roots:base: "),
        ("master", b"saltenv: [a, b]", "saltenv: "),
    ],
)
def test_unreadable_configuration_is_one_line(units, tmp_path, monkeypatch, capsys, name, content, error):
    (tmp_path / "master.d").mkdir()
    for file, data in {"master": b"include: site", "site": b"include: nested", name: content}.items():
        (tmp_path / file).write_bytes(data)
    monkeypatch.setattr(sys, "argv", ["configure-master", f"--config-dir={tmp_path}", "--dry-run"])
    assert runpy.run_path(str(ROOT / "tools/configure_master.py"))["main"]() == 1
    (line,) = capsys.readouterr().err.splitlines()
    assert error in line and "hunter2" not in line


def test_own_file_in_latin_1_is_replaced(configure, tmp_path):
    configure({})
    (tmp_path / "master.d/zz_kubernetes_controller.conf").write_bytes(b"# f\xfcr")
    assert configure({})[2]["ext_pillar"] == [PKI]


@pytest.mark.parametrize(
    ("option", "warning"),
    [
        ("--renewal=yearly", "366 days"),
        ("--renewal=monthly", "31 days"),
        ("--renewal=*-*-1,15", "17 days"),
        ("--drill=02:00,14", "--drill: runs several times"),
        *((option, "") for option in ("--renewal=weekly", "--renewal=minutely", "--renewal=off", "--drill=monthly")),
    ],
)
def test_doubtful_schedule_is_taken_with_a_warning(configure, units, tmp_path, option, warning):
    status, output, _ = configure({}, option, f"--identity={tmp_path}/master", "--dry-run")
    assert (status, "Warning" in output, warning in output) == (0, bool(warning), True)


@pytest.mark.parametrize("is_member", [True, False])
def test_file_counts_as_readable_if_a_supplementary_group_can_open_it(tmp_path, monkeypatch, is_member):
    """The `test` of Ubuntu 26.04 judges by the primary group alone, so no such program may decide."""
    path, group, run = tmp_path / "identity", 54321, subprocess.run
    path.touch(0o640)
    os.chown(path, 0, group)
    monkeypatch.setattr(os, "getgrouplist", lambda name, primary: [primary, group] if is_member else [primary])
    monkeypatch.setattr(subprocess, "run", lambda words, **how: run(["false"] if words[0].endswith("test") else words, **how))
    can_read = runpy.run_path(str(ROOT / "tools/configure_master.py"))["can_read"]
    assert can_read(pwd.getpwnam("nobody"), path) is is_member


@pytest.mark.parametrize(("ref", "is_refused"), [("main", True), ("next", True), ("v1", False)])
def test_gitfs_follows_no_branch(ref, is_refused, tmp_path, monkeypatch):
    script = "git init -qb main; git -c user.name=a -c user.email=a@example.invalid commit -qm a --allow-empty; git tag v1"
    subprocess.run(["sh", "-ec", f"{script}; git update-ref refs/remotes/origin/next HEAD"], cwd=tmp_path, check=True)
    is_branch = runpy.run_path(str(ROOT / "tools/configure_master.py"))["is_branch"]
    monkeypatch.setitem(is_branch.__globals__, "formula_root", lambda: tmp_path)
    assert is_branch(ref) is is_refused
