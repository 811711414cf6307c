"""
Bring a component to the generation that the pillar declares.

After the comparison and the refusals, it passes each ``PromotionStage``, and reports to the master when one begins.
"""

import contextlib
import enum
import functools
import time
from collections.abc import Iterator
from typing import Any, Literal, NamedTuple, TypedDict

from salt.exceptions import CommandExecutionError

from k8s_core.errors import ConfigError, FormulaError, NotYetAvailable, describe, log_ignored, suppress
from k8s_core.machine.clients import apiserver, etcdctl, progress, readiness
from k8s_core.machine.cluster import admission, founding, identity, revision
from k8s_core.machine.etcd import datadir, hold, leader, members, quota, restart_lock, snapshot
from k8s_core.machine.generation import adoption, difference, disk, owners, renewal, service, store
from k8s_core.machine.preflight import published, versions
from k8s_core.machine.probe import foreign, gate, redundancy, vip
from k8s_core.machine.rehearsal import stamps, steps
from k8s_core.machine.rollout import connections, decision, predecessor
from k8s_core.model.adoption.inspection import origin
from k8s_core.model.backups import restore
from k8s_core.model.config.types import Component
from k8s_core.model.controllers import causes, change
from k8s_core.model.controllers.causes import Cause, Check, Finding, failed
from k8s_core.model.controllers.change import Changes, ProcessChange
from k8s_core.model.util import messages
from k8s_core.model.util.job import Job
from k8s_core.system import pillar, processes, waiting

CATCH_UP_S = 75  # a client that lost its API server asks it again after at most 60 s (client-go), then reads what it missed


class PromotionStage(str, enum.Enum):
    """The steps of a change, in their order; the last one only if the gate failed."""

    PREPARE = "prepare"
    REHEARSE = "rehearse"
    SNAPSHOT = "snapshot"
    LOCK = "turn"
    JOIN = "join"
    PROMOTE = "promote"
    ACTIVATE = "take_up"
    GATE = "gate"
    MARK_GOOD = "remember"
    SETTLE = "settle"
    ROLLBACK = "go_back"


Result = Literal["new serving", "old serving", "not serving"]


class StateReturn(TypedDict, total=False):
    """The keys of a state's return that differ from a success without changes."""

    result: bool | None
    changes: Changes
    comment: str
    warnings: list[str]
    unknown: bool  # a test run lacks what a real one creates first
    edited: list[str]  # the paths that a renewal has left alone


class HeldLock(NamedTuple):
    """The restart lock, while something that serves is interrupted."""

    holder: restart_lock.Holder | None  # None if it is overridden


class LostAnyway(FormulaError):
    """A change was rolled back for a lost connection, which the previous generation does not have any more either."""


def run(component: Component, test: bool) -> StateReturn:
    if error := restore.refusal(hold.last_note({component["name"]: component})) or foreign.process(component):
        return {"result": False, "comment": error}
    try:
        ownership = _fix_owners(component, test)
    except (CommandExecutionError, OSError) as exc:
        return {"result": False, "comment": f"{component['name']}: {describe(exc)}"}
    outcome: StateReturn = {"result": True, "changes": {}, **_run(component, ownership, test)}
    if ownership and outcome["result"] and test:
        outcome["result"] = None
    return {**outcome, "changes": {**ownership, **outcome["changes"]}}


def restart(component: Component) -> str:
    """Restart the live generation as a rollout would, and return the gate's message. Raises FormulaError if it fails."""
    plan = ProcessChange("restart", "repair")
    with _lock(component, plan, disk.links(component["home"])["live"] or "") as lock:
        revision.checkpoint(component)
        before, since = _facts(component), time.monotonic()
        _activate(component, plan, since, lock)
        check = _gate(component, plan, since)
        if not check.ok:
            _report(component, plan, check, before, "not serving", check.message)
            raise FormulaError(check.message)
        _settle(component, plan, lock)
    _report(component, plan, check, before, "new serving", check.message)
    return check.message


