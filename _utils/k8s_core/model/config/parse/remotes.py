"""This module interprets the options of rclone's remotes."""

import posixpath
import re
from collections.abc import Mapping
from typing import Any

Remotes = Mapping[str, Any]

WRAPPERS = ("alias", "cache", "chunker", "compress", "crypt", "hasher")  # their option `remote` names another place
FILE_SERVERS = {"ftp": 21, "sftp": 22}  # with their ports; a path without a slash begins in the user's home
LOCATION = ("endpoint", "host", "url", "account", "auth", "tenant", "namespace", "drive_id", "team_drive", "root_folder_id")
REMOTE = re.compile(r"(\w[\w-]*):(.*)", re.S)


def location(destination: str, remotes: Remotes) -> tuple[str, ...]:
    """Return a canonical form of a destination, which is equal for the same location under different remote names."""
    for _ in range(len(remotes) + 1):  # wrappers may form a circle
        match = REMOTE.fullmatch(destination)
        if not match:
            return (posixpath.normpath(f"/{destination.lstrip('/')}"),)
        name, path = match.groups()
        options = remotes[name] if isinstance(remotes.get(name), Mapping) else {"type": name}
        kind = str(options.get("type"))
        if kind not in ("alias", "local"):
            break
        destination = f"{options.get('remote', '')}/{path}"
    server = [re.sub(r"^https?://", "", str(options.get(option) or "").lower()).rstrip("/") for option in LOCATION]
    if kind in FILE_SERVERS:
        server += [str(options.get("port") or FILE_SERVERS[kind]), "/" if path.startswith("/") else str(options.get("user"))]
    elif kind in WRAPPERS:
        server += [*location(str(options.get("remote")), {}), str(options.get("password"))]
    elif kind not in ("s3", "b2", "google cloud storage", "gcs"):  # a bucket's name does not depend on who asks
        server += [str(options.get(option)) for option in ("user", "username", "token", "sas_url")]
    return (kind, *server, posixpath.normpath(f"/{path.lstrip('/')}"))
