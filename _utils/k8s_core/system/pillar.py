"""Load the configuration of this minion or master: from its pillar, or from the copies that ``deployed`` keeps."""

import contextlib
import json
import os
from collections.abc import Iterator, Mapping
from typing import Any, cast

import salt.utils.yaml

from k8s_core.errors import ConfigError, FormulaError, origin
from k8s_core.model.config import assumed, pillar_copy, resolve
from k8s_core.model.config.derive import certificates, corruption, pod_security, releases, schedule
from k8s_core.model.config.parse import clusters, limits, normalise, pillar_parts
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.pillar_copy import CONTROLLERS, ETCD_RELEASE, RELEASE, PillarCopy
from k8s_core.model.config.schema import API, CONTROL_PLANE, ORDER, PILLAR, VERSION
from k8s_core.model.config.sections import TABLE
from k8s_core.model.config.types import Component, Components, ControllerConfig
from k8s_core.model.controllers.status import UsedPillar
from k8s_core.model.etcd import bootstrap
from k8s_core.model.keys import succession
from k8s_core.model.runs.request import OVERRIDES
from k8s_core.model.util import messages
from k8s_core.model.util.job import Job
from k8s_core.system import deployed, files, pillar_cache, rendering, salt_minion, schedules
from k8s_core.system.deployed import Copies
from k8s_core.system.salt_minion import ERRORS

NOT_SERVED = salt_minion.DEFAULTS + " is not on the file server in environment {saltenv}: is the formula in its file_roots?"
KEYS = (PILLAR, clusters.CLUSTERS, clusters.CLUSTER)
SECTIONS = ("objects", "backups")  # the keys that an SLS of their own puts into force, with or without the components
LOADED, DEFAULTS = "k8s_config", "k8s_defaults"  # in the context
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
        pillar = salt_minion.refresh(job) if fresh else job.pillar
    try:
        salt_minion.opened(job, pillar)  # one error, before anything is touched, for a minion with another Salt key
        copies = deployed.of_job(job, pillar)
        if len(copies) < len(ORDER) and not deployed.view(job).get("is_renewal"):
            limits.check(pillar.get(PILLAR), PILLAR)
    except ConfigError as exc:
        return {"errors": exc.errors}
    keys = (OVERRIDES,) if len(copies) == len(ORDER) else (*KEYS, ERRORS, OVERRIDES)
    # Not repr: some releases of Salt mask the strings of a pillar in it.
    declared = [json.dumps([pillar.get(key) for key in keys], skipkeys=True, default=str), deployed.view(job), copies]
    declared.append(value_at(pillar, pillar_copy.share(pillar.get(PILLAR)), bootstrap.FILE))  # it names the successors of keys
    known = job.context.get(LOADED, {})
    if known.get("declared") != declared:  # many SLS of one run ask the same
        stale = [] if len(copies) == len(ORDER) else pillar_cache.outdated_errors(job)
        cfg = {"errors": stale} if stale else _load(job, defaults, pillar, copies)
        known = {"declared": declared, "cfg": cfg}
        if stale or "errors" not in cfg:  # the copy is deleted now, but this run still has it
            job.context[LOADED] = known
    return cast(dict[str, Any], known["cfg"])


def is_assumed(job: Job, component: str) -> bool:
    """Tell whether this job is to use a component's deployed configuration, and has none."""
    return deployed.view(job)["source"] == "deployed" and component not in deployed.of_job(job, job.pillar)


def pin(job: Job, present: Mapping[str, Any], facts: UsedPillar, defaults: dict[str, Any] | None = None) -> None:
    """Keep the present pillar for the rest of this deploy. ``defaults`` is as for ``load``. Raises FormulaError."""
    deployed.pin(job, pillar_copy.of(present, _defaults(job) if defaults is None else _checked(defaults)), facts)


def is_kept(job: Job) -> bool:
    """Tell whether ``keep`` has nothing to store."""
    return _used_copies(job).items() <= deployed.own(job).items()


