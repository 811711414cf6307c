"""What the machine itself has against the components: its disks, its units, and what systemd adds to them."""

import os
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from k8s_core.machine.preflight import capacity
from k8s_core.machine.preflight import units as preflight_units
from k8s_core.machine.probe import host
from k8s_core.system import processes

OUT_OF_REACH = host._out_of_reach  # which other tests do without
MOUNTS = "Id={unit}\nWhere={where}\nActiveState={state}\n\nId=-.mount\nWhere=/\nActiveState=active\n"


@pytest.fixture
def place():
    """A directory that every account may pass to, as that of pytest is root's alone."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as path:  # noqa: S108 (a name of its own below it)
        os.chmod(path, 0o755)
        yield Path(path)


@pytest.fixture
def scheduler(components, place):
    """Return a function: the scheduler with its files at ``place``."""

    def made(**layer):
        component = components(binaries=False)["kube-scheduler"]
        bins = f"{place}/opt/1.37.2/bin"
        moved = {"binary": f"{bins}/kube-scheduler", "etcdctl": f"{bins}/etcdctl", "home": f"{place}/lib/scheduler"}
        return {
            "kube-scheduler": {
                **component,
                **moved,
                "log_dir": f"{place}/log",
                "directories": {f"{place}/log/own": "0750"},
                **layer,
            }
        }

    return made


@pytest.fixture
def unfit(node, disk, monkeypatch):
    """Return a function: what is said of the disks, where systemd knows these mount units."""

    monkeypatch.setattr(host, "_out_of_reach", OUT_OF_REACH)

    def asked(components, **mount):
        known = {"unit": "tmp.mount", "where": "/tmp/x", "state": "active", **mount}  # noqa: S108 (nothing is made there)
        node.fake(processes.systemctl, return_value=MOUNTS.format(**known))
        return [finding.detail for finding in host.unfit(components)]

    return asked


# -- disks --------------------------------------------------------------------------------------------------------------


def test_disks_that_are_as_they_should_be_are_fit(unfit, scheduler):
    assert unfit(scheduler()) == []


@pytest.mark.parametrize(("state", "refused"), [("inactive", True), ("failed", True), ("active", False), ("activating", False)])
def test_what_is_not_mounted_is_named_before_anything_is_written_below_it(unfit, scheduler, place, state, refused):
    found = unfit(scheduler(), unit="var-lib.mount", where=f"{place}/lib", state=state)
    assert len(found) == refused, found
    for line in found:
        assert line.startswith(f"{place}/lib: is not mounted (var-lib.mount), and {place}/lib/scheduler belongs there.")
        assert line.endswith("Mount it: `systemctl start var-lib.mount`.")


def test_a_disk_of_somebody_else_may_be_off(unfit, scheduler):
    assert unfit(scheduler(), unit="mnt-usb.mount", where="/mnt/usb", state="inactive") == []


@pytest.mark.parametrize(
    ("flag", "says", "names"),
    [
        (os.ST_NOEXEC, "is mounted noexec, so nothing could be started from there.", "opt/1.37.2/bin"),
        (os.ST_RDONLY, "is mounted read-only, so nothing could be written there.", "lib/scheduler, {place}/log/own"),
    ],
    ids=["noexec", "read-only"],
)
def test_unsuitable_mount_is_reported_with_its_reason(unfit, scheduler, place, monkeypatch, flag, says, names):
    real = os.statvfs
    monkeypatch.setattr(
        os, "statvfs", lambda path: SimpleNamespace(f_flag=flag) if str(path).startswith(str(place)) else real(path)
    )
    (line,) = unfit(scheduler())
    assert line.startswith(f"{place}/{names.format(place=place)}: /")
    assert says in line


def test_files_that_have_to_last_are_not_put_into_memory_but_logs_may_be(unfit, scheduler, place, node):
    node.fake(host._mount_point, return_value="/dev/shm")  # noqa: S108 (nothing is made there)
    (line,) = unfit(scheduler())
    assert line.startswith(f"{place}/lib/scheduler: /dev/shm is in memory, so its files are lost when the machine restarts.")


@pytest.mark.parametrize(
    ("closed", "mode", "layer", "refused"),
    [
        ("lib", 0o750, {}, True),
        ("lib", 0o711, {}, False),
        ("lib", 0o700, {"user": "root"}, False),
        ("lib", 0o750, {"group": "root"}, False),
        ("log", 0o750, {}, False),  # log_dir, which the run opens itself
        ("opt", 0o700, {}, False),  # so it does with releases that it fetches
        ("opt", 0o700, {"binary_managed": False}, True),
    ],
)
def test_a_directory_that_an_account_cannot_pass_is_named(unfit, scheduler, place, closed, mode, layer, refused):
    (place / closed).mkdir()
    (place / closed).chmod(mode)
    found = unfit(scheduler(**layer))
    assert len(found) == refused, found
    for line in found:
        assert line.startswith(f"{place}/{closed}: has mode {mode:04o}, so the account daemon cannot reach {place}/{closed}/")
        assert f"`chmod o+x {place}/{closed}`" in line


def test_a_disk_full_of_files_is_not_called_one_without_room(scheduler, monkeypatch):
    full = SimpleNamespace(f_bavail=1 << 30, f_frsize=4096, f_files=10**6, f_favail=3)
    monkeypatch.setattr(os, "statvfs", lambda _: full)
    (line,) = capacity.free_space(scheduler())
    assert "3 more files can be created there (inodes, `df -i " in line.detail
    monkeypatch.setattr(
        os, "statvfs", lambda _: SimpleNamespace(**{**vars(full), "f_files": 0, "f_favail": 0})
    )  # btrfs counts none
    assert capacity.free_space(scheduler()) == []


# -- units --------------------------------------------------------------------------------------------------------------


@pytest.fixture
def units(node):
    """Return a function: what is said of a component's unit, and of systemd's variables."""

    def asked(components, shown="", variables=""):
        node.fake(processes.systemctl, side_effect=lambda verb, *_, **__: variables if verb == "show-environment" else shown)
        masked = [finding.detail for finding in host.masked(components)]
        return masked + preflight_units.refusals(components)

    return asked


@pytest.mark.parametrize(
    ("shown", "says"),
    [
        ("LoadState=loaded\nDropInPaths=\n", None),
        ("LoadState=not-found\n", None),
        ("LoadState=loaded\nDropInPaths=/usr/lib/systemd/system/service.d/10-all.conf\n", None),
        ("LoadState=masked\nDropInPaths=\n", "kube-scheduler: its unit is masked, so somebody disabled it."),
        (
            "LoadState=loaded\nDropInPaths=/etc/systemd/system/kube-scheduler.service.d/x.conf\n",
            "kube-scheduler: /etc/systemd/system/kube-scheduler.service.d/x.conf changes its unit, and a rehearsal",
        ),
    ],
    ids=["plain", "first start", "of all services", "masked", "own"],
)
def test_what_systemd_would_add_to_a_unit_is_refused(units, components, shown, says):
    resolved = {"kube-scheduler": components(binaries=False)["kube-scheduler"]}
    found = units(resolved, shown)
    assert len(found) == bool(says), found
    if says:
        assert found[0].startswith(says)
    if says and "adds" in says:
        assert "kubernetes_controller:scheduler:unit" in found[0]
        assert found[0].endswith('{"ignore": ["drop-ins"]}}}\'.')
        ignored = components({"rollout": {"ignore": ["drop-ins"]}}, binaries=False)["kube-scheduler"]
        assert units({"kube-scheduler": ignored}, shown) == []


@pytest.mark.parametrize(
    ("unit", "place", "says"),
    [
        ({"Service": {"MemoryMaks": "1G"}}, "scheduler:unit:Service:MemoryMaks", "Unknown key"),
        ({"Service": {"TimeoutStopSec": "soon"}}, "scheduler:unit:Service:TimeoutStopSec", "Failed to parse"),
        ({"Unit": {"Afther": "x.service"}}, "scheduler:unit:Unit:Afther", "Unknown key"),
        ({"Service": {"Environment": ["A=1", "B=2"], "MemoryMax": "1G"}}, None, None),
    ],
)
@pytest.mark.parametrize("common", [False, True])
def test_an_option_that_systemd_would_pass_over_is_refused(components, tmp_path, unit, place, says, common):
    """It says so in its journal alone, and starts the component without it."""
    resolved = components({"unit": unit} if common else {"scheduler": {"unit": unit}}, binaries=False)
    if common and place and "Timeout" in place:  # the component's own lies over it
        place = None
    found = preflight_units.misread(resolved["kube-scheduler"], str(tmp_path))
    assert len(found) == bool(place), found
    for line in found:
        assert line.startswith(f"kubernetes_controller:{place.replace('scheduler:', '' if common else 'scheduler:')}: ")
        assert says in line
    assert list(tmp_path.iterdir()) == []


def test_variables_of_systemd_that_etcd_takes_for_flags_are_refused(units, components):
    resolved = components(binaries=False)
    said = "PATH=/bin\nETCD_FORCE_NEW_CLUSTER=true\nETCD_NAME=x\n"
    (line,) = units(resolved, variables=said)
    assert line.startswith("etcd: systemd gives ETCD_FORCE_NEW_CLUSTER, ETCD_NAME to each process")
    assert "`systemctl unset-environment ETCD_FORCE_NEW_CLUSTER ETCD_NAME`" in line
    assert units({"kube-scheduler": resolved["kube-scheduler"]}, variables=said) == []


@pytest.mark.parametrize(
    ("layer", "says"),
    [
        ({"settings": {"audit-log-path": "/srv/audit/kube.log"}}, '`/srv/audit: "0750"`'),
        ({"settings": {"audit-log-path": "/var/log/audit.log"}}, '`/var/log/kube-apiserver: "0750"`'),
        ({"settings": {"audit-log-path": "/srv/audit/kube.log"}, "directories": {"/srv/audit": "0750"}}, None),
        ({"settings": {"audit-log-path": "/srv/x"}, "unit": {"Service": {"ReadWritePaths": "-/srv"}}}, None),
        ({"settings": {"audit-log-path": "/srv/x"}, "unit": {"Service": {"LogsDirectory": "x"}}}, None),
        ({"settings": {"audit-log-path": "/srv/x"}, "unit": {"Service": {"ProtectSystem": False}}}, None),
        ({"settings": {"audit-log-path": "-"}}, None),
        ({"settings": {"audit-log-path": "PIPE"}}, None),
        ({}, None),
    ],
    ids=str,
)
def test_error_about_an_unwritable_file_names_the_directory_to_declare(resolve, layer, says, monkeypatch):
    component = resolve({"apiserver": layer})["components"]["kube-apiserver"]
    monkeypatch.setattr(preflight_units, "_is_open", lambda path: path == "/run/pipe")
    component["settings"]["audit-log-path"] = component["settings"]["audit-log-path"].replace("PIPE", "/run/pipe")
    found = preflight_units.unwritable(component)
    assert len(found) == bool(says)
    if says:
        assert found[0].startswith("kubernetes_controller:apiserver:settings:audit-log-path: kube-apiserver may not write to ")
        assert found[0].endswith(f"kubernetes_controller:apiserver:directories, such as {says}.")