def renew(component: Component, test: bool, is_refused: bool = True) -> list[str]:
    """Replace the live certificates that are ``renewal.due``, and nothing else. Returns their files. Raises FormulaError."""
    if component["mode"] == "manual" or restore.refusal(hold.last_note({component["name"]: component})):
        return []
    renewed = renewal.due(component, is_refused)
    if renewed and (error := foreign.process(component)):
        raise FormulaError(error)
    if renewed and not test:
        plan = change.for_changes(component, {"files": renewed})._replace(only_renews=True)
        links, is_last_chance = disk.links(component["home"]), renewal.is_last_chance(component)
        if links["live"] != links["good"]:  # this gate completes that promotion, or rolls it back
            plan = plan._replace(action="restart", interrupted=True)
        if is_last_chance:  # the failed rollout cannot repair a neighbour
            component = {**component, "ignore": [*component["ignore"], "neighbours"]}
        _begin(component, PromotionStage.PREPARE, str(plan))
        generation = renewal.prepare(component, renewed)
        # The rollout may have failed because no new process can start, for example without its KMS plugin.
        if plan.starts and component["rehearsal"]["enabled"] and not is_last_chance:
            steps.beside_live(component, generation)
        _switch(component, plan, generation, _facts(component), compares=False)
    return [*renewed]


def revert(component: Component, record: adoption.AdoptionRecord) -> None:
    """Give a component back to its predecessor, as a rollout would restart it. Raises FormulaError if that does not serve."""
    plan, before = ProcessChange("restart", f"back to its {origin(record)}"), _facts(component)
    generation = disk.links(component["home"])["live"] or ""
    with _lock(component, plan, generation) as lock:
        _begin(component, PromotionStage.ACTIVATE, str(plan))
        revision.checkpoint(component)
        with suppress(CommandExecutionError):
            published.withdraw(component)
        try:
            check = predecessor.restore(component, record)
        except (CommandExecutionError, OSError) as exc:
            check = failed(describe(exc), Cause.CHECK_FAILED)
        if not check.ok:
            recovery = _promote_and_gate(component, ProcessChange("start", adopted=True), generation, lock)
            if recovery.ok:
                _mark_good(component, generation)
            serves = "serves" if recovery.ok else "does not serve either"
            message = (
                f"its {origin(record)} does not serve: {check.message}. Generation {generation} was started again, and "
                f"{serves}: {recovery.message}"
            )
            _report(component, plan, check, before, "old serving" if recovery.ok else "not serving", message)
            raise FormulaError(message)
        _settle(component, plan, lock)
    predecessor.release(component)
    _report(component, plan, check, before, "new serving", check.message)


def _fix_owners(component: Component, test: bool) -> Changes:
    """
    Give the live generation's files the declared owners and modes, even if the change is refused. No restart is needed.

    Owners change with a promotion, so an interrupted one is completed first: its process may still run as the previous account.
    """
    links = disk.links(component["home"])
    if links["live"] != links["good"] or not (drift := owners.drift_of(component)):
        return {}
    if not test:
        owners.fix_ownership(component)
    return {"owners": drift}


def _run(component: Component, ownership: Changes, test: bool) -> StateReturn:
    name = component["name"]
    try:
        if not test:
            founding.learn(component)
        plan, changes = decision.compare(component)
    except (CommandExecutionError, OSError) as exc:
        if test and isinstance(exc, NotYetAvailable):
            return {"result": None, "unknown": True, "comment": f"Not known yet: {exc}"}
        return {"result": False, "comment": f"{name}: {describe(exc)}"}
    if plan is None and not ownership:
        return _still_serves(component, test)
    plan = plan or ProcessChange("none", "owners")
    changes = {**changes, "process": str(plan)}
    before = disk.links(component["home"])["live"]
    try:
        if paths := decision.kept_edits(component, changes):
            return _renew_edited(component, paths, test)
        _refuse(component, plan, changes, test)
        if test and decision.needs_manual_promotion(component, plan, changes):
            return _await_manual_promotion(component, plan, changes, test=True)
        if test:
            return {"result": None, "changes": changes, "comment": f"{name} would change: {plan}."}
        return _change(component, plan, changes)
    except (CommandExecutionError, OSError) as exc:
        moved = disk.links(component["home"])["live"] != before
        return {"result": False, "changes": changes if moved else {}, "comment": f"{name}: {describe(exc)}"}


