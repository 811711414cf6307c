"""Record which generations passed a rehearsal, together with which others, and on which data."""

import json
import os
import time
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import readiness
from k8s_core.machine.etcd import hold
from k8s_core.machine.generation import adoption, build, difference, disk, store
from k8s_core.model.checks import impact
from k8s_core.model.config.schema import API, API_CLIENTS
from k8s_core.model.config.types import Component, Components, Instance
from k8s_core.model.runs.operation import is_fresh
from k8s_core.model.util import clock
from k8s_core.system import deployed, files, pillar

STAMPS = "rehearsed.json"
ACCEPTED_LOSSES = {impact.OVERRIDE, "removed-apis"}
Stamp = dict[str, Any]  # see ``_stamp_of``


def due(components: Components) -> dict[str, str]:
    """
    Return the declared generations to rehearse together before any is promoted: {component: digest}.

    These are all that differ from what is live, unless they passed together, on the data that what is live now has written.
    One that failed its gate is not tried again, so it takes no part. Nothing is due on a controller where nothing of it runs yet,
    nor a controller if there is no API server for it.
    """
    if not any(disk.is_installed(component) or adoption.pending(component) for component in components.values()):
        return {}
    pending = {}
    for name, component in components.items():
        changes = difference.differences(component) if component["rehearsal"]["enabled"] else {}
        if changes and not _failed(component, changes["generation"]["new"]):
            pending[name] = changes["generation"]["new"]
    if API not in pending:
        pending = {name: generation for name, generation in pending.items() if not _is_without_api(components[name])}
    stamps = [_stamp_of(components[name], generation) for name, generation in pending.items()]
    together = all(pending.items() <= stamp["generations"].items() for stamp in stamps)
    return {} if together and all(_still_holds(components, stamp) for stamp in stamps) else pending


def previewed(components: Components) -> list[str]:
    """Return the components for a preview: those that differ from what is live, or else all. None without a live API server."""
    if API not in components or not disk.is_installed(components[API]):
        return []
    return [name for name, component in components.items() if difference.differences(component)] or [*components]


def needed(component: Component, generation: str) -> bool:
    """
    Tell whether a prepared generation must pass a rehearsal before it may be promoted.

    It need not if nothing of the component is live that a fault could stop, if it is live itself, if it passed before with the
    others as they are or are declared, on the data that what is live has written, or if it is a controller without an API server.
    """
    live = disk.links(component["home"])["live"]
    if not component["rehearsal"]["enabled"] or not live or live == generation:
        return False
    return not _is_without_api(component) and not _still_holds(with_neighbours(component), _stamp_of(component, generation))


def passed_in_this_deploy(component: Component) -> bool:
    """Tell whether the declared generation has passed preflight and rehearsal in an earlier job of this very deploy."""
    run = deployed.view(component["job"]).get("run")
    return bool(run) and _stamps(component["home"]).get(build.digest(component), {}).get("run") == run


def with_neighbours(component: Component) -> Components:
    """Return the controller's components, with this one as it is given."""
    return {**pillar.components(component["job"]), component["name"]: component}


def sources(components: Components) -> list[Component]:
    """Return the components through which the real data can be copied: the API server, and etcd if it is managed."""
    staged = [components[name] for name in (API, "etcd") if name in components]
    return [component for component in staged if disk.is_installed(component) or adoption.pending(component)]


def data_serves(components: Components) -> bool:
    return any(adoption.pending(component) or readiness.serves(component) for component in sources(components))


def live_name(component: Component | Instance) -> str:
    return disk.digest_in(disk.links(component["home"])["live"] or "")


