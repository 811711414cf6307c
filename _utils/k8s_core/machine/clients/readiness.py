"""Ask a component of this controller, at the address and port that its live flags bind."""

from k8s_core.errors import log_ignored, suppress
from k8s_core.machine.generation import disk, live
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.pki import pem
from k8s_core.system import https, observations, processes
from k8s_core.system.waiting import Deadline

SILENCE_S = 15  # longer than an election of etcd, and enough for two requests that hang (https.TIMEOUT_S) and a third
STRANGER = (401, 403)  # the statuses without a certificate if anonymous requests are off, or have no rights


def probe(component: Component, flags: Settings, verify: bool = True) -> https.Response:
    """Request a component's ``probe`` at the address that its live flags bind. Raises https.NoAnswer."""
    target = (*live.address(component, flags), component["probe"]["path"], live.authority(component, flags) if verify else None)
    if component["name"] == "etcd":
        return request(*target, (flags["peer-cert-file"], flags["peer-key-file"]), anonymous=False)
    api = component if component["name"] == schema.API else component["api"]
    return request(*target, live.client_pair(live.flags(api)) if api else None)


@observations.observed
def request(
    address: str, port: int, path: str, authority: str | None, pair: tuple[str, str] | None, anonymous: bool = True
) -> https.Response:
    """
    Ask a server whether it is ready. Raises https.NoAnswer.

    An ``anonymous`` request shows the certificate only if the server demands one: one that does not know it would refuse it.
    """
    if anonymous and ((response := https.request(address, port, path, authority))["status"] not in STRANGER or not pair):
        return response
    return https.request(address, port, path, authority, pair)


def serves(component: Component, timeout_s: float = 0) -> bool:
    """
    Tell whether a component passes its probe, whatever generation it runs. With an expired certificate it serves nobody.

    The probe is repeated for ``timeout_s`` while its process runs.
    """
    if not (flags := live.flags(component)):
        return False
    deadline = Deadline(timeout_s, stop=lambda: not processes.of_unit(live.unit_name(component)).pid)
    for _ in deadline.attempts(0.5):
        with suppress(https.NoAnswer):
            response = probe(component, flags, verify=False)
            if response["status"] == 200 and not pem.has_ended(response["certificate"]):
                return True
    return False


def foreign_serves(component: Component, directory: str) -> bool:
    """
    Tell whether a process that this formula did not start serves at the declared port, on the controller's address or the
    loopback.

    Any status below 500 counts, as it may expect other clients. ``directory`` is the prepared generation, with the identity for
    etcd.
    """
    flags = disk.staged_flags(component, directory)
    pair = (flags["peer-cert-file"], flags["peer-key-file"]) if component["name"] == "etcd" else None
    for address in (component["address"], "127.0.0.1"):
        try:
            if https.request(address, component["port"], component["probe"]["path"], None, pair)["status"] < 500:
                return True
        except https.NoAnswer as exc:
            log_ignored(exc)
            if exc.hung_up:  # it wants another client than this one
                return True
    return False
