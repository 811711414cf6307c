"""Build, compare and write kubeconfigs."""

import base64
import hashlib
import os
import tempfile
from typing import Any

import yaml
from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, NotYetAvailable
from k8s_core.master.pki import archive
from k8s_core.model import messages
from k8s_core.model.config.rows import Certificate, Config
from k8s_core.model.pki import contents, pem
from k8s_core.system import files, net
from k8s_core.system.loader import __pillar__, __salt__
from k8s_core.system.pki import issue

KEPT = 5
EMERGENCY = (
    "It has full access (system:masters) for {hours} hours. RBAC does not limit it, and only a new cluster CA can revoke it "
    "earlier. Delete it after use."
)


def render(server: str, cluster: str, user: str, authority: str, certificate: str, key: str, embed: bool = True) -> str:
    """
    Return the text of a kubeconfig with one context.

    server
        URL of the API server, for instance ``https://10.8.0.101:6443``.
    cluster, user
        Names of the cluster and of the user in it; the context is named after the cluster.
    authority, certificate, key
        PEM texts, or the absolute paths of such files if ``embed`` is False.
    embed
        True (default): the credentials are inside the file. False: it names their paths.
    """
    if embed:
        authority, certificate = map(contents.without_private_keys, (authority, certificate))
        data = [base64.b64encode(text.encode()).decode() for text in (authority, certificate, key)]
        names = ("certificate-authority-data", "client-certificate-data", "client-key-data")
    else:
        data = [authority, certificate, key]
        names = ("certificate-authority", "client-certificate", "client-key")
    document = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": cluster, "cluster": {"server": server, names[0]: data[0]}}],
        "users": [{"name": user, "user": {names[1]: data[1], names[2]: data[2]}}],
        "contexts": [{"name": cluster, "context": {"cluster": cluster, "user": user}}],
        "current-context": cluster,
    }
    return yaml.safe_dump(document, sort_keys=True, default_flow_style=False)


def from_references(server: str, cluster: str, user: str, authority: str, certificate: str, key: str, embed: bool = True) -> str:
    """
    Return what ``render`` does, with the credentials taken by reference.

    authority, certificate, key
        Absolute path of a PEM file, or a pillar key such as ``kubernetes_controller_pki:admin.crt``. Paths only
        where ``embed`` is False.

    Raises FormulaError that names a file or pillar key; NotYetAvailable if it is missing.

    server, cluster, user, embed
        As for ``render``.
    """
    take = _resolve if embed else _path
    return render(server, cluster, user, take(authority), take(certificate), take(key), embed=embed)


def estranged(cfg: Config) -> str:
    """
    Return why the operator's kubeconfig must not lead to the declared server: the present one leads elsewhere, and the new name
    has no address here. "" for nothing.

    cfg
        The configuration of the cluster.

    Where nobody has a kubeconfig yet, nothing is lost: the name may come later (``unknown_server``).
    """
    admin, endpoint = cfg["admin"], cfg["endpoint"]["host"]
    present = _facts(files.text(admin["kubeconfig"]))["server"] if admin["kubeconfig"] else None
    host = net.host(admin["server"])
    if "endpoint" in cfg["rollout"]["ignore"] or not str(present).startswith("https://") or net.host(str(present)) == host:
        return ""
    if not (why := net.unresolved(admin["server"])):
        return ""
    key = "endpoint:host" if host == net.host(net.url(endpoint, 0)) else "admin:server"
    return (
        f"kubernetes_controller:{key}: {host} has no address on this master ({why}). The operator's kubeconfig leads to "
        f"{present} now, and would lead nowhere. Correct the name, or add it to DNS. {messages.override('endpoint')}"
    )


def unknown_server(name: str, server: str) -> dict[str, list[str]]:
    """Return the ``warnings`` of a state that writes the kubeconfig ``name``; {} if ``server`` has an address on this machine."""
    why = net.unresolved(server)
    said = f"{name} leads to {server}, but {net.host(server)} has no address on this machine ({why}). Add the name to DNS."
    return {"warnings": [said]} if why else {}


def emergency(cfg: Config, name: str, days: int) -> None:
    """
    Write a kubeconfig of ``system:masters``, whom the API server lets do everything without asking RBAC.

    cfg
        The configuration of the cluster.
    name
        Absolute path.
    days
        How long it is valid.

    Raises FormulaError if the CA's key is not on this master.
    """
    pki, admin = cfg["pki"], cfg["admin"]
    if not pki["authorities"]["kubernetes"]["managed"]:
        raise FormulaError("The CA of the cluster is yours: have it sign a client certificate with O=system:masters.")
    if not os.path.exists(admin["authority"]):
        raise FormulaError(
            f"{admin['authority']} is missing. If this master has the CA, `salt-run state.orchestrate "
            "kubernetes_controller.orchestrate.pki` makes it."
        )
    with tempfile.TemporaryDirectory(dir=os.path.dirname(admin["certificate"])) as scratch:
        row: Certificate = {
            "authority": "kubernetes", "usage": ["clientAuth"], "common_name": "kubernetes-emergency",
            "organization": "system:masters", "sans": [], "days_valid": days, "key": f"{scratch}/key",
        }  # fmt: skip
        issue.make_key(pki, row["key"])
        pair = issue.leaf_certificate(pki, row), issue.read_text(row["key"])
    write(name, render(admin["server"], cfg["cluster"]["name"], row["common_name"], issue.read_text(admin["authority"]), *pair))


