"""
The gate: does a component really run, and is it really the generation that is live?

Only the status 200 counts, and only with the certificate of the live generation.
"""

import datetime
import json
import os
import ssl
import time
from collections.abc import Callable

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.model import causes, net
from k8s_core.model.causes import Cause, Finding
from k8s_core.model.config.flags import is_on
from k8s_core.model.config.schema import API
from k8s_core.model.config.sections import Gate
from k8s_core.model.config.types import Component, Instance, Settings
from k8s_core.node.clients import readiness
from k8s_core.node.clients.readiness import Answer
from k8s_core.node.cluster import identity
from k8s_core.node.generation import disk, service
from k8s_core.node.probe import diagnosis
from k8s_core.system import https, processes

FULL_LOOK_S = 2
TELL_S = 15
DIAGNOSIS_S = 15
# A leader that ended is followed only after its lease has run out. The others look every 2 to 4.4 s (--leader-elect-retry-period
# with the jitter of client-go), and count the duration from the moment at which they saw the last renewal. So a lease of 15 s may
# be 24 s old before anything is wrong.
LEASE_DURATIONS = 2
RELEASED_S = 5  # kube-scheduler gives its lease back when it stops; then it has no holder until another one looks


def probe(component: Component, since: float | None = None, thorough: bool = False) -> Answer:
    """
    Ask one component once. Flags are read from the live generation.

    since
        The main process must have started after this moment (in seconds of ``time.monotonic``, which no clock that is
        set can move).
    thorough
        Ask also what costs the component something: which encryption configuration is in use.
    """
    flags = readiness.live_flags(component)
    if not flags:
        return Answer(False, "not installed: no generation is live")
    unit = processes.of_unit(readiness.unit_name(component))
    if not unit.pid:
        complaint = processes.complaint(readiness.unit_name(component))
        return Answer(False, f"no process (unit is {unit.state})" + (f": {complaint}" if complaint else ""))
    if since is not None and (unit.started or 0) < since:
        return Answer(False, "the former process still runs")
    released = disk.release(component["home"])
    if unit.binary and os.path.basename(unit.binary).split(" ")[0] != component["name"]:
        if unit.state == "activating":  # on a busy node this takes seconds
            ended = processes.complaint(readiness.unit_name(component), since=since) if unit.restarts else ""
            message = f"process {unit.pid} has not started {component['name']} yet, it is still {unit.binary}"
            return Answer(False, message + (f". The one before it ended: {ended}" if ended else ""))
        return Answer(False, f"process {unit.pid} is not {component['name']}, but {unit.binary}")
    if unit.binary and f"/{released}/" not in unit.binary and component["binary_managed"]:
        return Answer(False, f"process {unit.pid} runs {unit.binary}, not release {released}")
    if service.replaced(component, unit.pid):
        return Answer(False, f"process {unit.pid} was not started from release {released}'s binary; the next run restarts it")
    where = net.url(*readiness.place(component, flags))
    try:
        message = CHECKS[component["name"]](component, flags, thorough)
    except (OSError, ValueError, KeyError, CommandExecutionError) as exc:
        return Answer(False, f"{where}: {exc or type(exc).__name__}")
    return Answer(True, f"{where}  {released}  {message}".rstrip())


