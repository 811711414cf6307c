"""
Maintains a cluster's PKI directory on the master: CAs, shared keys, leaf certificates, and each minion's host directory.

Salt's own x509 states do the same, but need about 30 ms for each file, and a cluster has over a hundred.
"""

import base64
import contextlib
import datetime
import fnmatch
import functools
import glob
import itertools
import os
import secrets
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from cryptography import x509

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.pki import archive, links, rotation, shares
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import certificates
from k8s_core.model.config.types import Certificate, Config, Delivery, Pki
from k8s_core.model.etcd import bootstrap
from k8s_core.model.etcd.bootstrap import Mark
from k8s_core.model.pki import contents, pem, uses
from k8s_core.model.runs import arguments
from k8s_core.model.util import messages
from k8s_core.system import files
from k8s_core.system.pki import fingerprints, issue, key_history, tree

END = "-----END CERTIFICATE-----\n"
ANOTHER_CA = "another CA signed it"
REMOVED = "no longer declared; kept and removed"
AGAIN = "declared again; reused"
DIRECTORIES = ("", "authorities", "shared", "admin", "brought", "hosts")
Done = Literal["made", "reused", "removed"]


class FileChange(NamedTuple):
    """Describes why and how a file is changed."""

    why: str
    done: Done
    undo: archive.Undo | None = None


class FileFix(NamedTuple):
    """Describes a file that is not as declared, and the action that fixes it."""

    path: str
    why: str
    act: Callable[[], archive.Undo | None]  # returns an undo function if the only reason is a change of the pillar
    done: Done = "made"


def differences(
    pki: Pki, force: bool = False, exists: str = "", dropped: bool = False, mark: Mark | None = None
) -> dict[str, FileChange]:
    """
    Return the changes that are due, by path; {} if all files are as declared. Nothing is written.

    force
        Renew every leaf certificate, each with a new key.
    exists
        The evidence that the cluster already exists, as a clause that follows "but" in an error. With such evidence, a directory
        without cluster files (see ``begun``) counts as lost, and gets no new CAs and keys.
    dropped
        Remove encryption keys that the pillar no longer names from the host directories. By default they stay, because their
        rotation may need them until its last step.
    mark
        The cluster mark to distribute, which says whether the cluster exists (``bootstrap``). By default, the current one stays.

    Raises FormulaError if a CA or a shared key is lost, because the formula never generates a replacement.
    """
    return {step.path: FileChange(step.why, step.done) for step in _steps(pki, force, exists, dropped, mark)}


def make(
    pki: Pki, force: bool = False, exists: str = "", dropped: bool = False, mark: Mark | None = None
) -> dict[str, FileChange]:
    """Apply the ``differences``. Each file is written atomically, readable only by its owner. Undeclared files are archived."""
    return _take(pki, lambda pki: _steps(pki, force, exists, dropped, mark))


def for_worker(cfg: Config, worker: str, address: str, server: str = "", dry_run: bool = False) -> dict[str, FileChange]:
    """Make the files that a worker needs to join (``shares.texts``), and return the changes. ``make`` renews them later."""
    try:
        server = server and arguments.https_url(server)
    except ValueError as exc:
        raise FormulaError(f"server: expected {exc}, found {server!r}.") from None
    texts = shares.texts(cfg, worker, address, server)
    if not os.path.exists(shares.authorities(cfg["pki"], worker)[0]["sources"][0]):
        raise FormulaError(f"There is no cluster yet for {worker} to join.\n  Next: salt-run k8s_rollout.deploy")
    return for_nodes(cfg["pki"], {worker: [address]}, texts, dry_run)


