"""
What an orchestration checks on the controllers, before it changes anything and after it handed something out.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master import plan
from k8s_core.master.standalone import Standalone
from k8s_core.master.steps import nodes
from k8s_core.master.steps.certificates import AwaitCertificates
from k8s_core.master.steps.rotation import RejectMinion
from k8s_core.master.transport import QUEUE
from k8s_core.model.result import Result
from k8s_core.system.loader import __context__, __opts__, __states__

STANDALONE = Standalone(__opts__, __context__)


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
    return STANDALONE.state(name, nodes.CheckControllers(name), {"controllers": controllers})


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
    return STANDALONE.state(name, RejectMinion(name, name), {})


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
    pki = {"directory": name, "pillar": key, "file_tree": file_tree}
    return STANDALONE.state(name, AwaitCertificates(), {"controllers": controllers, "pki": pki})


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
    with STANDALONE.run({}) as run:
        due = {node: ", ".join(status["due"]) or "nothing" for node, status in run.cluster.nodes.items()}
    return Result("; ".join(f"{node}: {due.get(node, 'not known')}" for node in controllers)).as_state(name)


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
    with STANDALONE.run({}) as run:
        if not run.test and not plan.needs(run.cluster.nodes.get(node), sls):
            return Result("nothing to change, so it was left out").as_state(name)
    options = {"sls": sls, "pillar": pillar, "queue": QUEUE, "test": run.test}
    return dict(__states__["salt.state"](name, [node], tgt_type="list", expect_minions=True, **options))
