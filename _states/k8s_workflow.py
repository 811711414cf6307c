"""This state runs the master's workflows from ``state.orchestrate``."""

from typing import Any

import salt.config
import salt.utils.args

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import ConfigError, FormulaError
from k8s_core.master.backup import catalog
from k8s_core.master.commands import execution, origin, runner
from k8s_core.master.minions.declaration import Declaration
from k8s_core.model.config.parse import clusters
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.runs import arguments, request
from k8s_core.model.runs.request import Request, Workflow
from k8s_core.system import pillar
from k8s_core.system.loader import __opts__, __pillar__


def run(name: str, workflow: str) -> dict[str, Any]:
    """
    Run a workflow on the master, as ``salt-run k8s_rollout.WORKFLOW`` does: under the run lock, and with a record.

    name
        The ID of the state; only for display.
    workflow
        The name of an SLS in ``kubernetes_controller/orchestrate``, which documents its arguments.

    The arguments are in the ``pillar`` of the orchestration. Salt's output lists each step as a state of its own.

    .. code-block:: yaml

        The control plane is as declared:
          k8s_workflow.run:
            - workflow: deploy
    """
    try:
        if __opts__.get("__role") != "master":
            raise FormulaError("A workflow runs on the master: use `salt-run state.orchestrate`.")
        typed = salt.utils.args.parse_input(__opts__.get("arg") or [], condition=False)
        declaration, jid = _declaration(typed[1]), globals().get("__orchestration_jid__")  # which Salt gives each state
        wanted = _request(workflow, declaration, *typed)
        if not wanted.test:
            runner.sync_runners(declaration)
        with origin.noted("state.orchestrate", _arguments(wanted, declaration), __opts__, globals().get("__user__")):
            return execution.run_as_state(name, wanted, declaration, jid)
    except FormulaError as exc:
        return {"name": name, "result": False, "changes": {}, "comment": f"{exc}\nNothing was started."}


def _declaration(typed: dict[str, Any]) -> Declaration:
    """Return the run's Declaration. It names an environment only if the caller chose one; otherwise each minion keeps its own."""
    saltenv, pillarenv = __opts__.get("saltenv"), __opts__.get("pillarenv")
    if pillarenv and not typed.get("pillarenv") and pillarenv == salt.config.master_config(__opts__["conf_file"])["pillarenv"]:
        pillarenv = None
    return Declaration(__opts__, typed.get("saltenv") or (saltenv if saltenv != "base" else None), pillarenv)


def _arguments(wanted: Request, declaration: Declaration) -> dict[str, Any]:
    """Return the arguments of the orchestration that concern the workflow, for its record. Only salt-run tells them directly."""
    keys = (*request.ARGUMENTS, *pillar.KEYS, *(f"{PILLAR}_{name}" for name in ("restore", "worker", "reboot")))
    own = {key: __pillar__.get(key) for key in keys if key in __pillar__}
    return {
        "mods": globals().get("__low__", {}).get("__sls__"),
        "pillar": request.differences(own, declaration.stored) or None,
        "saltenv": wanted.saltenv,
        "pillarenv": wanted.pillarenv,
    }


def _request(workflow: str, declaration: Declaration, positional: list[Any], typed: dict[str, Any]) -> Request:
    """Build the Request from the orchestration's pillar and its command line (``positional`` and the keywords in ``typed``)."""
    if workflow not in (names := [name for name in Workflow if name not in request.RUNNER_ONLY]):
        raise ConfigError([f"workflow: expected one of {', '.join(names)}."])
    overrides = typed["pillar"] if isinstance(typed.get("pillar"), dict) else {}
    # Keep only the overrides, so that a run which has waited for the lock reads the stored pillar as it is then.
    once = request.differences({key: __pillar__.get(key) for key in pillar.KEYS if key in __pillar__}, declaration.stored)
    if str(typed.get("mods") or next(iter(positional), "")).startswith(f"{PILLAR}."):  # a site's own SLS has its own keys
        arguments.parse({"pillar": arguments.overrides}, {"pillar": overrides})
        if not typed.get("pillar_enc"):  # with pillar_merge_lists, Salt has added its lists to the stored ones
            once = with_overrides(once, {key: overrides[key] for key in pillar.KEYS if key in overrides})
    arguments.refuse_private_keys([once], {})
    arguments.refuse_lost_names(runner.command_line(__opts__).keywords.get("pillar", ""))
    added = {key: __pillar__.get(key) for key in __pillar__ if key in overrides or key not in declaration.stored}
    request.refuse_unread(workflow, added, reads_reboot=True)
    merged = request.meant_for(workflow, {name: __pillar__.get(name) for name in request.ARGUMENTS if name in __pillar__})
    values = request.parse_arguments(request.passed(merged, declaration.stored, overrides) if merged else {})
    if restore := __pillar__.get("kubernetes_controller_restore"):
        values |= request.parse_restore(restore)
        if file := values["source"].get("file"):
            values["source"]["file"] = catalog.as_source(file)
    if worker := __pillar__.get("kubernetes_controller_worker"):
        values["worker"] = request.parse_worker(worker)
    if options := __pillar__.get("kubernetes_controller_reboot"):
        reboot = request.meant_for(workflow, request.parse_reboot(options))
        if twice := [name for name in reboot if values.get(name, reboot[name]) != reboot[name]]:
            raise ConfigError([f"pillar: {name} has another value in {PILLAR}_reboot. Give it once." for name in twice])
        values |= reboot
    return Request(
        Workflow(workflow),
        cluster=request.parse_cluster(__pillar__.get(clusters.CLUSTER)),
        pillar=once,
        test=bool(__opts__["test"]),
        overrule_test=typed.get("test") is False,
        saltenv=declaration.saltenv,
        pillarenv=declaration.pillarenv,
        **values,
    )
