"""Check a controller's health: its components, what a restart would need, etcd, certificates, shared address and backups."""

import contextvars
import functools
import math
import threading
from collections.abc import Callable, Iterable
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.machine.backup import scheduled
from k8s_core.machine.clients import neighbours, readiness
from k8s_core.machine.etcd import datadir, quota, survey
from k8s_core.machine.generation import disk, live
from k8s_core.machine.probe import checks, consensus, damage, diagnosis, extensions, gate, host, rbac, space, storage, vip
from k8s_core.model.config import schema
from k8s_core.model.config.derive import certificates
from k8s_core.model.config.schema import API
from k8s_core.model.config.sections import Endpoint
from k8s_core.model.config.types import Component, Components, ControllerConfig
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import ETCD, OF_EXTENSIONS, READS, Cause, Check, Finding
from k8s_core.model.util.job import Job
from k8s_core.system import files, observations, pillar, processes
from k8s_core.system.pki import expiry
from k8s_core.system.waiting import Deadline

Results = Iterable[tuple[str, Check]]  # a later one replaces an earlier one of the same name

STAGGER_S = 0.5  # after which a check counts as slow


@observations.once()
def run(
    cfg: ControllerConfig, timeout_s: float | None = None, scan_s: float | None = None, tasks: bool = True
) -> dict[str, Check]:
    """
    Return what each check of this controller found, by its name. One that fails has a ``finding``, and so has one that could not
    run, unless another finding of this controller explains that. ``tasks`` are the scheduled ones, such as backups.

    The checks run side by side, because a controller that is gone costs each some seconds. After ``timeout_s``, what is known
    by then is returned.

    In a scan, the members of etcd hash all their data, and objects that cannot be decrypted are searched. Both pause etcd's
    writes, the longer the more it holds. So a large etcd is scanned only with a ``scan_s``, which limits the search: always if
    that is infinite, and otherwise to explain a fault that a cheaper check has found.

    Without ``scan_s``, which suits a schedule, a check starts once the one before has ended or is slow: a burst of processes
    makes etcd wait for a core.
    """
    deadline = None if timeout_s is None else Deadline(timeout_s)
    components, on_request = cfg["components"], scan_s is not None
    thorough = scan_s == math.inf or _is_small(components)
    if scan_s is None:
        scan_s = math.inf if thorough else 0
    # By name: the probe, and the services without which it cannot run.
    probes: dict[str, tuple[Callable[[], Results], tuple[str, ...]]] = {
        name: (functools.partial(_component, component, bool(scan_s)), diagnosis.needs(component))
        for name, component in components.items()
    }
    probes |= {
        "the machine": (lambda: _machine(cfg), ()),
        "etcd's members": (lambda: _members(cfg, thorough, on_request), (ETCD, READS)),
        "etcd's disk": (lambda: _etcd_disk(cfg), (ETCD,)),
        "the cluster's objects": (lambda: _numbered("cluster", _of_cluster(cfg, scan_s, on_request)), checks.OF_API),
        "the shared address": (lambda: _endpoint(cfg), checks.OF_API),
        "backups": (lambda: scheduled.checks(cfg).items() if tasks else (), (ETCD, READS)),
        "clocks": (lambda: _clock(cfg, on_request), ()),
    }
    tables = {name: dict[str, Check]() for name in probes}

    def record_unknown(name: str, table: dict[str, Check], finding: Finding) -> None:
        is_component = name in components
        if not is_component or name not in table or table[name].ok:  # otherwise the symptom stays
            table[name] = _failed(finding._replace(component=name if is_component else ""))

    def collect(name: str) -> None:
        probe, needs = probes[name]
        for finding in checks.attempt(name, lambda: tables[name].update(probe()), needs):
            record_unknown(name, tables[name], finding)

    # The observations and Salt's loader are in context variables. Daemon threads do not delay the end of the job.
    threads = {
        name: threading.Thread(target=contextvars.copy_context().run, args=(collect, name), daemon=True) for name in probes
    }
    for thread in threads.values():
        thread.start()
        thread.join(0 if on_request else STAGGER_S)
    peers = dict.fromkeys(causes.at(ETCD, peer) for component in components.values() for peer in component["neighbours"])
    results: dict[str, Check] = {}
    for name, thread in threads.items():
        thread.join(deadline.left_s if deadline else None)
        is_late, table, needs = thread.is_alive(), tables[name].copy(), probes[name][1]
        if is_late:  # a check that asks other controllers waits for one that is gone
            awaited = peers if needs and name not in components else ()
            record_unknown(name, table, causes.unknown(name, needs=(*needs, *awaited)))
        results |= table
    return _without_explained(results)


