"""Runs jobs on minions. This is the only module that publishes jobs and reads the master's event bus."""

import collections
import contextlib
import logging
import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar

import salt.client
import salt.exceptions
import salt.utils.event

from k8s_core.errors import FormulaError
from k8s_core.master.minions import minion_keys
from k8s_core.master.minions.remote import Replies
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.controllers.status import PROGRESS
from k8s_core.model.runs.call import Call
from k8s_core.model.runs.view import DEPLOYED, VIEW, View
from k8s_core.system.run import last_line

log = logging.getLogger(__name__)

CONNECT_S = 10
# These three are minimums, which the master's ``timeout`` can raise. For BUSY_S, ``gather_job_timeout`` is added to that.
FIRST_CONTACT_S = 11  # the timeout for a minion that has sent no event in this run
BUSY_S = 20  # the timeout for a minion that has sent an event
PROBE_S = 5  # how long a job may be quiet before its minion is asked whether the job still runs
POLL_S = 0.2
QUEUE = 9  # how many other state runs, such as a scheduled highstate, a job waits for. With True, Salt would not wait.
Value = TypeVar("Value")
Event = tuple[str, Mapping[str, Any]]
NO_MASTER = "Cannot reach the salt-master. Check that it runs, and that its disk is not full."


@dataclass
class _Wait:
    """Tracks the wait for one minion's response."""

    idle_s: float = 0  # since the last sign that the job runs
    probes: int = 0  # since that sign
    denials: int = 0  # probes that found no such job


