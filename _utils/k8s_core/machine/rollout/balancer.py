"""
Bring HAProxy and keepalived (``endpoint:managed``) to the generation that the pillar declares, or back to the good one.

Both share one generation: their configurations and units. They hold no data, so there is no rehearsal. Each program checks
its configuration before it is live.
"""

import contextlib
import hashlib
import json
import os
import shutil
import socket
import tempfile
import time
from typing import Any, Literal

import salt.utils.templates
from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, describe, suppress
from k8s_core.machine.etcd import restart_lock
from k8s_core.machine.generation import difference, disk, edits, service, store
from k8s_core.machine.generation.disk import Files
from k8s_core.machine.probe import vip
from k8s_core.model.config.types import Component
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import Cause, Check, failed
from k8s_core.model.formats import keepalived, shell
from k8s_core.system import files, processes, run, salt_minion, waiting
from k8s_core.system.waiting import Deadline

TEMPLATES = "salt://kubernetes_controller/files/endpoint"
CHECKS = {"haproxy": ["-c", "-f"], "keepalived": ["--config-test", "--use-file"]}  # in the order in which they start
SOCKET = "/run/kubernetes-haproxy.sock"
# If a reload fails, HAProxy keeps its previous configuration, and systemd does not notice. So the gate asks it.
MARK = "\nglobal\n    stats socket {socket} mode 600 level admin\n    description {digest}\n"
MOVE_S = 2  # until another controller has the address
FIRST_S, CHANGE_S = 75, 20  # how long the gate waits; shorter if clients may be waiting for the good generation
Verb = Literal["start", "restart", "reload", "enable"]  # of systemctl


def contents(api: Component, context: dict[str, Any]) -> Files:
    """Return the files of the declared generation. Raises FormulaError if a template is missing or cannot be rendered."""
    saltenv = salt_minion.saltenv(api["job"])
    values = {**context, "directory": f"{vip.home(api)}/live", "keepalived_word": keepalived.word}
    values["controllers"] = dict(sorted(context["controllers"].items()))  # the pillar's order must not change a priority
    if match := keepalived.UNREADABLE.search(context["interface"]):
        raise FormulaError(
            f"kubernetes_controller:interface: keepalived cannot read a name with {match[0]!r}. Rename the interface. "
            "Nothing was changed."
        )
    texts = {vip.FACTS: json.dumps({key: context[key] for key in ("address", "port", "peers")}) + "\n"}
    for name in [name for program in CHECKS for name in (f"{program}.conf", _unit_file(program))]:
        template = api["job"].functions["cp.get_file_str"](f"{TEMPLATES}/{name}", saltenv=saltenv)
        if not template:
            raise FormulaError(f"{TEMPLATES}/{name} is not on the file server. Nothing was changed.")
        # Without the minion's options, as a site's jinja_env would change the files.
        rendered = salt.utils.templates.JINJA(template, from_str=True, to_str=True, opts={}, saltenv=None, **values)
        if not rendered["result"]:
            raise FormulaError(f"{TEMPLATES}/{name}: {run.last_line(rendered['data'])}")
        texts[name] = rendered["data"]
    texts["haproxy.conf"] += MARK.format(socket=SOCKET, digest=hashlib.sha256(texts["haproxy.conf"].encode()).hexdigest())
    return {name: disk.GenerationFile(text, "0600", "root", "root", secret=False) for name, text in texts.items()}


def compare(api: Component, declared: Files) -> dict[str, Any]:
    """Return what has to change, fit for a state's ``changes``; {} for nothing."""
    home = vip.home(api)
    links, live = disk.links(home), disk.read(f"{home}/live")
    changes: dict[str, Any] = {}
    if live != declared or links["live"] != links["good"]:
        changes["generation"] = {"old": links["good"], "new": disk.digest_of(declared)}
    diffs = {name: difference.diff(disk.text_of(live, name), file.text) for name, file in declared.items() if name != vip.FACTS}
    if live and any(diffs.values()):
        changes["files"] = {name: diff for name, diff in diffs.items() if diff}
    if plans := _plans(home, declared):
        changes["process"] = ", ".join(f"{verb} {program}" for program, verb in plans.items())
    return changes


def kept_edits(api: Component) -> list[str]:
    """Return the edited paths that this run has to leave alone. A renewal replaces them only if a program is down."""
    is_kept = edits.are_kept(api["job"]) and all(processes.of_unit(unit).pid for unit in vip.UNITS)
    return edits.of_endpoint(vip.home(api), vip.UNITS) if is_kept else []


def refuse(api: Component, declared: Files, test: bool) -> None:
    """
    Raise FormulaError if a generation failed its gate before, or if a program rejects its configuration.

    A test run skips a program that is not installed yet.
    """
    if reason := store.failures(vip.home(api)).get(disk.digest_of(declared)):
        raise FormulaError(
            f"generation {disk.digest_of(declared)} failed before and is not tried again: {reason}. Change the pillar, or run "
            f"`salt {shell.target(api['minion'])} k8s_component.retry endpoint`. Nothing was changed."
        )
    with tempfile.TemporaryDirectory() as draft:
        for program in [program for program in CHECKS if shutil.which(program) or not test]:
            name = f"{program}.conf"
            files.write(f"{draft}/{name}", declared[name].text)
            process = run.program([program, *CHECKS[program], f"{draft}/{name}"])
            if process.returncode:
                lines = [line for line in (process.stderr + process.stdout).splitlines() if not line.startswith("[NOTICE]")]
                output = " ".join(" ".join(lines).replace(f"{draft}/", "").split())[:500].rstrip(".")
                raise FormulaError(
                    f"{program} rejects its configuration: {output}. Correct kubernetes_controller:endpoint, or "
                    f"{TEMPLATES}/{name}. Nothing was changed."
                )


