"""
Run an orchestration and report on it while it runs.

Salt's orchestration prints nothing before it ends, but the master's event bus has its events. ``run`` starts the orchestration
in a process of its own, reads the bus, prints a line for each step, and leaves the record on the master.
"""

import contextlib
import glob
import json
import multiprocessing
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from typing import Any

import salt.client
import salt.runner
import salt.utils.event
import salt.utils.jid

from k8s_core.errors import ConfigError, suppress
from k8s_core.master import runs
from k8s_core.master.pki import workers
from k8s_core.master.report import output, summary
from k8s_core.master.report.record import JOB, Data, Record, line
from k8s_core.model.config import clusters
from k8s_core.model.config.schema import PILLAR
from k8s_core.node.rollout import inventory
from k8s_core.system import pillar as pillar_of_master
from k8s_core.system.loader import __opts__, __salt__
from k8s_core.system.pki import expiry

ORCHESTRATIONS = "kubernetes_controller.orchestrate"
MARK = "kubernetes_controller/rollout"
PKI_DIR = "/srv/kubernetes_controller/pki"
QUIET_S = 15  # without a line, until one says what is being waited for
BUS_S = 10
# What a run may have other values for: these reach the controllers, or only the master needs them.
FOR_ONE_RUN = {"rollout", "pki", "admin", "backups", "worker"}


def run(
    sls: str,
    what: str,
    pillar: dict[str, Any] | None,
    test: bool | None,
    answer_of: Callable[[Data], str] | None = None,
    **options: Any,
) -> Data:
    """
    Run an orchestration and report on it. Returns the record (dict).

    sls
        Its name below ``kubernetes_controller.orchestrate``.
    what
        The word for it in what the operator reads, for instance ``renewal``.
    pillar, test
        As for ``state.orchestrate``. The pillar names the cluster if the master has several.
    answer_of
        What makes the text at the end, which then has standard output for itself (default: the summary, after the lines).
    options
        Its arguments (``runs.ARGUMENTS``).
    """
    jid, pillar = salt.utils.jid.gen_jid(__opts__), pillar or {}
    record = Record(jid, bool(__opts__.get("test") if test is None else test), what=what)
    cluster = pillar.get(clusters.CLUSTER)
    try:
        _refuse_unheard(pillar)
        values = {**runs.parse(pillar, **options), "jid": jid, "test": test}
        pillar_of_master.choose(cluster)
    except ConfigError as exc:  # nobody knows whose record it would be
        record.end({"error": str(exc)})
        output.show(output.printable((answer_of or summary.summary)(record.data)))
        return record.data
    # Without a value for test, Salt would look for one in the master's pillar.
    arguments = {"mods": f"{ORCHESTRATIONS}.{sls}", "pillar": {**pillar, runs.RUN: values}, "test": record.data["test"]}
    record.data["turn"] = "" if record.data["test"] else "another run"
    with output.Sink(output.record_dir(), record, aside=answer_of is not None) as sink, Signals() as signals:
        sink.lines([f"{what} {jid}{f' of {cluster}' if cluster else ''}, all times UTC. Ctrl-C stops it after the current step."])
        with _one_at_a_time(record, sink, signals):
            if not record.data["test"]:
                sink.lines(record.synced({kind: __salt__[f"saltutil.sync_{kind}"]() for kind in inventory.KINDS}))
            pillar_of_master.forget([__opts__["id"]])  # so that the orchestration gets the master's present pillar
            reason = "Another run still changes this cluster." if record.data["turn"] else runs.STOPPED
            answer = (
                {"error": f"{reason} Nothing was started."} if signals.seen else _watch(jid, arguments, record, sink, signals)
            )
            runs.clear_stop(jid)
            sink.lines(record.end(answer, stopped=bool(signals.seen)))
            nodes = [node for node in record.data["nodes"] if node not in record.jobs.silent | record.jobs.owing]
            told = record.certificates if record.data["result"] == "ok" else {}  # else something may have changed since
            record.data["certificates"] = _certificates([node for node in nodes if node not in told], told)
            if record.data["result"] in ("failed", "stopped") and not record.data["test"]:
                record.data["api_down"] = _api_down(nodes)
            sink.save()
        sink.answer((answer_of or summary.summary)(record.data))
    return record.data


