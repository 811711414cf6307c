"""This module has the phases that take backups, keep their keys current, and read from them."""

from collections.abc import Iterator

from k8s_core.master.actions import phases as nodes
from k8s_core.master.backup import identity
from k8s_core.master.backup.steps import BackUpFirst, ProveBackup, RefreshBackupKeys, RemindOfIdentity
from k8s_core.master.controllers import phases as controllers
from k8s_core.master.controllers import plan as planning
from k8s_core.master.engine.step import Run, Step, phase

KEYS = "Update the keys of scheduled backups"


def have_keys_on_controllers(run: Run) -> bool:
    """Tell whether the controllers take backups, which include the master's part, which ``RefreshBackupKeys`` delivers."""
    return bool(run.config["backups"]["schedule"])


@phase("")
def remind_of_identity(run: Run) -> Iterator[Step]:
    for finding in identity.findings(run.config, run.declaration.opts):
        problem = finding.problem("master")
        yield RemindOfIdentity(reminder=f"WARNING: {problem['message']}\n  Next: {problem['next']}")


@phase("Take a backup")
def back_up(run: Run) -> list[Step]:
    """Take a backup before a change of release or of etcd's members."""
    return _backup_steps(run, for_members=controllers.plan_of(run).membership.changes)


@phase("Take a backup")
def back_up_once(run: Run) -> list[Step]:
    """Take such a backup in a command that ends with a rollout, and takes its own if it replaces a member itself."""
    is_due = controllers.plan_of(run).membership.changes and controllers.change_members(run) and not run.backed_up
    return _backup_steps(run, for_members=is_due)


def _backup_steps(run: Run, for_members: bool) -> list[Step]:
    config, cluster, plan = run.config, run.cluster, controllers.plan_of(run)
    if not (plan.serving and plan.mode == "automatic" and (for_members or planning.changes_release(config, cluster))):
        return []
    members = cluster.state.get("members") or config["controllers"]
    lost = plan.membership.remove_first or {*plan.membership.replace} & {*members}
    return [BackUpFirst(required=planning.is_healthy(cluster) and not lost)]


@phase(KEYS, when=lambda run: have_keys_on_controllers(run) and controllers.plan_of(run).installed)
def add_new_keys(run: Run) -> Iterator[Step]:
    """Give scheduled backups the new keys, before any controller uses one."""
    yield RefreshBackupKeys(keys_only=True)


@phase(KEYS, when=have_keys_on_controllers)
def refresh_keys(run: Run) -> Iterator[Step]:
    yield RefreshBackupKeys(keys_only=not run.basis.deployed)


@phase(KEYS, when=lambda run: have_keys_on_controllers(run) and not run.test and (nodes.exist(run) or run.basis.recorded))
def refresh_keys_of_nodes(run: Run) -> Iterator[Step]:
    """Update the keys and the pillar once more, because they include the nodes' host directories and settings."""
    yield RefreshBackupKeys()


@phase(KEYS, when=lambda run: have_keys_on_controllers(run) and not run.test)
def supply_keys(run: Run) -> Iterator[Step]:
    """Give the master's part to controllers that have none, as after a ``state.apply`` of which the master learned nothing."""
    if any(status["live"] and not status.get("backup_keys") for status in run.cluster.controllers.values()):
        yield RefreshBackupKeys(keys_only=True, only_missing=True)


@phase("Test the backup")
def drill(run: Run) -> Iterator[Step]:
    yield ProveBackup(source=run.request.source.get("file", ""))