def _renew_edited(component: Component, paths: list[str], test: bool) -> StateReturn:
    """Give a component with edited files its renewed certificates, and leave its other changes to a deploy."""
    message = f"{component['name']} gets only its certificates: {messages.edited(paths)}"
    return {"comment": message, "warnings": [message], "edited": paths, **_renew_alone(component, test)}


def _renew_alone(component: Component, test: bool) -> StateReturn:
    if not (renewed := dict.fromkeys(renew(component, test, is_refused=False), "renewed")):
        return {}
    changes = {"files": renewed, "process": str(change.for_changes(component, {"files": renewed}))}
    return {"result": None if test else True, "changes": changes}


def _change(component: Component, plan: ProcessChange, changes: Changes) -> StateReturn:
    """Bring the declared generation to the process, under the restart lock; raise if it does not pass its gate."""
    before = _facts(component)
    _begin(component, PromotionStage.PREPARE, str(plan))
    generation = store.prepare(component)  # beside the others; nothing that runs reads it yet
    _rehearse(component, generation)
    if decision.needs_manual_promotion(component, plan, changes):
        return _await_manual_promotion(component, plan, changes, test=False)
    _snapshot(component, changes)
    compares = component["name"] == "kube-apiserver" and (plan.interrupted or not difference.only_renews(component))
    try:
        check = _switch(component, plan, generation, before, compares)
    except LostAnyway as exc:
        log_ignored(exc)
        check = _switch(component, plan._replace(interrupted=False), generation, _facts(component), compares)
    return {"changes": changes, "comment": f"{component['name']} serves after {check.seconds} s: {check.message}"}


def _switch(component: Component, plan: ProcessChange, generation: str, before: dict[str, str | None], compares: bool) -> Check:
    """Promote a generation and gate it, or roll back and raise. With ``compares``, it has to reach what the running one does."""
    with _lock(component, plan, generation) as lock, _join(component, plan, generation):
        _checkpoint(component, plan, generation)
        links = disk.links(component["home"])
        if links["live"] == links["good"]:  # else an interrupted run has saved them already
            connections.forget(component)
            if compares:
                connections.remember(component, generation)
        check = _promote_and_gate(component, plan, generation, lock)
        if not check.ok:
            raise FormulaError(_rollback(component, generation, plan, check, before, lock))
        _mark_good(component, generation)
        if not plan.only_renews:
            _keep_configuration(component)
        _settle(component, plan, lock)
    _report(component, plan, check, before, "new serving", check.message)
    return check


def _keep_configuration(component: Component) -> None:
    """Store what a component runs as its deployed configuration, unless the run leaves changes to a deploy."""
    if component["mode"] == "automatic":
        with suppress(ConfigError):  # the state was given a component that the pillar does not declare
            pillar.keep_component(component["job"], component["name"])


def _checkpoint(component: Component, plan: ProcessChange, generation: str) -> None:
    """Save how far the running process's data are. A stopped API server is left out: its data may have moved to another etcd."""
    if plan.action != "start" or plan.adopted:
        revision.checkpoint(component, None if adoption.flags(component) else f"{component['home']}/generations/{generation}")


