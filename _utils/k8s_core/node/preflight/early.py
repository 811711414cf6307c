"""The part of the preflight that needs no healthy cluster, for commands that repair one before they roll out the pillar."""

import itertools
from collections.abc import Iterable

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.model.causes import Cause, Finding
from k8s_core.model.config.types import Components
from k8s_core.node.generation import build
from k8s_core.node.preflight import accepted, clients, suite, versions
from k8s_core.node.probe import host, triage
from k8s_core.system import observations, outages


@observations.once()
def refusals(components: Components, changing: Components, has_final_files: bool) -> list[str]:
    """
    Return what the preflight will refuse of the ``changing`` components. What cannot be checked yet is left to it.

    Keys and certificates are checked only with ``has_final_files``: the master may be about to issue others.
    """
    errors = _details(host.unfit(changing) or suite.of_machine(changing))
    with outages.known(triage.find_outages(components)):
        with suppress(CommandExecutionError, OSError):
            errors += versions.refusals(components, {}) if changing else []
        for component, check in itertools.product(changing.values(), (clients.flag_refusals, accepted.unknown_flags)):
            with suppress(CommandExecutionError, OSError):
                errors += check(component)
        if has_final_files and not errors:
            with suppress(CommandExecutionError, OSError), build.drafted(changing) as drafts:
                errors += _details(finding for name, path in drafts.items() for finding in suite.problems(changing[name], path))
    return errors


def _details(findings: Iterable[Finding]) -> list[str]:
    return [finding.detail for finding in findings if finding.cause is not Cause.RISKY and not finding.uncertain]
