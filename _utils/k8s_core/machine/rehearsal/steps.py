"""Run the steps of a rehearsal: data, etcd, API server, controller manager and scheduler, and the checks."""

import contextlib
import functools
import math
import os
import shutil
import time
from collections.abc import Callable, Iterator, Sequence

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.machine.clients import apiserver, etcdctl, progress, readiness
from k8s_core.machine.clients.etcdctl import Access
from k8s_core.machine.cluster import encrypted, identity
from k8s_core.machine.etcd import quota, snapshot
from k8s_core.machine.generation import adoption, disk, enforcement, live, store
from k8s_core.machine.probe import gate, storage
from k8s_core.machine.rehearsal import baseline, exercises, outside, release, sandbox, stamps, verdict
from k8s_core.machine.rehearsal.exercises import ExerciseFailed
from k8s_core.machine.rehearsal.questions import Inquiry, Live
from k8s_core.machine.rehearsal.verdict import Rehearsed
from k8s_core.model.checks import impact
from k8s_core.model.config import schema
from k8s_core.model.config.derive import election
from k8s_core.model.config.schema import API, API_CLIENTS, MANAGER, ORDER, SCHEDULER
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.controllers.status import same_data
from k8s_core.model.util import messages
from k8s_core.model.util.units import MIB
from k8s_core.system import processes, waiting
from k8s_core.system.waiting import Deadline

BASE_MIB, FOR_DATA = 2048, 4  # four processes take 700 to 900 MiB, and of some kinds several times their size
CORRECT = (
    "Correct the pillar: without the rehearsal, the cluster would fail in the same way. If the rehearsal only needs more time, "
    "raise kubernetes_controller:rollout:rehearsal:timeout_s."
)
GATEWAY_TIMEOUT = 504
BUSY = "A controller without a free processor core can cause this. Check its load, and run this again."
# No kubelet reports to the sandbox. That must not make the controller manager taint their Nodes, or evict their pods.
SILENT_KUBELETS: Settings = {"node-monitor-grace-period": "24h", "node-startup-grace-period": "24h"}
# A leader has no rival in the sandbox. With the default deadline of 10 s, it would exit whenever the machine is busy.
LONG_LEASE: Settings = {"leader-elect-lease-duration": "10m", "leader-elect-renew-deadline": "5m"}
MAKE_ROOM = "Free up space there, or set kubernetes_controller:rollout:rehearsal:directory to a disk that has room."
UNCHECKED = "The workloads were not checked against this change, because the API was down."
SLOW_S = 12  # a copy of large data takes longer to be ready; at this interval, the cause is looked for


class NoSandbox(FormulaError):
    """The machine could not run the rehearsal, so the generations were not tested."""


class LostLease(ExerciseFailed):
    def __init__(self, component: str) -> None:
        super().__init__(component, "exited because it could not renew its leader lease")


def alone(component: Component) -> Rehearsed:
    """Rehearse one component; see ``perform``."""
    passed = perform(stamps.with_neighbours(component), [component["name"]])
    for warning in passed["warnings"]:  # no state of the rehearsal's own reports them
        progress.tell(component["job"], component["name"], "rehearsal", warning)
    return passed


def perform(components: Components, names: list[str], preview: bool = False) -> Rehearsed:
    """
    Prepare the declared generations of ``names``, and rehearse them together with the live ones of the controller's other
    components.

    A ``preview`` checks the workloads whatever changes, and lets no generation skip its next rehearsal. Raises Failed if a
    component is at fault, Harmful for a loss, NoSandbox if the machine is at fault, and FormulaError for any other reason.
    """
    generations = _generations(components, names)
    with contextlib.ExitStack() as stack:
        spare, inquiry = stack.enter_context(contextlib.closing(baseline.SpareCopy(components[names[0]]))), None
        is_due = API in generations and (preview or verdict.can_harm(components, names))
        if is_due and not baseline.is_down(components[API]):
            schedulers = exercises.profiles(adoption.flags(components[SCHEDULER])) if SCHEDULER in components else []
            inquiry = Inquiry(Live(stack.enter_context(apiserver.running(components[API], generations[API]))), schedulers)

        def copy(place: str) -> str | None:
            return spare.keep(_data(components, generations, names, place))

        try:
            result, data = _rehearse(components, generations, names, copy, inquiry=inquiry)
        except ExerciseFailed as exc:
            if reason := _fails_as_live(components, generations, exc.component, spare):
                raise FormulaError(f"{exc.component}: the cluster is the cause, not the pillar. {reason}") from exc
            raise
        if inquiry and data:
            control = _live_answers(components, generations, names, inquiry, spare)
            if enforcement.only_warns(components[API], unless_chosen=not preview):
                result["warnings"] += inquiry.unenforced()
            result = verdict.judge(components[API], names, result, inquiry.answers, control)
        elif is_due and components[API]["rehearsal"]["data"] != "empty":
            result["warnings"].append(UNCHECKED)
    if not preview:
        stamps.record(components, generations, names, data)
    return result


