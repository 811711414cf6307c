"""Decide whether a component needs a reload, a restart or a start, by what is declared, what is live and what runs."""

import os
import shlex

from salt.exceptions import CommandExecutionError

from k8s_core.errors import NotYetAvailable, describe, suppress
from k8s_core.machine.cluster import identity, revision
from k8s_core.machine.etcd import quota
from k8s_core.machine.generation import adoption, build, difference, disk, edits, owners, renewal, service, store
from k8s_core.machine.probe import foreign, gate
from k8s_core.machine.rollout import connections
from k8s_core.model.config.types import Component, Components
from k8s_core.model.controllers import change
from k8s_core.model.formats import shell
from k8s_core.system import pillar, processes
from k8s_core.system.pki import expiry
from k8s_core.system.processes import Process

REPLACED = "binary was replaced"
LAST_DAYS = 7  # of a certificate: from then on a file that was edited on the machine does not hold up its renewal


def compare(component: Component) -> tuple[change.ProcessChange | None, change.Changes]:
    """
    Return what happens to the process (None for nothing), and the ``changes`` of a state.

    The good generation is what counts. One that is live but not good was promoted by an interrupted run; this run gates it.
    """
    links, changes = disk.links(component["home"]), difference.differences(component)
    process = processes.of_unit(component["name"])
    if changes:
        return _to_another(component, links, changes, process), changes
    if links["live"] != links["good"]:
        return change.ProcessChange("restart", interrupted=True), {"generation": {"old": links["good"], "new": links["live"]}}
    return _to_the_same(component, process)


def due(components: Components) -> list[str]:
    """
    Return the components for which a run would, or might, have something to do.

    All others are as declared, belong to their accounts, serve, and have their identity recorded.
    """
    return [name for name, component in components.items() if not _is_converged(component)]


def needs_manual_promotion(component: Component, plan: change.ProcessChange, changes: change.Changes) -> bool:
    """
    Tell whether only a deploy promotes this, because the run is a renewal, or a highstate that ``rollout:mode`` restricts.

    No deploy is needed to start the live generation, or to complete an interrupted run if that leads to the live generation or
    to the good one; nor, in the mode ``renewals``, for renewed certificates, or to end an edit that a renewal cannot keep.
    """
    links = disk.links(component["home"])
    if component["mode"] == "automatic" or not links["live"] or "generation" not in changes:
        return False
    if component["mode"] == "renewals" and (difference.only_renews(component) or _must_restore(component, changes)):
        return False
    released = {name.partition(".")[0] for name in links.values() if name}
    return not plan.interrupted or changes["generation"]["new"].partition(".")[0] not in released


def kept_edits(component: Component, changes: change.Changes) -> list[str]:
    """Return the paths of the edited files that this run has to leave alone."""
    paths = edits.of_component(component) if edits.are_kept(component["job"]) else []
    return [] if not paths or _must_restore(component, changes) else paths


def _must_restore(component: Component, changes: change.Changes) -> bool:
    """
    Tell whether a renewal brings a component back to its deployed generation.

    It does if the component is down or damaged, or if nothing else keeps one of its certificates from expiring.
    """
    job, live = component["job"], disk.target(component["home"], "live") or ""
    if not edits.are_kept(job) or pillar.is_assumed(job, component["name"]):
        return False
    is_damaged = not edits.of_component(component) and not disk.is_intact(build.as_prepared(component, live), live)
    expiring = _replaced_expiring(component, changes)
    would_expire = expiring and expiring - renewal.due(component, is_refused=False).keys()
    return not processes.of_unit(component["name"]).pid or is_damaged or bool(would_expire)


def _replaced_expiring(component: Component, changes: change.Changes) -> set[str]:
    """Return the files with certificates that have expired or expire soon, and that the declared generation replaces."""
    expiring = expiry.ends(os.path.join(component["home"], "live"), LAST_DAYS, short_lived=True)
    return {*expiring} & {*changes.get("files", {})}


