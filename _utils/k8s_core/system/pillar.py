"""
Load the configuration from the pillar of this minion or master.

With ``pillar_cache: True``, Salt may hand out an outdated pillar. ``forget`` prevents that for minions, and ``used`` lets the
master verify it. ``outdated`` finds it on a machine that compiles its own pillar.
"""

import contextlib
import json
import os
from collections.abc import Collection, Iterator, Mapping
from typing import Any, cast

import salt.cache
import salt.utils.yaml
import salt.version

from k8s_core.errors import ConfigError, FormulaError, origin
from k8s_core.model.config import resolve
from k8s_core.model.config.derive import certificates, downloads, releases
from k8s_core.model.config.parse import clusters, limits, normalise, pillar_parts
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.schema import CONTROL_PLANE, PILLAR, VERSION
from k8s_core.model.config.sections import TABLE
from k8s_core.model.config.types import Component, Components, ControllerConfig
from k8s_core.model.controllers.status import UsedPillar
from k8s_core.model.runs.request import ARGUMENTS, OVERRIDES
from k8s_core.model.util import messages
from k8s_core.model.util.job import Job
from k8s_core.system import files, rendering, salt_minion
from k8s_core.system.salt_minion import ERRORS

NOT_SERVED = salt_minion.DEFAULTS + " is not on the file server in environment {saltenv}: is the formula in its file_roots?"
KEYS = (PILLAR, clusters.CLUSTERS, clusters.CLUSTER)
OWN_BANK = (3008, 7)  # from this Salt on, the bank "pillar" has what targeting reads, and not the compiled pillars
OUTDATED = (
    "this {machine} caches pillars (pillar_cache: True), and gave this run an outdated pillar of {id}. That copy is deleted "
    "now: run this again."
)
OURS = "look at what you changed last, sync the modules (saltutil.sync_all), and report it if that does not help."


def load(
    job: Job, defaults: dict[str, Any] | None = None, fresh: bool = False, pillar: Mapping[str, Any] | None = None
) -> dict[str, Any]:
    """
    Return the resolved configuration of this minion, or of the cluster if this runs on the master.

    defaults
        The content of ``defaults.yaml`` (dict); by default it is read from the file server.
    fresh
        Ask the master for the pillar (default False: a run of states has a new one anyway, but what a minion keeps for
        other functions is as old as its last refresh).
    pillar
        The pillar (dict) if it is at hand.

    The answer has a key ``errors`` instead of a configuration when the declaration is not in order, so that a
    rendering SLS can show the sentences without a traceback.
    """
    if pillar is None and job.opts.get("__role") == "master":
        pillar = of_orchestration(job)
    elif pillar is None:
        pillar = salt_minion.present_pillar(job) if fresh and job.has_master else job.pillar
    try:
        limits.check(pillar.get(PILLAR), PILLAR)
    except ConfigError as exc:
        return {"errors": exc.errors}
    # Not repr: some releases of Salt mask the strings of a pillar in it.
    declared = json.dumps([pillar.get(key) for key in (*KEYS, OVERRIDES)], skipkeys=True, default=str)
    known = job.context.get("k8s_config", {})
    if known.get("declared") != declared:  # many SLS of one run ask the same
        is_outdated, machine = outdated(job), "salt-master" if job.opts.get("__role") == "master" else "minion"
        cfg = {"errors": [OUTDATED.format(machine=machine, id=job.minion)]} if is_outdated else _load(job, defaults, pillar)
        known = {"declared": declared, "cfg": cfg}
        if is_outdated or "errors" not in cfg:  # the copy is deleted now, but this run still has it
            job.context["k8s_config"] = known
    return cast(dict[str, Any], known["cfg"])


def of_orchestration(job: Job) -> dict[str, Any]:
    """Return the formula's keys of an orchestration's pillar. ``pillar={...}`` is merged in, whatever Salt's strategy."""
    values = {key: job.pillar.get(key) for key in (*KEYS, ERRORS) if key in job.pillar}
    if job.opts.get("pillar_source_merging_strategy") != "overwrite" or ERRORS in values:
        return values
    stored = rendering.compile_pillar(dict(job.opts), job.grains, job.minion, salt_minion.saltenv(job), job.opts.get("pillarenv"))
    return with_overrides(normalise.of_whole({key: stored[key] for key in KEYS if key in stored}), normalise.of_whole(values))


