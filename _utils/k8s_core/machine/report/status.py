"""Build a controller's part of ``k8s_rollout.status``."""

import concurrent.futures
import contextvars
import math
import socket
import time
from typing import TypeVar

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.backup import scheduled
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.cluster import dns_server, manifest_proof, nodes, policies, probes
from k8s_core.machine.etcd import hold
from k8s_core.machine.generation import adoption, disk, edits
from k8s_core.machine.operations import leftovers
from k8s_core.machine.probe import checks, foreign, triage, vip
from k8s_core.machine.report import health
from k8s_core.machine.rollout import decision
from k8s_core.model.config.derive import workers
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.schema import API, VERSION
from k8s_core.model.config.types import Component, Components, ControllerConfig
from k8s_core.model.controllers import causes, change
from k8s_core.model.controllers.causes import Cause, Check, Finding
from k8s_core.model.controllers.status import NOT_ADOPTED, Diagnosis, EtcdStatus
from k8s_core.model.etcd import space
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.util.job import Job
from k8s_core.system import backups, deployed, observations, outages, pillar, processes, salt_minion
from k8s_core.system.pki import expiry
from k8s_core.system.waiting import Deadline

LEAST_S = 3  # for the checks, however long the pillar took
T = TypeVar("T")


@observations.once()
def diagnose(job: Job, timeout_s: float | None) -> Diagnosis:
    started, present = time.monotonic(), salt_minion.refresh(job)
    if errors := pillar.load(job, pillar=present).get("errors"):
        return {"findings": [Finding(Cause.INVALID_PILLAR, error) for error in errors], "version": VERSION}
    cfg = pillar.valid(job, pillar=present)
    dead = triage.find_outages(cfg["components"])
    remaining_s = timeout_s and timeout_s - (time.monotonic() - started)
    if remaining_s and any(outage.kind is outages.OutageKind.HANGING for outage in dead.values()):
        remaining_s /= 2  # requests to the API hang on that member until the API server drops it, and the cause is known
    with outages.known(dead):
        report = _report(cfg, timeout_s and max(remaining_s or 0, LEAST_S))
    unsealed = [Finding(Cause.UNSEALED)] if deployed.is_unsealed(job, present, cfg["pki"]["pillar"]) else []
    return {**report, "findings": report["findings"] + unsealed, "edits": deployed.edits(job, present)}