def wait(components: Components, endpoint: Endpoint | None, timeout_s: float) -> tuple[dict[str, Check], list[Finding]]:
    """
    Wait for each component and for the shared address. Returns their checks, and what is wrong among etcd's members.

    With a ``timeout_s`` of 0, as in a survey or a preview, a large etcd is not scanned.
    """
    gates = {name: gate.wait(component, timeout_s=timeout_s, consecutive=1) for name, component in components.items()}
    results = {name: consensus.with_room(components[name], check) for name, check in gates.items()}
    if endpoint and endpoint["managed"]:
        results["endpoint"] = vip.check(endpoint, components[API], timeout_s)
    return results, consensus.known(consensus.findings(components, timeout_s, timeout_s > 0 or _is_small(components)))


def risks(cfg: ControllerConfig) -> list[Finding]:
    """Return what the running components tolerate, on this machine and in the cluster, and no rollout repairs."""
    findings = checks.attempt("the machine", lambda: _host(cfg)) + _of_cluster(cfg, storage.SCAN_S, on_request=False)
    return [finding for finding in findings if finding.cause not in (Cause.DAMAGED_FILES, *causes.OF_EXTENSIONS)]


def _is_small(components: Components) -> bool:
    """Tell whether etcd holds so little that any check may scan it."""
    client = components.get(ETCD) or components.get(API)
    return bool(client and quota.is_small(client))


def _without_explained(table: dict[str, Check]) -> dict[str, Check]:
    """Leave out the checks that could not run because of another finding. Each component keeps its check."""
    roots = [finding for _, finding in causes.roots(("", check.finding) for check in table.values() if check.finding)]
    return {
        name: check
        for name, check in table.items()
        if not check.finding or check.finding.cause not in causes.UNKNOWN or check.finding.component or check.finding in roots
    }


def _failed(finding: Finding) -> Check:
    return Check(finding.detail, finding)


def _merged(findings: list[Finding]) -> Check:
    return causes.failed("  ".join(finding.detail for finding in findings), findings[0].cause)


def _numbered(name: str, findings: Iterable[Finding]) -> Results:
    for number, finding in enumerate(dict.fromkeys(findings), 1):
        yield f"{name} ({number})", _failed(finding)


def _component(component: Component, scan: bool) -> Results:
    name, check = component["name"], gate.probe(component)
    if not check.finding:
        yield name, (assessed := consensus.with_room(component, check))
        if name == ETCD and assessed is check and disk.is_installed(component):
            yield "size of etcd", _failed(causes.unknown("etcd's size", "the member gives no status", (READS,)))
        return
    yield name, check._replace(finding=diagnosis.symptom(component, check.finding)._replace(component=name))
    if finding := diagnosis.cause(component, scan):
        yield name, check._replace(finding=finding._replace(component=name))


def _machine(cfg: ControllerConfig) -> Results:
    if shortages := space.of_components(cfg["components"]):
        yield "disk", _merged(shortages)
    for name, expiring in _expiring_certificates(cfg).items():
        message = "; ".join(f"{file}: {expiry.describe(facts)}" for file, facts in expiring.items())
        yield f"certificates of {name}", Check(message, Finding(Cause.CERTIFICATE, f"{name}: {message}"))
    yield from _numbered("host", _host(cfg))


def _host(cfg: ControllerConfig) -> list[Finding]:
    installed = {name: component for name, component in cfg["components"].items() if disk.is_installed(component)}
    return host.findings(installed) if installed else []


def _of_cluster(cfg: ControllerConfig, scan_s: float, on_request: bool) -> list[Finding]:
    """Check the objects. Aggregated APIs come and go with their pods, so they count only ``on_request``, never for alerts."""
    api = cfg["components"].get(API)
    if not api or not disk.is_installed(api):
        return []
    if not readiness.serves(api):
        return [causes.unknown("the cluster's objects", f"{API} does not serve", checks.OF_API)]
    findings = storage.findings(api, scan_s, thorough=scan_s == math.inf or _is_small(cfg["components"]))
    findings += checks.attempt("the RBAC defaults", lambda: rbac.missing_rbac(api), checks.OF_API)
    findings += checks.attempt("admission webhooks", lambda: extensions.blocking_webhook(api), checks.OF_API)
    if on_request:
        findings += checks.attempt("aggregated APIs", lambda: extensions.unavailable_apis(api), checks.OF_API)
    return findings


