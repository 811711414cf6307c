"""This module asks Salt about this minion: its environments, present pillar, architecture and addresses."""

import contextlib
import os
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, cast

import salt.pillar
import salt.utils.state

from k8s_core.errors import ConfigError, FormulaError
from k8s_core.model.config.schema import ARCHITECTURES
from k8s_core.model.util.job import Job
from k8s_core.system import sealed_pillar

DEFAULTS = "salt://kubernetes_controller/defaults.yaml"
ENVIRONMENT = "k8s_environment"
SLS_SALTENV = "k8s_sls_saltenv"
ERRORS = "_errors"  # of a pillar: what Salt says of it


def present_pillar(job: Job) -> dict[str, Any]:
    """
    Ask the master for the pillar of this minion (or compile that of the master's own id, if this runs there).

    The answer has secrets, so no module that an operator calls returns it.
    """
    with compiler(job) as source:
        return cast(dict[str, Any], source.compile_pillar())


def opened(job: Job, pillar: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a pillar of this minion with the master's sealed files in the clear. Raises ConfigError."""
    try:
        return sealed_pillar.opened(pillar, job.opts)
    except sealed_pillar.SealedForAnotherKey as exc:
        raise ConfigError([str(exc)]) from None


def refresh(job: Job) -> Mapping[str, Any]:
    """
    Let the rest of this call have the minion's present pillar, certificates included, and return it. A run of states has it
    anyway, but what a minion keeps for other functions is as old as its last refresh.
    """
    if not job.has_master:
        return job.pillar
    present = present_pillar(job)
    job.pillar.pop(ERRORS, None)
    job.pillar.update(present)
    return present


@contextlib.contextmanager
def environment(job: Job, saltenv: str | None, pillarenv: str | None) -> Iterator[None]:
    """Let a function that is no state run take the formula and the pillar from these environments."""
    if saltenv and job.opts.get("lock_saltenv") and saltenv != job.opts.get("saltenv"):
        raise FormulaError(f"Salt's setting lock_saltenv does not allow saltenv={saltenv} here. Remove one of them.")
    job.context[ENVIRONMENT] = {key: value for key, value in (("saltenv", saltenv), ("pillarenv", pillarenv)) if value}
    try:
        if saltenv or pillarenv:
            refresh(job)
        yield
    finally:
        job.context.pop(ENVIRONMENT, None)  # before Salt 3008, jobs in threads share their context
        # Without multiprocessing, the minion itself has the pillar of this call.
        if (saltenv or pillarenv) and not job.opts.get("multiprocessing", True):
            refresh(job)


def named_environment(job: Job) -> dict[str, str]:
    return dict(job.context.get(ENVIRONMENT, {}))


def saltenv(job: Job) -> str:
    """Return the environment of the formula. In a highstate, only the SLS that is rendered knows it."""
    return str(named_environment(job).get("saltenv") or job.context.get(SLS_SALTENV) or job.opts.get("saltenv") or "base")


def architecture(job: Job) -> str:
    """Return it as the paths of dl.k8s.io have it."""
    machine = job.grains.get("cpuarch", "x86_64")
    return str(ARCHITECTURES.get(machine, machine))


def interfaces(job: Job) -> dict[str, list[str]]:
    """Return the addresses of each network interface."""
    return {name: _addresses(facts) for name, facts in job.functions["network.interfaces"]().items()}


def addresses(job: Job) -> list[str]:
    return [address for own in interfaces(job).values() for address in own]


def _addresses(facts: Mapping[str, Any]) -> list[str]:
    """Return the IPv4 and IPv6 addresses in what Salt tells of an interface, the secondary ones last."""
    entries = [{"type": family, **entry} for family in ("inet", "inet6") for entry in facts.get(family) or []]
    return [entry["address"] for entry in [*entries, *(facts.get("secondary") or [])] if entry["type"] in ("inet", "inet6")]


def options(job: Job) -> dict[str, Any]:
    """Return Salt's options as a state run would have them."""
    # Salt 3006 and 3007 ask the master in a thread of their own, in which the loader's names mean nothing.
    opts, named = dict(job.opts), named_environment(job)
    return dict(salt.utils.state.get_sls_opts(opts, **named)) if named else opts


@contextlib.contextmanager
def compiler(job: Job, **settings: object) -> Iterator[Any]:
    """Yield the object from which Salt takes this machine's pillar, given these other ``settings``."""
    opts = {**options(job), "pillar": {}, **settings}  # Salt starts from the pillar that the options hold
    source = salt.pillar.get_pillar(opts, dict(job.grains), opts["id"], saltenv(job), pillarenv=opts.get("pillarenv"))
    try:
        yield source
    finally:
        if hasattr(source, "destroy"):  # the cache of Salt 3006 and 3007 has nothing to close
            source.destroy()


def cached(job: Job, sources: Sequence[str] = ()) -> list[str]:
    """Return the paths of this minion's copies of files of the file server, and of its pillar (``minion_pillar_cache``)."""
    cache = job.opts["cachedir"]
    copies = [job.functions["cp.is_cached"](source, saltenv=saltenv(job)) for source in sources]
    # Without a master, Salt may return the original.
    return [path for path in (*copies, f"{cache}/pillar/cache.sls") if path.startswith(f"{cache}/") and os.path.isfile(path)]
