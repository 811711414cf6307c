"""The part of the preflight that needs no healthy cluster, for commands that repair one before they roll out the pillar."""

from collections.abc import Iterable

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.model.causes import Cause, Finding
from k8s_core.model.config.types import Components
from k8s_core.node.generation import build
from k8s_core.node.preflight import accepted, clients, suite, units, versions
from k8s_core.node.probe import host, ports, triage
from k8s_core.system import observations, outages


@observations.once()
def refusals(components: Components, changing: Components, has_final_files: bool) -> list[str]:
    """
    Return what the preflight will refuse of the ``changing`` components. What cannot be checked yet is left to it.

    Keys and certificates are checked only with ``has_final_files``: the master may be about to issue others.
    """
    errors: list[str] = []
    with suppress(CommandExecutionError, OSError), outages.known(triage.find_outages(components)):
        errors += _details(host.unfit(changing) + host.masked(changing)) + units.refusals(changing)
        errors += versions.refusals(components, {}) if changing else []
        for component in changing.values():
            errors += _details(ports.conflicts(component)) + clients.flag_refusals(component) + accepted.unknown_flags(component)
        if has_final_files and not errors:
            with build.drafted(changing) as drafts:
                errors += _details(finding for name, path in drafts.items() for finding in suite.problems(changing[name], path))
    return errors


def _details(findings: Iterable[Finding]) -> list[str]:
    return [finding.detail for finding in findings if finding.cause is not Cause.RISKY and not finding.uncertain]
