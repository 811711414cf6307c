"""A controller's part of ``k8s_rollout.status``."""

import concurrent.futures
import contextvars
import math
import socket
import time

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.model import causes
from k8s_core.model.causes import Cause, Finding
from k8s_core.model.config.schema import API_CLIENTS
from k8s_core.model.config.types import Component
from k8s_core.model.status import Diagnosis, EtcdStatus
from k8s_core.node.backup import scheduled
from k8s_core.node.clients import etcdctl
from k8s_core.node.clients.readiness import Answer
from k8s_core.node.etcd import exchange, quota
from k8s_core.node.generation import disk
from k8s_core.node.probe import checks
from k8s_core.node.report import health
from k8s_core.node.rollout import decision
from k8s_core.system import backups, pillar, processes, rendering
from k8s_core.system.pki import expiry

LEAST_S = 3  # for the checks, however long the pillar took


def diagnose(timeout_s: float | None) -> Diagnosis:
    started, present = time.monotonic(), pillar.refresh()
    errors = rendering.faults(present, []) if rendering.ERRORS in present else pillar.load(pillar=present).get("errors")
    if errors:
        return {"findings": [Finding(Cause.INVALID_PILLAR, error) for error in errors]}
    cfg = pillar.valid(pillar=present)
    components, remaining_s = cfg["components"], timeout_s and max(timeout_s - (time.monotonic() - started), LEAST_S)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        future = pool.submit(contextvars.copy_context().run, health.answers, cfg, remaining_s, (remaining_s or math.inf) / 2)
        report: Diagnosis = {
            "drift": {name: reason for name, component in components.items() if (reason := decision.drift(component))},
            "releases": {name: release for name, component in components.items() if (release := disk.release(component["home"]))},
            "certificates": expiry.expiry(components),
            "restore": exchange.last_note(components),
        }
        findings = checks.attempt("the local backups", lambda: _list_backups(report, cfg["backups"]["directory"]))
        with suppress(CommandExecutionError, OSError):  # the checks report it
            report["tasks"] = scheduled.states(cfg, scheduled.read(cfg), time.time()) if components else {}
        if "etcd" in components and (member := _member(components["etcd"])):
            report["etcd"] = member
        answers = future.result()
    report["components"] = {name: _state(name, answers[name], report.get("etcd")) for name in components}
    report["findings"] = [answer.finding for answer in answers.values() if answer.finding] + findings
    return report


def _list_backups(report: Diagnosis, directory: str) -> None:
    listing = backups.scan(directory)
    report["backups"], report["notes"] = listing["sizes"], listing["notes"]


def _state(name: str, answer: Answer, member: EtcdStatus | None) -> str:
    if not answer.ok:
        return "unknown" if answer.finding and answer.finding.cause in causes.UNKNOWN else "FAILED"
    if name == "etcd" and member:
        return member["role"]
    if name in API_CLIENTS and "leader " in answer.message:
        return "leader" if answer.message.endswith(f"leader {socket.gethostname()}") else "standby"
    return "ready"


def _member(component: Component) -> EtcdStatus | None:
    """A member tells this at once, also without a quorum."""
    if processes.of_unit(component["name"]).state == "active":
        with suppress(CommandExecutionError):  # the checks report it
            status = etcdctl.status(component, etcdctl.environment(component))
            usage, leads = quota.of(status), status.get("leader") == status["header"]["member_id"]
            role = "leader" if leads else "learner" if status.get("isLearner") else "follower"
            return {"role": role, "has_leader": bool(status.get("leader")), "size": usage.size, "quota": usage.quota}
    return None
