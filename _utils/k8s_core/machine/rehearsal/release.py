"""Check that a new API server still serves every stored kind, and that a new release can read all objects."""

import collections

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.machine.clients import apiserver, readiness
from k8s_core.machine.clients.apiserver import ApiError, Client
from k8s_core.machine.cluster import inventory
from k8s_core.machine.generation import disk
from k8s_core.machine.rehearsal import sandbox
from k8s_core.machine.rehearsal.exercises import ExerciseFailed
from k8s_core.model.backups.resources import Resource
from k8s_core.model.config.derive.releases import minor
from k8s_core.model.config.schema import ORDER
from k8s_core.model.config.types import Component, Instance
from k8s_core.model.util import messages
from k8s_core.system.waiting import Deadline

TRIES, NAMED = 5, 10
EXPIRED = 410  # the revision was compacted meanwhile
AGGREGATED = "aggregated APIs store their objects elsewhere"
WEBHOOK = "the sandbox cannot reach their conversion webhooks"
UNREADABLE = "the live API server cannot read them either"
NO_TIME = "kubernetes_controller:rollout:rehearsal:timeout_s has passed"
COMPACTED = "etcd has compacted the copied revision, so the live release cannot be compared with it. Run this again"
NO_LIVE = "the live API server does not respond"


def changes(api: Component, live: Component) -> bool:
    """Tell whether ``api``, the API server in the sandbox, has another release than the live one."""
    return disk.release(live["home"]) not in (None, disk.release(api["home"]))


def read_all(api: Component, live: Component, revision: int, deadline: Deadline, is_backup: bool = False) -> list[str]:
    """
    Let the API server in the sandbox read all objects as of ``revision``. Returns warnings on what could not be checked.

    Raises Failed if it cannot read what the live one can. The live one reads the same revision, which a backup's is not: that
    has to be as readable as the present data.
    """
    release, unchecked = disk.release(api["home"]), collections.defaultdict[str, list[str]](list)
    with Client(api, TRIES) as new, Client(live, TRIES) as direct:
        old = direct if readiness.serves(live) else None
        try:
            served, unchecked[AGGREGATED] = inventory.of(new)
        except ApiError as exc:
            raise ExerciseFailed(api["name"], f"{release} cannot list its resources: {exc}") from exc
        for resource in sorted(served, key=lambda resource: resource.plural == "events"):  # many, and they expire
            if reason := _check(resource, new, old, revision, 0 if is_backup else revision, deadline):
                unchecked[reason].append(resource.name)
    return [
        f"Not checked with Kubernetes {release}, as {reason}: {messages.some(names, NAMED)}."
        for reason, names in unchecked.items()
        if names
    ]


def unserved(api: Component, running: Instance, component: Component) -> list[str]:
    """
    Raise FormulaError if the API server in the sandbox would leave objects without an API, which the ``running`` one serves.

    Returns warnings instead for a downgrade, with the override, and if the running one does not respond.
    """
    release = disk.release(api["home"])
    with Client(api, TRIES) as new, Client(running) as old:
        try:
            served = {resource.name for resource in inventory.of(new).resources}
        except ApiError as exc:
            raise ExerciseFailed(api["name"], f"{release} cannot list its resources: {exc}") from exc
        try:
            old.send("/readyz", probe=True)
            lost = [resource for resource in inventory.of(old).resources if not resource.custom and resource.name not in served]
            stored = [(resource.name, _objects(old, resource)) for resource in lost]
        except FormulaError as exc:
            log_ignored(exc)
            return [f"Not checked, as {NO_LIVE}: whether all stored kinds are still served."]
    dropped = [f"{kind} ({messages.some(names, NAMED)})" for kind, names in stored if names]
    if not dropped:
        return []
    subject = f"Kubernetes {release}" if changes(api, component) else "With these settings, the API server"
    message = f"{subject} does not serve {', '.join(dropped)}, so their stored objects would be out of reach."
    # Each release makes objects of its newest kinds by itself, so a downgrade often leaves some behind.
    if minor(release) >= minor(disk.release(component["home"]) or release) and "removed-apis" not in component["ignore"]:
        override = messages.override({"ignore": [*component["ignore"], "removed-apis"]})
        raise FormulaError(f"{message} Delete them, or enable their API in runtime-config. {override}")
    return [message]


def _check(resource: Resource, new: Client, old: Client | None, revision: int, old_revision: int, deadline: Deadline) -> str:
    """Return why a resource was not checked; "" if all of it was read. Raises Failed if the new release is the cause."""
    if not resource.versions:
        return "none of their versions is served"
    try:
        return "" if _read(new, resource, deadline, revision) else NO_TIME
    except ApiError as exc:
        log_ignored(exc)
        error = exc
    if resource.converted:
        return WEBHOOK
    if error.status == EXPIRED:
        return NO_TIME
    if not old:
        return f"they cannot be read, and {NO_LIVE}"
    failure = f"{disk.release(new.api['home'])} cannot read the stored {resource.name}"
    details = f"{error.status} {error.reason[:300]}"
    try:
        present = next((other for other in inventory.of(old).resources if other.name == resource.name), None)
        if present and not _read(old, present, deadline.later(sandbox.SPARE_S / 2), old_revision):
            return f"they cannot be read, and {NO_TIME}"
    except ApiError as exc:
        log_ignored(exc)
        if exc.status == EXPIRED and old_revision:
            raise FormulaError(f"{failure} ({details}), and {COMPACTED}") from exc
        return UNREADABLE
    if not present:
        return UNREADABLE
    raise ExerciseFailed(new.api["name"], f"{failure}, which the live release can: {details}")


def _read(client: Client, resource: Resource, deadline: Deadline, revision: int) -> bool:
    """Tell whether all objects were read in time. The server decodes each, and sends only its metadata."""
    objects = client.items(resource.path(resource.versions[0]), accept=apiserver.HEADS, revision=revision)
    return not deadline.is_over() and not any(deadline.is_over() for _ in objects)


def _objects(client: Client, resource: Resource) -> list[str]:
    """Return the names of a resource's objects, without those that the control plane keeps for an alpha or beta feature."""
    names, is_stable = [], resource.versions[0].removeprefix("v").isdigit()
    for item in client.items(resource.path(resource.versions[0]), accept=apiserver.HEADS):
        metadata = item["metadata"]
        managers = {entry.get("manager") for entry in metadata.get("managedFields", ())}
        if is_stable or not managers or not managers <= {*ORDER}:
            names.append("/".join(metadata[key] for key in ("namespace", "name") if key in metadata))
    return names
