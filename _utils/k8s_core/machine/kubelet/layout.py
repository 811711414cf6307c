"""
A kubelet's files. Each generation is kept below ``HOME``, and the live one is copied to the places that a worker of
``k8s_rollout.worker`` has, too.
"""

import contextlib
import fcntl
import glob
import json
import os
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.generation import disk, store
from k8s_core.model.config import masking, node_schema
from k8s_core.model.config.schema import file_fingerprint
from k8s_core.model.nodes import node_files, node_reports
from k8s_core.model.pki import pem
from k8s_core.system import files, observations

CONFIG, UNITS, STATE = "/etc/kubernetes", "/etc/systemd/system", "/var/lib/kubelet"
RUNTIME_CONFIG = node_schema.runtime_path(node_schema.RUNTIME_CONFIG)
HOME = f"{CONFIG}/node"
OWN_RUNTIME = f"{HOME}/runtime"  # runtime.sls creates it before it installs containerd
TRUST = f"{HOME}/trust"  # the fingerprint of the CAs that the kubelet has started with
ACTIVATING = f"{HOME}/activating"  # exists from the switch to a generation until the programs have restarted with it
KUBECONFIG = f"{STATE}/kubeconfig"
LOCK = "/run/kubernetes-node.lock"


@contextlib.contextmanager
def locked() -> Iterator[None]:
    """Hold the lock of this node's files. The job of a master that was killed goes on, and the next one waits for it."""
    with open(LOCK, "w", encoding="ascii", opener=files.private) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def place(name: str) -> str:
    if node_schema.is_runtime_file(name):
        return RUNTIME_CONFIG if name == node_schema.RUNTIME_CONFIG else node_schema.runtime_path(name)
    return f"{UNITS if name.endswith('.service') else CONFIG}/{name}"


def in_place(names: Iterable[str]) -> dict[str, str]:
    """Return the texts of those files that are in their places."""
    return {name: files.text(place(name)) for name in names if os.path.isfile(place(name))}


def has_kubelet_files() -> bool:
    """Tell whether the kubelet was set up from the formula's files, be it by hand. Another installer's has at most the unit."""
    return len(in_place(["kubelet.crt", "kubelet.service"])) == 2


@observations.observed
def read(link: str) -> dict[str, str]:
    """Return the texts of the generation at ``live``, ``good`` or ``generations/NAME``; {} if there is none."""
    directory = f"{HOME}/{link}"
    return {name: files.text(f"{directory}/{name}") for name in sorted(os.listdir(directory))} if os.path.isdir(directory) else {}


def manifest(texts: Mapping[str, str]) -> dict[str, Any]:
    """Parse node.json. The result is empty for a kubelet that was installed by hand."""
    return dict(json.loads(texts.get(node_schema.MANIFEST) or "{}"))


def node_name(minion: str) -> str:
    """Return the name of this machine's Node. The certificate has it, also after a rollback to another installer's files."""
    with suppress(FormulaError):
        subject = pem.certificates(files.text(place("kubelet.crt")))[0].subject.rfc4514_string()
        return next(iter(re.findall(r"CN=system:node:([^,]+)", subject)), minion)
    return minion


def units(names: Iterable[str]) -> list[str]:
    """Return the names of the units among some files, the kubelet first."""
    services = [name.removesuffix(".service") for name in names if name.endswith(".service")]
    return sorted(services, key=lambda unit: (unit != node_schema.KUBELET, unit))


def keep(texts: Mapping[str, str]) -> str:
    """Store a generation unless it is there, and return its name."""
    name, parent = node_reports.generation(node_reports.fingerprints(texts, True)), f"{HOME}/generations"
    os.makedirs(parent, mode=0o700, exist_ok=True)
    if any(files.text(f"{parent}/{name}/{file}") != text for file, text in texts.items()):
        shutil.rmtree(f"{parent}/{name}", ignore_errors=True)
        generation = {file: disk.GenerationFile(text, "0600", "root", "root", secret=True) for file, text in texts.items()}
        store.write(HOME, name, generation, "root")
    return name


def put(texts: Mapping[str, str]) -> list[str]:
    """Copy files to their places, for root alone because any may have a password. Returns those whose content differed."""
    present = in_place(texts)
    changed = [name for name, text in texts.items() if present.get(name) != text or os.path.islink(place(name))]
    for name in texts:
        if name in changed or is_exposed(place(name)):
            os.makedirs(os.path.dirname(place(name)), exist_ok=True)
            files.write(place(name), texts[name], "0600", "root", "root")
    return changed


def tampered() -> tuple[list[str], list[str]]:
    """Return the paths of the live files that were edited in their places, and of those that were deleted there."""
    live = {} if os.path.exists(ACTIVATING) else read("live")  # a change has yet to put them there
    present = in_place(live)
    edited = [name for name, text in present.items() if file_fingerprint(text) != file_fingerprint(live[name])]
    return [*map(place, edited)], [place(name) for name in live if name not in present]


def save_edits() -> None:
    """Keep a copy of each file that was edited on this machine, before a change replaces it."""
    for path in tampered()[0]:
        files.write(f"{path}{node_schema.EDITED}", files.text(path), "0600", "root", "root")


def is_exposed(path: str) -> bool:
    """Tell whether a file that may have a secret is open to an account other than root."""
    if path.endswith(".crt") or not os.path.isfile(path):
        return False
    status = os.stat(path)
    return bool(status.st_uid or status.st_mode & 0o077)


def exposed() -> list[str]:
    """Return the paths of the live files and credentials that are open to others."""
    names = [*read("live"), *node_schema.PAIR, *node_schema.ROUTER_PAIR] if disk.target(HOME, "live") else []
    return [path for path in map(place, names) if is_exposed(path)]


def server() -> str:
    return node_schema.server_of(files.text(place("bootstrap.kubeconfig")))


def trust() -> str:
    return file_fingerprint("".join(in_place(node_schema.AUTHORITIES).values()))


def has_new_authorities() -> bool:
    return os.path.exists(TRUST) and files.text(TRUST) != trust()


def put_credentials(texts: Mapping[str, str]) -> None:
    """Put the credentials in place. A kubelet that was set up by hand is assumed to run with the present CAs."""
    if not os.path.exists(TRUST):
        os.makedirs(HOME, exist_ok=True)
        files.write(TRUST, trust())
    put({name: texts[name] for name in node_schema.CREDENTIALS if name in texts})


def secrets() -> list[str]:
    """Return the words that must not leave this node in a log. A generation that was rolled back may be quoted there, too."""
    generations = [in_place([node_schema.RUNTIME_CONFIG, "kubelet.yaml"])]
    for directory in glob.glob(f"{HOME}/generations/*"):
        names = [name for name in os.listdir(directory) if name != node_schema.MANIFEST]
        generations.append({name: files.text(f"{directory}/{name}") for name in names})
    return sorted({secret for texts in generations for secret in node_files.secrets(texts)}, key=len, reverse=True)


def redact(line: str) -> str:
    return str(masking.redact(line, secrets()))