def keep(job: Job) -> None:
    """Store this job's whole configuration as the deployed one. Raises OSError."""
    for name, copy in _used_copies(job).items():
        deployed.store(job, name, copy)


def keep_component(job: Job, name: str) -> None:
    """Store this job's configuration as a component's deployed one, except the keys of ``keep_section``. Raises OSError."""
    if copy := _used_copies(job).get(name):
        before = deployed.copies(job, job.pillar).get(name, copy)
        deployed.store(job, name, copy.taking(before, [(PILLAR, key) for key in SECTIONS]))


def keep_section(job: Job, key: str) -> None:
    """Store this job's value of one of the ``SECTIONS`` as the deployed one. Raises OSError."""
    used = _used_copies(job)
    for name, copy in deployed.own(job).items():
        deployed.store(job, name, copy.taking(used.get(name, copy), [(PILLAR, key)]))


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
    copies = deployed.of_job(job, job.pillar)
    declared = _declared({**job.pillar, PILLAR: copies[API].declared} if API in copies else job.pillar)
    return {name: options for name, options in declared.get("backups", {}).get("remotes", {}).items() if options}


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
    return cfg if "errors" in cfg else _load(job, None, job.pillar, {}, of_cluster=True)


def leaving(job: Job) -> dict[str, Any]:
    """
    Return the configuration (see ``load``) of a minion that is no controller any more, as if it still was one. It has the
    components that are switched off, too: that did not stop them.

    One that is declared is an error, unless the operator says ``rollout:ignore: [declared]``.
    """
    try:
        declared = _declared({**job.pillar, **_last_pillar(job)})
        defaults = _defaults(job)
    except ConfigError as exc:
        return {"errors": exc.errors}
    controllers = declared.get("controllers") if isinstance(declared, dict) else None
    if not isinstance(controllers, dict) or not controllers:
        return _load(job, defaults, {PILLAR: declared})
    address = controllers.get(job.minion) or _some_address(job, declared.get("interface", TABLE.defaults["interface"]))
    declared = {**declared, **_without_lease(declared), "controllers": {**controllers, job.minion: address}}
    cfg = _load(job, defaults, {PILLAR: {**declared, **_switched_on(declared)}})
    if "errors" in cfg:  # maybe since what is off is not whole
        cfg = _load(job, defaults, {PILLAR: declared})
    if "errors" in cfg or not controllers.get(job.minion) or "declared" in cfg["rollout"]["ignore"]:
        return cfg
    reason = f"{PILLAR}:controllers: {job.minion} is still declared, so nothing was removed. Remove it there, and roll out."
    return {"errors": [f"{reason} {messages.override('declared')}"]}


def _last_pillar(job: Job) -> dict[str, Any]:
    """Return what a leaving controller was installed with, and the machines and overrides that are declared now; or else {}."""
    if not (copies := deployed.own(job)):
        return {}
    copy, present = deployed.common(copies), pillar_copy.of(job.pillar, {})
    paths: list[pillar_copy.Path] = [(PILLAR, "rollout")]
    if "edits" in (view := deployed.view(job)):
        return copy.edited(view["edits"]).taking(present, paths).pillar
    if isinstance(value_at(present.pillar, *CONTROLLERS), dict):
        paths += pillar_copy.MACHINES
    return copy.taking(present, paths).pillar


def _switched_on(declared: Mapping[str, Any]) -> dict[str, Any]:
    """Return the sections of the components that are switched off, with these switched on."""
    sections = {key: declared[key] for key in CONTROL_PLANE if isinstance(declared.get(key), dict)}
    return {key: {**section, "enabled": True} for key, section in sections.items() if section.get("enabled") is False}


def _without_lease(declared: Mapping[str, Any]) -> dict[str, Any]:
    """Return the sections of controller manager and scheduler without a lease: one that leaves takes part in no election."""
    sections = {key: declared[key] for key in ("controller_manager", "scheduler") if isinstance(declared.get(key), dict)}
    return {key: {**section, "probe": {**(section.get("probe") or {}), "lease": ""}} for key, section in sections.items()}


