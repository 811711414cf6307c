"""Build a controller's response to the survey. The types are in ``model.controllers.status``."""

import glob
import os
from collections.abc import Collection, Mapping
from typing import Any

from cryptography import x509
from salt.exceptions import CommandExecutionError

from k8s_core.errors import ConfigError, FormulaError, suppress
from k8s_core.machine.backup import part
from k8s_core.machine.clients import readiness
from k8s_core.machine.cluster import identity
from k8s_core.machine.etcd import datadir, hold, leader, members, quota
from k8s_core.machine.etcd import survey as etcd_survey
from k8s_core.machine.generation import adoption, binaries, build, cluster_mark, difference, disk, keys
from k8s_core.machine.operations import housekeeping
from k8s_core.machine.preflight import directories
from k8s_core.machine.probe import foreign, triage
from k8s_core.machine.report import drift
from k8s_core.machine.report.health import risks
from k8s_core.machine.rollout import decision
from k8s_core.model.config.derive import pins
from k8s_core.model.config.schema import API, file_fingerprint
from k8s_core.model.config.types import Components, ControllerConfig
from k8s_core.model.controllers import change
from k8s_core.model.controllers.causes import OF_THE_CLUSTER, UNKNOWN
from k8s_core.model.controllers.status import (
    SCHEDULED_BACKUPS,
    SHARED_ADDRESS,
    ControllerStatus,
    Health,
    MemberStatus,
    certificate_identity,
)
from k8s_core.model.etcd import transition
from k8s_core.model.runs.request import OVERRIDES
from k8s_core.model.util.job import Job
from k8s_core.system import deployed, https, observations, outages, pillar, processes, rendering, salt_minion, synced, waiting
from k8s_core.system.pki import expiry
from k8s_core.system.salt_minion import ERRORS

STATE_RUN_S = 600
KUBELET_S, KUBELETS_AT_ONCE = 2, 64


def survey(
    job: Job,
    known: transition.Known | None,
    lost: Collection[str],
    compare: Mapping[str, Any] | None,
    test: bool,
    pending: bool = False,
    wait: bool = False,
    defaults: Mapping[str, dict[str, Any]] | None = None,
) -> ControllerStatus:
    """Return this controller's status. ``survey`` in ``_modules/k8s_controller.py`` documents the arguments."""
    code = synced.installed(job.opts["extension_modules"])
    status: ControllerStatus = {
        "code": code,
        "saltenv": salt_minion.saltenv(job),
        "errors": job.functions["k8s_salt.errors"](),
    }
    own_defaults = (defaults or {}).get(status["saltenv"])
    try:
        present = salt_minion.opened(job, salt_minion.refresh(job))
    except ConfigError as exc:
        return {**status, "errors": [*status["errors"], *exc.errors]}
    if deployed.view(job)["source"] == "deployed":
        status["edits"] = deployed.edits(job, present)
    elif pinned := deployed.pinned(job):
        status["pillar"] = pinned["facts"]
    elif ERRORS in present:  # only the master knows file and line
        return {**status, "errors": rendering.faults(present), "unrendered": True}
    else:
        status["pillar"] = pillar.used(job, present)
    try:
        if "run" in deployed.view(job) and not deployed.pinned(job):
            pillar.pin(job, present, status["pillar"], own_defaults)
    except FormulaError as exc:
        return {**status, "errors": [*status["errors"], str(exc)]}
    if wait and not test:  # after the pillar is pinned, because this may take long
        wait_for_state_runs(job)
    loaded = pillar.load(job, own_defaults, pillar=present)
    if "errors" in loaded:
        is_unrendered = ERRORS in present and "pillar" not in status
        return {**status, "errors": status["errors"] + loaded["errors"], "unrendered": is_unrendered}
    status["is_kept"] = test or pillar.is_kept(job)
    config = pillar.valid(job, pillar=present)
    share = present.get(config["pki"]["pillar"])
    files = share.items() if isinstance(share, dict) else ()
    status["files"] = {name: file_fingerprint(text) for name, text in files if isinstance(text, (str, bytes))}
    status["test"] = job.forbids_changes
    with outages.known(triage.find_outages(config["components"]) if pending and known is None else {}):  # as before a restore
        if not (test or status["test"] or status["errors"]):
            housekeeping.run(job, config["components"])
        return {**status, **_observe(job, config, status, known, lost, compare, pending)}