def for_nodes(
    pki: Pki, addresses: Mapping[str, Sequence[str]], texts: Mapping[str, str], dry_run: bool = False
) -> dict[str, FileChange]:
    """Write the host directories of the nodes in ``addresses``, and return the changes. ``texts`` maps paths to contents."""

    def steps(pki: Pki) -> Iterator[FileFix]:
        yield from _directories(pki, {shares.share(pki, worker) for worker in addresses})
        for path, text in texts.items():
            if not os.path.exists(path) or files.text(path) != text:
                yield FileFix(path, "not as declared", functools.partial(files.write, path, text))
        for worker, node_addresses in addresses.items():
            for path in sorted(glob.glob(f"{glob.escape(shares.share(pki, worker))}/*")):
                if path not in texts and node_schema.is_runtime_file(os.path.basename(path)):  # it may have a password
                    yield FileFix(path, "no longer declared", functools.partial(files.remove, path))
            sans = [f"DNS:{shares.node_name(pki, worker)}", *(f"IP:{address}" for address in node_addresses)]
            for row in (shares.certificate(pki, worker, sans), *shares.router_certificates(pki, worker)):
                yield from _leaf(pki, row, False)
            for delivery in shares.authorities(pki, worker):
                yield from _delivery(pki, delivery)

    return {step.path: FileChange(step.why, step.done) for step in steps(pki)} if dry_run else _take(pki, steps)


@contextlib.contextmanager
def lend_encryption_keys(pki: Pki, minion: str) -> Iterator[None]:
    """Give one controller the declared encryption keys that it lacks, until the context exits. No key is generated."""
    names = {pki["files"].get(name, name) for name in pki["encryption_keys"]}
    host_directory = f"{pki['directory']}/hosts/{minion}/{pki['pillar']}"
    with contextlib.ExitStack() as stack:
        for row in pki["deliveries"]:
            directory, name = os.path.split(row["target"])
            if directory == host_directory and name in names and not os.path.exists(row["target"]):
                if not (text := _bundle(_source(row), row)):
                    raise FormulaError(f"{row['sources'][0]} is declared, and does not exist yet. Put it there, or roll it out.")
                files.write(row["target"], text)
                stack.callback(os.unlink, row["target"])
        yield


def _take(pki: Pki, steps: Callable[[Pki], Iterator[FileFix]]) -> dict[str, FileChange]:
    """Execute the steps while holding the lock of the PKI directory, and return the changes by path."""
    changes: dict[str, FileChange] = {}
    pki = {**pki, "stamp": archive.now()}
    with archive.locked(pki["directory"]):
        archive.sweep(pki["directory"])
        for step in steps(pki):
            changes[step.path] = FileChange(step.why, step.done, step.act())
    return changes


def begun(pki: Pki) -> bool:
    """Tell whether the PKI directory has any file of a cluster: a CA, a shared key, or a file in a host directory."""
    paths = [path for place in ("authorities", "shared") for path in glob.glob(f"{glob.escape(pki['directory'])}/{place}/*")]
    return any(map(os.path.isfile, paths)) or any(map(os.path.isfile, tree.host_files(pki["directory"])))


def key_names(cfg: Config) -> set[str]:
    """
    Return all names that a current or former encryption key of this cluster can have.

    These are the keys that the pillar declares, and all files in ``shared/``, ``brought/`` and the host directories, including
    archived ones.
    """
    directory, reference = cfg["pki"]["directory"], {name: known for known, name in cfg["pki"]["files"].items()}
    places = ("shared", "brought", tree.HOSTS)
    names = [os.path.basename(path) for path in tree.own_files(directory) if tree.original(path).partition("/")[0] in places]
    return {*certificates.encryption_keys(cfg["encryption"]), *names, *(reference.get(name, name) for name in names)}


