"""Find what is wrong with the members of etcd as a whole, as etcd lists them. ``scan`` is as for ``survey.survey``."""

import shlex
import urllib.parse

from salt.exceptions import CommandExecutionError

from k8s_core.errors import log_ignored
from k8s_core.machine.clients import etcdctl, readiness
from k8s_core.machine.etcd import quota, survey
from k8s_core.machine.generation import cluster_mark, disk, live
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import ETCD, READS, Cause, Check, Finding
from k8s_core.model.etcd import bootstrap, faults, transition
from k8s_core.model.etcd.types import Answers, MemberSurvey
from k8s_core.system import https, waiting

PENDING = "`salt-run k8s_rollout.deploy{}` does that."


def findings(components: Components, timeout_s: float = 0, scan: bool = True) -> list[Finding]:
    """Check the members. One may be silent for ``timeout_s``, as another controller may be restarting its own."""
    etcd, api = components.get(ETCD), components.get(API)
    if api and not api["etcd_managed"]:
        return _of_external(api)
    if not etcd or not disk.is_installed(etcd):
        return []
    if not readiness.serves(etcd):
        return [_unknown("etcd does not serve")]
    for _ in waiting.attempts(timeout_s, 1):
        try:
            cluster = survey.survey(etcd, hashes=True, scan=scan)
        except CommandExecutionError as exc:
            return [Finding(Cause.MEMBERS, f"etcd: cannot query the members: {exc}.", needs=(ETCD,))]
        results = judge(etcd, cluster)
        if any(map(is_persistent, results)) or not known(results):
            break
    return results


def judge(etcd: Component, cluster: MemberSurvey) -> list[Finding]:
    """Judge etcd as this controller's member sees it. The subject of a pending change of membership is its kind."""
    controllers, traces = cluster_mark.controllers(etcd), bootstrap.traces(cluster_mark.mark(etcd))
    results = [Finding(Cause.MEMBERS_DIFFER, error, needs=(ETCD, causes.SAME_DATA)) for error in faults.data_faults(cluster)]
    for error in faults.strangers(controllers, cluster["members"] or [], traces):
        results.append(Finding(Cause.MEMBERS_DIFFER, error, needs=(ETCD,)))
    for error, minion in faults.unwell(controllers, cluster).items():
        results.append(Finding(Cause.MEMBERS, error, needs=(ETCD, causes.at(ETCD, minion) if minion else READS)))
    for change in transition.changes(controllers, cluster, traces):
        if not (change.how == "add" and change.member):  # which ``unwell`` reports
            needs = (ETCD, causes.at(ETCD, change.minion))
            advice = PENDING.format("" if change.minion in controllers else f" remove={shlex.quote(change.minion)}")
            results.append(Finding(Cause.MEMBERS, f"etcd: {change}. {advice}", change.how, needs=needs))
    if unhashed := faults.without_hash(cluster["asked"]):
        results.append(_unknown(f"no hash of the data from {', '.join(unhashed)}"))
    return sorted(results, key=lambda finding: not is_persistent(finding))


def is_persistent(finding: Finding) -> bool:
    """Tell whether somebody must act. A member that is silent, joins or catches up may be well in a moment."""
    return finding.cause is Cause.MEMBERS_DIFFER or finding.subject in ("remove", "move", "release")


def known(results: list[Finding]) -> list[Finding]:
    return [finding for finding in results if finding.cause not in causes.UNKNOWN]


def with_room(component: Component, check: Check) -> Check:
    """Add its database size to the check of an etcd member. A full one accepts no writes, so it is not healthy."""
    if component["name"] != ETCD or not check.ok or not (state := quota.state(component)):
        return check
    message = f"{check.message}  {state[1]}"
    return check._replace(message=message, finding=None if state[0] else Finding(Cause.ETCD_FULL, message))


def external_server(api: Component, url: str) -> Check:
    """Ask a server of an external etcd for its health, with the API server's own identity."""
    try:
        flags, server = live.flags(api), urllib.parse.urlsplit(url)
        pair = (flags["etcd-certfile"], flags["etcd-keyfile"])
        response = https.request(server.hostname or "", server.port or 2379, "/health", flags["etcd-cafile"], pair)
        if response["status"] == 200 and '"health":"true"' in response["body"]:
            return Check("")
        error = response["body"].strip()[:200]
    except (OSError, KeyError, ValueError) as exc:
        error = str(exc)
    return Check(error, Finding(Cause.NOT_READY, f"The external etcd {url} is not healthy: {error}", API, ETCD))


def _of_external(api: Component) -> list[Finding]:
    """Check an external etcd. Its only fault is that the servers which the live API server asks are of several clusters."""
    try:
        access = etcdctl.environment(api)
    except CommandExecutionError as exc:
        log_ignored(exc)
        return []  # no API server is live, which other checks report
    urls = etcdctl.servers(access)
    reachable = [url for url in urls if len(urls) > 1 and not etcdctl.closed(url)]
    if len(reachable) < 2:
        return []
    statuses = etcdctl.statuses(api, access, reachable)
    responses: Answers = {url: {"cluster": format(status["header"]["cluster_id"], "x")} for url, status in statuses.items()}
    results = [Finding(Cause.MEMBERS_DIFFER, error) for error in faults.data_faults({"members": None, "asked": responses})]
    silent = [url for url in reachable if url not in statuses and not _denies_status(api, etcdctl.at(access, url))]
    if silent:
        results.append(_unknown(f"no status from {', '.join(silent)}"))
    return results


def _denies_status(api: Component, access: etcdctl.Access) -> bool:
    """Tell whether etcd refuses to tell its status. The owner of an external etcd need not grant that."""
    try:
        etcdctl.status(api, access)
    except etcdctl.EtcdError as exc:
        return isinstance(exc, etcdctl.PermissionDenied)
    return False


def _unknown(reason: str) -> Finding:
    return causes.unknown("etcd's members", reason, (ETCD, READS))
