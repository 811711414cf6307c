"""Send progress events, by which the master learns of a change before its job returns."""

import os
from typing import Any

import salt.payload

from k8s_core.errors import suppress
from k8s_core.model.controllers.status import PROGRESS
from k8s_core.model.util.job import Job


def tell(job: Job, name: str, step: str, said: str, **facts: Any) -> bool:
    """
    Send the master a progress event at once, as the return of a job comes only at its end. It does not fail without a master.

    ``step`` is the step of ``k8s_component.running`` or ``k8s_rehearsal.passed`` that has finished, and ``said`` a line for the
    operator, without secrets. ``facts`` are for listeners: ``result``, ``process``, ``seconds`` and others.
    """
    return bool(job.functions["event.send"](PROGRESS, {"component": name, "step": step, "said": said, "job": _job(job), **facts}))


def _job(job: Job) -> str:
    """
    Return the id of the job that this process does; "" if that is not clear, as on a minion whose jobs are threads.

    Salt hands it to no state, but keeps a file of this name for each job, with its process. A state with ``parallel`` runs in a
    child of that.
    """
    place, jobs = os.path.join(job.opts["cachedir"], "proc"), []
    for name in os.listdir(place) if os.path.isdir(place) else ():
        with suppress(Exception), open(os.path.join(place, name), "rb") as handle:  # jobs end and begin meanwhile
            content = handle.read()
            jobs += [name] if content and salt.payload.loads(content)["pid"] in (os.getpid(), os.getppid()) else []
    return jobs[0] if len(jobs) == 1 else ""