def _steps(pki: Pki, force: bool, exists: str, dropped: bool, mark: Mark | None) -> Iterator[FileFix]:
    files.refuse_closed(os.path.join(pki["directory"], name) for name in DIRECTORIES)
    _refuse_if_lost(pki, exists)
    deliveries = [row for row in pki["deliveries"] if row["name"] != bootstrap.FILE]
    check_sources(deliveries)  # before anything is written
    worker_directories = {shares.share(pki, worker) for worker in shares.names(pki)}
    yield from _directories(pki, {os.path.dirname(row["target"]) for row in pki["deliveries"]} | worker_directories)
    for name in rotation.managed(pki):
        yield from _pair(pki, name)
    yield from _encryption(pki)
    for row in pki["certificates"]:
        yield from _leaf(pki, row, force)
    for row in shares.certificates(pki, shares.names(pki)):
        for own in (row, *shares.router_certificates(pki, str(row["minion"]))):
            yield from _leaf(pki, own, force)
        for delivery in shares.authorities(pki, str(row["minion"])):
            yield from _delivery(pki, delivery)
    yield from _cluster(pki, mark)
    for delivery in deliveries:
        yield from _delivery(pki, delivery)
    yield from _undeclared(pki, dropped)


def check_sources(deliveries: Iterable[Delivery]) -> None:
    """Raise FormulaError if a file that is to be handed out is missing or invalid."""
    for delivery in deliveries:
        _bundle(_source(delivery), delivery)


def _directories(pki: Pki, shares: set[str]) -> Iterator[FileFix]:
    yield from (FileFix(link, "missing", act) for link, act in links.lacking(pki, shares))
    names = [os.path.join(pki["directory"], name).rstrip("/") for name in DIRECTORIES]
    names += sorted(shares | {os.path.dirname(share) for share in shares})
    for path in dict.fromkeys(names):
        if not os.path.isdir(path):
            yield FileFix(path, "missing", functools.partial(os.makedirs, path, mode=0o700))
        elif os.stat(path).st_mode & 0o077:
            yield FileFix(path, "readable by others", functools.partial(os.chmod, path, 0o700))


def _pair(pki: Pki, name: str) -> Iterator[FileFix]:
    """Yield the steps that create a CA or the service-account key pair. An interrupted rotation's file changes come first."""
    paths, exchanged = rotation.paths_of(pki["directory"], name), rotation.pending(pki, name)
    for path, why in exchanged.items():
        yield FileFix(path, why, lambda: rotation.settle(pki, name))
    key_path, path, is_authority = paths["key"], paths["public"], name != rotation.SERVICE_ACCOUNT
    if not os.path.exists(key_path):
        _refuse_if_known(pki, key_path, half=path)
        yield FileFix(key_path, "missing", lambda: files.write(key_path, issue.new_key(pki)))
    if not os.path.exists(path):
        if is_authority and path not in exchanged:
            _refuse_if_known(pki, path)
        yield FileFix(path, "missing", lambda: files.write(path, issue.public_half(pki, name, key_path)))
    elif os.path.exists(key_path) and path not in exchanged and not (issue.is_pair if is_authority else _is_half)(key_path, path):
        if is_authority and _is_half(key_path, path):
            raise FormulaError(f"{path}: the certificate of {key_path} is not the first in this file. Put it first.")
        raise FormulaError(
            f"{key_path} is not the key of {path}. Restore the one that is wrong from a backup{_how_to_restore(pki, key_path)}."
        )
    elif is_authority and path not in exchanged and not contents.is_authority(issue.read_certificate(path)):
        raise FormulaError(f"{path}: the first certificate is not a CA. Put the certificate and key of a CA there.")


def _is_half(key: str, public: str) -> bool:
    """Tell whether the file at ``public`` contains the public half of the private key at ``key``."""
    own = pem.public_keys(issue.public_pem(issue.read_key(key)))
    return own[0] in pem.public_keys("".join(block.text for block in contents.blocks(issue.read_text(public))))


def _encryption(pki: Pki) -> Iterator[FileFix]:
    if not pki["encryption"]["managed"]:
        return
    for name in pki["encryption_keys"]:
        path = f"{pki['directory']}/shared/{name}"
        if not os.path.exists(path):
            _refuse_if_known(pki, path)
            yield FileFix(path, "missing", functools.partial(_write_secret, path))


def _write_secret(path: str) -> None:
    files.write(path, base64.b64encode(secrets.token_bytes(32)).decode())


