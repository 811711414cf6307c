"""
All certificate material of a cluster, on the master: CAs, shared keys, leaf certificates, and each minion's share.

Salt's own x509 states do the same, but need about 30 ms for each file, and a cluster has over a hundred.
"""

import base64
import contextlib
import datetime
import fnmatch
import functools
import glob
import os
import secrets
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from cryptography import x509

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.pki import archive, links, rotation, workers
from k8s_core.model import arguments, bootstrap, messages, nodes
from k8s_core.model.bootstrap import Mark
from k8s_core.model.config import certificates
from k8s_core.model.config.types import Certificate, Config, Delivery, Pki
from k8s_core.model.pki import contents, pem
from k8s_core.system import files
from k8s_core.system.pki import fingerprints, issue, tree

END = "-----END CERTIFICATE-----\n"
ANOTHER_CA = "another CA signed it"
REMOVED = "no longer declared; kept and removed"
AGAIN = "declared again; reused"
DIRECTORIES = ("", "authorities", "shared", "admin", "brought", "hosts")
Done = Literal["made", "reused", "removed"]


class Change(NamedTuple):
    """Why a file is changed, and how."""

    why: str
    done: Done
    undo: archive.Undo | None = None


class Step(NamedTuple):
    """A file that is not as declared."""

    path: str
    why: str
    act: Callable[[], archive.Undo | None]  # returns what undoes it if only the pillar asked for it
    done: Done = "made"


class Pair(NamedTuple):
    """Paths of a certificate and its key."""

    path: str
    key: str


def differences(
    pki: Pki, force: bool = False, exists: str = "", dropped: bool = False, mark: Mark | None = None
) -> dict[str, Change]:
    """
    Return what is not as declared, by path; {} when all is in place. Nothing is written.

    force
        Renew every leaf certificate, each with a new key (default False).
    exists
        The evidence that the cluster exists already, as words that follow "but" (default: there is none). Then a directory that
        has nothing of a cluster (``begun``) was lost, and gets no new CAs and keys.
    dropped
        Remove encryption keys from the shares that the pillar does not name any more (default False: their rotation may need
        them until its last step).
    mark
        The mark to hand out, which says whether the cluster exists (``bootstrap``); by default the present one stays.

    Raises FormulaError if a CA or a shared key is lost: a cluster never gets a new one in its place.
    """
    return {step.path: Change(step.why, step.done) for step in _steps(pki, force, exists, dropped, mark)}


def make(pki: Pki, force: bool = False, exists: str = "", dropped: bool = False, mark: Mark | None = None) -> dict[str, Change]:
    """Apply the ``differences``, each file in one rename and for its owner alone. Undeclared files are archived."""
    return _take(pki, lambda pki: _steps(pki, force, exists, dropped, mark))


def for_worker(cfg: Config, worker: str, address: str, server: str = "", dry_run: bool = False) -> dict[str, Change]:
    """Make the files that a worker needs to join (``workers.texts``), and return the changes. ``make`` renews them later."""
    try:
        server = server and arguments.https_url(server)
    except ValueError as exc:
        raise FormulaError(f"server: expected {exc}, found {server!r}.") from None
    texts = workers.texts(cfg, worker, address, server)
    if not os.path.exists(workers.authorities(cfg["pki"], worker)[0]["sources"][0]):
        raise FormulaError(f"There is no cluster yet for {worker} to join.\n  Next: salt-run k8s_rollout.deploy")
    return for_nodes(cfg["pki"], {worker: [address]}, texts, dry_run)


def for_nodes(
    pki: Pki, addresses: Mapping[str, Sequence[str]], texts: Mapping[str, str], dry_run: bool = False
) -> dict[str, Change]:
    """Make the shares of the nodes with these ``addresses``, and return the changes. ``texts`` is by path."""

    def steps(pki: Pki) -> Iterator[Step]:
        yield from _directories(pki, {workers.share(pki, worker) for worker in addresses})
        for path, text in texts.items():
            if not os.path.exists(path) or files.text(path) != text:
                yield Step(path, "not as declared", functools.partial(files.write, path, text))
        for worker, own in addresses.items():
            for path in sorted(glob.glob(f"{glob.escape(workers.share(pki, worker))}/*")):
                if path not in texts and nodes.is_runtime_file(os.path.basename(path)):  # it may have a password
                    yield Step(path, "no longer declared", functools.partial(files.remove, path))
            sans = [f"DNS:{workers.node_name(pki, worker)}", *(f"IP:{address}" for address in own)]
            yield from _leaf(pki, workers.certificate(pki, worker, sans), False)
            for delivery in workers.authorities(pki, worker):
                yield from _delivery(pki, delivery)

    return {step.path: Change(step.why, step.done) for step in steps(pki)} if dry_run else _take(pki, steps)


