"""Makes the master seal the secrets in the pillars of minions, and removes those that it has handed out in the clear."""

import os
from collections.abc import Collection, Mapping
from typing import Any

import salt.cache

from k8s_core.master.minions import minion_keys
from k8s_core.master.minions.formula import SEALER, Formula
from k8s_core.master.minions.transport import Transport
from k8s_core.model.config import node_schema, pillar_copy
from k8s_core.model.config.types import Pki
from k8s_core.system import files, pillar_cache, synced
from k8s_core.system.pki import tree

PURGED = "kubernetes_controller_purged"  # in the master's cachedir; has a file for each cluster that ``_purge`` has finished
SIGNATURE = 'SEALED = "k8s_sealed"'  # each release of the module that seals has this line


def ensure(formula: Formula, pki: Pki, transport: Transport) -> None:
    """Install the module that seals, and purge a cluster's former pillars once. The next call finishes an interrupted one."""
    if not formula.sealer:
        return
    module = os.path.join(transport.opts["extension_modules"], SEALER.removeprefix("_"))
    marks = os.path.join(transport.opts["cachedir"], PURGED)
    if (installed := files.text(module)) != formula.sealer:
        if installed and SIGNATURE not in installed:  # the site's own module stays, and the status reports SecretsUnsealed
            return
        if os.path.isdir(marks):  # what was compiled without the module is in the clear, for all clusters
            files.remove_tree(marks)
        files.create(module, formula.sealer)
    if not os.path.exists(mark := os.path.join(marks, synced.digest(pki["directory"].encode()))):
        _purge(transport, tree.all_machines(pki["directory"]), {pki["pillar"], pillar_copy.SHARE, node_schema.SHARE})
        files.create(mark, f"{pki['directory']}\n")


def _purge(transport: Transport, minions: Collection[str], shares: Collection[str]) -> None:
    """Take the formula's files out of the pillars that the master has cached, and let the minions replace their own."""
    pillar_cache.forget(transport.opts, minions)
    if transport.opts.get("minion_data_cache"):
        cache = salt.cache.factory(transport.opts)
        for minion in minions:
            cached: Mapping[str, Any] = cache.fetch("pillar", minion) or {}
            if any(share in cached for share in shares):  # the rest stays, because Salt targets by it
                cache.store("pillar", minion, {key: value for key, value in cached.items() if key not in shares})
    # Nobody is waited for: a minion that is down gets a new pillar when it starts.
    accepted = minion_keys.known(transport.opts).get(minion_keys.ACCEPTED, ())
    transport.call([minion for minion in minions if minion in accepted], "saltutil.refresh_pillar", give_up=lambda: True)
