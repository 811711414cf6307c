"""
The gate: does a component really run, and is it really the generation that is live?

Only the status 200 counts, and only with the certificate of the live generation.
"""

import os
import re
import shlex
import time
from collections.abc import Callable

from cryptography.hazmat.primitives.serialization import Encoding
from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.machine.clients import apiserver, readiness
from k8s_core.machine.cluster import identity, revision
from k8s_core.machine.generation import disk, live, service
from k8s_core.machine.probe import diagnosis
from k8s_core.model.config.grammar.flags import is_on
from k8s_core.model.config.schema import API, API_CLIENTS
from k8s_core.model.config.sections import Gate
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import Cause, Check, Finding, failed
from k8s_core.model.util import clock, net
from k8s_core.system import checksums, https, processes, waiting
from k8s_core.system.pki import issue
from k8s_core.system.waiting import Deadline

FULL_LOOK_S = 2
TELL_S = 15
DIAGNOSIS_S = 15
OF_ETCD = ("etcd", "informer-sync", "poststarthook/")  # the checks of /readyz that fail when etcd does
CONFIG_HASH = re.compile(r'^apiserver_encryption_config_controller_last_config_info{(?:.*,)?hash="([^"]*)"', re.M)
# A leader that exited is followed only after its lease has expired. The others look every 2 to 4.4 s (--leader-elect-retry-period
# with the jitter of client-go), and count the duration from the moment at which they saw the last renewal. So a lease of 15 s may
# be 24 s old before anything is wrong.
LEASE_DURATIONS = 2
RELEASED_S = 5  # kube-scheduler gives its lease back when it stops; then it has no holder until another one looks


def probe(component: Component, since: float | None = None, thorough: bool = False) -> Check:
    """
    Ask a component once whether it serves its live generation, with a process that started after ``since`` (``time.monotonic``).

    A ``thorough`` probe also asks which encryption configuration is in use, which costs the API server something.
    """
    name, needs = component["name"], diagnosis.needs(component)
    if not (flags := live.flags(component)):
        return failed("not installed: no generation is live")
    if error := _process_error(component, since):
        return failed(error, needs=needs)
    url = net.url(*live.address(component, flags))
    try:
        response = readiness.probe(component, flags)
        checks = [line for line in response["body"].splitlines() if line.startswith("[-]")]
        if name == API and not all(line.removeprefix("[-]").startswith(OF_ETCD) for line in checks):
            needs = ()
        _expect_ok(component, flags, response, checks)
        if name == API:
            _check_apiserver(component, flags, thorough)
        if error := _regression(component, is_required=since is not None):
            return failed(f"{url}: {error}")._replace(final=True)
        leader = _leader(component) if name in API_CLIENTS else None
    except (OSError, ValueError, KeyError, CommandExecutionError) as exc:
        return failed(f"{url}: {exc or type(exc).__name__}", needs=needs)
    role = "" if leader is None else f"  leader {leader}" if leader else "  no leader for the moment"
    return Check(f"{url}  {disk.release(component['home'])}{role}", leader=leader)


def _regression(component: Component, is_required: bool) -> str:
    """
    Return an error if the data have gone back, or "". A new process must prove that they have not. For one that was running,
    other checks report why etcdctl fails.
    """
    try:
        return revision.regression(component)
    except FormulaError as exc:
        if is_required:
            raise FormulaError(f"cannot read etcd's revision: {exc}") from exc
        log_ignored(exc)
        return ""