@contextlib.contextmanager
def _one_at_a_time(record: Record, sink: output.Sink, signals: "Signals") -> Iterator[None]:
    """
    Let one run after another change this cluster. Test runs change nothing, and need not wait.

    The process of the orchestration holds the lock, too, and so keeps it if this one is killed.
    """

    def wait(holder: str) -> bool:
        if holder != record.data["turn"]:
            record.data["turn"] = holder
            sink.lines([line(time.time(), "master", f"waits for {holder} to end. Ctrl-C gives up.")])
        return not signals.seen

    holder = f"the {record.data['what']} of {record.data['started']}"
    handle = None if record.data["test"] else runs.lock(sink.directory, holder, wait)
    if handle or not signals.seen:
        record.data["turn"] = ""
        sink.save()
    with handle or contextlib.nullcontext():
        yield


def _refuse_unheard(pillar: dict[str, Any]) -> None:
    """Raise ConfigError if values that are given for one run would reach no controller."""
    if unheard := sorted({*pillar.get(PILLAR, {})} - FOR_ONE_RUN):
        names = ", ".join(f"{PILLAR}:{key}" for key in unheard)
        said = (
            f"pillar={{...}}: {names} would not reach the controllers: of the values for one run, they get only those below "
            f"{PILLAR}:rollout. Write it into the pillar. `salt-run k8s_rollout.plan` shows what it changes."
        )
        raise ConfigError([said])


def joined(name: str, address: str, record: Data) -> str:
    """Return what an operator reads at the end whose worker, of this name and address, can join."""
    if record["result"] != "ok" or record["test"]:
        return summary.summary(record)
    guide = workers.guide({"directory": output.place("pki", "directory", PKI_DIR)}, name, address)
    return "\n\n".join([guide, *record["warnings"]])


def _watch(jid: str, arguments: dict[str, Any], record: Record, sink: output.Sink, signals: "Signals") -> dict[str, Any]:
    """Run the orchestration in a process of its own, and tell what the bus tells; return the orchestration's answer."""
    fork = multiprocessing.get_context("fork")
    ours, theirs = fork.Pipe()
    process = fork.Process(target=_orchestrate, args=(ours, theirs, sink.log, jid, arguments))
    process.start()  # before the bus is open: a connection is not to be shared with a child
    theirs.close()
    record.data["pids"] += [process.pid] if process.pid else []
    with salt.utils.event.get_event("master", opts=__opts__, listen=False) as bus:  # else it would connect without a timeout
        follow = _follower(bus, jid, record, sink)
        if not (bus.connect_pub(timeout=BUS_S) and follow("start", BUS_S)):
            ours.close()
            process.join()
            return {"error": "The salt-master's event bus does not answer, so nothing was started. Does salt-master run?"}
        ours.send("go")
        stopping = False
        while process.is_alive() and not ours.poll():
            follow()
            if signals.seen and not stopping:
                stopping = True
                sink.lines([line(time.time(), "master", "stopping: the current step finishes, and no other step starts")])
                runs.request_stop(jid)
                __salt__["state.soft_kill"](jid)
        try:
            answer = json.loads(ours.recv_bytes()) if ours.poll() else None
        except EOFError:
            answer = None
        process.join(BUS_S)
        follow("end", BUS_S)
    see = f"; {sink.log} may tell why" if sink.log != os.devnull else ""
    return answer or {"error": f"The orchestration's process ended without an answer (status {process.exitcode}){see}."}


def _follower(bus: Any, jid: str, record: Record, sink: output.Sink) -> Callable[..., bool]:
    """
    Return a function that takes the next event, if one comes within a moment.

    Given a mark, it sends that to the bus and takes events until it comes back (True): then none before it was lost.
    """

    def follow(mark: str | None = None, timeout_s: float = 0) -> bool:
        tag, until, event = f"{MARK}/{jid}/{mark}", time.monotonic() + timeout_s, None
        while True:
            if mark and not event:
                with suppress(Exception):  # whatever Salt raises if the master is gone
                    bus.fire_event({"jid": jid}, tag)
            event = bus.get_event(wait=0.2, full=True)
            if event and event["tag"] == tag:
                return True
            if event:
                sink.lines(record.note(event["tag"], event["data"], time.time()))
            else:
                sink.lines(record.still(time.time()) if sink.quiet_s() > QUIET_S else [])
                time.sleep(0.05)  # a bus that is gone answers at once
            if time.monotonic() >= until:
                return False

    return follow