def beside_live(component: Component, generation: str) -> None:
    """Rehearse a generation that the pillar does not declare, with the other components as they are live. See ``perform``."""
    components, name = stamps.with_neighbours(component), component["name"]
    stand_ins, generations = baseline.running(components, _generations(components, []))
    generations[name] = generation
    _rehearse(stand_ins, generations, [name], lambda place: _data(components, generations, [name], place))


def _live_answers(
    components: Components, declared: dict[str, str], names: list[str], inquiry: Inquiry, spare: baseline.SpareCopy
) -> impact.Answers:
    """Return what the running configuration answers, on the same data, to the questions that the ``declared`` one has failed."""
    api, suspects = components[API], inquiry.answers.failures
    if not suspects or declared == _generations(components, []):
        return inquiry.answers
    control = inquiry.control()
    stand_ins, generations = baseline.running(components, declared)
    needed = {name: generation for name, generation in generations.items() if control.needs_clients or name not in API_CLIENTS}
    progress.tell(api["job"], ", ".join(names), "rehearsal", "comparing with the live configuration")
    try:
        with _sandbox(stand_ins, API, spare.move_to) as held:
            _run(stand_ins, needed, [*needed], *held, inquiry=control, is_baseline=True)
    except CommandExecutionError as exc:
        reason = f"the live configuration could not be rehearsed for comparison: {str(exc).rstrip('.')}"
        is_repair = not all(adoption.pending(components[name]) or readiness.serves(components[name]) for name in declared)
        if (doubtful := suspects.keys() - inquiry.broken) and not is_repair and impact.OVERRIDE not in api["ignore"]:
            failure = f"{min(doubtful).subject} fails with this change ({suspects[min(doubtful)]})"
            advice = MAKE_ROOM if isinstance(exc, baseline.NoCopy) else "Run this again."
            raise verdict.Refused(f"{failure}, and {reason}.", advice, api["ignore"]) from exc
        return impact.Answers(unknown=dict.fromkeys(suspects, reason))
    return control.answers


def _fails_as_live(components: Components, declared: dict[str, str], name: str, spare: baseline.SpareCopy) -> str:
    """Return why the component would fail with its live generation, too; "" if it would not, or if that is not known."""
    live = _generations(components, [])
    if name not in live or not readiness.serves(components[name]):  # then the change may be meant to repair it
        return ""
    if name == API and (finding := storage.unreadable_object(components[API])):
        first = min([components[API]["minion"], *components[API]["neighbours"]])  # the same text on all controllers
        return finding.explain(first, "The live API server has the same fault")
    if API in live and _etcd_servers(components[API], live[API]).isdisjoint(_etcd_servers(components[API], declared[API])):
        return ""  # the pillar has chosen the data, so a fault of theirs is not the cluster's
    needed = {other: live[other] for other in live if other == name or other not in API_CLIENTS and name != "etcd"}
    with suppress(CommandExecutionError):
        try:
            _rehearse(components, needed, [name], spare.move_to, quiet=True)
        except ExerciseFailed as exc:
            return f"The live configuration fails the rehearsal, too: {exc}. Restart nothing. Next: `salt-run k8s_rollout.status`"
    return ""


def _etcd_servers(api: Component, generation: str) -> set[str]:
    return identity.places(disk.flags(api["home"], link=f"generations/{generation}"), "etcd-servers")


