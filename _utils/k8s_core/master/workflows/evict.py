"""
This module replaces keys without overlap, and evicts a compromised machine.

The new keys are rehearsed while the cluster still runs. Then all components stop on all controllers, and only after that does any
start again. So the former and the new keys are never trusted at the same time.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import cast

from k8s_core.master.backup.steps import BackUpFirst
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates
from k8s_core.master.controllers.rotation import AdvanceRotation, ListAccess, RejectMinion, ReplaceKeys
from k8s_core.master.controllers.steps import Apply, AwaitAll, CheckHealth, StartAll, StopAll, Survey, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Plan, Run, Step, question, refusal, warning
from k8s_core.master.nodes import inventory, manual, unreached
from k8s_core.master.nodes.wording import some
from k8s_core.master.pki import eviction, rotation
from k8s_core.master.pki.foreign import AUTHORITIES
from k8s_core.master.state import cluster
from k8s_core.master.workflows import deploy, kubelets, leftovers, pending
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import RESTART_LOCK, Request, command

# The checks that the operator's confirmation overrides: other controllers do not know the new keys, and clients of the former
# keys are cut off.
CONFIRMED = ("overlap", "client-ca", "service-account-key", "etcd", RESTART_LOCK, "neighbours")


@dataclass(frozen=True)
class Replacement:
    """Holds the keys to replace, or the reason why their replacement is refused."""

    names: Sequence[str] = ()
    question: str = ""
    refusal: str = ""
    stolen: Sequence[str] = ()  # of ``names``, those that the evicted machine has
    leaving: Sequence[str] = ()  # the machines that are being evicted
    addresses: Sequence[str] = ()  # the addresses of the evicted machines that were controllers


def evict(config: Config, request: Request) -> Iterator[Step]:
    """Evict a controller or a worker: reject its Salt key, remove its etcd member, and replace every key that it had."""
    yield Plan("Evict the machine", lambda run: eviction_steps(config, request, inspect_eviction(run, request.evict)))


def eviction_steps(config: Config, request: Request, keys: Replacement) -> Iterator[Step]:
    minion = request.evict
    if obstacle := _obstacles(config, f"Confirm the eviction of {minion}", request, keys):
        yield from obstacle
        return
    resume = command(request, "evict", minion, since=request.since)
    yield operations.begin(OperationKind.EVICTION, f"eviction of {minion}", resume, minion)
    yield RejectMinion(f"Reject the Salt key of {minion}", minion)  # first, so that no other failure prevents it
    yield Survey(pending=True)
    yield pending.check(config, is_rotation=True, leaving=keys.leaving)
    yield BackUpFirst(required=False)
    yield manual.WithdrawWorker(f"Archive any worker files of {minion}", minion)
    yield Plan(f"Remove {minion} from etcd", lambda run: _remove_member(config, run.cluster, minion))
    yield from replacement_steps(config, keys) if keys.names else deploy.rollout(config)
    yield ListAccess()
    yield Plan("Bring the nodes along", kubelets.bring_along)


def rotate_without_overlap(config: Config, request: Request) -> Iterator[Step]:
    """Replace CAs or keys on all controllers at once, which takes the API down."""

    def expand(run: Run) -> list[Step]:
        keys = inspect_rotation(run, request.authority, request.until)
        return _obstacles(config, "Confirm the rotation without overlap", request, keys) or [
            Survey(pending=True),
            pending.check(config, is_rotation=True),
            BackUpFirst(required=False),
            # The keys and the command are read from the rotation's stage files.
            operations.begin(OperationKind.KEY_REPLACEMENT, "replacement of keys", ""),
            *replacement_steps(config, keys),
            Plan("Bring the nodes along", kubelets.bring_along),
        ]

    yield Plan("Replace the keys", expand)


def replacement_steps(config: Config, keys: Replacement) -> Iterator[Step]:
    """Yield the steps that replace keys on the master, rehearse them, and restart all controllers together."""
    nodes, ignored = list(config["controllers"]), config["rollout"]["ignore"]
    # An evicted machine may go on holding the shared address. That must not stop the replacement, so it is checked last.
    unblocked = [*dict.fromkeys([*ignored, "holders"])]
    together = replace(options(config, mode="automatic", ignore=[*dict.fromkeys([*unblocked, *CONFIRMED])]), together=True)
    yield ReplaceKeys("Replace the keys on the master", keys.names, keys.stolen)
    yield IssueCertificates()
    yield AwaitCertificates()
    yield Apply("Rehearse with the new keys", nodes, ["rehearsal"], together)
    yield StopAll("Stop all controllers and switch keys", nodes, ["switch"], together)
    yield StartAll()
    yield AwaitAll("Wait until all controllers are ready", nodes, [], together)
    yield from (*leftovers.upkeep(config, keys.names), *leftovers.check(config, keys.names))
    yield from deploy.rollout(cast(Config, with_overrides(config, {"rollout": {"ignore": unblocked}})))
    if {*keys.names} & {*AUTHORITIES}:
        yield Plan("List the Nodes", _list_nodes)
        yield unreached.ReportCutOff("List the nodes to update manually", keys.names, None, [*keys.leaving, *keys.addresses])
    yield AdvanceRotation("Finish the replacement", keys.names, "end")
    yield from deploy.refresh_backup_keys(config)
    if config["endpoint"]["managed"] and "holders" not in ignored:
        yield CheckHealth("Check the shared address", nodes, options=options(config))


def inspect_rotation(run: Run, authority: str | list[str] | None, until: str | None) -> Replacement:
    """Return the keys that a rotation without overlap has to replace, or why the rotation is refused."""
    pki, controllers = run.config["pki"], run.config["controllers"]
    plan = rotation.plan(pki, authority, until, overlap=False)
    others = manual.affected(run, plan["names"])[1]
    error = plan["fault"] or eviction.other_controllers(cluster.read(pki["directory"]), controllers)
    return Replacement(plan["names"], eviction.ends(plan["names"], list(controllers), others), error)


def inspect_eviction(run: Run, minion: str) -> Replacement:
    """
    Return the keys that an eviction has to replace, or why the eviction is refused.

    A key that has been replaced since the machine had it is not replaced again.
    """
    if not minion:
        return Replacement(refusal="""Name the machine: pillar='{"evict": "controller-2"}'.""")
    pki, controllers = run.config["pki"], run.config["controllers"]
    known, stolen = eviction.had(pki, minion)
    names = stolen or rotation.exchanged(pki["directory"])
    plan = rotation.plan(pki, names, overlap=False) if names else None
    leaving = [
        minion,
        *(operation.subject for operation in operations.unfinished(run) if operation.kind is OperationKind.EVICTION),
    ]
    error = eviction.refusal(minion, controllers, cluster.read(pki["directory"]), known, leaving) or (
        plan["fault"] if plan else ""
    )
    if minion in run.config["workers"]:
        error = f"kubernetes_controller:workers:{minion} is declared. Remove it from the pillar first, then run this again."
    if run.foreign([minion]):
        error = f"{minion} belongs to another cluster of this master. Name that cluster, and evict the machine there first."
    if not error and run.transport.opts.get("open_mode"):
        error = f"This salt-master has open_mode: True, so it would let {minion} in with a rejected key. Turn that off first."
    if error:
        return Replacement(refusal=error)
    names = list(plan["names"]) if plan else []
    others = [name for name in manual.affected(run, names)[1] if name != minion]
    text = eviction.question(minion, names, list(controllers), eviction.by_hand(run.config, minion), others)
    addresses = [address for name, address in cluster.read(pki["directory"]).get("nodes", {}).items() if name in leaving]
    return Replacement(names, text, stolen=stolen, leaving=leaving, addresses=addresses)


def _obstacles(config: Config, title: str, request: Request, keys: Replacement) -> list[Step]:
    """Return the steps of a refusal or a preview; none if the keys are to be replaced."""
    if keys.refusal:
        return [refusal(title, keys.refusal)]
    if not request.is_preview:
        return []
    survey = Survey(required=False, pending=True)
    return [
        survey,
        pending.check(config, is_rotation=True, leaving=keys.leaving),
        Plan(title, lambda run: _ask(run, title, keys)),
    ]


def _ask(run: Run, title: str, keys: Replacement) -> Iterator[Step]:
    """Yield the request for confirmation, which also names the foreign nodes that would be cut off."""
    text = keys.question
    if {*keys.names} & {*AUTHORITIES} and any(status["health"]["serving"] for status in run.cluster.controllers.values()):
        run.nodes = inventory.read(run)
        inventory.list_objects(run, run.nodes)
        if names := [node.name for node in unreached.foreign_nodes(run, [*keys.leaving, *keys.addresses])]:
            text += f"\nThe kubelets of {some(names)} are cut off until you run the scripts that this command writes for them."
    yield question(title, text)


def _list_nodes(run: Run) -> Iterator[Step]:
    """List the Nodes, unless the rollout has done so."""
    if run.nodes.listing_error:
        inventory.list_objects(run, run.nodes)
    if run.nodes.listing_error:
        yield warning(
            "List the Nodes", f"Kubelets of other installers are cut off, and cannot be named: {run.nodes.listing_error}"
        )


def _remove_member(config: Config, status: ClusterStatus, minion: str) -> Iterator[Step]:
    if config["etcd"]["managed"] and planning.rollout(config, status).serving:
        # Whoever has a certificate of etcd can hold the restart lock for ever.
        unlocked = options(config).ignoring(RESTART_LOCK)
        first = list(config["controllers"])[:1]
        yield Apply(f"Remove {minion} from etcd", first, ["members"], replace(unlocked, remove_members=True))
