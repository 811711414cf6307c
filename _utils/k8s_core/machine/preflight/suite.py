"""Run the preflight: all checks of a controller's declaration, before anything is prepared or touched."""

import functools
from collections.abc import Callable, Iterable, Iterator
from typing import ParamSpec

from salt.exceptions import CommandExecutionError

from k8s_core.errors import NotYetAvailable, describe, suppress
from k8s_core.machine.clients import neighbours, readiness
from k8s_core.machine.cluster import usage
from k8s_core.machine.etcd import quota
from k8s_core.machine.generation import build, disk, forecast
from k8s_core.machine.preflight import (
    accepted,
    capacity,
    certificates,
    clients,
    continuity,
    directories,
    etcd_safety,
    former_keys,
    published,
    trust,
    units,
    versions,
    way_back,
)
from k8s_core.machine.probe import foreign, host, ports, triage
from k8s_core.machine.rehearsal import outside, stamps
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.util import messages
from k8s_core.system import observations, outages

P = ParamSpec("P")


def compare(components: Components, test: bool) -> tuple[Components, list[str], list[str]]:
    """Return the components whose declared generation is not the good one, errors, and what a test run cannot know yet."""
    changing: Components = {}
    errors: list[str] = []
    unknowable: list[str] = []
    for name, component in components.items():
        try:
            if error := foreign.process(component):
                errors.append(error)
                continue
            good = disk.links(component["home"])["good"] or ""
            if build.digest(component) != disk.digest_in(good):
                changing[name] = component
        except (CommandExecutionError, OSError) as exc:
            (unknowable if test and isinstance(exc, NotYetAvailable) else errors).append(describe(exc))
    if absent := [f"{name} {component['release']}" for name, component in changing.items() if forecast.absent(component)]:
        unknowable.append(f"whether {', '.join(absent)} will accept the declared flags, as the rollout fetches it first")
    return changing, errors, unknowable


@observations.once()
def check(changing: Components, components: Components, test: bool = False) -> list[Finding]:
    """
    Return what speaks against the declared generations of the ``changing`` components.

    A finding that is RISKY is a warning, one that is ``uncertain`` a note. Any other refuses the change.
    """
    if findings := _run(host.unfit, changing):  # all other checks would fail for it, with misleading errors
        return findings
    for probe in _machine_checks(changing):
        findings += _run(probe)
    findings += _run(lambda: capacity.memory(components, stamps.due(components)))
    try:
        with build.drafted(changing) as drafts:
            for name, directory in drafts.items():
                findings += problems(changing[name], directory)
            findings.extend(_against_cluster(changing, components, drafts, test))
    except (CommandExecutionError, OSError) as exc:
        findings.append(Finding(Cause.REFUSED, describe(exc)))
    return findings


@observations.once()
def early_refusals(components: Components, changing: Components, has_final_files: bool) -> list[str]:
    """
    Return what ``check`` will refuse, as far as that needs no healthy cluster: for commands that repair one before their rollout.

    Keys and certificates are checked only with ``has_final_files``: the master may be about to issue others.
    """
    if not changing:
        return []
    errors: list[str] = []
    # A missing mount comes first, because it explains the other errors.
    checks: list[Callable[[], Iterable[Finding | str]]] = [functools.partial(host.unfit, changing), *_machine_checks(changing)]
    checks.append(functools.partial(versions.refusals, components, {}))
    for component in changing.values():
        checks += [functools.partial(probe, component) for probe in (clients.flag_refusals, accepted.unknown_flags)]
    with suppress(CommandExecutionError, OSError), outages.known(triage.find_outages(components)):
        for probe in checks:
            with suppress(CommandExecutionError, OSError):
                errors += _details(probe())
        if has_final_files and not errors:
            with build.drafted(changing) as drafts:
                errors += _details(finding for name, path in drafts.items() for finding in problems(changing[name], path))
    return errors


