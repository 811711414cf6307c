"""Ask a component of this node, at the address and port that its live flags bind."""

import json
import os
import time
import urllib.parse
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.model import net
from k8s_core.model.causes import Finding
from k8s_core.model.config import election, schema
from k8s_core.model.config.types import Component, Instance, Settings
from k8s_core.model.pki import pem
from k8s_core.node.clients import etcdctl
from k8s_core.node.generation import disk
from k8s_core.system import https, processes

# The API server believes the names that its own front proxy certificate presents (requestheader flags), so the
# formula needs no credentials beyond those that the API server has.
FORMULA_USER = {"X-Remote-User": schema.FORMULA, "X-Remote-Group": "system:masters"}
REQUEST_S = 65  # an API server may wait for webhooks until its own request timeout, 60 s by default, and then says why
LARGE: dict[str, Any] = {"whole_s": REQUEST_S, "most_mib": 1024}  # a page of a list may have 500 objects of more than 1 MiB
HEADS = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"  # of a list: the API server reads all, and tells names
HEAD = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"  # likewise, of one object
STRANGER = (401, 403)  # the answers without a certificate if anonymous requests are off, or have no rights


class Answer(NamedTuple):
    """Whether somebody serves, and what was found."""

    ok: bool
    message: str  # for the operator
    seconds: float = 0  # that it took to know
    downtime_s: float = 0  # of them without an answer, as far as this was seen
    blameless: bool = False  # what went wrong is not the fault of the generation
    finding: Finding | None = None  # why it does not serve


def api(
    component: Instance,
    path: str,
    method: str = "GET",
    body: str | None = None,
    content_type: str = "application/json",
    session: https.Session | None = None,
    accept: str = "application/json",
    probe: bool = False,
) -> https.Answer:
    """
    Ask this node's API server with the formula's rights, by its front proxy certificate. Returns status and body.

    session
        An ``https.Session``, for many requests (default: a connection for this one).
    accept
        The form of the answer, for instance ``HEADS`` (default: JSON).
    probe
        True: give up after a short silence, for reads that no webhook delays and that tell whether the server is well.

    Raises FormulaError when the API server has no front proxy certificate, and OSError when it does not answer.
    """
    flags = live_flags(component)
    if not flags:
        raise ConnectionError("no generation of the API server is live")
    certificate, key = flags.get("proxy-client-cert-file"), flags.get("proxy-client-key-file")
    if not certificate or not key or "requestheader-client-ca-file" not in flags:
        raise FormulaError(
            "the API server has no front proxy certificate (flags proxy-client-cert-file, proxy-client-key-file and "
            "requestheader-client-ca-file), so the formula cannot ask it"
        )
    if not _authority(component, flags):
        raise FormulaError("the API server has no certificate by which it can be told from others (flag tls-cert-file)")
    headers = {**FORMULA_USER, "Content-Type": content_type, "Accept": accept}
    where, ask = (*place(component, flags), path, _authority(component, flags)), session.request if session else https.request
    return ask(
        *where, (certificate, key), method=method, body=body, headers=headers, silence_s=None if probe else REQUEST_S, **LARGE
    )


def get_json(component: Instance, path: str) -> dict[str, Any] | None:
    """Return what this node's API server says at a path, or None if it does not answer with 200; see ``api``."""
    with suppress(OSError, ValueError, CommandExecutionError):
        answer = api(component, path, probe=True)
        return json.loads(answer["body"]) if answer["status"] == 200 else None
    return None


def read(component: Instance, path: str, **options: Any) -> dict[str, Any] | None:
    """Like ``get_json``, but None means that there is no such object. Any other failure raises FormulaError or OSError."""
    answer = api(component, path, probe=True, **options)
    if answer["status"] not in (200, 404):
        raise FormulaError(f"the API server answered {answer['status']} for {path}: {error_of(answer)[:200]}")
    return json.loads(answer["body"]) if answer["status"] == 200 else None