@contextlib.contextmanager
def lend_encryption_keys(pki: Pki, minion: str) -> Iterator[None]:
    """Hand one controller the declared encryption keys that it lacks, for as long as this lasts. No key is generated."""
    names = {pki["files"].get(name, name) for name in pki["encryption_keys"]}
    share = f"{pki['directory']}/hosts/{minion}/{pki['pillar']}"
    with contextlib.ExitStack() as stack:
        for row in pki["deliveries"]:
            directory, name = os.path.split(row["target"])
            if directory == share and name in names and not os.path.exists(row["target"]):
                if not (text := _bundle(_source(row), row)):
                    raise FormulaError(f"{row['sources'][0]} is declared, and does not exist yet. Put it there, or roll it out.")
                files.write(row["target"], text)
                stack.callback(os.unlink, row["target"])
        yield


def _take(pki: Pki, steps: Callable[[Pki], Iterator[Step]]) -> dict[str, Change]:
    """Take the steps, alone, and return them."""
    done: dict[str, Change] = {}
    pki = {**pki, "stamp": archive.now()}
    with archive.locked(pki["directory"]):
        archive.sweep(pki["directory"])
        for step in steps(pki):
            done[step.path] = Change(step.why, step.done, step.act())
    return done


def begun(pki: Pki) -> bool:
    """Tell whether the directory has anything of a cluster: a CA, a shared key, or what was handed to a minion."""
    paths = [path for place in ("authorities", "shared") for path in glob.glob(f"{glob.escape(pki['directory'])}/{place}/*")]
    return any(map(os.path.isfile, paths)) or any(map(os.path.isfile, tree.host_files(pki["directory"])))


def key_names(cfg: Config) -> set[str]:
    """
    Return the names of the encryption keys that the pillar declares, and of all files that were made, brought, handed out or
    kept. Former keys are among them.
    """
    directory, reference = cfg["pki"]["directory"], {name: known for known, name in cfg["pki"]["files"].items()}
    places = ("shared", "brought", tree.HOSTS)
    names = [os.path.basename(path) for path in tree.own_files(directory) if tree.original(path).partition("/")[0] in places]
    return {*certificates.encryption_keys(cfg["encryption"]), *names, *(reference.get(name, name) for name in names)}


def _steps(pki: Pki, force: bool, exists: str, dropped: bool, mark: Mark | None) -> Iterator[Step]:
    files.refuse_closed(os.path.join(pki["directory"], name) for name in DIRECTORIES)
    _refuse_if_lost(pki, exists)
    deliveries = [row for row in pki["deliveries"] if row["name"] != bootstrap.FILE]
    check_sources(deliveries)  # before anything is written
    of_workers = {workers.share(pki, worker) for worker in workers.names(pki)}
    yield from _directories(pki, {os.path.dirname(row["target"]) for row in pki["deliveries"]} | of_workers)
    for name, authority in pki["authorities"].items():
        if authority["managed"] and authority.get("enabled", True):
            yield from _pair(pki, name)
    if pki["service_account"]["managed"]:
        yield from _pair(pki, rotation.SERVICE_ACCOUNT)
    yield from _encryption(pki)
    for row in pki["certificates"]:
        yield from _leaf(pki, row, force)
    for row in workers.certificates(pki, workers.names(pki)):
        yield from _leaf(pki, row, force)
        for delivery in workers.authorities(pki, str(row["minion"])):
            yield from _delivery(pki, delivery)
    yield from _cluster(pki, mark)
    for delivery in deliveries:
        yield from _delivery(pki, delivery)
    yield from _undeclared(pki, dropped)


def check_sources(deliveries: Iterable[Delivery]) -> None:
    """Raise FormulaError if a file that is to be handed out is missing or invalid."""
    for delivery in deliveries:
        _bundle(_source(delivery), delivery)