def on_snapshot(components: Components, path: str, inspect: Callable[[Access], None], names: list[str]) -> Rehearsed:
    """
    Rehearse before a restore, as ``perform`` does, but on the snapshot at ``path``, which is not modified.

    ``inspect`` is called with the access to the copy before anything writes to it.
    """
    generations = _generations(components, names)
    return _rehearse(
        components, generations, list(generations), lambda place: shutil.copy(path, f"{place}/snapshot.db"), inspect
    )[0]


@contextlib.contextmanager
def serving(
    components: Components, path: str, inspect: Callable[[Access], None], flags: Settings
) -> Iterator[tuple[Component, Access, int]]:
    """
    Run the live API server on a snapshot with other ``flags``, and check only that it is ready.

    Yields the component, the access to its etcd, and the revision at which that has all objects. See ``on_snapshot``.
    """
    generations, staged = _generations(components, []), dict[str, Component]()
    with _sandbox(components, API, lambda place: shutil.copy(path, f"{place}/snapshot.db")) as (data, deadline):
        access = _start_etcd(components, generations, data, deadline, staged)
        inspect(access)
        api, revision = _start_apiserver(components[API], generations[API], access, [], deadline, staged, flags)
        yield api, access, revision


@contextlib.contextmanager
def _sandbox(components: Components, name: str, copy: Callable[[str], str | None]) -> Iterator[tuple[str | None, Deadline]]:
    """Hold the sandbox with the limits of the component ``name``. Yields the path of the data, and the deadline for starts."""
    settings, memory_max_mib = components[name]["rehearsal"], 0
    place = _build(_addresses(components), sandbox.duration_s(components[name]), settings["directory"])
    started = time.monotonic()
    try:
        data = copy(place)
        memory_max_mib = settings["memory_max_mib"] or _default_memory_mib(data)
        sandbox.bound(memory_max_mib)
        yield data, Deadline(settings["timeout_s"])
    except OSError as exc:  # no space in /run, for instance
        raise NoSandbox(f"{exc.filename or place}: {exc.strerror or exc}") from exc
    except CommandExecutionError as exc:
        if killed := sandbox.out_of_memory():
            raise NoSandbox(
                f"{', '.join(killed)} ran out of memory and was killed: the rehearsal may use {memory_max_mib} MiB "
                "(kubernetes_controller:rollout:rehearsal:memory_max_mib; 0 scales it with etcd's data), if this controller has "
                "that much. Free memory here, or raise the limit. The generation itself was not tested"
            ) from exc
        if isinstance(exc, ExerciseFailed) and sandbox.lost_lease(exc.component, started):
            raise LostLease(exc.component) from exc
        raise
    finally:
        sandbox.leave()


def _rehearse(
    components: Components,
    generations: dict[str, str],
    names: list[str],
    copy: Callable[[str], str | None],
    inspect: Callable[[Access], None] | None = None,
    quiet: bool = False,
    inquiry: Inquiry | None = None,
) -> tuple[Rehearsed, str | None]:
    """Rehearse on the data that ``copy`` puts into the sandbox's directory, and clean up. Also returns the path of the data."""
    job = components[names[0]]["job"]
    tell: Callable[..., bool] = (lambda *_, **__: False) if quiet else functools.partial(progress.tell, job)
    started = time.monotonic()
    tell(", ".join(names), "rehearsal", "started")
    try:
        with _sandbox(components, names[0], copy) as (data, deadline):
            outcome, warnings = _run(components, generations, names, data, deadline, inspect, inquiry if data else None)
    except CommandExecutionError as exc:
        tell(getattr(exc, "component", names[0]), "rehearsal", f"failed: {exc}", result="failed")
        raise
    seconds = round(time.monotonic() - started, 1)
    if not (inquiry and data):  # else the answers have yet to be compared
        tell(", ".join(names), "rehearsal", outcome, seconds=seconds)
    return {"seconds": seconds, "said": outcome, "warnings": warnings}, data


