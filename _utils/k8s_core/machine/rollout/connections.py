"""
Compare the kubelets, aggregated APIs and webhooks that the API server reaches before and after its restart. No sandbox has them.

The result from before the restart is kept on disk, so that the run after an interrupted one can compare, too.
"""

import json
import os
from collections.abc import Collection, Mapping

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import apiserver, progress
from k8s_core.machine.clients.apiserver import ApiError, Client
from k8s_core.machine.cluster import inventory, nodes, webhooks
from k8s_core.model.backups.resources import Resource
from k8s_core.model.checks import workloads
from k8s_core.model.checks.impact import NAMED
from k8s_core.model.config.types import Component, Instance
from k8s_core.model.util import messages
from k8s_core.system import files, observations
from k8s_core.system.waiting import Deadline

FILE, OVERRIDE = "connections.json", "connections"
KUBELETS = 16
RECONNECT_S = 30  # for a new process to fill its caches, and for the agents of an egress proxy to connect
CUT_OFF = {"client-ca", "foreign-nodes"}  # with these overrides, the operator gives up kubelets


def remember(component: Component, generation: str) -> None:
    """Save what the running API server reaches, before ``generation`` replaces it. One that is down has nothing to lose."""
    try:
        with apiserver.running(component, generation) as api:
            if apiserver.is_ready(api) and (reached := [name for name, error in _ask(api).items() if not error]):
                files.write(os.path.join(component["home"], FILE), json.dumps({"reached": reached}))
    except FormulaError as exc:
        progress.tell(component["job"], component["name"], "prepare", f"its connections cannot be compared: {exc}")


def forget(component: Component) -> None:
    files.remove(os.path.join(component["home"], FILE))


def lost(component: Component, generation: str) -> dict[str, str]:
    """Return the error for each remembered target that still exists, and that the running API server does not reach in time."""
    names = [] if OVERRIDE in component["ignore"] else files.load(os.path.join(component["home"], FILE)).get("reached", [])
    errors = {name: "" for name in names if not (name.startswith("kubelet ") and CUT_OFF & {*component["ignore"]})}
    if not errors:
        return {}
    deadline = Deadline(RECONNECT_S)
    with apiserver.running(component, generation) as api:
        for _ in deadline.attempts(1):
            try:
                errors = {name: error for name, error in _ask(api, errors).items() if error}
            except ApiError as exc:
                errors = dict.fromkeys(errors, str(exc))
            if not errors:
                break
    return errors


def describe(errors: Mapping[str, str]) -> str:
    """Return the first lost targets, and the error of one."""
    return f"it no longer reaches {messages.some(errors, NAMED)}: {next(iter(errors.values()))[:400]}"


def _ask(api: Instance, names: Collection[str] | None = None) -> dict[str, str]:
    """Return the error for each target, or "" if it responds. With ``names``, only those that still exist are asked."""
    with Client(api) as client:
        resources, aggregated = inventory.of(client)
        kubelets = [name for name, node in nodes.listed(api).items() if names or node["ready"]]
        sample = kubelets if names else workloads.spread(kubelets, KUBELETS)
        paths = {f"kubelet {name}": f"{nodes.NODES}/{name}/proxy/healthz/ping" for name in sample}
        paths |= {f"aggregated API {version}": f"/apis/{version}" for version in aggregated}
        converted = {f"conversion webhook of {resource.name}": resource for resource in resources if resource.converted}
        asked = [name for name in (*paths, *converted) if names is None or name in names]

        def error_of(name: str) -> str:
            try:
                if name in paths:
                    Client(api).send(paths[name], probe=True)
                elif converted[name].versions:
                    _convert(api, converted[name])
            except ApiError as exc:
                return exc.reason
            return ""

        return observations.parallel(error_of, asked, KUBELETS) | webhooks.ask(client, resources, names)


def _convert(api: Instance, resource: Resource) -> None:
    """Read one object in each version, as it may be stored in any. Unlike a list, this never comes from the watch cache."""
    with Client(api) as client:
        page = client.call(f"{resource.path(resource.versions[0])}?limit=1", accept=apiserver.HEADS, probe=True)
        for item in page.get("items") or ():
            for version in resource.versions:
                collection = resource.path(version, item["metadata"].get("namespace", ""))
                client.send(f"{collection}/{item['metadata']['name']}", accept=apiserver.HEAD, probe=True)
