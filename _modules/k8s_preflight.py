"""This module publishes which CAs and keys a controller trusts, for the preflight of the other controllers."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.preflight import published
from k8s_core.model.config.types import Components
from k8s_core.system import pillar
from k8s_core.system.loader import CALL


def publish(components: Components | None = None) -> bool:
    """
    Write the fingerprints of the CAs and keys that this controller trusts to etcd, where the other controllers read them. Run
    this if the preflight finds no such record for a running controller (docs/overrides.md).

    components
        Leave this out on the command line. Other modules can pass the configuration's ``components``; etcd is then queried only
        once an hour, unless something changes.

    Returns True once the record is published, or False if no API server is installed on this controller. If etcd returns an
    error, the function fails with it.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_preflight.publish
    """
    return published.publish(CALL.bind(components) if components else pillar.valid(CALL)["components"], force=components is None)