def record(components: Components, generations: dict[str, str], names: list[str], data: str | None) -> None:
    """Remember that generations passed, with what and on which data; those that are not there any more are forgotten."""
    stamp = {
        "passed": clock.timestamp(time.time()),
        "generations": {name: disk.digest_in(generation) for name, generation in generations.items()},
        "live": {name: live_name(components[name]) for name in generations},
        "data": "snapshot" if data else "empty",
        "restore": _last_restore(components),
        "mode": components[names[0]]["mode"],
        "ignore": components[names[0]]["ignore"],
        "run": deployed.view(components[names[0]]["job"]).get("run"),
    }
    for name in names:
        home = components[name]["home"]
        present = {disk.digest_in(generation) for generation in os.listdir(os.path.join(home, "generations"))}
        known = {digest: known for digest, known in _stamps(home).items() if digest in present}
        try:
            text = json.dumps({**known, disk.digest_in(generations[name]): stamp}, indent=1)
            files.write(os.path.join(home, STAMPS), text)
        except OSError as exc:
            raise FormulaError(f"{home}/{STAMPS}: {exc.strerror}. Nothing was promoted.") from exc


def forget(component: Component) -> None:
    """Delete a component's stamps once it has changed, so that the way back to an earlier generation is rehearsed, too."""
    with suppress(OSError):
        files.remove(os.path.join(component["home"], STAMPS))


def _is_without_api(component: Component) -> bool:
    """Tell whether this is a controller that has no API server beside it to be rehearsed with."""
    return component["name"] in API_CLIENTS and not (component["api"] and live_name(component["api"]))


def _stamps(home: str) -> dict[str, Stamp]:
    stamps = {digest: stamp for digest, stamp in files.load(os.path.join(home, STAMPS)).items() if isinstance(stamp, dict)}
    # What an earlier edition of the formula wrote has ``cast`` for ``generations``.
    return {digest: {"generations": stamp.get("cast", {}), **stamp} for digest, stamp in stamps.items()}


def _stamp_of(component: Component, generation: str) -> Stamp:
    """Return the digests that took part (``generations``), those that were ``live``, and the ``data``: snapshot or empty."""
    return _stamps(component["home"]).get(disk.digest_in(generation), {"generations": {}, "live": {}})


def _still_holds(components: Components, stamp: Stamp) -> bool:
    """
    Tell whether what a stamp says can still be relied on.

    Each that took part must be live, or else declared, without a failed gate, while nothing became live in its place since:
    that would have written to the data, and the others would meet it. Nor may a restore have replaced the data. A pass on
    empty data counts where the pillar asks for no other, while the API server does not serve (what is down is to be
    repaired), and once it is live and serves them.
    """
    if not stamp["generations"] or not all(
        name in components and _is_unchanged(components[name], generation, stamp["live"].get(name))
        for name, generation in stamp["generations"].items()
    ):
        return False
    component = next(iter(components.values()))
    if not _is_current(component, stamp) or stamp.get("restore", "") != _last_restore(components):
        return False
    if stamp.get("data") == "snapshot" or component["rehearsal"]["data"] == "empty":
        return True
    if API not in components:
        return not data_serves(components)
    return stamp["generations"].get(API) == live_name(components[API]) or not readiness.serves(components[API])


def _last_restore(components: Components) -> str:
    """Return the name and the step of this controller's last restore; "" if it has had none."""
    note = hold.last_note(components)
    return f"{note.get('name')} {note.get('step')}" if note else ""


def _is_current(component: Component, stamp: Stamp) -> bool:
    """
    Tell whether a stamp may lead to a promotion, although workloads come and go.

    It expires, an override counts only while it is given, and a rollout does not rely on a highstate in manual mode.
    """
    if ACCEPTED_LOSSES & {*stamp.get("ignore", ())} - {*component["ignore"]}:
        return False
    if component["mode"] == "manual":  # nothing is promoted
        return True
    return stamp.get("mode") != "manual" and "passed" in stamp and is_fresh(clock.epoch(stamp["passed"]), time.time())


def _is_unchanged(component: Component, generation: str, before: str | None) -> bool:
    live = live_name(component)
    if live == generation or live != before or _failed(component, generation):
        return live == generation
    with suppress(CommandExecutionError):
        return build.digest(component) == generation
    return False


def _failed(component: Component, generation: str) -> bool:
    return generation in store.failures(component["home"])
