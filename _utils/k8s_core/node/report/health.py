"""The health of a node: its components, what they would need for a restart, etcd, certificates, shared address and backups."""

import contextvars
import functools
import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator

from k8s_core.model import causes
from k8s_core.model.causes import ETCD, READS, Cause, Finding
from k8s_core.model.config import certificates, schema
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components, NodeConfig
from k8s_core.node.backup import scheduled
from k8s_core.node.clients import neighbours, readiness
from k8s_core.node.clients.readiness import Answer
from k8s_core.node.etcd import datadir, members, quota
from k8s_core.node.generation import disk
from k8s_core.node.preflight import units
from k8s_core.node.probe import checks, damage, diagnosis, gate, host, inherited, rbac, space, storage, vip
from k8s_core.system import files, processes
from k8s_core.system.pki import expiry

Rows = Iterator[tuple[str, Answer]]  # a later row replaces an earlier one of the same name

STAGGER_S = 0.5  # after which a check counts as slow


def answers(cfg: NodeConfig, timeout_s: float | None = None, scan_s: float | None = None) -> dict[str, Answer]:
    """
    Return what each check of this node found, by its name. One that fails has a ``finding``, and so has one that could not
    run, unless another finding of this node explains that.

    The checks run side by side, because a controller that is gone costs each some seconds. After ``timeout_s``, what is known
    by then is returned.

    With ``scan_s``, the members of etcd hash all their data, and objects that cannot be decrypted are searched for that long.
    Both pause etcd's writes, the longer the more it holds. So by default, which suits a schedule, only a small etcd is scanned,
    and a check starts once the one before has ended or is slow: a burst of processes makes etcd wait for a core.
    """
    components, on_request = cfg["components"], scan_s is not None
    if scan_s is None:
        client = components.get(ETCD) or components.get(API)
        scan_s = math.inf if client and quota.is_small(client) else 0
    tasks: dict[str, Callable[[], Rows]] = {
        name: functools.partial(_component, subject, bool(scan_s)) for name, subject in components.items()
    }
    with_options: dict[object, Callable[[], Rows]] = {
        _members: functools.partial(_members, cfg, bool(scan_s)),
        _objects: functools.partial(_objects, cfg, scan_s, on_request),
        _clock: functools.partial(_clock, cfg, on_request),
    }
    tasks |= {name: with_options.get(check, functools.partial(check, cfg)) for name, check in CHECKS.items()}
    tables = {name: dict[str, Answer]() for name in tasks}

    def record_unknown(name: str, table: dict[str, Answer], finding: Finding) -> None:
        is_component = name in components
        if not is_component or name not in table or table[name].ok:  # otherwise the symptom stays
            table[name] = _failed(finding._replace(component=name * is_component))

    def needs(name: str) -> tuple[str, ...]:
        return diagnosis.needs(components[name]) if name in components else NEEDS.get(CHECKS[name], ())

    def collect(name: str) -> None:
        for finding in checks.attempt(name, lambda: tables[name].update(tasks[name]()), needs(name)):
            record_unknown(name, tables[name], finding)

    # Salt's loader keeps its globals in context variables. Daemon threads do not delay the end of the job.
    threads = {name: threading.Thread(target=contextvars.copy_context().run, args=(collect, name), daemon=True) for name in tasks}
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    for thread in threads.values():
        thread.start()
        thread.join(0 if on_request else STAGGER_S)
    peers = [causes.at(ETCD, peer) for subject in components.values() for peer in subject["neighbours"]]
    table: dict[str, Answer] = {}
    for name, thread in threads.items():
        thread.join(deadline and max(deadline - time.monotonic(), 0))
        is_late, selected = thread.is_alive(), tables[name].copy()
        if is_late:  # a check that asks other controllers waits for one that is gone
            waits_for = dict.fromkeys(peers if needs(name) and name not in components else ())
            record_unknown(name, selected, causes.unknown(name, needs=(*needs(name), *waits_for)))
        table |= selected
    return _without_explained(table)


def risks(cfg: NodeConfig) -> list[Finding]:
    """Return what the running components tolerate, on this machine and in the cluster, and no rollout repairs."""
    findings = checks.attempt("the machine", lambda: _host(cfg)) + _of_cluster(cfg, storage.SCAN_S, on_request=False)
    return [finding for finding in findings if finding.cause not in (Cause.DAMAGED_FILES, *causes.OF_EXTENSIONS)]