def error_of(answer: https.Answer) -> str:
    """Return the message of a failed request; "" if it succeeded."""
    if answer["status"] < 400:
        return ""
    with suppress(ValueError, KeyError, TypeError):
        return str(json.loads(answer["body"])["message"])
    return answer["body"].strip() or f"status {answer['status']}"


def collection(resource: str, ask: Callable[[str], dict[str, Any] | None]) -> str | None:
    """
    Return the API path of all objects of a resource; None if the API server has no such resource.

    resource
        As an EncryptionConfiguration names it, for instance ``secrets`` or ``deployments.apps``.
    ask
        Returns what the API server says at a path, or None.
    """
    return next(collections(resource, ask), None)


def collections(resource: str, ask: Callable[[str], dict[str, Any] | None]) -> Iterator[str]:
    """Yield the path of ``collection`` for each version that is served, the preferred one first."""
    name, _, group = resource.partition(".")
    if not group:
        yield f"/api/v1/{name}"
        return
    for version in (ask(f"/apis/{group}") or {"versions": []})["versions"]:
        root = f"/apis/{version['groupVersion']}"
        if name in [entry["name"] for entry in (ask(root) or {"resources": []})["resources"]]:
            yield f"{root}/{name}"


def resources(ask: Callable[[str], dict[str, Any] | None]) -> list[str]:
    """Return the resources that an API server stores, named as for ``collection``. Groups that do not answer are left out."""
    groups = (ask("/apis") or {"groups": []})["groups"]
    roots = [
        ("", "/api/v1"),
        *((f".{group['name']}", f"/apis/{version['groupVersion']}") for group in groups for version in group["versions"]),
    ]
    listed = [(suffix, entry) for suffix, root in roots for entry in (ask(root) or {"resources": []})["resources"]]
    return [*dict.fromkeys(entry["name"] + suffix for suffix, entry in listed if "watch" in entry["verbs"])]


def lease(component: Component, link: str = "live") -> str:
    """
    Return the lease by which a component elects its leader, as NAMESPACE/NAME; "" if it elects none.

    link
        The generation, as seen from the row's home: another one than the declared may name another lease, unless the
        operator named it (``probe:lease``).
    """
    taken = component["probe"].get("lease", "")
    if component["probe"].get("by_flags"):
        flags, config = disk.flags(component["home"], link=link), None
        file = flags.get("config", "")
        if file.startswith(f"{component.get('stands_for', component['home'])}/live/"):
            file = os.path.join(component["home"], link, os.path.basename(file))
        with suppress(OSError, ValueError), open(file, encoding="utf-8") as handle:
            config = handle.read()
        taken = election.lease(component["name"], flags, config)
    return taken if "/" in taken or not taken else f"kube-system/{taken}"


def etcd_servers(component: Component) -> dict[str, Answer]:
    """Ask each etcd server of the live API server, with the API server's own identity."""
    flags = live_flags(component)
    answers = {}
    for server in filter(None, flags.get("etcd-servers", "").split(",")):
        try:
            where = urllib.parse.urlsplit(server)
            pair = (flags["etcd-certfile"], flags["etcd-keyfile"])
            answer = https.request(where.hostname, where.port or 2379, "/health", flags["etcd-cafile"], pair)
            ok = answer["status"] == 200 and '"health":"true"' in answer["body"]
            answers[server] = Answer(ok, "" if ok else answer["body"].strip()[:200])
        except (OSError, KeyError, ValueError) as exc:
            answers[server] = Answer(False, str(exc))
    return answers


def unit_name(component: Instance) -> str:
    return component.get("unit_name", component["name"])


def live_flags(component: Instance) -> Settings:
    """Return the live flags. For a row of another home (in a rehearsal), paths are those of the copies."""
    flags = disk.flags(component["home"])
    if "stands_for" in component:
        flags = disk.staged_flags({"home": component["stands_for"], "settings": flags}, os.path.join(component["home"], "live"))
    return flags


