"""
The remotes to which a controller uploads its scheduled backups.
"""

import os
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.formats import rclone
from k8s_core.system import files, pillar
from k8s_core.system.loader import __opts__


def configured(name: str) -> dict[str, Any]:
    """
    Ensure that a configuration file of rclone has the remotes of ``kubernetes_controller:backups:remotes``, for root alone.

    name
        Absolute path of the file. The credentials are read from the pillar, so they stand in no SLS and no output.

    .. code-block:: yaml

        The destination of backups is configured:
          k8s_rclone.configured:
            - name: /var/lib/kubernetes/backup-rclone.conf
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": f"{name} is as declared."}
    text = rclone.config(pillar.remotes())
    if os.path.isfile(name) and files.text(name) == text and not os.stat(name).st_mode & 0o177:
        return ret
    ret["changes"] = {name: "as declared"}
    if __opts__["test"]:
        return ret | {"result": None, "comment": f"{name} would be written."}
    try:
        files.write(name, text)
    except OSError as exc:
        return ret | {"result": False, "changes": {}, "comment": f"{name}: {exc.strerror}"}
    return ret | {"comment": f"{name} was written."}
