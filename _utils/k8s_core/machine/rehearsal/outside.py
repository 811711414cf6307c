"""
Find the API server's calls to other machines, and let a rehearsal do without them.

The sandbox has no outside network, but Unix sockets work. Settings that need an outside response are changed in the copy of the
generation; all others stay as declared. What a rehearsal misses for that reason is checked before it.
"""

import copy
import itertools
import socket
import urllib.parse
from collections.abc import Iterator
from typing import Any

from k8s_core.errors import suppress
from k8s_core.machine.generation import disk, live
from k8s_core.model.adoption import inspection
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.formats import go_yaml
from k8s_core.model.util.paths import holds
from k8s_core.system import files, https

EGRESS, AUTHORIZATION, AUDIT = "egress-selector-config-file", "authorization-config", "audit-webhook-mode"
ADMISSION = "admission-control-config-file"
PORTS = {"https": 443, "http": 80}


def changed(flags: Settings) -> Settings:
    """Return the flags that differ in a rehearsal, so that no request waits for an audit webhook that cannot respond."""
    return {AUDIT: "batch"} if str(flags.get(AUDIT, "")).startswith("blocking") else {}


def shut(api: Component) -> Component:
    """
    Change the files of the copy (``sandbox.adapt``) so that the API server needs nobody outside. Returns the component to start.

    An unreachable authorization webhook has no opinion there, and an image policy webhook admits all. The sockets of an egress
    selector are hidden, and etcd is reached directly. The socket of a KMS plugin stays: the data cannot be read without it.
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
    Return an error for each unreachable webhook without which the API server drafted in ``directory`` would serve nobody.

    Webhooks behind a proxy or an egress selector are not checked.
    """
    flags = disk.staged_flags(component, directory)
    has_proxy = "proxy" in str(component["unit"]["Service"].get("Environment")).lower()
    if component["name"] != schema.API or flags.get(EGRESS) or has_proxy:
        return []
    required = []
    if changed(flags):
        required.append((flags.get("audit-webhook-config-file", ""), AUDIT, flags[AUDIT], "batch"))
    for webhook in _webhooks(_document(flags.get(AUTHORIZATION, "")), before="RBAC"):
        if webhook.get("failurePolicy") == "Deny" and not webhook.get("matchConditions"):
            file = (webhook.get("connectionInfo") or {}).get("kubeConfigFile")
            required.append((str(file), AUTHORIZATION, "failurePolicy Deny", "NoOpinion"))
    return [
        f"kubernetes_controller:apiserver:settings:{flag}: with {setting} each request waits for the webhook at {server}, which "
        f"does not respond ({reason}). The API server would serve nobody. Start the webhook first, or use {alternative}."
        for file, flag, setting, alternative in required
        for server, reason in _unreachable(file)
    ]


def _unreachable(kubeconfig: str) -> Iterator[tuple[str, str]]:
    """Yield each server of a kubeconfig (path) that refuses a connection, with the reason. One without a URL is skipped."""
    for entry in _entries(_document(kubeconfig), "clusters"):
        with suppress(ValueError, KeyError, TypeError, AttributeError):
            options = entry["cluster"]
            url = urllib.parse.urlsplit(options["server"])
            place = url.hostname, url.port or PORTS[url.scheme]
            if "proxy-url" in options:
                continue
            try:
                socket.create_connection(place, https.TIMEOUT_S).close()
            except OSError as exc:
                yield options["server"], exc.strerror or str(exc)


def _document(path: str) -> dict[str, Any]:
    """Return the content of a file; {} if none can be read, as the API server says itself."""
    return inspection.document(files.text(path))


def _webhooks(authorization: dict[str, Any], before: str = "") -> list[dict[str, Any]]:
    """Return the webhooks of an authorization configuration: all, or those that are asked before an authorizer of this type."""
    authorizers = _entries(authorization, "authorizers")
    earlier = itertools.takewhile(lambda authorizer: not before or authorizer.get("type") != before, authorizers)
    return [authorizer["webhook"] for authorizer in earlier if isinstance(authorizer.get("webhook"), dict)]


def _entries(document: dict[str, Any], key: str) -> list[dict[str, Any]]:
    entries = document.get(key)
    return [entry for entry in entries if isinstance(entry, dict)] if isinstance(entries, list) else []


def _admit_images(api: Component, path: str) -> None:
    """Let an unreachable ImagePolicyWebhook admit each pod, in the admission configuration or the file that it names."""
    admission = _document(path)
    for plugin in (entry for entry in _entries(admission, "plugins") if entry.get("name") == "ImagePolicyWebhook"):
        own = str(plugin.get("path")).replace(f"{api['stands_for']}/live", f"{api['home']}/live")
        options = plugin.get("configuration") or _document(own)
        policy = options.get("imagePolicy") if isinstance(options, dict) else None
        if isinstance(policy, dict):
            policy["defaultAllow"] = True
            _rewrite(api, *((path, admission) if plugin.get("configuration") else (own, options)))


def _rewrite(api: Component, path: str, document: dict[str, Any]) -> None:
    """Replace a file of the copy, and keep its owner and mode; a file outside of the copy stays as it is."""
    if holds(api["home"], path):
        with open(path, "r+", encoding="utf-8") as handle:
            handle.truncate()
            handle.write(go_yaml.dump(document))