def _directories(pki: Pki, shares: set[str]) -> Iterator[Step]:
    yield from (Step(link, "missing", act) for link, act in links.lacking(pki, shares))
    names = [os.path.join(pki["directory"], name).rstrip("/") for name in DIRECTORIES]
    names += sorted(shares | {os.path.dirname(share) for share in shares})
    for path in dict.fromkeys(names):
        if not os.path.isdir(path):
            yield Step(path, "missing", functools.partial(os.makedirs, path, mode=0o700))
        elif os.stat(path).st_mode & 0o077:
            yield Step(path, "readable by others", functools.partial(os.chmod, path, 0o700))


def _pair(pki: Pki, name: str) -> Iterator[Step]:
    """Make a CA, or the key pair of service accounts. An interrupted rotation first finishes with these files."""
    paths, exchanged = rotation.paths_of(pki["directory"], name), rotation.pending(pki, name)
    for path, why in exchanged.items():
        yield Step(path, why, lambda: rotation.settle(pki, name))
    key_path, path, is_authority = paths["key"], paths["public"], name != rotation.SERVICE_ACCOUNT
    if not os.path.exists(key_path):
        _refuse_if_known(pki, key_path, half=path)
        yield Step(key_path, "missing", lambda: files.write(key_path, issue.new_key(pki)))
    if not os.path.exists(path):
        if is_authority and path not in exchanged:
            _refuse_if_known(pki, path)
        yield Step(path, "missing", lambda: files.write(path, issue.public_half(pki, name, key_path)))
    elif os.path.exists(key_path) and path not in exchanged and not (issue.is_pair if is_authority else _is_half)(key_path, path):
        if is_authority and _is_half(key_path, path):
            raise FormulaError(f"{path}: the certificate of {key_path} is not the first in this file. Put it first.")
        raise FormulaError(
            f"{key_path} is not the key of {path}. Restore the one that is wrong from a backup{_how_to_restore(pki, key_path)}."
        )
    elif is_authority and path not in exchanged and not contents.is_authority(issue.read_certificate(path)):
        raise FormulaError(f"{path}: the first certificate is not a CA. Put the certificate and key of a CA there.")


def _is_half(key: str, public: str) -> bool:
    """Tell whether a file of public keys has that of a private key; both are paths."""
    own = pem.public_keys(issue.public_pem(issue.read_key(key)))
    return own[0] in pem.public_keys("".join(block.text for block in contents.blocks(issue.read_text(public))))


def _encryption(pki: Pki) -> Iterator[Step]:
    if not pki["encryption"]["managed"]:
        return
    for name in pki["encryption_keys"]:
        path = f"{pki['directory']}/shared/{name}"
        if not os.path.exists(path):
            _refuse_if_known(pki, path)
            yield Step(path, "missing", functools.partial(_write_secret, path))


def _write_secret(path: str) -> None:
    files.write(path, base64.b64encode(secrets.token_bytes(32)).decode())


def _leaf(pki: Pki, row: Certificate, force: bool) -> Iterator[Step]:
    """
    Make a leaf certificate. A renewed one gets a new key, too, so a stolen key is useless once its CA is exchanged.

    If the pillar asks for another certificate, the former pair is withdrawn. It comes back if the pillar is changed back and the
    pair still fits. So a slip in the pillar leaves nothing behind.
    """
    key_path, path = row["key"], row["path"]
    redeclared = not force and (not os.path.exists(path) or bool(_other_than_declared(issue.read_certificate(path), row)))
    again = former(pki, row) if redeclared else None
    if again:
        if again.key != key_path:
            yield Step(key_path, AGAIN, lambda: _take_back(pki, again.key, key_path, issue.read_text(again.key)), "reused")
        text = issue.pem_of(issue.read_certificate(again.path)) + _chain(pki, row)
        yield Step(path, AGAIN, lambda: _take_back(pki, again.path, path, text), "reused")
        return
    put = _put_in_place if redeclared else _replace
    why = _leaf_fault(pki, row) or ("renewal requested" if force else None)
    if why:
        issue.refuse_if_expired(pki, row["authority"])
    if not os.path.exists(key_path):
        yield Step(key_path, "missing", lambda: put(pki, key_path, issue.new_key(pki)))
    elif why and (not os.path.exists(path) or issue.is_pair(key_path, path)):  # else an interrupted run has replaced the key
        yield Step(key_path, why, lambda: put(pki, key_path, issue.new_key(pki)))
    if why:
        yield Step(path, why, lambda: put(pki, path, issue.leaf_certificate(pki, row) + _chain(pki, row)))
    elif issue.read_text(path).partition(END)[2] != _chain(pki, row):
        text = issue.pem_of(issue.read_certificate(path)) + _chain(pki, row)
        yield Step(path, "the chain after it differs", lambda: files.write(path, text))


