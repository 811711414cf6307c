"""
This module has the phases that replace keys without overlap, and that evict a compromised machine.

The new keys are rehearsed while the cluster still runs. Then all components stop on all controllers, and only after that does any
start again. So the former and the new keys are never trusted at the same time.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from k8s_core.master.adoption import upkeep
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers import recording
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates
from k8s_core.master.controllers.rotation import AdvanceRotation, ListAccess, RejectMinion, ReplaceKeys
from k8s_core.master.controllers.steps import Apply, AwaitAll, CheckHealth, StartAll, StopAll, Survey, options
from k8s_core.master.engine import basis, operations
from k8s_core.master.engine.step import Phase, Run, Step, phase, question, refusal, warning
from k8s_core.master.nodes import inventory, manual, unreached
from k8s_core.master.nodes.wording import some
from k8s_core.master.pki import eviction, rotation
from k8s_core.master.pki.foreign import AUTHORITIES
from k8s_core.master.preflight import pending
from k8s_core.master.rotations import encryption, exposure, overlap
from k8s_core.master.state import cluster
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import RESTART_LOCK, command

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
    encryption: Sequence[str] = ()  # the encryption keys and KMS providers that the evicted machine had
    leaving: Sequence[str] = ()  # the machines that are being evicted
    addresses: Sequence[str] = ()  # the addresses of the evicted machines that were controllers


def is_requested(run: Run) -> bool:
    return not run.request.overlap


def has_keys(run: Run) -> bool:
    """Tell whether any key is to be replaced. An eviction that is repeated may find none."""
    return bool(run.kept(Replacement).names)


def must_resume_encryption(run: Run) -> bool:
    """
    Tell whether an interrupted rotation of the encryption key has to end before any rollout.

    Controllers without a deployed configuration have not stored the stage that they are at, so a rollout would take it back.
    """
    return run.basis.is_assumed and not has_keys(run) and encryption.is_interrupted(run)


@phase("Check the eviction")
def confirm_eviction(run: Run) -> Iterator[Step]:
    minion = run.request.evict
    yield from _confirm(run, f"Confirm the eviction of {minion}", inspect_eviction(run, minion))
    resume = command(run.request, "evict", minion, since=run.request.since)
    yield operations.begin(OperationKind.EVICTION, f"eviction of {minion}", resume, minion)
    yield RejectMinion(exposure.REJECTION.format(minion=minion), minion)  # first, so that no other failure prevents it
    exposure.record(run, minion, [*run.kept(Replacement).encryption])
    yield from recording.steps(run)


@phase("Check the rotation without overlap")
def confirm_rotation(run: Run) -> Iterator[Step]:
    keys = inspect_rotation(run, overlap.authority_of(run.request), run.request.until)
    yield from _confirm(run, "Confirm the rotation without overlap", keys)


def _confirm(run: Run, title: str, keys: Replacement) -> Iterator[Step]:
    """Yield a refusal, or the preview, which also names the foreign nodes that would be cut off. Either ends the run."""
    text = run.keep(keys).question
    if keys.refusal:
        yield refusal(title, keys.refusal)
    if not run.request.is_preview:
        return
    yield Survey(required=False, pending=True)
    yield from _check_pending(run)
    if {*keys.names} & {*AUTHORITIES} and any(status["health"]["serving"] for status in run.cluster.controllers.values()):
        run.nodes = inventory.read(run)
        inventory.list_objects(run, run.nodes)
        if names := [node.name for node in unreached.foreign_nodes(run, [*keys.leaving, *keys.addresses])]:
            text += f"\nThe kubelets of {some(names)} are cut off until you run the scripts that this command writes for them."
    yield question(title, text)


def _check_pending(run: Run) -> Iterator[Step]:
    own = [encryption.FILE_CHANGE] if must_resume_encryption(run) else []
    return pending.steps(run, is_rotation=True, own=own, leaving=run.kept(Replacement).leaving)


check_pending_changes = Phase(pending.TITLE, _check_pending)


@phase("Remove the evicted machine")
def remove_machine(run: Run) -> Iterator[Step]:
    config, minion = run.config, run.request.evict
    yield manual.WithdrawWorker(f"Archive any worker files of {minion}", minion)
    if config["etcd"]["managed"] and planning.rollout(config, run.cluster).serving:
        # Whoever has a certificate of etcd can hold the restart lock for ever.
        unlocked = options(config).ignoring(RESTART_LOCK)
        first = list(config["controllers"])[:1]
        yield Apply(f"Remove {minion} from etcd", first, ["members"], replace(unlocked, remove_members=True))


@phase("Replace the keys")
def replace_keys(run: Run) -> Iterator[Step]:
    """Replace the keys on the master, rehearse them, and restart all controllers together."""
    keys, controllers = run.kept(Replacement), list(run.config["controllers"])
    # An evicted machine may go on holding the shared address. That must not stop the replacement, so it is checked last.
    unblocked = run.overrides["ignore"] = [*dict.fromkeys([*run.config["rollout"]["ignore"], "holders"])]
    together = replace(options(run.config, mode="automatic", ignore=[*dict.fromkeys([*unblocked, *CONFIRMED])]), together=True)
    steps = [
        ReplaceKeys("Replace the keys on the master", keys.names, keys.stolen),
        IssueCertificates(),
        AwaitCertificates(),
        Apply("Rehearse with the new keys", controllers, ["rehearsal"], together),
        StopAll("Stop all controllers and switch keys", controllers, ["switch"], together),
        StartAll(),
        AwaitAll("Wait until all controllers are ready", controllers, [], together),
    ]
    yield from run.announce(steps)
    yield from upkeep.renew_due(run, keys.names)
    yield from upkeep.check(run, keys.names)


@phase("Finish the replacement")
def finish(run: Run) -> Iterator[Step]:
    """Name the nodes that the new CAs cut off, and end the replacement on the master."""
    keys = run.kept(Replacement)
    if {*keys.names} & {*AUTHORITIES}:
        if run.nodes.listing_error:  # otherwise the rollout has listed them
            inventory.list_objects(run, run.nodes)
        if error := run.nodes.listing_error:
            yield warning("List the Nodes", f"Kubelets of other installers are cut off, and cannot be named: {error}")
        yield unreached.ReportCutOff("List the nodes to update manually", keys.names, None, [*keys.leaving, *keys.addresses])
    yield AdvanceRotation("Finish the replacement", keys.names, "end")


@phase("Check the shared address", when=lambda run: run.config["endpoint"]["managed"])
def check_shared_address(run: Run) -> Iterator[Step]:
    if "holders" not in run.config["rollout"]["ignore"]:
        yield CheckHealth("Check the shared address", list(run.config["controllers"]), options=options(run.config))


@phase(ListAccess.title)
def list_access(run: Run) -> list[Step]:
    return [ListAccess(is_finished=not encryption.has_rest(run))]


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
    if not error and (omitted := basis.omitted(run)):
        error = (
            f"kubernetes_controller:controllers also lacks {', '.join(omitted)}, which would get the new keys. If that is a "
            "mistake, declare it again. Otherwise remove all of them from the cluster first, and then evict each.\n"
            f"  Next: {command(run.request, 'deploy', remove=','.join([*omitted, minion]))}"
        )
    if not error and run.transport.opts.get("open_mode"):
        error = f"This salt-master has open_mode: True, so it would let {minion} in with a rejected key. Turn that off first."
    if error:
        return Replacement(refusal=error)
    names = list(plan["names"]) if plan else []
    others = [name for name in manual.affected(run, names)[1] if name != minion]
    keys = eviction.encryption_keys(run.config, minion)
    text = eviction.question(
        minion, names, list(controllers), eviction.by_hand(run.config, minion), others, eviction.rotated(run.config, keys)
    )
    addresses = [address for name, address in cluster.read(pki["directory"]).get("nodes", {}).items() if name in leaving]
    return Replacement(names, text, stolen=stolen, encryption=keys, leaving=leaving, addresses=addresses)
