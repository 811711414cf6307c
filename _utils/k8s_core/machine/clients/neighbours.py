"""Ask the other API servers for their release and time, or for an object."""

import email.utils
import json
import os
import time
from typing import NamedTuple

from k8s_core.errors import suppress
from k8s_core.machine.clients import apiserver
from k8s_core.machine.generation import disk
from k8s_core.model.config.types import Component
from k8s_core.system import https, observations


class Neighbour(NamedTuple):
    """The response of another controller's API server."""

    release: str | None = None  # None if it is not known
    clock: float | None = None  # its ``Date``, in seconds since the epoch
    here: float = 0  # this controller's clock then
    serves: bool = False  # it responded at all
    message: str = ""  # why not

    @property
    def behind_s(self) -> float:
        """Return by how many seconds its clock is behind this controller's; 0 if that is not known."""
        return 0 if self.clock is None else self.here - self.clock - 0.5  # a ``Date`` is known to the second only


def neighbours(component: Component, directory: str | None = None) -> dict[str, Neighbour]:
    """
    Query the other controllers' API servers in parallel, with this controller's front proxy identity, and return them by minion.

    ``directory`` has the API server's declared generation, for a controller on which none is live yet.
    """
    if not (access := _access(component, directory)):
        return {}
    return observations.parallel(lambda minion: _ask(component["neighbours"][minion], *access), component["neighbours"])


def read(component: Component, path: str) -> dict[str, https.Response | None]:
    """Return each other API server's response for the metadata of one object, by minion; None without one."""
    access, headers = _access(component, None), {**apiserver.FORMULA_USER, "Accept": apiserver.HEAD}

    def get(minion: str) -> https.Response | None:
        with suppress(OSError):
            return access and https.request(component["neighbours"][minion], access[0], path, *access[1:], headers=headers)
        return None

    return observations.parallel(get, component["neighbours"])


def _access(component: Component, directory: str | None) -> tuple[int, str, tuple[str, str]] | None:
    """Return port, CA file and client pair for the neighbours' API servers: the live ones, or those that are staged."""
    if not component["api"]:
        return None
    flags, home = disk.flags(component["api"]["home"]), os.path.join(component["api"]["home"], "live")
    if not flags and directory and component["name"] == "kube-apiserver":
        flags, home = disk.staged_flags(component, directory), directory
    pair = flags.get("proxy-client-cert-file", ""), flags.get("proxy-client-key-file", "")
    authority = os.path.join(home, "ca.crt")
    if not all(map(os.path.exists, (*pair, authority))):
        return None
    return int(flags.get("secure-port", component["api"]["port"])), authority, pair


@observations.observed
def _ask(address: str, port: int, authority: str, pair: tuple[str, str]) -> Neighbour:
    neighbour = Neighbour()
    try:
        response = https.request(address, port, "/version", authority, pair, headers=apiserver.FORMULA_USER)
        neighbour = neighbour._replace(serves=True, here=time.time())
        if response["date"]:
            neighbour = neighbour._replace(clock=email.utils.parsedate_to_datetime(response["date"]).timestamp())
        if response["status"] == 200:
            neighbour = neighbour._replace(release=json.loads(response["body"])["gitVersion"].removeprefix("v"))
        else:
            neighbour = neighbour._replace(message=f"/version returned {response['status']}")
    except (OSError, ValueError, KeyError) as exc:
        neighbour = neighbour._replace(message=str(exc) or type(exc).__name__)
    return neighbour