def explain(error: Exception) -> str:
    """
    Return why a rehearsal failed and what to do.

    An override is offered only if the machine had no sandbox: a generation that failed there would fail in the cluster, too.
    """
    if isinstance(error, verdict.Refused):
        return str(error)
    message = f"{str(error).rstrip('.')}. Nothing was touched."
    if isinstance(error, ExerciseFailed):
        advice = BUSY if _timed_out(error) else CORRECT
        return f"{error.component}: {message} {advice}"
    return f"{message} {messages.override({'rehearsal': {'enabled': False}})}" if isinstance(error, NoSandbox) else message


def explain_on(data: str, error: ExerciseFailed) -> str:
    """Return why a component failed on the ``data`` of a backup. A timeout does not show that they are at fault."""
    if _timed_out(error):
        return f"{error.component} timed out on {data}: {str(error).rstrip('.')}. {BUSY}"
    return f"{error.component} fails on {data}: {error}"


def _timed_out(error: ExerciseFailed) -> bool:
    return isinstance(error, LostLease) or error.status == GATEWAY_TIMEOUT


def data_mib(components: Components) -> int:
    """Return the size of the data that a rehearsal would copy to memory; 0 for none, or if etcd does not respond."""
    for component in stamps.sources(components):
        if component["rehearsal"]["data"] == "empty" or component["rehearsal"]["directory"]:
            return 0
        if size := next((round(usage.size / MIB) for usage in quota.ask(component, everybody=False)), 0):
            return size
    return 0


def _generations(components: Components, names: list[str]) -> dict[str, str]:
    """Return the generation with which each component takes part."""
    generations: dict[str, str] = {}
    for name in ORDER:
        if name in names:
            generations[name] = store.prepare(components[name])
        elif name in components and (live := disk.links(components[name]["home"])["live"]):
            generations[name] = live
    return generations


def _addresses(components: Components) -> list[str]:
    """Return the addresses for the sandbox: all of the controller, as a component may listen at any of them."""
    job = next(iter(components.values()))["job"]
    own = [*job.functions["network.ip_addrs"](), *job.functions["network.ip_addrs6"]()]
    addresses = {component["address"] for component in components.values()} | set(own)
    return sorted(address for address in addresses if not address.lower().startswith("fe80"))


def _build(addresses: list[str], timeout_s: float, directory: str) -> str:
    try:
        return sandbox.build(addresses, timeout_s, directory)
    except OSError as exc:
        raise NoSandbox(f"{exc.filename or 'the sandbox'}: {exc.strerror}") from exc
    except CommandExecutionError as exc:
        raise NoSandbox(str(exc)) from exc


def _data(components: Components, generations: dict[str, str], names: list[str], place: str) -> str | None:
    """Return the path of a copy of the data that the declared API server will read; None if the cluster is down."""
    settings, reasons = components[names[0]]["rehearsal"], []
    if settings["data"] == "empty":
        return None
    for component in stamps.sources(components):  # if the API server's certificate has expired, the member's own may work
        declared = f"{component['home']}/generations/{generations[API]}" if component["name"] == API and API in names else None
        try:
            return snapshot.save(component, f"{place}/snapshot.db", settings["max_mib"], directory=declared)
        except CommandExecutionError as exc:
            log_ignored(exc)
            reasons.append(exc)
    if reasons and stamps.data_serves(components):
        refusals = [reason for reason in reasons if not isinstance(reason, snapshot.Unanswered)]
        override = messages.override({"rehearsal": {"data": "empty"}})
        raise FormulaError(f"{str(refusals[0]).rstrip('.')}. {override}" if refusals else str(reasons[0])) from reasons[0]
    return None  # nothing serves here: a cluster that is down can always be repaired


def _default_memory_mib(data: str | None) -> int:
    """Return more memory than any rehearsal needs on the snapshot at ``data``, its copy included."""
    return BASE_MIB + FOR_DATA * math.ceil(os.path.getsize(data) / MIB if data else 0)


