"""Check whether a component can have its directories without taking anything from others."""

import os
import stat
from collections.abc import Iterator

from k8s_core.machine.generation import disk, owners
from k8s_core.machine.generation.belongings import Belongings
from k8s_core.model.config.schema import API, PILLAR
from k8s_core.model.config.types import Component, Components
from k8s_core.model.config.validate import predictions
from k8s_core.model.util import messages
from k8s_core.system import files

MAX_NAMES = 3


def refusals(component: Component) -> Iterator[str]:
    """Yield an error for each directory that others use."""
    users, key = owners.users(component), f"{PILLAR}:{component['key']}"
    own = Belongings(component["settings"], users)
    of_systemd = predictions.systemd_directories(component["unit"]["Service"])
    for directory in filter(os.path.isdir, dict.fromkeys([*component["directories"], *of_systemd])):
        status, option = os.stat(directory), of_systemd.get(directory)
        is_as_declared = option or stat.S_IMODE(status.st_mode) == int(component["directories"][directory], 8)
        if status.st_uid in users and (is_as_declared or disk.is_installed(component)):
            continue
        # systemd changes the owner of everything below its directories, the formula only that of the directory.
        if paths := sorted(path for path, entry in own.others(directory).items() if option or _is_used_by_others(entry, status)):
            setting = f"unit:Service:{option}" if option else "directories"
            yield (
                f"{key}:{setting}: {directory} would belong to {component['user']}, but holds unrelated files: "
                f"{messages.some(paths, MAX_NAMES)}. Give {component['name']} a directory of its own, or move them."
            )


def untrusted_homes(components: Components) -> Iterator[str]:
    """Yield an error for each ``conf_dir`` that another account could replace. That also counts if nothing changes."""
    for name, component in components.items():
        if error := files.untrusted(os.path.dirname(os.path.realpath(component["home"]))):
            key = PILLAR if name == API else f"{PILLAR}:{component['key']}"
            yield f"{key}:conf_dir: {error}"


def _is_used_by_others(entry: os.stat_result, directory: os.stat_result) -> bool:
    """Tell whether anybody would lose access to an entry if its directory were closed. Root never does."""
    is_public = entry.st_mode & stat.S_IRWXO and directory.st_mode & stat.S_IXOTH
    return bool(entry.st_uid or is_public or (entry.st_gid and entry.st_mode & stat.S_IRWXG))
