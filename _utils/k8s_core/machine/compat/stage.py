"""A rehearsal by hand, one call for each step, as ``k8s_stage`` and ``k8s_scene`` of release 0.1.0 offer it."""

import os
import shutil
from collections.abc import Callable

from k8s_core.machine.clients import apiserver
from k8s_core.machine.rehearsal import exercises, sandbox, scratch
from k8s_core.model.config.types import Component, Components
from k8s_core.system import files

TIMEOUT_S = 600  # for the lock, and for how long a unit runs: steps by hand take longer than those of a rollout
# Each step may be a Salt job of its own, so what leave_out learns for the checks is kept in the sandbox.
REVISION = f"{sandbox.PLACE}/revision"
Failure = dict[str, str] | None


def build(addresses: list[str]) -> str:
    sandbox.build(addresses, TIMEOUT_S)
    return sandbox.PLACE


def sweep() -> bool:
    sandbox.sweep()
    return not os.path.exists(sandbox.PLACE)


def restore(component: Component, snapshot: str | None, member: str, peer_url: str) -> str:
    # The sandbox consumes the snapshot while it reads it, even if the restore fails. The caller's may be a backup.
    if snapshot and not os.path.realpath(snapshot).startswith(f"{sandbox.PLACE}/"):
        snapshot = shutil.copy(snapshot, f"{scratch.WHERE}/snapshot.db")
    return sandbox.restore(component, snapshot, member, peer_url)


def start(component: Component, data: str | None) -> str:
    return sandbox.start(_with_timeout(component), data)


def start_plain_etcd(component: Component, data: str) -> str:
    return sandbox.start_plain_etcd(_with_timeout(component), data)


def leave_out(environment: dict[str, str], etcdctl: str, prefix: str, leases: list[str]) -> None:
    files.write(REVISION, str(sandbox.leave_out(environment, etcdctl, prefix, leases)))


def check_apiserver(api: Component, resources: list[str]) -> Failure:
    return _failure(lambda: exercises.apiserver(api, resources, _revision(api)))


def check_controllers(api: Component, components: Components, timeout_s: float) -> Failure:
    return _failure(lambda: exercises.controllers(api, components, timeout_s))


def unreadable(api: Component, resources: list[str]) -> str | None:
    return exercises.unreadable(api, resources, _revision(api))


def _with_timeout(component: Component) -> Component:
    return {**component, "rehearsal": {**component["rehearsal"], "timeout_s": TIMEOUT_S}}


def _revision(api: Component) -> int:
    """Return a revision at which the copy has all objects. If the API server does not respond, the check reports that."""
    if saved := files.text(REVISION):
        return int(saved)
    namespaces = sandbox.inside(apiserver.peek, api, "/api/v1/namespaces?limit=1")
    return int(namespaces["metadata"]["resourceVersion"]) if namespaces else 1


def _failure(check: Callable[[], None]) -> Failure:
    try:
        check()
    except exercises.ExerciseFailed as exc:
        return {"component": exc.component, "said": str(exc)}
    return None
