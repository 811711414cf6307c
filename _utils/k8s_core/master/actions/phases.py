"""This module has the phases of a rollout that concern the nodes: the workers, and the kubelets of controllers."""

from collections.abc import Collection, Iterator

from k8s_core.errors import FormulaError
from k8s_core.master.actions import cni, credentials, gaps, node_work, preparation, registration, removal, rollback
from k8s_core.master.actions.node_work import NodeWork
from k8s_core.master.controllers import phases as controllers
from k8s_core.master.controllers import plan as planning
from k8s_core.master.engine.step import Bookkeeping, Phase, Run, Step, phase, refusal, warning
from k8s_core.master.nodes import aside, endpoint, inventory, network_policy, pod_network, renewal, validation
from k8s_core.master.nodes.inventory import SurveyNodes
from k8s_core.master.nodes.manual import RenewWorkers
from k8s_core.master.nodes.wording import by_reason, override
from k8s_core.master.pki import links, shares
from k8s_core.master.roll import cordons, debts, loop, preflight, recheck
from k8s_core.master.roll.state import Roll
from k8s_core.master.state import node_notes
from k8s_core.model.checks import upgrade
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import workers
from k8s_core.model.config.schema import API, PILLAR
from k8s_core.model.nodes import handover
from k8s_core.model.nodes.inventory import NodeKind
from k8s_core.model.runs.request import command

FORMER = "Check the nodes of former controllers"


def exist(run: Run) -> bool:
    return inventory.has_nodes(run.config) or node_notes.exist(run.declaration.record_dir(run.request.cluster))


@phase("Check the nodes' declaration")
def check_declaration(run: Run) -> Iterator[Step]:
    """Refuse what is wrong with the declared nodes, or with the confirmation of a removal."""
    links.refuse_foreign(run.config["pki"], workers.declared(run.config))
    if run.request.remove or run.request.confirm:
        run.nodes = inventory.read(run)
    if errors := [
        *filter(None, [_declaration_error(run), *inventory.name_errors(run.config), *removal.argument_errors(run)]),
        *inventory.unknown_names(run),
    ]:
        yield refusal("Check the nodes", "\n".join(errors))


def _declaration_error(run: Run) -> str:
    """Return what is wrong with the declared nodes before anything is touched, or ""."""
    config, cluster = run.config, run.cluster
    if not workers.declared(config) or run.request.is_renewal:
        return ""
    if not config["pki"]["authorities"]["kubernetes"]["managed"]:
        return (
            f"{PILLAR}:pki:authorities:kubernetes: the master lacks this CA's key, so it cannot issue the certificates of "
            'declared nodes. docs/workers.md has the manual steps ("With a CA that you brought").'
        )
    release, ignore = inventory.release(run), config["rollout"]["ignore"]
    relation = upgrade.kubelet_skew(release, str(planning.target_releases(config, cluster)[API]))
    if relation and "kubelet-skew" not in ignore:
        return f"{PILLAR}:worker:release: {release} is {relation}. {override(run, 'kubelet-skew')}"
    return ""


@phase(preflight.TITLE, when=lambda run: inventory.has_nodes(run.config))
def run_preflight(run: Run) -> Iterator[Step]:
    """
    Run the nodes' preflight before the control plane changes. The preflight runs again before the nodes change.

    A repair of the control plane skips this early check, because no node may block it.
    """
    config, cluster = run.config, run.cluster
    plan = planning.rollout(config, cluster)
    is_repair = not (plan.serving and planning.is_healthy(cluster)) or plan.etcd_full or plan.membership.remove_first
    is_repair = is_repair or any(status.get("stopped") for status in cluster.controllers.values())
    is_converged = len(plan.converged) == len(config["controllers"])
    if is_repair or is_converged:
        return
    yield SurveyNodes()
    if run.nodes.listing_error:  # the rollout may be what lets the API list them again
        return
    work, ending = node_work.plan(run, is_early=True), "Nothing was changed, not even the control plane."
    if errors := [*work.errors, *removal.errors(run, _departure(run, plan.membership.leaving))]:
        way_out = "" if run.request.remove else " To deploy everything but the nodes: skip='*'."  # `remove` needs its nodes
        yield preflight.refuse(run, [*dict.fromkeys(errors)], ending + way_out)
    elif not run.test:
        yield from validation.steps(run, [member.node for member in work.members], True, ending)


def _have_leaving_controllers(run: Run) -> bool:
    plan = controllers.plan_of(run)
    return plan.serving and bool(plan.membership.leaving) and inventory.has_nodes(run.config)


@phase("Remove the kubelets of former controllers", when=_have_leaving_controllers)
def remove_from_former_controllers(run: Run) -> Iterator[Step]:
    """Drain and remove the kubelets of former controllers, while their own API servers still serve them."""
    yield SurveyNodes()
    yield from removal.remove(run, _departure(run, controllers.plan_of(run).membership.leaving))


