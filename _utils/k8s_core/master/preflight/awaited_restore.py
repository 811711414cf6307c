"""This module keeps a deploy from creating an empty cluster on a master that was set up to restore one."""

import glob
import os
from collections.abc import Iterator

from k8s_core.master.engine.step import Run, Step, phase, refusal
from k8s_core.model.backups import backup
from k8s_core.model.runs.request import command

TITLE = "Check for a backup to restore"


@phase("")
def refuse(run: Run) -> Iterator[Step]:
    """Refuse to found a cluster while ``backups:sets`` has a backup that somebody has brought there."""
    if run.cluster.state or any(status["live"] for status in run.cluster.controllers.values()):
        return
    if brought := _brought(run.config["backups"]["sets"]):
        yield refusal(
            TITLE,
            f"This would create an empty cluster with new keys, although {brought[-1]} waits to be restored. If you do want a "
            "new cluster, move that file to another directory. Nothing was changed.\n"
            f"  Next: {command(run.request, 'restore', brought[-1])}",
        )


def _brought(directory: str) -> list[str]:
    """Return the backups without a note, oldest first. The master writes a note beside each of its own, for any cluster."""
    paths = [path for suffix in (".tar", ".tar.age") for path in glob.glob(f"{glob.escape(directory)}/kubernetes-*{suffix}")]
    names = {path: os.path.basename(path).partition(".")[0] for path in paths}
    return sorted(path for path, name in names.items() if not os.path.exists(os.path.join(directory, name + backup.INDEX)))
