"""This module has the steps before and after a change of Kubernetes' minor release."""

from dataclasses import dataclass

from k8s_core.errors import FormulaError
from k8s_core.master.controllers import plan as planning
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.model.checks import upgrade
from k8s_core.model.config.schema import API
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import messages


@dataclass(frozen=True)
class CheckUpgrade(Step):
    """
    Checks that no client uses an API that the new release removes, and that the kubelets' releases suit the new release.

    All API servers are asked, because each counts only its own requests. An API server that is down blocks nothing, because this
    rollout may be its repair.
    """

    title: str = "Check clients and kubelets against the new release"
    part = "release"

    def execute(self, run: Run) -> Result:
        controllers, target = [*api_releases(run.cluster)], str(planning.target_releases(run.config, run.cluster)[API])
        replies = run.transport.ask(controllers, remote.api.api_usage(), give_up=run.stop_requested)
        run.stop_if_requested()
        unknown = "its requests for removed APIs" if replies.results else "removed APIs and the kubelets' releases"
        failures = {
            minion: [f"the API server could not be asked, so {unknown} are not checked: {error}"]
            for minion, error in replies.errors.items()
        }
        errors, warnings = upgrade.judge(target, replies.results, run.config["rollout"]["ignore"])
        warnings += messages.grouped(failures)
        if errors:
            return Result("\n".join([*errors, "Nothing was touched."]), Outcome.FAILED, warnings=warnings)
        return Result("See the warnings." if warnings else "Passed.", warnings=warnings)


@dataclass(frozen=True)
class MigrateObjects(Step):
    """Rewrites the stored objects in their current storage version, through the API server of one controller."""

    title: str = "Migrate the stored objects"
    part = "migration"

    def execute(self, run: Run) -> Result:
        controller = next(iter(run.cluster.controllers))
        if not run.test:
            run.say(f"Migrating through {controller}. This can take minutes: see `kubectl get storageversionmigrations`.")
        try:
            migration = run.call(controller, remote.api.migrate(test=run.test), "migrate every resource")
        except FormulaError as exc:
            raise FormulaError(f"{exc}\nRun this command again: it is safe to repeat.") from exc
        ways = {"with Kubernetes' migrator": migration["migrated"], "by rewriting each object": migration["rewritten"]}
        counts = ", ".join(f"{len(resources)} {way}" for way, resources in ways.items() if resources) or "none"
        message = f"Resources that {'would be' if run.test else 'were'} migrated: {counts}."
        if migration["errors"]:
            lines = [*migration["errors"], f"{message} Fix or delete what is named above, and run this command again."]
            return Result("\n".join(lines), Outcome.FAILED, warnings=migration["warnings"])
        changes = {way: resources for way, resources in ways.items() if resources}
        return Result(message, run.changed, changes, migration["warnings"], summary=message)


def api_releases(cluster: ClusterStatus) -> dict[str, str]:
    """Return the release of the live API server, by controller."""
    return {controller: release for controller, status in cluster.controllers.items() if (release := status["live"].get(API))}