def _orchestrate(watcher: Connection, conn: Connection, log: str, jid: str, arguments: dict[str, Any]) -> None:
    """The orchestration's process. It has a session of its own, so that no terminal can take it away."""
    watcher.close()  # that of the other process; with it open here, the end of that process would not show
    os.setsid()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)
    for descriptor, (path, flags) in enumerate([(os.devnull, os.O_RDONLY), *[(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND)] * 2]):
        os.dup2(os.open(path, flags, 0o600), descriptor)
    _announce_jobs(jid)
    with suppress(EOFError):
        conn.recv()
        # An event for each state of the orchestration, straight to the bus; Salt holds them back for what is local.
        opts = {**__opts__, "state_events": True, "local": False, "master_uri": None}
        try:
            with salt.runner.RunnerClient(opts) as client:
                found = client.functions["state.orchestrate"](orchestration_jid=jid, **arguments)
            answer = {"states": next(iter(found["data"].values())), "retcode": found["retcode"]}
        except Exception as exc:  # noqa: BLE001 (whatever it is, the operator is to read it)
            answer = {"error": f"{type(exc).__name__}: {exc}"}
        with suppress(OSError):
            conn.send_bytes(json.dumps(answer, default=str).encode())


def _announce_jobs(run: str) -> None:
    """
    Tell the bus the id of each job that this process publishes, before it does. Other runs have jobs on the same minions at the
    same time, and Salt's own events do not tell whose a job is.
    """
    publish = salt.client.LocalClient.pub

    def announced(client: salt.client.LocalClient, *arguments: Any, jid: str = "", **options: Any) -> Any:
        jid = jid or salt.utils.jid.gen_jid(client.opts)
        with suppress(Exception), salt.utils.event.get_event("master", opts=client.opts, listen=False) as bus:
            bus.fire_event({"type": JOB, "jid": jid}, f"salt/run/{run}/args")
        return publish(client, *arguments, jid=jid, **options)

    salt.client.LocalClient.pub = announced


class Signals:
    """
    While it lasts, SIGINT and SIGTERM are only counted, and SIGHUP (a closed terminal) is ignored.

    If Salt runs the runner in a thread, it handles signals itself.
    """

    def __init__(self) -> None:
        self.seen = 0
        self._kept: dict[int, Any] = {}

    def __enter__(self) -> "Signals":
        if threading.current_thread() is threading.main_thread():
            for number, handler in ((signal.SIGINT, self._count), (signal.SIGTERM, self._count), (signal.SIGHUP, signal.SIG_IGN)):
                self._kept[number] = signal.signal(number, handler)
        return self

    def __exit__(self, *_exception: object) -> None:
        for number, handler in self._kept.items():
            signal.signal(number, handler)

    def _count(self, *_arguments: object) -> None:
        self.seen += 1


def _api_down(nodes: list[str]) -> list[str]:
    """Return the controllers that have an API server, unless one of them is ready. A silent one does not count."""
    responses: dict[str, Any] = {}
    with suppress(Exception):  # the run has ended, and its result is to be told
        responses = __salt__["salt.execute"](nodes, "k8s_controller.serving", tgt_type="list", timeout=BUS_S) if nodes else {}
    return [] if True in responses.values() else [node for node in nodes if responses.get(node) is False]


def _certificates(nodes: list[str], told: dict[str, Any]) -> dict[str, Any]:
    """
    Return the certificates of minions and of the ``master``: {minion: {component: what ``expiry.ends`` returned}}.

    nodes
        Minions (list) to ask, after everything else. Of one that does not answer nothing is known.
    told
        What others have told by themselves.
    """
    found: dict[str, Any] = {}
    with suppress(Exception):  # a rollout is not to fail on this
        found = __salt__["salt.execute"](nodes, "k8s_certificate.expiry", tgt_type="list", timeout=BUS_S) if nodes else {}
    answers = told | {node: said for node, said in found.items() if node in nodes}
    found = {node: expiry.judged(said) for node, said in answers.items() if isinstance(said, dict)}
    with suppress(Exception):
        root = output.place("pki", "directory", PKI_DIR)
        of_workers = glob.glob(workers.share({"directory": "."}, "*"), root_dir=root)
        parts = {os.path.normpath(part): expiry.ends(f"{root}/{part}") for part in ("authorities", "admin", *of_workers)}
        found["master"] = {part: files for part, files in parts.items() if files}
    return found
