"""Provide what a rehearsal is compared with: the configuration that runs now, on the same copy of the data."""

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from typing import IO

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import neighbours, readiness
from k8s_core.machine.generation import adoption, disk
from k8s_core.machine.probe import space
from k8s_core.model.adoption import inspection
from k8s_core.model.config.grammar.flags import WRITTEN
from k8s_core.model.config.schema import API, listed
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.formats import go_yaml
from k8s_core.model.util.units import MIB
from k8s_core.system import files, processes

MEMORY = "/dev/shm"  # noqa: S108 (the file has no name)
SMALL_MIB = 256
SMALL_SHARE, MEMORY_SHARE = 1 / 8, 1 / 4  # of the available memory: for a small copy, and for one that fits on no disk
DISK_RESERVE = 0.15  # with a smaller share of its disk free, a kubelet begins to evict pods
# Flags that only connect the components with each other, with their keys and with the rehearsal.
WIRING = (
    *("advertise-address", "anonymous-auth", "audit-", "authentication-", "authorization-kubeconfig", "bind-address", "cert-dir"),
    *("client-ca-file", "cluster-signing-", "encryption-", "etcd-", "kubeconfig", "kubelet-", "leader-elect", "master", "oidc-"),
    *("proxy-client-", "requestheader-", "root-ca-file", "secure-port", "service-account-", "tls-", "token-auth-file"),
)


class NoCopy(FormulaError):
    """The snapshot of a rehearsal could not be kept, so nothing can be compared with that rehearsal."""


class SpareCopy:
    """
    Keeps a rehearsal's snapshot for a second sandbox, because any later snapshot would have other data.

    The file has no name, so it ends with this process. ``component`` has the settings of the rehearsal.
    """

    def __init__(self, component: Component) -> None:
        self._component = component
        self._file: IO[bytes] | None = None
        self._size_mib: float | None = None  # None for a rehearsal on empty data

    def keep(self, path: str | None) -> str | None:
        """Copy the snapshot at ``path`` to the first place that has room for it. Returns the path."""
        if not path:
            return None
        self._size_mib = os.path.getsize(path) / MIB
        for directory in self._places(self._size_mib):
            with suppress(OSError), contextlib.ExitStack() as stack, open(path, "rb") as source:
                copy = stack.enter_context(tempfile.TemporaryFile(dir=directory))
                shutil.copyfileobj(source, copy)
                copy.flush()
                self._file = copy
                stack.pop_all()
                break
        return path

    def move_to(self, place: str) -> str | None:
        """Move the snapshot into a directory, and return its path; None for empty data. Raises NoCopy."""
        if self._size_mib is None:
            return None
        if not self._file:
            raise NoCopy(
                f"neither the memory nor {' nor '.join(self._directories())} has room for a second copy of etcd's "
                f"{self._size_mib:.0f} MiB"
            )
        self._file.seek(0)
        with os.fdopen(os.open(f"{place}/snapshot.db", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as target:
            shutil.copyfileobj(self._file, target)
        self.close()
        return f"{place}/snapshot.db"

    def close(self) -> None:
        if self._file:
            self._file.close()
        self._file = None

    def _directories(self) -> list[str]:
        return [*filter(None, (self._component["rehearsal"]["directory"], self._component["snapshots"]["directory"]))]

    def _places(self, size_mib: float) -> Iterator[str]:
        """Yield the directories that have room, the best first. What serves must not run short of memory or disk space."""
        available_mib = processes.available_mib() or 0
        if size_mib <= min(SMALL_MIB, SMALL_SHARE * available_mib):
            yield MEMORY
        for directory in map(space.existing, self._directories()):
            with suppress(OSError):
                usage = shutil.disk_usage(directory)
                reserve_mib = max(self._component["preflight"]["min_free_mib"], DISK_RESERVE * usage.total / MIB)
                if usage.free / MIB >= reserve_mib + 2 * size_mib:  # the next sandbox may have its copy there, too
                    yield directory
        if size_mib <= MEMORY_SHARE * available_mib:
            yield MEMORY


def is_down(api: Component) -> bool:
    """Tell whether no API server of the cluster serves, so that nothing works that a change could harm."""
    if adoption.pending(api) or readiness.serves(api, timeout_s=readiness.SILENCE_S):
        return False
    return not any(response and response["status"] == 200 for response in neighbours.read(api, "/readyz").values())


def running(components: Components, declared: dict[str, str]) -> tuple[Components, dict[str, str]]:
    """Return components and generations that behave like those that run. ``declared`` has the rehearsed generations."""
    stand_ins, generations = dict(components), {}
    for name, generation in declared.items():
        component = components[name]
        if record := adoption.pending(component):
            generations[name] = generation
            stand_ins[name] = component if name == "etcd" else _like_predecessor(component, generation, record)
        else:
            generations[name] = disk.links(component["home"])["live"] or generation
            # The unit is the declared one, which may not let it write where it does now.
            stand_ins[name] = {**component, "overridden": dict.fromkeys(WRITTEN)}
    return stand_ins, generations


def _like_predecessor(component: Component, generation: str, record: adoption.AdoptionRecord) -> Component:
    """Return the component with the flags of its static pod or unit, and with copies of their files, but with its own wiring."""
    directory, names, texts = f"{component['home']}/live", dict[str, str](), {}

    def copy(path: str) -> str | None:
        if not os.path.isfile(path):
            return None
        if path not in names:
            name = names[path] = f"predecessor-{len(names)}"
            document = inspection.document(files.text(path))
            adapted = inspection.with_files(document, path, record["mounts"], copy)
            if adapted.get("kind") == "KubeSchedulerConfiguration":
                adapted["clientConnection"] = {"kubeconfig": f"{directory}/kubeconfig"}
            texts[name] = files.text(path) if adapted == document else go_yaml.dump(adapted)
        return f"{directory}/{names[path]}"

    own = disk.flags(component["home"], link=f"generations/{generation}")
    flags: Settings = {flag: None for flag in own if not flag.startswith(WIRING)}
    for flag, value in record["flags"].items():
        if not flag.startswith(WIRING):
            flags[flag] = [inspection.PATH.sub(lambda match: copy(match[0]) or match[0], part) for part in listed(value)]
    if component["name"] != API:
        flags["kubeconfig"] = f"{directory}/kubeconfig"
    return {**component, "overridden": flags, "replaced": texts}
