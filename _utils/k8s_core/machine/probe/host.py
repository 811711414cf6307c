"""Check whether the machine can run the components: disks, units, and a clock that agrees with the other controllers."""

import grp
import os
import shlex
from collections.abc import Iterator, Mapping

from k8s_core.machine.clients.neighbours import Neighbour
from k8s_core.machine.probe import foreign, inherited, space
from k8s_core.model.config.types import Component, Components
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.util.paths import holds
from k8s_core.system import files, mounts, observations, processes


def findings(installed: Components) -> list[Finding]:
    """Return what is wrong with the machine for components that it has installed."""
    return unfit(installed) + masked(installed) + inherited.findings(installed) + foreign.manifest_findings(installed)


def unfit(components: Components) -> list[Finding]:
    """Check that the disks are mounted, with the right options, and reachable. Other checks would fail with misleading errors."""
    started = {os.path.dirname(path) for component in components.values() for path in (component["binary"], component["etcdctl"])}
    written = {path for component in components.values() for path in (component["home"], *component["directories"])}
    errors = _missing_mounts(started | written) or _wrong_mounts(components, started, written) + _out_of_reach(components)
    return [Finding(Cause.HOST_SETTING, error, "findmnt --df") for error in errors]


def _missing_mounts(paths: set[str]) -> list[str]:
    errors = []
    for point, unit in _unmounted().items():
        if lost := sorted(path for path in paths if holds(point, path)):
            errors.append(
                f"{point}: is not mounted ({unit}), and {', '.join(lost)} belongs there. New files would go to the disk below "
                f"it, and existing ones would not be found. Mount it: `systemctl start {shlex.quote(unit)}`."
            )
    return errors


def _wrong_mounts(components: Components, started: set[str], written: set[str]) -> list[str]:
    errors = []
    for paths, flag, option, harm, advice in (
        (started, os.ST_NOEXEC, "noexec", "started from", "Remount it with exec, or choose another directory"),
        (written, os.ST_RDONLY, "read-only", "written", "See in `dmesg` whether the disk is damaged"),
    ):
        points: dict[str, list[str]] = {}
        for path in sorted(paths):
            if os.statvfs(space.existing(path)).f_flag & flag:
                points.setdefault(_mount_point(path), []).append(path)
        for point, affected in points.items():
            errors.append(f"{', '.join(affected)}: {point} is mounted {option}, so nothing could be {harm} there. {advice}.")
    volatile, logs = mounts.in_memory(), {component["log_dir"] for component in components.values()}
    for path in sorted(written):
        point = _mount_point(path)
        if point in volatile and not any(holds(log, path) for log in logs):
            errors.append(f"{path}: {point} is in memory, so its files are lost when the machine restarts. Choose another place.")
    return errors


def _out_of_reach(components: Components) -> list[str]:
    """Return a sentence for each directory above the components' files that their accounts may not pass."""
    errors: dict[str, str] = {}
    for component in components.values():
        managed = {component["log_dir"], *(_of_release(component["binary"]) if component["binary_managed"] else ())}
        for path in (component["binary"], component["home"], *component["directories"]):
            above = os.path.dirname(path)
            while above != "/":
                status = os.stat(above) if os.path.isdir(above) and above not in managed else None
                if status and not _may_pass(component, status) and not files.has_access_list(above):
                    errors.setdefault(
                        above,
                        f"{above}: has mode {status.st_mode & 0o7777:04o}, so the account {component['user']} cannot reach "
                        f"{path}. Run `chmod o+x {shlex.quote(above)}`, or choose another directory.",
                    )
                above = os.path.dirname(above)
    return list(errors.values())


def _of_release(binary: str) -> list[str]:
    """Return the directories that the formula itself opens to all: RELEASE_DIR/RELEASE/bin and those above it."""
    inner = os.path.dirname(binary)
    return [inner, os.path.dirname(inner), os.path.dirname(os.path.dirname(inner))]


def _may_pass(component: Component, status: os.stat_result) -> bool:
    """Tell whether the mode of a directory lets a component's account pass, as its owner, by one of its groups, or as anybody."""
    user, group = files.owner(status)
    needed = 0o100 if user == component["user"] else 0o010 if group in _groups(component) else 0o001
    return bool(status.st_mode & needed)


def _groups(component: Component) -> list[str]:
    """Return the groups of a component's account: the declared one, and if it exists already those that it has beside that."""
    return [component["group"], *(group.gr_name for group in grp.getgrall() if component["user"] in group.gr_mem)]


@observations.observed
def _unmounted() -> dict[str, str]:
    """Return the mount points (of fstab, or of units) at which nothing is mounted, each with its unit."""
    shown = processes.systemctl("show", "--property=Id,Where,ActiveState", "*.mount", check=False)
    units = [processes.properties(part) for part in shown.split("\n\n")]
    return {
        unit["Where"]: unit["Id"]
        for unit in units
        if unit.get("Where") and unit.get("ActiveState") in ("inactive", "failed") and not os.path.ismount(unit["Where"])
    }


def _mount_point(path: str) -> str:
    path = os.path.realpath(space.existing(path))
    while not os.path.ismount(path):
        path = os.path.dirname(path)
    return path


def masked(components: Components) -> list[Finding]:
    errors = [
        f"{name}: its unit is masked, so somebody disabled it. "
        f"Run `systemctl unmask {shlex.quote(name)}.service`, or, for all controllers, "
        f"set kubernetes_controller:{component['key']}:{'managed' if name == 'etcd' else 'enabled'}: false."
        for name, component in components.items()
        if processes.of_unit(name).masked
    ]
    return [Finding(Cause.HOST_SETTING, error, "systemctl list-unit-files --state=masked") for error in errors]


def skewed_clocks(others: Mapping[str, Neighbour], limit_s: float, here: str) -> Iterator[Finding]:
    """Yield a finding for each neighbour whose clock differs by more than the limit."""
    for minion, neighbour in others.items():
        if abs(neighbour.behind_s) > limit_s + 0.5:
            direction = "ahead of" if neighbour.behind_s > 0 else "behind"
            detail = (
                f"the clock of {here} is {abs(neighbour.behind_s):.0f} s {direction} that of {minion} (at most {limit_s} s, "
                "kubernetes_controller:rollout:preflight:max_clock_skew_s): the two machines would disagree on when "
                "certificates, tokens and leases expire. Correct the wrong clock, and let both run NTP."
            )
            yield Finding(Cause.CLOCK, detail, minion)
