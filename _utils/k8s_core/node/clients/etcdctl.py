"""Ask etcd by ``etcdctl``, as this node: with the live identity, or with the declared one."""

import base64
import concurrent.futures
import errno
import glob
import json
import os
import re
import socket
import time
import urllib.parse
from collections.abc import Sequence
from typing import Any

from cryptography.x509.oid import NameOID
from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.model import net
from k8s_core.model.config.types import Component, Instance, Settings
from k8s_core.model.etcd.types import Answer, State
from k8s_core.model.pki import pem
from k8s_core.node.generation import cluster_mark, disk
from k8s_core.system import files, https, run

TIMEOUT_S, MOMENT_S, AGAIN_S = 3, 0.3, 60
WAITED: dict[str, float] = {}  # ``since``: when this process last began to wait for a member that does not run
MEMBER = ("listen-client-urls", "trusted-ca-file", "peer-cert-file", "peer-key-file")
CLIENT = ("etcd-servers", "etcd-cafile", "etcd-certfile", "etcd-keyfile")
VARIABLES = ("ETCDCTL_ENDPOINTS", "ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY")
Access = dict[str, str]  # the environment in which etcdctl reaches somebody
# What etcdctl says of a full etcd: all members answer well, and take no writes. ``etcd/quota`` looks after that.
NO_SPACE = re.compile(r"alarm:NOSPACE|Active Alarm\(s\): (NOSPACE ?)+$")
DENIED = re.compile(r"etcdserver: (permission denied|user name not found|user name is empty)")


class PermissionDenied(FormulaError):
    """etcd has authentication enabled, and the user of this node's certificate lacks a permission."""


def environment(component: Component, directory: str | None = None) -> Access:
    """
    Return the environment in which etcdctl reaches the cluster.

    component
        A row of the configuration's ``components``. The identity is that of the node's API server, or the member's own
        where the row is etcd's.
    directory
        Where the row's declared generation is drafted (``build.draft``) or prepared, if that is the identity to
        use. Without it, and for components that have none, the live one counts.

    Raises FormulaError if there is no identity.
    """
    etcd = component["name"] == "etcd"
    if directory and (etcd or component["name"] == "kube-apiserver"):
        flags = disk.staged_flags(component, directory)
    else:
        of = component if etcd else component["api"]
        flags = disk.flags(of["home"]) if of else {}
    access = [flags.get(name, "") for name in (MEMBER if etcd else CLIENT)]
    if not all(access):
        raise FormulaError(f"no generation of {'etcd' if etcd else 'kube-apiserver'} with access to etcd is live here")
    if etcd:
        access[0] = ",".join(own_urls(component, flags))
    return access_to(*access)


def access_to(urls: str, *files: str | None) -> Access:
    """Return the environment in which etcdctl reaches servers (joined by commas), with the files of CA, certificate and key."""
    return {VARIABLES[0]: urls, **{name: file for name, file in zip(VARIABLES[1:], files, strict=False) if file}}


def servers(access: Access) -> list[str]:
    """Return the URLs that an environment of etcdctl names."""
    return access[VARIABLES[0]].split(",")


def at(access: Access, *urls: str) -> Access:
    """Return the same environment for other servers."""
    return access | {VARIABLES[0]: ",".join(urls)}


def own_urls(etcd: Instance, flags: Settings) -> list[str]:
    """Return the URLs at which this node's member can be asked: for one of all addresses, the node's own."""
    urls = []
    for url in filter(None, flags.get("listen-client-urls", "").split(",")):
        where = urllib.parse.urlsplit(url)
        everywhere = (where.hostname or "") in net.WILDCARDS
        urls.append(net.url(etcd["address"], where.port or etcd["port"], where.scheme) if everywhere else url)
    return list(dict.fromkeys(urls))


def whole(component: Component, directory: str | None = None) -> Access:
    """
    Return the environment in which etcdctl reaches the cluster by whichever member answers.

    component, directory
        See ``environment``, which for etcd's own row has this node's member alone: that one may be about to restart, and
        what has to outlive it (the restart lock) asks the members of the neighbours, too. One whose generation is only prepared
        is no member yet, or has no vote, so the others are asked alone.
    """
    access = environment(component, directory)
    if component["name"] != "etcd":
        return access
    own = [] if directory and others(component) else servers(access)
    return at(access, *own, *others(component))


def others(etcd: Component) -> list[str]:
    """
    Return the URLs of the members of all other controllers: of the declared ones, and of those that have yet to leave.
    """
    return [*neighbours(etcd), *(net.url(address, etcd["port"]) for address in cluster_mark.former(etcd).values())]


def neighbours(etcd: Component) -> list[str]:
    """Return the URLs of the members of the other declared controllers."""
    return [net.url(address, etcd["port"]) for address in etcd["neighbours"].values()]


