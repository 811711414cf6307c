"""Before the API server changes its release: can the new one read every kind of object that is stored?"""

import collections
import time

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.model import messages
from k8s_core.model.config.releases import minor
from k8s_core.model.config.types import Component
from k8s_core.model.resources import Resource
from k8s_core.node.clients import readiness
from k8s_core.node.cluster.inventory import Refused, Server
from k8s_core.node.generation import disk
from k8s_core.node.rehearsal import sandbox
from k8s_core.node.rehearsal.exercises import Failed
from k8s_core.system import https

PAGE, NAMED = 500, 10
EXPIRED = 410  # the revision was compacted meanwhile
AGGREGATED = "aggregated APIs store their objects elsewhere"
WEBHOOK = "the sandbox cannot reach their conversion webhooks"
UNREADABLE = "the live API server cannot read them either"
NO_TIME = "kubernetes_controller:rollout:rehearsal:timeout_s has passed"
NO_LIVE = "the live API server does not answer"


def changes(api: Component, live: Component) -> bool:
    """``api`` is the row of the API server in the sandbox."""
    return disk.release(live["home"]) not in (None, disk.release(api["home"]))


def read_all(api: Component, live: Component, revision: int, deadline: float) -> list[str]:
    """
    Let the API server in the sandbox read all objects as of ``revision``. Returns warnings on what could not be checked.

    Raises Failed if it cannot read what the live one can, and FormulaError if an upgrade would leave objects without an API.
    """
    release, unchecked = disk.release(api["home"]), collections.defaultdict[str, list[str]](list)
    with https.Session() as sandboxed, https.Session() as direct:
        new, old = Server(api, sandboxed, revision), Server(live, direct) if readiness.serves(live) else None
        try:
            served, unchecked[AGGREGATED] = new.inventory()
        except Refused as exc:
            raise Failed(api["name"], f"{release} cannot list its resources: {exc}") from exc
        for resource in sorted(served, key=lambda resource: resource.plural == "events"):  # many, and they expire
            if reason := _check(resource, new, old, deadline):
                unchecked[reason].append(resource.name)
        try:
            dropped = _dropped(served, old) if old else None
        except Refused as exc:
            log_ignored(exc)
            dropped = None
    if dropped is None:
        unchecked[NO_LIVE].append("kinds that it no longer serves")
    warnings = [
        f"Not checked with Kubernetes {release}, as {reason}: {messages.some(names, NAMED)}."
        for reason, names in unchecked.items()
        if names
    ]
    if dropped:
        message = f"Kubernetes {release} does not serve {', '.join(dropped)}, so their stored objects would be out of reach."
        # Each release makes objects of its newest kinds by itself, so a downgrade often leaves some behind.
        if minor(release) >= minor(disk.release(live["home"])) and "removed-apis" not in live["ignore"]:
            override = messages.override({"ignore": [*live["ignore"], "removed-apis"]})
            raise FormulaError(f"{message} Delete them, or enable their API in runtime-config. {override}")
        warnings.append(message)
    return warnings


def _check(resource: Resource, new: Server, old: Server | None, deadline: float) -> str:
    """Return why a resource was not checked; "" if all of it was read. Raises Failed if the new release is the cause."""
    if not resource.versions:
        return "none of their versions is served"
    try:
        return "" if _read(new, resource, deadline) else NO_TIME
    except Refused as exc:
        log_ignored(exc)
        error = exc
    if resource.converted:
        return WEBHOOK
    if error.status == EXPIRED:
        return NO_TIME
    if not old:
        return f"they cannot be read, and {NO_LIVE}"
    try:
        present = next((other for other in old.inventory().resources if other.name == resource.name), None)
        if present and not _read(old, present, deadline + sandbox.SPARE_S / 2):
            return f"they cannot be read, and {NO_TIME}"
    except Refused as exc:
        log_ignored(exc)
        return UNREADABLE
    if not present:
        return UNREADABLE
    message = f"{disk.release(new.component['home'])} cannot read the stored {resource.name}, which the live release can"
    raise Failed(new.component["name"], f"{message}: {error.status} {error.reason}")


def _read(server: Server, resource: Resource, deadline: float) -> bool:
    """Tell whether all objects were read in time. The server decodes each, and sends only its metadata."""
    objects = server.items(resource.path(resource.versions[0]), accept=readiness.HEADS, limit=PAGE)
    return time.monotonic() < deadline and all(time.monotonic() < deadline for _ in objects)


def _dropped(served: list[Resource], old: Server) -> list[str]:
    """Return the built-in resources that have objects, and that only the live API server serves."""
    names = {resource.name for resource in served}
    return [
        resource.name
        for resource in old.inventory().resources
        if not resource.custom and resource.name not in names
        if any(old.items(resource.path(resource.versions[0]), accept=readiness.HEADS, limit=1))
    ]
