"""
Apply an SLS from within a run, so that it renders with the modules that this run has synced.
"""

from typing import Any

import salt.utils.dictupdate

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master import runs
from k8s_core.master.report import record
from k8s_core.system.loader import __opts__, __pillar__, __salt__

END = "kubernetes_controller.orchestrate.end"
MEANT = (
    "kubernetes_controller",
    "kubernetes_controller_cluster",
    "kubernetes_controller_restore",
    "kubernetes_controller_worker",
)


def applied(name: str, mods: list[str] | None = None, again: bool = False, ignore: list[str] | None = None) -> dict[str, Any]:
    """
    Ensure that an SLS is applied; a failure inside is a failure of this state.

    name
        The SLS, or a sentence if ``mods`` is given.
    mods
        SLS to apply (list of str, default the name).
    again
        True: it is the SLS that this run is in already. Default False: it is a step of something larger, such as a rotation,
        which needs all of it. So nothing of it is left to the operator, as a scheduled run otherwise does.
    ignore
        The ``rollout:ignore`` for this SLS (list of str, default: that of this run).

    The pillar of this run is handed on, one-run values included. In an orchestration, what is applied belongs to it: its
    states tell the master's bus of themselves like all others, and what stops the orchestration stops them. An SLS
    that was stopped fails this state, so that nothing builds on a part of it.

    .. code-block:: yaml

        The control plane is applied with the modules that were just synced:
          k8s_sls.applied:
            - name: kubernetes_controller
    """
    mods = mods or [name]
    handed_on = (*MEANT, runs.RUN, *runs.ARGUMENTS) if again else MEANT
    pillar = {key: value for key, value in __pillar__.items() if key in handed_on}
    if not again:
        pillar[runs.RUN] = {key: runs.current()[key] for key in ("jid", "test")}
    if ignore is not None:
        pillar = salt.utils.dictupdate.merge_recurse(pillar, {"kubernetes_controller": {"rollout": {"ignore": ignore}}})
    pillar["kubernetes_controller_synced"] = True  # a second round would be endless
    within = {"orchestration_jid": _orchestration(), "__pub_jid": _orchestration()} if _orchestration() else {}
    answer = __salt__["state.sls"](mods + [END] * bool(within), concurrent=True, test=__opts__["test"], pillar=pillar, **within)
    if not isinstance(answer, dict):
        return {"name": name, "result": False, "changes": {}, "comment": "\n".join(map(str, answer))}
    states = [state for state in answer.values() if state.get("__id__") != record.END]
    states.sort(key=lambda state: state.get("__run_num__", 0))
    failed = [state for state in states if state["result"] is False]
    ran = [state for state in failed if state.get("__state_ran__", True)]  # others only name what they require
    changes = {state.get("__id__", state["name"]): _short(state["changes"]) for state in states if state["changes"]}
    lines = [f"{_part(state)}: {state['comment']}" for state in ran or failed]
    lines += [line for state in failed for line in _inside(state)]
    halts = [state.get("halt") for state in ran]
    if not failed and within and (len(states) == len(answer) or runs.stop_requested()):
        return {"name": name, "result": False, "changes": changes, "comment": runs.STOPPED, "halt": "stopped"}
    result = None if any(state["result"] is None for state in states) else True
    return {
        "name": name,
        "result": False if failed else result,
        "changes": changes,
        "comment": "\n".join(lines) or f"{', '.join(mods)}: {len(states)} states, {len(changes)} with changes.",
        **({"halt": halts[0]} if halts and all(halts) else {}),
    }


def _orchestration() -> str | None:
    """Return the job id of the orchestration of which this is a state, or None."""
    return globals().get("__orchestration_jid__")


def _part(state: dict[str, Any]) -> str:
    """Return what a state is about: the last word of its SLS. Its name says what should be, and this failed."""
    return str(state.get("__sls__") or state["name"]).rpartition(".")[2]


def _short(changes: Any) -> Any:
    """Return the changes of a state; of a step of an orchestration only which states changed on which minion."""
    answers = changes.get("ret") if isinstance(changes, dict) else None
    if not isinstance(answers, dict):
        return changes
    return {
        minion: [one.get("__id__", key) for key, one in states.items() if isinstance(one, dict) and one.get("changes")]
        if isinstance(states, dict)
        else states
        for minion, states in answers.items()
    }


def _inside(state: dict[str, Any]) -> list[str]:
    """Return a line for each state that failed on a minion, of a step of an orchestration."""
    answers = state["changes"].get("ret") if isinstance(state["changes"], dict) else None
    return [
        f"{minion}: {one['comment']}"
        for minion, states in (answers.items() if isinstance(answers, dict) else ())
        for one in (states.values() if isinstance(states, dict) else ())
        if isinstance(one, dict) and one.get("result") is False and one.get("__state_ran__", True)
    ]
