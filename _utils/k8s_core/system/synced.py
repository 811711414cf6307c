"""Compare the formula's synced Python files with those on the file server."""

import os

import salt.fileclient
import salt.utils.hashutils

from k8s_core.system.loader import __context__, __opts__, __pillar__

KINDS = ("utils", "modules", "states")
CURRENT = "k8s_synced_current"  # only this answer is kept: the context outlives a sync
# In the pillar of an orchestration's steps. The master has compared digests at its start, which saves a request for each file.
COMPARED = "kubernetes_controller_compared"


def is_stale(saltenv: str) -> bool:
    """
    Tell whether a sync from ``saltenv`` would add or replace a file of the formula. No file is downloaded.

    Modules that Salt loads in place, by ``module_dirs``, are never stale.
    """
    root = __opts__["extension_modules"]
    if __pillar__.get(COMPARED) or __context__.get(CURRENT) == saltenv or not os.path.isdir(f"{root}/utils/k8s_core"):
        return False
    with salt.fileclient.get_file_client(dict(__opts__)) as client:  # cp.hash_file would connect again for each file
        for path in (path for kind in KINDS for path in client.file_list(saltenv, f"_{kind}/k8s_") if path.endswith(".py")):
            served = client.hash_file(f"salt://{path}", saltenv)  # empty for a removed file that the cached list still has
            if served and _digest(f"{root}/{path.removeprefix('_')}", served["hash_type"]) != served["hsum"]:
                return True
    __context__[CURRENT] = saltenv
    return False


def _digest(path: str, algorithm: str) -> str | None:
    return salt.utils.hashutils.get_hash(path, algorithm) if os.path.isfile(path) else None
