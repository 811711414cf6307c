"""Run the part of the preflight that needs no healthy cluster, for commands that repair one before their rollout."""

from collections.abc import Callable, Iterable
from functools import partial

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.generation import build
from k8s_core.machine.preflight import accepted, clients, suite, versions
from k8s_core.machine.probe import host, triage
from k8s_core.model.config.types import Components
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.system import observations, outages


@observations.once()
def refusals(components: Components, changing: Components, has_final_files: bool) -> list[str]:
    """
    Return what the preflight will refuse of the ``changing`` components. What cannot be checked yet is left to it.

    Keys and certificates are checked only with ``has_final_files``: the master may be about to issue others.
    """
    if not changing:
        return []
    errors: list[str] = []
    # A missing mount comes first, because it explains the other errors.
    checks: list[Callable[[], Iterable[Finding | str]]] = [partial(host.unfit, changing), *suite.machine_checks(changing)]
    checks.append(partial(versions.refusals, components, {}))
    for component in changing.values():
        checks += [partial(clients.flag_refusals, component), partial(accepted.unknown_flags, component)]
    with suppress(CommandExecutionError, OSError), outages.known(triage.find_outages(components)):
        for check in checks:
            with suppress(CommandExecutionError, OSError):
                errors += _details(check())
        if has_final_files and not errors:
            with build.drafted(changing) as drafts:
                errors += _details(finding for name, path in drafts.items() for finding in suite.problems(changing[name], path))
    return errors


def _details(results: Iterable[Finding | str]) -> list[str]:
    findings = (Finding(Cause.REFUSED, result) if isinstance(result, str) else result for result in results)
    return [finding.detail for finding in findings if finding.cause is not Cause.RISKY and not finding.uncertain]
