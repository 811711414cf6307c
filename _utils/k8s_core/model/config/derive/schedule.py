"""This module builds the files of scheduled backups: a systemd timer, its service, and the settings that each run reads."""

import hashlib
import json
from typing import Any, TypedDict

from k8s_core.model.config.schema import API
from k8s_core.model.config.sections import Backups, Shared
from k8s_core.model.config.types import Components
from k8s_core.model.formats import systemd
from k8s_core.model.util import net

UNIT = "/etc/systemd/system/kubernetes-backup"
# These files are in conf_dir: the master's encrypted keys and pillar, the remotes, the settings, the program, and its launcher.
KEYS, RCLONE, SETTINGS, PROGRAM, LAUNCHER = "backup-keys.tar", "backup-rclone.conf", "backup.json", "backup.pyz", "backup.sh"
DELAY_S = 900  # the longest that a controller waits after the previous one, before it checks whether a backup was taken
SPARE_S = 120  # for a run to report its own timeout, before systemd ends it


class Settings(TypedDict):
    """Describes the content of backup.json, which each scheduled backup reads."""

    node: str
    place: int  # among the controllers, from 0
    controllers: int
    neighbours: list[str]  # the URLs of the other controllers' members, if etcd is managed
    backups: Backups
    client: Any  # the fields of the API server's component that are needed to query etcd
    components: Any  # the fields of each component that are needed to find the keys in use


def files(cfg: Shared, minion: str, components: Components) -> dict[str, str]:
    """Return the text of each file, by its path. The units hold only the times, so other changes need no reload of systemd."""
    backups, place = cfg["backups"], list(cfg["controllers"]).index(minion)
    command = ["/bin/sh", f"{cfg['conf_dir']}/{LAUNCHER}"]
    service = [
        ("Type", "oneshot"),
        ("TimeoutStartSec", place * DELAY_S + backups["timeout_s"] + SPARE_S),
        *{"UMask": "0077", "RuntimeDirectory": "kubernetes-backup", "RuntimeDirectoryMode": "0700"}.items(),
        *{"CPUWeight": 20, "IOWeight": 20, "OOMScoreAdjust": 900}.items(),
        ("ExecStart", systemd.command(command)),
        ("ExecStopPost", "-" + systemd.command([*command, "--ended"])),
    ]
    timer = [("OnCalendar", backups["schedule"]), ("Persistent", "true"), ("AccuracySec", "1s")]
    comment, head = "Written by the formula kubernetes_controller.", [("Description", "Backup of etcd")]
    order = [("After", "network-online.target remote-fs.target etcd.service")]
    return {
        f"{cfg['conf_dir']}/{SETTINGS}": json.dumps(_settings(cfg, minion, components), indent=1, sort_keys=True) + "\n",
        f"{UNIT}.service": systemd.unit(comment, {"Unit": head + order, "Service": service}),
        f"{UNIT}.timer": systemd.unit(comment, {"Unit": head, "Timer": timer, "Install": [("WantedBy", "timers.target")]}),
    }


def packages(backups: Backups, has_master: bool = True) -> list[str]:
    """Return the packages that scheduled backups need. Without a master, they are encrypted only for declared recipients."""
    tools = {"age": has_master or backups["recipients"], "rclone": backups["destination"]}
    return [name for name, is_needed in tools.items() if is_needed and backups["schedule"]]


def without_master(declared: Any) -> Any:
    """Return the pillar of a masterless machine with the default schedule turned off, if its backups could not be encrypted."""
    backups = declared.get("backups") or {} if isinstance(declared, dict) else None
    if not isinstance(backups, dict) or backups.get("recipients") or backups.get("schedule") is not None:
        return declared
    return {**declared, "backups": {**backups, "schedule": "off"}}


def recipients_digest(recipients: list[str]) -> str:
    return hashlib.sha256("".join(f"{key}\n" for key in recipients).encode()).hexdigest()


def _settings(cfg: Shared, minion: str, components: Components) -> Settings:
    etcd, member = cfg["etcd"], components.get("etcd")
    client = {
        "name": API,
        "home": cfg["conf_dir"],
        "api": {"home": cfg["conf_dir"]},
        "address": cfg["controllers"][minion],
        "etcdctl": f"{etcd['release_dir']}/{etcd['release']}/bin/etcdctl",
        "turn": {"key": cfg["rollout"]["turn"]["key"]},
    }
    holders = {
        name: {"home": component["home"], "files": {file: _references(source) for file, source in component["files"].items()}}
        for name, component in components.items()
    }
    return {
        "node": minion,
        "place": list(cfg["controllers"]).index(minion),
        "controllers": len(cfg["controllers"]),
        "neighbours": [net.url(address, member["port"]) for address in member["neighbours"].values()] if member else [],
        "backups": cfg["backups"],
        "client": client,
        "components": holders,
    }


def _references(source: Any) -> dict[str, Any]:
    return {"encryption": []} if "encryption" in source else {"pki": source.get("pki", [])}
