"""Build, compare and write kubeconfigs."""

import base64
import hashlib
import os
import socket
import stat
from collections.abc import Mapping
from typing import Any

import yaml

from k8s_core.errors import FormulaError, NotYetAvailable, suppress
from k8s_core.model.formats import go_yaml
from k8s_core.model.pki import contents, pem
from k8s_core.model.util import net
from k8s_core.system import files
from k8s_core.system.pki import issue, kept

KEPT = 5
MALFORMED = (yaml.YAMLError, AttributeError, IndexError, KeyError, RecursionError, TypeError, ValueError)
EMERGENCY = (
    "It has full access (system:masters) for {hours} hours. RBAC does not limit it, and only a new cluster CA can revoke it "
    "earlier. Delete it after use."
)


def render(server: str, cluster: str, user: str, authority: str, certificate: str, key: str, embed: bool = True) -> str:
    """
    Return a kubeconfig with one context, which is named after the cluster.

    ``authority``, ``certificate`` and ``key`` are PEM texts, or without ``embed`` the absolute paths of such files.
    """
    if embed:
        texts = (*map(contents.without_private_keys, (authority, certificate)), key)
        authority, certificate, key = (base64.b64encode(text.encode()).decode() for text in texts)
    suffix = "-data" if embed else ""
    document = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": cluster, "cluster": {"server": server, f"certificate-authority{suffix}": authority}}],
        "users": [{"name": user, "user": {f"client-certificate{suffix}": certificate, f"client-key{suffix}": key}}],
        "contexts": [{"name": cluster, "context": {"cluster": cluster, "user": user}}],
        "current-context": cluster,
    }
    return go_yaml.dump(document)


def from_references(
    server: str,
    cluster: str,
    user: str,
    authority: str,
    certificate: str,
    key: str,
    embed: bool = True,
    pillar: Mapping[str, Any] | None = None,
) -> str:
    """
    Like ``render``, but each credential is an absolute path, or with ``embed`` a key of ``pillar``, such as
    ``kubernetes_controller_pki:admin.crt``.

    Raises FormulaError that names the file or pillar key; NotYetAvailable if it is missing.
    """
    authority, certificate, key = (
        _resolve(reference, pillar) if embed else _path(reference) for reference in (authority, certificate, key)
    )
    return render(server, cluster, user, authority, certificate, key, embed=embed)


def dns_error(url: str) -> str:
    """Return why the host of a URL has no address for this machine ("" if it has one), such as ``Name or service not known``."""
    try:
        socket.getaddrinfo(net.host(url), None)
    except (OSError, UnicodeError) as exc:
        return getattr(exc, "strerror", None) or str(exc)
    return ""


def unknown_server(name: str, server: str) -> dict[str, list[str]]:
    """Return the ``warnings`` of a state that writes the kubeconfig ``name``; {} if ``server`` has an address on this machine."""
    reason = dns_error(server)
    warning = f"{name} points to {server}, but {net.host(server)} has no address on this machine ({reason}). Add the name to DNS."
    return {"warnings": [warning]} if reason else {}


def differences(name: str, text: str, mode: str = "0600", user: str | None = None, group: str | None = None) -> dict[str, Any]:
    """Return how the file ``name`` differs from ``text``, without secrets. ``user`` and ``group`` are not compared if None."""
    if not os.path.isfile(name):
        return {"file": {"old": None, "new": f"kubeconfig for {facts(text)['server']}"}}
    changes = {}
    present = issue.read_text(name)
    if present != text:
        old, new = facts(present), facts(text)
        changes = {k: {"old": old.get(k), "new": new.get(k)} for k in new if old.get(k) != new.get(k)}
        changes = changes or {"layout": {"old": "other", "new": "as declared"}}
    status = os.stat(name)
    actual = (f"{stat.S_IMODE(status.st_mode):04o}", *files.owner(status))
    for key, value, wanted in zip(("mode", "user", "group"), actual, (mode, user, group), strict=True):
        if wanted and value != wanted:
            changes[key] = {"old": value, "new": wanted}
    return changes


