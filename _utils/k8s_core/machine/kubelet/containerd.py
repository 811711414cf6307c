"""Restart a node's containerd with the files and the release of a generation, and give back what these have replaced."""

import glob
import os
import shutil
import signal
from collections.abc import Iterable, Iterator, Mapping

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.generation import binaries
from k8s_core.machine.kubelet import layout
from k8s_core.model.config import node_schema
from k8s_core.model.nodes import handlers as runtimes
from k8s_core.system import files, processes, run

UNIT = "containerd"


def program(texts: Mapping[str, str], name: str = UNIT) -> str:
    """Return the path of containerd or ctr for a generation; "" if this machine has none."""
    directory = downloaded(texts).get(UNIT)
    return f"{directory}/{name}" if directory else shutil.which(name) or ""


def downloaded(texts: Mapping[str, str]) -> dict[str, str]:
    """Return the directories of the runtime's programs that a generation takes from the formula's downloads."""
    return dict(layout.manifest(texts).get("runtime", {})) if node_schema.RUNTIME_UNIT in texts else {}


def handlers() -> dict[str, str]:
    """Return the runtimes that containerd's file and its imports define, each with the path of its file."""
    patterns = runtimes.imports(files.text(layout.RUNTIME_CONFIG))
    paths = [layout.RUNTIME_CONFIG, *(path for pattern in patterns for path in sorted(glob.glob(pattern)))]
    return {name: path for path in paths for name in runtimes.defined(files.text(path))}


def ctr(*arguments: str) -> str:
    """Run the client of the running containerd for the kubelet's namespace. Returns its output, or "" if it fails."""
    beside = os.path.dirname(processes.of_unit(UNIT).binary or "")
    client = shutil.which(f"{beside}/ctr") or shutil.which("ctr")
    return run.program([client, "--namespace=k8s.io", *arguments]).stdout if client else ""


def stop_containers() -> None:
    """Stop the kubelet's containers. A shim of containerd 2 would outlast them, and wait for a kubelet to end its pod."""
    for task in ctr("tasks", "list", "--quiet").split():
        ctr("tasks", "delete", "--force", task)
    for pid in _shims():
        if node_schema.runtime_line(processes.executable(pid) or "") and "\0k8s.io\0" in files.text(f"/proc/{pid}/cmdline"):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def _shims() -> Iterator[int]:
    """Yield the shims of this machine, without those of a runtime in a container."""
    for path in glob.glob("/proc/[0-9]*"):
        with suppress(OSError):
            is_shim = files.text(f"{path}/comm").startswith("containerd-shim")
            if is_shim and os.path.samefile(f"{path}/ns/pid", "/proc/self/ns/pid"):
                yield int(os.path.basename(path))


def restart(texts: Mapping[str, str]) -> None:
    """
    Restart containerd once the files of a generation are in place. Raises FormulaError.

    Containers outlive that, unless the minor release changes: an older containerd cannot talk to the shims of a newer one. The
    node is drained then, and the kubelet starts the pods of DaemonSets again.
    """
    if downloaded(texts) and program(texts) not in processes.systemctl("show", "--property=ExecStart", f"{UNIT}.service"):
        raise FormulaError("another drop-in sets containerd's ExecStart. Remove it there (`systemctl cat containerd`).")
    running = processes.of_unit(UNIT).binary
    if running and node_schema.runtime_line(running) != node_schema.runtime_line(texts.get(node_schema.RUNTIME_UNIT, "")):
        processes.systemctl("stop", f"{node_schema.KUBELET}.service", check=False)
        stop_containers()
    processes.systemctl("enable", f"{UNIT}.service")
    processes.systemctl("reset-failed", f"{UNIT}.service", check=False)
    if run.program(["systemctl", "restart", f"{UNIT}.service"]).returncode:
        lines = [line for line in processes.journal(UNIT) if line.startswith("containerd: ")]
        raise FormulaError(f"containerd does not start. Its log: {layout.redact(' '.join(lines[-1:]))}")


def save_originals(names: Iterable[str]) -> None:
    """Keep a copy of each file that the formula is about to replace for the first time."""
    for path in map(layout.place, names):
        if os.path.isfile(path):
            files.write(f"{path}{binaries.BEFORE_ADOPTION}", files.text(path))
        else:
            files.remove(f"{path}{binaries.BEFORE_ADOPTION}")


def restore_originals(names: Iterable[str]) -> None:
    """Put back what these files have replaced, or else remove them. The copies stay, so this can be repeated."""
    for path in map(layout.place, names):
        if os.path.isfile(copy := f"{path}{binaries.BEFORE_ADOPTION}"):
            files.write(path, files.text(copy))
        else:
            files.remove(path)
            files.remove_empty(os.path.dirname(path))


def stale_releases(release_dir: str, texts: Mapping[str, str], keep: int) -> list[str]:
    """Return the downloads beyond the number to keep. A shim calls the runc that it started with, so that one stays."""
    paths = [
        path
        for name in node_schema.RUNTIME_PROGRAMS
        for path in binaries.stale({"directory": f"{release_dir}/{name}", "declared": "", "homes": [], "keep": keep})
    ]
    environments = [files.text(f"/proc/{pid}/environ") for pid in _shims()] if paths else []
    used = " ".join([*downloaded(texts).values(), *environments])
    return [path for path in paths if f"{path}/bin" not in used]
