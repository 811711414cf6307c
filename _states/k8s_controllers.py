"""
What an orchestration checks on the controllers, before it changes anything and after it handed something out.
"""

from typing import Any

import salt.utils.event
from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master import minions, runs
from k8s_core.model import messages
from k8s_core.system.loader import __context__, __opts__, __states__

SOME = 5  # names of files in a sentence
QUEUE = 9  # state runs of a minion for which a step waits, see orchestrate/deploy.sls


def agreed(name: str, controllers: dict[str, str]) -> dict[str, Any]:
    """
    Ensure that every controller has the formula's modules, answers, and finds its pillar in order; nothing else is changed.

    name
        A sentence.
    controllers
        Minion id to address, as the master's own pillar declares them.

    Only controllers with other modules than the master are synced. A test run syncs none, and passes over those without modules.

    .. code-block:: yaml

        Every controller answers and has a valid pillar:
          k8s_controllers.agreed:
            - controllers: {{ cfg.controllers | json }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": ""}
    nodes, test = list(controllers), __opts__["test"]
    _tell(name, nodes)
    answers, found = minions.gather(nodes, test)
    unknown = [node for node, answer in answers.items() if isinstance(answer, str)]
    found += minions.faults(controllers, answers)
    if not test:
        found += [] if runs.current()["test"] is False else minions.in_test_mode(answers)
        found += [f"{node}: {minions.why_unknown(str(answers[node]))}" for node in unknown if not found]
    if found:
        return ret | {"result": False, "comment": "\n".join([*found, "Nothing was changed on the master or on a node."])}
    if unknown:
        return ret | {"result": None, "comment": f"Not known yet: {', '.join(unknown)} would get the formula's modules first."}
    told = {"warnings": notes} if (notes := minions.notes(answers)) else {}
    return ret | told | {"comment": f"{', '.join(nodes)}: answered, and the pillar is valid."}


def rejected(name: str) -> dict[str, Any]:
    """
    Ensure that the master rejects the key of a minion, which then gets no pillar, no job and no file.

    name
        Its id.

    .. code-block:: yaml

        The Salt key of controller-2 is rejected:
          k8s_controllers.rejected:
            - name: controller-2
    """
    back = f"If the machine was reinstalled: `salt-key -d {name}`, and accept its new key."
    ret = {"name": name, "result": True, "changes": {}, "comment": f"No key of {name} is accepted. {back}"}
    try:
        if name not in minions.accepted():
            return ret
        if not __opts__["test"]:
            minions.reject(name)
    except CommandExecutionError as exc:
        return ret | {"result": False, "comment": f"{exc} No key of the cluster was replaced: {name} would get the new one."}
    return ret | {"result": None if __opts__["test"] else True, "changes": {name: {"old": "accepted", "new": "rejected"}}}


def delivered(name: str, controllers: list[str], key: str, file_tree: str = "") -> dict[str, Any]:
    """
    Ensure that every controller has received what the master handed out. Waits for a moment, and changes nothing.

    name
        The directory of certificates on the master.
    controllers
        Minion ids (list).
    key
        The pillar key under which they get their files.
    file_tree
        The root_dir of file_tree (default: ``name``).

    Only fingerprints travel. The master's pillar cache, if it has one, is emptied for them before they are asked. A test
    run cannot judge files that a real one would make or remove before, nor controllers with other modules of the formula.

    .. code-block:: yaml

        Every controller has its files from the master:
          k8s_controllers.delivered:
            - name: {{ cfg.pki.directory }}
            - controllers: {{ cfg.controllers | list | json }}
            - key: {{ cfg.pki.pillar }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": ""}
    shares = {node: f"{name}/hosts/{node}/{key}" for node in controllers}
    lacking = minions.undelivered(shares, **({"patience_s": 0} if __opts__["test"] else {}))
    if not lacking:
        return ret | {"comment": f"{', '.join(controllers)}: have their files from the master."}
    stays = _stays(shares, lacking) if __opts__["test"] else lacking
    if not stays:
        said = "; ".join(f"{node} ({messages.some(files, SOME)})" for node, files in lacking.items())
        return ret | {"result": None, "comment": f"These files from the master are still missing: {said}."}
    said = "\n".join(
        f"{node}: pillar {key} lacks {messages.some(files, SOME)} of {shares[node]}." for node, files in stays.items()
    )
    return ret | {
        "result": False,
        "comment": f"{said}\nThe new files did not reach these nodes, so nothing was rolled out. The ext_pillar of their master "
        f"needs `file_tree` with root_dir {file_tree or name} (README.md), and no other source of {key} above it. If that master "
        "caches pillars (pillar_cache: True), `salt '*' saltutil.refresh_pillar` empties the cache. Then run this again.",
    }


def compared(name: str, controllers: list[str]) -> dict[str, Any]:
    """
    Tell for which components each controller has something to do, by what it said at the start. ``rolled`` leaves out the others.

    name
        A sentence.
    controllers
        Minion ids (list). One that did not say gets everything.

    .. code-block:: yaml

        Every controller says what there is to do:
          k8s_controllers.compared:
            - controllers: {{ cfg.controllers | list | json }}
    """
    found = {node: minions.due(node) for node in controllers}
    said = [f"{node}: {'not known' if due is None else ', '.join(due) or 'nothing'}" for node, due in found.items()]
    return {"name": name, "result": True, "changes": {}, "comment": "; ".join(said)}


def rolled(name: str, node: str, sls: list[str], pillar: dict[str, Any]) -> dict[str, Any]:
    """
    Ensure that a controller has applied some SLS, unless it said at the start that they have nothing to do there.

    name
        A sentence.
    node
        Its minion id.
    sls, pillar
        As for ``salt.state``.

    .. code-block:: yaml

        scheduler of controller-2:
          k8s_controllers.rolled:
            - node: controller-2
            - sls: [kubernetes_controller.scheduler]
            - pillar: {}
    """
    if not __opts__["test"] and minions.rests(node, sls):
        return {"name": name, "result": True, "changes": {}, "comment": "nothing to change, so it was left out"}
    options = {"sls": sls, "pillar": pillar, "queue": QUEUE, "test": bool(__opts__["test"])}
    return __states__["salt.state"](name, [node], tgt_type="list", expect_minions=True, **options)


def _stays(shares: dict[str, str], lacking: dict[str, list[str]]) -> dict[str, list[str]]:
    """Return the part of ``lacking`` that a real run would lack, too, as no earlier step of it would hand it out."""
    found: dict[str, list[str]] = {}
    to_come = __context__.get("k8s_pki_to_come", ())
    for node in minions.known(list(lacking)):
        files = [file for file in lacking[node] if f"{shares[node]}/{file}" not in to_come]
        found |= {node: files} if files else {}
    return found


def _tell(name: str, nodes: list[str]) -> None:
    """Announce on the master's bus which minions this step asks, as Salt's own steps do."""
    jid = globals().get("__orchestration_jid__")
    if jid:
        salt.utils.event.fire_args(__opts__, jid, {"type": "question", "tgt": nodes, "name": name}, "run")