def write(
    name: str, text: str, mode: str = "0600", user: str | None = None, group: str | None = None, keep: str | None = None
) -> None:
    """
    Write ``text`` to ``name`` in one rename, never readable by others in between. A missing directory is created with 0700.

    Without ``user`` and ``group``, the owners stay. With ``keep``, the directory of certificates, a different previous file is
    archived there as ``admin/kubeconfig``; the five latest stay.
    """
    try:
        os.makedirs(os.path.dirname(name), mode=0o700, exist_ok=True)
    except OSError as exc:
        raise FormulaError(f"{exc.filename}: {exc.strerror}") from exc
    if keep and os.path.isfile(name) and issue.read_text(name) != text:
        with kept.locked(keep):
            kept.keep(keep, name, name="admin/kubeconfig", most=KEPT)
    try:
        files.write(name, text, mode=mode, user=user, group=group)
    except LookupError as exc:
        raise FormulaError(f"{name}: {exc.args[0]}") from exc


def certificate(text: str) -> str:
    """Return the client certificate of a kubeconfig, embedded or read from its path; "" if it has none."""
    with suppress(*MALFORMED):
        user = yaml.safe_load(text)["users"][0]["user"]
        if "client-certificate-data" in user:
            return base64.b64decode(user["client-certificate-data"]).decode()
        return files.text(user["client-certificate"])
    return ""


def pair(text: str) -> tuple[str, str]:
    """Return the embedded client certificate and key of a kubeconfig. Raises FormulaError with the line, and quotes nothing."""
    try:
        user = yaml.safe_load(text)["users"][0]["user"]
        certificate, key = (base64.b64decode(user[f"client-{part}-data"]).decode() for part in ("certificate", "key"))
        return certificate, key
    except MALFORMED as exc:  # a parser's own words quote the text
        mark = getattr(exc, "problem_mark", None)
        position = f" (line {mark.line + 1})" if mark else ""
        raise FormulaError(f"not a kubeconfig with a client's certificate and key{position}") from None


def facts(text: str) -> dict[str, Any]:
    """Return what identifies a kubeconfig without its secrets: server, user, and a description of the credentials."""
    with suppress(*MALFORMED, FormulaError):
        document = yaml.safe_load(text)
        cluster, user = document["clusters"][0], document["users"][0]
        summary = {"server": cluster["cluster"].get("server"), "user": user["name"]}
        for section, key in ((cluster["cluster"], "certificate-authority"), (user["user"], "client-certificate")):
            if key in section:
                summary[key] = section[key]
            elif f"{key}-data" in section:
                summary[key] = pem.describe(base64.b64decode(section[f"{key}-data"]).decode())
        secret = user["user"].get("client-key-data")
        summary["key"] = user["user"].get("client-key") or (
            f"key {hashlib.sha256(secret.encode()).hexdigest()[:12]}" if secret else None
        )
        return summary
    return {"server": "unreadable"}


def _resolve(reference: str, pillar: Mapping[str, Any] | None) -> str:
    if reference.startswith("/"):
        try:
            return issue.read_text(reference)
        except OSError as exc:
            kind = NotYetAvailable if isinstance(exc, FileNotFoundError) else FormulaError
            raise kind(f"{reference}: {exc.strerror}") from exc
    value: Any = pillar
    for part in reference.split(":"):
        value = value.get(part) if hasattr(value, "get") else None
    if value is None:
        raise NotYetAvailable(f"pillar {reference}: missing")
    if not isinstance(value, str):
        raise FormulaError(f"pillar {reference}: not a text")
    return value


def _path(reference: str) -> str:
    if not reference.startswith("/"):
        raise FormulaError(f"{reference}: with embed: false a path is needed, not a pillar key")
    return reference
