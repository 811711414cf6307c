"""Migrate stored objects to their storage version: with Kubernetes' migrator, and by rewriting what that leaves."""

import functools
import time
from collections.abc import Collection, Mapping
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import apiserver, progress
from k8s_core.machine.clients.apiserver import Client
from k8s_core.machine.cluster import encrypted, inventory
from k8s_core.model.checks.upgrade import Migration
from k8s_core.model.config.schema import API, FORMULA
from k8s_core.model.config.types import Component
from k8s_core.model.keys.review import name_of
from k8s_core.model.util import messages
from k8s_core.system import waiting

# Served by default since 1.37, as v1. In 1.35 and 1.36 it is v1beta1, behind the feature gate StorageVersionMigrator.
MIGRATIONS = "storageversionmigrations.storagemigration.k8s.io"
LABEL = "app.kubernetes.io/managed-by"
SELECTOR = f"labelSelector={LABEL}%3D{FORMULA}"
EVENTS = ("events", "events.events.k8s.io")  # they expire, and the migrator does not handle them
START_S = 30  # until a migrator that has touched no migration counts as disabled
STALL_S = 300  # in which no migration ends. The migrator waits a minute or two for its cache, and retries some errors forever.
CLEANUP_S = 10  # for the migrator to update the status of CustomResourceDefinitions after the last migration
POLL_S, REPORT_S = 1, 30
NAMED = 5  # resources or objects in a message
MAX_ERRORS = 10  # for each resource: behind a webhook that is down, every object would wait for its timeout


def migrate(api: Component, test: bool) -> Migration:
    """Migrate all stored objects. Raises FormulaError if the API server cannot list its resources."""
    result: Migration = {"migrated": [], "rewritten": [], "warnings": [], "errors": []}
    with Client(api, encrypted.TRIES, quote=False) as client:
        paths = _collections(client)
        migrator, resources = paths.get(MIGRATIONS), []
        if migrator and not test:
            _delete_migrations(client, migrator)  # of a run that was killed
        for resource, path in paths.items():
            try:
                if resource not in EVENTS and any(client.items(path, limit=1, accept=apiserver.HEADS)):
                    resources.append(resource)
            except FormulaError as exc:
                result["errors"].append(str(exc))
        if test:
            result["migrated" if migrator else "rewritten"].extend(resources)
            return result
        if migrator:
            result["migrated"], result["warnings"] = _run_migrator(client, migrator, resources)
        for resource in resources:
            if resource not in result["migrated"]:
                errors = _rewrite(client, paths[resource])
                result["errors"] += errors
                result["rewritten"] += [] if errors else [resource]
    return result


def _collections(client: Client) -> dict[str, str]:
    """Return the API path of each resource. Those of aggregated API servers are left out: they have their own storage."""
    aggregated = inventory.aggregated(client)

    @functools.cache
    def discover(path: str) -> dict[str, Any] | None:
        return None if path.removeprefix("/apis/") in aggregated else client.call(path)

    return {resource: path for resource in inventory.names(discover) if (path := inventory.collection(resource, discover))}


def _run_migrator(client: Client, path: str, resources: Collection[str]) -> tuple[list[str], list[str]]:
    """Return the resources that the migrator has migrated, and why it has left the others."""
    try:
        for resource in resources:
            _create_migration(client, path, resource)
        conditions = _await_migrations(client, path)
    except FormulaError as exc:
        return [], [f"Kubernetes' migrator was not used: {exc}"]
    finally:
        _delete_migrations(client, path)
    migrated = [resource for resource in resources if "Succeeded" in conditions.get(resource, {})]
    unfinished: dict[str, list[str]] = {}  # the resources, by reason
    for resource in resources:
        if resource not in migrated:
            unfinished.setdefault(_reason(conditions.get(resource, {})), []).append(resource)
    return migrated, [f"Kubernetes' migrator did not finish {', '.join(names)}: {reason}" for reason, names in unfinished.items()]