def place(component: Instance, flags: Settings) -> tuple[str, int]:
    """Return the address and port that the live flags bind."""
    if flags.get("listen-client-urls"):
        where = urllib.parse.urlsplit(etcdctl.own_urls(component, flags)[0])
        return where.hostname or component["address"], where.port or component["port"]
    address = flags.get("bind-address", "")
    return component["address"] if address in net.WILDCARDS else address, int(flags.get("secure-port", component["port"]))


def probe(component: Component, flags: Settings, verify: bool = True) -> https.Answer:
    """
    Ask a component for its ``probe``, at the address that its live flags bind.

    Raises https.NoAnswer.
    """
    authority = _authority(component, flags) if verify else None
    if component["name"] == "etcd":
        pair = (flags["peer-cert-file"], flags["peer-key-file"])
        return https.request(*place(component, flags), component["probe"]["path"], authority, pair)
    api = component if component["name"] == schema.API else component["api"]
    return readiness(*place(component, flags), component["probe"]["path"], authority, client(live_flags(api)) if api else None)


def readiness(address: str, port: int, path: str, authority: str | None, pair: tuple[str, str] | None) -> https.Answer:
    """
    Ask a server whether it is ready: without a certificate, and if it refuses that (``STRANGER``), with one.

    address, port, path, authority, pair
        See ``https.Session.request``. A server to which the certificate is unknown would refuse whoever shows it, so it is not
        shown to one that needs none.
    """
    answer = https.request(address, port, path, authority)
    return https.request(address, port, path, authority, pair) if pair and answer["status"] in STRANGER else answer


def client(flags: Settings) -> tuple[str, str] | None:
    """Return the files of the client certificate and key that an API server with these ``flags`` has, or None."""
    certificate, key = flags.get("kubelet-client-certificate"), flags.get("kubelet-client-key")
    return (certificate, key) if certificate and key else None


def serves(component: Component, timeout_s: float = 0) -> bool:
    """
    Tell whether a component answers its probe now, whatever generation it runs. With an expired certificate it serves nobody.

    timeout_s
        For how many seconds it is asked again while its process runs (default 0: once).
    """
    flags = live_flags(component)
    if not flags:
        return False
    deadline = time.monotonic() + timeout_s
    while True:
        with suppress(https.NoAnswer):
            answer = probe(component, flags, verify=False)
            if answer["status"] == 200 and not pem.has_ended(answer["certificate"]):
                return True
        if time.monotonic() >= deadline or not processes.of_unit(unit_name(component)).pid:
            return False
        time.sleep(0.5)


def foreign_serves(component: Component, directory: str) -> bool:
    """
    Tell whether a process that this formula did not start serves in a component's place.

    directory
        Its generation that is prepared, with the identity by which etcd is asked.

    It is asked at the declared port, on the node's address and on the loopback. Any answer but an error of its own (5xx) counts,
    as it may want other clients.
    """
    flags = disk.staged_flags(component, directory)
    pair = (flags["peer-cert-file"], flags["peer-key-file"]) if component["name"] == "etcd" else None
    for address in (component["address"], "127.0.0.1"):
        try:
            if https.request(address, component["port"], component["probe"]["path"], None, pair)["status"] < 500:
                return True
        except https.NoAnswer as exc:
            log_ignored(exc)
            if exc.hung_up:  # it wants another client than this one
                return True
    return False


def _authority(component: Instance, flags: Settings) -> str | None:
    """
    Return the CA file to verify the component against; None if it makes its own certificate, and for controller manager and
    scheduler: theirs is valid for no name of the node, so the gate compares it with the live one.
    """
    if component["name"] == "etcd":
        return str(flags["trusted-ca-file"])
    return (
        os.path.join(component["home"], "live", "ca.crt")
        if component["name"] == schema.API and "tls-cert-file" in flags
        else None
    )
