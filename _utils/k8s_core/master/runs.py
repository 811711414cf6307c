"""
A run of an orchestration, whoever starts it: its arguments, the lock of its cluster, and the request to stop it.

The runner takes the lock itself and passes the arguments below ``RUN``. For ``state.orchestrate``, ``begin`` does both.
"""

import fcntl
import inspect
import logging
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from types import FrameType
from typing import Any, TextIO

import salt.state
import salt.utils.args

from k8s_core.errors import ConfigError, suppress
from k8s_core.master.report.record import utc
from k8s_core.model import arguments
from k8s_core.model.config.rows import Config
from k8s_core.model.config.schema import PILLAR
from k8s_core.system import files, pillar
from k8s_core.system.loader import __context__, __opts__, __pillar__

log = logging.getLogger(__name__)

RUN = "kubernetes_controller_run"
# What an orchestration takes from the top of ``pillar={...}``: parser and default.
ARGUMENTS: dict[str, tuple[arguments.Parser, Any]] = {
    "scheduled": (arguments.boolean, False),
    "force": (arguments.boolean, False),
    "authority": (arguments.names, None),
    "until": (arguments.until, None),
    "overlap": (arguments.boolean, True),
    "confirm": (arguments.boolean, False),
    "evict": (arguments.text, None),
    "ignore_pods": (arguments.boolean, False),
}
DEFAULTS = {"jid": "", "test": None, **{name: default for name, (_, default) in ARGUMENTS.items()}}
POLL_S = 0.2
STOPPED = "Stopped, as requested."


class Stopped(Exception):
    """A long step of a run has ended early, as the operator asked."""


def parse(overrides: Mapping[str, Any], **options: Any) -> dict[str, Any]:
    """Return the arguments among the keys of ``pillar={...}``, with a command's own ``options``. Raises ConfigError."""
    values = {name: value for name, value in overrides.items() if name in ARGUMENTS and value is not None}
    values = arguments.parse({name: parser for name, (parser, _) in ARGUMENTS.items()}, values)
    if conflicts := [name for name in values if options.get(name, values[name]) != values[name]]:
        raise ConfigError([f"pillar: {name} is an argument of this command. Pass it as {name}=…" for name in conflicts])
    return values | options


def current() -> dict[str, Any]:
    """Return the arguments of this run. ``test`` is False only if the operator said so."""
    return {**DEFAULTS, **(__pillar__.get(RUN) or __context__.get(RUN) or {})}


def begin(cfg: Config) -> dict[str, Any]:
    """Return the arguments of the orchestration that is being rendered, or ``errors``. Waits until it has the run lock."""
    if RUN not in __pillar__ and RUN not in __context__:
        try:
            values = _from_orchestrate()
        except ConfigError as exc:
            return {"errors": [*exc.errors, "Nothing was started."]}
        if not __opts__["test"]:
            _lock_state_run(cfg["rollout"]["record_dir"])
        __context__[RUN] = values
    return current()


def passed(merged: Mapping[str, Any], stored: Mapping[str, Any], typed: Mapping[str, Any]) -> dict[str, Any]:
    """
    Return the part of a run's pillar that its caller passed. Salt merges that into the stored pillar without a trace.

    typed
        ``pillar={...}`` of the command line, if there is one. Only that shows a value that equals the stored one.
    """
    return {name: value for name, value in merged.items() if value != stored.get(name) or value == typed.get(name)}


def _from_orchestrate() -> dict[str, Any]:
    positional, keywords = salt.utils.args.parse_input(__opts__.get("arg") or [], condition=False)
    typed = keywords["pillar"] if isinstance(keywords.get("pillar"), dict) else {}
    if str(keywords.get("mods") or next(iter(positional), "")).startswith(f"{PILLAR}."):  # a site's own SLS has its own keys
        arguments.parse({"pillar": arguments.overrides}, {"pillar": typed})
    merged = {name: __pillar__.get(name) for name in ARGUMENTS if name in __pillar__}
    return {**parse(passed(merged, pillar.present_pillar(), typed) if merged else {}), "test": keywords.get("test")}