def wait(
    component: Component,
    since: float | None = None,
    timeout_s: float | None = None,
    consecutive: int | None = None,
    thorough: bool | None = None,
    tell: Callable[[str], object] | None = None,
) -> Answer:
    """
    Ask a component until it gave ``consecutive`` good answers in a row, or until ``timeout_s`` seconds have passed. Without
    ``since``, it gives up as soon as it finds a cause against which waiting cannot help.

    timeout_s, consecutive
        Other than the gate's; with ``consecutive`` the probes are not thorough and no window has to pass.
    thorough
        See ``probe``; by default the opposite of whether ``consecutive`` is given.
    tell
        Called with the last answer now and then while it is a bad one, so that nobody has to wait for the end to know why.

    Returns ``ok``, ``message`` (the last answer; on failure with the telling line of the journal), ``seconds``, and
    ``downtime_s``, the seconds in which it did not answer its probe, as far as this was seen.
    """
    gate: Gate = component["gate"] if consecutive is None else {**component["gate"], "consecutive": consecutive, "window_s": 0}
    thorough = consecutive is None if thorough is None else thorough
    started = time.monotonic()
    deadline = started + (gate["timeout_s"] if timeout_s is None else timeout_s)
    answer, streak, units = Answer(False, ""), Streak(), []
    downtime, seen, looked, reported = 0.0, 0.0, 0.0, started
    finding, diagnosed = None, started + FULL_LOOK_S - DIAGNOSIS_S
    while True:
        # A component that starts needs the processors itself: it is asked in full only now and then, or if it answers at all.
        due = time.monotonic() - looked > FULL_LOOK_S
        answers = not due and not streak.answers and readiness.serves(component)
        if due or streak.answers or answers:
            answer = probe(component, since=since, thorough=thorough)
            streak.add(answer.ok)
            if streak.is_enough(gate):
                break
            answers = answers or answer.ok or readiness.serves(component)
        downtime += time.monotonic() - seen if seen and not answers else 0
        seen = time.monotonic()
        if due:
            looked = time.monotonic()
            units.append(processes.of_unit(readiness.unit_name(component)))
        if tell and answer.message and not answer.ok and time.monotonic() - reported > TELL_S:
            tell(answer.message)
            reported = time.monotonic()
        if not answer.ok and since is None and diagnosed + DIAGNOSIS_S < time.monotonic() < deadline:
            finding, diagnosed = _diagnose(component), time.monotonic()
        hopeless = bool(finding and not answer.ok and causes.TABLE[finding.cause].final)
        if hopeless or time.monotonic() > deadline or units[-1].restarts > units[0].restarts + 3 or units[-1].state == "failed":
            answer = _failed(component, answer, since, finding if hopeless else _diagnose(component))
            break
        time.sleep(gate["interval_s"])
    return answer._replace(seconds=round(time.monotonic() - started, 1), downtime_s=round(downtime, 1))


class Streak:
    """Good answers without a bad one between them."""

    def __init__(self) -> None:
        self.answers, self.since = 0, 0.0

    def add(self, ok: bool) -> None:
        """Take one more answer."""
        if not self.answers:
            self.since = time.monotonic()
        self.answers = self.answers + 1 if ok else 0

    def is_enough(self, gate: Gate) -> bool:
        """Tell whether there are enough good answers over a long enough time."""
        return self.answers >= gate["consecutive"] and time.monotonic() - self.since >= gate["window_s"]


def _diagnose(subject: Component) -> Finding | None:
    """Of a generation that has yet to prove itself, only what cannot be its own fault is a cause."""
    finding = None if "stands_for" in subject else diagnosis.cause(subject)
    links = disk.links(subject["home"])
    outside = (*causes.OF_THE_CLUSTER, Cause.PORT_IN_USE, Cause.DISK_FULL)
    if finding and finding.cause is Cause.UNREADABLE_OBJECT and links["live"] != links["good"]:
        return None  # it may have dropped the key
    return finding if finding and (links["live"] == links["good"] or finding.cause in outside) else None


def _failed(component: Component, answer: Answer, since: float | None, finding: Finding | None) -> Answer:
    """Return the answer of a failed gate: the last answer of the component, the line of its journal, and the cause."""
    name = readiness.unit_name(component)
    complaint = processes.complaint(name, since=since)
    quote = complaint or ("" if finding or "stands_for" in component else processes.last_error(name))
    message = answer.message + (f" (journal: {quote})" if quote and quote not in answer.message else "")
    message = f"not steady: {message}" if answer.ok else message
    if finding:
        return Answer(False, finding.explain(component["minion"], message), blameless=True, finding=finding)
    return Answer(False, message, blameless="address already in use" in complaint)


def _check_apiserver(component: Component, flags: Settings, thorough: bool) -> str:
    _expect_ok(component, flags)
    version = json.loads(_formula_gets(component, "/version"))["gitVersion"]
    released = disk.release(component["home"])
    if version.removeprefix("v") != released:
        raise ValueError(f"says it is {version}, not {released}")
    other = None if "stands_for" in component else identity.differs(component)
    if other:
        raise ValueError(other)
    if thorough and is_on(flags.get("encryption-provider-config-automatic-reload")):
        file = os.path.basename(flags["encryption-provider-config"])
        wanted = "sha256:" + disk.sha256(component["home"], file)
        if wanted not in _metric_hashes(_formula_gets(component, "/metrics")):
            raise ValueError("the encryption configuration in use is not the live one")
    return ""


