"""The place off the machines to which backups are copied: a directory, or anything else that rclone reaches."""

import json
import os
import re
import shutil
import tempfile
from collections.abc import Sequence

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.step import Run
from k8s_core.model import backup
from k8s_core.model.formats import rclone
from k8s_core.system import backups, files, run

KEY = "kubernetes_controller:backups:destination"
LOCATION = "destination"
OPTIONS = ("--contimeout=10s", "--timeout=2m", "--retries=1", "--low-level-retries=3", "--stats=0")  # as in backup.sh
TIMEOUT_S, URGENT_S = 6 * 3600, 60  # of one call
NOT_FOUND = 3  # rclone's exit status for a directory
ENVIRONMENT = re.compile(r"(?i)(https?|no)_proxy|HOME|SSL_CERT_\w+|AWS_\w+|SSH_AUTH_SOCK")


class Destination:
    def __init__(self, run: Run, urgent: bool = False) -> None:
        self._timeout_s = URGENT_S if urgent else TIMEOUT_S
        self.path = run.config["backups"]["destination"]
        declared = run.declaration.declared(run.request.cluster, run.request.pillar)  # the configuration has no credentials
        self._config = rclone.config(declared.get("backups", {}).get("remotes") or {})

    def copies(self) -> list[backup.Copy]:
        sizes = self._sizes()
        with tempfile.TemporaryDirectory() as directory:
            if sizes:
                notes = [f"--include=*Z{suffix}" for suffix in (backup.INDEX, backup.PROOF)]
                self._rclone("copy", "--max-depth=1", "--max-size=4k", *notes, self.path, directory)
            return backup.copies(LOCATION, self.path, sizes, backups.scan(directory)["notes"])

    def upload(self, path: str) -> str:
        """Copy a file, read it back, and return its path there. One that differs is removed."""
        directory, name = os.path.split(path)
        target = backup.join(self.path, name)
        try:
            self._rclone("copyto", path, target)
            self._rclone("check", "--download", "--one-way", "--max-depth=1", f"--include=/{name}", directory, self.path)
        except FormulaError:
            with suppress(FormulaError):
                self._rclone("deletefile", "--low-level-retries=1", target)
            raise
        return target

    def download(self, copy: backup.Copy, target: str) -> None:
        backups.require_room(os.path.dirname(target), copy["size"], copy["name"])
        self._rclone("copyto", copy["path"], target)

    def prune(self, keep: int, newest: str) -> None:
        for name in backup.expired(self._sizes(), keep, newest):
            self._rclone("deletefile", backup.join(self.path, name))

    def _sizes(self) -> dict[str, int]:
        entries = json.loads(self._rclone("lsjson", "--files-only", "--no-modtime", self.path, tolerated=[NOT_FOUND]) or "[]")
        return {entry["Name"]: entry["Size"] for entry in entries if backup.is_ours(entry["Name"])}

    def _rclone(self, *arguments: str, tolerated: Sequence[int] = ()) -> str:
        if not shutil.which("rclone"):
            raise FormulaError(
                f"{KEY}: rclone is not installed on this master. Install it, for instance by `apt-get install rclone`."
            )
        if self.path.startswith("/") and not os.path.isdir(self.path):  # or a disk that is not mounted would go unnoticed
            raise FormulaError(f"{KEY}: there is no directory {self.path} on this master. Create or mount it.")
        with tempfile.TemporaryDirectory() as directory:
            files.write(f"{directory}/rclone.conf", self._config)
            environment = {name: value for name, value in os.environ.items() if ENVIRONMENT.fullmatch(name)}
            process = run.program(
                ["rclone", f"--config={directory}/rclone.conf", *OPTIONS, *arguments], environment, self._timeout_s
            )
        if process.returncode in tolerated:
            return ""
        if process.returncode:
            errors = [line for line in process.stderr.splitlines() if "Failed to" in line] or [run.last_line(process.stderr)]
            reason = re.sub(r"^[\d/]+ [\d:]+ (?:[A-Z]+ *: )?", "", errors[-1]).strip()[:400]
            raise FormulaError(f"{KEY}: {self.path}: {reason}")
        return process.stdout