def _leaf(pki: Pki, row: Certificate, force: bool) -> Iterator[FileFix]:
    """
    Yield the steps that issue or renew a leaf certificate.

    A renewed certificate also gets a new key, so that a stolen key is useless once its CA is replaced.

    If the pillar declares a different certificate, the former pair is withdrawn. It is reused if the pillar is reverted and the
    pair is still valid, so a mistake in the pillar has no lasting effect.
    """
    key_path, path = row["key"], row["path"]
    redeclared = not force and (not os.path.exists(path) or bool(_other_than_declared(issue.read_certificate(path), row)))
    if redeclared and (reusable := former(pki, row)):
        former_key, former_path = reusable["key"], reusable["path"]
        if former_key != key_path:
            yield FileFix(key_path, AGAIN, lambda: _take_back(pki, former_key, key_path, issue.read_text(former_key)), "reused")
        text = issue.pem_of(issue.read_certificate(former_path)) + _chain(pki, row)
        yield FileFix(path, AGAIN, lambda: _take_back(pki, former_path, path, text), "reused")
        return
    put = _put_in_place if redeclared else _replace
    reason = _leaf_fault(pki, row) or ("renewal requested" if force else None)
    if reason:
        issue.refuse_if_expired(pki, row["authority"])
    if not os.path.exists(key_path):
        yield FileFix(key_path, "missing", lambda: put(pki, key_path, issue.new_key(pki)))
    elif reason and (not os.path.exists(path) or issue.is_pair(key_path, path)):  # else an interrupted run has replaced the key
        yield FileFix(key_path, reason, lambda: put(pki, key_path, issue.new_key(pki)))
    if reason:
        yield FileFix(path, reason, lambda: put(pki, path, issue.leaf_certificate(pki, row) + _chain(pki, row)))
    elif issue.read_text(path).partition(END)[2] != _chain(pki, row):
        text = issue.pem_of(issue.read_certificate(path)) + _chain(pki, row)
        yield FileFix(path, "the chain after it differs", lambda: files.write(path, text))


def former(pki: Pki, row: Certificate) -> Certificate | None:
    """Return ``row`` with the paths of a withdrawn certificate and key that are still valid for it, or None."""
    keys = archive.withdrawn(pki["directory"], row["key"])
    if os.path.exists(row["key"]):  # an interrupted run may have moved only the key back
        keys = [row["key"], *keys]
    for path, key in itertools.product(archive.withdrawn(pki["directory"], row["path"]), keys):
        candidate: Certificate = {**row, "path": path, "key": key}
        with suppress(FormulaError, OSError):  # if no withdrawn pair is readable, a new one is issued
            if not _leaf_fault(pki, candidate):
                return candidate
    return None


def _take_back(pki: Pki, former: str, path: str, text: str) -> archive.Undo:
    undo = _put_in_place(pki, path, text, spared=former)
    os.unlink(former)
    return undo


def _put_in_place(pki: Pki, path: str, text: str | None, spared: str | None = None) -> archive.Undo:
    return archive.put(pki["directory"], path, text, stamp=pki.get("stamp"), spared=spared)


def _chain(pki: Pki, row: Certificate) -> str:
    """
    Return the cross-signed CA certificate to append to a leaf certificate during a CA rotation, or "".

    Peers that trust only the former CA need it, such as kubelets when the API server connects to them.
    """
    path = rotation.chain(pki, row["authority"])
    return issue.read_text(path) if path else ""


def _cluster(pki: Pki, mark: Mark | None) -> Iterator[FileFix]:
    """Yield the steps that write the cluster mark for the master and all controllers. It says whether the cluster exists."""
    if not mark:
        return
    text = bootstrap.text_of(key_history.marked(pki["directory"], mark))
    own = f"{pki['directory']}/{bootstrap.FILE}"
    for path in [own, *(row["target"] for row in pki["deliveries"] if row["name"] == bootstrap.FILE)]:
        if not os.path.exists(path):
            put = functools.partial(files.write if path == own else functools.partial(_put_in_place, pki), path, text)
            yield FileFix(path, "missing", put)
        elif issue.read_text(path) != text:
            yield FileFix(path, f"the cluster is {mark['state']}", functools.partial(_replace_mark, path, text))


