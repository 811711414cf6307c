"""
This module decides what becomes of each directive in a former installer's systemd unit and drop-ins.

A directive that is in none of the tables below is reported by its name, without its value.
"""

import re
import shlex
from collections.abc import Collection, Iterable, Mapping

from k8s_core.model.adoption.inspection import Predecessor
from k8s_core.model.adoption.ledger import Ledger, Suggestion
from k8s_core.model.config.schema import SECTIONS, listed
from k8s_core.model.config.types import Component

HARMLESS = re.compile(
    # They describe the unit, or their effect is read from the process.
    r"Description|Documentation|SyslogIdentifier|\w+Accounting|ExecStart|Environment(File)?|(Pass|Unset)Environment"
    # The formula's unit starts, stops and protects the process in its own way.
    r"|Type|NotifyAccess|Restart|RestartSec|StartLimit(Burst|Interval(Sec)?)|Timeout(Start|Stop)?Sec|KillMode|OOMScoreAdjust"
    # The formula's unit has its own account, directories and sandbox (docs/security.md).
    r"|User|Group|UMask|PermissionsStartOnly|WorkingDirectory|ReadOnly(Paths|Directories)|LimitCORE|NoNewPrivileges|RemoveIPC"
    r"|Protect(Clock|ControlGroups|Home|Hostname|Kernel(Logs|Modules|Tunables)|Proc|System)|Private(Devices|Tmp)|LockPersonality"
    r"|Restrict(AddressFamilies|Namespaces|Realtime|SUIDSGID)|MemoryDenyWriteExecute|SystemCall(Architectures|Filter)"
    r"|CapabilityBoundingSet"
)
HARMLESS_VALUES = re.compile(r"Standard(Output|Error)=(journal|syslog|inherit)|AmbientCapabilities=CAP_NET_BIND_SERVICE")
# LIMITS and LISTS are carried over to the formula's unit. The last line of a limit counts, and all lines of a list do.
LIMITS = re.compile(
    r"Memory(Max|High|Low|Min|Limit|SwapMax)|CPU(Quota|Weight|Shares|Scheduling(Policy|Priority))|AllowedCPUs|Nice|TasksMax"
    r"|(Block)?IOWeight|IOScheduling(Class|Priority)|Limit[A-Z]+|LogRateLimit(IntervalSec|Burst)"
)
LISTS = re.compile(r"(Requires|Wants)MountsFor|After|Before|Wants|OnFailure|CPUAffinity|IO(Device\w+|\w+Max)")
# These are only offered to the operator, because they could break the formula's unit. Their values are not secret.
OFFERED = re.compile(
    r"Requires|Requisite|BindsTo|PartOf|Conflicts|WantedBy|RequiredBy|Alias|(Condition|Assert)(?!Environment)\w+|Slice"
    r"|SupplementaryGroups|(Bind|BindReadOnly|ReadWrite|Inaccessible)Paths|IPAddress(Allow|Deny)|Standard(Output|Error)"
    r"|AppArmorProfile|SELinuxContext"
)
DEPENDENCIES = ("After", "Before", "Wants", "Requires", "WantedBy")
RELATIONS = (*DEPENDENCIES, "Requisite", "BindsTo", "PartOf", "Conflicts", "RequiredBy", "OnFailure")
USUAL_UNITS = {"network.target", "network-online.target", "multi-user.target"}
OPEN_FILES = 65536  # each of the formula's units may open at least this many files


def parse(texts: Iterable[str]) -> dict[tuple[str, str], list[str]]:
    """
    Return the values of each directive, by section and name.

    An empty assignment resets the earlier values, unless the directive is one of the DEPENDENCIES.
    """
    directives: dict[tuple[str, str], list[str]] = {}
    for text in texts:
        lines = [line for line in map(str.strip, text.splitlines()) if not line.startswith(("#", ";"))]
        section = ""
        for line in "\n".join(lines).replace("\\\n", " ").splitlines():
            if line.startswith("["):
                section = line.strip("[]")
            elif match := re.fullmatch(r"([A-Za-z][\w-]*)\s*=\s*(.*)", line):
                if match[2]:
                    directives.setdefault((section, match[1]), []).append(match[2])
                elif match[1] not in DEPENDENCIES:
                    directives.pop((section, match[1]), None)
    return directives


def _of(predecessor: Predecessor) -> dict[tuple[str, str], list[str]]:
    """Return the directives of a component's unit and drop-ins."""
    texts = predecessor.get("unit_files") or {path: source["text"] for path, source in predecessor["sources"].items()}
    return parse(texts.values())


def unit_names(predecessors: Mapping[str, Predecessor]) -> set[str]:
    """Return each name under which a unit may refer to these components."""
    names = {f"{component}.service" for component in predecessors}
    for own in (own for own in predecessors.values() if own["unit"]):
        names |= {f"{own['unit']}.service", *" ".join(_of(own).get(("Install", "Alias"), [])).split()}
    return names


def account(predecessor: Predecessor, default: Component, replaced: Collection[str]) -> Ledger:
    """
    Sort the directives of a unit into those that are carried over, offered to the operator, or only reported.

    ``default`` is the component as the formula would run it. References to the ``replaced`` units are dropped, because nothing
    may start those units again.
    """
    ledger, unknown = Ledger(), []
    for (section, name), lines in _of(predecessor).items():
        path, own = ("unit", section, name), listed(default["unit"].get(section, {}).get(name, []))
        if HARMLESS.fullmatch(name) or not (values := _additions(name, lines, [*own, *replaced])):
            continue
        kept = own if name in DEPENDENCIES else []  # the pillar's list replaces the default one
        if section not in SECTIONS:
            unknown.append(name)
        elif LIMITS.fullmatch(name):
            ledger.carry(name, path, values[-1])
        elif LISTS.fullmatch(name):
            ledger.carry(name, path, [*kept, *values])
        elif OFFERED.fullmatch(name):
            ledger.offers.append(Suggestion(f"its unit has {name}={' '.join(values)}.", path, [*kept, *values]))
        else:
            unknown.append(name)
    if unknown:
        ledger.notes.append(
            f"nothing replaces these directives of its unit: {', '.join(unknown)}. Copy those that you need from "
            f"`systemctl cat {shlex.quote(predecessor['unit'])}` to {default['key']}:unit."
        )
    return ledger


def _additions(name: str, lines: list[str], covered: list[str]) -> list[str]:
    """Return the values of a directive that the formula's unit does not cover."""
    if name in (*RELATIONS, "ReadWritePaths"):
        return [word for word in dict.fromkeys(" ".join(lines).split()) if word not in (*USUAL_UNITS, *covered)]
    if name == "LimitNOFILE" and lines[-1].isdecimal() and int(lines[-1]) <= OPEN_FILES:
        return []
    return [line for line in lines if not HARMLESS_VALUES.fullmatch(f"{name}={line}")]
