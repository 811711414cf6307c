"""This state installs the standard CNI plugins on a node."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.kubelet import plugins
from k8s_core.system.loader import JOB, Outcome, state


@state()
def installed(name: str) -> Outcome:
    """
    Ensure that ``/opt/cni/bin`` has the standard CNI plugins. Missing ones are copied from the distribution's package.

    name
        Any name.

    .. code-block:: yaml

        The CNI plugins are where pod networks expect them:
          k8s_cni.installed: []
    """
    names = (plugins.lacking() or plugins.missing()) if JOB.test else plugins.install()
    if not names:
        return {"comment": f"{plugins.DIRECTORY} has the plugins."}
    return {
        "changes": {"copied": names},
        "comment": f"Plugins {'would be' if JOB.test else 'were'} copied to {plugins.DIRECTORY}.",
    }
