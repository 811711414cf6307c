"""This module detects a change of Kubernetes' minor release, and migrates the stored objects after it."""

from collections.abc import Iterator

from k8s_core.master.backup.steps import BackUpFirst
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.controllers.upgrade import MigrateObjects, api_releases
from k8s_core.master.engine.step import Plan, Step, answer, refusal
from k8s_core.model.config.derive.releases import minor
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.runs.request import Request, command


def migrate(config: Config, request: Request) -> Iterator[Step]:
    """Store every object in the version that the running release writes."""
    yield Survey()
    yield Plan("Plan the migration", lambda run: _migrate(run.cluster, request))


def _migrate(cluster: ClusterStatus, request: Request) -> Iterator[Step]:
    """
    Yield the backup and the migration, or a refusal unless all API servers are ready and have the same release.

    Different releases may disagree on storage versions, and an API server that is down may come back with another release.
    """
    title, releases = "Check the API servers", api_releases(cluster)
    if down := [node for node, status in cluster.controllers.items() if not status["health"]["serving"]]:
        yield refusal(title, f"{', '.join(down)}: the API server is not ready.\n  Next: {command(request, 'status')}")
    elif len({*releases.values()}) > 1:
        listed = ", ".join(f"{node} has {release}" for node, release in releases.items())
        yield refusal(
            title, f"The API servers differ in release: {listed}. Finish the upgrade first.\n  Next: {command(request, 'deploy')}"
        )
    elif not cluster.unsynced:
        yield BackUpFirst()
        yield MigrateObjects(controller=next(iter(cluster.controllers)))


def changes_minor(config: Config, cluster: ClusterStatus, scheduled: bool) -> bool:
    """Tell whether this rollout brings an API server to another minor release, also if others have it already."""
    target = minor(planning.target_releases(config, cluster)[API])
    differs = any(minor(release) != target for release in api_releases(cluster).values())
    return differs and planning.mode(config, scheduled) == "automatic"


def reminder(request: Request) -> Step:
    """Return the step that reminds the operator to migrate the stored objects."""
    message = f"Once you are sure to stay on this release, migrate the stored objects:\n  {command(request, 'migrate')}"
    return answer("Finish the upgrade", message)
