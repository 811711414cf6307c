"""
This module has the master's checks that may refuse a rollout. They run once, before the first disruptive step of its workflow.

The rollout at the end of a repair, restore or rotation does not run them again, because a refusal there would leave the cluster
half changed.
"""

from collections.abc import Iterator

from k8s_core.master.controllers import departure
from k8s_core.master.controllers import phases as controllers
from k8s_core.master.controllers.upgrade import CheckUpgrade
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Phase, Run, Step, refusal, warning
from k8s_core.master.nodes import endpoint, inventory
from k8s_core.master.nodes.inventory import SurveyNodes
from k8s_core.master.pki import admin, eviction
from k8s_core.master.preflight import former_keys
from k8s_core.model.config.schema import API, PILLAR
from k8s_core.model.config.types import Config
from k8s_core.model.etcd.bootstrap import FOUNDED, Mark
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Workflow, command

ADOPTION, ENDPOINT = "Check the adoption", "Check the workers' endpoint"
NODES_FOLLOW = (
    "Afterwards, the kubelets of minions are restarted where their CA, server or Node is gone, and declared kubelets are "
    "installed where they are missing."
)


def of_rollout(run: Run) -> Iterator[Step]:
    """Yield the refusals, and the checks that may refuse. The controllers must have been surveyed."""
    config, cluster, workflow = run.config, run.cluster, run.request.workflow
    is_restore = workflow is Workflow.RESTORE
    yield from departure.refuse_omission(run)
    yield from former_keys.refuse(run)
    if workflow is not Workflow.ADOPT:
        yield from _of_other_installers(run, is_restore)
    # After a restore, former controllers that serve are left alone.
    if not (is_restore or run.request.is_renewal) and any(former.serving for former in cluster.former.values()):
        yield SurveyNodes()
        endpoint.note_dependents(run)
        if message := controllers.plan_of(run).membership.refusal:
            yield refusal(ENDPOINT, message)
    if workflow in (Workflow.RESTORE, Workflow.EVICT) and inventory.has_nodes(config) and run.request.is_preview:
        yield warning(ENDPOINT, NODES_FOLLOW)
    if message := admin.unresolvable_endpoint_error(config):
        yield refusal("Resolve the endpoint", message)
    if controllers.changes_minor(run):
        yield CheckUpgrade()


refuse_unsafe_change = Phase("Check the change", of_rollout)


def _of_other_installers(run: Run, is_restore: bool) -> Iterator[Step]:
    config, cluster = run.config, run.cluster
    foreign = [
        f"{name}: {status['foreign'][API]}" for name, status in cluster.controllers.items() if API in status.get("foreign", {})
    ]
    if foreign and not config["rollout"]["adopt"] and (is_restore or cluster.state.get("state") != FOUNDED):
        # The preflight would refuse it, too, but only after the master has handed out keys or replaced the data.
        yield refusal("Check for another control plane", f"{foreign[0]}\nNothing was changed.")
    if is_restore and changes_adopted_controllers(run):
        yield warning(
            ADOPTION,
            "This restore changes the controllers, so the adoption cannot be abandoned afterwards. It can only be finished, with "
            f"`{command(run.request, 'adopt', finish=True)}`.",
        )
    elif _is_reversible(run) and (errors := adoption_errors(config, cluster.state)):
        yield refusal(ADOPTION, "\n".join(errors))


def changes_adopted_controllers(run: Run) -> bool:
    """Tell whether the pillar changes the controllers while an adoption can still be abandoned."""
    return _is_reversible(run) and bool(eviction.changed_controllers(run.cluster.state, run.config["controllers"]))


def _is_reversible(run: Run) -> bool:
    if not any("adopted" in status.get("adoption", {}).values() for status in run.cluster.controllers.values()):
        return False
    adoption = operations.find(run, OperationKind.ADOPTION)
    return not (adoption and adoption.data.get("restored"))


def adoption_errors(config: Config, state: Mark) -> list[str]:
    """List the settings that would make the adoption irreversible. Each controller checks its own components."""
    keys = {
        "controllers": eviction.changed_controllers(state, config["controllers"]),
        "endpoint:managed": config["endpoint"]["managed"],
        "workers": config["workers"],
        "worker:on_controllers": config["worker"]["on_controllers"],
    }
    advice = "Change it after you have finished the adoption with `salt-run k8s_rollout.adopt finish=True`."
    return [
        f"{PILLAR}:{key}: with this change, the adoption could no longer be abandoned. {advice}"
        for key, value in keys.items()
        if value
    ]
