"""This module has the rollout, which brings the cluster to the state that the pillar declares."""

from collections.abc import Iterator
from dataclasses import replace

from k8s_core.master.backup.steps import BackUpFirst, RefreshBackupKeys, controllers_keep_keys
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates, KeepCertificates, WriteKubeconfig
from k8s_core.master.controllers.plan import RolloutPlan
from k8s_core.master.controllers.steps import Apply, CheckHealth, RecordCluster, Survey, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Plan, Report, Run, Step, answer
from k8s_core.master.pki import eviction
from k8s_core.master.state import cluster as cluster_state
from k8s_core.master.workflows import kubelets, leftovers, refusals, renewal, upgrade
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import RESTART_LOCK, Options, Request, Workflow, command
from k8s_core.model.runs.result import Result

HEALTH, VERDICT = "Check the health of the cluster", "Name what is left on the nodes"
NAMES = {
    "etcd": "etcd",
    "apiserver": "the API server",
    "controller_manager": "the controller manager",
    "scheduler": "the scheduler",
}


def deploy(config: Config, request: Request) -> Iterator[Step]:
    """Bring controllers and nodes to the declared configuration. Certificates that are due are renewed on the way."""
    compare = options(config, mode=planning.mode(config, request.scheduled))
    yield from _deploy(config, Survey(compare=compare), request.scheduled, force=False)
    yield Plan(VERDICT, kubelets.verdict)


def renew(config: Config, request: Request) -> Iterator[Step]:
    """Deploy, and renew the former installer's certificates. With ``force``, renew all of the formula's leaf certificates."""
    compare = None if request.force else options(config, mode=planning.mode(config, request.scheduled))
    yield from _deploy(config, Survey(compare=compare), request.scheduled, request.force)
    yield from (*leftovers.check(config), Plan(VERDICT, kubelets.verdict))


def rollout(config: Config) -> Iterator[Step]:
    """Deploy within another workflow, which must have run ``pending.check`` before its own changes."""
    return _deploy(config, Survey(), scheduled=False, force=False, nested=True)


def refresh_backup_keys(config: Config, keys_only: bool = False) -> Iterator[Step]:
    """Yield the step that updates the keys for scheduled backups, if the controllers keep such keys."""
    if controllers_keep_keys(config):
        yield RefreshBackupKeys(keys_only=keys_only)


def _deploy(config: Config, survey: Survey, scheduled: bool, force: bool, nested: bool = False) -> Iterator[Step]:
    def roll_out(run: Run) -> Iterator[Step]:
        cluster = run.cluster
        # An enclosing workflow records its own operation, and takes its own backup if it replaces a member itself.
        changed = eviction.changed_controllers(cluster.state, config["controllers"])
        back_up = not nested or bool(changed) and not run.backed_up
        begin = None if nested else operations.begin(OperationKind.MEMBERS, "change of members", command(run.request, "deploy"))
        yield from node_steps(config, cluster, scheduled, back_up, run.test, begin)
        if not nested and planning.mode(config, scheduled) == "automatic":
            yield Plan("Finish the change of members", _end_change_of_members)
        # Every kind of certificate is renewed before the first step that a node can fail.
        if run.request.workflow is Workflow.RENEW:
            yield from leftovers.renewal(config)
        yield from (*kubelets.certificates(run), Plan("Finish the certificates", renewal.disarm))
        yield from kubelets.rollout(run, is_deploy=not nested and planning.mode(config, scheduled) == "automatic")
        # An enclosing workflow prints its own summary.
        if not nested and not run.test and upgrade.changes_minor(config, cluster, scheduled):
            yield upgrade.reminder(run.request)

    if not nested:
        yield Plan("Check the certificates", renewal.arm)
    yield survey
    if not nested:
        yield Plan("Check the nodes' declaration", kubelets.check_declaration)
        yield Plan("Check the change", lambda run: refusals.of_rollout(run, scheduled))
    yield IssueCertificates(force=force, provisional=True)
    yield AwaitCertificates()
    if not nested:
        yield Plan("Check the nodes", kubelets.check_first)
    yield Plan("Update the controllers", roll_out)


def _end_change_of_members(run: Run) -> list[Step]:
    """
    Return the step that ends a change of members, before the nodes are updated.

    If the operation stayed open after a node's failure, it would block other commands.
    """
    operation = None if run.test else operations.find(run, OperationKind.MEMBERS)
    return [operations.EndOperation("Record the end of the change of members", operation)] if operation else []


def controllers(config: Config, request: Request) -> Iterator[Step]:
    """Survey the controllers, and roll nothing out."""
    yield Survey()


def pki(config: Config, request: Request) -> Iterator[Step]:
    """Issue the certificates and deliver them to the controllers' pillar, without a rollout."""
    yield from (Survey(), IssueCertificates(), AwaitCertificates())