def valid(job: Job, fresh: bool = False, pillar: Mapping[str, Any] | None = None) -> ControllerConfig:
    """Return the configuration of this minion (see ``load``); raise ConfigError with every fault if it is not in order."""
    cfg = load(job, fresh=fresh, pillar=pillar)
    if "errors" in cfg:
        raise ConfigError(cfg["errors"])
    return cast(ControllerConfig, {**cfg, "components": job.bind(cfg["components"])})


def components(job: Job, fresh: bool = False) -> Components:
    """Return this controller's components (see ``load``); {} if the pillar is not in order, which other checks report."""
    return job.bind(cast(Components, load(job, fresh=fresh).get("components", {})))


def remotes(job: Job) -> dict[str, Any]:
    """Return ``backups:remotes`` with their credentials, which the configuration leaves out."""
    return {name: options for name, options in _declared(job.pillar).get("backups", {}).get("remotes", {}).items() if options}


def api_server(job: Job) -> Component:
    """Return this controller's API server; raise FormulaError if none is declared here."""
    api = components(job).get("kube-apiserver")
    if not api:
        raise FormulaError("no API server of the formula is declared here")
    return api


def masterless(job: Job) -> dict[str, Any]:
    """
    Return the configuration of the cluster, as a master has it, on a controller without a master. It makes the certificates.

    On a minion that has a master the answer has only ``errors``.
    """
    if job.has_master:
        reason = f"{job.minion} has a salt-master, which makes the certificates"
        return {"errors": [f"{reason}: on the master, run `salt-run k8s_rollout.deploy`. Nothing was changed."]}
    cfg = load(job)
    return cfg if "errors" in cfg else _load(job, None, job.pillar, of_cluster=True)


def leaving(job: Job) -> dict[str, Any]:
    """
    Return the configuration (see ``load``) of a minion that is no controller any more, as if it still was one. It has the
    components that are switched off, too: that did not stop them.

    One that is declared is an error, unless the operator says ``rollout:ignore: [declared]``.
    """
    declared = _declared(job.pillar)
    controllers = declared.get("controllers") if isinstance(declared, dict) else None
    if not isinstance(controllers, dict) or not controllers:
        return load(job)
    address = controllers.get(job.minion) or _some_address(job, declared.get("interface", TABLE.defaults["interface"]))
    declared = {**declared, **_without_lease(declared), "controllers": {**controllers, job.minion: address}}
    cfg = load(job, pillar={PILLAR: {**declared, **_switched_on(declared)}})
    if "errors" in cfg:  # maybe since what is off is not whole
        cfg = load(job, pillar={PILLAR: declared})
    if "errors" in cfg or not controllers.get(job.minion) or "declared" in cfg["rollout"]["ignore"]:
        return cfg
    reason = f"{PILLAR}:controllers: {job.minion} is still declared, so nothing was removed. Remove it there, and roll out."
    return {"errors": [f"{reason} {messages.override('declared')}"]}


def _switched_on(declared: Mapping[str, Any]) -> dict[str, Any]:
    """Return the sections of the components that are switched off, with these switched on."""
    sections = {key: declared[key] for key in CONTROL_PLANE if isinstance(declared.get(key), dict)}
    return {key: {**section, "enabled": True} for key, section in sections.items() if section.get("enabled") is False}


def _without_lease(declared: Mapping[str, Any]) -> dict[str, Any]:
    """Return the sections of controller manager and scheduler without a lease: one that leaves takes part in no election."""
    sections = {key: declared[key] for key in ("controller_manager", "scheduler") if isinstance(declared.get(key), dict)}
    return {key: {**section, "probe": {**(section.get("probe") or {}), "lease": ""}} for key, section in sections.items()}