def _machine_checks(changing: Components) -> Iterator[Callable[[], Iterable[Finding | str]]]:
    """Yield the checks that need only this machine: units, ports, directories and disk space."""
    yield functools.partial(host.masked, changing)
    yield functools.partial(units.refusals, changing)
    for component in changing.values():
        for refusals in (ports.conflicts, directories.refusals, way_back.lost_audit_logs):
            yield functools.partial(refusals, component)
    yield functools.partial(capacity.free_space, changing)


def problems(component: Component, directory: str) -> list[Finding]:
    """Return what does not fit in a generation that is drafted in ``directory``: certificates, keys, unit and flags."""
    findings = _run(etcd_safety.moved_ports, component) + _run(units.unwritable, component)
    of_keys = certificates.unfit_pairs, trust.lost_keys, former_keys.refusals
    for refusals in (*of_keys, clients.refusals, units.misread, outside.unreached, way_back.refusals):
        findings += _run(refusals, component, directory)
    for warnings in (certificates.unrooted, certificates.passes_as_apiserver, clients.bind_address_warnings):
        findings += [Finding(Cause.RISKY, warning) for warning in warnings(component, directory)]
    # Unlike the cluster and the machine, the program's answer to the same flags and files cannot have changed meanwhile.
    return findings if stamps.passed_in_this_deploy(component) else findings + accepted.problems(component, directory)


def _against_cluster(changing: Components, components: Components, drafts: dict[str, str], test: bool) -> Iterator[Finding]:
    """Compare the drafts with etcd and the other controllers."""
    client, member = components.get(API) or next(iter(components.values())), components.get("etcd")
    others = neighbours.neighbours(client, drafts.get(API))
    yield from _run(versions.refusals, components, others) + _run(usage.refusals, changing)
    if API in components:
        yield from _run(etcd_safety.access, components, drafts.get(API))
    remedy, message = quota.outlook(member or client)
    if remedy == "full" and "etcd" not in client["ignore"] and readiness.serves(client):
        yield Finding(Cause.ETCD_FULL, message).with_advice(messages.override("etcd"))
    elif remedy != "none":
        yield Finding(Cause.ETCD_FULL, message, uncertain=True)
    if member and "etcd" in drafts:
        yield from _run(quota.too_small, member) + _run(etcd_safety.rejected_sources, member, drafts["etcd"])
    if member and ("etcd" in drafts or disk.is_installed(member)):
        yield from _run(etcd_safety.refusals, member, drafts.get("etcd"))
    yield from _run(continuity.refusals, changing, drafts) + _run(published.not_accepted, changing, others, drafts, test)
    yield from _run(published.unlike_others, changing, others, drafts) + _run(clients.untrusted_by_pods, components, drafts)
    yield from clock_refusals(others, client["preflight"]["max_clock_skew_s"], client["minion"])
    for minion, neighbour in others.items():
        if neighbour.message and disk.is_installed(client):  # a first install has nobody to ask
            yield Finding(Cause.CHECK_FAILED, f"{minion} was not asked: {neighbour.message}", uncertain=True)


def clock_refusals(others: dict[str, neighbours.Neighbour], limit_s: float, here: str) -> Iterator[Finding]:
    for finding in host.skewed_clocks(others, limit_s, here):
        enough_s = int(abs(others[finding.subject].behind_s)) + 2
        yield finding.with_advice(messages.override({"preflight": {"max_clock_skew_s": enough_s}}))


def _run(probe: Callable[P, Iterable[Finding | str]], *args: P.args, **kwargs: P.kwargs) -> list[Finding]:
    """
    Return the findings of a probe, or the refusals of a check of the declaration. If it raises, the reason is one, and the
    others still run. What is not there yet in a test run is for ``compare`` to report.
    """
    try:
        return _findings(probe(*args, **kwargs))
    except (CommandExecutionError, OSError) as exc:
        return [] if isinstance(exc, NotYetAvailable) else [Finding(Cause.REFUSED, describe(exc))]


def _details(results: Iterable[Finding | str]) -> list[str]:
    return [finding.detail for finding in _findings(results) if finding.cause is not Cause.RISKY and not finding.uncertain]


def _findings(results: Iterable[Finding | str]) -> list[Finding]:
    return [Finding(Cause.REFUSED, result) if isinstance(result, str) else result for result in results]
