"""tools/configure-master on masters whose settings stand in each place that Salt reads. Salt's own reader judges the result."""

import os
import pwd
import runpy
import subprocess
import sys
from pathlib import Path

import pytest
import salt.config
import yaml

ROOT = Path(__file__).parents[2]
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
def configure(tmp_path, monkeypatch, capsys):
    """Return a function that writes the master's files, runs the tool, and returns its status, its output and the settings."""
    main = runpy.run_path(str(ROOT / "tools/configure_master.py"))["main"]
    monkeypatch.setitem(main.__globals__, "DIRECTORIES", [f"{tmp_path}/home", f"{tmp_path}/home/pki"])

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
    assert sorted(settings["file_roots"]["base"]) == sorted(["/srv/site", TRANSFERS, *[str(ROOT)] * (not gitfs)])
    assert settings["file_roots"]["dev"] == ["/srv/dev"]
    assert sorted(settings["ext_pillar"], key=list) == [PKI, *OWN["ext_pillar"]]
    assert sorted(settings["runner_dirs"]) == sorted(["/srv/runners", *[f"{ROOT}/_runners"] * (not gitfs)])
    assert sorted(settings["fileserver_backend"]) == [*["gitfs"] * gitfs, "minionfs", "roots"]
    assert len(settings["gitfs_remotes"]) == 1 + gitfs and OWN["gitfs_remotes"][0] in settings["gitfs_remotes"]
    assert settings["file_recv"] is False
    assert ("It repeats your entries" in output) == (place == "master")
    assert configure({place: OWN}, *words)[1].endswith("kubernetes_controller.conf is up to date.\n")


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


def test_handwritten_file_stays(configure):
    status, output, settings = configure({"master.d/kubernetes_controller.conf": {"timeout": 77}})
    assert (status, settings["timeout"]) == (1, 77) and "written by hand" in output


def test_dry_run_touches_nothing(configure, tmp_path):
    status, output, _ = configure({}, "--dry-run")
    assert status == 0 and "Would write" in output
    assert [path.name for path in tmp_path.iterdir()] == ["master"]


def test_owners_and_modes(configure, tmp_path):
    (tmp_path / "master").touch(mode=0o640)
    (tmp_path / "pillar").mkdir(mode=0o755)
    assert configure({"master": {"user": "nobody"}}, "--gitfs=https://git.invalid/formula", "--ref=v1")[0] == 0
    paths = [tmp_path / name for name in ("home/pki", "pillar", "master.d/kubernetes_controller.conf")]
    nobody = pwd.getpwnam("nobody").pw_uid
    assert [(path.stat().st_uid, path.stat().st_mode & 0o777) for path in paths] == [(nobody, 0o700), (0, 0o755), (0, 0o640)]


@pytest.mark.parametrize(
    ("text", "error"),
    [("file_roots: [", "/master"), ("user: nosuchuser", "nosuchuser"), ("file_roots: [/srv/salt]", "file_roots")],
)
def test_broken_configuration_is_one_error(tmp_path, text, error):
    (tmp_path / "master").write_text(text)
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    command = [ROOT / "tools/configure-master", f"--config-dir={tmp_path}", "--dry-run"]
    process = subprocess.run(command, capture_output=True, text=True, env=environment, check=False)
    assert process.returncode == 1 and error in process.stderr and "Traceback" not in process.stderr
