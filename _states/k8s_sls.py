"""
These states apply an SLS from within a run, so that it renders with freshly synced modules, record what an SLS has deployed, and
flush a run's writes to disk.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.runs import request, result
from k8s_core.model.runs.result import Tag
from k8s_core.model.runs.view import VIEW
from k8s_core.system import files, mounts, pillar
from k8s_core.system.loader import JOB, Outcome, __opts__, __pillar__, __salt__, state

# The keys of the pillar that may have values for this run only. Other keys, with secrets, are not copied.
HANDED_ON = (
    "kubernetes_controller", "kubernetes_controller_cluster", "kubernetes_controller_restore", "kubernetes_controller_worker",
    "kubernetes_controller_left", request.OVERRIDES, request.KEEP_EDITS, VIEW,
)  # fmt: skip


def applied(name: str, mods: list[str] | None = None, again: bool = False) -> dict[str, Any]:
    """
    Ensure that an SLS is applied; a failure inside is a failure of this state.

    name
        The SLS, or a sentence if ``mods`` is given.
    mods
        SLS to apply (list of str, default the name).
    again
        True: the run is applying its own SLS again, so its arguments are passed on. False (default): the SLS is a step of a
        larger operation, such as a rotation. It is then applied in full, even where a scheduled run would leave changes to the
        operator.

    The pillar of this run is handed on, one-run values included. In an orchestration, the states of the SLS are listed, too.

    .. code-block:: yaml

        The control plane is applied with the modules that were just synced:
          k8s_sls.applied:
            - name: kubernetes_controller
    """
    mods, keys = mods or [name], (*HANDED_ON, *(request.ARGUMENTS if again else ()))
    values = {key: __pillar__.get(key) for key in keys if key in __pillar__}
    values["kubernetes_controller_synced"] = True  # prevents an endless loop of syncs
    environment = {"pillarenv": __opts__.get("pillarenv"), "orchestration_jid": globals().get("__orchestration_jid__")}
    if not __opts__.get("lock_saltenv"):
        environment["saltenv"] = globals().get("__env__", "base")  # which Salt gives each state
    response = __salt__["state.sls"](mods, concurrent=True, queue=False, test=__opts__["test"], pillar=values, **environment)
    if not isinstance(response, dict):
        return {"name": name, "result": False, "changes": {}, "comment": "\n".join(map(str, response))}
    ordered = sorted(result.states(response).items(), key=lambda item: item[1].get("__run_num__", 0))
    states = [(Tag.parse(key), state) for key, state in ordered]
    failed = [state for _, state in states if state["result"] is False]
    causes = [state for state in failed if state.get("__state_ran__", True)] or failed  # the others had a failed requisite
    changes = {tag.id: state["changes"] for tag, state in states if state["changes"] and tag.function != "step"}
    ret = {
        "name": name,
        "result": False if failed else None if any(state["result"] is None for _, state in states) else True,
        "changes": changes,
        "comment": f"{', '.join(mods)}: {len(states)} states, {len(changes)} with changes.",
    }
    if __opts__.get("__role") == "master":
        lows = [{"state": tag.module, "fun": tag.function, "__id__": tag.id, "name": tag.name} for tag, _ in states]
        return ret | {"sub_state_run": [{**state, "low": low} for low, (_, state) in zip(lows, states, strict=True)]}
    # A state's name describes the desired result, which would mislead as the heading of an error. Use the SLS name's last part.
    errors = [f"{str(state.get('__sls__') or state['name']).rpartition('.')[2]}: {state['comment']}" for state in causes]
    return ret | ({"comment": "\n".join(errors)} if errors else {})


@state("Cannot record the deployed configuration")
def recorded(name: str) -> Outcome:
    """
    Ensure that this controller's deployed configuration has this run's value of a key. It reports no changes.

    name
        ``objects`` or ``backups``. The other keys are recorded together with the components.

    .. code-block:: yaml

        The settings of backups count as deployed:
          k8s_sls.recorded:
            - name: backups
    """
    if JOB.test:
        return {"comment": "A test run has nothing to record."}
    pillar.keep_section(JOB, name)
    return {"comment": "Recorded."}


@state("Cannot flush the file system")
def flushed(name: str) -> Outcome:
    """
    Ensure that what earlier states wrote to this machine's disks survives a power cut. It reports no changes.

    name
        Any text.

    .. code-block:: yaml

        All changes are on disk:
          k8s_sls.flushed:
            - order: last
    """
    if JOB.test:
        return {"comment": "A test run has nothing to flush."}
    files.flush(mounts.disks())
    return {"comment": "Flushed."}
