"""Collect the metrics of a controller. They are apart from ``metrics``, so that a worker's jobs need not import its checks."""

import time
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import ConfigError, suppress
from k8s_core.machine.backup import records, scheduled
from k8s_core.machine.clients.apiserver import Client
from k8s_core.machine.cluster import dns_server, manifest_records, nodes, policies, probes
from k8s_core.machine.generation import difference, disk, store
from k8s_core.machine.operations import leftovers
from k8s_core.machine.probe import space, vip
from k8s_core.machine.report import health
from k8s_core.machine.report.metrics import Metric, formatted
from k8s_core.model.adoption.leftovers import COMPONENT
from k8s_core.model.config.derive import workers
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components, ControllerConfig
from k8s_core.model.controllers import tasks
from k8s_core.model.nodes import dns_change, dns_health, node_health
from k8s_core.model.nodes.node_health import Impact
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.pki import pem
from k8s_core.model.util.job import Job
from k8s_core.model.util.units import MIB
from k8s_core.system import deployed, files, observations, pillar, salt_minion
from k8s_core.system.pki import expiry
from k8s_core.system.salt_minion import ERRORS

DAY_S = 24 * 3600


@observations.once()
def text(job: Job) -> str:
    """Return this controller's health as metrics, with what its API server reports of the nodes; see ``k8s_health.metrics``."""
    return formatted([*_collected(job), Metric("asked_timestamp_seconds", {}, round(time.time()))])


def _collected(job: Job) -> Iterable[Metric]:
    present = salt_minion.refresh(job)  # generations are compared with what it has
    try:
        cfg = pillar.valid(job)
    except ConfigError:
        yield Metric("healthy", {"check": "pillar"}, False)
        return
    # This check and the metrics of generations are about the next deploy, so they follow the pillar.
    edits, wanted = deployed.edits(job, present), cfg["components"]
    if edits["pending"] or not edits["has_own"]:
        wanted = pillar.components(replace(job, is_function=False))
    yield Metric("healthy", {"check": "pillar"}, ERRORS not in present and (bool(wanted) or not cfg["components"]))
    for name, check in health.run(cfg).items():
        yield Metric("healthy", {"check": name}, check.ok)
    if cfg["endpoint"]["managed"]:
        address = cfg["endpoint"]["address"]
        with suppress(OSError):  # the check "endpoint" reports it
            yield Metric("endpoint_holders", {"address": address}, len(vip.holders(address, cfg["components"][API])))
    if cfg["components"]:
        with suppress(CommandExecutionError, OSError):  # the check "last backup" reports it
            yield from _of_tasks(cfg)
    if API in cfg["components"]:
        with suppress(CommandExecutionError, OSError):  # the check of the API server reports it
            objects = nodes.listed(cfg["components"][API], probe=True)
            yield from _of_nodes(cfg, objects)
            yield from of_add_ons(cfg, objects)
    yield from _of_generations(wanted or cfg["components"])
    for component, endings in expiry.expiry(cfg["components"]).items():
        for file, facts in endings.items():
            if (days := expiry.days_left(facts)) is not None:
                yield Metric("certificate_remaining_seconds", {"component": component, "file": file}, days * DAY_S)
    if API in cfg["components"] and leftovers.is_watched():
        yield from _of_leftovers(cfg["components"][API])


def _of_leftovers(api: Component) -> Iterable[Metric]:
    authorities = [files.text(f"{api['home']}/live/{name}") for name in ("ca.crt", "etcd-ca.crt", "front-proxy-ca.crt")]
    for leftover in leftovers.find():
        if pem.signed_by(leftover["certificate"], authorities):
            copies = [leftover["certificate"], *leftovers.held_certificates(leftover)]
            days = (min(pem.certificates(copy)[0].not_valid_after_utc for copy in copies).timestamp() - time.time()) // DAY_S
            yield Metric("certificate_remaining_seconds", {"component": COMPONENT, "file": leftover["path"]}, int(days) * DAY_S)