def _report(cfg: ControllerConfig, timeout_s: float | None) -> Diagnosis:
    components, pool = cfg["components"], concurrent.futures.ThreadPoolExecutor(8)
    api, deadline = components.get(API), None if timeout_s is None else Deadline(timeout_s)
    checking = pool.submit(contextvars.copy_context().run, health.run, cfg, timeout_s, (timeout_s or math.inf) / 2)
    listing = pool.submit(contextvars.copy_context().run, nodes.listed, api, probe=True) if api else None
    probing = pool.submit(contextvars.copy_context().run, _probe, cfg, listing, timeout_s) if listing else None
    dns_ip = placeholders.values(cfg, None)["dns_ip"]
    dns = pool.submit(contextvars.copy_context().run, probes.dns, api, dns_ip) if api else None
    coredns = pool.submit(contextvars.copy_context().run, dns_server.state, api) if api and cfg["coredns"]["managed"] else None
    restricting = pool.submit(contextvars.copy_context().run, policies.restricted, api) if api else None
    files = pool.submit(contextvars.copy_context().run, manifest_proof.status, api, cfg) if api else None
    pool.shutdown(wait=False)
    report: Diagnosis = {
        "version": VERSION,
        "drift": {name: change.phrase(own) for name, component in components.items() if (own := decision.drift(component))},
        "releases": {name: release for name, component in components.items() if (release := disk.release(component["home"]))},
        "certificates": expiry.expiry(components),
        "restore": hold.last_note(components),
        "leftovers": leftovers.find(),
    }
    for path, name in foreign.manifests(components).items():
        report["drift"][name] = ", ".join(filter(None, [report["drift"].get(name), f"manifest {path}"]))
    findings = checks.attempt("the local backups", lambda: _list_backups(report, cfg["backups"]["directory"]))
    findings += checks.attempt("the edited files", lambda: _name_edits(report, components))
    findings += scheduled.undeployed(cfg)
    with suppress(CommandExecutionError, OSError):  # the checks report it
        report["tasks"] = scheduled.states(cfg, scheduled.read(cfg), time.time()) if components else {}
    if "etcd" in components and (member := _member(components["etcd"])):
        report["etcd"] = member
    results = checking.result()
    # The master asks all controllers, and tells if none has listed them.
    if (objects := _result(probing, deadline) or _result(listing, deadline)) is not None:
        report["nodes"] = {name: {**node, "labels": {}} for name, node in objects.items()}
    if service := _result(dns, deadline):
        report["dns"] = service
    if state := _result(coredns, deadline):
        report["coredns"] = state
    if (namespaces := _result(restricting, deadline)) is not None:
        report["restricted"] = namespaces
    if records := _result(files, deadline):
        report["files"] = records
    # The master reports the unfinished adoption, with its next command.
    previous = [
        name for name, component in components.items() if adoption.pending(component) and not disk.is_installed(component)
    ]
    report["components"] = {name: _state(name, results[name], report.get("etcd")) for name in components}
    report["components"] |= dict.fromkeys(previous, NOT_ADOPTED)
    report["drift"] = {name: reason for name, reason in report["drift"].items() if name not in previous}
    report["findings"] = [check.finding for name, check in results.items() if check.finding and name not in previous] + findings
    return report


def _probe(
    cfg: ControllerConfig, listing: concurrent.futures.Future[dict[str, NodeObject]], timeout_s: float | None
) -> dict[str, NodeObject]:
    """Probe the listed Nodes. The declared ones come first, because the master may not ask about the others."""
    objects = listing.result()
    kubelets = dict.fromkeys([*(node.name for node in workers.declared(cfg).values()), *objects])
    return probes.probed(cfg["components"][API], objects, kubelets, timeout_s / 2 if timeout_s else probes.LIMIT_S)


def _result(future: concurrent.futures.Future[T] | None, deadline: Deadline | None) -> T | None:
    """Return the result of a request to the API; None if it has failed, or has not ended by the ``deadline``."""
    with suppress(CommandExecutionError, OSError, concurrent.futures.TimeoutError):
        return future.result(deadline.left_s if deadline else None) if future else None
    return None


def _list_backups(report: Diagnosis, directory: str) -> None:
    listing = backups.scan(directory)
    report["backups"], report["notes"] = listing["sizes"], listing["notes"]


def _name_edits(report: Diagnosis, components: Components) -> None:
    paths = [path for component in components.values() for path in edits.of_component(component)]
    report["edited"] = paths + (edits.of_endpoint(vip.home(components[API]), vip.UNITS) if API in components else [])


def _state(name: str, check: Check, member: EtcdStatus | None) -> str:
    if check.finding:
        return "unknown" if check.finding.cause in causes.UNKNOWN else "FAILED"
    if name == "etcd" and member:
        return member["role"]
    if check.leader is not None:
        return "leader" if check.leader == socket.gethostname() else "standby"
    return "ready"


def _member(component: Component) -> EtcdStatus | None:
    """Return the status of this controller's member. It tells that at once, also without a quorum."""
    if processes.of_unit(component["name"]).state == "active":
        with suppress(CommandExecutionError):  # the checks report it
            status = etcdctl.status(component, etcdctl.environment(component))
            usage, leads = space.of(status), status.get("leader") == status["header"]["member_id"]
            role = "leader" if leads else "learner" if status.get("isLearner") else "follower"
            return {"role": role, "has_leader": bool(status.get("leader")), "size": usage.size, "quota": usage.quota}
    return None
