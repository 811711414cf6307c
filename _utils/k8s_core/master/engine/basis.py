"""
This module chooses the configuration that a run works from, on the master and on the controllers.

A deploy works from the pillar. Every other command works from the deployed configuration, with the few keys of the pillar that
``model.runs.needs`` names.
"""

import functools
import os
import secrets
from collections.abc import Collection, Iterable
from typing import NamedTuple

from k8s_core.errors import ConfigError, suppress
from k8s_core.master.engine import assumption
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import deployment
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.deployment import Basis
from k8s_core.master.minions.transport import Transport
from k8s_core.master.pki import handout, issued
from k8s_core.master.state import cluster as cluster_state
from k8s_core.model.config import pillar_copy
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.pillar_copy import CONTROLLERS, PINS, Edit, Path, PillarCopy
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.status import Edits
from k8s_core.model.etcd import bootstrap
from k8s_core.model.runs import needs
from k8s_core.model.runs import view as views
from k8s_core.model.runs.request import OVERRIDABLE, READ_ONLY, Request, Workflow
from k8s_core.model.runs.view import View
from k8s_core.system import pillar_cache
from k8s_core.system.pki import tree

GONE_S = 5  # how long to wait for a controller that the pillar no longer declares


class Choice(NamedTuple):
    declaration: Declaration
    config: Config
    basis: Basis


def choose(request: Request, present: Declaration, transport: Transport) -> Choice:
    """Return what a run works from, and let the transport tell the controllers. Raises FormulaError."""
    if not needs.uses_pillar(request):
        basis = _deployed(request, present, transport)
        return _fixed(request, present, basis, transport)
    config = present.resolve(present.declared(request.cluster, request.pillar))
    transport.view = {"source": "pillar"}
    if request.workflow in (Workflow.DEPLOY, Workflow.ADOPT) and not request.is_preview:
        transport.view["run"] = secrets.token_hex(8)
    copy = present.copy(request.cluster, present.formula.defaults)
    return Choice(present, config, Basis(copy, deployment.read(config["pki"]["directory"])))


def introduce(run: Run) -> None:
    """Hand the deployed configuration to the new machines of a restore, which would otherwise take the pillar."""
    if run.basis.deployed and not run.test and run.request.workflow is Workflow.RESTORE:
        new = [minion for minion in run.config["controllers"] if minion not in run.basis.deployed.declared["controllers"]]
        run.cleanup.enter_context(handout.lent(run.config["pki"], {minion: of_controller(run, minion) for minion in new}))


def of_controller(run: Run, minion: str) -> PillarCopy:
    """Return a controller's configuration in this run, as far as the master knows it."""
    basis, common = run.basis, run.basis.copy
    assert common
    if basis.deployed and not needs.uses_pillar(run.request):
        present = functools.partial(_present, run, minion)
        if stored := handout.read(run.config["pki"], minion):
            return views.edited(stored, _view_of(run.request, basis), present).edited(_of_machines(basis))
        return _of_new_controller(run, common, present())
    own = basis.pillars.get(minion) or run.declaration.of_controller(minion)
    return pillar_copy.of(own if own.get(PILLAR) else {PILLAR: common.declared}, common.defaults)


def _present(run: Run, minion: str) -> PillarCopy:
    """Return a controller's present pillar, or else the run's configuration."""
    assert run.basis.copy
    own = run.declaration.of_controller(minion)
    return pillar_copy.of(own, {}) if own.get(PILLAR) else run.basis.copy


def _of_new_controller(run: Run, common: PillarCopy, own: PillarCopy) -> PillarCopy:
    """Return the run's configuration with what the pillar gives one machine alone, unless the others have deployed it alike."""
    assert run.basis.deployed
    with suppress(ConfigError):
        common = common.taking(own, own.differences(run.declaration.present.copy(run.request.cluster)))
    others = [copy for name in run.basis.deployed.declared["controllers"] if (copy := handout.read(run.config["pki"], name))]
    if len(others) < 2:
        return common
    alike = set.intersection(*({*pillar_copy.leaves(copy.pillar).items()} for copy in others))
    return common.taking(others[0], [path for path, _ in alike if path[0] != PILLAR])