def _process_error(component: Component, since: float | None) -> str:
    """Return why systemd's process is not that of the live generation; "" if it is."""
    name, unit_name, release = component["name"], live.unit_name(component), disk.release(component["home"])
    unit = processes.of_unit(unit_name)
    if not unit.pid:
        complaint = processes.complaint(unit_name)
        return f"no process (unit is {unit.state})" + (
            f": {complaint}" if complaint else f", see `journalctl -u {shlex.quote(unit_name)}`"
        )
    if since is not None and (unit.started or 0) < since:
        return "the old process is still running"
    if unit.binary and os.path.basename(unit.binary).split(" ")[0] != name:
        if unit.state != "activating":
            return f"process {unit.pid} is not {name}, but {unit.binary}"
        complaint = processes.complaint(unit_name, since=since) if unit.restarts else ""
        message = f"process {unit.pid} has not started {name} yet, it is still {unit.binary}"  # for seconds, on a busy machine
        return message + (f". The previous one exited: {complaint}" if complaint else "")
    if unit.binary and f"/{release}/" not in unit.binary and component["binary_managed"]:
        return f"process {unit.pid} runs {unit.binary}, not release {release}"
    if service.replaced(component, unit.pid):
        return f"process {unit.pid} was not started from release {release}'s binary; the next run restarts it"
    return ""


def wait(
    component: Component,
    since: float | None = None,
    timeout_s: float | None = None,
    consecutive: int | None = None,
    thorough: bool | None = None,
    tell: Callable[[str], object] | None = None,
) -> Check:
    """
    Probe a component until it has passed several times in a row, or until the timeout. Without ``since``, it gives up as soon as
    it finds a cause against which waiting cannot help. A failure has the last message, and the telling line of the journal.

    ``timeout_s`` and ``consecutive`` replace the gate's settings. With ``consecutive``, no window has to pass, and by default the
    probes are not thorough. ``tell`` gets the last message now and then while the component fails, so nobody waits blindly.
    """
    gate: Gate = component["gate"] if consecutive is None else {**component["gate"], "consecutive": consecutive, "window_s": 0}
    thorough = consecutive is None if thorough is None else thorough
    started, deadline = time.monotonic(), Deadline(gate["timeout_s"] if timeout_s is None else timeout_s)
    check, passes, units, finding, downtime, seen = failed(""), 0, [], None, 0.0, 0.0
    window, is_time_to_tell = Deadline(gate["window_s"]), waiting.every(TELL_S)
    full_look, next_diagnosis = Deadline(0), Deadline(FULL_LOOK_S)
    for _ in waiting.repeatedly(gate["interval_s"]):
        # A component that starts needs the processors itself: it is asked in full only now and then, or if it responds at all.
        due = full_look.is_over()
        responds = not due and not passes and readiness.serves(component)
        if due or passes or responds:
            check = probe(component, since=since, thorough=thorough)
            if check.final and since is not None:  # clients must not see old data for longer than it takes to roll back
                break
            if not passes:
                window.restart()
            passes = passes + 1 if check.ok else 0
            if passes >= gate["consecutive"] and window.is_over():
                break
            responds = responds or check.ok or readiness.serves(component)
        downtime += time.monotonic() - seen if seen and not responds else 0
        seen = time.monotonic()
        if due:
            full_look = Deadline(FULL_LOOK_S)
            units.append(processes.of_unit(live.unit_name(component)))
        if tell and check.message and not check.ok and is_time_to_tell():
            tell(check.message)
        if not check.ok and since is None and next_diagnosis.is_over() and not deadline.is_over():
            finding, next_diagnosis = _diagnose(component), Deadline(DIAGNOSIS_S)
        hopeless = bool(finding and not check.ok and causes.TABLE[finding.cause].final)
        has_crashed = units[-1].restarts > units[0].restarts + 3 or units[-1].state == "failed"
        if hopeless or check.final or has_crashed or deadline.is_over():
            check = _failed(component, check, since, finding if hopeless else _diagnose(component))
            break
    return check._replace(seconds=round(time.monotonic() - started, 1), downtime_s=round(downtime, 1))


def _diagnose(component: Component) -> Finding | None:
    """Find why a component fails. For an unproven generation, only a cause that cannot be its own fault counts."""
    finding = None if "stands_for" in component else diagnosis.cause(component)
    links = disk.links(component["home"])
    outside = (*causes.OF_THE_CLUSTER, Cause.PORT_IN_USE, Cause.DISK_FULL)
    if finding and finding.cause is Cause.UNREADABLE_OBJECT and links["live"] != links["good"]:
        return None  # it may have dropped the key
    return finding if finding and (links["live"] == links["good"] or finding.cause in outside) else None


