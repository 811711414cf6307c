"""This state checks a controller's whole configuration before anything is prepared or changed."""

from collections.abc import Mapping, Sequence
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.etcd import hold
from k8s_core.machine.generation import build
from k8s_core.machine.preflight import address, directories, suite
from k8s_core.model.config.types import Components
from k8s_core.model.controllers.causes import Cause
from k8s_core.system.loader import JOB, Outcome, state


@state()
def passed(name: str, components: Components, notes: Sequence[str] = (), shared: Mapping[str, Any] | None = None) -> Outcome:
    """
    Check that the configuration which the pillar declares for this controller can work. Changes nothing.

    name
        The ID of the state; not used.
    components
        The configuration's ``components``.
    notes
        Further messages for the operator (default: none).
    shared
        The arguments of ``k8s_core.machine.preflight.address.refusals`` (default: there is no shared address to check).

    Nothing may run in a component's place that this formula did not start, unless the operator says to adopt it. Every
    certificate, key and file must be there and fit its use, each binary must accept its flags, feature gates and plugins,
    releases and clocks may not be too far from those of the other controllers, and disk and ports must be free. All
    errors are reported at once. A component whose declared generation is already good is not checked again.

    .. code-block:: yaml

        This controller passes the preflight:
          k8s_preflight.passed:
            - components: {{ cfg.components | json }}
    """
    hold.refuse_if_held(components)
    if not JOB.test:
        build.sweep_drafts()
    changing, errors, unknowable = suite.compare(components, JOB.test)
    findings = suite.check(changing, components, JOB.test) if changing or errors or unknowable else []
    warnings = [finding.detail for finding in findings if finding.cause is Cause.RISKY]
    errors += [finding.detail for finding in findings if finding.cause is not Cause.RISKY and not finding.uncertain]
    errors += directories.untrusted_homes(components)
    errors += address.refusals(**shared) if shared else []
    outcome = {"warnings": warnings} if warnings else {}
    unknown = ["Not known yet: " + "; ".join(unknowable)] if unknowable else []
    if errors:
        return {**outcome, "result": False, "comment": "\n".join([*dict.fromkeys(errors), *unknown, "Nothing was touched."])}
    if unknown:
        return {**outcome, "result": None, "unknown": True, "comment": unknown[0]}
    remarks = [*notes, *warnings, *(finding.detail for finding in findings if finding.uncertain)]
    return {**outcome, "comment": "\n".join([f"{', '.join(components)}: certificates, files and flags fit together.", *remarks])}