def get(component: Component, prefix: str, directory: str | None = None) -> dict[str, str]:
    """Return {key: value} of all keys that begin with ``prefix``."""
    answer = json.loads(ask(component, ["get", "--prefix", "--write-out=json", prefix], whole(component, directory)))
    return {_plain(pair["key"]): _plain(pair.get("value", "")) for pair in answer.get("kvs", [])}


def put(component: Component, key: str, value: str, directory: str | None = None) -> None:
    """Set a key. The value is an argument of a process, so it must not be secret."""
    ask(component, ["put", key, value], whole(component, directory))


def reader(access: Access) -> run.Account:
    """
    Return whose rights etcdctl gets: nobody's, with the group that reads the key; if the key is a user's own, that user's.
    Only a component that runs as root has a key of root's alone.
    """
    try:
        key = os.stat(access["ETCDCTL_KEY"])
    except (KeyError, OSError) as exc:  # etcdctl says what it lacks
        log_ignored(exc)
        return run.NOBODY
    return run.Account(run.NOBODY.user if key.st_gid and not key.st_uid else key.st_uid, key.st_gid)


def ask(
    component: Component,
    arguments: Sequence[str],
    access: Access,
    partly: bool = False,
    timeout_s: float = TIMEOUT_S,
    stdin: str = "",
) -> str:
    """
    Run etcdctl and return what it prints.

    partly
        True: what it prints counts although some of several endpoints did not answer.

    Raises FormulaError with etcd's own reason; PermissionDenied with the permissions that the formula needs.
    """
    program = _installed(component["etcdctl"])
    _expect_one(servers(access))
    command = [program, f"--dial-timeout={TIMEOUT_S}s", f"--command-timeout={timeout_s}s", *arguments]
    try:
        answer = run.program(command, access, timeout_s=timeout_s + 3 * TIMEOUT_S, account=reader(access), told=stdin)
    except run.Failed as exc:
        raise FormulaError(f"{program}: {exc.reason}") from exc
    if answer.returncode and not (partly and answer.stdout.strip()):
        reason = _reason(answer.stderr + answer.stdout)
        raise_if_denied(component, access, reason)
        raise FormulaError(reason)
    return answer.stdout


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
        f"(rehearsals, upgrades, backups): `etcdctl user grant-role {user} root` grants both"
    )


def _expect_one(urls: list[str]) -> None:
    """
    Raise FormulaError if no process listens at any of these URLs. etcdctl would wait for each, one after another.

    One that restarts listens again soon, so it is waited for, but only once in a while.
    """
    while all(reach(url, MOMENT_S)["state"] == State.REFUSES for url in urls):
        now = time.monotonic()
        if now - WAITED.get("since", -AGAIN_S) >= AGAIN_S:
            WAITED["since"] = now
        if now - WAITED["since"] > TIMEOUT_S:
            raise FormulaError(f"{', '.join(urls)}: {os.strerror(errno.ECONNREFUSED)}")
        time.sleep(0.2)


def _installed(program: str) -> str:
    """Return the path of the declared etcdctl; until that release is fetched, that of another one, which can ask as well."""
    releases = program.rpartition("/bin/")[0].rpartition("/")[0]  # of RELEASES/RELEASE/bin/etcdctl
    if not releases or os.path.lexists(program):
        return program
    return max(glob.glob(f"{glob.escape(releases)}/*/bin/etcdctl"), key=os.path.getmtime, default=program)


def complaints(component: Component, directory: str | None = None) -> dict[str, str | None]:
    """Return for each etcd server why it does not answer or has no quorum; None if it is well, full or not: {url: reason}."""
    access = environment(component, directory)
    urls = servers(access)
    with concurrent.futures.ThreadPoolExecutor(max_workers=8) as pool:
        return dict(zip(urls, pool.map(lambda url: _trouble(component, url, access), urls), strict=True))


def reach(server: str, timeout_s: float = TIMEOUT_S) -> Answer:
    """Tell whether somebody listens at a URL, whether at least its machine answers, or neither: ``state``, and ``said`` (why)."""
    where = urllib.parse.urlsplit(server)
    try:
        socket.create_connection((where.hostname, where.port or 2379), timeout=timeout_s).close()
    except ConnectionRefusedError as exc:
        return {"state": State.REFUSES, "said": exc.strerror or str(exc)}
    except (OSError, ValueError, OverflowError) as exc:
        return {"state": State.SILENT, "said": getattr(exc, "strerror", None) or str(exc)}
    return {"state": State.ANSWERS, "said": ""}


def closed(server: str) -> str | None:
    """Return why nothing can be asked at a URL, or None. etcdctl would wait out its time."""
    answer = reach(server)
    return None if answer["state"] == State.ANSWERS else answer["said"]


