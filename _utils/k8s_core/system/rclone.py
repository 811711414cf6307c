"""Run the program rclone, with the remotes of the pillar."""

import configparser
import functools
import math
import os
import re
import shutil
import tempfile
from collections.abc import Mapping, Sequence

from k8s_core.errors import FormulaError
from k8s_core.system import files, proxy, run
from k8s_core.system.waiting import Deadline

OPTIONS = ("--contimeout=10s", "--timeout=2m", "--retries=1", "--low-level-retries=3", "--stats=0")
NOT_FOUND = (3, 4)  # exit statuses for a directory and a file
ENVIRONMENT = re.compile(rf"(?i){proxy.VARIABLE}|HOME|SSL_CERT_\w+|AWS_\w+|SSH_AUTH_SOCK")
HOST_KEYS = (1, 54)  # an older release ignores known_hosts_file, and trusts any host
HINTS = {
    "obscure": "rclone takes a password only as `rclone obscure -` prints it.",
    "AccessDenied": "The key needs s3:ListBucket, s3:GetObject, s3:PutObject and s3:DeleteObject.",
    "NoSuchBucket": "Create the bucket first.",
    "known_hosts": "known_hosts_file must exist on the master and all controllers, and have the server's key.",
    "knownhosts": "known_hosts_file must have the server's key.",
}


class Rclone:
    """
    Calls for one destination. All of them together end within ``timeout_s``.

    ``config`` is the text of a configuration file. Each call gets a copy, as rclone writes to it what it learns of a server.
    Without an ``environment``, rclone gets a part of this process's, and the proxy of the salt-master if that has none.
    """

    def __init__(self, path: str, config: str, timeout_s: float = math.inf, environment: Mapping[str, str] | None = None) -> None:
        self._config, self._deadline = config, Deadline(timeout_s)
        self._remotes, self.local_path = _follow(path, config)
        self._given = environment

    @functools.cached_property
    def _environment(self) -> Mapping[str, str]:
        own = {name: value for name, value in os.environ.items() if ENVIRONMENT.fullmatch(name)}
        return self._given or proxy.completed(own, "salt-master.service")

    def check(self) -> None:
        """Raise FormulaError unless this machine has an rclone that does what the remotes declare."""
        if not shutil.which("rclone"):
            raise FormulaError("rclone is not installed on this machine. Install it, for instance by `apt-get install rclone`.")
        if any("known_hosts_file" in options for options in self._remotes):
            match = re.search(r"v(\d+)\.(\d+)", self.call("version"))
            if match and (int(match[1]), int(match[2])) < HOST_KEYS:
                raise FormulaError(
                    f"rclone {match[0]} on this machine ignores known_hosts_file, and would trust any host. "
                    "Install rclone 1.54 or newer."
                )

    def call(self, *arguments: str, timeout_s: float = 60, tolerated: Sequence[int] = (), digest: bool = False) -> str:
        """Return what rclone prints, or with ``digest`` the SHA-256 of that. Raises FormulaError with rclone's reason."""
        timeout_s = max(round(min(timeout_s, self._deadline.left_s)), 1)
        # Copies are encrypted, and a master that does not run as root has to read what a controller's root wrote.
        script = 'umask 022; "$@" | sha256sum' if digest else 'umask 022; "$@"'
        shell = ["bash", "-o", "pipefail", "-c", script, "bash"]
        with tempfile.TemporaryDirectory() as directory:
            files.write(f"{directory}/rclone.conf", self._config)
            command = [*shell, "rclone", f"--config={directory}/rclone.conf", *OPTIONS, *arguments]
            try:
                process = run.program(command, self._environment, timeout_s)
            except run.CutOff as exc:
                raise FormulaError(f"rclone {arguments[0]} timed out after {timeout_s} s") from exc
        if process.returncode in tolerated:
            return ""
        if process.returncode:
            errors = [line for line in process.stderr.splitlines() if "Failed to" in line] or [run.last_line(process.stderr)]
            reason = re.sub(r"^[\d/]+ [\d:]+ (?:[A-Z]+ *: )?", "", proxy.without_login(errors[-1])).strip()[:400].rstrip(".")
            raise FormulaError(" ".join([f"{reason}.", *[hint for text, hint in HINTS.items() if text in process.stderr][:1]]))
        return process.stdout[:64] if digest else process.stdout


def _follow(path: str, config: str) -> tuple[list[Mapping[str, str]], str]:
    """Return the remotes through which a path leads, and the directory of this machine at which it ends; "" if at none."""
    parser, remotes = configparser.RawConfigParser(strict=False, delimiters=["="]), list[Mapping[str, str]]()
    parser.read_string(config)
    while not path.startswith("/") and len(remotes) <= len(parser.sections()):
        name, _, inner = path.partition(":")
        if not parser.has_section(name):
            break
        remotes.append(options := parser[name])
        if options.get("type") == "local":
            path = os.path.join("/", inner)
        elif "remote" in options:  # alias, crypt and others wrap another one; only an alias keeps the names below
            path = options["remote"]
            if options.get("type") == "alias":
                path += f"/{inner}"
        else:
            break
    return remotes, os.path.normpath(path) if path.startswith("/") else ""
