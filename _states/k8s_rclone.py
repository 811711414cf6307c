"""This state configures the rclone remotes to which a controller uploads its scheduled backups."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.formats import rclone
from k8s_core.system import files, pillar
from k8s_core.system.loader import JOB, Outcome, state


@state()
def configured(name: str) -> Outcome:
    """
    Ensure that a configuration file of rclone has the remotes of ``kubernetes_controller:backups:remotes``, for root alone.

    name
        Absolute path of the file. The credentials are read from the pillar, so they appear in no SLS and no output.

    .. code-block:: yaml

        The destination of backups is configured:
          k8s_rclone.configured:
            - name: /var/lib/kubernetes/backup-rclone.conf
    """
    text = rclone.config(pillar.remotes(JOB))
    if files.has(name, text, 0o600):
        return {"comment": f"{name} is as declared."}
    if not JOB.test:
        files.write(name, text)
    return {"changes": {name: "as declared"}, "comment": f"{name} {'would be' if JOB.test else 'was'} written."}