def failed_before(component: Component, generation: str) -> str:
    """Return the refusal of a generation that has failed its gate by its own fault; "" if it may be tried."""
    failure = store.failed(component["home"]).get(disk.digest_in(generation))
    if not failure or (failure["has_lost_connections"] and connections.OVERRIDE in component["ignore"]):
        return ""
    return (
        f"generation {generation} failed before and is not tried again: {failure['reason']}. Change the pillar, or run "
        f"`salt {shell.target(component['minion'])} k8s_component.retry {shlex.quote(component['name'])}`."
    )


def known_failures(components: Components) -> list[str]:
    """Return ``failed_before`` for each declared generation that a rollout would refuse."""
    return [
        f"{name}: {error}"
        for name, component in components.items()
        if (changes := difference.differences(component)) and (error := failed_before(component, changes["generation"]["new"]))
    ]


def reasons(components: Components) -> str:
    """Return what changes of components, as a gate that fails says it: ``kube-apiserver (flag v), kube-scheduler (unit)``."""
    differences = {name: difference.differences(component) for name, component in components.items()}
    plans = {name: change.for_changes(components[name], changes) for name, changes in differences.items() if changes}
    return ", ".join(f"{name} ({plan.reason})" for name, plan in plans.items())


def drift(component: Component) -> list[change.Alteration]:
    """Return what the pillar would change of a component."""
    try:
        changes = difference.differences(component)
    except NotYetAvailable:  # its advice is for a state run: a rollout provides the file itself
        if os.path.lexists(component["binary"]):
            return [change.other("settings that need a new key or file")]
        return [{"kind": "release", "name": "release"}]
    except (CommandExecutionError, OSError) as exc:
        return [change.other(f"not known: {describe(exc)}")]
    return (change.alterations(changes) or [change.other("generation")]) if changes else []


def _is_converged(component: Component) -> bool:
    with suppress(CommandExecutionError, OSError):
        as_declared = not foreign.process(component) and not owners.drift_of(component) and compare(component) == (None, {})
        is_writable = component["name"] != "etcd" or quota.outlook(component)[0] == "none"
        is_recorded = identity.is_known(component) and not revision.is_overridden(component)
        return as_declared and is_writable and is_recorded and gate.probe(component).ok
    return False


def _to_another(
    component: Component, links: dict[disk.Link, str | None], changes: change.Changes, process: Process
) -> change.ProcessChange:
    """Return what it takes to bring a process to a generation with these ``changes``."""
    if links["live"] is None and adoption.predecessor(component):  # which the promotion stops
        return change.ProcessChange("start", adopted=True)
    if links["live"] is None:
        return change.ProcessChange("restart", adopted=True) if process.pid else change.ProcessChange("start")
    plan = change.for_changes(component, changes)
    if not process.pid:
        return plan._replace(action="start")
    if links["live"] != links["good"]:  # nobody knows which generation the process runs from
        return plan._replace(action="restart", interrupted=True)
    if plan.action == "reload" and service.replaced(component, process.pid):
        return change.ProcessChange("restart", f"{plan.reason}, and {REPLACED}")
    return plan


def _to_the_same(component: Component, process: Process) -> tuple[change.ProcessChange | None, change.Changes]:
    """Return what a process needs whose generation is live, good and declared."""
    if not process.pid and process.state != "activating":
        return change.ProcessChange("start", f"unit was {process.state}"), {}
    if service.unit_differs(component):
        return change.ProcessChange("restart", "unit"), {"unit": "not a copy of live/unit"}
    if service.replaced(component, process.pid):
        return change.ProcessChange("restart", REPLACED), {"binary": "not what the process was started from"}
    if not process.enabled and any(component["unit"].get("Install", {}).values()):  # a unit that nothing wants cannot be enabled
        return change.ProcessChange("none", "unit"), {"unit": "not enabled"}
    if service.unit_exposed(component):
        return change.ProcessChange("none", "unit"), {"unit": "readable by others"}
    if processes.of_another_account(process):
        return change.ProcessChange("restart", "account"), {"account": "not the one that the process has"}
    return None, {}
