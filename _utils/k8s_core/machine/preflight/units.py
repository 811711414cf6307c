"""Find what systemd would add to a component's unit, and what it would silently ignore."""

import os
import re
import shlex

from k8s_core.errors import log_ignored
from k8s_core.machine.generation import adoption, script
from k8s_core.model.config.types import Component, Components
from k8s_core.model.config.validate import predictions
from k8s_core.model.util import messages
from k8s_core.system import processes, run

FOR_ALL = "service.d"  # drop-ins of every service: a rehearsal's has them, too


def refusals(components: Components) -> list[str]:
    """Return an error for each drop-in or variable that makes a unit differ from what is declared and rehearsed."""
    errors = []
    for component in components.values():
        drop_ins = processes.of_unit(component["name"]).drop_ins
        replaced = record["sources"] if (record := adoption.pending(component)) else {}
        added = [path for path in drop_ins if os.path.basename(os.path.dirname(path)) != FOR_ALL and path not in replaced]
        if added and "drop-ins" not in component["ignore"]:
            errors.append(
                f"{component['name']}: {', '.join(added)} changes its unit, and a rehearsal would run without that change. Write "
                f"it as kubernetes_controller:{component['key']}:unit, remove the file, and run `systemctl daemon-reload`. "
                f"{messages.override('drop-ins')}"
            )
    return errors + (_variables() if "etcd" in components else [])


def misread(component: Component, directory: str) -> list[str]:
    """Return an error for each declared option that systemd would ignore. The unit is verified in the draft ``directory``."""
    path, text = f"{directory}/{component['name']}.service", script.unit_text(component["unit"])
    with open(path, "w", encoding="utf-8") as handle:
        handle.write(text)
    try:
        output = run.program(["systemd-analyze", "verify", "--man=no", path]).stderr
    except run.ProgramError as exc:  # no such program, or a timeout: systemd says the same in its journal
        log_ignored(exc)
        return []
    finally:
        os.unlink(path)
    errors, lines = [], text.splitlines()
    for number, reason in re.findall(rf"^{re.escape(path)}:(\d+): (.*ignoring.*)$", output, re.M):
        sections = [line for line in lines[: int(number)] if line.startswith("[")]
        option = lines[int(number) - 1].partition("=")[0]
        if sections and (place := component["own_options"].get(f"{sections[-1].strip('[]')}:{option}")):
            errors.append(f"{place}: systemd would ignore it ({reason.rstrip('.')}). Correct it, or remove it.")
    return list(dict.fromkeys(errors))


def unwritable(component: Component) -> list[str]:
    """Return an error for each flag by which a component would write to a path that its unit makes read-only."""
    return [message for path, message in predictions.unwritable(component).items() if not _is_open(path)]


def _is_open(path: str) -> bool:
    """Tell whether a path is a pipe or the like, which accepts writes even on a read-only mount."""
    return os.path.exists(path) and not os.path.isfile(path) and not os.path.isdir(path)


def _variables() -> list[str]:
    """Return an error if systemd gives each process variables that etcd reads as flags."""
    lines = processes.systemctl("show-environment", check=False).splitlines()
    names = [line.partition("=")[0] for line in lines if line.startswith("ETCD_")]
    if not names:
        return []
    return [
        f"etcd: systemd gives {', '.join(names)} to each process, and etcd reads that as flags. Run `systemctl unset-environment "
        f"{shlex.join(names)}`, and remove it from DefaultEnvironment in /etc/systemd/system.conf. Write flags of etcd as "
        "kubernetes_controller:etcd:settings."
    ]
