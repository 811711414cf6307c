"""The part of a rollout that follows the control plane: workers, and the kubelets of controllers."""

import functools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.backup.steps import RefreshBackupKeys, controllers_keep_keys
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers import survey
from k8s_core.master.controllers.steps import Apply
from k8s_core.master.engine.step import Plan, Report, Run, Step, refusal, warning
from k8s_core.master.nodes import drain, kubelets, node_plan
from k8s_core.master.nodes.kubelets import RenewCredentials, SurveyNodes, some
from k8s_core.master.nodes.node_plan import Change, Target
from k8s_core.master.pki import links
from k8s_core.master.pki import workers as shares
from k8s_core.master.workflows import removal
from k8s_core.model import messages, nodes, upgrade
from k8s_core.model.config import downloads, workers
from k8s_core.model.config.schema import API, PILLAR
from k8s_core.model.config.types import Config
from k8s_core.model.request import Workflow, command
from k8s_core.model.result import Outcome, Result
from k8s_core.model.status import ClusterStatus
from k8s_core.system import mirror

PREFLIGHT = "Run the preflight of the nodes"
SKIP = "nodes"  # in ``rollout:ignore``


def check_declaration(run: Run) -> Iterator[Step]:
    """Refuse what is wrong with the declared nodes, or with the confirmation of a removal."""
    links.refuse_foreign(run.config["pki"], workers.declared(run.config))
    errors = [_declaration_error(run.config, run.cluster, run.request.scheduled), *removal.argument_errors(run)]
    if any(errors):
        yield refusal("Check the nodes", "\n".join(filter(None, errors)))


def check_first(run: Run) -> Iterator[Step]:
    """
    Run the nodes' preflight before the control plane changes. It runs again when their turn has come.

    No node may hold up a repair of the control plane or a renewal, so these leave it out.
    """
    config, cluster = run.config, run.cluster
    plan, ignore = planning.rollout(config, cluster), config["rollout"]["ignore"]
    is_repair = not (plan.serving and planning.is_healthy(cluster)) or plan.etcd_full or plan.membership.remove_first
    is_repair = is_repair or any(status.get("stopped") for status in cluster.nodes.values())
    is_renewal = run.request.scheduled or run.request.workflow is Workflow.RENEW
    if is_repair or is_renewal or SKIP in ignore or len(plan.converged) == len(config["controllers"]):
        return
    survey_nodes = _survey(run)

    def judge(run: Run) -> Iterator[Step]:
        with suppress(FormulaError):  # the rollout may be what lets the API list them again
            run.nodes = replace(run.nodes, objects=drain.listed(run))
            if errors := _preflight(run, survey_nodes.targets, is_early=True):
                advice = f"Nothing was changed, not even the control plane. {messages.override({'ignore': [*ignore, SKIP]})}"
                yield refusal(PREFLIGHT, "\n".join([*survey.grouped(errors), advice]))

    if survey_nodes.names:
        yield replace(survey_nodes, with_objects=False)
        yield Plan(PREFLIGHT, judge)


def _survey(run: Run) -> SurveyNodes:
    targets = node_plan.targets(run.config, _release(run.config, run.cluster))
    return SurveyNodes(names=[*dict.fromkeys([*targets, *shares.managed(run.config["pki"])])], targets=targets)


def _declaration_error(config: Config, cluster: ClusterStatus, scheduled: bool) -> str:
    """Return what is wrong with the declared nodes before anything is touched, or ""."""
    if not workers.declared(config) or planning.mode(config, scheduled) != "automatic":
        return ""
    if not config["pki"]["authorities"]["kubernetes"]["managed"]:
        return (
            f"{PILLAR}:pki:authorities:kubernetes: the master lacks this CA's key, so it cannot issue the certificates of "
            'declared nodes. docs/workers.md has the manual steps ("With a CA that you brought").'
        )
    release, ignore = _release(config, cluster), config["rollout"]["ignore"]
    relation = upgrade.kubelet_skew(release, str(planning.target_releases(config, cluster)[API]))
    if relation and "kubelet-skew" not in ignore:
        return f"{PILLAR}:worker:release: {release} is {relation}. {messages.override({'ignore': [*ignore, 'kubelet-skew']})}"
    return ""


def rollout(run: Run, config: Config, only_credentials: bool) -> Iterator[Step]:
    """Repairs, restores, rotations and scheduled renewals bring nodes their credentials, and change nothing else there."""
    managed = shares.managed(config["pki"])
    if only_credentials:
        yield from (SurveyNodes(names=managed, with_objects=False), RenewCredentials()) if managed else ()
    elif managed or workers.declared(config):
        survey_nodes = _survey(run)
        yield survey_nodes
        yield Plan("Prepare the nodes", functools.partial(_prepare, survey_nodes))