def _run(
    components: Components,
    generations: dict[str, str],
    names: list[str],
    data: str | None,
    deadline: Deadline,
    inspect: Callable[[Access], None] | None = None,
    inquiry: Inquiry | None = None,
    is_baseline: bool = False,
) -> tuple[str, list[str]]:
    """Start the generations in their order and check each. Returns what passed, and warnings. Raises Failed with the reason."""
    staged: Components = {}
    ready, warnings, read_all = {}, list[str](), ""
    clients = [name for name in API_CLIENTS if name in generations]
    environment = _start_etcd(components, generations, data, deadline, staged)
    ready["etcd"] = time.monotonic()
    if inspect:
        inspect(environment)
    if API in generations:
        leases = _leases(components, generations)
        live = components[API]
        api, revision = _start_apiserver(live, generations[API], environment, leases, deadline, staged)
        ready[API] = time.monotonic()
        if not is_baseline:
            _check_apiserver(live, api, revision, has_data=bool(data), is_backup=bool(inspect))
        if inquiry:
            began, reading = time.monotonic(), Deadline(live["rehearsal"]["timeout_s"])
            if API in names and not is_baseline:
                warnings += release.unserved(api, inquiry.live.api, live)
            inquiry.ask_api(api, reading)
            read_s = time.monotonic() - began
            deadline = deadline.later(read_s)  # the check of the workloads has a limit of its own
        # Only now, because a leader exits if the API server is too busy with reading to renew its lease.
        for name in clients:
            staged[name] = _start_client(components[name], generations[name], api, name in names and not is_baseline)
        for name in clients:
            _wait(staged[name], deadline.left_s)
            ready[name] = time.monotonic()
        exercises.controllers(api, staged, deadline.left_s)
    if inquiry:
        began = time.monotonic()
        inquiry.ask_clients(staged, live["rehearsal"]["timeout_s"] - read_s)
        deadline = deadline.later(time.monotonic() - began)
        _watch(staged, clients, 0)  # one that has exited would look as if it ignored its work
    window_s = 0 if is_baseline else components[names[0]]["rehearsal"]["window_s"]
    _watch(staged, names, max(ready[name] for name in names) + window_s - time.monotonic())
    if inquiry:
        inquiry.finish(staged)
    if API in generations and data and release.changes(api, live):  # last, so that a lost lease no longer counts
        unread = release.read_all(api, live, revision, deadline, is_backup=bool(inspect))
        warnings += unread
        read_all = "; the new release read the stored objects" + (" that could be checked" if unread else "")
    others = [name for name in generations if name not in names]
    companions = f", beside the live {', '.join(others)}" if others else ""
    tested_on = "a copy of the data" if data else "empty data"
    return f"{', '.join(names)} passed on {tested_on}{companions}{read_all}", warnings


def _check_apiserver(component: Component, api: Component, revision: int, has_data: bool, is_backup: bool) -> None:
    if has_data:
        _check_identity(component, api)
    if has_data and not is_backup:  # in a copy of the present data are the accounts that have tokens now
        exercises.tokens(api, component)
    exercises.apiserver(api, _encrypted(component), revision)
    if is_backup:  # it has to be readable as a whole
        exercises.wildcards(api, _encrypted(component, wildcards=True), revision)


def _start_etcd(
    components: Components, generations: dict[str, str], data: str | None, deadline: Deadline, staged: Components
) -> Access:
    """Start the throw-away etcd: from etcd's own generation if it is managed. Return what etcdctl needs to reach it."""
    if "etcd" not in generations:
        component = components[API]
        sandbox.start_plain_etcd(component, sandbox.restore(component, data, "default"))
        return etcdctl.access_to(sandbox.ETCD_URL)
    component = components["etcd"]
    flags = disk.flags(component["home"], link=f"generations/{generations['etcd']}")
    member, peer = flags["name"], component["first_start"].get("initial-advertise-peer-urls") or flags["listen-peer-urls"]
    # A generation of an earlier release of the formula has flags of a first start; those of this one come from the environment.
    alone = {"initial-cluster": f"{member}={peer}", "initial-cluster-state": "new", "initial-advertise-peer-urls": peer}
    changed = {**{flag: None for flag in (*component["first_start"], *alone) if flag in flags}, **sandbox.THROW_AWAY}
    staged["etcd"] = copy = quota.with_its_alarms(sandbox.adapt(component, generations["etcd"], changed))
    sandbox.start(copy, environment=alone, data=sandbox.restore(component, data, member, peer))
    _wait(copy, deadline.left_s)
    tls = [flags[name] for name in ("trusted-ca-file", "peer-cert-file", "peer-key-file")]
    return etcdctl.access_to(flags["advertise-client-urls"], *(path.replace(component["home"], copy["home"], 1) for path in tls))


