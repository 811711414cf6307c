"""
The disks of a controller.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.system import files, mounts
from k8s_core.system.loader import __opts__


def flushed(name: str) -> dict[str, Any]:
    """
    Ensure that what earlier states wrote to this machine's disks survives a power cut. It reports no changes.

    name
        Any text.

    .. code-block:: yaml

        All changes are on disk:
          k8s_disk.flushed:
            - order: last
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": "A test run has nothing to flush."}
    if __opts__["test"]:
        return ret
    try:
        files.flush(mounts.disks())
    except OSError as exc:
        return ret | {"result": False, "comment": f"Cannot flush the file system of {exc.filename}: {exc.strerror}."}
    return ret | {"comment": "Flushed."}