def _promote_and_gate(component: Component, plan: ProcessChange, generation: str, lock: HeldLock | None) -> Check:
    """Run the process from the generation, and return the gate's result. An error on the way counts as a failed gate."""
    try:
        began, since = time.monotonic(), _promote(component, generation, lock)
        stop_s = time.monotonic() - began if plan == ProcessChange("start", adopted=True) else 0  # of the predecessor
        _activate(component, plan, since, lock)
        check = _gate(component, plan, since)
        check = check._replace(seconds=round(check.seconds + stop_s, 1), downtime_s=round(check.downtime_s + stop_s, 1))
        if check.ok and component["name"] == "etcd" and not plan.only_renews:
            members.complete(component, functools.partial(_begin, component, PromotionStage.JOIN))
        compared = time.monotonic()
        if check.ok and (errors := connections.lost(component, generation)):
            message = connections.describe(errors)
            seconds = round(check.seconds + time.monotonic() - compared, 1)
            finding = Finding(Cause.NOT_READY, message)
            return check._replace(message=message, finding=finding, seconds=seconds, has_lost_connections=True)
        return check
    except restart_lock.LockLost:
        raise  # a rollback would restart it, too; the next run completes the promotion
    except Exception as exc:  # noqa: BLE001 (whatever it is, what did not pass its gate must not stay)
        if disk.links(component["home"])["live"] != generation:
            raise  # nothing was promoted, and the previous process runs
        return failed(describe(exc), Cause.CHECK_FAILED)


def _refuse(component: Component, plan: ProcessChange, changes: Changes, test: bool) -> None:
    """Refuse a generation that failed its gate before by its own fault, and a component that is newer than its API server."""
    # In test mode the API server, which comes first in a whole run, is still the old one. So it is if both wait for the operator.
    waits = test or decision.needs_manual_promotion(component, plan, changes)
    if "release" in changes and not waits and (newer := versions.newer_than_api(component)):
        raise FormulaError(newer)
    declared = changes.get("generation", {}).get("new") or ""
    if error := decision.failed_before(component, declared):
        revived = None if test else _revive(component)
        raise FormulaError(f"{error} {revived.message if revived else 'The good generation keeps running.'}")
    if not test:
        store.forget_failure(component["home"], declared)


def _revive(component: Component) -> Check | None:
    """Start the good generation if nothing runs, whatever is declared. Returns the gate's result; None if it was running."""
    present, links = processes.of_unit(component["name"]), disk.links(component["home"])
    good = links["good"] or links["live"]
    if present.pid or present.state == "activating" or not good:
        return None
    plan = ProcessChange("start", f"unit was {present.state}")
    since = _promote(component, good)
    _activate(component, plan, since)
    check = _gate(component, plan, since)
    serves = "serves" if check.ok else "does not serve"
    return check._replace(message=f"The component was down: generation {good} was started and {serves}: {check.message}")


def _still_serves(component: Component, test: bool) -> StateReturn:
    """Run a short gate for a component that is as declared. A test run only waits out a stall."""
    timeout_s = readiness.SILENCE_S if test else CATCH_UP_S
    check = gate.wait(component, timeout_s=timeout_s, consecutive=1)
    if check.ok:
        if not test:
            identity.learn(component)
            _keep_configuration(component)
            if revision.is_overridden(component):
                revision.forget(component)
            if component["name"] == "kube-apiserver":
                _publish(component["job"])
        return {"comment": f"{component['name']} runs as declared: {check.message}"}
    message = f"{component['name']} is as declared but does not serve: {check.message}"
    if check.blames_generation:
        message += ". Next: `salt-run k8s_rollout.status`"
    if test and not (check.finding and causes.TABLE[check.finding.cause].final) and _dependency_is_down(component):
        message += ". A component that it needs is down, too; a real run would start that one first."
        return {"result": None, "comment": message}
    return {"result": False, "comment": message}


def _dependency_is_down(component: Component) -> bool:
    """Tell whether the component needs another one that is down, and that a real run would repair first."""
    with suppress(Exception):  # whatever it is, the dependency does not respond
        if component["name"] == "etcd":
            return any(map(etcdctl.closed, etcdctl.neighbours(component)))
        if component["name"] == "kube-apiserver":
            return component["etcd_managed"] and any(error is not None for error in etcdctl.complaints(component).values())
        return component["api"] is not None and not apiserver.is_ready(component["api"])
    return True


def _begin(component: Component, step: PromotionStage, message: str = "") -> None:
    progress.tell(component["job"], component["name"], step.value, message)


def _facts(component: Component) -> dict[str, str | None]:
    if not disk.is_installed(component) and (record := adoption.predecessor(component)):
        return {"generation": "previous", "release": record["release"]}
    return {"generation": disk.links(component["home"])["live"], "release": disk.release(component["home"])}


