"""The part of the preflight that needs no healthy cluster, for commands that repair one before they roll out the pillar."""

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.model.causes import Cause
from k8s_core.model.config.types import Components
from k8s_core.node.generation import build
from k8s_core.node.preflight import accepted, suite
from k8s_core.node.probe import triage
from k8s_core.system import observations, outages


@observations.once()
def refusals(components: Components, flags_only: bool) -> list[str]:
    """
    Return what the preflight will refuse of the declared generations. What cannot be checked yet is left to it.

    ``flags_only`` is for a node that has yet to get new certificates, with which the other checks could end differently.
    """
    errors = []
    with suppress(CommandExecutionError, OSError), outages.known(triage.find_outages(components)):
        errors += [error for component in components.values() for error in accepted.unknown_flags(component)]
        changing = {} if errors or flags_only else suite.compare(components, test=True)[0]
        with build.drafted(changing) as drafts:
            findings = [finding for name, directory in drafts.items() for finding in suite.problems(changing[name], directory)]
        errors += [finding.detail for finding in findings if finding.cause is not Cause.RISKY and not finding.uncertain]
    return errors
