"""
This module tells whether the SLS files of a controller would change anything. For the components, ``decision.due`` tells that.

A dry run of the SLS files would take longer than the rest of a survey. So each function here walks the same lists of the
configuration as the SLS of its name. tests/render/test_drift.py fails unless it checks each state, with the same arguments.
"""

import grp
import json
import os
import pwd
import stat
from collections.abc import Callable

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.backup import program
from k8s_core.machine.cluster import cluster_info, objects
from k8s_core.machine.etcd import hold
from k8s_core.machine.generation import binaries
from k8s_core.machine.preflight import address, directories
from k8s_core.machine.probe import vip
from k8s_core.machine.report import health
from k8s_core.machine.rollout import balancer
from k8s_core.model.config.derive import schedule
from k8s_core.model.config.grammar import oncalendar
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import ControllerConfig
from k8s_core.model.formats import rclone
from k8s_core.model.util.job import Job
from k8s_core.system import files, pillar, processes

NEEDRESTART = "/etc/needrestart"


def is_converged(job: Job, config: ControllerConfig) -> bool:
    """Return False also if that is not known: the state run then reports why."""
    with suppress(CommandExecutionError, OSError, KeyError):  # the last for an account that does not exist
        return not any(check(job, config) for check in SLS.values())
    return False


def differs(job: Job, config: ControllerConfig, sls: str) -> bool:
    """Return False also if that is not known."""
    with suppress(CommandExecutionError, OSError):
        return SLS[sls](job, config)
    return False


def has_other_backup_settings(config: ControllerConfig) -> bool:
    """Tell whether the key ``backups`` differs from the one with which scheduled backups were set up."""
    path = f"{config['conf_dir']}/{schedule.SETTINGS}"
    if not (stored := files.load(path).get("backups")):  # earlier releases had no schedule by default, so that is no edit
        return config["backups"]["schedule"] not in ("", oncalendar.DAILY)
    if not config["backups"]["schedule"]:
        return True
    return any(stored.get(key, value) != value for key, value in json.loads(config["scheduled"][path])["backups"].items())


def _binaries(job: Job, config: ControllerConfig) -> bool:
    return any(map(binaries.stale, config["releases"])) or any(
        binaries.link_conflict(download)
        or binaries.missing(download, update_record=False)
        or binaries.wrong_permissions(download)
        or binaries.untrusted(download)
        for download in config["downloads"]
    )


def _preflight(job: Job, config: ControllerConfig) -> bool:
    hold.refuse_if_held(config["components"])
    if any(directories.untrusted_homes(config["components"])):
        return True
    endpoint, ignore = config["endpoint"], config["rollout"]["ignore"]
    if not endpoint["managed"]:
        return False
    peers, live_port = vip.peers(config["components"][API], ()), vip.live(config["components"][API]).get("port")
    return bool(address.refusals(endpoint["address"], config["interface"], peers, endpoint["port"], live_port, ignore))


def _prepare(job: Job, config: ControllerConfig) -> bool:
    for component in config["components"].values():
        grp.getgrnam(component["group"])
        pwd.getpwnam(component["user"])
    exemption = f"{NEEDRESTART}/conf.d/kubernetes_controller.conf"
    return (
        not os.path.isdir(logs := config["log_dir"])
        or (not os.path.islink(logs) and not os.stat(logs).st_mode & stat.S_IXOTH)  # Salt leaves a link's target alone
        or (os.path.isdir(NEEDRESTART) and not files.has(exemption, config["needrestart"], 0o644))
        or not all(job.functions["cmd.which"](name) for names in config["packages"].values() for name in names)
    )


def _objects(job: Job, config: ControllerConfig) -> bool:
    if not (api := config["components"].get(API)):
        return False
    documents = config["objects"].values()
    is_declared = any(document["metadata"]["name"] == "cluster-info" for document in documents)
    with suppress(CommandExecutionError):  # as for a kind that the cluster does not have yet
        is_changed = not config["holds_edits"] and any(objects.differences(api, document) for document in documents)
        return is_changed or (not is_declared and cluster_info.updated_kubeconfig(api) is not None)
    return True


def _links(job: Job, config: ControllerConfig) -> bool:
    moved = filter(binaries.links, config["downloads"])
    return any(download["mode"] == "automatic" or not binaries.awaited(download) for download in moved)


def _endpoint(job: Job, config: ControllerConfig) -> bool:
    if config["rollout"]["mode"] != "automatic":
        return False
    if not config["endpoint"]["managed"]:
        return os.path.isfile("/etc/systemd/system/kubernetes-keepalived.service")
    if vip.is_unknown(api := config["components"][API]):
        return False
    return bool(balancer.compare(api, balancer.contents(api, {**config["balancer"], "peers": vip.peers(api, ())})))


def _backups(job: Job, config: ControllerConfig) -> bool:
    backups, unit = config["backups"], os.path.basename(schedule.UNIT)
    if config["holds_edits"]:
        return False
    if not backups["schedule"]:
        return os.path.isfile(f"{schedule.UNIT}.timer")
    texts, credentials = dict(config["scheduled"]), f"{config['conf_dir']}/{schedule.RCLONE}"
    if backups["destination"]:
        texts[credentials] = rclone.config(pillar.remotes(job))
    return (
        not all(files.has(path, text, 0o600) for path, text in texts.items())
        or (not backups["destination"] and os.path.lexists(credentials))
        or bool(program.outdated(config["conf_dir"], masterless=not job.has_master))
        or any(processes.needs_reload(f"{unit}.{kind}") for kind in ("service", "timer"))
        or not processes.is_scheduled(f"{unit}.timer")
    )


def _health(job: Job, config: ControllerConfig) -> bool:
    checks, findings = health.wait(config["components"], config["endpoint"], 0)
    return bool(findings) or not all(check.ok for check in checks.values())


SLS: dict[str, Callable[[Job, ControllerConfig], bool]] = {
    check.__name__.removeprefix("_"): check
    for check in (_binaries, _preflight, _prepare, _objects, _links, _endpoint, _backups, _health)
}
