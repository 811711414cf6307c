"""Finds the master's tasks that no timer starts, and the command that sets them up on this master."""

import os
import shlex
import urllib.parse
from collections.abc import Mapping
from typing import Any

from k8s_core.master.state import gitfs, task_log, timers
from k8s_core.model.controllers import tasks
from k8s_core.model.controllers.causes import Cause, Finding, Problem

TOOL, OPTION = "tools/configure-master", "--tasks-only"
CONSEQUENCES = {
    tasks.RENEWAL: "Certificates expire.",
    tasks.MASTER_BACKUP: "The master takes no backups.",
    tasks.DRILL: "Nothing tests the backups.",
}


def problems(opts: Mapping[str, Any], log: task_log.TaskLog) -> list[Problem]:
    """Return a problem if the cluster needs a task that has no enabled timer, and that nobody has turned off."""
    names = [name for name in timers.missing(task_log.settings(opts)) if log.applies(name)]
    if not names:
        return []
    detail = " ".join([f"No timer is enabled for: {', '.join(names)}.", *(CONSEQUENCES[name] for name in names)])
    return [Finding(Cause.TIMER_MISSING, detail).problem("master") | {"next": command(opts)}]


def command(opts: Mapping[str, Any]) -> str:
    """Return the command that sets up the timers. With gitfs, the master has no copy of the tool, so the command fetches one."""
    roots = [root for paths in (opts.get("file_roots") or {}).values() for root in paths]
    paths = [os.path.join(root, package, TOOL) for root in roots for package in ("", "kubernetes_controller")]
    config_dir = os.path.dirname(opts.get("conf_file") or "")
    options = OPTION if config_dir in ("", "/etc/salt") else shlex.join([OPTION, f"--config-dir={config_dir}"])
    if path := next(filter(os.path.isfile, paths), ""):
        return f"{shlex.quote(path)} {options}"
    if not (source := gitfs.source(opts)):
        return f"{TOOL} {options}"
    steps = [
        "clone=$(mktemp -d)",
        f"git clone --quiet {shlex.quote(_without_login(source.url))} $clone",
        f"git -C $clone checkout --quiet {shlex.quote(source.ref)}",
        f"$clone/{TOOL} {options}",
        "rm -rf $clone",
    ]
    return " && ".join(steps)


def _without_login(url: str) -> str:
    """Return a URL without the user and password of HTTP, either of which may be a token. Git asks for them."""
    parts = urllib.parse.urlsplit(url)
    return parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl() if parts.scheme in ("http", "https") else url
