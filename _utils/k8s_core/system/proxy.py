"""
This module finds the proxy that the operator has given one of Salt's services, for programs that run outside of that service.

It is read from the service's settings each time. So there is no second copy of its password, and the service need not run.
"""

import glob
import re
from collections.abc import Mapping

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.formats import systemd
from k8s_core.system import files, processes

VARIABLE = "(?:https?|no)_proxy"  # in either case


def completed(environment: Mapping[str, str], unit: str) -> dict[str, str]:
    """Return an environment with the proxy variables of a systemd unit, unless it already has one of them."""
    return {**environment, **({} if _of(environment) else _of(_environment(unit)))}


def without_login(text: str) -> str:
    """Return a text without the user and password of the URLs in it."""
    return re.sub(r"(?<=://)\S*@", "", text)


def _of(environment: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in environment.items() if re.fullmatch(VARIABLE, name, re.IGNORECASE)}


def _environment(unit: str) -> dict[str, str]:
    """Return the variables that a unit's settings give it. As in systemd, those in files win."""
    shown = ""
    with suppress(FormulaError):  # without systemd, there is no such service
        shown = processes.systemctl("show", unit, "-p", "Environment,EnvironmentFiles")
    variables = systemd.variables(processes.properties(shown).get("Environment", ""))
    for pattern in re.findall(r"^EnvironmentFiles=(.+) \(ignore_errors=\w+\)$", shown, re.MULTILINE):
        for path in sorted(glob.glob(pattern)):
            variables |= systemd.variables_in_file(files.text(path))
    return variables