def require_credentials(config: Config) -> Step:
    """For a rotation that is about to drop a CA."""

    def expand(run: Run) -> Iterator[Step]:
        if managed := shares.managed(config["pki"]):
            yield from (SurveyNodes(names=managed), RenewCredentials(required=True))

    return Plan("Check the credentials of the nodes", expand)


def require_minions(config: Config, manual: Sequence[str]) -> Step:
    """Return the step that refuses a rotation if a worker would stop it later. ``manual`` are those of ``k8s_rollout.worker``."""

    def expand(run: Run) -> Iterator[Step]:
        responses = run.transport.call(manual, "test.ping") if manual else {}
        if silent := [name for name in manual if name not in responses]:
            advice = 'Start it, or see docs/workers.md, "Remove a worker". Nothing was changed.'
            yield refusal("Check the workers", f"{some(silent)}: The minion does not respond, and would be cut off. {advice}")
        if managed := shares.managed(config["pki"]):
            yield from (SurveyNodes(names=managed, with_objects=False), kubelets.CheckReachable())

    return Plan("Check the nodes", expand)


def _release(config: Config, cluster: ClusterStatus) -> str:
    return config["worker"]["release"] or str(planning.target_releases(config, cluster)[API])


def _prepare(survey_nodes: SurveyNodes, run: Run) -> Iterator[Step]:
    """All nodes pass the preflight and have their binaries before any kubelet restarts."""
    config, targets = run.config, survey_nodes.targets
    machines = {name: machine for name, machine in run.nodes.machines.items() if name in targets}
    errors = _preflight(run, targets)
    if not run.test:
        # A run that is refused takes on no node, so the pillar of before is still right.
        accepted = machines.keys() & {*shares.managed(config["pki"])} - errors.keys() if errors else machines.keys()
        yield kubelets.IssueNodeFiles(targets=[targets[name] for name in machines if name in accepted])
    yield RenewCredentials()
    if errors:
        yield _refusal(errors)
        return
    unprepared = [name for name, machine in machines.items() if machine["unprepared"]]
    lacking = [name for name, machine in machines.items() if machine["downloads"]]
    if run.test:
        needs = {name: [*machines[name]["unprepared"], *machines[name]["downloads"]] for name in [*unprepared, *lacking]}
        for line in kubelets.by_reason({name: f"would get {', '.join(items)}." for name, items in needs.items()}):
            yield Report("Prepare the machines", Result(line, Outcome.PLANNED, {"machines": "prepared"}))
    else:
        if unprepared:
            yield Apply("Install the container runtime and the kernel settings", unprepared, ["runtime"])
        if lacking:
            release = targets[lacking[0]].release
            yield kubelets.FetchBinaries(f"Download {' and '.join(workers.programs(config))} {release}", lacking, release)
        if unprepared or lacking:
            yield survey_nodes
    yield Plan("Update the nodes", functools.partial(_roll, targets))


def _due(run: Run, targets: Mapping[str, Target]) -> tuple[list[Change], list[Change]]:
    """Return the changes that this run makes, and those that wait for an operator: a scheduled run evicts no pod."""
    changes = node_plan.changes(targets, run.nodes)
    if not run.request.scheduled:
        return changes, []
    return [change for change in changes if not change.drains], [change for change in changes if change.drains]


def _preflight(run: Run, targets: Mapping[str, Target], is_early: bool = False) -> dict[str, list[str]]:
    """Return the errors of the nodes that would be changed or removed. ``is_early``: the control plane has yet to change."""
    config, status, errors = run.config, run.nodes, removal.errors(run)
    changes = _due(run, targets)[0]
    due = {change.name for change in changes}
    # Before the control plane is as declared, its endpoint may be yet to come, unless some node reaches it already.
    is_final = not (run.test or is_early) or all(
        run.cluster.nodes.get(node, {}).get("converged") for node in config["controllers"]
    )
    connected = [name for name, machine in status.machines.items() if name in targets and not machine["server_error"]]
    servers = set() if is_final else {targets[name].question["server"] for name in connected}
    for name, target in targets.items():
        machine = status.machines.get(name)
        if machine and (name in due or machine["unprepared"] or machine["downloads"]):
            rows = [
                row for row in downloads.of_nodes(config, machine["arch"], target.release) if row["name"] in machine["downloads"]
            ]
            api_serves = is_final or target.question["server"] in servers
            errors[name] = [
                *node_plan.preflight(config, target, machine, api_serves, name in (status.objects or {})),
                *filter(None, (row["unsupported"] or mirror.untrusted(row) for row in rows)),
                *[kubelets.FORBIDDEN] * kubelets.is_forbidden(run, machine),
            ]
            failure = machine["failures"].get(nodes.generation(target.fingerprints(machine)))
            if failure and run.request.scheduled:
                errors[name].append(f"this change was rolled back before, and only a run by hand tries it again: {failure}")
    for name in _lost(run, targets) if any(not change.is_new for change in changes) else ():
        errors[name] = ["has not responded since it got this change. Bring it back, or remove it from the pillar."]
    draining = [*(change.name for change in changes if change.drains), *removal.confirmed(run)]
    for name, error in drain.obstacles(run, draining, status.objects or {}).items():
        errors.setdefault(name, []).append(error)
    return {name: texts for name, texts in errors.items() if texts}


