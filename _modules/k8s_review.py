"""
What an attacker may have left in a cluster.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model import arguments
from k8s_core.node.component import review
from k8s_core.system import pillar


def listed(since: str = "") -> dict[str, list[str]]:
    """
    Return everything that gives power over the cluster, to review it after a break-in: {what: list of lines, the latest first}.

    since
        Only what was made or changed at this moment (UTC) or later, for instance ``2026-12-17`` (default: all).

    These are bindings to roles that may do everything or give themselves more (by Secrets, tokens, pods or certificates, too),
    webhooks, API services, approved certificate requests, and tokens without an end. What pods run is not judged. Kubernetes
    deletes certificate requests after an hour; their certificates stay valid until the CA ``signer`` is exchanged.

    Raises FormulaError if this node's API server does not answer.

    CLI Example:

    .. code-block:: bash

        salt controller-1 k8s_review.listed since=2026-12-17
    """
    since = arguments.parse({"since": arguments.past_time}, {"since": since})["since"] if since else ""
    return review.listed(pillar.api_server(), since)
