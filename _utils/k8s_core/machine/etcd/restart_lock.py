"""The restart lock: the right to interrupt something that serves. One holder per cluster, by a lock in etcd."""

import contextlib
from collections.abc import Iterator

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.machine.clients import etcdctl, progress
from k8s_core.machine.etcd import quota
from k8s_core.model.config.types import Component
from k8s_core.model.etcd import space
from k8s_core.model.util import messages
from k8s_core.system import run, waiting
from k8s_core.system.waiting import Deadline

POLL_S = 5  # between two looks at who holds the restart lock
SILENCE_S = 45  # an etcd that elects a leader, or a member that starts, is back before


class LockHeld(FormulaError):
    """Another controller has the restart lock."""


class LockLost(FormulaError):
    """The lease of the restart lock has expired, so another controller may have it."""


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

        etcd is asked, because a controller that was frozen goes on before the program notices that its lease has expired. Where
        etcd cannot be asked, a program that outlives another lease still holds the lock.
        """
        exists = True
        for _ in waiting.attempts(self._component["turn"]["ttl_s"] + POLL_S, 1):
            with suppress(CommandExecutionError):
                exists = self.runs() and self.key in etcdctl.get(self._component, self.key, self._directory)
                break
        if not (exists and self.runs()):
            raise LockLost(
                "the restart lock was lost (was this controller frozen, or cut off from etcd?), so nothing was interrupted. Run "
                "this again."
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
    Acquire the restart lock within the pillar's timeout, and tell the master meanwhile who holds it. Raises FormulaError.

    The returned program holds the lock until it exits, which it does if this controller is cut off from etcd until the lease
    expires. ``directory`` is the prepared generation during an adoption, when nothing is live yet.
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
            advice = messages.override("lock")
        elif any(usage.full for usage in quota.ask(component)):
            advice = f"A full etcd cannot store a lock. {space.ADVICE} {messages.override('lock')}"
        else:
            advice = etcdctl.MUST_ANSWER
        raise FormulaError(f"{exc}; nothing was touched. {advice}") from exc
    return holder


def _wait_for_lock(component: Component, candidate: Holder, directory: str | None) -> str:
    """Wait until ``candidate`` holds the lock, and return its key. After the deadline, raise FormulaError with the reason."""
    timeout_s, key = component["turn"]["timeout_s"], f"{component['turn']['key']}-holder"
    deadline, silence, shown, owner = Deadline(timeout_s), Deadline(SILENCE_S), "", "somebody"
    while True:
        line = candidate.line(min(POLL_S, deadline.left_s))
        if line:
            return line.strip()
        if line is not None or not candidate.runs():
            reason = candidate.end() or "no reason given"
            etcdctl.raise_if_denied(component, etcdctl.whole(component, directory), reason)
            raise FormulaError(f"cannot acquire the restart lock: {reason}")
        try:
            owner = etcdctl.get(component, key, directory).get(key) or "somebody"
            silence.restart()
        except CommandExecutionError as exc:
            log_ignored(exc)
            if silence.is_over():
                raise FormulaError(f"cannot acquire the restart lock: {exc}") from exc
        if deadline.is_over():
            raise LockHeld(
                f"{owner} still holds the restart lock after {timeout_s} s. Wait until that run has finished; a run that was "
                f"killed releases the lock within {component['turn']['ttl_s']} s"
            )
        if owner != shown:
            shown = owner
            progress.tell(component["job"], component["name"], "turn", f"waits for the restart lock, which {owner} holds")