def _refusal(errors: Mapping[str, Sequence[str]]) -> Step:
    return refusal(PREFLIGHT, "\n".join([*survey.grouped(errors), "No kubelet was changed."]))


def _roll(targets: Mapping[str, Target], run: Run) -> Iterator[Step]:
    if errors := _preflight(run, targets):  # only now is the version of a runtime known that was just installed
        yield _refusal(errors)
        return
    status, (due, postponed) = run.nodes, _due(run, targets)
    objects, new = status.objects or {}, [change for change in due if change.is_new]
    cordoned = {name for name, node in objects.items() if node["cordon"] == "formula"}
    changing = {change.name for change in (*due, *postponed)}
    # Before the next drain, whose pods need the room.
    if left := [name for name in targets if name in cordoned and name not in changing and nodes.can_drain(objects[name])]:
        yield drain.uncordon(left)
    if unmarked := [target for name, target in targets.items() if name in status.machines and _is_unmarked(run, target)]:
        yield kubelets.MarkNodes(targets=unmarked)
    if new:
        yield from _update(run, f"Start the kubelet on {_names(new)}", new)
    for batch in node_plan.batches(due, status, run.config["worker"]["batch_size"]):
        draining = [change.name for change in batch if change.drains]
        if draining and not run.test:
            yield drain.drain(draining)
        yield from _update(run, f"Update the kubelet on {_names(batch)}", batch)
        if not run.test and (draining or any(change.name in cordoned for change in batch)):
            yield drain.uncordon([change.name for change in batch])
    if postponed:
        message = f"{_names(postponed)}: not updated, as a scheduled run drains no node. Next: `{command(run.request, 'deploy')}`"
        result = Result("See the warning.", warnings=[message], pending=f"has not updated {_names(postponed)}")
        yield Report("Postpone the drains", result)
    yield from removal.steps(run)
    if not run.test and controllers_keep_keys(run.config):
        yield RefreshBackupKeys()  # the nodes' shares are part of them
    if new and not run.test:
        yield Plan("Check the pod network", _check_network)
    yield from _gaps(run, targets, changing)


def _update(run: Run, title: str, batch: Sequence[Change]) -> Iterator[Step]:
    yield kubelets.UpdateNodes(title, batch)
    registered = [change.target for change in batch if change.name not in (run.nodes.objects or {})]
    if registered and not run.test:
        yield kubelets.MarkNodes(targets=registered)


def _is_unmarked(run: Run, target: Target) -> bool:
    name, marks = target.node.name, target.node.marks
    node = (run.nodes.objects or {}).get(name)
    return bool(node and (not nodes.has_marks(node, marks) or shares.marks(run.config["pki"], name) != marks))


def _lost(run: Run, targets: Mapping[str, Target]) -> list[str]:
    """Return the nodes that the declared change may have taken down."""
    silent = [name for name in run.nodes.unavailable if name in targets]
    return [name for name in silent if shares.updating(run.config["pki"], name) == targets[name].digest]


def _names(batch: Sequence[Change]) -> str:
    return messages.some([change.name for change in batch], drain.MAX_NAMES)


def _check_network(run: Run) -> Iterator[Step]:
    if names := [name for name, node in drain.listed(run).items() if nodes.lacks_only_network(node)]:
        yield warning("Check the pod network", f"{some(names)}: NotReady until a pod network runs there. See docs/workers.md.")


def _gaps(run: Run, targets: Mapping[str, Target], due: set[str]) -> Iterator[Step]:
    """A node that was not reached fails no run, but the run must not claim that all is as declared."""
    title = "Check that all nodes were reached"
    unreached = [name for name in run.nodes.unavailable if name in targets]
    unsynced = [name for name in run.nodes.unsynced if name in targets and name not in due]
    if run.test and (unreached or unsynced):
        lines = [f"{some(unreached)}: not reached."] * bool(unreached)
        lines += [f"{some(unsynced)}: no modules of this version of the formula. A real run sends them."] * bool(unsynced)
        yield Report(title, Result(f"Not known yet: {' '.join(lines)}", Outcome.UNKNOWN))
    elif unreached:
        yield Report(title, Result("See the warning.", pending=f"has reached all nodes but {some(unreached)}"))