def _replace_mark(path: str, text: str) -> archive.Undo | None:
    """Overwrite a cluster mark. Return a function that undoes this, or None if the state of the cluster has changed."""
    former = files.text(path)
    files.write(path, text)
    only_controllers_differ = bootstrap.parsed(former).get("state") == bootstrap.parsed(text).get("state")
    return functools.partial(files.write, path, former) if only_controllers_differ else None


def _source(row: Delivery) -> str:
    """Return the source path of a delivery. A CA or shared key may not exist yet, but a file from the operator must."""
    made = row["sources"][0].rpartition("/")[0].endswith(("/authorities", "/shared"))
    source = next((path for path in row["sources"] if os.path.exists(path)), row["sources"][0] if made else None)
    if source is None:
        raise FormulaError(
            f"{row['name']} is missing, and the pillar says that you supply it. Put it at {' or '.join(row['sources'])}."
        )
    return source


def _delivery(pki: Pki, row: Delivery) -> Iterator[FileFix]:
    """
    Yield a step that copies a file to a host directory, if it is missing or differs there.

    During a rotation, the copy contains all certificates that are trusted.
    """
    source = _source(row)
    text = _bundle(source, row)
    if not text or not os.path.exists(row["target"]):
        yield FileFix(row["target"], "missing", lambda: _put_in_place(pki, row["target"], _bundle(source, row)))
    elif text != issue.read_text(row["target"]):
        # The host directory may have the last copy of the previous version.
        brought = source.startswith(f"{pki['directory']}/brought/")
        write = functools.partial(_replace, pki) if brought else files.write
        yield FileFix(row["target"], f"differs from {source}", functools.partial(write, row["target"], text))


def _undeclared(pki: Pki, dropped: bool) -> Iterator[FileFix]:
    """
    Yield the steps that remove undeclared files from the host directories, and all files of former controllers.

    Running components are not affected, because their generations have copies. Unless ``dropped`` is set, a controller keeps
    undeclared files that are not PEM: these are encryption keys that a rotation may still need.
    """
    declared = {row[part] for row in pki["certificates"] for part in ("path", "key")}
    declared |= {row["target"] for row in pki["deliveries"]}
    host_directories = {os.path.dirname(path) for path in declared}
    for path in tree.host_files(pki["directory"], f"{pki['pillar']}/*"):
        if path in declared or os.path.basename(path) in pki["by_hand"] or not os.path.isfile(path):
            continue
        is_former, is_pem = os.path.dirname(path) not in host_directories, "-----BEGIN " in files.text(path)
        if not pki.get("keeps_certificates") if is_former or is_pem else dropped:
            yield FileFix(path, REMOVED, functools.partial(_put_in_place, pki, path, None), "removed")


def read(path: str, row: Delivery) -> str:
    """Read a source file, and return only the kinds of content that ``row`` may deliver. Raises FormulaError."""
    kinds = tuple(row.get("kinds", ()))
    text = issue.read_text(path, "the key in base64" if uses.SECRET in kinds else "PEM" if kinds else "")
    try:
        return contents.select(text, kinds)
    except FormulaError as exc:
        raise FormulaError(f"{path}: {exc}. Correct the file, or restore it from a backup.") from exc


def misplaced_keys(pki: Pki) -> list[str]:
    """Return warnings about private keys in source files and delivered files that should have only public content."""
    rows = [row for row in pki["deliveries"] if {*row.get("kinds", ())} - {uses.SECRET}]
    rows = [row for row in rows if uses.PRIVATE_KEY not in row["kinds"]]
    sources = {path for row in rows for path in row["sources"] if contents.has_private_key(files.stored_text(path))}
    targets = [row["target"] for row in rows]
    targets += [f"{shares.share(pki, worker)}/{name}" for worker in shares.names(pki) for name in ("ca.crt", "client-ca.crt")]
    exposed = [path for path in targets if contents.has_private_key(files.text(path))]
    warnings = [f"{path} contains a private key, which is not handed out. Remove it from this file." for path in sorted(sources)]
    if exposed:
        warnings.append(
            f"A private key was handed out in {messages.some(exposed, 5)}. Nodes, pods and kubeconfigs may have copies of it. "
            "Rotate that CA or key after this rollout."
        )
    return warnings


