"""Do a controller's part of ``k8s_rollout.adopt``, apart from the change of each component (``rollout.promotion``)."""

import contextlib
import json
import os
import zlib
from collections.abc import Collection, Iterable

from k8s_core.errors import FormulaError, describe
from k8s_core.machine.generation import adoption, disk, owners, service, store
from k8s_core.machine.generation.belongings import Belongings
from k8s_core.machine.operations import departure, leftovers
from k8s_core.machine.preflight import way_back
from k8s_core.machine.probe import dependents, installer
from k8s_core.machine.rollout import promotion
from k8s_core.model.adoption import keys
from k8s_core.model.adoption.inspection import Inspection, Predecessor, named_paths, origin
from k8s_core.model.backups import sealed
from k8s_core.model.config.schema import API, MANAGER, ORDER, SCHEDULER
from k8s_core.model.config.types import Component, Components
from k8s_core.model.controllers.change import Changes
from k8s_core.model.pki import contents, pem
from k8s_core.system import files

ADMIN_KUBECONFIG = "/etc/kubernetes/admin.conf"
OWN_UNIT = "Written by the formula kubernetes_controller"


def inspect(addresses: Collection[str] = ()) -> Inspection:
    """Report the predecessors, without a pillar. One that does not run is reported as it was recorded."""
    components, installed, errors, texts = dict[str, Predecessor](), list[str](), [], dict[str, str]()
    for name in (API, MANAGER, SCHEDULER, "etcd"):
        record, is_own = adoption.load(name), OWN_UNIT in files.text(f"{service.UNITS}/{name}.service")
        try:
            predecessor = (None if is_own else installer.discover(name, components.get(API))) or record
        except (FormulaError, OSError) as exc:
            errors.append(describe(exc))
            continue
        if predecessor:
            components[name] = predecessor
            texts |= installer.read(predecessor)
        elif is_own:
            installed.append(name)
    admin = keys.current_context(files.text(ADMIN_KUBECONFIG))
    named = [named_paths(*flag) for entry in components.values() for flag in entry["flags"].items()]
    return {
        "components": components,
        "addresses": [*addresses],
        "installed": installed,
        "files": texts,
        "large": [path for paths in named for path in paths if os.path.isfile(path) and path not in texts],
        "shared": _shared_directories(components[API]) if API in components else [],
        "server": admin.get("server", ""),
        "errors": errors,
    }


def with_surroundings(inspection: Inspection) -> Inspection:
    """Add what stays beside the components: kubelets, other static pods and certificates."""
    if not (api := inspection["components"].get(API)):
        return inspection
    read = dependents.reader(api["flags"])
    return {
        **inspection,
        "leftovers": leftovers.find(_certificate_directories(inspection["components"].values())),
        "kubelets": dependents.kubelets(read),
        "servers": dependents.servers(read),
        "static_pods": [*installer.static_pods()],
    }


def _certificate_directories(predecessors: Iterable[Predecessor]) -> set[str]:
    paths = [own["flags"].get(flag, "") for own in predecessors for _, flag, _ in keys.PAIRS.values()]
    return {os.path.dirname(path) for path in paths if path.startswith("/")}


def _shared_directories(api: Predecessor) -> list[str]:
    """Return the directory of the audit log if anything but audit logs is in it."""
    log = api["flags"].get("audit-log-path", "")
    directory = os.path.dirname(log)
    return [directory] if log.startswith("/") and Belongings({"audit-log-path": log}).others(directory) else []


def seal(inspection: Inspection, recipient: str) -> dict[str, str]:
    """Encrypt an inspection for the process that has asked, so that the job cache and the event bus see no key."""
    key = sealed.new_key()
    data = sealed.encrypt(key, 0, zlib.compress(json.dumps(inspection).encode()))
    return {"key": sealed.wrap(key, recipient), "data": sealed.as_text(data)}


def record(components: Components, places: Collection[str] = ()) -> list[str]:
    """
    Record the predecessors of the components that have no generation yet, and return their names. Raises FormulaError.

    ``places`` are further directories whose owners and modes the adoption may change.
    """
    inspection = inspect()
    if inspection["errors"]:
        raise FormulaError(" ".join(inspection["errors"]))
    names = [name for name, component in components.items() if not disk.is_installed(component)]
    if absent := [name for name in names if name not in inspection["components"]]:  # it ran at the master's inspection
        raise FormulaError(
            f"{', '.join(absent)} does not run now, so its adoption could not be abandoned later. Wait until it has restarted."
        )
    shared = owners.permissions(places)
    for earlier in filter(None, map(adoption.load, ORDER)):  # a run that is resumed has changed them already
        shared |= earlier.get("places", {})
    for name in names:
        predecessor, component = inspection["components"][name], components[name]
        named_by_flags = [path for path in installer.read(predecessor) if path in json.dumps(predecessor["flags"])]
        before: adoption.AdoptionRecord = {
            **predecessor,
            "paths": sorted(named_by_flags),
            "owners": owners.permissions(component["directories"]),
            "entries": owners.inventory(component),
            "places": shared,
            "finishing": False,
        }
        adoption.save(name, before)
    return names


def obstacles(components: Components) -> list[str]:
    """Return why the components that were adopted here cannot go back."""
    records = {name: adoption.predecessor(component) for name, component in components.items() if disk.is_installed(component)}
    return [error for name, record in records.items() if record for error in way_back.obstacles(components[name], record)]


def revert(component: Component, test: bool) -> Changes:
    """Give a component back to its predecessor, and delete its generations, which have keys. Raises FormulaError."""
    if not (record := adoption.predecessor(component)):
        return {}
    is_live = disk.is_installed(component)
    if is_live and (errors := [*way_back.obstacles(component, record)]):
        raise FormulaError(" ".join(errors))
    if not test:
        if is_live:
            promotion.revert(component, record)
        for path in (f"{component['home']}/{name}" for name in departure.OURS):
            files.remove_tree(path)
        if not any(adoption.load(name) for name in ORDER if name != component["name"]):  # the others need them until then
            owners.put_back(record.get("places", {}))
        adoption.forget(component["name"])
    return {"process": f"back to its {origin(record)}"} if is_live else {"record": "removed"}


def finish(authorities: Collection[str]) -> list[str]:
    """
    Give up the way back, and delete the predecessors' copies of the CA keys with these fingerprints (``pem.public_keys``).

    Returns the paths that were deleted.
    """
    records, deleted = {name: record for name in ORDER if (record := adoption.load(name))}, []
    leftovers.watch(_certificate_directories(records.values()))
    for name, record in records.items():
        adoption.save(name, {**record, "finishing": True})
    for record in records.values():
        for path, text in installer.read(record).items():
            private = [block.text for block in contents.blocks(text) if block.is_private]
            if private and {*pem.public_keys("\n".join(private))} <= {*authorities}:
                with contextlib.suppress(FileNotFoundError):
                    os.unlink(os.path.realpath(path))
                    deleted.append(path)
                files.remove(path)
    files.flush(map(os.path.dirname, deleted))
    return deleted


def purge(components: Components) -> None:
    """Delete the records, and the controller manager's former generations, which have the signing key of its predecessor."""
    if manager := components.get(MANAGER):
        store.prune(manager["home"], 0)
        store.sweep(directory := f"{manager['home']}/generations")
        files.sync(directory)
    for name in ORDER:
        adoption.forget(name)