@observations.once()
def _observe(
    job: Job,
    config: ControllerConfig,
    base: ControllerStatus,
    known: transition.Known | None,
    lost: Collection[str],
    compare: Mapping[str, Any] | None,
    pending: bool,
) -> ControllerStatus:
    status = _components(config)
    if compare is not None and status["live"]:
        status["notes"] = [*status["notes"], *_risks(config, bool(status["health"]["serving"]))]
    status["member"] = standing(job, known, lost) if known is not None else {"down": _is_member_down(config["components"])}
    if compare is not None and not status["due"] and not base["errors"]:
        is_overridden = compare.get(OVERRIDES, {}) not in ({}, {"rollout": config["rollout"]})
        compared = pillar.valid(job, pillar={**job.pillar, **compare}) if is_overridden else config
        status["converged"] = drift.is_converged(job, compared)
    if pending:
        status["untrusted"] = [*directories.untrusted_homes(config["components"])]
    if pending and status["live"] and not base["errors"]:
        status["untrusted"] += filter(None, map(binaries.untrusted, config["downloads"]))
        status["pending"] = _pending(job, config, status["due"], bool(status["health"]["serving"]))
        status["undeployed"] = {name: own for name, own in status["pending"].items() if _may_be_edit(job, config, name)}
        if pillar.is_assumed(job, API) and drift.has_other_backup_settings(config):
            status["undeployed"][SCHEDULED_BACKUPS] = [change.other("settings")]
    return status


def _is_member_down(components: Components) -> bool:
    etcd = components.get("etcd")
    return bool(etcd and outages.at((etcd["address"], etcd["port"])))


def _pending(job: Job, config: ControllerConfig, due: Collection[str], is_serving: bool) -> dict[str, list[change.Alteration]]:
    """Return what differs from the configuration. A component that is only down does not."""
    changes = {name: decision.drift(component) for name, component in config["components"].items() if name in due}
    sections = {"endpoint": SHARED_ADDRESS, "backups": SCHEDULED_BACKUPS}
    if is_serving:  # without a quorum, the API server lets the request for each object wait for a minute
        sections |= {"links": "links", "objects": "objects"}
    changes |= {title: [change.other("settings")] for sls, title in sections.items() if drift.differs(job, config, sls)}
    return {name: own for name, own in changes.items() if own}


def _may_be_edit(job: Job, config: ControllerConfig, name: str) -> bool:
    """Tell whether a difference may come from an edit of the pillar. New keys do not, and neither does damage."""
    if not (component := config["components"].get(name)):
        return name == SHARED_ADDRESS and pillar.is_assumed(job, API)
    if not pillar.is_assumed(job, name):
        return False
    live = disk.target(component["home"], "live")
    with suppress(CommandExecutionError, OSError):
        is_damaged = live and not disk.is_intact(build.as_prepared(component, live), live)
        return not (is_damaged or difference.only_reconnects(component))
    return True


def _risks(config: ControllerConfig, is_serving: bool) -> list[str]:
    """Return the risks. All controllers word a fault of the cluster alike, so that the master prints it once."""
    first = min(config["controllers"])
    findings = [risk for risk in risks(config) if is_serving or risk.cause not in UNKNOWN]  # an outage explains those
    return [risk.explain(first if risk.cause in OF_THE_CLUSTER else config["node"]["id"]) for risk in findings]


def wait_for_state_runs(job: Job) -> None:
    """Wait for other state runs. A highstate, or the last step of a killed run, may be restarting what the survey reports."""
    if len(glob.glob("proc/*", root_dir=job.opts["cachedir"])) != 1:  # a job that is alone need not import Salt's saltutil
        waiting.until(lambda: not job.functions["saltutil.is_running"]("state.*"), STATE_RUN_S, 1)


