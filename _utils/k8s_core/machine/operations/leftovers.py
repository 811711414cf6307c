"""Find and renew the certificates and kubeconfigs that another installer has left here. No private key leaves the machine."""

import base64
import glob
import json
import os
import re
import stat
from collections.abc import Collection, Iterable, Iterator, Mapping

from cryptography.hazmat.primitives import serialization

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.generation import adoption
from k8s_core.machine.kubelet import layout
from k8s_core.machine.probe import installer
from k8s_core.model.adoption import keys
from k8s_core.model.adoption.inspection import Leftover
from k8s_core.model.config import node_schema
from k8s_core.model.config.sections import KeyType
from k8s_core.model.pki import contents, pem
from k8s_core.model.pki.uses import PUBLIC_KEY
from k8s_core.system import files, namespaces
from k8s_core.system.pki import issue

KUBERNETES = "/etc/kubernetes"
# Of kubeadm, kubespray and the Ansible roles.
DIRECTORIES = (
    *(f"{KUBERNETES}/{name}" for name in ("", "pki", "pki/etcd", "ssl", "ssl/etcd", "controller/pki")),
    *("/etc/ssl/etcd/ssl", "/etc/etcd"),
)
COPY = "/root/.kube/config"  # installers copy admin.conf there
PEM_SUFFIXES = (".crt", ".pem")
SUFFIXES = (*PEM_SUFFIXES, ".conf", "config", ".yaml", ".yml")
OF_KUBELETS = ("kubelet", "bootstrap")  # beginnings of the names of files that a kubelet or its rotation script renews
RECORDED, NEW_KEYS = "directories", "new-keys.json"  # in ``adoption.HOME``
OTHER_CONTENT = (OSError, FormulaError, ValueError, TypeError, AttributeError)
EMBEDDED = ("client-certificate-data", "client-key-data", "certificate-authority-data")


def is_watched() -> bool:
    """Tell whether this machine is known to have had another installer."""
    return os.path.exists(f"{adoption.HOME}/{RECORDED}")


def watch(directories: Iterable[str] = ()) -> None:
    """Remember further directories with leftovers."""
    os.makedirs(adoption.HOME, mode=0o700, exist_ok=True)
    files.write(f"{adoption.HOME}/{RECORDED}", "".join(f"{path}\n" for path in sorted({*_recorded(), *directories})))


def _recorded() -> list[str]:
    return [line for line in files.text(f"{adoption.HOME}/{RECORDED}").splitlines() if line.startswith("/")]


def find(directories: Iterable[str] = ()) -> list[Leftover]:
    """Return the public parts of the files in the usual directories, the recorded ones and these."""
    places = sorted({*map(os.path.realpath, (*DIRECTORIES, *_recorded(), *directories))})
    own = {f"{os.path.realpath(KUBERNETES)}/{name}" for name in (*node_schema.CREDENTIALS, *layout.read("live"))}
    paths = [path for place in places for path in sorted(glob.glob(f"{glob.escape(place)}/*")) if path not in own]
    paths = [path for path in paths if path.endswith(SUFFIXES) and not os.path.basename(path).startswith(OF_KUBELETS)]
    leftovers = [*filter(None, map(_read, paths))]
    purposes = {pem.purpose(leftover["certificate"]) for leftover in leftovers} - {""}
    copy = _read(COPY) if purposes and os.path.realpath(COPY) not in paths else None
    if copy and pem.purpose(copy["certificate"]) in purposes:
        leftovers.append(copy)
    mounts = _replaced_mounts() if leftovers else []
    etcds = [*installer.etcds_with_former_authorities()] if leftovers else []
    for leftover in leftovers:
        pids = [pid for pid, source in mounts if _is_source(source, leftover["path"])]
        leftover["holders"] = {pid: files.text(f"/proc/{pid}/comm").strip() for pid in pids}
        for etcd in {etcd for etcd, path in etcds if namespaces.is_same(path, leftover["path"])}:
            leftover["holders"][str(etcd)] = f"{unit}.service" if (unit := installer.unit_of(etcd)) else "etcd"
    return leftovers


def _is_source(source: str, path: str) -> bool:
    """Tell whether a mount is of a file. It names its source within the file system, whose root may be above or below ours."""
    return source.endswith(path) or (source.count("/") > 1 and path.endswith(source))


def held_certificates(leftover: Leftover) -> Iterator[str]:
    """Yield the certificates in the former versions of a file that containers still have."""
    for pid in leftover["holders"]:
        for mount in (mount for mount in namespaces.table(pid) if _is_source(mount.root, leftover["path"])):
            with suppress(*OTHER_CONTENT):
                if _is_small_file(path := f"/proc/{pid}/root{mount.point}"):
                    text = files.text(path) if leftover["path"].endswith(PEM_SUFFIXES) else _parts(path)[0]
                    yield from keys.certificates(text)[:1]


