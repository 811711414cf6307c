"""This module has the part of a rollout that follows the control plane: the workers, and the kubelets of controllers."""

import functools
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from k8s_core.errors import FormulaError
from k8s_core.master.adoption import proxy
from k8s_core.master.backup.steps import RefreshBackupKeys, controllers_keep_keys
from k8s_core.master.controllers import plan as planning
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Plan, Report, Run, Step, refusal, warning
from k8s_core.master.nodes import (
    changes,
    cni,
    credentials,
    drain,
    endpoint,
    gaps,
    inventory,
    jobs,
    registration,
    removal,
    renewal,
    roll,
    rollback,
    update,
    validation,
)
from k8s_core.master.nodes.action import NodeTask
from k8s_core.master.nodes.changes import KubeletChange
from k8s_core.master.nodes.inventory import SurveyNodes
from k8s_core.master.nodes.manual import RenewWorkers
from k8s_core.master.nodes.roll import Errors, Roll
from k8s_core.master.nodes.update import KubeletUpdate
from k8s_core.master.nodes.wording import by_reason, override, some
from k8s_core.master.pki import links
from k8s_core.master.pki import workers as shares
from k8s_core.master.state import node_notes
from k8s_core.model.checks import upgrade
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import workers
from k8s_core.model.config.schema import API, PILLAR
from k8s_core.model.nodes import handover
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.runs.request import Workflow, command
from k8s_core.model.runs.result import Outcome, Result


def check_declaration(run: Run) -> Iterator[Step]:
    """Refuse what is wrong with the declared nodes, or with the confirmation of a removal."""
    links.refuse_foreign(run.config["pki"], workers.declared(run.config))
    if run.request.remove or run.request.confirm:
        run.nodes = inventory.read(run)
    if errors := [*filter(None, [_declaration_error(run), *inventory.name_errors(run.config), *removal.argument_errors(run)])]:
        yield refusal("Check the nodes", "\n".join(errors))


def _declaration_error(run: Run) -> str:
    """Return what is wrong with the declared nodes before anything is touched, or ""."""
    config, cluster = run.config, run.cluster
    if not workers.declared(config) or planning.mode(config, run.request.scheduled) != "automatic":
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


def check_first(run: Run) -> Iterator[Step]:
    """
    Run the nodes' preflight before the control plane changes. The preflight runs again before the nodes change.

    A repair of the control plane and a renewal skip this early check, because no node may block them.
    """
    config, cluster = run.config, run.cluster
    plan = planning.rollout(config, cluster)
    is_repair = not (plan.serving and planning.is_healthy(cluster)) or plan.etcd_full or plan.membership.remove_first
    is_repair = is_repair or any(status.get("stopped") for status in cluster.controllers.values())
    is_converged = len(plan.converged) == len(config["controllers"])
    if is_repair or run.request.is_renewal or "nodes" in config["rollout"]["ignore"] or is_converged:
        return

    def judge(run: Run) -> Iterator[Step]:
        if not run.nodes.listing_error:  # the rollout may be what lets the API list them again
            work, ending = _plan(run, is_early=True), "Nothing was changed, not even the control plane."
            if errors := [*work.errors, *_departure(run, plan.membership.leaving).errors(run)]:
                yield roll.refuse([*dict.fromkeys(errors)], f"{ending} {override(run, 'nodes')}")
            elif not run.test:
                yield from validation.steps([*work.updates.tasks, *work.installation.tasks], True, ending)

    if inventory.has_nodes(config):
        yield from (SurveyNodes(), Plan(roll.PREFLIGHT, judge))


def remove_from_controllers(leaving: Sequence[str]) -> Step:
    """Return the step that drains and removes the kubelets of controllers, while their own API servers still serve them."""

    def expand(run: Run) -> Iterator[Step]:
        if (
            run.request.workflow in (Workflow.DEPLOY, Workflow.RENEW)
            and not run.request.scheduled
            and inventory.has_nodes(run.config)
        ):
            yield from (SurveyNodes(), Plan(removal.TITLE, lambda run: _departure(run, leaving).steps(run)))

    return Plan("Remove the kubelets of former controllers", expand)


def _departure(run: Run, leaving: Collection[str]) -> Roll:
    return removal.roll(run, [node for node in run.nodes.of(NodeKind.LEAVING) if node.id in leaving and not node.error])


