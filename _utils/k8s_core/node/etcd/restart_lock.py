"""The restart lock: the right to interrupt something that serves. One holder per cluster, by a lock in etcd."""

import contextlib
import itertools
import os
import time
from collections.abc import Iterator

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.model import messages
from k8s_core.model.config.types import Component, Instance
from k8s_core.node.clients import etcdctl, readiness
from k8s_core.node.etcd import members, quota
from k8s_core.node.generation import cluster_mark, disk, service
from k8s_core.system import https, run

POLL_S = 5  # between two looks at who holds the restart lock
SILENCE_S = 45  # an etcd that elects a leader, or a member that starts, is back before


class LockHeld(FormulaError):
    """Another node has the restart lock."""


class LockLost(FormulaError):
    """The lease of the restart lock has expired, so another node may have it."""


class Holder(run.Companion):
    """The program that waits for the restart lock, and then holds it."""

    def __init__(self, component: Component, directory: str | None) -> None:
        self._component, self._directory = component, directory
        self.key = ""  # in etcd, for as long as it holds the lock
        access = etcdctl.whole(component, directory)
        command = [component["etcdctl"], "lock", f"--ttl={component['turn']['ttl_s']}", component["turn"]["key"]]
        super().__init__(command, access, etcdctl.reader(access))

    def confirm(self) -> None:
        """
        Raise LockLost unless it still holds the lock. Call this right before an interruption.

        etcd is asked, because a node that was frozen goes on before the program notices that its lease has expired. Where etcd
        cannot be asked, a program that outlives another lease still holds the lock.
        """
        deadline, exists = time.monotonic() + self._component["turn"]["ttl_s"] + POLL_S, True
        while self.runs() and time.monotonic() < deadline:
            try:
                exists = self.key in etcdctl.get(self._component, self.key, self._directory)
                break
            except CommandExecutionError as exc:
                log_ignored(exc)
                time.sleep(1)
        if not (exists and self.runs()):
            raise LockLost(
                "the restart lock was lost (was this node frozen, or cut off from etcd?), so nothing was interrupted. "
                "Run this again."
            )


@contextlib.contextmanager
def held(component: Component, directory: str | None = None) -> Iterator[Holder | None]:
    """Hold the restart lock in a context, unless the operator said to ignore it (it is None then); see ``acquire``."""
    holder = None if "turn" in component["ignore"] else acquire(component, directory)
    try:
        yield holder
    finally:
        if holder:
            holder.end()


def acquire(component: Component, directory: str | None = None) -> Holder:
    """
    Take the restart lock for a component of this node, waiting for it up to the pillar's deadline.

    directory
        Where its generation is prepared, if nothing of it is live yet and something else is to be adopted.

    Returns the program that holds the lock until it ends, which it does if this node is cut off from etcd for so
    long that the lock's lease runs out. While it waits, the master is told who holds the restart lock. Raises FormulaError if it
    does not get it: with the holder and the override, or with what etcd says and how to make it answer.
    """
    holder = Holder(component, directory)
    try:
        holder.key = _wait_for_lock(component, holder, directory)
        etcdctl.put(component, f"{component['turn']['key']}-holder", f"{component['minion']} for {component['name']}", directory)
    except BaseException as exc:
        holder.end()
        if not isinstance(exc, CommandExecutionError):
            raise
        if isinstance(exc, LockHeld | etcdctl.PermissionDenied):
            way = messages.override("turn")
        elif any(usage.full for usage in quota.ask(component)):
            way = f"A full etcd has no room for a lock. {quota.ADVICE} {messages.override('turn')}"
        else:
            way = etcdctl.must_answer()
        raise FormulaError(f"{exc}; nothing was touched. {way}") from exc
    return holder