# -- the lock ---------------------------------------------------------------------------------------------------------


def lock(directory: str, holder: str, wait: Callable[[str], bool]) -> TextIO | None:
    """
    Take the run lock of a cluster. It is held until the file is closed, in this process and in all that were forked from it.

    directory
        The cluster's ``rollout:record_dir``.
    holder
        This run, in words, for those that wait.
    wait
        Called again and again with the words of the run that has the lock. False gives up.

    Returns None if it gave up, if the orchestration that called this run has the lock, and if there can be no lock, as on a full
    disk: a repair goes on without one.
    """
    if (owner := _owners().get(directory)) and owner in _stack(inspect.currentframe()):
        return None
    try:
        os.makedirs(directory, mode=0o700, exist_ok=True)
        handle = open(f"{directory}/running", "a+", encoding="utf-8", opener=files.private)  # noqa: SIM115 (the caller closes it)
    except OSError as exc:
        log.warning("Cannot create the run lock in %s: %s", directory, exc.strerror)
        return None
    while True:
        with suppress(BlockingIOError):
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
            break
        handle.seek(0)
        if not wait(handle.read() or "another run"):
            handle.close()
            return None
        time.sleep(POLL_S)
    with suppress(OSError):
        handle.truncate(0)
        os.write(handle.fileno(), f"{holder} (process {os.getpid()})".encode())
    return handle


def _lock_state_run(directory: str) -> None:
    """
    Hold the lock until the state run that called this function ends.

    No last state can release it: failhard and soft_kill skip that, and the process of a reactor lives on. So a thread waits until
    the function that owns the run's HighState has returned.
    """
    owner = next(filter(_owns_highstate, _stack(inspect.currentframe())), None)
    if owner is None:  # the SLS is only rendered
        return
    holders: set[str] = set()

    def wait(holder: str) -> bool:
        if holder not in holders:
            holders.add(holder)
            log.warning("Waiting for %s to end", holder)
        return True

    handle, thread = lock(directory, f"the orchestration of {utc(time.time())}", wait), threading.get_ident()

    def release(handle: TextIO) -> None:
        with handle:
            while owner in _stack(sys._current_frames().get(thread)):
                time.sleep(POLL_S)
            del owners[directory]

    if handle:
        owners = _owners()
        owners[directory] = owner
        threading.Thread(target=release, args=(handle,), daemon=True).start()


def _owners() -> dict[str, FrameType]:
    """Return the state runs of this thread that hold a lock, by its directory. The thread keeps them, as the core is reloaded."""
    return vars(threading.current_thread()).setdefault(RUN, {})


def _owns_highstate(frame: FrameType) -> bool:
    return any(type(value) is salt.state.HighState for name, value in frame.f_locals.items() if name != "self")


def _stack(frame: FrameType | None) -> Iterator[FrameType]:
    while frame:
        yield frame
        frame = frame.f_back


# -- a stop -----------------------------------------------------------------------------------------------------------


def request_stop(jid: str) -> None:
    """Ask a run to stop. Unlike the request of ``state.soft_kill``, this one outlives the state runs within it."""
    with suppress(OSError):  # on a full disk, soft_kill alone has to do
        os.makedirs(os.path.dirname(_stop_file(jid)), mode=0o700, exist_ok=True)
        os.close(os.open(_stop_file(jid), os.O_WRONLY | os.O_CREAT, 0o600))


def clear_stop(jid: str) -> None:
    with suppress(OSError):
        os.unlink(_stop_file(jid))


def stop_requested() -> bool:
    """Tell whether this run was asked to stop."""
    jid = current()["jid"]
    return bool(jid) and os.path.exists(_stop_file(jid))


def _stop_file(jid: str) -> str:
    return os.path.join(__opts__["cachedir"], "kubernetes_controller", f"stop-{jid}")
