"""The unit and the process of a component beside its live generation, and what it tells the master of a change."""

import os
from typing import Any

import salt.payload
from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.model.config.types import Instance
from k8s_core.model.status import PROGRESS
from k8s_core.node.generation import disk, store
from k8s_core.node.probe import vip
from k8s_core.system import checksums, files, pillar, processes
from k8s_core.system.loader import __opts__, __salt__

UNITS = "/etc/systemd/system"
UNIT_MODE = 0o600  # nothing in it is secret, but the CIS benchmark wants it so (1.1.1 to 1.1.8)


def unit_differs(component: Instance) -> bool:
    """Tell whether systemd's unit file differs from the live generation's."""
    return files.text(f"{UNITS}/{component['name']}.service") != files.text(f"{component['home']}/live/unit")


def unit_exposed(component: Instance) -> bool:
    """Tell whether others than root may read the unit file that systemd has."""
    with suppress(OSError):
        return bool(os.stat(f"{UNITS}/{component['name']}.service").st_mode & 0o177)
    return False


def replaced(component: Instance, pid: int) -> bool:
    """
    Tell whether process ``pid`` was started from another binary than the live generation's: the file was replaced, the
    process started from that, and the right one was put back since. Read only if the file of the process is gone.
    """
    if not pid or not (processes.executable(pid) or "").endswith(" (deleted)"):
        return False
    try:
        started_from = checksums.checksum(f"/proc/{pid}/exe")
    except (CommandExecutionError, OSError) as exc:  # it ended meanwhile
        log_ignored(exc)
        return False
    binary = disk.binary(component["home"])
    return binary is not None and started_from != binary.sha256


def install_unit(component: Instance) -> None:
    """Copy the live generation's unit to systemd's directory, for root's eyes only, reload systemd, and enable the unit."""
    path = f"{UNITS}/{component['name']}.service"
    if unit_differs(component):
        files.write(path, files.text(f"{component['home']}/live/unit"), mode=f"{UNIT_MODE:o}", user="root", group="root")
        if processes.of_unit(component["name"]).enabled:
            processes.systemctl("daemon-reload")
            return
    os.chmod(path, UNIT_MODE)
    processes.systemctl("enable", "--quiet", f"{component['name']}.service")  # which reloads systemd, too
    files.flush([UNITS])


def retry(name: str) -> list[str]:
    """Let the next run try a generation again that failed its gate; see ``k8s_component.retry``."""
    cfg = pillar.valid(fresh=True)
    homes = {component: subject["home"] for component, subject in cfg["components"].items()}
    if cfg["endpoint"]["managed"]:
        homes["endpoint"] = vip.home(cfg["components"]["kube-apiserver"])
    if name not in homes:
        raise FormulaError(f"{name}: expected one of {', '.join(homes)}")
    return store.forget_failures(homes[name])


def tell(name: str, step: str, said: str, **facts: Any) -> bool:
    """
    Tell the master at once how far a component's change is; the return of a run comes only at its end.

    step
        The step of ``k8s_component.running`` or ``k8s_rehearsal.passed`` that ended: prepare, rehearse, turn, promote,
        go_back, done ...
    said
        A line for the operator, without secrets.
    facts
        Other facts for listeners: ``result``, ``process``, ``seconds`` ...

    Sends the event ``kubernetes_controller/progress``, with the ``job`` that this is. It does not fail if no master listens.
    """
    return bool(__salt__["event.send"](PROGRESS, {"component": name, "step": step, "said": said, "job": _job(), **facts}))


def _job() -> str:
    """
    Return the id of the job that this process does; "" if that is not clear, as on a minion whose jobs are threads.

    Salt hands it to no state, but keeps a file of this name for each job, with its process. A state with ``parallel`` runs in a
    child of that.
    """
    place, jobs = os.path.join(__opts__["cachedir"], "proc"), []
    for name in os.listdir(place) if os.path.isdir(place) else ():
        with suppress(Exception), open(os.path.join(place, name), "rb") as handle:  # jobs end and begin meanwhile
            noted = handle.read()
            jobs += [name] if noted and salt.payload.loads(noted)["pid"] in (os.getpid(), os.getppid()) else []
    return jobs[0] if len(jobs) == 1 else ""