def refusals(component: Component, directory: str | None = None) -> list[str]:
    """
    Return a sentence for each neighbour that is not ready, so that nothing may be interrupted here now. Neighbours are API
    servers, or for etcd its members.
    """
    flags = disk.staged_flags(component, directory) if directory else disk.flags(component["home"])
    if component["name"] == "etcd":
        pair = (flags["peer-cert-file"], flags["peer-key-file"])
        errors = _not_ready(component, component["probe"]["path"], [component["port"]], flags["trusted-ca-file"], pair)
        return errors + members.quorum_refusals(component, directory)
    if not component["api"]:
        return []  # no API server is the formula's here
    client = readiness.client(
        flags if directory and component["name"] == "kube-apiserver" else disk.flags(component["api"]["home"])
    )
    return _not_ready(
        component, "/readyz", _ports(component["api"]), os.path.join(directory or f"{component['home']}/live", "ca.crt"), client
    )


def _not_ready(component: Component, path: str, ports: list[int], authority: str, pair: tuple[str, str] | None) -> list[str]:
    """Return a sentence for each neighbour that the cluster had before and that does not answer ``path`` with 200."""
    errors, newcomers = [], cluster_mark.newcomers(component)
    for minion, address in component["neighbours"].items():
        if minion in newcomers:
            continue
        faults = []
        places = dict.fromkeys([address, cluster_mark.former_address(component, minion) or address])  # one may have yet to move
        for place, port in itertools.product(places, ports):
            try:
                ask = https.request if component["name"] == "etcd" else readiness.readiness
                answer = ask(place, port, path, authority, pair)
            except https.NoAnswer as exc:
                faults.append(str(exc))
                continue
            if answer["status"] == 200:
                break
            faults.append(f"{path} said {answer['status']}")
        else:
            errors.append(f"{minion} is not ready ({'; '.join(dict.fromkeys(faults))})")
    return errors


def neighbours_ready(component: Component, directory: str | None = None) -> None:
    """
    Wait until every neighbour is ready; raise FormulaError naming those that are not, and the override. If the operator
    gave that already, nobody is asked.
    """
    if "neighbours" in component["ignore"]:
        return
    timeout_s = component["turn"]["neighbours_timeout_s"]
    deadline = time.monotonic() + timeout_s
    while errors := refusals(component, directory):
        if time.monotonic() > deadline:
            what = "A second etcd member would be down" if component["name"] == "etcd" else "A second API server would be down"
            raise FormulaError(
                f"{'; '.join(errors)}. {what}. Nothing was changed. Waited {timeout_s} s "
                f"(kubernetes_controller:rollout:turn:neighbours_timeout_s). Repair it first: `salt 'controller-*' "
                f"k8s_health.status` says what is wrong. {messages.override('neighbours')}"
            )
        time.sleep(1)


def _ports(api: Instance) -> list[int]:
    """
    Return where a neighbour's API server listens: at the declared port, or, before its own turn, at the one that was live here.
    """
    return list(dict.fromkeys([api["port"], int(disk.flags(api["home"]).get("secure-port", api["port"]))]))


def _wait_for_lock(component: Component, waiting: Holder, directory: str | None) -> str:
    """Wait until ``waiting`` holds the lock, and return its key. After the deadline, raise FormulaError with the reason."""
    timeout_s, key = component["turn"]["timeout_s"], f"{component['turn']['key']}-holder"
    deadline, answered, shown, who = time.monotonic() + timeout_s, time.monotonic(), "", "somebody"
    while True:
        line = waiting.line(min(POLL_S, max(0, deadline - time.monotonic())))
        if line:
            return line.strip()
        if line is not None or not waiting.runs():
            reason = waiting.end() or "no reason given"
            etcdctl.raise_if_denied(component, etcdctl.whole(component, directory), reason)
            raise FormulaError(f"cannot acquire the restart lock: {reason}")
        try:
            who, answered = etcdctl.get(component, key, directory).get(key) or "somebody", time.monotonic()
        except CommandExecutionError as exc:
            log_ignored(exc)
            if time.monotonic() - answered > SILENCE_S:
                raise FormulaError(f"cannot acquire the restart lock: {exc}") from exc
        if time.monotonic() >= deadline:
            raise LockHeld(
                f"{who} still holds the restart lock after {timeout_s} s. Wait until that run has ended; a run that was "
                f"killed releases the lock within {component['turn']['ttl_s']} s"
            )
        if who != shown:
            shown = who
            service.tell(component["name"], "turn", f"waits for the restart lock, which {who} holds")
