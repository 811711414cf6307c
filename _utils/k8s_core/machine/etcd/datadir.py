"""Inspect etcd's data directories on this controller: whose data they hold, and which of them this formula did not create."""

import glob
import os
import re
from collections.abc import Iterable

from k8s_core.errors import suppress
from k8s_core.machine.generation import cluster_mark, disk
from k8s_core.model.adoption import inspection
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.etcd import bootstrap, first_start
from k8s_core.system import files, namespaces, processes, protobuf

WAL = ("member", "wal")
DATABASE = "/member/snap/db"
RECORD_BYTES = 8  # a length stands before each record of a write-ahead log
LENGTH_MASK = (1 << 56) - 1  # the highest byte counts the padding
METADATA = 1  # the kind of record that says which member of which cluster wrote the log
MEMBER_ID, CLUSTER_ID = 1, 2  # its fields
FLAG = re.compile(r"--?data-dir[= ]\s*[\"']?([^\s\"'$\\]+)")
VARIABLE = re.compile(r"(?:^|[\s\"'=])ETCD_DATA_DIR=[\"']?([^\s\"']+)", re.MULTILINE)
FILE = re.compile(r"(?:--?config-file[= ]\s*|ETCD_CONFIG_FILE=)[\"']?([^\s\"'$\\]+)")
KEY = re.compile(r"^data-dir:\s*[\"']?([^\s\"'#]+)", re.MULTILINE)
COMMENT = re.compile(r"^\s*[#;].*$", re.MULTILINE)
VARIABLES = re.compile(r"^EnvironmentFile=-?(\S+)", re.MULTILINE)


def unclaimed(etcd: Component) -> str | None:
    """
    Return an error if data that this formula did not create keep this controller from starting a member.

    If a generation of etcd is live here, or the cluster is known to exist, other checks apply.
    """
    if disk.is_installed(etcd) or cluster_mark.mark(etcd).get("state") == bootstrap.FOUNDED:
        return None
    present, (place, runs) = has_data(etcd), _foreign(etcd)
    data: first_start.LocalData = {"foreign": place, "runs": runs, "there": present, "beside": [] if present else beside(etcd)}
    return first_start.unclaimed(etcd["settings"].get("data-dir", ""), data, etcd["adopt"])


def other_place(etcd: Component, pid: int, unit: str = "") -> str | None:
    """Return the data directory of a foreign etcd, by its process (or 0) or unit file. None if it is the declared one."""
    actual, declared = _place(pid, unit), etcd["settings"].get("data-dir", "")
    if not actual or namespaces.is_same(actual, declared) or os.path.realpath(actual) == os.path.realpath(declared):
        return None
    return actual


def in_use(pid: int) -> dict[str, str]:
    """Return the ``data-dir`` and ``wal-dir`` whose files a running etcd has open, as far as the host has paths for them."""
    mounts, directories = namespaces.host_paths(pid), {}
    for path, descriptor in namespaces.open_files(pid).items():
        if path.endswith((DATABASE, ".wal")) and namespaces.is_same(descriptor, on_host := inspection.on_host(mounts, path)):
            if on_host.endswith(DATABASE):
                directories["data-dir"] = on_host.removesuffix(DATABASE)
            elif on_host.endswith(".wal"):
                directories["wal-dir"] = os.path.dirname(on_host)
    return directories


def named_by_unit(texts: Iterable[str]) -> str | None:
    """Return the data directory with which a unit and its drop-ins would start etcd, or None if they name no absolute path."""
    text = COMMENT.sub("", "\n".join(texts))
    text = COMMENT.sub("", "\n".join([text, *map(files.text, VARIABLES.findall(text))]))
    directory = _named(text)
    return directory if directory.startswith("/") and "%" not in directory else None


def beside(etcd: Component) -> list[str]:
    """Return the directories below or beside the declared one that have a member's data, which etcd would not start with."""
    declared = etcd["settings"].get("data-dir", "")
    own, parent = os.path.realpath(declared), os.path.dirname(os.path.realpath(declared))
    logs = [directory for directory, _, files in os.walk(own) if any(name.endswith(".wal") for name in files)]
    for above in ("", "*", "*/*"):  # the runbook moves data away to where this does not look
        logs += glob.glob(os.path.join(glob.escape(parent), above, *WAL))
    return sorted({directory.removesuffix("/wal").removesuffix("/member") for directory in logs if _logs(directory)})


