"""This is the client of etcd: ``etcdctl`` with this controller's live or declared identity, timeouts, paging and errors."""

import base64
import errno
import glob
import json
import os
import re
import shlex
import socket
import urllib.parse
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from cryptography.x509.oid import NameOID

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.generation import adoption, cluster_mark, disk, live
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.etcd.space import NO_SPACE
from k8s_core.model.etcd.types import MemberResponse, State
from k8s_core.model.pki import pem
from k8s_core.model.util import net
from k8s_core.system import files, https, observations, outages, run, waiting
from k8s_core.system.waiting import Deadline

TIMEOUT_S, MOMENT_S, AGAIN_S = 3, 0.3, 60
WAITED: dict[str, Deadline] = {}  # ``refusal``: the last wait of this process for a member that does not run
PAGE, PAGE_MIB = 200, 512  # an object has at most 1.5 MiB, and etcdctl writes it in base64
SMALL_PAGE, PAGE_BYTES = 16, 16 << 20  # large objects come in smaller pages
MEMBER = ("listen-client-urls", "trusted-ca-file", "peer-cert-file", "peer-key-file")
CLIENT = ("etcd-servers", "etcd-cafile", "etcd-certfile", "etcd-keyfile")
VARIABLES = ("ETCDCTL_ENDPOINTS", "ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY")
Access = dict[str, str]  # the environment in which etcdctl reaches somebody
DENIED = re.compile(r"etcdserver: (permission denied|user name not found|user name is empty)")
MUST_ANSWER = (
    "This step needs a response from etcd. `salt-run k8s_rollout.status` shows which member or API server is down, "
    "and why. Fix that, then run this again."
)


class EtcdError(FormulaError):
    """``reason`` is etcd's own. ``killed`` means that etcdctl got SIGKILL, as when memory runs out."""

    def __init__(self, reason: str, killed: bool = False) -> None:
        super().__init__(reason)
        self.reason, self.killed = reason, killed


class PermissionDenied(EtcdError):
    """etcd has authentication enabled, and the user of this controller's certificate lacks a permission."""


class KeyValue(NamedTuple):
    key: bytes
    value: bytes
    revision: int  # of the last write


def environment(component: Component, directory: str | None = None) -> Access:
    """
    Return the access of this controller's API server, or for etcd that of its member. Raises FormulaError if there is none.

    ``directory`` has the component's drafted or prepared generation. Without it, and for other components, the live one
    counts, or during an adoption the predecessor.
    """
    etcd = component["name"] == "etcd"
    if directory and (etcd or component["name"] == "kube-apiserver"):
        flags = disk.staged_flags(component, directory)
    else:
        of = component if etcd else component["api"]
        flags = adoption.flags(of) if of else {}
    return from_flags(component, flags)


def from_flags(component: Component, flags: Settings) -> Access:
    """Return the access that the flags of a member or an API server give. Raises FormulaError if they give none."""
    etcd = component["name"] == "etcd"
    access = [flags.get(name, "") for name in (MEMBER if etcd else CLIENT)]
    if not all(access):
        raise FormulaError(f"no generation of {'etcd' if etcd else 'kube-apiserver'} with access to etcd is live here")
    if etcd:
        access[0] = ",".join(live.own_urls(component, flags))
    return access_to(*access)


def access_to(urls: str, *files: str | None) -> Access:
    """Return the access to servers (joined by commas) with the files of CA, certificate and key."""
    return {VARIABLES[0]: urls, **{name: file for name, file in zip(VARIABLES[1:], files, strict=False) if file}}


def servers(access: Access) -> list[str]:
    return access[VARIABLES[0]].split(",")


def at(access: Access, *urls: str) -> Access:
    """Return the same environment for other servers."""
    return access | {VARIABLES[0]: ",".join(urls)}


def whole(component: Component, directory: str | None = None) -> Access:
    """
    Return the access to the cluster through any member that responds.

    For etcd, ``environment`` has only this controller's member, which may be about to restart: the restart lock has to outlive
    it. One whose generation is only prepared (``directory``) is no member yet, or has no vote, so only the others are used.
    """
    access = environment(component, directory)
    if component["name"] != "etcd":
        return access
    own = [] if directory and others(component) else servers(access)
    return at(access, *own, *others(component))


