"""
List the machines and files that belong to one cluster, in its directory of certificates.

That directory may also be the root of Salt's ``file_tree``, whose ``hosts/`` has links to the machines of other clusters. So
nothing else lists ``hosts/``, or walks the directory.
"""

import glob
import os
from collections.abc import Collection, Iterator

HOSTS = "hosts"


def machines(directory: str) -> list[str]:
    """Return the minions that have a directory of this cluster."""
    hosts = os.path.join(directory, HOSTS)
    return sorted(name for name in glob.glob("*", root_dir=hosts) if not is_foreign(directory, name))


def all_machines(directory: str) -> list[str]:
    """Return the minions that have a directory of this cluster, or an archived one."""
    archived = map(machine_of, glob.glob(f"kept/*/{HOSTS}/*", root_dir=directory))
    return sorted({*machines(directory), *archived})


def is_foreign(directory: str, minion: str) -> bool:
    """Tell whether ``hosts/MINION`` is a link that another cluster has made, even if its target is gone."""
    path = os.path.join(directory, HOSTS, minion)
    return os.path.islink(path) and os.path.normpath(os.readlink(path)).endswith(f"/{HOSTS}/{minion}")


def host_files(directory: str, pattern: str = "*/*") -> list[str]:
    """Return the paths that match a glob ``pattern`` below the directory of each of this cluster's machines."""
    hosts = os.path.join(directory, HOSTS)
    return sorted(path for name in machines(directory) for path in glob.glob(f"{glob.escape(f'{hosts}/{name}')}/{pattern}"))


def holders(directory: str, path: str) -> list[str]:
    """Return the minions that have a file at this ``path`` below their directory."""
    return [name for name in machines(directory) if os.path.lexists(os.path.join(directory, HOSTS, name, path))]


def own_files(directory: str, strict: bool = False, excluded: Collection[str] = ()) -> list[str]:
    """
    Return the relative paths of all files of this cluster. Links that the operator has made are followed. With ``strict``,
    a directory that cannot be read raises OSError. ``excluded`` has paths of other clusters, which may lie in the directory.

    Releases up to 1.1.0 archived files of other clusters' machines in ``kept/``. These are left out, too.
    """
    foreign = {*glob.glob("*", root_dir=os.path.join(directory, HOSTS))} - {*machines(directory)}
    skipped = {*map(os.path.realpath, excluded)}

    def walk(prefix: str, parents: tuple[str, ...]) -> Iterator[str]:
        path = os.path.realpath(os.path.join(directory, prefix))
        if path in parents or not (strict or os.access(path, os.R_OK | os.X_OK, effective_ids=True)):
            return
        for name in sorted(os.listdir(path)):
            if machine_of(prefix + name) in foreign or f"{path}/{name}" in skipped:
                continue
            if os.path.isfile(f"{path}/{name}"):
                yield prefix + name
            elif os.path.isdir(f"{path}/{name}"):
                yield from walk(f"{prefix}{name}/", (*parents, path))

    return [*walk("", ())]


def original(path: str) -> str:
    """Return the relative path that an archived file had. Other paths stay as they are."""
    return "/".join(path.split("/")[2:]) if path.startswith("kept/") else path


def machine_of(path: str) -> str:
    """Return the minion to which a relative path belongs, in ``hosts/`` or its archive; "" for none."""
    parts = original(path).split("/")
    return parts[1] if len(parts) > 1 and parts[0] == HOSTS else ""