def _members(cfg: ControllerConfig, scan: bool, on_request: bool) -> Results:
    etcd, api = cfg["components"].get(ETCD), cfg["components"].get(API)
    findings = consensus.findings(cfg["components"], scan=scan)
    if on_request and not scan and any(causes.SAME_DATA in finding.needs for finding in findings):
        scan = True  # a repair goes by the present data, and the kept hashes are up to ten minutes old
        findings = consensus.findings(cfg["components"], scan=scan)
    yield from _numbered("members of etcd", findings)
    is_suspect = any(finding.cause is Cause.MEMBERS_DIFFER or finding.subject for finding in consensus.known(findings))
    if etcd and (is_suspect or not datadir.has_data(damage.as_live(etcd))) and readiness.serves(etcd):
        if finding := damage.is_broken(etcd, scan):
            yield "data of etcd", _failed(finding)
    elif api and not cfg["etcd"]["managed"]:
        for url in filter(None, live.flags(api).get("etcd-servers", "").split(",")):
            yield f"etcd {url}", consensus.external_server(api, url)


def _etcd_disk(cfg: ControllerConfig) -> Results:
    component = cfg["components"].get(ETCD)
    if component and disk.is_installed(component) and (finding := damage.slow_disk(component)):
        yield "disk of etcd", _failed(finding)


def _endpoint(cfg: ControllerConfig) -> Results:
    if not cfg["endpoint"]["managed"]:
        return
    api = cfg["components"][API]
    check = vip.check(cfg["endpoint"], api)
    if check.finding and all(processes.of_unit(name).pid for name in vip.UNITS) and not vip.probe(cfg["endpoint"], api).ok:
        check = check._replace(finding=check.finding._replace(needs=checks.OF_API))  # HAProxy runs, and has no backend
    yield "endpoint", check


def _clock(cfg: ControllerConfig, on_request: bool = False) -> Results:
    """Compare the clocks. On a schedule, it is no fault of this controller that the other API servers are down."""
    if api := cfg["components"].get(API):
        others = neighbours.neighbours(api)
        if findings := [*host.skewed_clocks(others, api["preflight"]["max_clock_skew_s"], here=api["minion"])]:
            yield "clock", _merged(findings)
        elif on_request and others and all(other.clock is None for other in others.values()):
            needs = [causes.at(API, peer) for peer in others]
            yield "clock", _failed(causes.unknown("clocks", "no other API server reports its time", needs))


def _expiring_certificates(cfg: ControllerConfig) -> dict[str, dict[str, expiry.Expiry]]:
    """Return which certificates expire soon, by component: also those of a disabled component that still runs."""
    days = cfg["pki"]["days_warning"]
    by_component = expiry.expiry(cfg["components"], within_days=days, short_lived=True)
    for key, home in certificates.switched_off(cfg).items():
        name, directory = schema.CONTROL_PLANE[key], f"{home}/live"
        expiring = expiry.ends(directory, days, short_lived=True)
        if expiring and f"{directory}/" in files.text(f"/proc/{processes.of_unit(name).pid}/cmdline"):
            by_component[name] = expiring
    return by_component


def of_members(job: Job, name: str = "etcd") -> dict[str, Any]:
    """Return the members as etcd lists them, and what is not in order; see ``k8s_etcd.members``."""
    cfg = pillar.valid(job, fresh=True)
    if name not in cfg["components"]:
        raise FormulaError("kubernetes_controller:etcd:managed is false, so the formula does not manage the members of etcd.")
    etcd = cfg["components"][name]
    cluster = survey.survey(etcd, hashes=True)
    findings = consensus.known(consensus.judge(etcd, cluster))
    return {"members": cluster["members"], "faults": [finding.detail for finding in findings]}


def before_reboot(config: ControllerConfig) -> list[str]:
    """Return what the health check finds or could not tell, except overdue tasks and broken extensions, which stop no boot."""
    results = run(config, scan_s=math.inf, tasks=False).items()
    return [f"{name}: {check.message}" for name, check in results if check.finding and check.finding.cause not in OF_EXTENSIONS]