def former(pki: Pki, row: Certificate) -> Pair | None:
    """Return the withdrawn pair of a row if it still fits, or None."""
    keys = archive.withdrawn(pki["directory"], row["key"])
    if os.path.exists(row["key"]):  # taken back by a run that was cut off then
        keys = [row["key"], *keys]
    for path in archive.withdrawn(pki["directory"], row["path"]):
        for key in keys:
            with suppress(FormulaError, OSError):  # another one is made if this is not a pair any more
                if not _leaf_fault(pki, {**row, "path": path, "key": key}):
                    return Pair(path, key)
    return None


def _take_back(pki: Pki, former: str, path: str, text: str) -> archive.Undo:
    undo = _put_in_place(pki, path, text, spared=former)
    os.unlink(former)
    return undo


def _put_in_place(pki: Pki, path: str, text: str | None, spared: str | None = None) -> archive.Undo:
    return archive.put(pki["directory"], path, text, stamp=pki.get("stamp"), spared=spared)


def _chain(pki: Pki, row: Certificate) -> str:
    """
    Return the chain that follows a certificate while its CA is being exchanged. It is for those that know only the former CA,
    such as kubelets when the API server asks them.
    """
    path = rotation.chain(pki, row["authority"])
    return issue.read_text(path) if path else ""


def _cluster(pki: Pki, mark: Mark | None) -> Iterator[Step]:
    """Hand out the mark, which says whether the cluster exists, to all controllers."""
    if not mark:
        return
    text = bootstrap.text_of(mark)
    own = f"{pki['directory']}/{bootstrap.FILE}"
    for path in [own, *(row["target"] for row in pki["deliveries"] if row["name"] == bootstrap.FILE)]:
        if not os.path.exists(path):
            put = functools.partial(files.write if path == own else functools.partial(_put_in_place, pki), path, text)
            yield Step(path, "missing", put)
        elif issue.read_text(path) != text:
            yield Step(path, f"the cluster is {mark['state']}", functools.partial(_replace_mark, path, text))


def _replace_mark(path: str, text: str) -> archive.Undo | None:
    """Write the mark over another one. Returns what undoes it; None if the state of the cluster changed."""
    former = files.text(path)
    files.write(path, text)
    only_controllers_differ = bootstrap.parsed(former).get("state") == bootstrap.parsed(text).get("state")
    return functools.partial(files.write, path, former) if only_controllers_differ else None


def _source(row: Delivery) -> str:
    """Return the path of what is delivered. A CA or shared key may be yet to be made; what is to be brought is there."""
    made = row["sources"][0].rpartition("/")[0].endswith(("/authorities", "/shared"))
    source = next((path for path in row["sources"] if os.path.exists(path)), row["sources"][0] if made else None)
    if source is None:
        raise FormulaError(f"{row['name']} is declared as brought, but missing. Put it at {' or '.join(row['sources'])}.")
    return source


def _delivery(pki: Pki, row: Delivery) -> Iterator[Step]:
    """Copy a file to a minion's share if it is missing or differs; during a rotation, with all certificates that count."""
    source = _source(row)
    text = _bundle(source, row)
    if not text or not os.path.exists(row["target"]):
        yield Step(row["target"], "missing", lambda: _put_in_place(pki, row["target"], _bundle(source, row)))
    elif text != issue.read_text(row["target"]):
        brought = source.startswith(f"{pki['directory']}/brought/")  # the share may be the last copy of what it was
        write = functools.partial(_replace, pki) if brought else files.write
        yield Step(row["target"], f"differs from {source}", functools.partial(write, row["target"], text))