def catch_up(run: Run) -> bool:
    """
    Count the edits as deployed that ``state.apply`` has brought to all controllers, and return whether there are any.

    The controllers only say which keys these are. The values come from the master's own pillar.
    """
    basis, request, statuses = run.basis, run.request, run.cluster.controllers
    if not basis.deployed or not statuses.keys() >= run.config["controllers"].keys():
        return False
    if not (applied := needs.applied(status["edits"] for status in statuses.values() if "edits" in status)):
        return False
    with suppress(ConfigError):  # a later edit may have broken the pillar; the controllers keep what they run all the same
        present = run.declaration.present.copy(request.cluster)
        paths = [path for path in basis.deployed.differences(present) if path in applied and not _is_unprepared(run, path)]
        if not paths or not basis.copy:
            return False
        deployed = basis.deployed.taking(present, paths)
        newer = Basis(deployed.edited(basis.edits), deployed, edits=basis.edits, taken=basis.taken)
        run.declaration, run.config, run.basis = _fixed(request, run.declaration.present, newer, run.transport, True)
        if not request.is_preview:
            _store_applied(run, deployed, paths)
        return True
    return False


def pending(run: Run, reports: Iterable[Edits]) -> list[Path]:
    """Return the keys that were edited since they were deployed; only the formula's own key if the pillar cannot be read."""
    reports = [*reports]
    paths = [tuple(path) for report in reports for path in report["pending"]]
    try:
        own = run.basis.copy.differences(run.declaration.present.copy(run.request.cluster)) if run.basis.copy else []
    except ConfigError:
        return [(PILLAR,)]
    applied = needs.applied(reports) if len(reports) == len(run.config["controllers"]) else set()
    return [*dict.fromkeys([*(path for path in own if path not in applied or _is_unprepared(run, path)), *paths])]


def omitted(run: Run) -> list[str]:
    """Return the controllers of this run that the pillar no longer declares."""
    with suppress(ConfigError):
        if isinstance(declared := value_at(run.declaration.present.copy(run.request.cluster).pillar, *CONTROLLERS), dict):
            return [minion for minion in run.config["controllers"] if minion not in declared]
    return []


def _is_unprepared(run: Run, path: Path) -> bool:
    """Tell whether a key declares a controller that has no certificates yet, and which no ``state.apply`` has installed."""
    pki = run.config["pki"]
    return path[:-1] == CONTROLLERS and not os.path.isdir(os.path.join(pki["directory"], tree.HOSTS, path[-1], pki["pillar"]))


def unused_settings(run: Run) -> list[Path]:
    """Return the pending edits of settings, such as a timeout, that this command has not used because it is no deploy."""
    if needs.uses_pillar(run.request) or run.request.workflow in READ_ONLY or not run.basis.deployed:
        return []
    return [path for path in pending(run, ()) if path[0] == PILLAR and OVERRIDABLE & {*path[1:2]}]


def _store_applied(run: Run, deployed: PillarCopy, paths: list[Path]) -> None:
    pki, copies = run.config["pki"], {}
    for minion in deployed.declared["controllers"]:
        pillar = run.declaration.of_controller(minion)
        own = pillar_copy.of(pillar, deployed.defaults) if pillar.get(PILLAR) else deployed
        copies[minion] = (handout.read(pki, minion) or own).taking(own, paths)
    with suppress(OSError):  # the next run tries again
        pillar_cache.forget(run.transport.opts, handout.store(pki, deployed, copies))


def _deployed(request: Request, present: Declaration, transport: Transport) -> Basis:
    """Return the deployed configuration, or else an assumed one, with the keys that the command needs."""
    deployed = present.deployed(request.cluster)
    try:
        copy = deployed or assumption.of_pillar(request, present)
    except ConfigError:
        if request.workflow is Workflow.RENEW and (guessed := assumption.guessed(request, present)):
            return Basis(guessed, is_assumed=True, is_guessed=True)
        raise
    edits = _needed(request, present, copy, transport)
    taken = copy.differences(copy.edited(edits)) if edits else []
    return Basis(copy.edited(edits), deployed, not deployed, edits=edits, taken=taken)