def _departure(run: Run, leaving: Collection[str]) -> Roll:
    return removal.roll(run, [node for node in run.nodes.of(NodeKind.LEAVING) if node.id in leaving and not node.error])


@phase("")
def list_at_end(run: Run) -> list[Step]:
    """From now on, let a node with trouble of its own be set aside, and fail the run only at its end."""
    run.keep(aside.AsideList(_repetition))
    run.fail_later(aside.failure)
    return []


def _repetition(run: Run) -> str:
    """Return the deploy that takes the nodes that were set aside."""
    request, leaving = run.request, [] if run.test else [node.id for node in removal.confirmed(run)]
    names = request.remove if request.plan else leaving  # the ID of a plan covers them
    arguments = {"remove": ",".join(names), "skip": ",".join(request.skip), "batch_size": request.batch_size or None}
    return command(request, "deploy", plan=request.plan, **arguments)


@phase(renewal.TITLE, when=exist)
def renew_certificates(run: Run) -> Iterator[Step]:
    """Survey the nodes, and renew their certificates. No node can fail these steps."""
    return _renew(run, waits_for_authorities=False)


@phase(renewal.TITLE, when=exist)
def require_certificates(run: Run) -> Iterator[Step]:
    """Renew the certificates, and fail the run at its end if a node still lacks one."""
    run.fail_later(renewal.failure)
    yield from _renew(run, waits_for_authorities=False)


@phase(renewal.TITLE, when=exist)
def renew_under_same_authorities(run: Run) -> Iterator[Step]:
    """Renew the certificates of the nodes that need no other CAs. ``keep_connected`` brings the others both."""
    return _renew(run, waits_for_authorities=True)


def _renew(run: Run, waits_for_authorities: bool) -> Iterator[Step]:
    yield SurveyNodes()
    yield from renewal.steps(run, waits_for_authorities)
    if run.cluster.has_workers and not run.cluster.unsynced and any(not node.machine for node in run.nodes.of(NodeKind.MANUAL)):
        yield RenewWorkers()


@phase("Keep the nodes connected", when=exist)
def keep_connected(run: Run) -> Iterator[Step]:
    """Update only the nodes' credentials."""
    due = credentials.due(run, is_deploy=False)
    yield from credentials.reconnect(run, due.reconnections)
    yield from pod_network.after_restore(run)
    if run.request.workflow in credentials.RESCUES and not run.test and run.nodes.of(NodeKind.MANUAL):
        yield Bookkeeping("Update the files of manual workers", endpoint.move_manual_shares, about="nodes")
    yield from loop.steps(run, due.restarts)


@phase("Plan the update of the nodes")
def plan(run: Run) -> Iterator[Step]:
    """Decide what is due on the nodes, and write their files on the master."""
    if run.nodes.listing_error and not run.test:
        raise FormulaError(run.nodes.listing_error)
    work = run.keep(node_work.plan(run))
    run.fail_later(gaps.failure)
    if not run.test:
        # A refused run begins to manage no new node, so that the operator can simply revert the pillar.
        managed = {*shares.managed(run.config["pki"])} if work.errors else ()
        yield preparation.IssueNodeFiles(members=[node for node in work.machines if not work.errors or node.id in managed])


@phase("Reconnect the nodes")
def recover(run: Run) -> Iterator[Step]:
    """Reconnect the nodes that are cut off, even if the preflight has failed. Then clear away what would block an update."""
    work, reconnections = run.kept(NodeWork), credentials.due(run, is_deploy=True).reconnections
    renamed = [run.nodes[name] for name in removal.renamed(run)]
    rollbacks = rollback.roll(member.node for member in work.updates.members)
    yield from credentials.reconnect(run, reconnections)
    if work.errors:
        yield preflight.refuse(run, work.errors)
    aside.add_lacking(run, inventory.UPDATE, node_work.unreached(run, work) | preflight.joined(work.troubles))
    yield from removal.remove(run, removal.roll(run, renamed))
    if rollbacks.members and not run.test:
        yield from loop.steps(run, rollbacks)
    if (reconnections.members or renamed or rollbacks.members) and not run.test:
        yield SurveyNodes()


@phase("Prepare the machines")
def prepare_machines(run: Run) -> Iterator[Step]:
    """Prepare all machines, so that each has its binaries before any kubelet restarts."""
    work = run.kept(NodeWork)
    names = {node.name for node in work.machines}
    yield from preparation.steps(run, [node for node in run.nodes if node.name in names], follows_pillar=True)
    if run.nodes is not work.survey:  # only a new survey has the version of a runtime that was just installed
        work = run.keep(node_work.plan(run))
    if work.errors:
        yield preflight.refuse(run, work.errors)


