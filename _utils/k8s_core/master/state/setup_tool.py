"""Finds the command that runs tools/configure-master on this master, to set up its timers and the identity of its backups."""

import os
import shlex
import urllib.parse
from collections.abc import Mapping
from typing import Any

from k8s_core.master.state import gitfs

TOOL, OPTION = "tools/configure-master", "--tasks-only"


def command(opts: Mapping[str, Any], *more: str) -> str:
    """Return the command that sets up the timers. With gitfs, the master has no copy of the tool, so the command fetches one."""
    roots = [root for paths in (opts.get("file_roots") or {}).values() for root in paths]
    paths = [os.path.join(root, package, TOOL) for root in roots for package in ("", "kubernetes_controller")]
    config_dir = os.path.dirname(opts.get("conf_file") or "")
    place = [] if config_dir in ("", "/etc/salt") else [f"--config-dir={config_dir}"]
    options = shlex.join([OPTION, *place, *more])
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
