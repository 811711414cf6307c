"""
What an orchestration checks on the controllers, before it changes anything and after it handed something out.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.commands.standalone import Standalone
from k8s_core.master.controllers import plan
from k8s_core.master.controllers import steps as nodes
from k8s_core.master.controllers.certificates import AwaitCertificates
from k8s_core.master.controllers.rotation import RejectMinion
from k8s_core.master.minions.transport import QUEUE
from k8s_core.model.result import Result
from k8s_core.system.loader import __context__, __opts__, __states__

STANDALONE = Standalone(__opts__, __context__)


def agreed(name: str, controllers: dict[str, str]) -> dict[str, Any]:
    """
    Deprecated. Ensure that every controller has the formula's modules, answers, and finds its pillar in order; nothing else is
    changed.

    name
        A sentence.
    controllers
        Minion id to address, as the master's own pillar declares them.

    Only controllers with other modules than the master are synced. A test run syncs none, and passes over those without modules.
    """
    return STANDALONE.state(name, nodes.CheckControllers(name), {"controllers": controllers})


def rejected(name: str) -> dict[str, Any]:
    """
    Deprecated. Ensure that the master rejects the key of a minion, which then gets no pillar, no job and no file.

    name
        Its id.
    """
    return STANDALONE.state(name, RejectMinion(name, name), {})


def delivered(name: str, controllers: list[str], key: str, file_tree: str = "") -> dict[str, Any]:
    """
    Deprecated. Ensure that every controller has received what the master handed out. Waits for a moment, and changes nothing.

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
    """
    pki = {"directory": name, "pillar": key, "file_tree": file_tree}
    return STANDALONE.state(name, AwaitCertificates(), {"controllers": controllers, "pki": pki})


def compared(name: str, controllers: list[str]) -> dict[str, Any]:
    """
    Deprecated. Tell for which components each controller has something to do, by what it said at the start. ``rolled`` leaves out
    the others.

    name
        A sentence.
    controllers
        Minion ids (list). One that did not say gets everything.
    """
    with STANDALONE.run({}) as run:
        due = {node: ", ".join(status["due"]) or "nothing" for node, status in run.cluster.nodes.items()}
    return Result("; ".join(f"{node}: {due.get(node, 'not known')}" for node in controllers)).as_state(name)


def rolled(name: str, node: str, sls: list[str], pillar: dict[str, Any]) -> dict[str, Any]:
    """
    Deprecated. Ensure that a controller has applied some SLS, unless it said at the start that they have nothing to do there.

    name
        A sentence.
    node
        Its minion id.
    sls, pillar
        As for ``salt.state``.
    """
    with STANDALONE.run({}) as run:
        if not run.test and not plan.needs(run.cluster.nodes.get(node), sls):
            return Result("nothing to change, so it was left out").as_state(name)
    options = {"sls": sls, "pillar": pillar, "queue": QUEUE, "test": run.test}
    return dict(__states__["salt.state"](name, [node], tgt_type="list", expect_minions=True, **options))