@dataclass
class Transport:
    """
    Publishes jobs and waits for their responses. It connects to the salt-master on first use.

    ``on_progress`` is called with a minion and its progress event. ``on_wait`` is called several times a second with the minions
    that have not responded yet, and a description of their activity.
    """

    opts: Mapping[str, Any]
    saltenv: str | None = None
    pillarenv: str | None = None
    on_progress: Callable[[str, Mapping[str, Any]], None] = lambda minion, event: None
    on_wait: Callable[[Sequence[str], str], None] = lambda minions, activity: None
    view: View = field(default_factory=DEPLOYED.copy)  # which configuration the controllers use
    limit_s: float = math.inf  # for each job; a minion that exceeds it counts as silent
    silent: set[str] = field(default_factory=set)  # minions that did not respond; later jobs skip them
    alive: set[str] = field(default_factory=set)
    _listeners: dict[str, Callable[[Mapping[str, Any]], None]] = field(default_factory=dict)
    _backlogs: dict[str, collections.deque[Event]] = field(default_factory=dict)  # events kept during ``meanwhile``, by job
    _client: Any = None
    _bus: Any = None

    @property
    def environment(self) -> dict[str, str]:
        """Return the ``saltenv`` and ``pillarenv`` that the operator named. Without them, each minion uses its own."""
        return {key: value for key, value in (("saltenv", self.saltenv), ("pillarenv", self.pillarenv)) if value}

    def ask(
        self,
        minions: Iterable[str],
        call: Call[Value],
        activity: str = "",
        timeout_s: float = 0,
        give_up: Callable[[], bool] = lambda: False,
        meanwhile: Callable[[], object] = lambda: None,
    ) -> Replies[Value]:
        """Run one of the formula's functions on minions. The other arguments are those of ``call``."""
        asked, options = [*minions], {"args": [*call.args], "kwargs": call.kwargs, **self.environment}
        view = [] if self.view == DEPLOYED or call.module == "k8s_node" else [self.view]  # a node has no configuration
        responses = self.call(
            asked, f"{call.module}.run", call.function, options, *view,
            activity=activity, timeout_s=timeout_s, give_up=give_up, meanwhile=meanwhile,
        )  # fmt: skip
        results = {name: own["value"] for name, own in responses.items() if isinstance(own, dict) and "value" in own}
        failures = {name: _failure(str(own)) for name, own in responses.items() if name not in results}
        return Replies(asked, results, failures)

    def call(
        self,
        minions: Iterable[str],
        function: str,
        *arguments: Any,
        activity: str = "",
        timeout_s: float = 0,
        give_up: Callable[[], bool] = lambda: False,
        meanwhile: Callable[[], object] = lambda: None,
        repeatable: bool = True,
        **keywords: Any,
    ) -> dict[str, object]:
        """
        Call a function of Salt's, and return the responses by minion. A minion that does not respond is left out.

        The call waits as long as the job runs, or until ``give_up`` returns True. ``timeout_s`` overrides the timeout for a
        minion's first event. ``meanwhile`` is called once the job is published, and may run other jobs concurrently.
        A ``repeatable`` job, whose function must be idempotent, is sent again to a minion that missed it.
        """
        targets = self._reachable(minions)
        if not targets:
            meanwhile()
            return {}
        self._connect()
        waits, responses = {minion: _Wait() for minion in targets}, dict[str, Any]()
        jid = self._publish(targets, function, arguments, keywords)
        jids, probes, clock = dict.fromkeys(targets, jid), set[str](), time.monotonic()
        total_s, self._backlogs[jid] = 0.0, collections.deque()
        try:
            meanwhile()
        finally:
            backlog = self._backlogs.pop(jid)
        while waits and (backlog or not give_up()):
            tag, data = backlog.popleft() if backlog else self._next_event()
            minion, job = str(data.get("id")), str(data.get("jid"))
            if job in self._backlogs:
                self._backlogs[job].append((tag, data))
            if minion in waits:
                self.alive.add(minion)
                if tag == f"salt/job/{jids[minion]}/ret/{minion}":
                    responses[minion] = data.get("return")
                    del waits[minion]
                elif job in probes and tag == f"salt/job/{job}/ret/{minion}":
                    running = isinstance(data.get("return"), dict) and data["return"]
                    waits[minion] = _Wait() if running else replace(waits[minion], denials=waits[minion].denials + 1)
                elif tag == f"salt/minion/{minion}/start":  # after a boot, it has most likely missed the job
                    waits[minion] = _Wait(denials=1)
                    probes.add(self._publish([minion], "saltutil.find_job", [jids[minion]], {}))
                elif tag in self._listeners and isinstance(data.get("data"), dict):
                    self._listeners[tag](data["data"])
                    waits[minion] = _Wait()
                elif job == jids[minion] or (tag == PROGRESS and self._take_progress(minion, data, jids[minion])):
                    waits[minion] = _Wait()
            if tag and time.monotonic() - clock < POLL_S:  # otherwise each event would cost a pass over all minions
                continue
            # Time in which this process was suspended does not count against a minion.
            elapsed_s, clock = min(time.monotonic() - clock, 1.0), time.monotonic()
            total_s += elapsed_s
            is_overdue = total_s > max(self.limit_s, self._client.opts["timeout"])
            for minion, wait in list(waits.items()):
                wait.idle_s += elapsed_s
                # The minion missed the job, for example after a restart of the master.
                if repeatable and wait.denials == 2 and jids[minion] == jid:
                    jids[minion], waits[minion] = self._publish([minion], function, arguments, keywords), _Wait()
                elif wait.idle_s > self._timeout_s(minion, timeout_s) or is_overdue:
                    self.silent.add(minion)
                    del waits[minion]
            probes.update(self._probe(waits, jids, timeout_s))
            self.on_wait(list(waits), activity)
        return {minion: responses[minion] for minion in targets if minion in responses}

    def apply(self, minions: Sequence[str], sls: Sequence[str], pillar: Mapping[str, Any], test: bool) -> dict[str, Any]:
        """Apply SLS, and return the response of each minion; None for one that does not respond."""
        keywords: dict[str, Any] = {"pillar": {**pillar, VIEW: self.view}, "test": test, "queue": QUEUE, **self.environment}
        # Salt refuses any state run while the pillar does not render. The formula's own SLS then use a stored copy.
        if all(name.partition(".")[0] == PILLAR for name in sls) and self.view != {"source": "pillar"}:
            keywords["force"] = True
        responses = self.call(minions, "state.sls", ",".join(sls), repeatable=False, **keywords)
        return {minion: responses.get(minion) for minion in minions}

    @contextlib.contextmanager
    def listening(self, tag: str, listener: Callable[[Mapping[str, Any]], None]) -> Iterator[None]:
        """Call ``listener`` with the data of each event with this tag that a minion sends during its job."""
        self._listeners[tag] = listener
        try:
            yield
        finally:
            del self._listeners[tag]

    @contextlib.contextmanager
    def limited(self, seconds: float) -> Iterator[None]:
        """
        Limit the wait for each job to ``seconds``, even if the job still runs.

        If the master's ``timeout`` is longer, that is the limit.
        """
        previous, self.limit_s = self.limit_s, seconds
        try:
            yield
        finally:
            self.limit_s = previous

    def close(self) -> None:
        for connection in filter(None, (self._bus, self._client)):
            connection.destroy()
        self._bus = self._client = None

    def _reachable(self, minions: Iterable[str]) -> list[str]:
        """Return the minions that can respond, leaving out those that were silent before or have no accepted key."""
        targets = [minion for minion in minions if minion not in self.silent]
        if not self.opts.get("order_masters") and not self.alive.issuperset(targets):  # a syndic has its minions' keys itself
            accepted = minion_keys.known(self.opts).get("minions")
            self.silent.update({*targets}.difference(targets if accepted is None else accepted))
        return [minion for minion in targets if minion not in self.silent]

    def _timeout_s(self, minion: str, first_contact_s: float) -> float:
        settings = self._client.opts
        if minion in self.alive:
            return float(max(BUSY_S, settings["timeout"] + settings["gather_job_timeout"]))
        return first_contact_s or float(max(FIRST_CONTACT_S, settings["timeout"]))

    def _probe(self, waits: Mapping[str, _Wait], jids: Mapping[str, str], first_contact_s: float) -> list[str]:
        """Ask the minions that have been quiet whether their job still runs. Return the job IDs of these probes."""
        quiet: dict[str, list[str]] = {}
        for minion, wait in waits.items():
            # Each probe starts a process. A minion that gets probes faster than it responds never finishes its job.
            timeout_s = self._timeout_s(minion, first_contact_s)
            interval_s = max(PROBE_S, min(self._client.opts["timeout"], timeout_s) / 3, timeout_s / 4)
            if wait.idle_s > (wait.probes + 1) * interval_s:
                wait.probes += 1
                quiet.setdefault(jids[minion], []).append(minion)
        return [self._publish(minions, "saltutil.find_job", [jid], {}) for jid, minions in quiet.items()]

    def _take_progress(self, minion: str, data: Mapping[str, Any], jid: str) -> bool:
        """
        Pass on a progress event unless it belongs to another job, and return whether it was passed on.

        An event without a job ID is accepted, because a minion that runs jobs in threads cannot name the job.
        """
        event = data.get("data")
        if not isinstance(event, dict) or str(event.get("job") or jid) != jid:
            return False
        self.on_progress(minion, event)
        return True

    def _connect(self) -> None:
        if self._bus:
            return
        with _master_errors():
            self._client = salt.client.get_local_client(self.opts["conf_file"])
            # With listen=True, Salt would connect without a timeout.
            self._bus = salt.utils.event.get_event("master", opts=self._client.opts, listen=False)
            connected = self._bus.connect_pub(timeout=CONNECT_S)
        if not connected:
            self.close()
            raise FormulaError(NO_MASTER)

    def _publish(self, minions: Sequence[str], function: str, arguments: Sequence[Any], keywords: Mapping[str, Any]) -> str:
        with _master_errors():
            job = self._client.run_job(list(minions), function, list(arguments), "list", kwarg=dict(keywords), start_event=True)
        if not job:
            raise FormulaError(f"The salt-master did not publish {function} for {', '.join(minions)}. Check its log.")
        log.debug("Job %s: %s on %s", job["jid"], function, ", ".join(minions))
        return str(job["jid"])

    def _next_event(self) -> Event:
        began = time.monotonic()
        with _master_errors():
            event = self._bus.get_event(wait=POLL_S, full=True)
        if not event:
            time.sleep(max(0.0, began + POLL_S - time.monotonic()))  # a bus that is gone returns at once
            return "", {}
        return event["tag"], event["data"] if isinstance(event["data"], dict) else {}


def _failure(text: str) -> str:
    """Return the whole message of a FormulaError, and the last line of anything else, such as a traceback."""
    return text.removeprefix("ERROR: ") if text.startswith("ERROR: ") else last_line(text)


@contextlib.contextmanager
def _master_errors() -> Iterator[None]:
    try:
        yield
    except (salt.exceptions.SaltException, OSError) as exc:
        raise FormulaError(f"{NO_MASTER} ({exc})") from exc
