"""The health of a node: its components, what they would need for a restart, etcd, certificates, shared address and backups."""

import contextvars
import functools
import itertools
import threading
import time
from collections.abc import Callable, Iterable, Iterator

from salt.exceptions import CommandExecutionError

from k8s_core.errors import origin, suppress
from k8s_core.model.causes import Cause, Finding
from k8s_core.model.config import certificates, schema
from k8s_core.model.config.rows import Components, NodeConfig, Row
from k8s_core.model.config.schema import API
from k8s_core.node.backup import scheduled
from k8s_core.node.component import endpoint, gate, neighbours, shared, space
from k8s_core.node.component.endpoint import Answer
from k8s_core.node.diagnosis import cluster, component, inherited, member
from k8s_core.node.etcd import datadir, members, quota
from k8s_core.node.generation import disk
from k8s_core.node.preflight import host, units
from k8s_core.system import files, processes
from k8s_core.system.pki import expiry

Rows = Iterator[tuple[str, Answer]]  # a later row replaces an earlier one of the same name

STAGGER_S = 0.5  # after which a check counts as slow


def answers(cfg: NodeConfig, timeout_s: float | None = None, scan_s: float | None = None) -> dict[str, Answer]:
    """
    Return what each check of this node found, by its name. One that fails has a ``finding``.

    The checks run side by side, because a controller that is gone costs each some seconds. After ``timeout_s``, what is known
    by then is returned.

    With ``scan_s``, the members of etcd hash all their data, and objects that cannot be decrypted are searched for that long.
    Both pause etcd's writes, the longer the more it holds. So by default, which suits a schedule, only a small etcd is scanned,
    and a check starts once the one before has ended or is slow: a burst of processes makes etcd wait for a core.
    """
    stagger_s = STAGGER_S if scan_s is None else 0
    if scan_s is None:
        client = cfg["components"].get("etcd") or cfg["components"].get(API)
        scan_s = cluster.SCAN_S if client and quota.is_small(client) else 0
    checks: dict[str, Callable[[], Rows]] = {
        name: functools.partial(_component, row, bool(scan_s)) for name, row in cfg["components"].items()
    }
    scans: dict[object, Callable[[], Rows]] = {
        _members: functools.partial(_members, cfg, bool(scan_s)),
        _objects: functools.partial(_objects, cfg, scan_s),
    }
    checks |= {name: scans.get(check, functools.partial(check, cfg)) for name, check in CHECKS.items()}
    tables = {name: dict[str, Answer]() for name in checks}

    def collect(name: str) -> None:
        try:
            for key, answer in checks[name]():
                tables[name][key] = answer
        except Exception as exc:  # noqa: BLE001 (the other checks still have their answers)
            reason = exc if isinstance(exc, (CommandExecutionError, OSError)) else origin(exc)
            tables[name].setdefault(name, _failed(Finding(Cause.CHECK_FAILED, f"The check of {name} failed: {reason}")))

    # Salt's loader keeps its globals in context variables. Daemon threads do not delay the end of the job.
    threads = {
        name: threading.Thread(target=contextvars.copy_context().run, args=(collect, name), daemon=True) for name in checks
    }
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    for thread in threads.values():
        thread.start()
        thread.join(stagger_s)
    table: dict[str, Answer] = {}
    for name, thread in threads.items():
        thread.join(deadline and max(deadline - time.monotonic(), 0))
        late = _failed(Finding(Cause.TIMEOUT, f"The check of {name} did not end in time."))
        table |= {name: late} if thread.is_alive() and all(answer.ok for answer in [*tables[name].values()]) else tables[name]
    return table


def risks(cfg: NodeConfig) -> list[Finding]:
    """Return what the running components tolerate, on this machine and in the cluster, and no rollout repairs."""
    findings = []
    for check in (_host, _objects):
        with suppress(CommandExecutionError, OSError, ValueError, KeyError):  # the rollout may be what repairs that
            findings += [answer.finding for _, answer in check(cfg)]
    return [finding for finding in findings if finding and finding.cause is not Cause.DAMAGED_FILES]


def _failed(finding: Finding) -> Answer:
    return Answer(False, finding.detail, finding=finding)


def _judged(answer: Answer, cause: Cause, subject: str = "") -> Answer:
    return answer if answer.ok else answer._replace(finding=Finding(cause, answer.message, subject))


def _numbered(name: str, findings: Iterable[Finding]) -> Rows:
    for number, finding in enumerate(dict.fromkeys(findings), 1):
        yield f"{name} ({number})", _failed(finding)


def _component(row: Row, scan: bool) -> Rows:
    if (answer := gate.probe(row)).ok:
        yield row["name"], _judged(with_room(row, answer), Cause.ETCD_FULL)
        return
    yield row["name"], answer._replace(finding=component.symptom(row, answer.message))
    if finding := component.cause(row, scan):
        yield row["name"], answer._replace(finding=finding)


