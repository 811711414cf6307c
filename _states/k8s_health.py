"""This state checks a controller's health, in an orchestration or in a site's own SLS."""

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.probe import consensus
from k8s_core.machine.report import health
from k8s_core.model.config.sections import Endpoint
from k8s_core.model.config.types import Components
from k8s_core.model.controllers.causes import Cause
from k8s_core.system import deployed, pillar
from k8s_core.system.loader import JOB, Outcome, state
from k8s_core.system.pki import expiry


@state()
def ready(
    name: str,
    components: Components,
    timeout_s: float = 75,
    mended_before: bool = False,
    endpoint: Endpoint | None = None,
    members_changed_before: bool = False,
) -> Outcome:
    """
    Check that the components of this controller serve. Changes nothing.

    name
        The ID of the state; not used.
    components
        The configuration's ``components``.
    timeout_s
        Seconds to wait for each component (default 75, because a client that lost its API server retries after at most 60 s).
        Test mode checks each component once.
    mended_before
        True: earlier steps of the same run restart the components that do not serve. A test run cannot know whether that would
        help, and returns None instead of False (default False).
    endpoint
        The configuration's ``endpoint`` (dict). If it is managed, its address has to respond and have exactly one
        holder (default: none).
    members_changed_before
        True: earlier steps of the same run remove or move etcd's members, so a test run does not fail for a member that has yet
        to leave or move (default False).

    The members of a managed etcd must match the pillar, be voting members, and hold the same data. The servers of an external
    etcd must belong to one cluster. A lasting problem of this kind fails a test run, too.

    For the record of a rollout, the result also has ``certificates``, in the format of ``k8s_certificate.expiry``. In a deploy,
    ``is_kept`` tells whether this controller has stored the whole configuration already.

    .. code-block:: yaml

        This controller is healthy:
          k8s_health.ready:
            - components: {{ cfg.components | json }}
    """
    wait_s, unwell = 0 if JOB.test else timeout_s, None if JOB.test and mended_before else False
    try:
        checks, findings = health.wait(components, endpoint, wait_s)
    except CommandExecutionError as exc:
        return {"result": unwell, "comment": str(exc)}
    lines = [f"{'ok    ' if check.ok else 'NOT OK'} {key}  {check.message}" for key, check in checks.items()]
    lines += [f"NOT OK {finding.detail}" for finding in findings]
    is_healthy = not findings and all(check.ok for check in checks.values())
    lasting = [finding for finding in findings if not (members_changed_before and finding.cause is Cause.MEMBERS)]
    result = is_healthy or (False if any(map(consensus.is_persistent, lasting)) else unwell)
    kept = {"is_kept": pillar.is_kept(JOB)} if deployed.pinned(JOB) else {}  # which saves the master's deploy a job
    return {"result": result, "certificates": expiry.expiry(components), "comment": "\n".join(lines), **kept}