def _bundle(source: str, row: Delivery) -> str:
    """Return the content of ``source`` and of its rotation's additional files, without duplicates; "" if none exists yet."""
    texts = [read(path, row) for path in (source, *row.get("beside", ())) if os.path.exists(path)]
    if len(set(texts)) == 1:
        return texts[0]
    return "".join(dict.fromkeys(text.strip() + "\n" for text in texts))


def _refuse_if_lost(pki: Pki, exists: str) -> None:
    """Raise FormulaError if the cluster exists but the PKI directory has none of its files, so it is lost or not mounted."""
    rows = [*pki["authorities"].values(), pki["service_account"], pki["encryption"]]
    if exists and any(row["managed"] and row.get("enabled", True) for row in rows) and not begun(pki):
        raise FormulaError(
            f"{pki['directory']} has none of the cluster's CAs and keys, but {exists}. A cluster never gets new ones in their "
            "place: mount the directory, or restore all of it from the backup, and run this again. (If you want a new cluster "
            'with new CAs: docs/runbook-keys.md, "The master has lost its keys".)'
        )


def refuse_if_in_use(pki: Pki, reports: fingerprints.Reports) -> None:
    """Raise FormulaError if ``make`` would generate a CA or key in the place of one that controllers use."""
    directory, absent = pki["directory"], {}
    for name in pki["encryption_keys"] if pki["encryption"]["managed"] else ():
        path = f"{directory}/shared/{name}"
        if not os.path.exists(path) and (controllers := fingerprints.users(reports, name)):
            _refuse_if_known(pki, path)
            absent[path] = controllers
    for name in rotation.managed(pki):
        paths = rotation.paths_of(directory, name)
        if os.path.exists(paths["public"]) or os.path.exists(paths["mark"]):
            continue
        if name == rotation.SERVICE_ACCOUNT and os.path.exists(paths["key"]):  # its public half is derived, not generated
            continue
        if controllers := fingerprints.strangers(fingerprints.read(directory), reports, name):
            _refuse_if_known(pki, paths["public"])
            absent[paths["public"]] = controllers
    if absent:
        raise FormulaError(
            "".join(f"{path} is missing, but in use on {', '.join(controllers)}.\n" for path, controllers in absent.items())
            + "This master is older than the cluster, or has lost files. Nothing was generated. Restore them from a newer "
            f"backup, or copy them from a controller: {fingerprints.RUNBOOK}."
        )


def _refuse_if_known(pki: Pki, path: str, half: str | None = None) -> None:
    """
    Raise FormulaError if there is evidence that the missing file ``path`` once existed.

    Evidence is its other ``half``, or a copy of either file in a host directory or in the archive. A copy of a CA in ``brought/``
    does not count, because the master never had the key of the operator's own CA.
    """
    evidence = [half] if half and os.path.exists(half) else []
    is_authority = os.path.basename(os.path.dirname(path)) == "authorities"
    for original in filter(None, (path, half)):
        evidence += [copy for copy in _copies(pki, os.path.basename(original)) if not (is_authority and _is_brought(pki, copy))]
    if evidence:
        raise FormulaError(
            f"{path} is lost (but {evidence[0]} exists). A cluster never gets a new one in its place: restore it from a backup"
            f"{_how_to_restore(pki, path)}."
        )


