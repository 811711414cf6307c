"""This module has the short workflows: backups, drills, extractions, defragmentation, and the files of a worker or a user."""

from collections.abc import Iterator
from dataclasses import replace

from k8s_core.master.backup.objects import ExtractObjects
from k8s_core.master.backup.steps import ListBackups, ProveBackup, WriteBackup
from k8s_core.master.controllers import access
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers.steps import Apply, CheckHealth, Survey, options
from k8s_core.master.engine.step import Plan, Step, refusal
from k8s_core.master.nodes.manual import CheckName, PrepareWorker
from k8s_core.master.workflows import deploy
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.runs.request import RESTART_LOCK, Request


def backup(config: Config, request: Request) -> Iterator[Step]:
    """Write one file from which the cluster can be rebuilt. One controller that responds is enough."""
    yield Survey(required=False)
    yield WriteBackup()


def backups(config: Config, request: Request) -> Iterator[Step]:
    """List the backups."""
    yield ListBackups()


def drill(config: Config, request: Request) -> Iterator[Step]:
    """Test that an API server can read a backup."""
    yield Survey(required=False)
    yield ProveBackup(source=request.source.get("file", ""))


def defragment(config: Config, request: Request) -> Iterator[Step]:
    """Defragment each etcd member, the leader last, to free the space that its data does not use."""
    if not config["etcd"]["managed"]:
        message = (
            "kubernetes_controller:etcd:managed is false, so defragment this etcd yourself, where it runs. Nothing was done."
        )
        yield refusal("Defragment etcd", message)
        return
    yield Survey()
    yield Plan("Defragment etcd", lambda run: _defragment(config, run.cluster))


def _defragment(config: Config, cluster: ClusterStatus) -> Iterator[Step]:
    plan = planning.rollout(config, cluster)
    for_etcd = options(config).ignoring(RESTART_LOCK) if plan.etcd_full else options(config)
    for node in plan.phases[0].controllers:
        yield Apply(f"Defragment etcd on {node}", [node], ["defragment"], for_etcd)
    repaired = replace(options(config), repaired=True)
    yield CheckHealth(deploy.HEALTH, list(config["controllers"]), options=repaired)


def worker(config: Config, request: Request) -> Iterator[Step]:
    """Write the files with which a manual worker joins."""
    title = "Generate the worker's files"
    if request.worker:
        yield CheckName("Check the worker's name", request.worker)
    yield PrepareWorker(title, request.worker) if request.worker else refusal(title, "Run `salt-run k8s_rollout.worker NAME IP`.")
    if refresh := [*deploy.refresh_backup_keys(config)]:
        yield from (Survey(required=False), *refresh)


def extract(config: Config, request: Request) -> Iterator[Step]:
    """Extract the selected objects from a backup."""
    yield Survey(required=False)
    yield ExtractObjects("Extract the objects", request.source["file"], request.selection)


def kubeconfig(config: Config, request: Request) -> Iterator[Step]:
    """Write a short-lived kubeconfig for a user."""
    assert request.user
    user = replace(request.user, groups=tuple(dict.fromkeys(request.user.groups)))
    title, errors = "Write the kubeconfig", [*access.name_errors(config, user)]
    yield refusal(title, "\n".join([*errors, "Nothing was written."])) if errors else access.WriteUserKubeconfig(title, user)
