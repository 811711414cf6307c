"""This module lists the objects through which an attacker may have kept access to a cluster."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.cluster import review
from k8s_core.model.runs import arguments
from k8s_core.system import pillar
from k8s_core.system.loader import CALL


def listed(since: str = "") -> dict[str, list[str]]:
    """
    List the objects that grant privileged access to the cluster, for review after a compromise, as {category: lines, newest
    first}.

    since
        List only objects created or changed at or after this time (UTC), such as ``2026-12-17`` (default: all).

    The list covers bindings to roles that allow full access or privilege escalation (including through Secrets, tokens, pods or
    certificates), admission webhooks, APIServices, approved CertificateSigningRequests, and tokens that never expire. It does not
    inspect what pods run. Kubernetes deletes CertificateSigningRequests after an hour, but their certificates stay valid until
    they expire or you rotate the ``signer`` CA.

    Fails if this controller's API server does not respond.

    CLI Example:

    .. code-block:: bash

        salt controller-1 k8s_review.listed since=2026-12-17
    """
    since = arguments.parse({"since": arguments.past_time}, {"since": since})["since"] if since else ""
    return review.listed(pillar.api_server(CALL), since)