def node_steps(
    config: Config,
    cluster: ClusterStatus,
    scheduled: bool = False,
    back_up: bool = True,
    test: bool = False,
    begin: Step | None = None,
) -> Iterator[Step]:
    """
    Yield the steps that update the controllers once they have their certificates. This function is pure.

    If etcd's members change, ``back_up`` says whether to take a backup first, and ``begin`` records the operation. A change of
    release always gets a backup.
    """
    plan = planning.rollout(config, cluster, scheduled)
    for note in plan.membership.notes:
        yield Report("Change the controllers", Result(note), prominent=True)
    if len(plan.converged) == len(config["controllers"]):
        yield KeepCertificates()
        yield _up_to_date(cluster)
    elif not cluster.unsynced:
        yield from _changes(config, cluster, plan, back_up, test, begin)
    outdated = plan.membership.changes or not cluster_state.is_complete(config, cluster.state)
    # Keep the old record for now: the operator's next rollout needs it to know which machines join and leave.
    postponed = plan.mode != "automatic" and (cluster.former or _joining(cluster))
    if outdated and not postponed and not cluster.unsynced:
        yield RecordCluster(members_changed=plan.membership.changes)
    if config["admin"]["kubeconfig"]:
        yield WriteKubeconfig()
    yield from refresh_backup_keys(config, keys_only=plan.mode != "automatic")


def _joining(cluster: ClusterStatus) -> list[str]:
    """Return the new controllers of an existing cluster that have no API server yet."""
    known = cluster.state.get("nodes")
    return [node for node, status in cluster.controllers.items() if known and node not in known and API not in status["live"]]


def _changes(
    config: Config, cluster: ClusterStatus, plan: RolloutPlan, back_up: bool, test: bool, begin: Step | None
) -> Iterator[Step]:
    """Yield the steps that change the controllers: all at once if nothing serves, and otherwise one after another."""
    waiting = [] if plan.mode == "automatic" else _joining(cluster)
    nodes, membership = [node for node in config["controllers"] if node not in waiting], plan.membership
    common = replace(options(config, mode=plan.mode, replace=membership.replace), vacated=tuple(membership.vacated))
    for_etcd = common.ignoring(RESTART_LOCK) if plan.etcd_full else common
    if plan.installed:
        yield Apply("Run preflight" if test else "Run preflight and rehearsal", nodes, ["rehearsal"], common)
    changes_members = plan.mode == "automatic" and membership.changes
    if plan.serving and (changes_members and back_up or plan.mode == "automatic" and planning.changes_release(config, cluster)):
        lost = membership.remove_first or {*membership.replace} & {*(cluster.state.get("members") or nodes)}
        yield BackUpFirst(required=planning.is_healthy(cluster) and not lost)
    yield KeepCertificates()
    if begin and changes_members:
        yield begin
    if plan.installed:  # before any controller uses a new key
        yield from refresh_backup_keys(config, keys_only=True)
    for node in membership.leaving if config["endpoint"]["managed"] else ():
        yield Apply(f"Move the shared address off {node}", [node], ["handover"], common)
    if not plan.serving:
        yield CheckHealth("Start the control plane", nodes, [], for_etcd)
    if plan.serving and membership.remove_first:
        yield Apply("Remove the lost etcd members", [membership.keeper], ["members"], common)
    for phase in plan.phases if plan.serving else ():
        for node in phase.controllers:
            if node in nodes and node not in plan.converged and planning.needs(cluster.controllers.get(node), phase.sls):
                due = [NAMES[sls] for sls in phase.sls if sls in NAMES and planning.needs(cluster.controllers.get(node), [sls])]
                title = f"Update {' and '.join(due) or 'objects and host settings'} on {node}"
                yield Apply(title, [node], phase.sls, for_etcd if phase.sls == ["etcd"] else common)
    if plan.newcomers and not waiting:
        introduced = replace(common, introduced=True)
        yield Apply("Add the new controllers to the shared address", plan.newcomers, ["endpoint"], introduced)
    if plan.serving and membership.leaving:
        yield kubelets.remove_from_controllers(membership.leaving)
    yield from _departures(plan, common)
    if plan.serving:
        yield CheckHealth(HEALTH, nodes, options=replace(common, repaired=True))


def _departures(plan: RolloutPlan, common: Options) -> list[Step]:
    """
    Return the steps that uninstall former controllers, and then remove their etcd members.

    If one controller cannot be uninstalled, the remaining steps still run. That includes the removal of its member, which no API
    server uses any more.
    """
    steps: list[Step] = []
    if plan.serving and plan.membership.remove_last:
        removing = replace(common, remove_members=True)
        steps = [Apply("Remove the undeclared etcd members", [plan.membership.keeper], ["members"], removing)]
    for node in reversed(plan.membership.leaving):
        steps.insert(0, Apply(f"Remove the control plane from {node}", [node], ["clean"], common, on_failure=(*steps,)))
    return steps


def _up_to_date(cluster: ClusterStatus) -> Step:
    live = next(iter(cluster.controllers.values()))["live"]
    releases = ", ".join(f"{label} {live[name]}" for name, label in ((API, "Kubernetes"), ("etcd", "etcd")) if live.get(name))
    subject = "The controller is" if len(cluster.controllers) == 1 else f"{len(cluster.controllers)} controllers are"
    return answer(HEALTH, f"{subject} up to date and healthy ({releases}).")
