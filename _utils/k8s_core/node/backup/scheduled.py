"""
The scheduled backups as a controller sees them: the master's part that it keeps for them, and the last ones that were taken
and proven, which the controllers tell each other by keys in etcd.
"""

import hashlib
import json
import os
import tarfile
import time
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import log_ignored, suppress
from k8s_core.model import backup
from k8s_core.model.config import schedule
from k8s_core.model.config.rows import NodeConfig, Row
from k8s_core.node.etcd import etcdctl
from k8s_core.system import files

HOUR_S = 3600
AHEAD_S = 60  # how far another clock may be ahead; as in backup.sh
PROVEN = "-proven"  # after the key of the last backup
Entry = dict[str, Any]  # ``at``: when a backup was made, in seconds since the epoch; ``file``; of a scheduled one, ``node``
Verdict = tuple[bool, str]


def keys_path(cfg: NodeConfig) -> str:
    return os.path.join(cfg["conf_dir"], schedule.KEYS)


def keys_digest(cfg: NodeConfig) -> str:
    """Return by what the master knows the content of its part; "" if this node has none, or a damaged one."""
    with suppress(OSError, tarfile.TarError, KeyError, ValueError), tarfile.open(keys_path(cfg)) as archive:
        members = {member.name: file.read() for member in archive if (file := archive.extractfile(member))}
        signature = json.loads(members[backup.SIGNATURE])
        return str(signature["content"]) if hashlib.sha256(members[backup.KEYS]).hexdigest() == signature["sha256"] else ""
    return ""


def last(cfg: NodeConfig) -> tuple[Entry, Entry]:
    """Return the last scheduled backup that came to its end, and the last proven one. Raises FormulaError if etcd is silent."""
    key = schedule.key(_row(cfg)["turn"]["key"])
    values = etcdctl.get(_row(cfg), key)
    return _entry(values.get(key, "")), _entry(values.get(key + PROVEN, ""))


def record_proof(cfg: NodeConfig, file: str, made: float, proven: str) -> None:
    """Note that a backup passed a drill. The drill of an older one does not replace that of a newer one."""
    directory, name = cfg["backups"]["directory"], file.partition(".")[0]
    if backup.FILE.fullmatch(file) and os.path.exists(os.path.join(directory, file)):
        files.write(os.path.join(directory, name + backup.PROOF), f"{proven}\n")
    if not made < last(cfg)[1].get("at", 0) <= time.time():
        etcdctl.put(_row(cfg), schedule.key(_row(cfg)["turn"]["key"]) + PROVEN, json.dumps({"at": made, "file": file}))


def checks(cfg: NodeConfig) -> dict[str, Verdict]:
    """Return the lines of the health on backups; none if the pillar declares no schedule."""
    backups = cfg["backups"]
    if not backups["schedule"] or not cfg["components"]:
        return {}
    try:
        taken, proven = last(cfg)
        since = os.stat(f"{schedule.UNIT}.timer").st_mtime
    except CommandExecutionError as exc:
        return {"last backup": (False, f"not known when the last one was taken: {exc}")}
    except OSError as exc:
        log_ignored(exc)
        return {"last backup": (False, "none is scheduled on this node yet. Apply kubernetes_controller here")}
    ok, message = assess(taken, since, time.time(), backups["max_age_h"])
    if backups["recipients"] and taken and not backup.is_complete(os.path.basename(str(taken.get("file")))):
        message += ". It has no keys, and cannot rebuild the cluster: `salt-run k8s_rollout.deploy` gives them to later ones"
    proof = assess_proof(proven, since, time.time(), backups["max_proven_age_h"])
    return {"last backup": (ok, message)} | ({"last proven backup": proof} if backups["recipients"] or proven else {})


def assess(taken: Entry, since: float, now: float, max_age_h: float) -> Verdict:
    """``since`` is when the schedule was declared: until its first backup is due, none is missing."""
    newest = taken.get("at", 0)
    message = (
        f"{(now - newest) / HOUR_S:.1f} h old: {taken.get('file')} on {taken.get('node')}" if newest else "none was taken yet"
    )
    if newest > now + AHEAD_S:
        message = f"the last one ({taken.get('file')}) is dated in the future. Check the clock of {taken.get('node')}"
    if _is_recent(newest, since, now, max_age_h):
        return True, message
    advice = "`journalctl -u kubernetes-backup` on the controllers says why"
    return False, f"{message} (kubernetes_controller:backups:max_age_h: {max_age_h}). {advice}"


def assess_proof(proven: Entry, since: float, now: float, max_age_h: float) -> Verdict:
    """With a ``max_age_h`` of 0, any age passes."""
    advice = "Prove the newest: `salt-run k8s_rollout.drill identity=FILE`"
    message = f"{(now - proven['at']) / HOUR_S:.1f} h old: {proven.get('file')}" if proven else "none was proven yet"
    if not max_age_h or _is_recent(proven.get("at", 0), since, now, max_age_h):
        return True, message if proven else f"{message}. {advice}"
    return False, f"{message} (kubernetes_controller:backups:max_proven_age_h: {max_age_h}). {advice}"


def _is_recent(made: float, since: float, now: float, max_age_h: float) -> bool:
    return now - max((moment for moment in (made, since) if moment <= now + AHEAD_S), default=0) <= max_age_h * HOUR_S


def _row(cfg: NodeConfig) -> Row:
    return cfg["components"].get("kube-apiserver") or next(iter(cfg["components"].values()))


def _entry(text: str) -> Entry:
    with suppress(ValueError):
        entry = json.loads(text or "{}")
        return entry if isinstance(entry, dict) and isinstance(entry.get("at"), (int, float)) else {}
    return {}
