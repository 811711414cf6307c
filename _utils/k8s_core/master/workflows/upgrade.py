"""Another minor release of Kubernetes: the check before its rollout, and the migration of stored objects after it."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import cast

from k8s_core.errors import FormulaError
from k8s_core.master import plan as planning
from k8s_core.master import survey
from k8s_core.master.step import Plan, Run, Step, answer, error_of, refusal
from k8s_core.master.steps.backup import BackUpFirst
from k8s_core.master.steps.nodes import Survey
from k8s_core.model import upgrade
from k8s_core.model.config.releases import minor
from k8s_core.model.config.schema import API
from k8s_core.model.config.sections import Override
from k8s_core.model.config.types import Config
from k8s_core.model.request import Request, command
from k8s_core.model.result import Outcome, Result
from k8s_core.model.status import ClusterStatus


def migrate(config: Config, request: Request) -> Iterator[Step]:
    """Store every object in the version that the running release writes."""
    yield Survey()
    yield Plan("Plan the migration", lambda run: _migrate(run.cluster, request))


def _migrate(cluster: ClusterStatus, request: Request) -> Iterator[Step]:
    """API servers of different releases may disagree on storage versions, and one that is down may come back with another."""
    title, releases = "Check the API servers", _releases(cluster)
    if down := [node for node, status in cluster.nodes.items() if not status["health"]["serving"]]:
        yield refusal(title, f"{', '.join(down)}: the API server is not ready.\n  Next: {command(request, 'status')}")
    elif len({*releases.values()}) > 1:
        listed = ", ".join(f"{node} has {release}" for node, release in releases.items())
        yield refusal(
            title, f"The API servers differ in release: {listed}. Finish the upgrade first.\n  Next: {command(request, 'deploy')}"
        )
    elif not cluster.unsynced:
        yield BackUpFirst()
        yield MigrateObjects(node=next(iter(cluster.nodes)))


def changes_minor(config: Config, cluster: ClusterStatus, scheduled: bool) -> bool:
    """Tell whether this rollout brings an API server to another minor release, also if others have it already."""
    target = minor(planning.target_releases(config, cluster)[API])
    differs = any(minor(release) != target for release in _releases(cluster).values())
    return differs and planning.mode(config, scheduled) == "automatic"


def reminder(request: Request) -> Step:
    message = f"Once you are sure to stay on this release, migrate the stored objects:\n  {command(request, 'migrate')}"
    return answer("Finish the upgrade", message)


@dataclass(frozen=True)
class CheckUpgrade(Step):
    """Asks all API servers, as each counts only its own requests. One that is down blocks nothing: this may be its repair."""

    title: str = "Check clients and kubelets against the new release"
    ignore: Sequence[Override] = ()
    part = "release"

    def execute(self, run: Run) -> Result:
        nodes, target = [*_releases(run.cluster)], str(planning.target_releases(run.config, run.cluster)[API])
        responses = run.transport.call(nodes, "k8s_upgrade.usage", give_up=run.stop_requested)
        run.stop_if_requested()
        usages = {node: cast(upgrade.Usage, response) for node, response in responses.items() if isinstance(response, dict)}
        unknown = "its requests for removed APIs" if usages else "removed APIs and the kubelets' releases"
        failures = {
            node: [f"the API server could not be asked, so {unknown} are not checked: {error_of(responses.get(node))}"]
            for node in nodes
            if node not in usages
        }
        errors, warnings = upgrade.judge(target, usages, self.ignore)
        warnings += survey.grouped(failures)
        if errors:
            return Result("\n".join([*errors, "Nothing was touched."]), Outcome.FAILED, warnings=warnings)
        return Result("See the warnings." if warnings else "Passed.", warnings=warnings)


@dataclass(frozen=True)
class MigrateObjects(Step):
    title: str = "Migrate the stored objects"
    node: str = ""
    part = "migration"

    def execute(self, run: Run) -> Result:
        if not run.test:
            run.say(f"Migrating through {self.node}. This can take minutes: see `kubectl get storageversionmigrations`.")
        try:
            response = run.call(self.node, "k8s_upgrade.migrate", dict, activity="migrate every resource", test=run.test)
        except FormulaError as exc:
            raise FormulaError(f"{exc}\nRun this command again: it is safe to repeat.") from exc
        migration = cast(upgrade.Migration, response)
        ways = {"with Kubernetes' migrator": migration["migrated"], "by rewriting each object": migration["rewritten"]}
        counts = ", ".join(f"{len(resources)} {way}" for way, resources in ways.items() if resources) or "none"
        message = f"Resources that {'would be' if run.test else 'were'} migrated: {counts}."
        if migration["errors"]:
            lines = [*migration["errors"], f"{message} Fix or delete what is named above, and run this command again."]
            return Result("\n".join(lines), Outcome.FAILED, warnings=migration["warnings"])
        changes = {way: resources for way, resources in ways.items() if resources}
        return Result(message, run.changed, changes, migration["warnings"], summary=message)


def _releases(cluster: ClusterStatus) -> dict[str, str]:
    return {node: release for node, status in cluster.nodes.items() if (release := status["live"].get(API))}