def _exist(run: Run) -> bool:
    return inventory.has_nodes(run.config) or node_notes.exist(run.declaration.record_dir(run.request.cluster))


def certificates(run: Run) -> Iterator[Step]:
    """Yield the steps that survey the nodes, and renew their certificates. No node can fail these steps."""
    if _exist(run):
        yield SurveyNodes()
        yield Plan(renewal.TITLE, renewal.steps)
        yield Plan("Check the workers that are no minions", _check_manual_workers)


def verdict(run: Run) -> Iterator[Step]:
    """Yield the last steps of a deploy or a renewal, which fail it for what it could not do on single nodes."""
    yield from (*renewal.verdict(run), *gaps.verdict(run))


def rollout(run: Run, is_deploy: bool) -> Iterator[Step]:
    """
    Yield the nodes' part of a rollout, which follows ``certificates``.

    Only a deploy changes a kubelet's release or configuration. Other commands keep nodes connected.
    """
    vacated, replaced = endpoint.vacated(run), planning.replaced(run.config, run.cluster)
    if _exist(run):
        yield Plan("Update the nodes", _deploy if is_deploy else _keep_connected)
    if (vacated or replaced) and not run.test and not run.request.scheduled:
        yield Plan("Check the nodes of former controllers", functools.partial(_after_change_of_controllers, vacated, replaced))


def _keep_connected(run: Run) -> Iterator[Step]:
    """Yield the steps that update only the nodes' credentials."""
    due = credentials.due(run, is_deploy=False)
    yield from credentials.reconnect(run, due.reconnections)
    if run.request.workflow in credentials.RESCUES and not run.test and run.nodes.of(NodeKind.MANUAL):
        yield roll.Bookkeeping("Update the files of manual workers", endpoint.move_manual_shares)
    yield Plan("Update the nodes' CAs", due.restarts.steps)


def _install_missing(run: Run) -> Iterator[Step]:
    """Yield the steps that install the kubelets which are missing after a restore or an eviction."""

    def missing(run: Run) -> KubeletUpdate:
        """Return the installation of the missing kubelets. Workers that have never joined are left for a deploy."""
        new = [
            change for change in changes.due(run.nodes) if change.is_new and (change.node.api or change.target.node.is_controller)
        ]
        return update.Installation(
            {change.name: change for change in new if change.node.machine and change.name not in run.stranded}, is_required=False
        )

    action = missing(run)
    run.stranded |= dict(_installation(run, action).errors(run))
    if members := [change.node for change in missing(run).changes.values()]:
        if not run.test:
            yield update.IssueNodeFiles(members=members)
        yield from _prepare_machines(run, members)
        yield Plan("Start the kubelets", lambda run: _installation(run, missing(run)).steps(run))
        yield from _refresh_backup_keys(run)


def bring_along(run: Run) -> Iterator[Step]:
    """
    Yield the last steps of a restore or a replacement of keys: install missing kubelets, and fail if nodes are lost.

    The operation is ended first, so that a failure of these steps does not leave it unfinished.
    """
    if run.operation and any(node.minion for node in run.nodes):
        yield operations.EndOperation("Record the end of the operation", run.operation)
    if run.request.workflow in credentials.RESCUES:
        yield Plan("Install the missing kubelets", _install_missing)
    yield Plan("Check that the nodes are back", _require_connected)


def _require_connected(run: Run) -> Iterator[Step]:
    title, deploy = "Check that the nodes are back", command(run.request, "deploy")
    if run.stranded and not run.test:
        advice = f"The control plane is done, but these nodes do not work. Fix that.\n  Next: {deploy}"
        yield refusal(title, "\n".join([*by_reason(run.stranded), advice]))
    elif names := [node.name for node in run.nodes.of(NodeKind.DECLARED) if node.error]:
        text = f"{some(names)}: may be cut off until it responds and gets a rollout. Next: `{deploy}`"
        yield Report(title, Result("See the warning.", warnings=[text], pending=f"has reached all nodes but {some(names)}"))


class _Work(NamedTuple):
    """Holds what a deploy has to do on the nodes."""

    installation: Roll
    updates: Roll
    tainting: Roll
    postponed: dict[str, str]  # why nodes have to wait for a deploy by hand
    machines: list[Node]  # the nodes that have passed the preflight, and may be prepared
    errors: Errors