def used(job: Job, present: Mapping[str, Any]) -> UsedPillar:
    """Describe the pillar that ``refresh`` has returned, without its secrets."""
    share = pillar_copy.share(present.get(PILLAR))
    return {
        "saltenv": salt_minion.saltenv(job),
        "pillarenv": salt_minion.options(job).get("pillarenv"),
        "has_extra_data": bool(job.opts.get("pass_to_ext_pillars")),
        "share": share,
        # The rest of a job reads the loader's pillar, so this also shows whether ``refresh`` has reached that.
        "fingerprints": pillar_parts.fingerprints(salt_minion.opened(job, {key: job.pillar.get(key) for key in present}), share),
    }


@contextlib.contextmanager
def understood() -> Iterator[None]:
    """Turn what resolving a pillar did not expect into a ConfigError: a fault of ours, or modules older than the defaults."""
    try:
        yield
    except ConfigError:
        raise
    except Exception as exc:
        raise ConfigError([f"the pillar of {PILLAR} is not understood ({origin(exc)}); {OURS}"]) from exc


def _used_copies(job: Job) -> Copies:
    """Return the configuration of each component in this job, without the overrides that apply to one run. None is assumed."""
    if deployed.view(job) == {"source": "pillar"}:
        copies: Copies = dict.fromkeys(ORDER, pillar_copy.of(job.pillar, _defaults(job)))
    else:
        copies = deployed.of_job(job, job.pillar)
    # These are the stages of a rotation.
    stage = {key: value for key, value in normalise.form(job.pillar.get(OVERRIDES) or {}).items() if key != "rollout"}
    lasting = {PILLAR: stage} if stage else {}
    return {name: PillarCopy(with_overrides(copy.pillar, lasting), copy.defaults) for name, copy in copies.items()}


def _defaults(job: Job) -> dict[str, Any]:
    """Return the defaults of the formula on the file server. Raises ConfigError."""
    saltenv, known = salt_minion.saltenv(job), job.context.get(DEFAULTS, {})
    if not (text := job.functions["cp.get_file_str"](salt_minion.DEFAULTS, saltenv=saltenv)):
        raise ConfigError([NOT_SERVED.format(saltenv=saltenv)])
    if text not in known:
        known = job.context[DEFAULTS] = {text: _checked(salt.utils.yaml.safe_load(text))}
    return cast(dict[str, Any], known[text])


def _checked(defaults: dict[str, Any]) -> dict[str, Any]:
    if defaults.get("version") != VERSION:
        raise ConfigError([f"this minion has version {VERSION} of the formula's modules; sync them."])
    with understood():
        return TABLE.completed(defaults)


def _load(
    job: Job, defaults: dict[str, Any] | None, pillar: Mapping[str, Any], copies: Copies | None = None, of_cluster: bool = False
) -> dict[str, Any]:
    """Return what ``pillar`` means here, or ``errors``. With ``copies``, even none, the job's view decides."""
    try:
        with understood():
            if copies is not None and (copies or deployed.view(job)["source"] == "deployed") and not of_cluster:
                return _of_copies(job, pillar, copies)
            defaults = _defaults(job) if defaults is None else _checked(defaults)
            if of_cluster or job.opts.get("__role") == "master":
                return dict(resolve.resolve(defaults, clusters.declared(pillar), master_id=job.minion))
            cfg = _resolve(job, defaults, _declared(pillar), _facts(job), pillar)
            # There may be no master, or one without systemd. A deployed schedule must not block a renewal or a restore.
            return {"errors": errors} if (errors := schedules.errors(cfg)) else dict(cfg)
    except ConfigError as exc:
        return {"errors": exc.errors}


