"""This state rehearses a controller's new generations before any of them is promoted."""

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import NotYetAvailable
from k8s_core.machine.rehearsal import sandbox, stamps, steps
from k8s_core.machine.rehearsal.exercises import ExerciseFailed
from k8s_core.machine.rehearsal.verdict import Harmful
from k8s_core.machine.rollout import decision
from k8s_core.model.config.types import Components
from k8s_core.system.loader import JOB, Outcome, state


@state()
def passed(name: str, components: Components, preview: bool = False) -> Outcome:
    """
    Ensure that this controller's declared generations have passed a rehearsal together. The live components are not changed.

    name
        The ID of the state; not used.
    components
        The configuration's ``components``.
    preview
        True: also rehearse generations that have already passed, or the live ones if nothing differs. A preview does not replace
        the rehearsal of a later rollout.

    The changed generations are prepared, and run for some seconds in a sandbox on a copy of etcd's data. The sandbox is an
    isolated network namespace with the controller's addresses. A controller without live components has nothing to protect, and
    skips the rehearsal. The state fails if the change would harm workloads, and returns the result of that check as
    ``workloads``.

    .. code-block:: yaml

        This controller's generations passed their rehearsal:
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
        changed = f"\nWhat differs from what runs: {decision.reasons(components)}." if isinstance(exc, ExerciseFailed) else ""
        return {"result": False, "comment": f"The rehearsal failed: {steps.explain(exc)}{changed}"}
    details = {key: value for key, value in rehearsal.items() if key in ("warnings", "workloads") and value}
    return {"comment": f"{rehearsal['said']}, in {rehearsal['seconds']} s.", **details}