def _edited(run: Run) -> dict[str, str]:
    """Return why a renewal leaves the nodes alone on which somebody has edited a file."""
    return {
        node.name: f"a renewal does not replace {', '.join(node.machine['edited'])}, which was edited on the machine"
        for node in run.nodes.of(NodeKind.DECLARED)
        if run.request.is_renewal and node.machine and node.machine["edited"]
    }


def _changes(run: Run, excluded: Collection[str]) -> tuple[list[KubeletChange], list[str], Errors]:
    """Return the changes that are due, the nodes whose new taints need a drain, and the errors in the declaration itself."""
    due, rollbacks = [change for change in changes.due(run.nodes) if change.name not in excluded], update.rolled_back(run)
    displaced, tainted, errors = update.displaced(run, due), update.displaced_by_taints(run), removal.rename_errors(run)
    errors += proxy.errors(run, due)
    if "used-runtimes" not in run.config["rollout"]["ignore"]:
        advice = f"Declare that runtime in worker:containerd, or remove these pods. {override(run, 'used-runtimes')}"
        errors += [(name, f"{reason}. {advice}") for name, reason in update.dropped_runtimes(run, due).items()]
    # The killed pods have moved to other nodes, so a second attempt on the same node would wrongly pass.
    kills = {
        name: f"this change was rolled back: {rollback['error'].rstrip('.')}"
        for name, rollback in rollbacks.items()
        if rollback["has_killed"]
    }
    if run.request.scheduled and due:
        advice = "this change was rolled back before, and only a run by hand tries it again"
        errors += [(name, f"{advice}: {rollback['error']}") for name, rollback in rollbacks.items()]
    if "displaced-pods" in run.config["rollout"]["ignore"]:
        due = [
            change._replace(drains=True) if change.name in displaced or (kills and not change.is_new) else change
            for change in due
        ]
    else:
        advice = f"Correct the pillar, or let the rollout drain the nodes first. {override(run, 'displaced-pods')}"
        errors += [(name, f"{reason}. {advice}") for name, reason in (*(kills | displaced).items(), *tainted.items())]
    return due, [*tainted], errors


def _plan(run: Run, is_early: bool = False) -> _Work:
    """Decide what is due on the nodes, and run the preflight. ``is_early`` means that the control plane has yet to change."""
    postponed, scheduled = _edited(run), run.request.scheduled
    due, tainted, fatal = _changes(run, postponed)
    if scheduled:
        draining = [*tainted, *(change.name for change in due if change.drains)]
        postponed |= dict.fromkeys(draining, "a scheduled run drains no node")
    due = [change for change in due if change.name not in postponed]
    # Until the control plane is as declared, an endpoint may not exist yet, unless some node already reaches it.
    is_final = not (run.test or is_early) or all(
        run.cluster.controllers.get(name, {}).get("converged") for name in run.config["controllers"]
    )
    surveyed = [node for node in run.nodes.of(NodeKind.DECLARED) if node.machine]
    servers = (
        None
        if is_final
        else {inventory.server(run, node) for node in surveyed if node.machine and not node.machine["server_error"]}
    )
    restarts = KubeletUpdate({change.name: change for change in due if not change.is_new}, servers)
    if run.test and not is_early:
        restarts.live_texts = jobs.call(run, [change.node for change in restarts.changes.values()], jobs.QUESTION_S, "texts")
    installation = _installation(run, update.Installation({change.name: change for change in due if change.is_new}, servers))
    updates = Roll(restarts, restarts.tasks(run))
    tainting = Roll(
        registration.Tainting(tainted), [NodeTask(run.nodes[name], drains=True) for name in tainted if name not in postponed]
    )
    changing = {change.name for change in due}
    others = [
        NodeTask(node, is_in_service=False, is_optional=scheduled)
        for node in surveyed
        if _lacks(node) and node.name not in changing
    ]
    rolls = (installation, updates, tainting, Roll(restarts, others), removal.roll(run, removal.confirmed(run)))
    errors = [error for node_roll in rolls for error in node_roll.errors(run)]
    optional, refused = (
        {task.name for node_roll in rolls for task in node_roll.tasks if task.is_optional},
        {name for name, _ in errors},
    )
    fatal += [error for error in errors if error[0] not in optional]
    return _Work(installation, updates, tainting, postponed, [node for node in surveyed if node.name not in refused], fatal)