def _resolve(
    job: Job, defaults: dict[str, Any], declared: Any, facts: dict[str, Any], pillar: Mapping[str, Any], is_sure: bool = True
) -> ControllerConfig:
    if not is_sure and isinstance(declared, dict):  # only a deploy brings new defaults to an installed component
        defaults = corruption.kept(pod_security.kept(defaults, declared, files.text), declared, files.text)
    declared = declared if job.has_master else schedule.without_master(declared)
    kept = releases.kept(defaults, declared, files.text)
    cfg = succession.resolved(lambda own: resolve.resolve(kept, own, facts), declared, lambda cfg: _successors(pillar, cfg))
    remarks = releases.notes(defaults, cfg) + cfg["notes"]
    holds_edits = (cfg["rollout"]["mode"] != "automatic" or not is_sure) and os.path.islink(f"{cfg['conf_dir']}/live")
    # A renewal or a repair must not depend on a package for backups that only a deploy sets up.
    cfg["packages"]["backups"] = [] if holds_edits else schedule.packages(cfg["backups"], job.has_master)
    return {**cfg, "notes": remarks + certificates.notes(cfg, os.path.lexists), "holds_edits": holds_edits}


def _successors(pillar: Mapping[str, Any], cfg: ControllerConfig) -> succession.Successors:
    mark = bootstrap.parsed(value_at(pillar, cfg["pki"]["pillar"], bootstrap.FILE))
    handout: succession.Handout = mark.get(succession.IN_MARK, {})
    return handout.get("successors", {})


def _of_copies(job: Job, pillar: Mapping[str, Any], copies: Copies) -> dict[str, Any]:
    """Return the configuration in which each component has its own copy of the pillar, or else an assumed one."""
    facts, resolved = _facts(job), list[tuple[PillarCopy, ControllerConfig]]()

    def of(name: str) -> ControllerConfig:
        copy = copies.get(name) or _assumed(job, pillar, name, facts)
        if not (cfg := next((cfg for other, cfg in resolved if other == copy), None)):
            declared = _declared({PILLAR: copy.declared, OVERRIDES: pillar.get(OVERRIDES)})
            resolved.append((copy, cfg := _resolve(job, copy.present_defaults, declared, facts, pillar, name in copies)))
        return cfg

    common = of(API)
    components, rows = dict(common["components"]), {row["name"]: row for row in common["downloads"]}
    for name in components:
        if (own := of(name)) is not common and name in own["components"]:
            components[name] = own["components"][name]
            rows |= {row["name"]: row for row in own["downloads"] if row["name"] == name}
    return {**common, "components": components, "downloads": [*rows.values()]}


def _assumed(job: Job, pillar: Mapping[str, Any], name: str, facts: dict[str, Any]) -> PillarCopy:
    """Return the configuration of a component that has no deployed one. See ``model.config.assumed``."""
    view, defaults = deployed.view(job), _defaults(job)
    mark = bootstrap.parsed(value_at(pillar, pillar_copy.share(pillar.get(PILLAR)), bootstrap.FILE))
    try:
        if ERRORS in pillar:
            raise ConfigError(rendering.faults(pillar))
        copy = assumed.with_controllers(pillar_copy.of(pillar, defaults), bootstrap.controllers(mark) if job.has_master else {})
        if isinstance(copy.declared, dict):
            for key, section in ((RELEASE, "apiserver" if name == "etcd" else _section(name)), (ETCD_RELEASE, "etcd")):
                copy = assumed.with_release(copy, key, releases.running(defaults, copy.declared, [section], files.text))
        copy = deployed.edited(job, copy, pillar)
        if view.get("is_renewal"):
            resolve.resolve(defaults, copy.declared, facts)
        return copy
    except ConfigError:
        if not (view.get("is_renewal") and bootstrap.controllers(mark)):
            raise
        return assumed.least(bootstrap.controllers(mark), bool(mark.get("members")), defaults)


def _section(component: str) -> str:
    return next(key for key, name in CONTROL_PLANE.items() if name == component)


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
