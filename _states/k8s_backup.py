"""
Backups on the master, and the way back from one.
"""

from typing import Any

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master import runs
from k8s_core.master.backup import restoring, sets
from k8s_core.model.config.rows import Config, Pki
from k8s_core.system.loader import __opts__


def made(name: str, cfg: Config) -> dict[str, Any]:
    """
    Ensure that a new set is on the master: a snapshot of etcd, the master's certificates, the pillar, the releases.

    name
        The directory of sets.
    cfg
        The cluster's resolved configuration (dict).

    Controllers that are down are a warning. It fails if the master does not have the keys that the controllers use.

    .. code-block:: yaml

        There is a new backup:
          k8s_backup.made:
            - name: /srv/kubernetes_controller/backups
            - cfg: {{ cfg | json }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": ""}
    try:
        if __opts__["test"]:
            _, _, warnings = sets.survey(cfg, test=True)
            return ret | {"result": None, "comment": f"A set would be written to {name}.", "warnings": warnings}
        found = sets.make(cfg)
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": f"There is no new backup: {exc}"}
    said = f"{found['path']} has {found['mib']} MiB, with a snapshot by {found['node']}."
    return ret | {"changes": {found["path"]: "made"}, "comment": said, "warnings": found["warnings"]}


def unpacked(name: str, pki: Pki) -> dict[str, Any]:
    """
    Ensure that the master has the certificates of a cluster. A new master gets those of a set.

    name
        Path of the set; "" if something else is to be restored, for which the master has to have certificates already.
    pki
        The key ``pki`` of the cluster's configuration (dict).

    .. code-block:: yaml

        The master has certificates:
          k8s_backup.unpacked:
            - name: /srv/kubernetes_controller/backups/kubernetes-20261217T201500Z.tar
            - pki: {{ cfg.pki | json }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": "The master has certificates."}
    if __opts__["test"]:
        return ret
    try:
        sets.verify(name, pki)
        written = sets.certificates(name, pki)
        sets.refuse_newer(name, pki)
    except (CommandExecutionError, OSError, ValueError) as exc:
        return ret | {"result": False, "comment": f"{exc}\nNothing was stopped, and no data were changed."}
    if not written:
        return ret
    comment = f"The master had no certificates, and has those of {name}."
    return ret | {"changes": {pki["directory"]: f"{written} files"}, "comment": comment}


def tried(name: str, cfg: Config, source: dict[str, str]) -> dict[str, Any]:
    """
    Ensure that all controllers have a snapshot and that one of them has tried it. What serves is not touched.

    name
        A sentence.
    cfg
        The cluster's resolved configuration (dict).
    source
        ``file``, ``from`` or ``former``, as for ``salt-run k8s_rollout.restore``.

    .. code-block:: yaml

        The snapshot passed its rehearsal:
          k8s_backup.tried:
            - cfg: {{ cfg | json }}
            - source: {file: /root/etcd.db}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": ""}
    if __opts__["test"]:
        return ret | {"result": None, "comment": "The snapshot would be tried on one controller."}
    try:
        plan = restoring.propose(cfg, source)
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": f"{exc}\nNothing was stopped, and no data were changed."}
    return ret | {"comment": plan["said"], "pending": "has not begun: no data were changed yet"}


def restored(name: str, cfg: Config, source: dict[str, str]) -> dict[str, Any]:
    """
    Ensure that all members of etcd have the data of a snapshot that was tried; the present ones are moved aside.

    name
        What the operator confirms: the name that ``tried`` gave.
    cfg, source
        See ``tried``.

    Applied again, it goes on where it was cut off, or does nothing if it has ended.

    .. code-block:: yaml

        All members have the data of the snapshot:
          k8s_backup.restored:
            - name: 20261217T201500Z
            - cfg: {{ cfg | json }}
            - source: {file: /root/etcd.db}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": ""}
    if __opts__["test"]:
        return ret | {"result": None, "comment": "All members would get the data of the snapshot."}
    before = restoring.plan(cfg["backups"]["sets"])
    try:
        plan = restoring.carry_out(cfg, source, name)
    except runs.Stopped:
        return ret | {"result": False, "comment": runs.STOPPED, "halt": "stopped"}
    except (CommandExecutionError, OSError) as exc:
        again = "Completed steps are kept: run the same command to continue."
        return ret | {"result": False, "comment": f"{exc}\n{again}"}
    return ret | {"changes": {} if plan == before else {"etcd": plan["taken"]}, "comment": plan["said"]}