def _installation(run: Run, action: KubeletUpdate) -> Roll:
    """
    Return the roll that starts new kubelets.

    New nodes have no pods to lose, so the batches are large. The first node still starts alone, unless the cluster has no pod
    network with which to test it.
    """
    is_first = not run.nodes.listing_error and not any(node.is_ready for node in run.nodes)
    return Roll(action, action.tasks(run), at_once=is_first, batch_size=jobs.CHUNK)


def _lacks(node: Node) -> list[str]:
    """Return the preparations and downloads that a machine still needs."""
    return [*node.machine["unprepared"], *node.machine["downloads"]] if node.machine else []


def _deploy(run: Run) -> Iterator[Step]:
    """
    Yield the steps that bring the nodes to their declared state.

    All nodes have their binaries before any kubelet restarts.
    """
    if run.nodes.listing_error and not run.test:
        raise FormulaError(run.nodes.listing_error)
    work = _plan(run)
    if not run.test:
        # A refused run begins to manage no new node, so that the operator can simply revert the pillar.
        managed = {*shares.managed(run.config["pki"])} if work.errors else ()
        # A postponed node has passed no preflight, so its certificate must not get an address that may be mistyped.
        members = [node for node in work.machines if node.name not in work.postponed]
        yield update.IssueNodeFiles(members=[node for node in members if not work.errors or node.id in managed])
    yield Plan("Reconnect the nodes", functools.partial(_connect, work))


def _connect(work: _Work, run: Run) -> Iterator[Step]:
    """Yield the steps that reconnect nodes, and then the rest of the deploy unless it is refused."""
    due, surveyed = credentials.due(run, is_deploy=True), run.nodes
    yield from credentials.reconnect(run, due.reconnections)
    if work.errors:
        yield roll.refuse(work.errors)
        return
    renamed = [run.nodes[name] for name in removal.renamed(run)]
    yield from removal.roll(run, renamed).steps(run)
    rollbacks = rollback.roll(work.updates.tasks)
    if rollbacks.tasks and not run.test:
        yield Plan("Roll back the interrupted changes", rollbacks.steps)
    if (due.reconnections.tasks or renamed or rollbacks.tasks) and not run.test:
        yield SurveyNodes()
    names = {node.name for node in work.machines}
    yield Plan("Prepare the machines", lambda run: _prepare_machines(run, [node for node in run.nodes if node.name in names]))
    # Only a new survey has the version of a runtime that was just installed.
    yield Plan("Update the kubelets", lambda run: _roll(run, work if run.nodes is surveyed else _plan(run)))


def _prepare_machines(run: Run, members: Sequence[Node]) -> Iterator[Step]:
    if run.test:
        for line in by_reason({node.name: f"would get {', '.join(_lacks(node))}." for node in members if _lacks(node)}):
            yield Report("Prepare the machines", Result(line, Outcome.PLANNED, {"machines": "prepared"}))
        return
    locks = {node.name: node.machine["package_lock"] for node in members if node.machine and node.machine["package_lock"]}
    for line in by_reason({name: f"waiting for {holder}, which holds the lock of apt." for name, holder in locks.items()}):
        yield Report("Prepare the machines", Result(line), prominent=True)
    if names := [node.minion for node in members if node.machine and node.machine["unprepared"]]:
        yield jobs.ApplyOnNodes("Install the container runtime and the kernel settings", names, ["runtime"])
    if lacking := [node for node in members if node.machine and node.machine["downloads"]]:
        programs = dict.fromkeys(name for node in lacking if node.machine for name in node.machine["downloads"])
        yield update.FetchBinaries(f"Download {some(programs)}", lacking)
    if names or lacking:
        yield SurveyNodes()


