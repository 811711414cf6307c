"""Parse a binary's ``--help`` for the flags, feature gates and admission plugins that it accepts."""

import os
import re
import shlex

import salt.utils.hashutils
from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.generation import disk, forecast
from k8s_core.machine.preflight import dry_run
from k8s_core.machine.preflight.dry_run import Flag, Known
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.util import messages
from k8s_core.system import confined

FLAG = re.compile(r"^ {2,6}(?:-\w, )?--([a-z0-9][\w.-]*)(?: (\S+))?(?: {2,}(.*))?$")
GATE = re.compile(r"\b(\w+)=(?:true\|false|false\|true) \(\w+ - default=(?:true|false)\)")
PLUGINS = re.compile(r"Comma-delimited list of admission plugins: ([\w, ]+)\.")
DEPRECATED = re.compile(r"^DEPRECATED:?\s*|\bDeprecated in v")
ADMISSION = ("enable-admission-plugins", "disable-admission-plugins")
# Types of one value, and the flags of these that take two, one of each IP family, although --help does not say so.
ONE_VALUE = ("string", "stringArray", "namedCertKey")
FAMILIES = ("cluster-cidr", "service-cluster-ip-range")
# The flags of etcd, whose --help has no types, that take several values: by their description, or else by name.
OF_ETCD = re.compile(r"comma|\blist of\b|key=value", re.I)
SEVERAL = ("auth-token", "host-whitelist", "initial-cluster")
# The CIS benchmark asks for the flag itself, although a scheduler with a configuration file takes it from there.
DEPRECATED_ON_PURPOSE = {("kube-scheduler", "profiling")}


def options(binary: str) -> Known:
    """Parse the ``--help`` of a binary. Raises FormulaError if it hangs or is damaged."""
    process = confined.run([binary, "--help"])
    flags: dict[str, Flag] = {}
    current = None
    for line in process["output"].splitlines():
        if match := FLAG.match(line):
            current = flags[match[1]] = {"type": match[2] or "bool", "help": match[3] or ""}
        elif current is not None and line.startswith("    "):
            current["help"] = f"{current['help']} {line.strip()}".strip()
    if not flags:
        raise confined.Damaged(f"{binary} --help listed no flags (status {process['status']}): is it damaged?")
    helps = {name: flag["help"] for name, flag in flags.items()}
    gates, plugins = GATE.findall(helps.get("feature-gates", "")), PLUGINS.search(helps.get(ADMISSION[0], ""))
    return {"flags": flags, "gates": gates, "plugins": plugins[1].split(", ") if plugins else []}


def problems(component: Component, directory: str) -> list[Finding]:
    """
    Return the flags that the binary rejects or warns of, with the files drafted in ``directory``; none if it is not fetched.
    """
    if forecast.absent(component):
        return []
    try:
        known = options(component["binary"])
        if mismatch := _release_mismatch(component):
            return [Finding(Cause.REFUSED, mismatch)]
        errors, settings = _by_help(component, known)
        rejected, warnings = dry_run.problems(component, directory, settings, known)
    except CommandExecutionError as exc:
        advice = _binary_advice(component) if isinstance(exc, confined.Damaged) else ""
        return [Finding(Cause.REFUSED, f"{dry_run.title(component)}: {exc}{advice}")]
    findings = [Finding(Cause.REFUSED, error) for error in (*errors, *rejected)]
    return findings + [Finding(Cause.RISKY, warning) for warning in (*_deprecated(component, known), *warnings)]


def unknown_flags(component: Component) -> list[str]:
    """Return an error for each flag or admission plugin that the binary does not have; none if it is not fetched."""
    return _by_help(component, options(component["binary"]))[0] if os.path.exists(component["binary"]) else []


