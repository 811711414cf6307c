"""When the last scheduled backup was taken, as the controllers tell each other by a key in etcd."""

import json
import os
import time
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import log_ignored
from k8s_core.model.config import schedule
from k8s_core.model.config.rows import NodeConfig
from k8s_core.node.etcd import etcdctl

HOUR_S = 3600
AHEAD_S = 60  # how far another clock may be ahead; as in backup.sh


def last(cfg: NodeConfig) -> dict[str, Any]:
    """
    Return the last scheduled backup that came to its end: ``at`` (seconds since the epoch), ``node``, ``file``; {} for none.
    Raises FormulaError if etcd cannot be asked.
    """
    row = cfg["components"].get("kube-apiserver") or next(iter(cfg["components"].values()))
    place = schedule.key(row["turn"]["key"])
    try:
        backup = json.loads(etcdctl.get(row, place).get(place, "{}"))
    except ValueError as exc:
        log_ignored(exc)
        return {}
    return backup if isinstance(backup, dict) and isinstance(backup.get("at"), (int, float)) else {}


def state(cfg: NodeConfig) -> tuple[bool, str] | None:
    """Return whether there is a new enough backup, and a sentence on it; None if the pillar declares none."""
    if not cfg["backups"]["schedule"] or not cfg["components"]:
        return None
    try:
        backup = last(cfg)
    except CommandExecutionError as exc:
        return False, f"not known when the last one was taken: {exc}"
    try:
        since = os.stat(f"{schedule.UNIT}.timer").st_mtime
    except OSError as exc:
        log_ignored(exc)
        return False, "none is scheduled on this node yet. Apply kubernetes_controller here"
    return assess(backup, since, time.time(), cfg["backups"]["max_age_h"])


def assess(backup: dict[str, Any], since: float, now: float, max_age_h: float) -> tuple[bool, str]:
    """
    Return whether the last backup is new enough, and a sentence on it.

    since
        When the schedule was declared (seconds since the epoch): until its first backup is due none is missing.
    now
        Seconds since the epoch.
    """
    newest = backup.get("at", 0)
    message = (
        f"{(now - newest) / HOUR_S:.1f} h old: {backup.get('file')} on {backup.get('node')}" if newest else "none was taken yet"
    )
    if newest > now + AHEAD_S:
        message = f"the last one ({backup.get('file')}) is dated in the future. Check the clock of {backup.get('node')}"
    past = [moment for moment in (newest, since) if moment <= now + AHEAD_S]
    ok = now - max(past, default=0) <= max_age_h * HOUR_S
    more = (
        f" (kubernetes_controller:backups:max_age_h: {max_age_h}). `journalctl -u kubernetes-backup` on the controllers says why"
    )
    return ok, message + ("" if ok else more)