def used(job: Job, present: Mapping[str, Any], share: str) -> UsedPillar:
    """Describe the pillar that ``refresh`` has returned, without its secrets. ``share`` is the key that has the certificates."""
    return {
        "saltenv": salt_minion.saltenv(job),
        "pillarenv": salt_minion.options(job).get("pillarenv"),
        "has_extra_data": bool(job.opts.get("pass_to_ext_pillars")),
        "share": share,
        # The rest of a job reads the loader's pillar, so this also shows whether ``refresh`` has reached that.
        "fingerprints": pillar_parts.fingerprints({key: job.pillar.get(key) for key in present}, share),
    }


def forget(opts: Mapping[str, Any], minions: Collection[str]) -> bool:
    """
    Empty the master's pillar cache for minions, if it has one (``pillar_cache: True``), and return whether it has.

    minions
        Minion ids (list); the master's own id is one, too.

    What the master hands out is part of the pillar: from such a cache nobody would get it before an hour has passed. If Salt
    moves its cache again, the survey notices the outdated pillars (see ``used``).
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


@contextlib.contextmanager
def understood() -> Iterator[None]:
    """Turn what resolving a pillar did not expect into a ConfigError: a fault of ours, or modules older than the defaults."""
    try:
        yield
    except ConfigError:
        raise
    except Exception as exc:
        raise ConfigError([f"the pillar of {PILLAR} is not understood ({origin(exc)}); {OURS}"]) from exc


def _load(job: Job, defaults: dict[str, Any] | None, pillar: Mapping[str, Any], of_cluster: bool = False) -> dict[str, Any]:
    """Return what ``pillar`` means here, or ``errors``."""
    if defaults is None:
        text = job.functions["cp.get_file_str"](salt_minion.DEFAULTS, saltenv=salt_minion.saltenv(job))
        if not text:
            return {"errors": [NOT_SERVED.format(saltenv=salt_minion.saltenv(job))]}
        defaults = salt.utils.yaml.safe_load(text)
    if defaults.get("version") != VERSION:
        return {"errors": [f"this minion has version {VERSION} of the formula's modules; sync them."]}
    facts = None if of_cluster or job.opts.get("__role") == "master" else _facts(job)
    try:
        with understood():
            defaults = TABLE.completed(defaults)
            if facts is None:
                return dict(resolve.resolve(defaults, clusters.declared(pillar), master_id=job.minion))
            declared = _declared(pillar)
            cfg = resolve.resolve(releases.kept(defaults, declared, files.text), declared, facts)
            remarks = releases.notes(defaults, cfg) + downloads.notes(cfg, os.path.exists) + cfg["notes"]
            return {**cfg, "notes": remarks + certificates.notes(cfg, os.path.lexists)}
    except ConfigError as exc:
        return {"errors": exc.errors}


def _declared(pillar: Mapping[str, Any]) -> Any:
    """Return the pillar key of the formula, normalised, with the overrides that the master gave this state run."""
    declared, overrides = normalise.form(pillar.get(PILLAR)), normalise.form(pillar.get(OVERRIDES))
    return with_overrides(declared, overrides) if declared and isinstance(declared, dict) and overrides else declared


def _facts(job: Job) -> dict[str, Any]:
    """Return the facts of this minion, as ``resolve`` takes them."""
    return {"id": job.minion, "arch": salt_minion.architecture(job), "interfaces": salt_minion.interfaces(job)}


def _some_address(job: Job, interface: object) -> str:
    """Return an address of this minion: of the declared interface, or else of any other but the loopback."""
    interfaces = salt_minion.interfaces(job)
    others = [address for name in interfaces if name != "lo" for address in interfaces[name]]
    addresses = [*interfaces.get(str(interface), []), *others]
    return next((address for address in addresses if not address.startswith(("fe80:", "169.254."))), "127.0.0.1")


def _steering(pillar: Mapping[str, Any]) -> dict[str, Any]:
    """Return all of a pillar that can decide what a run of the formula does."""
    own = {key: value for key, value in pillar.items() if str(key).startswith(PILLAR) or key in ARGUMENTS}
    return pillar_parts.declared(pillar) | own
