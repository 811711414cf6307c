"""
What happens to a component, and why: a reload, a restart, a start, or nothing.

It compares what is declared, what is live and what runs.
"""

import os

from salt.exceptions import CommandExecutionError

from k8s_core.errors import NotYetAvailable, suppress
from k8s_core.model import change
from k8s_core.model.config.types import Component, Components
from k8s_core.node.cluster import identity
from k8s_core.node.etcd import quota
from k8s_core.node.generation import difference, disk, owners, service
from k8s_core.node.probe import foreign, gate
from k8s_core.system import processes
from k8s_core.system.pki import expiry
from k8s_core.system.processes import Process

REPLACED = "binary was replaced"
LAST_DAYS = 7  # of a certificate: from then on its renewal waits for nobody


def compare(component: Component) -> tuple[change.Plan | None, change.Changes]:
    """
    Return what happens to the process (a ``Plan``; None for nothing), and ``changes`` fit for a state.

    The good generation is what counts. If one is live but not good, a run promoted it and did not reach its end; this run
    takes it up and gates it.
    """
    links, changes, present = (
        disk.links(component["home"]),
        difference.differences(component),
        processes.of_unit(component["name"]),
    )
    if changes:
        return _to_another(component, links, changes, present), changes
    if links["live"] != links["good"]:
        return change.Plan("restart", cut_off=True), {"generation": {"old": links["good"], "new": links["live"]}}
    return _to_the_same(component, present)


def due(components: Components) -> list[str]:
    """
    Return the components of this node for which a run would find something to do.

    All others are as declared, belong to their accounts, serve, and nothing is left to be remembered of them. If that is not
    certain of one, it is due.
    """
    return [name for name, component in components.items() if not _is_converged(component)]


def needs_manual_promotion(component: Component, plan: change.Plan, changes: change.Changes) -> bool:
    """
    Tell whether only the operator promotes this (``rollout:mode: manual``, or ``renewals``).

    No operator is needed to start the live generation, or to complete a run that was cut off if that leads to the live
    generation or to the good one; nor, in the mode ``renewals``, for renewed certificates. If other changes wait beside
    them, both are left to the operator until a week before the present certificates end.
    """
    links = disk.links(component["home"])
    if component["mode"] == "automatic" or not links["live"] or "generation" not in changes:
        return False
    if component["mode"] == "renewals" and (difference.only_renews(component) or _runs_out(component, changes)):
        return False
    released = {name.partition(".")[0] for name in links.values() if name}
    return not plan.cut_off or changes["generation"]["new"].partition(".")[0] not in released


def _runs_out(component: Component, changes: change.Changes) -> bool:
    """Tell whether a certificate of the live generation ends soon, or has ended, and the declared generation has another one."""
    ending = expiry.ends(os.path.join(component["home"], "live"), LAST_DAYS, short_lived=True)
    return bool({*ending} & {*changes.get("files", {})})


def reasons(components: Components) -> str:
    """Return what changes of components, as a gate that fails says it: ``kube-apiserver (flag v), kube-scheduler (unit)``."""
    differences = {name: difference.differences(component) for name, component in components.items()}
    return ", ".join(
        f"{name} ({change.for_changes(components[name], changes).why})" for name, changes in differences.items() if changes
    )


def drift(component: Component) -> str:
    """Return what the pillar would change of a component, such as ``flag v, unit``; "" for nothing."""
    try:
        changes = difference.differences(component)
    except NotYetAvailable:  # its advice is for a state run: a rollout provides the file itself
        return "settings that need a new key or file" if os.path.lexists(component["binary"]) else "release"
    except (CommandExecutionError, OSError) as exc:
        return f"not known: {exc}"
    return (change.for_changes(component, changes).why or "generation") if changes else ""


def _is_converged(component: Component) -> bool:
    with suppress(CommandExecutionError, OSError):
        as_declared = not foreign.process(component) and not owners.drift_of(component) and compare(component) == (None, {})
        takes_writes = component["name"] != "etcd" or quota.outlook(component)[0] == "none"
        return as_declared and takes_writes and identity.is_known(component) and gate.probe(component).ok
    return False


def _to_another(
    component: Component, links: dict[disk.Link, str | None], changes: change.Changes, present: Process
) -> change.Plan:
    """Return what it takes to bring a process to a generation with these ``changes``."""
    if links["live"] is None:
        return change.Plan("restart", adopted=True) if present.pid else change.Plan("start")
    plan = change.for_changes(component, changes)
    if not present.pid:
        return plan._replace(how="start")
    if links["live"] != links["good"]:  # nobody knows which generation the process runs from
        return plan._replace(how="restart", cut_off=True)
    if plan.how == "reload" and service.replaced(component, present.pid):
        return change.Plan("restart", f"{plan.why}, and {REPLACED}")
    return plan


def _to_the_same(component: Component, present: Process) -> tuple[change.Plan | None, change.Changes]:
    """Return what a process needs whose generation is live, good and declared."""
    if not present.pid and present.state != "activating":
        return change.Plan("start", f"unit was {present.state}"), {}
    if service.unit_differs(component):
        return change.Plan("restart", "unit"), {"unit": "not a copy of live/unit"}
    if service.replaced(component, present.pid):
        return change.Plan("restart", REPLACED), {"binary": "not what the process was started from"}
    if not present.enabled and any(component["unit"].get("Install", {}).values()):  # a unit that nothing wants cannot be enabled
        return change.Plan("none", "unit"), {"unit": "not enabled"}
    if service.unit_exposed(component):
        return change.Plan("none", "unit"), {"unit": "readable by others"}
    if processes.of_another_account(present):
        return change.Plan("restart", "account"), {"account": "not the one that the process has"}
    return None, {}