def _copies(pki: Pki, name: str) -> list[str]:
    """Return the copies of a file of ``authorities/`` or ``shared/`` in the host directories and in the archive."""
    names, places = (name, pki["files"].get(name, name)), (f"hosts/*/{pki['pillar']}", "authorities", "shared")
    return [
        os.path.join(pki["directory"], path)
        for path in tree.own_files(pki["directory"])
        if os.path.basename(path) in names
        and path.startswith(("hosts/", "kept/"))
        and any(fnmatch.fnmatch(os.path.dirname(tree.original(path)), place) for place in places)
    ]


def _is_brought(pki: Pki, path: str) -> bool:
    """Tell whether a file is a copy of a file with the same name in ``brought/`` or one of its subdirectories."""
    name, brought = glob.escape(os.path.basename(path)), glob.escape(f"{pki['directory']}/brought")
    places = [*glob.iglob(f"{brought}/{name}"), *glob.iglob(f"{brought}/*/{name}")]
    copy = files.text(path)
    texts = [files.stored_text(place) for place in places if os.path.isfile(place)]
    return any({*contents.blocks(copy)} <= {*contents.blocks(text)} if contents.blocks(copy) else text == copy for text in texts)


def _how_to_restore(pki: Pki, path: str) -> str:
    name = os.path.relpath(path, pki["directory"])
    fitting = archive.candidates(pki["directory"], name)
    command = f"`salt-run salt.cmd k8s_archive.restore {shlex.quote(pki['directory'])} {shlex.quote(name)}"
    return f", or by {command}` from {fitting[0]}" if fitting else f" by {command} FILE`"


def _leaf_fault(pki: Pki, row: Certificate) -> str | None:
    """Return why the certificate of ``row`` must be issued, or None if it is up to date."""
    if not os.path.exists(row["path"]):
        return "missing"
    if not os.path.exists(row["key"]):
        return "its key was missing"
    certificate, path = issue.read_certificate(row["path"]), f"{pki['directory']}/authorities/{row['authority']}-ca.crt"
    if not issue.is_pair(row["key"], row["path"]):
        return "it does not belong to the key"
    if not os.path.exists(path):  # in a dry run, the CA may not exist yet
        return ANOTHER_CA
    authority = issue.read_certificate(path)
    if not pem.signed(certificate, authority):
        return ANOTHER_CA
    if other := _other_than_declared(certificate, row):
        return other
    now = datetime.datetime.now(datetime.timezone.utc)
    # If the CA is not valid yet either, the clock is wrong now, and a new certificate would not help.
    if authority.not_valid_before_utc <= now < certificate.not_valid_before_utc:
        return "not valid yet"
    left = certificate.not_valid_after_utc - now
    # A short-lived certificate is due with a third of its lifetime left, and early enough for a daily renewal to catch it.
    # That minimum does not apply to a one-day certificate, which would otherwise be due as soon as it is issued.
    minimum_days = 1.25 if row["days_valid"] > 1 else 0.0
    due = datetime.timedelta(days=min(pki["days_remaining"], max(row["days_valid"] / 3, minimum_days)))
    if left < due and certificate.not_valid_after_utc < authority.not_valid_after_utc:
        return f"{left.days} days left"
    return None


def _other_than_declared(certificate: x509.Certificate, row: Certificate) -> str | None:
    """Return how a certificate differs from its declaration in ``row``, or None."""
    if certificate.subject != issue.distinguished_name(row["common_name"], row.get("organization")):
        return f"subject was {certificate.subject.rfc4514_string()}"
    if set(pem.extension(certificate, x509.SubjectAlternativeName)) != set(issue.general_names(row)):
        return "names and addresses differ"
    if set(pem.extension(certificate, x509.ExtendedKeyUsage)) != {pem.USAGES[usage] for usage in row["usage"]}:
        return "usage differs"
    return None


def _replace(pki: Pki, path: str, text: str) -> None:
    """Write a file, after archiving its current version. Its withdrawn versions are archived too, so they are not reused."""
    archive.forgo(pki["directory"], path, stamp=pki.get("stamp"))
    if os.path.exists(path):
        archive.keep(pki["directory"], path, stamp=pki.get("stamp"))
    files.write(path, text)
