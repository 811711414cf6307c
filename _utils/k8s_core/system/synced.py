"""List the formula's Python files on a machine, and compare them with those of the file server."""

import glob
import hashlib
import os
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import salt.fileclient
import salt.utils.hashutils
import salt.utils.stringutils

from k8s_core.errors import FormulaError
from k8s_core.system import files

KINDS = ("utils", "modules", "states")
CORE = "utils/k8s_core"
MASTER_ONLY = f"{CORE}/master/"
HELP = "modules/k8s_about.py"  # no machine needs it, so a site's extmod_whitelist need not name it
# In the pillar of a rollout's state runs. Its survey has compared the files, which saves a request for each.
COMPARED = "kubernetes_controller_compared"
UNLISTED = (
    "Salt's file server has the formula in environment {saltenv}, but does not list its files, so stale modules cannot be found. "
    "Run `salt-run fileserver.clear_file_list_cache`. If that does not help, report it with your release of Salt."
)


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:16]


def installed(root: str, kinds: Iterable[str] = KINDS) -> dict[str, str]:
    """Return the digests of the formula's files in ``root``, Salt's extension_modules, by their paths below it."""
    patterns = [f"{kind}/{part}" for kind in kinds for part in ("k8s_*.py", "k8s_*/**/*.py")]
    paths = [path for pattern in patterns for path in glob.glob(pattern, root_dir=root, recursive=True)]
    return {path: digest(Path(root, path).read_bytes()) for path in paths}


def install(root: str, kinds: Sequence[str], code: Mapping[str, bytes]) -> bool:
    """
    Make the formula's files of these kinds in ``root`` equal to ``code``, which has them by path. Returns whether one changed.

    Salt's own sync would also replace the site's modules, and remove those of every environment that it is not given.
    """
    present = installed(root, kinds)
    outdated = [path for path, data in code.items() if path.partition("/")[0] in kinds and present.get(path) != digest(data)]
    removed = [path for path in present if path.startswith(f"{CORE}/") and path not in code]
    for path in removed:
        Path(root, path).unlink(missing_ok=True)
    renames = {}
    for path in outdated:
        target = Path(root, path)
        target.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=target.parent, suffix=".part", delete=False) as file:
            file.write(code[path])
        renames[file.name] = target
    files.flush([root] if renames else [])  # an empty runner could not replace itself
    for scratch, target in renames.items():
        os.replace(scratch, target)  # another command may be importing it
    return bool(outdated or removed)


def is_stale(opts: Mapping[str, Any], saltenv: str) -> bool:
    """
    Tell whether a sync from ``saltenv`` would add or replace a file that this machine needs. No file is downloaded.

    Modules that Salt loads in place, by ``module_dirs``, are never stale. Raises FormulaError if Salt's listing is of no use.
    """
    root = opts["extension_modules"]
    if not os.path.isdir(f"{root}/{CORE}"):
        return False
    unneeded = (f"_{HELP}", f"_{MASTER_ONLY}") if opts["file_client"] == "remote" else f"_{HELP}"
    with salt.fileclient.get_file_client(dict(opts)) as client:  # cp.hash_file would connect again for each file
        paths = [path for kind in KINDS for path in client.file_list(saltenv, f"_{kind}/k8s_")]
        if (known := f"_{CORE}/__init__.py") not in paths and client.hash_file(f"salt://{known}", saltenv):
            raise FormulaError(UNLISTED.format(saltenv=saltenv))
        for path in paths:
            if path.endswith(".py") and not path.startswith(unneeded):
                served = client.hash_file(f"salt://{path}", saltenv)  # empty for a removed file that the cached list still has
                if served and not _has_hash(f"{root}/{path.removeprefix('_')}", served):
                    return True
    return False


def _has_hash(path: str, served: Mapping[str, Any]) -> bool:
    # gitfs returns a cached hash as bytes. Only Salt's transport decodes it, which the master and salt-call --local do not use.
    expected: str = salt.utils.stringutils.to_str(served["hsum"])
    return os.path.isfile(path) and bool(salt.utils.hashutils.get_hash(path, served["hash_type"]) == expected)