@phase(validation.TITLE)
def check_files(run: Run) -> Iterator[Step]:
    work = run.kept(NodeWork)
    yield from validation.steps(run, [member.node for member in work.members], run.test)
    yield from (*_name_lost_settings(work), *_name_replaced_edits(run, work))
    yield from network_policy.name_isolated(run, [member.node for member in work.updates.members])


def _name_lost_settings(work: NodeWork) -> Iterator[Step]:
    """
    Warn about the settings that the kubelets of other installers lose when they are taken over.

    If ``rollout:adopt`` was set from the start, the operator has not seen the refusal that lists these settings.
    """
    members = [member.node for member in work.updates.members]
    reports = {
        node.name: handover.report(node.target, node.machine)
        for node in members
        if node.target and node.machine and node.machine["foreign"]
    }
    if lines := by_reason({name: f"its kubelet is replaced. {text.rstrip()}" for name, text in reports.items() if text}):
        yield warning("Name the settings that are not kept", *lines)


def _name_replaced_edits(run: Run, work: NodeWork) -> Iterator[Step]:
    """Warn about the files that somebody has edited on a node, and that its update replaces."""
    verb = "would replace" if run.test else "replaces"
    edits = [
        (member.name, path) for member in work.updates.members if member.node.machine for path in member.node.machine["edited"]
    ]
    if lines := by_reason(
        (name, f"{path} was edited on the machine. Its update {verb} it, and keeps a copy as {path}{node_schema.EDITED}.")
        for name, path in edits
    ):
        yield warning("Name the edited files", *lines)


@phase("Bring the Nodes into service")
def put_into_service(run: Run) -> Iterator[Step]:
    """Uncordon and admit the nodes that need no change for that, since the pods of the next drain need the room."""
    work = run.kept(NodeWork)
    draining = {member.name for member in (*work.updates.members, *work.marking.members) if member.drain == "yes"}
    yield from cordons.lift_leftovers(run, but=draining - run.set_aside.keys())
    if not run.test:
        marking = {member.name for member in work.marking.members}
        registration.note_marks(run, [node for node in work.machines if node.name not in marking])
    yield from registration.admit(work.to_admit(is_changing=False))


@phase("Install the new nodes")
def install(run: Run) -> Iterator[Step]:
    return node_work.install(run, run.kept(NodeWork).installation)


@phase("Update the kubelets")
def update_kubelets(run: Run) -> Iterator[Step]:
    work = run.kept(NodeWork)
    joining = [member.node for member in work.updates.members if member.is_in_service and pod_network.is_joining(member.node)]
    yield from loop.steps(run, work.marking)
    yield from loop.steps(run, work.updates)
    # Without a pod network they had no baseline, so the gate has started no pod there.
    yield from registration.admit([node for node in joining if node.name not in {*run.stranded, *run.set_aside}])


@phase("Update the nodes' credentials")
def update_credentials(run: Run) -> Iterator[Step]:
    yield from loop.steps(run, credentials.due(run, is_deploy=True).restarts)
    if not run.test:  # for a certificate that has got another address, while the other files have stayed the same
        yield from renewal.steps(run)


@phase("Check the nodes that earlier runs have left")
def check_again(run: Run) -> Iterator[Step]:
    """Admit the nodes that an update has mended, and close the trials of those that work again."""
    work = run.kept(NodeWork)
    yield from registration.admit(work.to_admit(is_changing=True))
    if any(node.trial and not node.minion for node in run.nodes):
        inventory.find_controllers(run)
    yield from recheck.briefly(run, run.nodes, but=cni.PluginUpdate.name)


remove = Phase(removal.TITLE, removal.steps)
update_cni_plugins = Phase("Update the CNI plugins", cni.steps)


@phase(gaps.TITLE)
def report_gaps(run: Run) -> Iterator[Step]:
    work = run.kept(NodeWork)
    # What the survey has found may have been mended since, or may only have followed a restart of the API servers.
    if run.has_reached_machines and gaps.troubled(run, work.registering):
        yield SurveyNodes()
    yield from gaps.steps(run, work.registering, work.changing)


def _have_lost_controllers(run: Run) -> bool:
    return bool(endpoint.vacated(run) or planning.replaced(run.config, run.cluster)) and not run.test


@phase(FORMER, when=_have_lost_controllers)
def check_after_member_change(run: Run) -> Iterator[Step]:
    inventory.list_objects(run, run.nodes)
    without_kubelet = endpoint.controllers_without_kubelet(run.config, run.nodes, planning.replaced(run.config, run.cluster))
    if texts := [*endpoint.left_behind(run, endpoint.vacated(run)), *filter(None, [without_kubelet])]:
        yield warning(FORMER, *texts)


await_workloads = Phase("Wait for the workloads of earlier drains", debts.remaining)
name_unrenewed = Phase("", renewal.name_unrenewed)
forget_obsolete = Phase("", aside.forget_obsolete)
name_skipped = Phase("", aside.name_skipped)