def _without_explained(table: dict[str, Answer]) -> dict[str, Answer]:
    """Leave out the checks that could not run because of another finding. Each component keeps its row."""
    roots = [finding for _, finding in causes.roots(("", answer.finding) for answer in table.values() if answer.finding)]
    return {
        name: answer
        for name, answer in table.items()
        if not answer.finding or answer.finding.cause not in causes.UNKNOWN or answer.finding.component or answer.finding in roots
    }


def _is_installed(component: Component) -> bool:
    return bool(disk.links(component["home"])["live"])


def _failed(finding: Finding) -> Answer:
    return Answer(False, finding.detail, finding=finding)


def _judged(answer: Answer, cause: Cause, needs: tuple[str, ...] = ()) -> Answer:
    return answer if answer.ok else answer._replace(finding=Finding(cause, answer.message, needs=needs))


def _numbered(name: str, findings: Iterable[Finding]) -> Rows:
    for number, finding in enumerate(dict.fromkeys(findings), 1):
        yield f"{name} ({number})", _failed(finding)


def _component(subject: Component, scan: bool) -> Rows:
    name = subject["name"]
    if (answer := gate.probe(subject)).ok:
        assessed = with_room(subject, answer)
        yield name, _judged(assessed, Cause.ETCD_FULL)
        if name == ETCD and assessed is answer and _is_installed(subject):
            yield "size of etcd", _failed(causes.unknown("etcd's size", "the member gives no status", (READS,)))
        return
    yield name, answer._replace(finding=diagnosis.symptom(subject, answer.message)._replace(component=name))
    if finding := diagnosis.cause(subject, scan):
        yield name, answer._replace(finding=finding._replace(component=name))


def _machine(cfg: NodeConfig) -> Rows:
    if wanting := space.wanting(cfg["components"]):
        yield "disk", _failed(Finding(Cause.DISK_FULL, "  ".join(wanting)))
    for name, ending in _ending(cfg).items():
        message = "; ".join(f"{file}: {expiry.said(facts)}" for file, facts in ending.items())
        yield f"certificates of {name}", Answer(False, message, finding=Finding(Cause.CERTIFICATE, f"{name}: {message}"))
    yield from _numbered("host", _host(cfg))


def _host(cfg: NodeConfig) -> list[Finding]:
    live = {name: component for name, component in cfg["components"].items() if _is_installed(component)}
    findings = [Finding(Cause.HOST_SETTING, error, "findmnt --df") for error in (host.unfit(live) if live else ())]
    findings += [Finding(Cause.HOST_SETTING, error, "systemctl list-unit-files --state=masked") for error in units.masked(live)]
    return findings + inherited.findings(live)


def _objects(cfg: NodeConfig, scan_s: float = storage.SCAN_S, on_request: bool = False) -> Rows:
    yield from _numbered("cluster", _of_cluster(cfg, scan_s, on_request))


def _of_cluster(cfg: NodeConfig, scan_s: float, on_request: bool) -> list[Finding]:
    """Aggregated APIs come and go with their pods, so they are checked only ``on_request``, and raise no alert."""
    api = cfg["components"].get(API)
    if not api or not _is_installed(api):
        return []
    if not readiness.serves(api):
        return [causes.unknown("the cluster's objects", f"{API} does not serve", checks.OF_API)]
    findings = storage.findings(api, scan_s)
    findings += checks.attempt("the RBAC defaults", lambda: rbac.missing_rbac(api), checks.OF_API)
    findings += checks.attempt("admission webhooks", lambda: rbac.blocking_webhook(api), checks.OF_API)
    if on_request:
        findings += checks.attempt("aggregated APIs", lambda: rbac.unavailable_apis(api), checks.OF_API)
    return findings


def _members(cfg: NodeConfig, scan: bool = True) -> Rows:
    component, faults = cfg["components"].get(ETCD), member_faults(cfg["components"], scan=scan)
    pending = [fault for fault in (*faults.persistent, *faults.transient) if fault.endswith(members.PENDING)]
    findings = [
        Finding(
            Cause.MEMBERS_DIFFER if fault in faults.persistent and fault not in pending else Cause.MEMBERS,
            fault,
            needs=(
                *[ETCD] * bool(component),
                *filter(None, [faults.needs.get(fault)]),
            ),  # a broken member's view is worth nothing
        )
        for fault in (*faults.persistent, *faults.transient)
    ]
    findings += [causes.unknown("etcd's members", faults.unknown, (ETCD, READS))] * bool(faults.unknown)
    yield from _numbered("members of etcd", findings)
    suspect = (
        component
        and (faults.persistent or pending or not datadir.has_data(damage.as_live(component)))
        and readiness.serves(component)
    )
    if component and suspect and (finding := damage.is_broken(component, scan)):
        yield "data of etcd", _failed(finding)
    if not cfg["etcd"]["managed"] and API in cfg["components"]:
        for server, answer in readiness.etcd_servers(cfg["components"][API]).items():
            finding = Finding(Cause.NOT_READY, f"The external etcd {server} is not healthy: {answer.message}", API, ETCD)
            yield f"etcd {server}", answer._replace(finding=None if answer.ok else finding)