def _report(
    component: Component, plan: ProcessChange, check: Check, before: dict[str, str | None], result: Result, message: str
) -> None:
    """Report the result of a change to the master, with its duration and downtime."""
    facts: dict[str, Any] = {"result": result, "process": str(plan), "from": before, "to": _facts(component)}
    facts |= {"seconds": check.seconds, "away_s": check.downtime_s if before["generation"] else None}
    progress.tell(component["job"], component["name"], "done" if result == "new serving" else "failed", message, **facts)


def _rehearse(component: Component, generation: str) -> None:
    """Rehearse a generation that has not passed yet, with the other components as they are live; raise if it fails."""
    if not stamps.needed(component, generation):
        return
    _begin(component, PromotionStage.REHEARSE, generation)
    try:
        steps.alone(component)
    except CommandExecutionError as exc:
        raise FormulaError(f"the rehearsal failed: {steps.explain(exc)}") from exc


def _await_manual_promotion(component: Component, plan: ProcessChange, changes: Changes, test: bool) -> StateReturn:
    """Leave a change to a deploy. In the mode ``renewals``, the component gets its renewed certificates all the same."""
    generation, verb = changes.get("generation", {}).get("new", "as live"), "would be" if test else "is"
    message = (
        f"{component['name']}: generation {generation} {verb} prepared and rehearsed, but not promoted, as only a deploy does "
        f"that ({plan}). Promote it with `salt-run k8s_rollout.deploy`, or on this controller alone with "
        f"{messages.once({'mode': 'automatic'})}."
    )
    if not test and (revived := _revive(component)):
        message = f"{message} {revived.message}"
        return {"comment": message, "warnings": [message], "changes": {"process": "start"}, "result": revived.ok}
    return {"comment": message, "warnings": [message], **_renew_alone(component, test)}


def _snapshot(component: Component, changes: Changes) -> None:
    """Keep a verified copy of etcd's data from before another release writes to it."""
    if "release" in changes and changes["release"]["old"] and component["name"] in ("etcd", "kube-apiserver"):
        _begin(component, PromotionStage.SNAPSHOT, f"of etcd, before {component['name']} {component['release']}")
        snapshot.keep(component, f"{component['name']}-{component['release']}")


@contextlib.contextmanager
def _join(component: Component, plan: ProcessChange, generation: str) -> Iterator[None]:
    """Let an etcd member without data join as a learner, or bootstrap the cluster, during this change only. Raises if unsafe."""
    if component["name"] != "etcd":
        yield
        return
    if plan.only_renews and not datadir.has_data(component):
        raise FormulaError("this member has no data, and only a rollout lets it join. Next: `salt-run k8s_rollout.status`")
    try:
        tell = functools.partial(_begin, component, PromotionStage.JOIN)
        mode = members.allow_first_start(component, f"{component['home']}/generations/{generation}", tell)
        if mode != "data":
            revision.forget(component)  # it gets the data of the others, which may have been restored without it
            tell({"join": "joining the existing members", "found": "all controllers create the cluster"}[mode])
        yield
    finally:
        members.forbid_first_start()


@contextlib.contextmanager
def _lock(component: Component, plan: ProcessChange, generation: str) -> Iterator[HeldLock | None]:
    """
    Hold the restart lock while a serving component is interrupted, and only while all other controllers are ready.

    One that does not serve needs neither, so a cluster that is down can always be repaired; this yields None then. An adopted
    component and its peers are probed with the identity of the generation that will replace it. A joining member holds the lock
    until it votes. It interrupts nobody, and the others' health is checked before each change of membership.
    """
    directory = f"{component['home']}/generations/{generation}"
    change = None if plan.only_renews else members.pending_change(component, directory)
    staged = directory if plan.adopted or change else None
    alone = not component["neighbours"] and component["name"] != "etcd"  # etcd may have members that the pillar does not name
    if not change and (plan.action == "none" or alone or not _serves(component, staged)):
        yield None
        return
    if not change and not component["neighbours"]:
        redundancy.wait(component, staged)
        yield None
        return
    _begin(component, PromotionStage.LOCK)
    with restart_lock.held(component, staged) as holder:
        if change in (None, "move"):
            redundancy.wait(component, staged)
        if holder:
            holder.confirm()
        yield HeldLock(holder)