def others(etcd: Component) -> list[str]:
    """Return the URLs of the members of all other controllers: the declared ones, and those that have yet to leave."""
    return [*neighbours(etcd), *(net.url(address, etcd["port"]) for address in cluster_mark.former(etcd).values())]


def neighbours(etcd: Component) -> list[str]:
    """Return the URLs of the members of the other declared controllers."""
    return [net.url(address, etcd["port"]) for address in etcd["neighbours"].values()]


def own_first(component: Component, access: Access) -> list[str]:
    """Return the servers, that of this controller first."""
    return sorted(servers(access), key=lambda url: net.host(url) != component["address"])


def get(component: Component, prefix: str, directory: str | None = None) -> dict[str, str]:
    """Return the keys that begin with ``prefix``, with their values. Anybody with access to etcd can write any bytes."""
    response = query(component, ["get", "--prefix", prefix], whole(component, directory))
    return {pair.key.decode(errors="replace"): pair.value.decode(errors="replace") for pair in pairs(response)}


def scan(component: Component, prefix: bytes, access: Access, revision: int = 0) -> Iterator[KeyValue]:
    """Yield all that etcd holds below a prefix, page by page."""
    end, last, limit = prefix[:-1] + bytes([prefix[-1] + 1]), b"", min(PAGE, SMALL_PAGE)
    at_revision = [f"--rev={revision}"] if revision else []
    while True:  # each page begins with the last key of the one before: the next possible key cannot be an argument of a process
        arguments: run.Command = ["get", last or prefix, end, f"--limit={limit}", *at_revision]
        page = pairs(query(component, arguments, access, timeout_s=60, most_mib=PAGE_MIB))
        yield from (pair for pair in page if pair.key != last)
        if len(page) < limit:
            return
        size = sum(len(pair.key) + len(pair.value) for pair in page) * 4 // 3
        last, limit = page[-1].key, min(PAGE, 4 * limit, max(SMALL_PAGE, limit * PAGE_BYTES // size))


def pairs(response: Mapping[str, Any]) -> list[KeyValue]:
    return [
        KeyValue(base64.b64decode(entry["key"]), base64.b64decode(entry.get("value", "")), entry.get("mod_revision", 0))
        for entry in response.get("kvs") or ()
    ]


def statuses(component: Component, access: Access, urls: list[str] | None = None) -> dict[str, dict[str, Any]]:
    """Return the status of each server that responds, by its URL (default: of all that ``access`` names)."""
    urls = servers(access) if urls is None else urls
    known = observations.facts().setdefault((statuses, access.get("ETCDCTL_CERT")), {})
    if missing := [url for url in urls if url not in known]:
        known |= dict.fromkeys(missing) | endpoints(component, access, missing, "status")
    return {url: known[url] for url in urls if known[url]}


def status(component: Component, access: Access) -> dict[str, Any]:
    """Return the status of the only server that ``access`` names. Raises EtcdError."""
    return dict(query(component, ["endpoint", "status"], access)[0]["Status"])


def endpoints(component: Component, access: Access, urls: list[str], *arguments: str, **options: Any) -> dict[str, Any]:
    """Return the result of ``etcdctl endpoint status`` or ``hashkv`` for each server that responds, by its URL."""
    with suppress(EtcdError):
        entries = query(component, ["endpoint", *arguments], at(access, *urls), partly=True, **options) if urls else None
        return {entry["Endpoint"]: entry.get("Status") or entry["HashKV"] for entry in entries or ()}
    return {}


def put(component: Component, key: str, value: str, directory: str | None = None) -> None:
    """Set a key. The value is an argument of a process, so it must not be secret."""
    ask(component, ["put", key, value], whole(component, directory))


def reader(access: Access) -> run.Credentials:
    """
    Return whose rights etcdctl gets: nobody's, with the group that reads the key; if the key is a user's own, that user's.
    Only a component that runs as root has a key of root's alone.
    """
    with suppress(KeyError, OSError):  # etcdctl says what it lacks
        key = os.stat(access["ETCDCTL_KEY"])
        return run.Credentials(run.NOBODY.user if key.st_gid and not key.st_uid else key.st_uid, key.st_gid)
    return run.NOBODY


def query(component: Component, arguments: run.Command, access: Access, **options: Any) -> Any:
    """Return etcdctl's output as JSON; see ``ask``."""
    position = arguments.index("--") if "--" in arguments else len(arguments)
    output = ask(component, [*arguments[:position], "--write-out=json", *arguments[position:]], access, **options)
    try:
        return json.loads(output)
    except ValueError as exc:
        raise EtcdError("etcdctl printed no JSON") from exc


def ask(component: Component, arguments: run.Command, access: Access, **options: Any) -> str:
    """Return etcdctl's output; see ``execute``. Raises EtcdError; PermissionDenied names the permissions that are needed."""
    access = _without_dead(access, arguments)
    _expect_one(servers(access))
    is_read = tuple(arguments[:2]) == ("member", "list") or {*arguments[:1]} <= {"get", "endpoint"}
    program = _installed(component["etcdctl"])
    try:
        if is_read and "most_mib" not in options:
            return _observe(program, tuple(arguments), tuple(access.items()), **options)
        return execute(program, arguments, access, **options)
    except EtcdError as exc:
        raise_if_denied(component, access, exc.reason)
        raise


def execute(
    program: str,
    arguments: run.Command,
    access: Access,
    partly: bool = False,
    timeout_s: float = TIMEOUT_S,
    dial_s: float = TIMEOUT_S,
    stdin: str = "",
    **options: Any,
) -> str:
    """
    Run etcdctl without root's rights, and return its output. Raises EtcdError.

    With ``partly``, the output counts although some of several servers did not respond. ``options`` are for ``run.program``.
    """
    command = [program, f"--dial-timeout={dial_s}s", f"--command-timeout={timeout_s}s", *arguments]
    try:
        process = run.program(command, access, timeout_s=timeout_s + 3 * dial_s, account=reader(access), stdin=stdin, **options)
        if process.returncode < 0:
            run.output(process)
    except run.ProgramError as exc:
        raise EtcdError(f"{program}: {exc.reason}", killed=isinstance(exc, run.Killed)) from exc
    if process.returncode and not (partly and process.stdout.strip()):
        raise EtcdError(_reason(process.stderr + process.stdout))
    return process.stdout


@observations.observed
def _observe(program: str, arguments: run.Command, access: tuple[tuple[str, str], ...], **options: Any) -> str:
    return execute(program, arguments, dict(access), **options)


def raise_if_denied(component: Component, access: Access, reason: str) -> None:
    """Raise PermissionDenied, naming the user and what to grant, if ``reason`` is etcd's refusal of a user."""
    if not (match := DENIED.search(reason)):
        return
    subject = pem.certificates(files.text(access["ETCDCTL_CERT"]))[0].subject
    user = next((str(name.value) for name in subject.get_attributes_for_oid(NameOID.COMMON_NAME)), "")
    raise PermissionDenied(
        f"{match[0]}. With authentication enabled, etcd takes the client certificate's common name as the user, if it runs with "
        f"--client-cert-auth. The user {user!r} needs readwrite on the prefix "
        f"{os.path.dirname(component['turn']['key']).rstrip('/')}/ for the restart lock, and the role root for snapshots "
        f"(rehearsals, upgrades, backups): `etcdctl user grant-role {shlex.quote(user)} root` grants both"
    )


def _without_dead(access: Access, arguments: run.Command) -> Access:
    """Leave out the servers of which it is known that they cannot answer this command. Raises EtcdError if none is left."""
    is_local = "--consistency=s" in arguments or tuple(arguments[:2]) in (("endpoint", "status"), ("endpoint", "hashkv"))
    dead = {url: outage for url in servers(access) if (outage := outages.at_url(url, needs_quorum=not is_local))}
    if not (urls := [url for url in servers(access) if url not in dead]):
        raise EtcdError("; ".join(f"{url}: {outage.reason}" for url, outage in dead.items()))
    return at(access, *urls)


def _expect_one(urls: list[str]) -> None:
    """
    Raise FormulaError if no process listens at any of these URLs. etcdctl would wait for each, one after another.

    One that restarts listens again soon, so it is waited for, but only once in a while.
    """
    for _ in waiting.repeatedly(0.2):
        if any(reach(url, MOMENT_S)["state"] != State.REFUSES for url in urls):
            return
        if "refusal" not in WAITED or WAITED["refusal"].later(AGAIN_S - TIMEOUT_S).is_over():
            WAITED["refusal"] = Deadline(TIMEOUT_S)
        if WAITED["refusal"].is_over():
            raise EtcdError(f"{', '.join(urls)}: {os.strerror(errno.ECONNREFUSED)}")


def _installed(program: str) -> str:
    """Return the path of the declared etcdctl; until that release is fetched, that of another one, which can ask as well."""
    releases = program.rpartition("/bin/")[0].rpartition("/")[0]  # of RELEASES/RELEASE/bin/etcdctl
    if not releases or os.path.lexists(program):
        return program
    return max(glob.glob(f"{glob.escape(releases)}/*/bin/etcdctl"), key=os.path.getmtime, default=program)


def complaints(component: Component, directory: str | None = None) -> dict[str, str | None]:
    """Return for each etcd server why it does not respond or has no quorum; None if it is healthy, even if full."""
    access = environment(component, directory)
    return observations.parallel(lambda url: _trouble(component, url, access), servers(access))


@observations.observed
def reach(server: str, timeout_s: float = TIMEOUT_S) -> MemberResponse:
    """Tell whether a process listens at a URL, only its machine responds, or neither."""
    parts, outage = urllib.parse.urlsplit(server), outages.at_url(server)
    if outage and outage.kind is outages.OutageKind.UNREACHABLE:
        return {"state": State.SILENT, "reason": outage.reason}
    try:
        socket.create_connection((parts.hostname, parts.port or 2379), timeout=timeout_s).close()
    except ConnectionRefusedError as exc:
        return {"state": State.REFUSES, "reason": exc.strerror or str(exc)}
    except (OSError, ValueError, OverflowError) as exc:
        return {"state": State.SILENT, "reason": getattr(exc, "strerror", None) or str(exc)}
    return {"state": State.ANSWERS, "reason": ""}


def closed(server: str) -> str | None:
    """Return why a URL accepts no connection, or None. etcdctl would wait for its timeout."""
    response = reach(server)
    return None if response["state"] == State.ANSWERS else response["reason"]


def greeting(server: str, access: Access, timeout_s: float = 1) -> tuple[https.Greeting, str]:
    """Return the result of ``https.greet`` with this controller's identity. A member that is not ready listens, but is silent."""
    parts, pair = urllib.parse.urlsplit(server), (access["ETCDCTL_CERT"], access["ETCDCTL_KEY"])
    return https.greet(parts.hostname or "", parts.port or 2379, access["ETCDCTL_CACERT"], pair, timeout_s)


def _trouble(component: Component, server: str, access: Access) -> str | None:
    """Return why one etcd server is not healthy, or None."""
    if (reason := closed(server)) is not None:
        return reason
    try:
        ask(component, ["endpoint", "health"], at(access, server))
    except EtcdError as exc:
        if NO_SPACE.search(exc.reason):
            return None
        if outages.at_url(server, needs_quorum=True):
            return exc.reason
        outcome, alert = greeting(server, access)  # of TLS; etcdctl often writes too soon to see it
        return alert if outcome == "refused" else str(exc)
    return None


def _reason(output: str) -> str:
    """Return the innermost reason in what etcdctl says of a failure."""
    reasons = [line for line in output.splitlines() if line.strip() and "unhealthy cluster" not in line]
    for index, line in enumerate(reasons):
        with suppress(ValueError, KeyError, TypeError):
            reasons[index] = json.loads(line)["error"] if line.startswith("{") else line
    telling = [line for line in reasons if "desc = " in line] or reasons or ["no reason given"]
    return re.sub(r"^Error: ", "", telling[0].rpartition("desc = ")[2].replace('\\"', '"').strip().strip('"'))