def _fixed(request: Request, present: Declaration, basis: Basis, transport: Transport, is_newer: bool = False) -> Choice:
    """Resolve the configuration of a command that is no deploy. ``is_newer`` says that the controllers may lack it."""
    assert basis.copy
    declaration = present.fixed(request.cluster, basis.copy)
    config = declaration.resolve(declaration.declared(request.cluster, request.pillar))
    # Each component keeps its release, also if a deploy has failed halfway.
    config["unsaid"] = [pillar_copy.name(key) for key in PINS if not basis.sets(key)]
    changes_machines = any(pillar_copy.overlaps(key, basis.taken) for key in (CONTROLLERS, (*needs.ETCD, "managed")))
    if basis.is_assumed and request.workflow is Workflow.RENEW:
        config["pki"] = issued.only_issued(config["pki"])
    elif not changes_machines and request.workflow not in READ_ONLY:
        config["pki"] = issued.as_issued(config["pki"])
    view = _view_of(request, basis)
    mark = cluster_state.read(config["pki"]["directory"]) if basis.is_assumed else {}
    is_known = not basis.is_assumed or bootstrap.controllers(mark) == config["controllers"] or request.workflow in READ_ONLY
    if _of_machines(basis) or is_newer or not is_known:
        view["edits"] = [*view.get("edits", ()), *basis.copy.edits(pillar_copy.MACHINES[:2])]
    if request.workflow is Workflow.RENEW and basis.is_assumed:
        view["is_renewal"] = True
    transport.view = view
    return Choice(declaration, config, basis)


def _view_of(request: Request, basis: Basis) -> View:
    """Return the view that gives controllers the keys that a command needs, except those of machines."""
    view: View = {"source": "deployed"}
    edits = [edit for edit in basis.edits if not pillar_copy.overlaps(tuple(edit["path"]), pillar_copy.MACHINES)]
    if shared := [edit for edit in edits if tuple(edit["path"]) in needs.SHARED]:
        view["edits"] = shared
    if own := [edit["path"] for edit in edits if edit not in shared]:
        view["own_keys"] = own
    if request.workflow is Workflow.EVICT:
        view["replaces_keys"] = True
    return view


def _of_machines(basis: Basis) -> list[Edit]:
    return [edit for edit in basis.edits if pillar_copy.overlaps(tuple(edit["path"]), pillar_copy.MACHINES)]


def _needed(request: Request, present: Declaration, deployed: PillarCopy, transport: Transport) -> list[Edit]:
    """Return the edits that a command needs. Only a command that exists for an edit needs a pillar that renders."""

    def silent(minions: Collection[str]) -> list[str]:
        responses = transport.call(minions, "test.ping", timeout_s=GONE_S)
        return [minion for minion in minions if responses.get(minion) is not True]

    if key := needs.OWN_KEYS.get(request.workflow):
        return present.copy(request.cluster).edits([key])
    if request.workflow not in (Workflow.EVICT, Workflow.RESTORE, Workflow.ABANDON):
        return []
    edited = PillarCopy({}, {})
    with suppress(ConfigError):
        edited = present.copy(request.cluster)
    if request.workflow is Workflow.EVICT:  # which refuses a machine that the pillar still declares
        # Null declares no machine. It may stand at a key above the entry, of which only that entry is taken.
        entries = needs.of_machines([request.evict])
        return [{"path": [*path]} for path in entries if edited.edits([path])[0].get("value") is None]
    paths = needs.of_lost_controllers(deployed, edited, silent)
    of_data = list[Edit]()
    if request.workflow is Workflow.RESTORE:
        with suppress(ConfigError):
            of_data = _of_old_data(request, present, deployed, edited)
    order = deployed.taking(edited, paths).edits([CONTROLLERS]) if pillar_copy.overlaps(CONTROLLERS, paths) else []
    return [*edited.edits(paths), *of_data, *order]


def _of_old_data(request: Request, present: Declaration, deployed: PillarCopy, edited: PillarCopy) -> list[Edit]:
    """Return the edits with which a restore reads older data. Raises ConfigError if they are invalid."""
    is_external = value_at(deployed.declared, "etcd", "managed") is not True
    keys = [needs.ENCRYPTION, *PINS, *([needs.ETCD] if is_external else [])]
    candidate = deployed.taking(edited, keys if edited.declared else [])
    declarations = [present.fixed(request.cluster, copy) for copy in (deployed, candidate)]
    before, after = (own.resolve(own.declared(request.cluster, request.pillar)) for own in declarations)
    return [*edited.edits(needs.of_old_data(before, after)), *needs.of_stopped_upgrade((deployed, candidate), before, after)]