def _serves(component: Component, staged: str | None) -> bool:
    """Tell whether there is something to protect. A running component that does not respond is retried."""
    if staged:
        return readiness.foreign_serves(component, staged)
    return readiness.serves(component, timeout_s=readiness.SILENCE_S)


def _promote(component: Component, generation: str, lock: HeldLock | None = None) -> float:
    """Point ``live`` to the generation. Returns the monotonic time after which the new process must have started."""
    _begin(component, PromotionStage.PROMOTE, generation)
    home = component["home"]
    since = disk.promoted_at(home)
    if disk.links(home)["live"] != generation or since is None:
        since = time.monotonic()
        store.promote(home, generation)
    if record := adoption.pending(component):  # after the link has moved, so that any run completes this
        if lock and lock.holder:
            lock.holder.confirm()
        predecessor.stop(component, record)
    if service.unit_differs(component):  # whatever runs was started by another unit
        since = time.monotonic()
    service.install_unit(component)
    owners.fix_ownership(component)
    return since


def _activate(component: Component, plan: ProcessChange, since: float, lock: HeldLock | None = None) -> None:
    """Make the process use the live generation: touch the files that it watches, or restart it."""
    _begin(component, PromotionStage.ACTIVATE, str(plan))
    if plan.action == "reload":
        store.touch(component["home"])
    elif plan.starts:
        present = processes.of_unit(component["name"])
        if plan == ProcessChange("restart", interrupted=True) and (present.started or 0) > since:
            return
        if plan.action == "restart" and component["name"] == "etcd":
            leader.hand_over(component)
        if plan.action == "restart" and lock and lock.holder:
            lock.holder.confirm()
        processes.restart(component["name"])


def _gate(component: Component, plan: ProcessChange, since: float) -> Check:
    """Wait until the component serves as declared; after a start or restart, by a process that started after ``since``."""
    _begin(component, PromotionStage.GATE)
    # A first start has nothing to protect: it need not prove that it is steady.
    consecutive = 1 if plan == ProcessChange("start") else None
    tell = functools.partial(_begin, component, PromotionStage.GATE)
    wait = functools.partial(gate.wait, since=since if plan.starts else None, tell=tell)
    # Without a quorum of complete controllers, a restore leaves the first start on its data to the rollout.
    if restored := component["name"] == "etcd" and hold.may_have_alarms(component):
        if not (check := wait(quota.with_its_alarms(component), consecutive=1)).ok:
            return check
        with suppress(CommandExecutionError):  # the gate reports an alarm that is left
            hold.disarm(component)
    check = wait(component, consecutive=consecutive)
    if restored and check.ok:
        hold.note_served(component)
    other = identity.differs(component) if check.ok and plan.starts else None
    return check._replace(message=other, finding=Finding(Cause.NOT_READY, other)) if other else check


