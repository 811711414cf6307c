"""Find what the next process of a component would meet on this machine, and the running one did not."""

import glob
import os
import pwd
import re
import shlex
from collections.abc import Mapping

from k8s_core.machine.generation import disk, owners, service
from k8s_core.model.config.types import Component, Components
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.system import files, observations, processes
from k8s_core.system.processes import Process

# Variables that change what a component does. Their values may be secret.
VARIABLE = re.compile(r"\b((?i:https?_proxy|all_proxy)|GO(?:MEMLIMIT|MAXPROCS|GC|DEBUG)|KUBE_\w+|SSL_CERT_\w+|ETCD_\w+)=")
MANAGER = ("/etc/systemd/system.conf", "/etc/systemd/system.conf.d/*.conf")
DROP_INS = ("/etc/systemd/system/{}.d/*.conf", "/run/systemd/system/{}.d/*.conf")
READ = re.compile(r".*(-file|config)")  # flags that name a file which the process reads when it starts


def findings(components: Components) -> list[Finding]:
    """Return what would change or fail at the next start of the ``components``, which must be installed."""
    sources, results = environment() if components else {}, list[Finding]()
    for component in components.values():
        unit = processes.of_unit(component["name"])
        results += _new_settings(component, unit, sources) + _damaged_files(component, unit)
    return results


@observations.observed
def environment() -> dict[str, str]:
    """Return what systemd sets for every service, by its file; "" stands for what systemd has now."""
    sources = {"": processes.systemctl("show-environment")}
    for pattern in (*MANAGER, *(directory.format("service") for directory in DROP_INS)):
        for path in glob.glob(pattern):
            sources[path] = "\n".join(re.findall(r"^\s*(?:Default)?Environment=.*", files.text(path), re.M))
    return sources


def variables(component: Component, sources: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that the host gives to a new process and the unit does not declare, each with its origin."""
    service = component["unit"]["Service"]
    declared = f"{service.get('Environment', '')} {service.get('UnsetEnvironment', '')}"
    return {
        name: origin
        for origin, text in sources.items()
        for name in VARIABLE.findall(text)
        if name not in declared and (component["name"] == "etcd" or not name.startswith("ETCD_"))
    }


def _new_settings(component: Component, unit: Process, sources: Mapping[str, str]) -> list[Finding]:
    """Return the variables and drop-ins with which the component has not run yet."""
    name = component["name"]
    entries = files.text(f"/proc/{unit.pid}/environ") if unit.pid else ""  # empty if it has exited since it was observed
    if not entries or not unit.started:
        return []
    present = {entry.partition("=")[0] for entry in entries.split("\0")}
    findings = [
        inheritance("After a restart, components inherit", variable, origin)
        for variable, origin in variables(component, sources).items()
        if variable not in present
    ]
    started = processes.epoch(unit.started)
    for path in (path for pattern in DROP_INS for path in sorted(glob.glob(pattern.format(f"{name}.service")))):
        if os.stat(path).st_mtime > started and "drop-ins" not in component["ignore"]:
            detail = f"{name} has never run with {path}. Remove it, or write it as kubernetes_controller:{component['key']}:unit."
            findings.append(Finding(Cause.HOST_SETTING, detail, f"systemctl cat {shlex.quote(name)}"))
    return findings


def inheritance(beginning: str, variable: str, origin: str) -> Finding:
    """Return the finding for an inherited variable. Its next command does not print the value."""
    command = (
        f"grep -no {shlex.quote(variable)} {shlex.quote(origin)}"
        if origin
        else f"systemctl unset-environment {shlex.quote(variable)}"
    )
    detail = f"{beginning} {variable} from {origin or 'systemd'}. Remove it, or declare it in the component's unit."
    return Finding(Cause.HOST_SETTING, detail, command)


def _damaged_files(component: Component, unit: Process) -> list[Finding]:
    name, home = component["name"], component["home"]
    errors, binary, live = [], disk.binary(home), disk.links(home)["live"] or ""
    if binary and not os.access(binary.path, os.X_OK):
        errors.append(f"{binary.path} is missing or not executable")
    if not disk.is_intact(disk.read(f"{home}/generations/{live}"), live):
        errors.append(f"the files in {home}/live were changed")
    elif service.unit_differs(component):
        errors.append("its unit was changed")
    elif not unit.enabled and any(component["unit"].get("Install", {}).values()):
        errors.append("its unit is not enabled")
    if owners.id_of(pwd.getpwnam, unit.user or "root") is None:
        errors.append("its account is gone")
    findings = [Finding(Cause.DAMAGED_FILES, f"{name}: {'; '.join(errors)}.")] if errors else []
    for flag, path in disk.flags(home).items():
        if READ.fullmatch(flag) and str(path).startswith("/") and not str(path).startswith(f"{home}/"):
            paths = [part for part in str(path).split(",") if not os.path.exists(part)]
            detail = f"{name} would not start again: {', '.join(paths)} (--{flag}) is missing. Restore it."
            findings += [Finding(Cause.HOST_SETTING, detail, f"ls -l {shlex.quote(os.path.dirname(paths[0]))}")] if paths else []
    return findings