def _machine(cfg: NodeConfig) -> Rows:
    if wanting := space.wanting(cfg["components"]):
        yield "disk", _failed(Finding(Cause.DISK_FULL, "  ".join(wanting)))
    for name, ending in _ending(cfg).items():
        message = "; ".join(f"{file}: {expiry.said(facts)}" for file, facts in ending.items())
        yield f"certificates of {name}", Answer(False, message, finding=Finding(Cause.CERTIFICATE, f"{name}: {message}"))
    yield from _host(cfg)


def _host(cfg: NodeConfig) -> Rows:
    live = {name: row for name, row in cfg["components"].items() if disk.links(row["home"])["live"]}
    findings = [Finding(Cause.HOST_SETTING, error, "findmnt --df") for error in (host.unfit(live) if live else ())]
    findings += [Finding(Cause.HOST_SETTING, error, "systemctl list-unit-files --state=masked") for error in units.masked(live)]
    return _numbered("host", findings + inherited.findings(live))


def _objects(cfg: NodeConfig, scan_s: float = cluster.SCAN_S) -> Rows:
    """Of an API server that does not serve, its own row tells the cause."""
    api = cfg["components"].get(API)
    return _numbered("cluster", cluster.findings(api, scan_s=scan_s) if api and endpoint.serves(api) else [])


def _members(cfg: NodeConfig, scan: bool = True) -> Rows:
    row, faults = cfg["components"].get("etcd"), member_faults(cfg["components"], scan=scan)
    pending = [fault for fault in itertools.chain(*faults) if fault.endswith(members.PENDING)]
    findings = [Finding(Cause.MEMBERS if fault in pending else Cause.MEMBERS_DIFFER, fault) for fault in faults.persistent]
    yield from _numbered("members of etcd", [*findings, *(Finding(Cause.MEMBERS, fault) for fault in faults.transient)])
    suspect = row and (faults.persistent or pending or not datadir.has_data(member.as_live(row))) and endpoint.serves(row)
    if row and suspect and (finding := member.is_broken(row, scan)):
        yield "data of etcd", _failed(finding)
    if not cfg["etcd"]["managed"] and API in cfg["components"]:
        for server, answer in endpoint.etcd_servers(cfg["components"][API]).items():
            finding = Finding(Cause.NOT_READY, f"The external etcd {server} is not healthy: {answer.message}", API)
            yield f"etcd {server}", answer._replace(finding=None if answer.ok else finding)


def _etcd_disk(cfg: NodeConfig) -> Rows:
    if "etcd" in cfg["components"] and (finding := member.slow_disk(cfg["components"]["etcd"])):
        yield "disk of etcd", _failed(finding)


def _endpoint(cfg: NodeConfig) -> Rows:
    if cfg["endpoint"]["managed"]:
        yield "endpoint", _judged(shared.check(cfg["endpoint"], cfg["components"][API]), Cause.ENDPOINT)


def _backups(cfg: NodeConfig) -> Rows:
    for name, (message, finding) in scheduled.checks(cfg).items():
        yield name, Answer(not finding, message, finding=finding)


def _clock(cfg: NodeConfig) -> Rows:
    if api := cfg["components"].get(API):
        faults = neighbours.clock_faults(neighbours.neighbours(api), api["preflight"]["max_clock_skew_s"], here=api["minion"])
        if faults:
            yield "clock", _failed(Finding(Cause.CLOCK, "  ".join(faults.values())))


CHECKS: dict[str, Callable[[NodeConfig], Rows]] = {
    "the machine": _machine,
    "etcd's members": _members,
    "etcd's disk": _etcd_disk,
    "the cluster's objects": _objects,
    "the shared address": _endpoint,
    "backups": _backups,
    "clocks": _clock,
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


def with_room(row: Row, answer: Answer) -> Answer:
    """Add to the answer of a member of etcd how much room its data have. A full one takes no writes, so it is not healthy."""
    usage = quota.state(row) if row["name"] == "etcd" and answer.ok else None
    return answer._replace(ok=usage[0], message=f"{answer.message}  {usage[1]}") if usage else answer


def member_faults(components: Components, timeout_s: float = 0, scan: bool = True) -> members.Faults:
    """
    Return what is wrong with the members of etcd. Of an external etcd, only whether its servers are of several clusters.

    The members of a managed etcd are those that etcd itself lists, whatever the pillar declares; one may be silent for
    ``timeout_s``. If this node's member does not run nothing is asked, as its own row says so. ``scan``: see ``survey.survey``.
    """
    row, api = components.get("etcd"), components.get("kube-apiserver")
    if api and not api["etcd_managed"]:
        return members.Faults(members.external_problems(api), [])
    return members.problems(row, timeout_s, scan) if row and endpoint.serves(row) else members.Faults([], [])
