"""This module has the phases that bring the controllers to the declared configuration."""

from collections.abc import Iterator
from dataclasses import replace

from k8s_core.master.controllers import departure, pinning, upgrade
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates, KeepCertificates, WriteKubeconfig
from k8s_core.master.controllers.plan import RolloutPlan
from k8s_core.master.controllers.steps import Apply, CheckHealth, RecordCluster, Survey, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Report, Run, Step, answer, phase, refusal
from k8s_core.master.pki import eviction
from k8s_core.master.state import cluster as cluster_state
from k8s_core.model.config.derive.releases import minor
from k8s_core.model.config.pillar_copy import RELEASE
from k8s_core.model.config.schema import API
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.runs import needs
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import RESTART_LOCK, Options, Workflow, command
from k8s_core.model.runs.result import Result

HEALTH = "Check the health of the cluster"
NAMES = {
    "etcd": "etcd",
    "apiserver": "the API server",
    "controller_manager": "the controller manager",
    "scheduler": "the scheduler",
}


def plan_of(run: Run) -> RolloutPlan:
    return planning.rollout(run.config, run.cluster, run.request.is_renewal)


def are_outdated(run: Run) -> bool:
    """Tell whether any controller may have something to do. A dry run cannot ask those that lack the formula's code."""
    return len(plan_of(run).converged) < len(run.config["controllers"]) and not run.cluster.unsynced


def changes_minor(run: Run) -> bool:
    """Tell whether this rollout brings an API server to another minor release, also if others have it already."""
    target = minor(planning.target_releases(run.config, run.cluster)[API])
    may_change = needs.uses_pillar(run.request) or run.basis.sets(RELEASE)
    return may_change and any(minor(release) != target for release in upgrade.api_releases(run.cluster).values())


def change_members(run: Run) -> bool:
    """Tell whether the declared controllers are not those of the last rollout."""
    return bool(eviction.changed_controllers(run.cluster.state, run.config["controllers"]))


def _is_forced(run: Run) -> bool:
    return run.request.workflow is Workflow.RENEW and run.request.force


def _options(run: Run) -> Options:
    """Return what the controllers are told in each state run of this rollout."""
    plan = plan_of(run)
    common = options(run.config, mode=plan.mode, replace=plan.membership.replace, **run.overrides)
    return replace(common, vacated=tuple(plan.membership.vacated))


def _empty(cluster: ClusterStatus) -> list[str]:
    """Return the controllers that are new or were reinstalled, and have no API server yet."""
    return [name for name, status in cluster.controllers.items() if API not in status["live"]]


def _half_installed(run: Run) -> list[str]:
    """Return the controllers that a stopped deploy has left with an API server, and without all components of the others."""
    lacking = [name for name, status in run.cluster.controllers.items() if status.get("missing")]
    return [name for name in lacking if name not in _empty(run.cluster)] if len(lacking) < len(run.cluster.controllers) else []


def _taking_part(run: Run) -> list[str]:
    """Return the controllers that this rollout changes. A renewal installs none."""
    waiting = [*_empty(run.cluster), *_half_installed(run)] if run.request.is_renewal else []
    return [controller for controller in run.config["controllers"] if controller not in waiting]


@phase("Survey the controllers")
def survey(run: Run) -> Iterator[Step]:
    """Survey the controllers. Unless they are sure to get new files, they also check whether they have anything to do."""
    compare = None if _is_forced(run) else options(run.config, mode="renewals" if run.request.is_renewal else "automatic")
    yield Survey(compare=compare, pending=run.request.is_renewal and run.basis.is_assumed)
    if run.request.is_renewal and len(_empty(run.cluster)) == len(run.config["controllers"]):
        yield refusal("Check the controllers", f"There is no cluster to renew yet.\n  Next: {command(run.request, 'deploy')}")


@phase("Issue the certificates")
def issue_certificates(run: Run) -> list[Step]:
    return [IssueCertificates(force=_is_forced(run), provisional=True), AwaitCertificates()]


@phase("Plan the update of the controllers")
def announce_plan(run: Run) -> Iterator[Step]:
    """Name the changes of etcd's members, or say that the controllers have nothing to do."""
    plan, statuses = plan_of(run), [*run.cluster.controllers.values()]
    for note in plan.membership.notes:
        yield Report("Change the controllers", Result(note), prominent=True)
    if len(plan.converged) == len(run.config["controllers"]):
        yield KeepCertificates()
        live, labels = statuses[0]["live"], {API: "Kubernetes", "etcd": "etcd"}
        releases = ", ".join(f"{label} {live[name]}" for name, label in labels.items() if live.get(name))
        subject = "The controller is" if len(statuses) == 1 else f"{len(statuses)} controllers are"
        yield answer(HEALTH, f"{subject} up to date and healthy ({releases}).")