def _undeclared(pki: Pki, dropped: bool) -> Iterator[Step]:
    """
    Remove files from the shares that are no longer declared, and all files of minions that are no longer controllers.

    Controllers run with copies in their generations. Only a rotation of encryption keys hands out files that the pillar does not
    name. They are recognised by not being PEM.
    """
    declared = {row[part] for row in pki["certificates"] for part in ("path", "key")}
    declared |= {row["target"] for row in pki["deliveries"]}
    shares = {os.path.dirname(path) for path in declared}
    for path in tree.host_files(pki["directory"], f"{pki['pillar']}/*"):
        if path in declared or os.path.basename(path) in pki["by_hand"] or not os.path.isfile(path):
            continue
        if dropped or os.path.dirname(path) not in shares or "-----BEGIN " in files.text(path):
            yield Step(path, REMOVED, functools.partial(_put_in_place, pki, path, None), "removed")


def read(path: str, row: Delivery) -> str:
    """Return what may be handed out of a source of ``row``. Raises FormulaError with path and cause."""
    kinds = tuple(row.get("kinds", ()))
    text = issue.read_text(path, "the key in base64" if certificates.SECRET in kinds else "PEM" if kinds else "")
    try:
        return contents.select(text, kinds)
    except FormulaError as exc:
        raise FormulaError(f"{path}: {exc}. Correct the file, or restore it from a backup.") from exc


def misplaced_keys(pki: Pki) -> list[str]:
    """Return warnings about private keys in files of certificates or public keys: in sources, and in what was handed out."""
    rows = [row for row in pki["deliveries"] if {*row.get("kinds", ())} - {certificates.SECRET}]
    rows = [row for row in rows if certificates.PRIVATE_KEY not in row["kinds"]]
    sources = {path for row in rows for path in row["sources"] if contents.has_private_key(files.text(path))}
    shares = [row["target"] for row in rows]
    shares += [f"{workers.share(pki, worker)}/{name}" for worker in workers.names(pki) for name in ("ca.crt", "client-ca.crt")]
    exposed = [path for path in shares if contents.has_private_key(files.text(path))]
    warnings = [f"{path} contains a private key, which is not handed out. Remove it from this file." for path in sorted(sources)]
    if exposed:
        warnings.append(
            f"A private key was handed out in {messages.some(exposed, 5)}. Nodes, pods and kubeconfigs may have copies of it. "
            "Rotate that CA or key after this rollout."
        )
    return warnings


def _bundle(source: str, row: Delivery) -> str:
    """Return the content of ``source`` and of the files that a rotation puts beside it, each once; "" before it is made."""
    texts = [read(path, row) for path in (source, *row.get("beside", ())) if os.path.exists(path)]
    if len(set(texts)) == 1:
        return texts[0]
    return "".join(dict.fromkeys(text.strip() + "\n" for text in texts))


def _refuse_if_lost(pki: Pki, exists: str) -> None:
    """Raise if the cluster exists and the directory has nothing of it: it was lost, or is not mounted."""
    rows = [*pki["authorities"].values(), pki["service_account"], pki["encryption"]]
    if exists and any(row["managed"] and row.get("enabled", True) for row in rows) and not begun(pki):
        raise FormulaError(
            f"{pki['directory']} has none of the cluster's CAs and keys, but {exists}. A cluster never gets new ones in their "
            "place: mount the directory, or restore all of it from the backup, and run this again. (If you want a new cluster "
            'with new CAs: docs/runbook.md, "The master has lost its keys".)'
        )


def refuse_if_in_use(pki: Pki, reports: fingerprints.Reports) -> None:
    """Raise FormulaError if ``make`` would generate a CA or key in the place of one that controllers use."""
    directory, absent = pki["directory"], {}
    for name in pki["encryption_keys"] if pki["encryption"]["managed"] else ():
        path = f"{directory}/shared/{name}"
        if not os.path.exists(path) and (nodes := fingerprints.users(reports, name)):
            _refuse_if_known(pki, path)
            absent[path] = nodes
    for name in rotation.managed(pki):
        paths = rotation.paths_of(directory, name)
        if os.path.exists(paths["public"]) or os.path.exists(paths["mark"]):
            continue
        if name == rotation.SERVICE_ACCOUNT and os.path.exists(paths["key"]):  # its public half is derived, not generated
            continue
        if nodes := fingerprints.strangers(fingerprints.read(directory), reports, name):
            _refuse_if_known(pki, paths["public"])
            absent[paths["public"]] = nodes
    if absent:
        raise FormulaError(
            "".join(f"{path} is missing, but in use on {', '.join(nodes)}.\n" for path, nodes in absent.items())
            + "This master is older than the cluster, or has lost files. Nothing was generated. Restore them from a newer "
            f"backup, or copy them from a controller: {fingerprints.RUNBOOK}."
        )


