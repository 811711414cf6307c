"""The master's timers and the identity of its backups, which the formula's own tool sets up."""

from . import master

TOOL = (f"{master.CHECKOUT}/tools/configure-master", "--tasks-only")
IDENTITY = f"{master.HOME}/backup.key"
SETTINGS = "/etc/salt/kubernetes_controller_schedule.json"
UNITS = ("kubernetes-*.timer", "kubernetes-*.service")


def install(node):
    """Set up the running master as docs/install.md says, but with timers that fire only in almost a week."""
    remove(node)
    node.exec([*TOOL, *distant_schedules()])
    # As `k8s_rollout.identity stored=True` does, which would have to wait for the master's modules.
    node.write(f"{IDENTITY}.stored", node.exec(["age-keygen", "-y", IDENTITY]).stdout)


def distant_schedules():
    """Return the tool's options that postpone all tasks."""
    return [f"--{task}={master.distant_schedule()}" for task in ("renewal", "backup", "drill")]


def is_installed(node):
    return all((node.root / path[1:]).exists() for path in (SETTINGS, IDENTITY))


def remove(node):
    """Leave the running master without timers and settings, as it was before the formula. The identity stays."""
    node.exec(["systemctl", "stop", *UNITS])
    for path in [path for unit in UNITS for path in (node.root / "etc/systemd/system").rglob(unit)]:
        path.unlink()
    (node.root / SETTINGS[1:]).unlink(missing_ok=True)
    node.exec(["systemctl", "daemon-reload"])