def _components(config: ControllerConfig) -> ControllerStatus:
    components, homes = config["components"], {API: config["conf_dir"], "etcd": config["etcd"]["conf_dir"]}
    links, stages = {name: disk.links(home) for name, home in homes.items()}, adoption.stages(components)
    return {
        "notes": config.get("notes", []),
        "controllers": config["controllers"],
        "runs": [name for name in homes if _is_active(name) or stages.get(name) == "pending"],
        "missing": [name for name, component in components.items() if not disk.is_installed(component)],
        "stopped": [name for name, component in components.items() if disk.is_installed(component) and not _is_active(name)],
        "live": {name: disk.release(home) for name, home in homes.items() if links[name]["live"]},
        "good": [name for name in homes if links[name]["good"]],
        "programs": [pins.installed(download, binaries.fetched(download)) for download in config["downloads"]],
        "data": "etcd" in components and datadir.has_data(components["etcd"]),
        "keys": keys.in_use(components),
        "backup_keys": part.digest(config["conf_dir"]),
        "due": decision.due(components),
        "health": health(components),
        "restore": hold.last_note(components),
        "adoption": dict(stages),
        "foreign": _foreign(components),
    }


def _foreign(components: Components) -> dict[str, str]:
    with suppress(FormulaError):  # as below
        return {name: error for name, component in components.items() if (error := foreign.process(component))}
    return {}


def _is_active(name: str) -> bool:
    with suppress(FormulaError):  # a machine without systemd runs none, and the preflight refuses it
        return processes.of_unit(name).state in ("active", "reloading")
    return False


def health(components: Components) -> Health:
    api = components.get(API)
    serving = readiness.serves(api) if api and disk.is_installed(api) else None
    return {"serving": serving, "certificates": expiry.expiry(components)}


def cluster(components: Components) -> dict[str, Any]:
    """Return what this controller knows of its cluster: ``members``, ``etcd_cluster``, ``kube_system``."""
    facts: dict[str, Any] = dict(identity.remember(components[API])) if API in components else {}
    if "etcd" in components:
        identity.learn(components["etcd"])  # at the bootstrap, there was no API server to name the cluster
        facts["members"] = members.ids(components["etcd"])
    return {key: facts[key] for key in ("members", "etcd_cluster", "kube_system") if facts.get(key)}


def kubelets(places: Mapping[str, tuple[str, int]]) -> dict[str, dict[str, str]]:
    """Return issuer and serial of the certificate at each worker's address and port. One that does not respond is left out."""
    identities = observations.parallel(lambda worker: _served(places[worker]), places, KUBELETS_AT_ONCE)
    return {worker: facts for worker, facts in identities.items() if facts}


def _served(place: tuple[str, int]) -> dict[str, str]:
    with suppress(https.NoAnswer, ValueError):
        response = https.request(*place, "/healthz", None, whole_s=KUBELET_S)  # not verified: it may have expired
        return certificate_identity(x509.load_der_x509_certificate(response["certificate"] or b""))
    return {}


def standing(job: Job, known: transition.Known, lost: Collection[str]) -> MemberStatus:
    """
    Return the state of this controller's etcd member, and the changes of membership that lead to the declared controllers.

    See ``transition.changes`` for ``known`` and ``lost``. The pillar that a minion caches may have an older mark than the master.
    """
    etcd, changes = pillar.components(job).get("etcd"), []
    expiring = expiry.ends(os.path.join(etcd["home"], "live"), within_days=0) if etcd else {}
    has_expired = any(expiry.days_left(facts) is not None for facts in expiring.values())
    if not etcd or has_expired:  # nobody would respond
        return {"leads": False, "full": False, "ended": has_expired, "changes": []}
    with suppress(CommandExecutionError):
        changes = transition.changes(cluster_mark.controllers(etcd), etcd_survey.survey(etcd), known, lost)
    return {
        "leads": (leads := leader.leads(etcd)),
        "isolated": not leads and leader.is_isolated(etcd),
        "full": any(usage.full for usage in quota.ask(etcd)),
        "ended": False,
        "changes": [{"how": change.how, "minion": change.minion, "said": str(change)} for change in changes],
    }
