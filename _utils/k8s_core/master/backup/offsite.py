"""
Checks the backup destination for the status.

It lists the destination itself, because the record of an upload does not prove that the copy still exists.
"""

import concurrent.futures
import threading
from collections.abc import Iterator

from k8s_core.errors import FormulaError
from k8s_core.master.backup import catalog
from k8s_core.master.engine.step import Run
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import Copy
from k8s_core.model.controllers import tasks
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.controllers.tasks import Task
from k8s_core.model.util import clock
from k8s_core.system import files

Listing = concurrent.futures.Future[list[Copy]]


def start_listing(run: Run, timeout_s: float) -> Listing:
    """
    Start listing the destination in the background, while the controllers are queried.

    The thread is a daemon, because a dead NFS server would block it forever.
    """
    future, destination = Listing(), catalog.destination(run, timeout_s)

    def list_copies() -> None:
        try:
            future.set_result(destination.copies())
        except (FormulaError, OSError, ValueError) as exc:
            future.set_exception(FormulaError(files.explain(exc)))

    threading.Thread(target=list_copies, daemon=True).start()
    return future


def findings(run: Run, newest: Copy | None, on_master: Task, on_controllers: Task | None, now: float) -> Iterator[Finding]:
    """
    Yield findings for a failed upload from the master, and for an uploaded backup that the destination lacks.

    ``newest`` is this cluster's last backup at the destination. ``on_master`` and ``on_controllers`` are the states of the upload
    tasks.
    """
    declared, made = run.config["backups"], clock.epoch(newest["made"]) if newest else 0
    if on_master["failed"] > made and (finding := tasks.failure_finding(tasks.UPLOAD, on_master, now)):
        yield finding
    uploaded = on_controllers["succeeded"] if on_controllers else 0
    if uploaded > made + declared["timeout_s"] + tasks.AHEAD_S:
        last = (
            f"Its last backup of this cluster is {backup.age(now - made)} old" if newest else "It has no backup of this cluster"
        )
        yield Finding(
            Cause.DESTINATION,
            f"{declared['destination']} lacks the backup that was uploaded at {tasks.moment(uploaded)}. {last}. Something has "
            "deleted it, or the master sees another place than the controllers.",
        )
