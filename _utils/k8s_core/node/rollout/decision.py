"""
What happens to a component, and why: a reload, a restart, a start, or nothing.

It compares what is declared, what is live and what runs.
"""

import os
from typing import Any, Literal, NamedTuple

from salt.exceptions import CommandExecutionError

from k8s_core.errors import NotYetAvailable, suppress
from k8s_core.model.config import schema
from k8s_core.model.config.rows import Components, Row
from k8s_core.node.component import adoption, gate, identity, process
from k8s_core.node.etcd import quota
from k8s_core.node.generation import difference, disk, owners
from k8s_core.system import pillar, processes
from k8s_core.system.pki import expiry
from k8s_core.system.processes import Process

REPLACED = "binary was replaced"
LAST_DAYS = 7  # of a certificate: from then on its renewal waits for nobody
Changes = dict[str, Any]  # as a state has them


class Plan(NamedTuple):
    """
    What happens to a process, and why. ``str`` gives the words for an operator, for instance ``restart (flag v)``.
    """

    how: Literal["start", "restart", "reload", "none"]
    why: str = ""
    cut_off: bool = False  # an earlier run promoted a generation and did not reach its gate
    adopted: bool = False  # the process was not started by this formula

    def __str__(self) -> str:
        reasons = [self.why, "an earlier run was cut off" if self.cut_off else "", "adopted" if self.adopted else ""]
        because = ", and ".join(filter(None, reasons))
        return f"{self.how} ({because})" if because else self.how

    @property
    def starts(self) -> bool:
        """Whether another process runs afterwards."""
        return self.how in ("start", "restart")


def compare(row: Row) -> tuple[Plan | None, Changes]:
    """
    Return what happens to the process (a ``Plan``; None for nothing), and ``changes`` fit for a state.

    The good generation is what counts. If one is live but not good, a run promoted it and did not reach its end; this run
    takes it up and gates it.
    """
    links, changes, present = disk.links(row["home"]), difference.differences(row), processes.of_unit(row["name"])
    if changes:
        return _to_another(row, links, changes, present), changes
    if links["live"] != links["good"]:
        return Plan("restart", cut_off=True), {"generation": {"old": links["good"], "new": links["live"]}}
    return _to_the_same(row, present)


def due() -> list[str]:
    """
    Return the components of this node for which a run would find something to do.

    All others are as declared, belong to their accounts, serve, and nothing is left to be remembered of them. If that is not
    certain of one, it is due.
    """
    rows = pillar.load().get("components")
    return [*schema.ORDER] if rows is None else [name for name, row in rows.items() if not _is_converged(row)]


def needs_manual_promotion(row: Row, plan: Plan, changes: Changes) -> bool:
    """
    Tell whether only the operator promotes this (``rollout:mode: manual``, or ``renewals``).

    No operator is needed to start the live generation, or to complete a run that was cut off if that leads to the live
    generation or to the good one; nor, in the mode ``renewals``, for renewed certificates. If other changes wait beside
    them, both are left to the operator until a week before the present certificates end.
    """
    links = disk.links(row["home"])
    if row["mode"] == "automatic" or not links["live"] or "generation" not in changes:
        return False
    if row["mode"] == "renewals" and (difference.only_renews(row) or _runs_out(row, changes)):
        return False
    released = {name.partition(".")[0] for name in links.values() if name}
    return not plan.cut_off or changes["generation"]["new"].partition(".")[0] not in released


def _runs_out(row: Row, changes: Changes) -> bool:
    """Tell whether a certificate of the live generation ends soon, or has ended, and the declared generation has another one."""
    ending = expiry.ends(os.path.join(row["home"], "live"), LAST_DAYS, short_lived=True)
    return bool({*ending} & {*changes.get("files", {})})


def for_changes(row: Row, changes: dict[str, Any]) -> Plan:
    """Return what ``changes`` need: a reload is enough if nothing but files changed and the component reloads each of them."""
    reasons = ["release"] if "release" in changes else []
    reasons += [f"flag {name}" for name in changes.get("flags", {})]
    reasons += ["unit"] if "unit" in changes else []
    reasons += [f"file {name}" for name in changes.get("files", {})]
    reasons += ["the live generation is damaged"] if "damage" in changes else []
    only_files = set(changes) <= {"generation", "files"}
    reloadable = all(row["files"].get(name, {}).get("reload") for name in changes.get("files", {}))
    return Plan("reload" if changes.get("files") and only_files and reloadable else "restart", ", ".join(reasons))


def reasons(components: Components) -> str:
    """Return what changes of components, as a gate that fails says it: ``kube-apiserver (flag v), kube-scheduler (unit)``."""
    differences = {name: difference.differences(row) for name, row in components.items()}
    return ", ".join(f"{name} ({for_changes(components[name], changes).why})" for name, changes in differences.items() if changes)


def drift(row: Row) -> str:
    """Return what the pillar would change of a component, such as ``flag v, unit``; "" for nothing."""
    try:
        changes = difference.differences(row)
    except NotYetAvailable:  # its advice is for a state run: a rollout provides the file itself
        return "settings that need a new key or file" if os.path.lexists(row["binary"]) else "release"
    except (CommandExecutionError, OSError) as exc:
        return f"not known: {exc}"
    return (for_changes(row, changes).why or "generation") if changes else ""


def _is_converged(row: Row) -> bool:
    with suppress(CommandExecutionError, OSError):
        as_declared = not adoption.foreign(row) and not owners.drift_of(row) and compare(row) == (None, {})
        takes_writes = row["name"] != "etcd" or quota.outlook(row)[0] == "none"
        return as_declared and takes_writes and identity.is_known(row) and gate.probe(row).ok
    return False


def _to_another(row: Row, links: dict[disk.Link, str | None], changes: Changes, present: Process) -> Plan:
    """Return what it takes to bring a process to a generation with these ``changes``."""
    if links["live"] is None:
        return Plan("restart", adopted=True) if present.pid else Plan("start")
    plan = for_changes(row, changes)
    if not present.pid:
        return plan._replace(how="start")
    if links["live"] != links["good"]:  # nobody knows which generation the process runs from
        return plan._replace(how="restart", cut_off=True)
    if plan.how == "reload" and process.replaced(row, present.pid):
        return Plan("restart", f"{plan.why}, and {REPLACED}")
    return plan


def _to_the_same(row: Row, present: Process) -> tuple[Plan | None, Changes]:
    """Return what a process needs whose generation is live, good and declared."""
    if not present.pid and present.state != "activating":
        return Plan("start", f"unit was {present.state}"), {}
    if process.unit_differs(row):
        return Plan("restart", "unit"), {"unit": "not a copy of live/unit"}
    if process.replaced(row, present.pid):
        return Plan("restart", REPLACED), {"binary": "not what the process was started from"}
    if not present.enabled and any(row["unit"].get("Install", {}).values()):  # a unit that nothing wants cannot be enabled
        return Plan("none", "unit"), {"unit": "not enabled"}
    if process.unit_exposed(row):
        return Plan("none", "unit"), {"unit": "readable by others"}
    if processes.of_another_account(present):
        return Plan("restart", "account"), {"account": "not the one that the process has"}
    return None, {}