def _rollback(
    component: Component, generation: str, plan: ProcessChange, check: Check, before: dict[str, str | None], lock: HeldLock | None
) -> str:
    """Roll back to the good generation and gate it. Returns what failed and what runs now, or raises it as LostAnyway."""
    home = component["home"]
    _begin(component, PromotionStage.ROLLBACK, check.message)
    good = disk.links(home)["good"]
    failure = f"generation {generation} ({plan}) did not pass its gate in {check.seconds} s: {check.message}"
    record = adoption.pending(component)
    if good in (None, generation) and not record:
        _publish(component["job"])  # it may serve later, and the next run of the others has to know what it accepts
        return f"{failure}. There is no previous generation to roll back to."
    target = f"its {origin(record)}" if record else f"generation {good}"
    try:
        recovery = _restore_predecessor(component, record) if record else _restore_good(component, str(good), plan)
    except (CommandExecutionError, OSError) as exc:
        message = f"{failure}. Cannot roll back to {target}: {describe(exc)}. Fix that, and run this again to roll back"
        _report(component, plan, check, before, "not serving", message)
        return message
    total = recovery._replace(
        seconds=round(check.seconds + recovery.seconds, 1), downtime_s=round(check.downtime_s + recovery.downtime_s, 1)
    )
    if not recovery.ok:
        message = f"{failure}. Rolled back to {target}, which does not serve either: {recovery.message}"
        _report(component, plan, total, before, "not serving", message)
        return message
    message = f"{failure}. Rolled back to {target}, which serves: {recovery.message}"
    is_lost_anyway = check.has_lost_connections and bool(connections.lost(component, generation))
    if is_lost_anyway or not check.blames_generation:
        message += ". It was not the generation's own fault, so the next run tries it again"
    elif lock and lock.holder and not lock.holder.runs():
        message += (
            ". The restart lock was lost meanwhile (was this controller cut off from etcd?), so the next run retries the change"
        )
    else:
        try:
            store.record_failure(home, generation, check.message, check.has_lost_connections)
            message += ". Correct the pillar, and run this again"
        except OSError as exc:
            message += f". The next run tries the failed generation again, as its failure could not be recorded: {describe(exc)}"
    if check.has_lost_connections:
        message += f". {messages.override({'ignore': [*component['ignore'], connections.OVERRIDE]})}"
    connections.forget(component)
    _settle(component, plan, lock)
    _report(component, plan, total, before, "old serving", message)
    if is_lost_anyway:
        raise LostAnyway(message)
    return message


def _restore_predecessor(component: Component, record: adoption.AdoptionRecord) -> Check:
    check = predecessor.restore(component, record)
    predecessor.release(component)
    return check


def _restore_good(component: Component, good: str, plan: ProcessChange) -> Check:
    """Run the process from the good generation, and gate it. After a reload, it only has to reload its files."""
    since = None if plan.action == "reload" else time.monotonic()
    store.promote(component["home"], good)
    service.install_unit(component)
    try:
        owners.fix_ownership(component)
    finally:  # it may serve even if something could not be given back
        if since is None:
            store.touch(component["home"])
        else:
            if component["name"] == "etcd":
                leader.hand_over(component)
            processes.restart(component["name"])
    return gate.wait(component, since=since)


def _mark_good(component: Component, generation: str) -> None:
    """Point ``good`` to the generation that passed its gate. Nothing else moves that link."""
    _begin(component, PromotionStage.MARK_GOOD)
    store.promote(component["home"], generation, link="good")
    connections.forget(component)
    stamps.forget(component)
    store.prune(component["home"], component["keep_generations"])
    identity.remember(component)
    founding.learn(component)
    revision.checkpoint(component)
    _publish(component["job"])


def _publish(job: Job) -> None:
    """Tell the other controllers what this one accepts now. If the write to etcd fails, the next run repeats it."""
    with suppress(CommandExecutionError, OSError):
        published.publish(pillar.components(job))


def _settle(component: Component, plan: ProcessChange, lock: HeldLock | None) -> None:
    """Keep the restart lock until load balancers, which poll, use a restarted API server, and it admits all."""
    restarted = lock and component["name"] == "kube-apiserver" and plan.starts
    if restarted and (settle_s := max(component["turn"]["settle_s"], admission.delay_s(component))):
        _begin(component, PromotionStage.SETTLE, f"{settle_s} s")
        waiting.pause(settle_s)


def retry(job: Job, name: str) -> list[str]:
    """Let the next run try a generation again that failed its gate; see ``k8s_component.retry``."""
    cfg = pillar.valid(job, fresh=True)
    homes = {component: entry["home"] for component, entry in cfg["components"].items()}
    if cfg["endpoint"]["managed"]:
        homes["endpoint"] = vip.home(cfg["components"]["kube-apiserver"])
    if name not in homes:
        raise FormulaError(f"{name}: expected one of {', '.join(homes)}")
    return store.forget_failures(homes[name])
