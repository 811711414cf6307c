"""What systemd would make of a component's unit: what it adds, and what it passes over without a word."""

import os
import re

from k8s_core.errors import log_ignored
from k8s_core.model import messages
from k8s_core.model.config import consistency, schema
from k8s_core.model.config.rows import Components, Row
from k8s_core.model.paths import holds
from k8s_core.node.generation import script
from k8s_core.system import processes, run

FOR_ALL = "service.d"  # drop-ins of every service: a rehearsal's has them, too
WRITTEN = ("audit-log-path", "log-outputs", "wal-dir")  # flags that name a file or directory to write to
# With ProtectSystem=strict these can be written to, as can ReadWritePaths, and places that options with such names make.
WRITABLE = ("/dev", "/proc", "/tmp", "/var/tmp")  # noqa: S108 (each unit has its own)
MORE = re.compile(r"(Bind|Cache|Logs|Root|Runtime|State|Temporary)[A-Z]\w*")


def refusals(components: Components) -> list[str]:
    """Return a sentence for each thing that makes the units of components differ from what is declared and rehearsed."""
    errors = masked(components)
    for row in components.values():
        shown = processes.systemctl("show", "--property=DropInPaths", f"{row['name']}.service", check=False)
        facts = dict(line.split("=", 1) for line in shown.splitlines() if "=" in line)
        added = [path for path in facts.get("DropInPaths", "").split() if os.path.basename(os.path.dirname(path)) != FOR_ALL]
        if added and "drop-ins" not in row["ignore"]:
            errors.append(
                f"{row['name']}: {', '.join(added)} changes its unit, and a rehearsal does not know that. Write it as "
                f"kubernetes_controller:{row['key']}:unit, remove the file, and run `systemctl daemon-reload`. "
                f"{messages.override('drop-ins')}"
            )
    return errors + (_variables() if "etcd" in components else [])


def masked(components: Components) -> list[str]:
    return [
        f"{name}: its unit is masked, so somebody disabled it. Run `systemctl unmask {name}.service`, or, for all controllers, "
        f"set kubernetes_controller:{row['key']}:{'managed' if name == 'etcd' else 'enabled'}: false."
        for name, row in components.items()
        if "LoadState=masked" in processes.systemctl("show", "--property=LoadState", f"{name}.service", check=False)
    ]


def misread(row: Row, directory: str) -> list[str]:
    """
    Return a sentence for each option of a component's unit that the operator declares and that systemd would ignore.

    directory
        Where its generation is drafted; the unit is written there to ask systemd.
    """
    path, text = f"{directory}/{row['name']}.service", script.unit_text(row["unit"])
    with open(path, "w", encoding="utf-8") as handle:
        handle.write(text)
    try:
        output = run.program(["systemd-analyze", "verify", "--man=no", path]).stderr
    except run.Failed as exc:  # no such program, or it has no time: systemd says the same in its journal
        log_ignored(exc)
        return []
    finally:
        os.unlink(path)
    errors, lines = [], text.splitlines()
    for number, reason in re.findall(rf"^{re.escape(path)}:(\d+): (.*ignoring.*)$", output, re.M):
        above = [line for line in lines[: int(number)] if line.startswith("[")]
        place = row["own_options"].get(f"{above[-1].strip('[]')}:{lines[int(number) - 1].partition('=')[0]}") if above else None
        if place:
            errors.append(f"{place}: systemd would ignore it ({reason.rstrip('.')}). Correct it, or remove it.")
    return list(dict.fromkeys(errors))


def unwritable(row: Row) -> list[str]:
    """Return a sentence for each flag by which a component would write to a place that its unit makes read-only."""
    service, errors = row["unit"]["Service"], []
    if service.get("ProtectSystem") != "strict" or any(map(MORE.fullmatch, service)):
        return []
    places = [*WRITABLE, *(str(path).lstrip("-+") for path in schema.listed(service.get("ReadWritePaths", [])))]
    for flag in WRITTEN:
        path = str(row["settings"].get(flag, ""))
        if not path.startswith("/") or any(holds(place, path) for place in places) or _is_open(path):
            continue
        above = path if flag.endswith("-dir") else os.path.dirname(path)
        own = f"{above}/{row['name']}" if consistency.SHARED.fullmatch(above) else above
        errors.append(
            f"kubernetes_controller:{row['key']}:settings:{flag}: {row['name']} may not write to {path}. Let it write to a "
            f'directory of its own, and name that in kubernetes_controller:{row["key"]}:directories, such as `{own}: "0750"`.'
        )
    return errors


def _is_open(path: str) -> bool:
    """Tell whether something is no file and no directory, such as a pipe: it takes what is written to it all the same."""
    return os.path.exists(path) and not os.path.isfile(path) and not os.path.isdir(path)


def _variables() -> list[str]:
    """Return a sentence, as a list, if systemd gives each process variables that etcd reads as flags."""
    lines = processes.systemctl("show-environment", check=False).splitlines()
    names = [line.partition("=")[0] for line in lines if line.startswith("ETCD_")]
    if not names:
        return []
    return [
        f"etcd: systemd gives {', '.join(names)} to each process, and etcd reads that as flags. Run `systemctl unset-environment "
        f"{' '.join(names)}`, and remove it from DefaultEnvironment in /etc/systemd/system.conf. Write flags of etcd as "
        "kubernetes_controller:etcd:settings."
    ]