def change(api: Component, declared: Files) -> str:
    """
    Run both programs from a generation, under the restart lock if they serve. Returns the gate's message.

    Raises FormulaError, which tells what runs now, if the gate fails, and OSError if the generation cannot be written.
    """
    home = vip.home(api)
    os.makedirs(f"{home}/generations", mode=0o700, exist_ok=True)
    name = store.name_for(home, declared, lambda other: disk.read(f"{home}/generations/{other}"))
    if not os.path.isdir(f"{home}/generations/{name}"):
        store.write(home, name, declared, "root")
    good = disk.links(home)["good"]
    previous = good if good != name else None
    served = bool(vip.live(api)) and vip.wait(vip.live_address(api), api, MOVE_S).ok
    with restart_lock.held(api) if served and api["neighbours"] else contextlib.nullcontext():
        check = _promote_and_gate(api, name, CHANGE_S if previous else FIRST_S, served)
        if not check.ok:
            recovery = _rollback(api, name, previous, check, served)
            raise FormulaError(f"generation {name} did not pass its gate: {check.message}. {recovery}")
        store.promote(home, name, link="good")
    store.prune(home, api["keep_generations"])
    return check.message


def _unit_file(program: str) -> str:
    return f"kubernetes-{program}.service"


def _plans(home: str, declared: Files) -> dict[str, Verb]:
    """
    Return what systemd has to do for each program.

    After an interrupted run, a program may run from the live generation or from the good one, so both are compared.
    """
    known = [disk.read(f"{home}/{link}") for link in ("live", "good")]
    other = {name for name, file in declared.items() for generation in known if disk.text_of(generation, name) != file.text}
    plans: dict[str, Verb] = {}
    for program in CHECKS:
        present, unit = processes.of_unit(f"kubernetes-{program}"), _unit_file(program)
        if not present.pid:
            plans[program] = "start"
        elif unit in other or files.text(f"{service.UNITS}/{unit}") != disk.text_of(declared, unit):
            plans[program] = "restart"
        elif f"{program}.conf" in other or program == "haproxy" and not _haproxy_has(declared):
            plans[program] = "reload"
        elif not present.enabled:
            plans[program] = "enable"
    return plans


def _promote_and_gate(api: Component, name: str, timeout_s: float, served: bool) -> Check:
    """Run both programs from a generation, and return the gate's result. An error on the way counts as a failed gate."""
    home, since = vip.home(api), time.monotonic()
    declared = disk.read(f"{home}/generations/{name}")
    plans = _plans(home, declared)
    try:
        store.promote(home, name)
        for unit in map(_unit_file, CHECKS):
            files.write(f"{service.UNITS}/{unit}", disk.text_of(declared, unit), mode="0644")
        processes.systemctl("enable", "--quiet", *vip.UNITS)  # which reloads systemd, too
        for program, verb in plans.items():
            processes.systemctl(verb, _unit_file(program))
        check = _gate(api, declared, Deadline(timeout_s), served)
    except (CommandExecutionError, OSError) as exc:
        cause = Cause.CHECK_FAILED if isinstance(exc, OSError) else Cause.ENDPOINT
        check = failed(" ".join(describe(exc).split()).rstrip("."), cause)
    complaints = [] if check.ok else [line for unit in vip.UNITS if (line := processes.complaint(unit, since))]
    return check._replace(message=check.message + "".join(f" (journal: {line})" for line in complaints))


def _gate(api: Component, declared: Files, deadline: Deadline, served: bool) -> Check:
    """
    Wait until HAProxy has the live configuration and responds, and both programs keep running.

    If the address ``served`` before, it has to respond wherever it is. If not, the controller that has it may be repaired next.
    """
    if not waiting.until(lambda: _haproxy_has(declared), deadline.left_s, api["gate"]["interval_s"]):
        return failed("HAProxy did not load its configuration")
    check = vip.wait(vip.live_address(api), api, deadline.left_s, others=served)
    before = {unit: processes.of_unit(unit).pid for unit in vip.UNITS}
    waiting.pause(api["gate"]["window_s"] if check.ok else 0)
    exited = [unit for unit, pid in before.items() if not pid or processes.of_unit(unit).pid != pid]
    return failed(f"{' and '.join(exited)} exited after the start") if check.ok and exited else check


def _haproxy_has(declared: Files) -> bool:
    """Tell whether HAProxy serves with the configuration of a generation (``show info``, in its management guide)."""
    digest = disk.text_of(declared, "haproxy.conf").rpartition(" ")[2]
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(5)
        connection.connect(SOCKET)
        connection.sendall(b"show info\n")
        with connection.makefile(encoding="utf-8", errors="replace") as lines:
            return f"description: {digest}" in lines
    return False


def _rollback(api: Component, name: str, good: str | None, check: Check, served: bool) -> str:
    """Roll back, and describe the result. The failed generation was at fault only if the good one serves."""
    if not good:
        return "There is no previous generation to roll back to."
    recovery = _promote_and_gate(api, good, CHANGE_S, served)
    if not recovery.ok:
        return f"Rolled back to generation {good}, which does not serve either: {recovery.message}"
    if check.finding and check.finding.cause not in causes.UNKNOWN:
        store.record_failure(vip.home(api), name, check.message)
    return f"Rolled back to generation {good}, which serves: {recovery.message}"