def member(etcd: Component) -> str | None:
    """Return the member ID (hex) in the write-ahead log of the declared directory, if it can be read."""
    return _writer(etcd, MEMBER_ID)


def cluster(etcd: Component) -> str | None:
    """Return the cluster ID (hex) in the write-ahead log of the declared directory, if it can be read."""
    return _writer(etcd, CLUSTER_ID)


def _writer(etcd: Component, field: int) -> str | None:
    logs = _logs(wal_directory(etcd["settings"]))
    with suppress(OSError, IndexError, ValueError), open(logs[-1], "rb") as handle:
        if number := _metadata(handle.read(4096), field):  # a checksum and the metadata begin each file
            return format(number, "x")
    return None


def has_data(etcd: Component) -> bool:
    """
    Tell whether the data directory that the pillar declares has the data of a member.

    etcd itself judges by its write-ahead log (https://github.com/etcd-io/etcd, server/embed: ``isMemberInitialized``).
    """
    return bool(_logs(wal_directory(etcd["settings"])))


def wal_directory(settings: Settings) -> str:
    return settings.get("wal-dir") or f"{settings.get('data-dir', '')}/member/wal"


def _foreign(etcd: Component) -> tuple[str | None, bool]:
    """Return the other data directory of an etcd in this one's place, if it has data, and whether that etcd runs now."""
    unit = processes.of_unit(etcd["name"])
    holder = processes.listener(etcd["port"], etcd["address"]) or processes.Listener()
    pid = unit.pid or holder.pid
    place = other_place(etcd, pid, unit.unit)
    inside = f"/proc/{pid}/root{place}" if pid else ""  # of a container
    for directory in (place, inside) if place else ():
        if directory and (_logs(os.path.join(directory, *WAL)) or os.path.exists(os.path.join(directory, "member/snap/db"))):
            return place, bool(pid)
    return None, False


def _place(pid: int, unit: str) -> str | None:
    """Return the data directory that a process of etcd has, or that a unit would give it; None if it is not known."""
    if not pid:
        return named_by_unit(map(files.text, [unit, *sorted(glob.glob(f"{unit}.d/*.conf"))])) if unit else None
    if directory := in_use(pid).get("data-dir"):
        return directory
    command, variables = (files.text(f"/proc/{pid}/{name}") for name in ("cmdline", "environ"))
    if directory := _named(command.replace("\0", " ") + "\n" + variables.replace("\0", "\n")):  # it is still starting
        with suppress(OSError):
            return os.path.normpath(os.path.join(os.readlink(f"/proc/{pid}/cwd"), directory))
    return None


def _named(text: str) -> str:
    """Return the data directory in a command line and its variables, or "". A later setting replaces an earlier one."""
    configured = [directory for path in FILE.findall(text)[-1:] for directory in KEY.findall(files.text(path))]
    return str((configured or FLAG.findall(text) or VARIABLE.findall(text) or [""])[-1])


def _logs(directory: str) -> list[str]:
    return sorted(glob.glob(os.path.join(glob.escape(directory), "*.wal")))


def _metadata(head: bytes, field: int) -> int | None:
    """
    Return a field of the metadata from the first bytes of a write-ahead log, or None.

    https://github.com/etcd-io/etcd, server/storage/wal: records are protocol buffers, and so is the metadata in one.
    """
    at = 0
    while at + RECORD_BYTES <= len(head):
        length = int.from_bytes(head[at : at + RECORD_BYTES], "little")
        size = length & LENGTH_MASK
        padding = (length >> 56) & 7 if length >> 63 else 0
        at += RECORD_BYTES
        record = dict(protobuf.fields(head[at : at + size]))
        if not size or at + size > len(head):
            return None
        if record.get(1) == METADATA:
            data = record.get(3)
            number = dict(protobuf.fields(data)).get(field) if isinstance(data, bytes) else None
            return number if isinstance(number, int) else None
        at += size + padding
    return None