def _start_apiserver(
    component: Component,
    generation: str,
    environment: Access,
    leases: list[str],
    deadline: Deadline,
    components: Components,
    extra: Settings | None = None,
) -> tuple[Component, int]:
    """Start the API server and wait until it is ready. Also returns the revision at which etcd still has all objects."""
    declared = disk.flags(component["home"], link=f"generations/{generation}")
    changed: Settings = {"etcd-servers": ",".join(etcdctl.servers(environment)), "etcd-servers-overrides": None}
    changed |= outside.changed(declared) | (extra or {})
    staged = outside.shut(sandbox.adapt(component, generation, changed))
    flags = disk.flags(staged["home"])
    revision = sandbox.leave_out(environment, component["etcdctl"], schema.prefix(flags), leases)
    components[API] = staged
    sandbox.start(staged)
    while True:
        try:
            _wait(staged, min(deadline.left_s, SLOW_S))
            return staged, revision
        except ExerciseFailed as exc:
            log_ignored(exc)
            # One that cannot decrypt what is stored is alive and never ready: its response to a list tells why.
            if not processes.of_unit(staged["unit_name"]).pid:
                raise
            exercises.kms(staged)
            if deadline.is_over():
                raise
            if reason := exercises.unreadable(staged, _encrypted(component), revision):
                raise ExerciseFailed(staged["name"], reason) from None


def _start_client(component: Component, generation: str, api: Component, is_rehearsed: bool) -> Component:
    """Start the controller manager or the scheduler. Declared durations of a rehearsed one's election stay: they may be wrong."""
    flags = dict(SILENT_KUBELETS) if component["name"] == MANAGER else {}
    if not is_rehearsed or election.has_default_timing(*live.settings(component, f"generations/{generation}")):
        flags |= LONG_LEASE
    staged: Component = {**sandbox.adapt(component, generation, flags), "api": api}
    sandbox.start(staged)
    return staged


def _leases(components: Components, generations: dict[str, str]) -> list[str]:
    """Return the leader election leases. The components would wait until those in the copy expire."""
    leases = [live.lease(components[name], f"generations/{generations[name]}") for name in API_CLIENTS if name in generations]
    return [lease for lease in leases if lease]


def _encrypted(component: Component, wildcards: bool = False) -> list[str]:
    """Return the resources of the declared and of the live encryption configuration, whose objects must all be readable."""
    entries = [entry for file in component["files"].values() for entry in file.get("encryption") or []]
    listed = [*(name for entry in entries for name in entry["resources"]), *encrypted.resources(component)]
    return [name for name in dict.fromkeys(["secrets", *listed]) if ("*" in name) == wildcards]


def _check_identity(component: Component, api: Component) -> None:
    """Raise Failed if the API server in the sandbox serves the data of another cluster."""
    expected, served = identity.remembered(component), sandbox.inside(identity.served, api)
    if "identity" not in component["ignore"] and not same_data(expected, served):
        difference = f"{identity.describe(served)} instead of {identity.describe(expected)}"
        raise ExerciseFailed(component["name"], f"on a copy of the data it serves other data than this cluster's: {difference}")


def _wait(component: Component, left_s: float) -> None:
    timeout_s = max(1, left_s)
    check = sandbox.inside(gate.wait, component, since=component["since"], timeout_s=timeout_s, consecutive=1, thorough=True)
    if not check.ok:
        raise ExerciseFailed(component["name"], check.message)


def _watch(components: Components, names: Sequence[str], seconds: float) -> None:
    """Watch the rehearsed components for a while: some faults show only after a component was ready."""
    for _ in waiting.attempts(seconds, 0.3):
        for name in names:
            if not processes.of_unit(components[name]["unit_name"]).pid:
                complaint = processes.complaint(components[name]["unit_name"], since=components[name]["since"])
                raise ExerciseFailed(name, f"exited after it was ready: {complaint or 'its journal does not say why'}")
