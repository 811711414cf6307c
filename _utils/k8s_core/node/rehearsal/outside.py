"""
What an API server asks outside of its node, and how a rehearsal does without it.

The sandbox has no network to the outside, but Unix sockets work in it. Settings that need an answer from outside are changed in
the copy of the generation; all others stay as declared. What a rehearsal cannot notice for that reason is asked before it.
"""

import copy
import itertools
import socket
import urllib.parse
from collections.abc import Iterator
from typing import Any

import yaml

from k8s_core.errors import log_ignored, suppress
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.formats import go_yaml
from k8s_core.model.paths import holds
from k8s_core.node.generation import disk, live
from k8s_core.system import files, https

EGRESS, AUTHORIZATION, AUDIT = "egress-selector-config-file", "authorization-config", "audit-webhook-mode"
ADMISSION = "admission-control-config-file"
PORTS = {"https": 443, "http": 80}


def changed(flags: Settings) -> Settings:
    """Return the flags that differ in a rehearsal, so that no request waits for an audit webhook that cannot answer."""
    return {AUDIT: "batch"} if str(flags.get(AUDIT, "")).startswith("blocking") else {}


def shut(api: Component) -> Component:
    """
    Keep an API server in the sandbox from asking anybody outside. Returns the row to start it with.

    api
        What ``sandbox.adapt`` returned; the files of that copy are changed.

    An authorization webhook that does not answer has no opinion there, and one for images admits all, whatever is declared. The
    sockets by which an egress selector leads to the cluster's network are hidden; it leads directly to the etcd on the sandbox.
    The socket of a KMS plugin stays: without it nobody could read the data.
    """
    flags = live.flags(api)
    authorization = _document(flags.get(AUTHORIZATION, ""))
    webhooks = _webhooks(authorization)
    for webhook in webhooks:
        webhook["failurePolicy"] = "NoOpinion"
    if webhooks:
        _rewrite(api, flags[AUTHORIZATION], authorization)
    _admit_images(api, flags.get(ADMISSION, ""))
    egress, sockets = _document(flags.get(EGRESS, "")), []
    for selection in _entries(egress, "egressSelections"):
        with suppress(KeyError, TypeError):
            sockets.append(f"-{selection['connection']['transport']['uds']['udsName']}")
        if str(selection.get("name")).lower() == "etcd":
            selection["connection"] = {"proxyProtocol": "Direct"}
    if not egress:
        return api
    _rewrite(api, flags[EGRESS], egress)
    unit = copy.deepcopy(api["unit"])
    unit["Service"]["InaccessiblePaths"] = [*schema.listed(unit["Service"].get("InaccessiblePaths", [])), *sockets]
    return {**api, "unit": unit}


def unreached(component: Component, directory: str) -> list[str]:
    """
    Return a sentence for each webhook that does not answer, and without which the declared API server would serve nobody.

    directory
        Where its generation is drafted, and its files name each other.

    Nothing is known of webhooks that it reaches by a proxy or an egress selector.
    """
    flags = disk.staged_flags(component, directory)
    if (
        component["name"] != schema.API
        or flags.get(EGRESS)
        or "proxy" in str(component["unit"]["Service"].get("Environment")).lower()
    ):
        return []
    asked = []
    if changed(flags):
        asked.append((flags.get("audit-webhook-config-file", ""), AUDIT, flags[AUDIT], "batch"))
    for webhook in _webhooks(_document(flags.get(AUTHORIZATION, "")), before="RBAC"):
        if webhook.get("failurePolicy") == "Deny" and not webhook.get("matchConditions"):
            file = (webhook.get("connectionInfo") or {}).get("kubeConfigFile")
            asked.append((str(file), AUTHORIZATION, "failurePolicy Deny", "NoOpinion"))
    return [
        f"kubernetes_controller:apiserver:settings:{flag}: with {setting} each request waits for the webhook at {server}, which "
        f"does not answer ({why}). The API server would serve nobody. Let the webhook answer first, or write {instead}."
        for file, flag, setting, instead in asked
        for server, why in _silent(file)
    ]


def _silent(kubeconfig: str) -> Iterator[tuple[str, str]]:
    """Yield each server to which a kubeconfig (path) leads and where nobody listens, and why; one without a URL is not asked."""
    for entry in _entries(_document(kubeconfig), "clusters"):
        with suppress(ValueError, KeyError, TypeError, AttributeError):
            options = entry["cluster"]
            where = urllib.parse.urlsplit(options["server"])
            place = where.hostname, where.port or PORTS[where.scheme]
            if "proxy-url" in options:
                continue
            try:
                socket.create_connection(place, https.TIMEOUT_S).close()
            except OSError as exc:
                yield options["server"], exc.strerror or str(exc)


def _document(path: str) -> dict[str, Any]:
    """Return the content of a file; {} if none can be read, as the API server says itself."""
    try:
        document = yaml.safe_load(files.text(path))
    except yaml.YAMLError as exc:
        log_ignored(exc)
        return {}
    return document if isinstance(document, dict) else {}


def _webhooks(authorization: dict[str, Any], before: str = "") -> list[dict[str, Any]]:
    """Return the webhooks of an authorization configuration: all, or those that are asked before an authorizer of this type."""
    asked = itertools.takewhile(
        lambda authorizer: not before or authorizer.get("type") != before, _entries(authorization, "authorizers")
    )
    return [authorizer["webhook"] for authorizer in asked if isinstance(authorizer.get("webhook"), dict)]


def _entries(document: dict[str, Any], key: str) -> list[dict[str, Any]]:
    entries = document.get(key)
    return [entry for entry in entries if isinstance(entry, dict)] if isinstance(entries, list) else []


def _admit_images(api: Component, path: str) -> None:
    """Let an ImagePolicyWebhook that does not answer admit each pod, in the admission configuration or the file that it names."""
    admission = _document(path)
    for plugin in _entries(admission, "plugins"):
        own = str(plugin.get("path")).replace(f"{api['stands_for']}/live", f"{api['home']}/live")
        options = plugin.get("configuration") or _document(own)
        if (
            plugin.get("name") == "ImagePolicyWebhook"
            and isinstance(options, dict)
            and isinstance(options.get("imagePolicy"), dict)
        ):
            options["imagePolicy"]["defaultAllow"] = True
            _rewrite(api, *((path, admission) if plugin.get("configuration") else (own, options)))


def _rewrite(api: Component, path: str, document: dict[str, Any]) -> None:
    """Replace a file of the copy, and keep its owner and mode; a file outside of the copy stays as it is."""
    if holds(api["home"], path):
        with open(path, "r+", encoding="utf-8") as handle:
            handle.truncate()
            handle.write(go_yaml.dump(document))