def _refuse_if_known(pki: Pki, path: str, half: str | None = None) -> None:
    """
    Raise if anything shows that ``path`` existed: its other ``half``, or a copy of either in a minion's share or in the archive.

    The master never had the key of a CA that was brought, so a copy of a file in ``brought/`` shows nothing.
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
    """Return the copies of a file of ``authorities/`` or ``shared/``: in the shares of minions, and in the archive."""
    names, places = (name, pki["files"].get(name, name)), (f"hosts/*/{pki['pillar']}", "authorities", "shared")
    return [
        os.path.join(pki["directory"], path)
        for path in tree.own_files(pki["directory"])
        if os.path.basename(path) in names
        and path.startswith(("hosts/", "kept/"))
        and any(fnmatch.fnmatch(os.path.dirname(tree.original(path)), place) for place in places)
    ]


def _is_brought(pki: Pki, path: str) -> bool:
    """Tell whether a file is the copy of one of its name in ``brought/``, or in a directory there."""
    name, brought = glob.escape(os.path.basename(path)), glob.escape(f"{pki['directory']}/brought")
    places = [*glob.iglob(f"{brought}/{name}"), *glob.iglob(f"{brought}/*/{name}")]
    copy = files.text(path)
    texts = [files.text(place) for place in places if os.path.isfile(place)]
    return any({*contents.blocks(copy)} <= {*contents.blocks(text)} if contents.blocks(copy) else text == copy for text in texts)


def _how_to_restore(pki: Pki, path: str) -> str:
    name = os.path.relpath(path, pki["directory"])
    fitting = archive.candidates(pki["directory"], name)
    command = f"`salt-run salt.cmd k8s_archive.restore {pki['directory']} {name}"
    return f", or by {command}` from {fitting[0]}" if fitting else f" by {command} FILE`"


def _leaf_fault(pki: Pki, row: Certificate) -> str | None:
    """Return why the certificate of ``row`` must be made (str), or None."""
    if not os.path.exists(row["path"]):
        return "missing"
    if not os.path.exists(row["key"]):
        return "its key was missing"
    certificate, path = issue.read_certificate(row["path"]), f"{pki['directory']}/authorities/{row['authority']}-ca.crt"
    if not issue.is_pair(row["key"], row["path"]):
        return "it does not belong to the key"
    if not os.path.exists(path):  # yet to be made, in a dry run
        return ANOTHER_CA
    authority = issue.read_certificate(path)
    if not pem.signed(certificate, authority):
        return ANOTHER_CA
    if other := _other_than_declared(certificate, row):
        return other
    now = datetime.datetime.now(datetime.timezone.utc)
    if authority.not_valid_before_utc <= now < certificate.not_valid_before_utc:  # without a valid CA, the clock is wrong now
        return "not valid yet"
    left = certificate.not_valid_after_utc - now
    # One that is declared for a short time is due before the last daily renewal of that time, but not from its first day on.
    due = datetime.timedelta(days=min(pki["days_remaining"], max(row["days_valid"] / 3, 1.25 * (row["days_valid"] > 1))))
    if left < due and certificate.not_valid_after_utc < authority.not_valid_after_utc:
        return f"{left.days} days left"
    return None


def _other_than_declared(certificate: x509.Certificate, row: Certificate) -> str | None:
    """Return how a certificate differs from its row (str), or None."""
    if certificate.subject != issue.distinguished_name(row["common_name"], row.get("organization")):
        return f"subject was {certificate.subject.rfc4514_string()}"
    if set(pem.extension(certificate, x509.SubjectAlternativeName)) != set(issue.general_names(row)):
        return "names and addresses differ"
    if set(pem.extension(certificate, x509.ExtendedKeyUsage)) != {pem.USAGES[usage] for usage in row["usage"]}:
        return "usage differs"
    return None


def _replace(pki: Pki, path: str, text: str) -> None:
    """Write a file. Its former version is kept, and withdrawn ones do not come back any more."""
    archive.forgo(pki["directory"], path, stamp=pki.get("stamp"))
    if os.path.exists(path):
        archive.keep(pki["directory"], path, stamp=pki.get("stamp"))
    files.write(path, text)