def differences(name: str, text: str, mode: str = "0600", user: str | None = None, group: str | None = None) -> dict[str, Any]:
    """
    Return how the file at ``name`` differs from ``text``, in words fit for an operator, or {} when it does not.

    mode, user, group
        What the file must have (user and group are not looked at when None).
    """
    if not os.path.isfile(name):
        return {"file": {"old": None, "new": f"kubeconfig for {_facts(text)['server']}"}}
    changes = {}
    present = issue.read_text(name)
    if present != text:
        old, new = _facts(present), _facts(text)
        changes = {k: {"old": old.get(k), "new": new.get(k)} for k in new if old.get(k) != new.get(k)}
        changes = changes or {"layout": {"old": "other", "new": "as declared"}}
    stats = __salt__["file.stats"](name)
    for key, wanted in (("mode", mode), ("user", user), ("group", group)):
        if wanted and stats[key] != wanted:
            changes[key] = {"old": stats[key], "new": wanted}
    return changes


def write(
    name: str, text: str, mode: str = "0600", user: str | None = None, group: str | None = None, keep: str | None = None
) -> None:
    """
    Write ``text`` to ``name`` in one rename, never readable by others in between; a missing directory is made 0700.

    name, text
        Absolute path and content.
    mode, user, group
        Of the file: mode as an octal string (default "0600"), owner and group as they are when not given.
    keep
        Absolute path of the directory of certificates: what the file was is kept below it first (``archive``), as
        ``admin/kubeconfig``, if it is another; the five latest stay. Default: it is not kept.
    """
    try:
        os.makedirs(os.path.dirname(name), mode=0o700, exist_ok=True)
    except OSError as exc:
        raise FormulaError(f"{exc.filename}: {exc.strerror}") from exc
    if keep and os.path.isfile(name) and issue.read_text(name) != text:
        with archive.locked(keep):
            archive.keep(keep, name, name="admin/kubeconfig", most=KEPT)
    try:
        files.write(name, text, mode=mode, user=user, group=group)
    except LookupError as exc:
        raise FormulaError(f"{name}: {exc.args[0]}") from exc


def certificate(text: str) -> str:
    """
    Return the client certificate (PEM) that a kubeconfig presents; "" when it has none.

    text
        The kubeconfig. A certificate that it names by path is read there.
    """
    try:
        user = yaml.safe_load(text)["users"][0]["user"]
        if "client-certificate-data" in user:
            return base64.b64decode(user["client-certificate-data"]).decode()
        return files.text(user["client-certificate"])
    except (ValueError, AttributeError, KeyError, IndexError, RecursionError, TypeError, yaml.YAMLError):
        return ""


def pair(text: str) -> tuple[str, str]:
    """
    Return the client certificate and its key (PEM) that are inside a kubeconfig.

    text
        The kubeconfig.

    Raises FormulaError with the line if it has none, and quotes nothing.
    """
    try:
        user = yaml.safe_load(text)["users"][0]["user"]
        certificate, key = (base64.b64decode(user[f"client-{part}-data"]).decode() for part in ("certificate", "key"))
        return certificate, key
    except (yaml.YAMLError, AttributeError, IndexError, KeyError, RecursionError, TypeError, ValueError) as exc:
        mark = getattr(exc, "problem_mark", None)
        raise FormulaError(
            f"not a kubeconfig with a client's certificate and key{f' (line {mark.line + 1})' if mark else ''}"
        ) from None  # a parser's own words quote the text


def _facts(text: str) -> dict[str, Any]:
    """Return what identifies a kubeconfig without its secrets: server, user, and a description of the credentials."""
    try:
        document = yaml.safe_load(text)
        cluster, user = document["clusters"][0], document["users"][0]
        facts = {"server": cluster["cluster"].get("server"), "user": user["name"]}
        for section, key in ((cluster["cluster"], "certificate-authority"), (user["user"], "client-certificate")):
            if key in section:
                facts[key] = section[key]
            elif f"{key}-data" in section:
                facts[key] = pem.describe(base64.b64decode(section[f"{key}-data"]).decode())
        secret = user["user"].get("client-key-data")
        facts["key"] = user["user"].get("client-key") or (
            f"key {hashlib.sha256(secret.encode()).hexdigest()[:12]}" if secret else None
        )
        return facts
    except (yaml.YAMLError, AttributeError, KeyError, IndexError, RecursionError, TypeError, ValueError, CommandExecutionError):
        return {"server": "unreadable"}


def _resolve(reference: str) -> str:
    if reference.startswith("/"):
        try:
            return issue.read_text(reference)
        except OSError as exc:
            kind = NotYetAvailable if isinstance(exc, FileNotFoundError) else CommandExecutionError
            raise kind(f"{reference}: {exc.strerror}") from exc
    value = __pillar__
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