@phase(pinning.TITLE, when=lambda run: not (run.request.is_renewal or run.cluster.unsynced))
def pin_programs(run: Run) -> Iterator[Step]:
    """Let all controllers download their programs, and compare these before any controller runs one."""
    return pinning.steps(run, _taking_part(run), _options(run))


@phase("Run preflight and rehearsal", when=lambda run: plan_of(run).installed)
def rehearse(run: Run) -> Iterator[Step]:
    yield Apply("Run preflight" if run.test else "Run preflight and rehearsal", _taking_part(run), ["rehearsal"], _options(run))


@phase("", when=lambda run: plan_of(run).membership.changes or run.cluster.former)
def begin_change(run: Run) -> Iterator[Step]:
    """Record a deploy's change of members. Another command records its own operation."""
    yield departure.begin(run)


@phase("Update the controllers")
def update(run: Run) -> list[Step]:
    """Update the controllers: all at once if nothing serves, and otherwise one after another."""
    plan, controllers, common = plan_of(run), _taking_part(run), _options(run)
    for_etcd = common.ignoring(RESTART_LOCK) if plan.etcd_full else common
    steps: list[Step] = []
    for controller in plan.membership.leaving if run.config["endpoint"]["managed"] else ():
        steps.append(Apply(f"Move the shared address off {controller}", [controller], ["handover"], common))
    if not plan.serving:
        steps.append(CheckHealth("Start the control plane", controllers, [], for_etcd))
    elif plan.membership.remove_first:
        steps.append(Apply("Remove the lost etcd members", [plan.membership.keeper], ["members"], common))
    for group in plan.phases if plan.serving else ():
        for controller in group.controllers:
            status = run.cluster.controllers.get(controller)
            if controller in controllers and controller not in plan.converged and planning.needs(status, group.sls):
                due = [NAMES[sls] for sls in group.sls if sls in NAMES and planning.needs(status, [sls])]
                title = f"Update {' and '.join(due) or 'objects and host settings'} on {controller}"
                steps.append(Apply(title, [controller], group.sls, for_etcd if group.sls == ["etcd"] else common))
    for controller in _half_installed(run) if run.request.is_renewal else ():
        steps.append(Apply(f"Renew the certificates on {controller}", [controller], ["renewal"], common))
    if plan.newcomers and len(controllers) == len(run.config["controllers"]):
        introduced = replace(common, introduced=True)
        steps.append(Apply("Add the new controllers to the shared address", plan.newcomers, ["endpoint"], introduced))
    return steps


@phase("Remove the former controllers", when=lambda run: plan_of(run).membership.leaving or plan_of(run).membership.remove_last)
def remove_former(run: Run) -> list[Step]:
    """
    Uninstall former controllers, and then remove their etcd members.

    If one controller cannot be uninstalled, the remaining steps still run. That includes the removal of its member, which no API
    server uses any more.
    """
    plan, common = plan_of(run), _options(run)
    steps: list[Step] = []
    if plan.serving and plan.membership.remove_last:
        removing = replace(common, remove_members=True)
        steps = [Apply("Remove the undeclared etcd members", [plan.membership.keeper], ["members"], removing)]
    for former in reversed(plan.membership.leaving):
        steps.insert(0, Apply(f"Remove the control plane from {former}", [former], ["clean"], common, on_failure=(*steps,)))
    return steps


@phase(HEALTH, when=lambda run: plan_of(run).serving)
def check_health(run: Run) -> Iterator[Step]:
    yield CheckHealth(HEALTH, _taking_part(run), options=replace(_options(run), repaired=True))


@phase("Record the cluster and write its kubeconfig")
def record_cluster(run: Run) -> Iterator[Step]:
    # An interrupted run may have changed the members already.
    cluster, has_new_members = run.cluster, plan_of(run).membership.changes or bool(operations.find(run, OperationKind.MEMBERS))
    # Keep the old record for now: the operator's next rollout needs it to know which machines join and leave.
    is_postponed = run.request.is_renewal and (cluster.former or _empty(cluster))
    if (has_new_members or not cluster_state.is_complete(run.config, cluster.state)) and not (is_postponed or cluster.unsynced):
        yield RecordCluster(members_changed=has_new_members)
    if run.config["admin"]["kubeconfig"]:
        yield WriteKubeconfig()


@phase("", when=lambda run: not run.test)
def end_change(run: Run) -> Iterator[Step]:
    """End a change of members before the nodes are updated. After a node's failure, it would block other commands."""
    if operation := operations.find(run, OperationKind.MEMBERS):
        yield operations.End("Record the end of the change of members", operation)


@phase("", when=lambda run: changes_minor(run) and not run.test)
def remind_of_migration(run: Run) -> Iterator[Step]:
    message = f"Once you are sure to stay on this release, migrate the stored objects:\n  {command(run.request, 'migrate')}"
    yield answer("Finish the upgrade", message)
