"""Reads the formula from the master's file server, and installs its code on minions."""

import base64
import functools
import io
import logging
import os
import pathlib
import zipfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import salt.fileserver
import salt.utils.yaml

from k8s_core.errors import FormulaError
from k8s_core.master.minions.transport import Transport
from k8s_core.model.config.sections import TABLE
from k8s_core.system import pillar, run, salt_minion, synced

log = logging.getLogger(__name__)

SEALER = "_pillar/file_tree.py"


@dataclass(frozen=True)
class Formula:
    """Holds the formula's defaults and Python files, as one Salt environment serves them."""

    saltenv: str
    defaults: dict[str, Any]
    code: Mapping[str, bytes]  # by the path below extension_modules
    runners: Mapping[str, bytes] = field(default_factory=dict)  # likewise
    sealer: str = ""  # the source of SEALER

    @classmethod
    def read(cls, opts: Mapping[str, Any], saltenv: str) -> "Formula":
        """Read the formula from the file server. Raises FormulaError if the environment does not have the formula."""
        server = salt.fileserver.Fileserver(opts)
        server.clear_file_list_cache({"saltenv": [saltenv]})  # for 20 s, the cache would miss files that an update added

        def content(path: str) -> bytes | None:
            location = server.find_file(path, saltenv)["path"]
            return pathlib.Path(location).read_bytes() if location else None  # it may have been removed since it was listed

        defaults = content(salt_minion.DEFAULTS.removeprefix("salt://"))
        if not defaults:
            raise FormulaError(pillar.NOT_SERVED.format(saltenv=saltenv))
        prefixes = tuple(f"_{kind}/k8s_" for kind in (*synced.KINDS, "runners"))
        listed = server.file_list({"saltenv": saltenv})
        if salt_minion.DEFAULTS.removeprefix("salt://") not in listed:  # without any code, every minion's would pass as current
            raise FormulaError(synced.UNLISTED.format(saltenv=saltenv))
        paths = [path for path in listed if path.startswith(prefixes) and path.endswith(".py")]
        code = {path.removeprefix("_"): data for path in paths if (data := content(path)) is not None}
        runners = {path: code.pop(path) for path in list(code) if path.startswith("runners/")}
        sealer = (content(SEALER) or b"").decode()
        return cls(saltenv, TABLE.completed(salt.utils.yaml.safe_load(defaults.decode())), code, runners, sealer)

    def matches(self, digests: Mapping[str, str]) -> bool:
        """Tell whether a machine whose files have these digests has the formula's code. Additional files are ignored."""
        return self.minion_digests.items() <= digests.items()

    @functools.cached_property
    def minion_digests(self) -> dict[str, str]:
        return {path: synced.digest(data) for path, data in self.minion_code.items() if path != synced.HELP}

    @property
    def minion_code(self) -> dict[str, bytes]:
        """Return the files that minions need, which are all except the master's code."""
        return {path: data for path, data in self.code.items() if not path.startswith(synced.MASTER_ONLY)}

    def archive(self) -> bytes:
        """Return a zip archive of the files that minions need."""
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
            for path, data in self.minion_code.items():
                archive.writestr(path, data)
        return buffer.getvalue()

    def install(self, transport: Transport, minions: Sequence[str]) -> list[str]:
        """
        Install the code on minions where Salt's sync would put it, and return the errors.

        The code is sent as one archive, because a sync makes two requests for each file. A minion that cannot unpack the archive,
        for example because of ``disable_modules``, falls back to a sync.
        """
        by_root: dict[object, list[str]] = {}
        for minion, root in transport.call(minions, "config.get", "extension_modules").items():
            by_root.setdefault(root if isinstance(root, str) and os.path.isabs(root) else None, []).append(minion)
        remaining = by_root.pop(None, [])
        for root, group in by_root.items():
            unpacked = self._unpack(transport, group, str(root))
            remaining += [minion for minion in group if minion not in unpacked]
        environments = ",".join(dict.fromkeys(["base", self.saltenv]))  # a sync removes the modules of all other environments
        return [
            f"{minion}: saltutil.sync_{kind} failed: {run.last_line(str(response))}"
            for kind in synced.KINDS
            for minion, response in transport.call(remaining, f"saltutil.sync_{kind}", saltenv=environments).items()
            if not isinstance(response, list)
        ]

    def _unpack(self, transport: Transport, minions: list[str], root: str) -> list[str]:
        """Send the archive and unpack it in ``root``. Return the minions on which that succeeded."""
        path = f"{root.rstrip('/')}.kubernetes_controller.zip"
        jobs: dict[str, dict[str, Any]] = {  # separate jobs, as `salt-run jobs.list_jobs` fails on a compound job
            "hashutil.base64_decodefile": {"instr": base64.b64encode(self.archive()).decode(), "outfile": path},
            "file.remove": {"path": f"{root}/{synced.CORE}"},
            "archive.unzip": {"zip_file": path, "dest": root, "trim_output": 1},
            "saltutil.refresh_modules": {},
        }
        for function, keywords in jobs.items():
            responses = transport.call(minions, function, **keywords)
            errors = {minion: response for minion, response in responses.items() if isinstance(response, str)}
            for minion, error in errors.items():
                log.debug("%s failed on %s: %s", function, minion, error)
            minions = [minion for minion in responses if minion not in errors]
        return minions