def _of_nodes(cfg: ControllerConfig, objects: dict[str, NodeObject]) -> Iterable[Metric]:
    api, declared = cfg["components"][API], [entry.name for entry in workers.declared(cfg).values()]
    for name in dict.fromkeys([*declared, *objects]):
        is_fit = name in objects and node_health.impact(node_health.of_object(objects[name])) < Impact.UNFIT
        yield Metric("node_ready", {"node": name}, is_fit)
    for name, node in probes.probed(api, objects, declared).items():
        yield Metric("node_sandbox_failing", {"node": name}, bool(node["probes"][node_health.SANDBOX]))
        for check, error in (node_health.of_object(node) | node["probes"]).items():
            yield Metric("node_check_passed", {"node": name, "check": check}, not error)
    if (service := probes.dns(api, placeholders.values(cfg, None)["dns_ip"]))["name"]:
        yield Metric("dns_ready_endpoints", {}, service["ready"])
    for namespace in policies.restricted(api):
        yield Metric("namespace_restricted", {"pod_namespace": namespace}, 1)


def of_add_ons(cfg: ControllerConfig, objects: Mapping[str, NodeObject]) -> Iterable[Metric]:
    """Yield what the API shows of CoreDNS and of the files of manifests. Raises FormulaError."""
    api = cfg["components"][API]
    if cfg["flannel"]["managed"]:  # only a node knows whether it has kube-router, and only a controller has the pillar
        yield Metric("network_policy_wanted", {}, cfg["flannel"]["network_policy"] != "ignore")
    if cfg["coredns"]["managed"]:
        state = dns_server.state(api)
        failing = [*dns_health.of_pods(state, dns_change.places(objects, ()), is_cured_by_deploy=False)]
        yield Metric("coredns_healthy", {"check": "pods"}, not failing)
        yield Metric("coredns_healthy", {"check": "last change"}, not dns_health.is_unfinished(state))
    if cfg["manifests"]:
        with Client(api) as client:
            stored = manifest_records.load(client)
        for name in cfg["manifests"]:
            yield Metric("file_unproven", {"file": name}, name in stored and stored[name].record.is_unproven)


def _of_tasks(cfg: ControllerConfig) -> Iterable[Metric]:
    entries, now = scheduled.read(cfg), time.time()
    if cfg["backups"]["schedule"]:
        yield Metric("backup_timestamp_seconds", {}, entries[records.TAKEN].get("at", 0))
        if entries[records.PROVEN] or scheduled.have_keys(cfg):
            yield Metric("proven_backup_timestamp_seconds", {}, entries[records.PROVEN].get("at", 0))
    for name, state in scheduled.states(cfg, entries, now).items():
        yield Metric("task_success_timestamp_seconds", {"task": name}, round(state["succeeded"]))
        if state["schedule"]:
            yield Metric("task_due_timestamp_seconds", {"task": name}, round(state["due"]))
            yield Metric("task_failed", {"task": name}, bool(tasks.failure(state, now)))


def _of_generations(components: Components) -> Iterable[Metric]:
    """Yield what the disk shows of each component: its release, and whether it differs from the declaration."""
    for name, component in components.items():
        links, labels = disk.links(component["home"]), {"component": name}
        yield Metric("release_info", {**labels, "release": disk.release(component["home"]) or ""}, 1)
        changes = _changes(component)
        wanted = disk.digest_in(str(changes.get("generation", {}).get("new")))
        yield Metric("pending", labels, bool(changes))
        yield Metric("failed", labels, wanted in store.failures(component["home"]))
        yield Metric("cut_off", labels, links["live"] != links["good"])
        for directory, free in space.free_mib(component).items():
            yield Metric("free_bytes", {**labels, "directory": directory}, free * MIB)


def _changes(component: Component) -> dict[str, Any]:
    """Return how the declaration differs from what is live. If it cannot be built yet, for want of its release, it differs."""
    with suppress(CommandExecutionError, OSError):
        return difference.differences(component)
    return {"declared": "cannot be built yet"}