def _reason(conditions: Mapping[str, str]) -> str:
    return (conditions.get("Failed") or conditions.get("Running") or "it did not start")[:300]


def _create_migration(client: Client, path: str, resource: str) -> None:
    name, _, group = resource.partition(".")
    migration = {
        "apiVersion": path.removeprefix("/apis/").rpartition("/")[0],
        "kind": "StorageVersionMigration",
        "metadata": {"generateName": f"{name}-", "labels": {LABEL: FORMULA}},
        "spec": {"resource": {"group": group, "resource": name}},
    }
    client.call(path, "POST", migration)


def _await_migrations(client: Client, path: str) -> dict[str, dict[str, str]]:
    """Return the messages of the true conditions, by resource and type. Raises FormulaError if no migrator runs."""
    ended, since, is_due = 0, time.monotonic(), waiting.every(REPORT_S)
    for _ in waiting.repeatedly(POLL_S):
        migrations = client.call(f"{path}?{SELECTOR}")["items"]
        conditions = {_resource(migration): _conditions(migration) for migration in migrations}
        pending = [resource for resource, types in conditions.items() if not {"Succeeded", "Failed"} & {*types}]
        count = len(conditions) - len(pending)
        if count > ended:
            ended, since = count, time.monotonic()
        idle_s = time.monotonic() - since
        if idle_s > START_S and not any(migration.get("status") for migration in migrations):
            raise FormulaError(f"the migration controller in kube-controller-manager did not respond within {START_S} s.")
        running = any("Running" in types for types in conditions.values())
        if idle_s > STALL_S or (not pending and (not running or idle_s > CLEANUP_S)):
            break
        if pending and is_due():
            message = f"waiting for Kubernetes' migrator: {messages.some(pending, NAMED)} ({_reason(conditions[pending[0]])})"
            progress.tell(client.api["job"], API, "migrate", message)
    return conditions


def _resource(migration: Mapping[str, Any]) -> str:
    resource = migration["spec"]["resource"]
    return ".".join(filter(None, (resource["resource"], resource.get("group"))))


def _conditions(migration: Mapping[str, Any]) -> dict[str, str]:
    conditions = migration.get("status", {}).get("conditions", ())
    return {condition["type"]: condition.get("message", "") for condition in conditions if condition["status"] == "True"}


def _delete_migrations(client: Client, path: str) -> None:
    with suppress(FormulaError):  # the next run deletes them
        client.send(f"{path}?{SELECTOR}", "DELETE")


def _rewrite(client: Client, path: str) -> list[str]:
    """Rewrite all objects of a collection, and return the errors."""
    try:  # all names first, as the token for the next page expires
        places = [*map(name_of, client.items(path, accept=apiserver.HEADS))]
    except FormulaError as exc:
        return [str(exc)]
    failures: dict[str, list[str]] = {}  # the objects, by error
    resource, not_tried = path.rpartition("/")[2], []
    for index, place in enumerate(places):
        if sum(map(len, failures.values())) == MAX_ERRORS:
            not_tried = [f"{resource}: {len(places) - index} more were not tried."]
            break
        try:
            encrypted.put_back(client, path, place)
        except FormulaError as exc:
            failures.setdefault(_without_name(exc, place), []).append(place)
    errors = [f"{resource} {messages.some(names, NAMED)} cannot be rewritten: {error}" for error, names in failures.items()]
    return errors + not_tried


def _without_name(error: FormulaError, place: str) -> str:
    """Return why a request failed, in the same words for each object. The API server quotes the object's name."""
    cause = error.__cause__
    if not isinstance(cause, apiserver.ApiError):
        return str(error).strip()
    reason = cause.reason.replace(f' "{place.rpartition("/")[2]}"', "")[:300].strip()
    return f"{cause.status} {reason}" if cause.status else f"the API server does not respond: {reason}"