def _check_controller(component: Component, flags: Settings, thorough: bool) -> str:
    _expect_ok(component, flags)
    return _leader(component)


def _check_etcd(component: Component, flags: Settings, thorough: bool) -> str:
    answer = _expect_ok(component, flags)
    if '"health":"true"' not in answer["body"]:
        raise ValueError(f"{component['probe']['path']} said {answer['body'].strip()[:200]}")
    return ""


def _expect_ok(component: Component, flags: Settings) -> https.Answer:
    """Ask for the probe; raise unless it answers 200 with the certificate of the live generation."""
    answer = readiness.probe(component, flags)
    if answer["status"] != 200:
        failed = [_with_reason(component, line) for line in answer["body"].splitlines() if line.startswith("[-]")]
        raise ValueError(f"{component['probe']['path']} said {answer['status']} {'; '.join(failed) or _reason(answer['body'])}")
    certificate = flags.get("tls-cert-file") or flags.get("cert-file")
    if certificate and answer["certificate"] != _first_certificate(certificate):
        raise ValueError("it serves a certificate other than the live one")
    return answer


def _reason(body: str) -> str:
    """Return the message of a Status of Kubernetes; of any other body its beginning."""
    with suppress(ValueError, KeyError, TypeError):
        return str(json.loads(body)["message"])[:200]
    return body.strip()[:200]


def _with_reason(component: Component, line: str) -> str:
    """Return what is said of a failed check; of the API server's with the reason, which it withholds from strangers."""
    name = line.removeprefix("[-]").partition(" ")[0]
    if component["name"] == API and not name.startswith("poststarthook/"):  # of these it says only that they have not finished
        with suppress(OSError, CommandExecutionError):
            answer = readiness.api(component, f"{component['probe']['path'].partition('?')[0]}/{name}", probe=True)
            if answer["status"] == 500:
                return line.replace("reason withheld", answer["body"].strip().removeprefix("internal server error: ")[:500])
    return line


def _first_certificate(path: str) -> bytes:
    end = "-----END CERTIFICATE-----"
    with open(path, encoding="utf-8") as handle:
        return ssl.PEM_cert_to_DER_cert(handle.read().partition(end)[0] + end)


def _formula_gets(component: Instance, path: str) -> str:
    answer = readiness.api(component, path, probe=True)
    if answer["status"] != 200:
        raise ValueError(f"{path} said {answer['status']} {_reason(answer['body'])}")
    return answer["body"]


def _metric_hashes(text: str) -> set[str]:
    name = "apiserver_encryption_config_controller_last_config_info"
    return {
        label.split('"')[1]
        for line in text.splitlines()
        if line.startswith(name + "{")
        for label in line[line.index("{") + 1 : line.index("}")].split(",")
        if label.startswith("hash=")
    }


def _leader(component: Component) -> str:
    """
    Return who holds the component's leader lease, read through this node's API server.

    Raise if nobody has renewed it for so long that another one should have taken it.
    """
    namespace, _, name = readiness.lease(component).partition("/")
    if not component["api"] or not name:
        return ""
    path = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}"
    spec = json.loads(_formula_gets(component["api"], path))["spec"]
    renewed = datetime.datetime.fromisoformat(spec["renewTime"].replace("Z", "+00:00"))
    age = (datetime.datetime.now(datetime.timezone.utc) - renewed).total_seconds()
    holder = spec.get("holderIdentity", "")
    if age > LEASE_DURATIONS * (spec["leaseDurationSeconds"] if holder else RELEASED_S):
        raise ValueError(f"leader lease {name} was last renewed {age:.0f} s ago by {holder or 'nobody'}")
    return f"leader {holder.partition('_')[0]}" if holder else "no leader for the moment"


CHECKS = {
    "kube-apiserver": _check_apiserver,
    "kube-controller-manager": _check_controller,
    "kube-scheduler": _check_controller,
    "etcd": _check_etcd,
}
