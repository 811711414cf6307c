"""
Keep Salt from handing out an outdated pillar with ``pillar_cache: True``.

``forget`` prevents that for minions, and ``pillar.used`` lets the master verify it. ``outdated`` finds it on a machine that
compiles its own pillar.
"""

from collections.abc import Collection, Mapping
from typing import Any

import salt.cache
import salt.version

from k8s_core.model.config.parse import pillar_parts
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.runs.request import ARGUMENTS
from k8s_core.model.util.job import Job
from k8s_core.system import salt_minion

OWN_BANK = (3008, 7)  # from this Salt on, the bank "pillar" has what targeting reads, and not the compiled pillars
OUTDATED = (
    "this {machine} caches pillars (pillar_cache: True), and gave this run an outdated pillar of {id}. That copy is deleted "
    "now: run this again."
)


def outdated_errors(job: Job) -> list[str]:
    machine = "salt-master" if job.opts.get("__role") == "master" else "minion"
    return [OUTDATED.format(machine=machine, id=job.minion)] if outdated(job) else []


def forget(opts: Mapping[str, Any], minions: Collection[str]) -> bool:
    """
    Empty the master's pillar cache for minions, if it has one (``pillar_cache: True``), and return whether it has.

    minions
        Minion ids (list); the master's own id is one, too.

    What the master hands out is part of the pillar: from such a cache nobody would get it before an hour has passed. If Salt
    moves its cache again, the survey notices the outdated pillars (see ``pillar.used``).
    """
    if not opts.get("pillar_cache"):
        return False
    # Salt's runner pillar.clear_pillar_cache needs each minion's pillarenv, and loads all modules again for each minion.
    cache = salt.cache.factory(opts, driver=opts.get("pillar.cache_driver"))
    bank = "pillar_compile" if tuple(salt.version.__version_info__[:2]) >= OWN_BANK else "pillar"
    for key in cache.list(bank):
        if key in minions or key.rpartition(":")[0] in minions:  # MINION or MINION:PILLARENV
            cache.flush(bank, key)
    return True


def outdated(job: Job) -> bool:
    """
    Tell whether this run got an outdated pillar from this machine's own cache: on the master, or on a masterless minion.

    An outdated copy is deleted, so that the next run has the present pillar.
    """
    if not job.opts.get("pillar_cache") or (job.has_master and job.opts.get("__role") != "master"):
        return False
    with salt_minion.compiler(job) as cache, salt_minion.compiler(job, pillar_cache=False) as compiler:
        cached, present = _steering(cache.compile_pillar()), _steering(compiler.compile_pillar())
        if cached != present:
            cache.clear_pillar()
    return cached != present


def _steering(pillar: Mapping[str, Any]) -> dict[str, Any]:
    """Return all of a pillar that can decide what a run of the formula does."""
    own = {key: value for key, value in pillar.items() if str(key).startswith(PILLAR) or key in ARGUMENTS}
    return pillar_parts.declared(pillar) | own