def _roll(run: Run, work: _Work) -> Iterator[Step]:
    """Yield the steps that install, update and remove kubelets, once the machines are prepared."""
    if work.errors:
        yield roll.refuse(work.errors)
        return
    yield from validation.steps([*work.updates.tasks, *work.installation.tasks], run.test)
    yield from (*_name_lost_settings(work), *_name_replaced_edits(run, work))
    held = {*work.postponed, *(task.name for task in work.tainting.tasks)}
    registering = {
        task.name for node_roll in (work.installation, work.updates) for task in node_roll.tasks if not task.is_in_service
    }
    # Uncordon before the next drain, whose pods need the room.
    yield from drain.uncordon_leftovers(run, but={*held, *(task.name for task in work.updates.tasks if task.drains)})
    if unmarked := [node for node in work.machines if node.name not in held and registration.is_unmarked(run, node)]:
        yield registration.MarkNodes(members=unmarked)
    due = {task.name for node_roll in (work.installation, work.updates) for task in node_roll.tasks}
    tainted = [node for node in work.machines if node.is_uninitialized and node.name not in registering]
    # These nodes already have the declared files. If they cannot start a pod, no other node gets these files.
    yield from registration.admit([node for node in tainted if node.name not in due], bool(due) or not run.request.scheduled)
    yield from (
        Plan(f"Do the {node_roll.action.name} of the nodes", node_roll.steps)
        for node_roll in (work.installation, work.updates, work.tainting)
    )
    yield Plan("Update the nodes' CAs", lambda run: credentials.due(run, is_deploy=True).restarts.steps(run))
    if not run.test:  # for a certificate that has got another address, while the other files have stayed the same
        yield Plan(renewal.TITLE, renewal.steps)
    yield from registration.admit([node for node in tainted if node.name in due], is_required=not run.request.scheduled)
    yield Plan("Check the nodes that earlier runs have left", _recheck)
    if work.postponed:
        advice = f"Next: `{command(run.request, 'deploy')}`"
        lines = by_reason({name: f"not updated, as {reason}. {advice}" for name, reason in work.postponed.items()})
        yield Report(
            "Leave nodes to a deploy",
            Result("See the warning.", warnings=lines, pending=f"has not updated {some(work.postponed)}"),
        )
    yield Plan(removal.TITLE, removal.steps)
    yield from _refresh_backup_keys(run)
    # This comes last: otherwise a bad package would block every change of the pillar.
    yield Plan("Update the CNI plugins", cni.steps)
    # What the survey has found may have been mended since, or may only have followed a restart of the API servers.
    yield Plan(gaps.TITLE, lambda run: [SurveyNodes()] if run.has_reached_nodes and gaps.troubled(run, registering) else [])
    yield Plan(gaps.TITLE, lambda run: gaps.steps(run, registering, due))


def _name_replaced_edits(run: Run, work: _Work) -> Iterator[Step]:
    """Warn about the files that somebody has edited on a node, and that its update replaces."""
    verb = "would replace" if run.test else "replaces"
    edits = [(task.name, path) for task in work.updates.tasks if task.node.machine for path in task.node.machine["edited"]]
    if lines := by_reason(
        (name, f"{path} was edited on the machine. Its update {verb} it, and keeps a copy as {path}{node_schema.EDITED}.")
        for name, path in edits
    ):
        yield warning("Name the edited files", *lines)


def _name_lost_settings(work: _Work) -> Iterator[Step]:
    """
    Warn about the settings that the kubelets of other installers lose when they are taken over.

    If ``rollout:adopt`` was set from the start, the operator has not seen the refusal that lists these settings.
    """
    members = [task.node for task in work.updates.tasks]
    reports = {
        node.name: handover.report(node.target, node.machine)
        for node in members
        if node.target and node.machine and node.machine["foreign"]
    }
    if lines := by_reason({name: f"its kubelet is replaced. {text.rstrip()}" for name, text in reports.items() if text}):
        yield warning("Name the settings that are not kept", *lines)


def _recheck(run: Run) -> Iterator[Step]:
    if any(node.trials and not node.minion for node in run.nodes):
        inventory.find_controllers(run)
    return roll.recheck_all(run, run.nodes, but=cni.PluginUpdate.name)


def _refresh_backup_keys(run: Run) -> Iterator[Step]:
    if not run.test and controllers_keep_keys(run.config):
        yield RefreshBackupKeys()  # the backup keys include the nodes' host directories


def _check_manual_workers(run: Run) -> Iterator[Step]:
    if run.cluster.has_workers and not run.cluster.unsynced and any(not node.machine for node in run.nodes.of(NodeKind.MANUAL)):
        yield RenewWorkers()


def _after_change_of_controllers(vacated: Collection[str], replaced: Collection[str], run: Run) -> Iterator[Step]:
    inventory.list_objects(run, run.nodes)
    if texts := [
        *endpoint.left_behind(run, vacated),
        *filter(None, [endpoint.controllers_without_kubelet(run.config, run.nodes, replaced)]),
    ]:
        yield warning("Check the nodes of former controllers", *texts)
