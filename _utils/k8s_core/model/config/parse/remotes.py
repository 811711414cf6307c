"""This module interprets the options of rclone's remotes. No message shows a value, because most are credentials."""

import posixpath
import re
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.config.schema import PILLAR

Remotes = Mapping[str, Any]

# Options that rclone reads only in obscured form: those with IsPassword in `rclone config providers`.
PASSWORD = re.compile(r"pass|password2?|key_file_pass|library_key|(api|file|folder|mailbox|plex)_password")
# The form of what `rclone obscure` prints, or a value that is encrypted for the master.
OBSCURED = re.compile(r"^[A-Za-z0-9_-]{23,}$|-----BEGIN PGP MESSAGE|^NACL\[")
CREDENTIAL = re.compile(r"(.*_)?(key|key_id|pass|password2?|secret|token|user|username|account|tenant|id)")
WRAPPERS = ("alias", "cache", "chunker", "compress", "crypt", "hasher")  # their option `remote` names another place
FILE_SERVERS = {"ftp": 21, "sftp": 22}  # with their ports; a path without a slash begins in the user's home
LOCATION = ("endpoint", "host", "url", "account", "auth", "tenant", "namespace", "drive_id", "team_drive", "root_folder_id")
REMOTE = re.compile(r"(\w[\w-]*):(.*)", re.S)


def notes(remotes: Remotes) -> Iterator[str]:
    """Yield a note for each option that rclone would not read as it was meant."""
    for name, options in remotes.items():
        for option, value in (options or {}).items():
            here = f"{PILLAR}:backups:remotes:{name}:{option}"
            is_password = PASSWORD.fullmatch(option) or (options["type"], option) == ("netstorage", "secret")
            if is_password and value not in (None, "") and not OBSCURED.search(str(value)):
                yield f"{here}: rclone takes no password in plain text. Write what `rclone obscure -` prints when you type it."
            elif isinstance(value, (int, float)) and CREDENTIAL.fullmatch(option) and not re.match(r"(use|ask|no)_", option):
                yield f"{here}: YAML reads this as a number or boolean, and may have changed it, as 007 to 7. Quote it."
            elif option == "remote" and (match := REMOTE.fullmatch(str(value))) and not remotes.get(match[1]):
                yield f"{here}: names a remote that is not declared. Add it to {PILLAR}:backups:remotes."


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