def _binary_advice(component: Component) -> str:
    """Return what to do with a faulty binary. One that a generation needs to start again has to stay."""
    if not component["binary_managed"]:
        return " Replace it; the formula does not manage it (kubernetes_controller:binaries:names)."
    for link in ("live", "good"):
        if _starts_from(component, link):
            return (
                f" Keep the file: {component['home']}/{link} starts from it, and it has not changed since. Run this again. If "
                f"that does not help, see what `{shlex.quote(component['binary'])} --version` says on this controller, "
                "or declare another release."
            )
    return f" Remove {component['binary']}, and the next run fetches it again."


def _starts_from(component: Component, link: str) -> bool:
    """Tell whether the generation of this link starts from the binary as it is now; its content is read for that."""
    used = disk.binary(component["home"], link)
    if not used or used.path != component["binary"]:
        return False
    with suppress(OSError):
        return str(salt.utils.hashutils.get_hash(used.path, "sha256")) == used.sha256
    return False


def _release_mismatch(component: Component) -> str | None:
    """Return an error if the binary reports another release than its path and the pillar."""
    output = confined.run([component["binary"], "--version"])["output"]
    match = re.search(r"(?:Kubernetes v|etcd Version: )(\d+\.\d+\.\d+\S*)", output)
    if match is None or match[1] == component["release"]:
        return None
    return f"{component['binary']} says that it is release {match[1]}, not {component['release']}.{_binary_advice(component)}"


def is_hidden(binary: str, flag: str) -> bool:
    """Tell whether a flag that --help does not list is accepted all the same (deprecated ones are hidden)."""
    output = confined.run([binary, f"--{flag}=1", "--help"])["output"]
    return not re.search(r"unknown flag|not defined", output)


def _by_help(component: Component, known: Known) -> tuple[list[str], Settings]:
    """Return errors for what --help does not list, and the settings without it."""
    errors, settings, title = [], dict(component["settings"]), dry_run.title(component)
    for flag in [flag for flag in settings if flag not in known["flags"] and not is_hidden(component["binary"], flag)]:
        hint = messages.hint(flag, known["flags"])
        errors.append(f"{dry_run.pillar_key(component, flag)}: {title} has no such flag{hint}. Remove it or set it to null.")
        del settings[flag]
    for flag in ADMISSION if known["plugins"] else ():
        plugins = [name for name in settings.get(flag, "").split(",") if name]
        for name in plugins:
            if name not in known["plugins"]:
                hint = messages.hint(name, known["plugins"])
                errors.append(f"{dry_run.pillar_key(component, flag)}: {title} has no admission plugin {name}{hint}. Remove it.")
        if plugins:
            settings[flag] = ",".join(name for name in plugins if name in known["plugins"])
    return errors + _not_lists(component, known["flags"]), settings


def _not_lists(component: Component, known: dict[str, Flag]) -> list[str]:
    """Return an error for each list given to a flag of one value, which would read it with its commas."""
    return [
        f"{dry_run.pillar_key(component, flag)}: {dry_run.title(component)} takes one value, found several. It would read them "
        "as a single value, so give only one."
        for flag in component["joined"]
        if flag in known and not _accepts_list(component, flag, known[flag])
    ]


def _accepts_list(component: Component, flag: str, known: Flag) -> bool:
    """Tell whether a flag splits its value at commas, or says by itself that it cannot."""
    if component["name"] == "etcd":
        return flag in SEVERAL or flag.endswith("-urls") or bool(OF_ETCD.search(known["help"]))
    return known["type"] not in ONE_VALUE or flag in FAMILIES or "comma" in known["help"].lower()


def _deprecated(component: Component, known: Known) -> list[str]:
    return [
        f"{dry_run.pillar_key(component, flag)}: {dry_run.title(component)} calls the flag deprecated: "
        f"{known['flags'][flag]['help'].removeprefix('DEPRECATED').lstrip(': ')[:200]}"
        for flag in component["settings"]
        if flag in known["flags"]
        and DEPRECATED.search(known["flags"][flag]["help"])
        and (component["name"], flag) not in DEPRECATED_ON_PURPOSE
    ]