def _etcd_disk(cfg: NodeConfig) -> Rows:
    component = cfg["components"].get(ETCD)
    if component and _is_installed(component) and (finding := damage.slow_disk(component)):
        yield "disk of etcd", _failed(finding)


def _endpoint(cfg: NodeConfig) -> Rows:
    if not cfg["endpoint"]["managed"]:
        return
    api = cfg["components"][API]
    answer = vip.check(cfg["endpoint"], api)
    is_running = not answer.ok and all(processes.of_unit(name).pid for name in vip.UNITS)
    lacks_backend = is_running and not vip.probe(cfg["endpoint"], api).ok
    yield "endpoint", _judged(answer, Cause.ENDPOINT, checks.OF_API if lacks_backend else ())


def _backups(cfg: NodeConfig) -> Rows:
    for name, (message, finding) in scheduled.checks(cfg).items():
        yield name, Answer(not finding, message, finding=finding)


def _clock(cfg: NodeConfig, on_request: bool = False) -> Rows:
    """On a schedule, it is no fault of this node that the other API servers are down."""
    if api := cfg["components"].get(API):
        others = neighbours.neighbours(api)
        if faults := neighbours.clock_faults(others, api["preflight"]["max_clock_skew_s"], here=api["minion"]):
            yield "clock", _failed(Finding(Cause.CLOCK, "  ".join(faults.values())))
        elif on_request and others and all(other.clock is None for other in others.values()):
            needs = [causes.at(API, peer) for peer in others]
            yield "clock", _failed(causes.unknown("clocks", "no other API server tells its time", needs))


CHECKS: dict[str, Callable[[NodeConfig], Rows]] = {
    "the machine": _machine,
    "etcd's members": _members,
    "etcd's disk": _etcd_disk,
    "the cluster's objects": _objects,
    "the shared address": _endpoint,
    "backups": _backups,
    "clocks": _clock,
}
NEEDS: dict[object, tuple[str, ...]] = {  # the services without which a check cannot run
    _members: (ETCD, READS),
    _etcd_disk: (ETCD,),
    _objects: checks.OF_API,
    _endpoint: checks.OF_API,
    _backups: (ETCD, READS),
}


def _ending(cfg: NodeConfig) -> dict[str, dict[str, expiry.End]]:
    """Return which certificates end soon, by component: also those of a component that goes on although it is switched off."""
    days = cfg["pki"]["days_warning"]
    expiring = expiry.expiry(cfg["components"], within_days=days, short_lived=True)
    for key, home in certificates.switched_off(cfg).items():
        name, live = schema.CONTROL_PLANE[key], f"{home}/live"
        ending = expiry.ends(live, days, short_lived=True)
        if ending and f"{live}/" in files.text(f"/proc/{processes.of_unit(name).pid}/cmdline"):
            expiring[name] = ending
    return expiring


def with_room(component: Component, answer: Answer) -> Answer:
    """Add to the answer of a member of etcd how much room its data have. A full one takes no writes, so it is not healthy."""
    usage = quota.state(component) if component["name"] == "etcd" and answer.ok else None
    return answer._replace(ok=usage[0], message=f"{answer.message}  {usage[1]}") if usage else answer


def member_faults(components: Components, timeout_s: float = 0, scan: bool = True) -> members.Faults:
    """
    Return what is wrong with the members of etcd. Of an external etcd, only whether its servers are of several clusters.

    The members of a managed etcd are those that etcd itself lists, whatever the pillar declares; one may be silent for
    ``timeout_s``. If this node's member does not serve, nothing is asked. ``scan``: see ``survey.survey``.
    """
    component, api = components.get("etcd"), components.get("kube-apiserver")
    if api and not api["etcd_managed"]:
        return members.external_problems(api)
    if not component or not _is_installed(component):
        return members.Faults([], [])
    return (
        members.problems(component, timeout_s, scan)
        if readiness.serves(component)
        else members.Faults([], [], {}, "etcd does not serve")
    )
