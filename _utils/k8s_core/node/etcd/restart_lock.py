"""The restart lock: the right to interrupt something that serves. One holder per cluster, by a lock in etcd."""

import contextlib
import time
from collections.abc import Iterator

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.model import messages
from k8s_core.model.config.types import Component
from k8s_core.model.etcd import space
from k8s_core.node.clients import etcdctl, progress
from k8s_core.node.etcd import quota
from k8s_core.system import observations, run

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
                observations.pause(1)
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
            way = f"A full etcd has no room for a lock. {space.ADVICE} {messages.override('turn')}"
        else:
            way = etcdctl.must_answer()
        raise FormulaError(f"{exc}; nothing was touched. {way}") from exc
    return holder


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
            progress.tell(component["job"], component["name"], "turn", f"waits for the restart lock, which {who} holds")