def _failed(component: Component, check: Check, since: float | None, finding: Finding | None) -> Check:
    """Return the result of a failed gate: the last response of the component, the line of its journal, and the cause."""
    name = live.unit_name(component)
    if since and not (unit := processes.of_unit(name)).restarts:  # the replaced process logged errors while it stopped
        since = max(since, unit.started or 0)
    complaint = processes.complaint(name, since=since)
    quote = complaint or ("" if finding or "stands_for" in component else processes.last_error(name))
    message = check.message + (f" (journal: {quote})" if quote and quote not in check.message else "")
    message = f"not steady: {message}" if check.ok else message
    if not finding and "address already in use" in complaint:
        finding = Finding(Cause.PORT_IN_USE, subject=name)
    return Check(finding.explain(component["minion"], message), finding) if finding else failed(message)


def _check_apiserver(api: Component, flags: Settings, thorough: bool) -> None:
    """Raise unless the API server has the live release and encryption configuration, and serves this cluster's data."""
    client, release = apiserver.Client(api), disk.release(api["home"])
    if (version := client.call("/version", probe=True)["gitVersion"]).removeprefix("v") != release:
        raise FormulaError(f"reports version {version}, not {release}")
    if "stands_for" not in api and (error := identity.differs(api)):
        raise FormulaError(error)
    if thorough and is_on(flags.get("encryption-provider-config-automatic-reload")):
        path = os.path.join(api["home"], "live", os.path.basename(flags["encryption-provider-config"]))
        if f"sha256:{checksums.digests(path)['sha256']}" not in CONFIG_HASH.findall(client.send("/metrics", probe=True)["body"]):
            raise FormulaError("the encryption configuration in use is not the live one")


def _expect_ok(component: Component, flags: Settings, response: https.Response, failed_checks: list[str]) -> None:
    """Raise unless the probe has returned 200, with the certificate of the live generation."""
    path, certificate = component["probe"]["path"], flags.get("tls-cert-file") or flags.get("cert-file")
    if response["status"] != 200:
        reasons = "; ".join(_with_reason(component, line) for line in failed_checks)
        raise FormulaError(f"{path} returned {response['status']} {reasons or apiserver.error_of(response)[:200]}")
    if certificate and response["certificate"] != issue.read_certificate(certificate).public_bytes(Encoding.DER):
        raise FormulaError("it serves a certificate other than the live one")
    if component["name"] == "etcd" and '"health":"true"' not in response["body"]:
        raise FormulaError(f"{path} returned {response['body'].strip()[:200]}")


def _with_reason(component: Component, line: str) -> str:
    """Add to the line of a failed check the reason that the API server withholds from anonymous requests."""
    name = line.removeprefix("[-]").partition(" ")[0]
    if component["name"] == API and not name.startswith("poststarthook/"):  # of these it says only that they have not finished
        with suppress(OSError, CommandExecutionError):
            response = apiserver.request(component, f"{component['probe']['path'].partition('?')[0]}/{name}", probe=True)
            if response["status"] == 500:
                return line.replace("reason withheld", response["body"].strip().removeprefix("internal server error: ")[:500])
    return line


def _leader(component: Component) -> str | None:
    """
    Return the host that holds the component's lease: "" for none, and None without an election. Raise if nobody has renewed the
    lease for so long that another one should have taken it.
    """
    namespace, _, name = live.lease(component).partition("/")
    if not component["api"] or not name:
        return None
    path = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}"
    spec = apiserver.Client(component["api"]).call(path, probe=True)["spec"]
    age, holder = time.time() - clock.epoch(spec["renewTime"]), str(spec.get("holderIdentity", ""))
    if age > LEASE_DURATIONS * (spec["leaseDurationSeconds"] if holder else RELEASED_S):
        raise FormulaError(f"leader lease {name} was last renewed {age:.0f} s ago by {holder or 'nobody'}")
    return holder.partition("_")[0]
