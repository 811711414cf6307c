"""A task that no timer starts is a problem of the status, whose next command runs as printed."""

import json

import pytest

from k8s_core.master.state import setup_tool, task_log, timers
from k8s_core.system import calendar, files, processes
from tests.support.simulated.simulation import Cluster

URL = "https://git.invalid/formula"


@pytest.fixture
def units(tmp_path, monkeypatch):
    directory = tmp_path / "units"
    (directory / "timers.target.wants").mkdir(parents=True)
    monkeypatch.setattr(timers, "UNITS", str(directory))
    monkeypatch.setattr(calendar, "occurrences", lambda schedule, after, count=1: [after + 86400 * (1 + n) for n in range(count)])

    def systemctl(verb, *names):
        for name in (name for name in names if name.endswith(".timer")):
            link = directory / "timers.target.wants" / name
            if verb == "enable" and not link.is_symlink():
                link.symlink_to(directory / name)

    monkeypatch.setattr(processes, "systemctl", systemctl)
    return directory


@pytest.fixture(scope="module")
def founded(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("founded") / "pki", ["c1"])
    cluster.run("deploy")
    return cluster


@pytest.fixture
def cluster(founded, units, tmp_path):
    """A cluster whose master has an identity, but no timers."""
    cluster = founded.copy(tmp_path / "pki")
    path = cluster.config_dir / task_log.SCHEDULE
    path.write_text(json.dumps(files.load(str(path)) | {"off": []}))
    return cluster


def set_up(cluster, **schedules):
    directory = str(cluster.config_dir)
    assert [*timers.install(directory, timers.settings(directory, schedules, None, None), "/bin/salt-run", dry_run=False)]


def problems(cluster):
    return [problem["message"] for problem in cluster.run("status", test=True).results[-1].fields["problems"]]


def test_master_without_timers_is_a_problem_until_they_are_set_up(cluster):
    (message,) = problems(cluster)
    assert message.startswith("No timer is enabled for: renewal, master-backup, drill. Certificates expire.")
    set_up(cluster)
    assert problems(cluster) == []


def test_task_that_is_turned_off_is_no_problem(cluster):
    set_up(cluster, renewal="off", drill="off")
    assert problems(cluster) == []


def test_cluster_without_backups_needs_only_the_renewal(cluster):
    cluster.declare(backups={"schedule": "off"})
    cluster.run("deploy")
    assert problems(cluster) == ["No timer is enabled for: renewal. Certificates expire."]


@pytest.mark.parametrize(
    "path", ["timers.target.wants/kubernetes-drill.timer", "kubernetes-drill.timer", "kubernetes-drill.service"]
)
def test_disabled_timer_or_deleted_unit_is_a_problem(cluster, units, path):
    set_up(cluster)
    (units / path).unlink()
    assert problems(cluster) == ["No timer is enabled for: drill. Nothing tests the backups."]


@pytest.mark.parametrize("package", ["", "kubernetes_controller"], ids=["clone", "spm"])
def test_command_has_the_tools_whole_path(tmp_path, package):
    path = tmp_path / package / setup_tool.TOOL
    path.parent.mkdir(parents=True)
    path.touch()
    opts = {"file_roots": {"base": ["/nowhere", str(tmp_path)]}, "conf_file": "/etc/salt/master"}
    assert setup_tool.command(opts) == f"{path} --tasks-only"
    assert setup_tool.command(opts | {"conf_file": "/etc/other/master"}) == f"{path} --tasks-only --config-dir=/etc/other"


@pytest.mark.parametrize("options", [[{"root": ""}, {"base": "v1"}], [{"saltenv": [{"prod": [{"ref": "v1"}]}]}]])
def test_command_for_gitfs_fetches_the_served_release_and_shows_no_password(options):
    remotes = [{"https://git.invalid/site": [{"base": "main"}]}, {URL.replace("//", "//me:hunter2@"): options}, "file:///other"]
    assert f"git clone --quiet {URL} $clone && git -C $clone checkout --quiet v1 && " in setup_tool.command(
        {"gitfs_remotes": remotes}
    )
