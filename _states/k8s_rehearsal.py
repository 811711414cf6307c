"""
Rehearse the prepared generations of a node before any of them is promoted.
"""

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import NotYetAvailable
from k8s_core.model.config.types import Components
from k8s_core.node.rehearsal import sandbox, stamps, steps
from k8s_core.node.rehearsal.exercises import Failed
from k8s_core.node.rehearsal.verdict import Harmful
from k8s_core.node.rollout import decision
from k8s_core.system.loader import JOB, Outcome, state


@state()
def passed(name: str, components: Components, preview: bool = False) -> Outcome:
    """
    Ensure that the declared generations of this node passed their rehearsal together; what runs is not touched.

    name
        The ID of the state; not used.
    components
        The configuration's ``components``.
    preview
        True: rehearse even what has passed already, or the live generations if nothing differs. A rollout rehearses again.

    What differs from what is live is prepared and started for seconds in a sandbox: a network namespace with
    the node's addresses and no way out, on a copy of the real data. If nothing of the node is live yet there is
    nothing to protect, and nothing is rehearsed. The state fails if the change would harm workloads, and returns
    the result of that check as ``workloads``.

    .. code-block:: yaml

        This node's generations passed their rehearsal:
          k8s_rehearsal.passed:
            - components: {{ cfg.components | json }}
    """
    try:
        if not (due := stamps.previewed(components) if preview else [*stamps.due(components)]):
            if not JOB.test:
                sandbox.sweep()
            return {"comment": "No rehearsal is needed."}
        if preview and (errors := decision.known_failures(components)):
            return {"result": False, "comment": "\n".join(errors)}
        if JOB.test:
            return {"result": None, "comment": f"{', '.join(due)} would be rehearsed."}
        rehearsal = steps.perform(components, due, preview)
    except Harmful as exc:
        return {"result": False, "comment": str(exc), "workloads": exc.report}
    except (CommandExecutionError, OSError) as exc:
        if JOB.test and isinstance(exc, NotYetAvailable):
            return {"result": None, "unknown": True, "comment": f"Not known yet: {exc}"}
        changed = f"\nWhat differs from what runs: {decision.reasons(components)}." if isinstance(exc, Failed) else ""
        return {"result": False, "comment": f"The rehearsal failed: {steps.explain(exc)}{changed}"}
    details = {key: value for key, value in rehearsal.items() if key in ("warnings", "workloads") and value}
    return {"comment": f"{rehearsal['said']}, in {rehearsal['seconds']} s.", **details}