def greeting(server: str, access: Access, timeout_s: float = 1) -> tuple[https.Greeting, str]:
    """
    Return how a member takes this node's identity, and why: ``("refused", reason)`` if one of them does not believe the other's
    certificate or it is no TLS, ``("taken", "")``, or ``("none", reason)`` without an answer (a member that is not ready listens,
    and says nothing).
    """
    where, pair = urllib.parse.urlsplit(server), (access["ETCDCTL_CERT"], access["ETCDCTL_KEY"])
    return https.greet(where.hostname or "", where.port or 2379, access["ETCDCTL_CACERT"], pair, timeout_s)


def must_answer() -> str:
    """Return a sentence on how to make etcd answer, for steps that cannot go on without it."""
    return (
        "This step needs an answer from etcd. `salt 'controller-*' k8s_health.status` says which member or API server does not "
        "serve, and why. Repair that, then run this again."
    )


def leads(etcd: Component) -> bool:
    """Return whether this node's member is the leader; False also if that is not known."""
    with suppress(KeyError, ValueError, CommandExecutionError):
        return _leads(_own_status(etcd, environment(etcd))[0])
    return False


def is_isolated(etcd: Component) -> bool:
    """Return whether this node's member answers, and knows no leader."""
    with suppress(KeyError, ValueError, CommandExecutionError):
        return not _own_status(etcd, environment(etcd))[0].get("leader")
    return False


def hand_over(etcd: Component) -> str | None:
    """
    Let another member lead if this node's does. Returns that member (str, hex), or None if this one did not lead.

    A leader that stops hands over by itself, but is gone a tenth of a second later. What a member that has not heard of
    it by then passes on to the former leader is lost, and the API answers that write with 500 after 7 s. A leader that
    stays passes it on. None, too, if no other member takes over: the restart does what it can.
    """
    candidates = []
    try:
        own, access = _own_status(etcd, environment(etcd))
        if not _leads(own):
            return None
    except (KeyError, ValueError, CommandExecutionError) as exc:
        log_ignored(exc)
        return None
    for server in neighbours(etcd):
        with suppress(KeyError, ValueError, CommandExecutionError):
            other = status(etcd, at(access, server))
            candidates.append((other["raftIndex"], format(other["header"]["member_id"], "x")))
    for _, member in sorted(
        candidates, reverse=True
    ):  # one that lags would have to catch up first, and no write is taken meanwhile
        with suppress(CommandExecutionError):
            ask(etcd, ["move-leader", member], access)
            return member
    return None


def status(component: Component, access: Access) -> dict[str, Any]:
    """Return what a member says of itself, the only one that ``access`` names; raise FormulaError without an answer."""
    (endpoint,) = json.loads(ask(component, ["endpoint", "status", "--write-out=json"], access))
    return dict(endpoint["Status"])


def _own_status(component: Component, access: Access) -> tuple[dict[str, Any], Access]:
    """
    Return what this node's member says of itself, and the environment with the first of its URLs at which it answers.

    The live flags may name one where it listens only after its restart. Raises if it answers at none.
    """
    *others, last = [at(access, url) for url in servers(access)]
    for candidate in others:
        with suppress(KeyError, ValueError, CommandExecutionError):
            return status(component, candidate), candidate
    return status(component, last), last


def _leads(member: dict[str, Any]) -> bool:
    return bool(member["leader"] == member["header"]["member_id"])


def _trouble(component: Component, server: str, access: Access) -> str | None:
    """Return why one etcd server is not healthy, or None."""
    reason = closed(server)
    if reason is not None:
        return reason
    try:
        ask(component, ["endpoint", "health"], at(access, server))
    except CommandExecutionError as exc:
        if NO_SPACE.search(str(exc)):
            return None
        how, alert = greeting(server, access)  # of TLS; etcdctl often writes too soon to see it
        return alert if how == "refused" else str(exc)
    return None


def _plain(text: str) -> str:
    return base64.b64decode(text).decode(errors="replace")  # anybody with access to etcd can write anything


def _reason(output: str) -> str:
    """Return the innermost reason in what etcdctl says of a failure."""
    lines = [line for line in output.splitlines() if line.strip() and "unhealthy cluster" not in line]
    reasons = []
    for line in lines:
        try:
            reasons.append(json.loads(line)["error"] if line.startswith("{") else line)
        except (ValueError, KeyError, TypeError) as exc:
            log_ignored(exc)
            reasons.append(line)
    telling = [line for line in reasons if "desc = " in line] or reasons or ["no reason given"]
    return re.sub(r"^Error: ", "", telling[0].rpartition("desc = ")[2].replace('\\"', '"').strip().strip('"'))
