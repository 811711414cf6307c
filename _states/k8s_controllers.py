"""
Deprecated. These states let an orchestration check the controllers, before it changes anything and after it has delivered files.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.commands.standalone import Standalone
from k8s_core.master.controllers import plan, steps
from k8s_core.master.controllers.certificates import AwaitCertificates
from k8s_core.master.controllers.rotation import RejectMinion
from k8s_core.master.minions.transport import QUEUE
from k8s_core.model.runs.result import Result
from k8s_core.system.loader import __context__, __opts__, __states__

STANDALONE = Standalone(__opts__, __context__)


def agreed(name: str, controllers: dict[str, str]) -> dict[str, Any]:
    """
    Deprecated. Ensure that every controller responds, and has the formula's modules and a valid pillar. Nothing else changes.

    name
        The ID of the state; only for display.
    controllers
        Minion id to address, as the master's own pillar declares them.

    Only controllers whose modules differ from the master's are synced. A test run syncs nothing, and skips controllers that have
    no modules.
    """
    return STANDALONE.state(name, steps.CheckControllers(name), {"controllers": controllers})


def rejected(name: str) -> dict[str, Any]:
    """
    Deprecated. Ensure that the master rejects the key of a minion, which then gets no pillar, no job and no file.

    name
        The minion ID.
    """
    return STANDALONE.state(name, RejectMinion(name, name), {})


def delivered(name: str, controllers: list[str], key: str, file_tree: str = "") -> dict[str, Any]:
    """
    Deprecated. Check that every controller has received its certificates and keys from the master, waiting briefly if needed.

    name
        The directory of certificates on the master.
    controllers
        Minion ids (list).
    key
        The pillar key under which they get their files.
    file_tree
        The root_dir of file_tree (default: ``name``).

    Only fingerprints are transferred. If the master has a pillar cache, the controllers' entries are cleared first. A test run
    cannot check files that a real run would have created or removed, nor controllers with another version of the formula's
    modules.
    """
    pki = {"directory": name, "pillar": key, "file_tree": file_tree}
    return STANDALONE.state(name, AwaitCertificates(), {"controllers": controllers, "pki": pki})


def compared(name: str, controllers: list[str]) -> dict[str, Any]:
    """
    Deprecated. Report which components are due on each controller, according to the survey at the start of the run. ``rolled``
    skips the other components.

    name
        The ID of the state; only for display.
    controllers
        Minion IDs (list). If a controller did not report, all of its components count as due.
    """
    with STANDALONE.run({}) as run:
        due = {minion: ", ".join(status["due"]) or "nothing" for minion, status in run.cluster.controllers.items()}
    return Result("; ".join(f"{minion}: {due.get(minion, 'not known')}" for minion in controllers)).as_state(name)


def rolled(name: str, node: str, sls: list[str], pillar: dict[str, Any]) -> dict[str, Any]:
    """
    Deprecated. Apply SLS files to a controller, unless the survey at the start of the run found nothing for them to do.

    name
        The ID of the state; only for display.
    node
        The controller's minion ID.
    sls, pillar
        As for ``salt.state``.
    """
    with STANDALONE.run({}) as run:
        if not run.test and not plan.needs(run.cluster.controllers.get(node), sls):
            return Result("nothing to change, so it was left out").as_state(name)
    options = {"sls": sls, "pillar": pillar, "queue": QUEUE, "test": run.test}
    return dict(__states__["salt.state"](name, [node], tgt_type="list", expect_minions=True, **options))
