"""The files of scheduled backups: a timer of systemd, its service, and to whom backups are encrypted."""

import posixpath

from k8s_core.model import net
from k8s_core.model.config.flags import as_text
from k8s_core.model.config.sections import Shared
from k8s_core.model.formats import systemd

UNIT = "/etc/systemd/system/kubernetes-backup"
KEYS, RCLONE = "backup-keys.tar", "backup-rclone.conf"  # in conf_dir: the master's part, and the remotes
DELAY_S = 900  # each controller looks so much later than the one before it whether there is a new backup


def files(cfg: Shared, minion: str) -> dict[str, str]:
    """
    Return the text of each file, by its path.

    minion
        Id of the controller.
    """
    backups, etcd, place = cfg["backups"], cfg["etcd"], list(cfg["controllers"]).index(minion)
    recipients_file = f"{cfg['conf_dir']}/backup-recipients"
    environment = {
        "NODE": minion,
        "ADDRESS": net.bracketed(cfg["controllers"][minion]),  # as in a URL
        "DELAY_S": place * DELAY_S,
        "API": cfg["conf_dir"],
        "TOOLS": f"{etcd['release_dir']}/{etcd['release']}/bin",
        "KEY": key(cfg["rollout"]["turn"]["key"]),
        "DIRECTORY": backups["directory"],
        "KEEP": backups["keep"],
        "RECIPIENTS": recipients_file,
        "MASTER_PART": f"{cfg['conf_dir']}/{KEYS}",
        "DESTINATION": backups["destination"],
        "RCLONE_CONFIG": f"{cfg['conf_dir']}/{RCLONE}",
        "COMMAND": backups["command"],
    }
    service = [
        ("Type", "oneshot"),
        *(("Environment", systemd.literal(f"{name}={as_text(value)}")) for name, value in environment.items()),
        *{"CPUWeight": 20, "IOWeight": 20, "OOMScoreAdjust": 900}.items(),
        ("ExecStart", systemd.command(["/bin/sh", f"{cfg['conf_dir']}/backup.sh"])),
    ]
    timer = [("OnCalendar", backups["schedule"]), ("Persistent", "true"), ("AccuracySec", "1s")]
    comment, head = "Written by the formula kubernetes_controller.", {"Unit": [("Description", "Backup of etcd")]}
    return {
        recipients_file: recipients(backups["recipients"]),
        f"{UNIT}.service": systemd.unit(comment, {**head, "Service": service}),
        f"{UNIT}.timer": systemd.unit(comment, {**head, "Timer": timer, "Install": [("WantedBy", "timers.target")]}),
    }


def recipients(keys: list[str]) -> str:
    return "".join(f"{key}\n" for key in keys)


def key(turn: str) -> str:
    """Return the key in etcd that tells of the last backup, beside that of the turn."""
    return f"{posixpath.dirname(turn)}/backup"