def _is_small_file(path: str) -> bool:
    status = os.lstat(path)
    return stat.S_ISREG(status.st_mode) and status.st_size <= installer.MAX_FILE_BYTES


def _read(path: str) -> Leftover | None:
    with suppress(*OTHER_CONTENT):
        if not _is_small_file(path):
            return None
        if not path.endswith(PEM_SUFFIXES) and not re.search("|".join(EMBEDDED), files.text(path)):  # manifests parse slowly
            return None
        certificate, key, bundle = _parts(path)
        if certificate and (not key or "CN=system:node:" in pem.purpose(certificate)):
            return None
        leaf, authorities = "".join(keys.certificates(certificate)[:1]), "".join(keys.certificates(bundle))
        if leaf or authorities:
            return {"path": path, "certificate": leaf, "authorities": authorities, "has_key": _fits(leaf, key), "holders": {}}
    return None


def _parts(path: str) -> list[str]:
    """Return the certificate, its key and the trusted CAs of a file; "" for each that it lacks."""
    text = files.text(path)
    if not pem.is_file(text):
        options = keys.current_context(text)
        return [base64.b64decode(options.get(name, "")).decode() for name in EMBEDDED]
    if contents.is_authority(pem.certificates(text)[0]):
        return ["", "", "" if contents.has_private_key(text) else text]
    return [text, files.text(_key_path(path)), ""]


def _key_path(path: str) -> str:
    stem = os.path.splitext(path)[0]
    candidates = [file for file in (path, f"{stem}.key", f"{stem}-key.pem") if os.path.isfile(file) and not os.path.islink(file)]
    return next((file for file in candidates if contents.has_private_key(files.text(file))), "")


def _fits(certificate: str, key: str) -> bool:
    """Compare the public keys. The key is not used, and validating each RSA key would slow the status down."""
    with suppress(FormulaError, *pem.UNREADABLE):
        private = serialization.load_pem_private_key(key.encode(), None, unsafe_skip_rsa_key_validation=True)
        return pem.public_bytes(private.public_key()) == pem.public_bytes(pem.certificates(certificate)[0].public_key())
    return False


def _replaced_mounts() -> list[tuple[str, str]]:
    """Return the first process of each container that has mounted a file which was replaced since, with that file."""
    firsts: dict[str, str] = {}
    for pid in ("self", *sorted(filter(str.isdigit, os.listdir("/proc")), key=int)):
        with suppress(OSError):
            firsts.setdefault(os.readlink(f"/proc/{pid}/ns/mnt"), pid)
    tables = {pid: files.text(f"/proc/{pid}/mountinfo") for pid in firsts.values() if pid not in ("self", "1")}
    return [(pid, source) for pid, table in tables.items() for source in re.findall(r"^\S+ \S+ \S+ (\S+)//deleted ", table, re.M)]


def new_keys(paths: Collection[str], key_type: KeyType) -> dict[str, str]:
    """Make a key for each of these leftovers, keep it for ``install``, and return the public keys."""
    watch()
    private = {path: issue.new_key(key_type) for path in paths}
    files.write(f"{adoption.HOME}/{NEW_KEYS}", json.dumps(private))
    return {path: contents.select(key, (PUBLIC_KEY,)) for path, key in private.items()}


def install(renewals: Mapping[str, Mapping[str, str]]) -> None:
    """Give leftovers their new ``certificate`` and ``authorities``, where these are not "". Raises FormulaError."""
    private = files.load(f"{adoption.HOME}/{NEW_KEYS}")
    for leftover in (leftover for leftover in find() if leftover["path"] in renewals):
        path, renewal = leftover["path"], renewals[leftover["path"]]
        certificate, key = renewal["certificate"], private.get(path, "")
        if certificate and certificate == leftover["certificate"]:  # Salt has delivered the job twice
            continue
        if certificate and not _fits(certificate, key):
            raise FormulaError(f"the new key of {path} is gone. Run this again.")
        if not pem.is_file(files.text(path)):
            _replace(path, _kubeconfig(path, [certificate, key, renewal["authorities"]]))
        elif not certificate:
            _replace(path, renewal["authorities"])
        elif _key_path(path) == path:
            _replace(path, certificate + key)
        else:  # after an interruption between the two, the pair does not fit, and is due
            _replace(_key_path(path), key)
            _replace(path, certificate)
    files.remove(f"{adoption.HOME}/{NEW_KEYS}")


def _kubeconfig(path: str, parts: list[str]) -> str:
    """Return a kubeconfig with other ``EMBEDDED`` data in its current context. All else stays as it is written."""
    text = files.text(path)
    options = keys.current_context(text)
    for name, part in zip(EMBEDDED, parts, strict=True):
        if part and options[name] not in text:
            raise FormulaError(f"{path} has its {name} on several lines. Write it on one.")
        if part:
            text = text.replace(options[name], base64.b64encode(part.encode()).decode())
    return text


def _replace(path: str, text: str) -> None:
    files.write(path, text, f"{os.stat(path).st_mode & 0o777:04o}")
