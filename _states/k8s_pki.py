"""
The certificates of a cluster, on the master.
"""

import collections
import os
from typing import Any

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.pki import archive, material, rotation, shared
from k8s_core.master.pki import workers as joined
from k8s_core.model import messages
from k8s_core.model.config.rows import Config, Pki
from k8s_core.node.rollout import keys
from k8s_core.system import files, pillar
from k8s_core.system.loader import __context__, __opts__
from k8s_core.system.pki import fingerprints, kubeconfig
from k8s_core.system.pki.founding import Mark

UNDO = "k8s_pki_undo"  # of what the last ``managed`` changed because the pillar had changed


def managed(
    name: str,
    pki: Pki,
    force: bool = False,
    exists: str = "",
    dropped: bool = False,
    mark: Mark | None = None,
    masterless: bool = False,
) -> dict[str, Any]:
    """
    Ensure that the CAs, keys and certificates of a cluster exist as declared, and that each minion has its share, no more.

    name
        The directory on the master.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    force
        Renew every leaf certificate now, each with a new key (default False: those that are due).
    exists
        What shows that the cluster is there already, in words that go on after "but", for instance ``kube-apiserver is
        live on controller-1`` (default: nothing does). Then a directory without any CA or key is an error: it was lost.
    dropped
        Encryption keys that the pillar does not name are in use nowhere, so shares lose them (default False).
    mark
        The mark to hand out, which says whether the cluster exists (dict, see ``cluster.seen``; default: the present one stays).
    masterless
        This machine is a controller that makes its own certificates (default False).

    No key is generated under a name that controllers use, as they reported to ``k8s_controllers.agreed`` earlier in the run.

    .. code-block:: yaml

        The certificates of the cluster are as declared:
          k8s_pki.managed:
            - name: /srv/kubernetes_controller/pki
            - pki: {{ cfg.pki | json }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": ""}
    __context__[UNDO] = {}
    try:
        shared.refuse_strangers(pki)
        reports = _keys_in_use(masterless)
        if material.begun(pki) or not exists:  # else the whole directory is lost, which is reported as that
            material.refuse_if_in_use(pki, reports)
        wrong = fingerprints.errors(pki, fingerprints.read(name), reports) if reports else []
        if warnings := [*material.misplaced_keys(pki), *(f"{name}/{error} See {fingerprints.RUNBOOK}." for error in wrong)]:
            ret["warnings"] = warnings
        act = material.differences if __opts__["test"] else material.make
        found = act(pki, force=force, exists=exists, dropped=dropped, mark=mark)
        __context__[UNDO] = {path: change.undo for path, change in found.items() if change.undo}
        stands = "".join(f" {said}" for said in rotation.status(name).values())
        if __opts__["test"]:
            __context__.setdefault("k8s_pki_to_come", set()).update(found)  # for k8s_controllers.delivered
    except (CommandExecutionError, OSError, ValueError) as exc:
        return ret | {"result": False, "comment": _said(name, exc)}
    if not found:
        return ret | {"comment": f"{name} is as declared.{stands}"}
    changes = {
        path: {"old": change.why, "new": "removed" if change.done == "removed" else "as declared"}
        for path, change in found.items()
    }
    verb, counts = "would be" if __opts__["test"] else "were", collections.Counter(change.done for change in found.values())
    said = ", ".join(f"{counts[done]} files {verb} {done}" for done in ("made", "reused", "removed") if counts[done])
    return ret | {"result": None if __opts__["test"] else True, "changes": changes, "comment": f"{said}.{stands}"}


def taken_back(name: str) -> dict[str, Any]:
    """
    Ensure that the master's files are those of before this run, as far as only the pillar asked for others. What it asked for is
    withdrawn. No controller may have begun to run with it.

    name
        The directory on the master.

    .. code-block:: yaml

        A refused pillar leaves no certificates:
          k8s_pki.taken_back:
            - name: /srv/kubernetes_controller/pki
            - onfail:
              - salt: Every controller passes the rehearsal
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": "The pillar had changed none."}
    changes = __context__.get(UNDO) or {}
    if not changes:
        return ret
    try:
        archive.undo(name, list(changes.values()))
        pillar.forget({path.split("/")[-3] for path in changes})  # hosts/MINION/KEY/FILE
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": f"{exc} The next rollout makes them as declared."}
    finally:
        __context__[UNDO] = {}
    said = f"{len(changes)} files are as before this run."
    return ret | {"changes": {path: {"old": "as declared", "new": "as before"} for path in changes}, "comment": said}


def rotated(name: str, pki: Pki, authorities: list[str], step: str) -> dict[str, Any]:
    """
    Ensure that the rotation of CAs, or of the service-account key, stands at ``step`` or beyond it.

    name
        The directory on the master.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    authorities
        Names of CAs, or ``service-account`` (list).
    step
        ``trust``, ``sign``, ``drop``, or ``end`` when the last one is rolled out.

    Only the master's files change; a rollout after each step brings it to the controllers. What is replaced is kept.

    .. code-block:: yaml

        The next kubernetes CA stands beside the present one:
          k8s_pki.rotated:
            - name: /srv/kubernetes_controller/pki
            - pki: {{ cfg.pki | json }}
            - authorities: [kubernetes]
            - step: trust
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": ""}
    try:
        act = rotation.differences if __opts__["test"] else rotation.advance
        changes = act(pki, authorities, step)
        under_way = rotation.status(name)
    except (CommandExecutionError, OSError, ValueError) as exc:
        return ret | {"result": False, "comment": _said(name, exc)}
    if not changes:
        stands = " ".join(under_way.get(one, "") for one in authorities).strip()
        return ret | {"comment": stands or "No rotation is under way."}
    said = " ".join(rotation.said(one, step) for one in changes)
    said += " A rollout to every controller would follow." if __opts__["test"] and step != "end" else ""
    return ret | {
        "result": None if __opts__["test"] else True,
        "changes": changes,
        "comment": f"Would be next: {said}" if __opts__["test"] else said,
    }


def waiting(name: str, pki: Pki, authorities: list[str], workers: list[str]) -> dict[str, Any]:
    """
    Ensure that a rotation of CAs stays at ``sign``, where both CAs are trusted, until it is run again. Tells who has to follow.

    name
        The directory on the master.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    authorities
        Names of CAs (list).
    workers
        Workers (list) that are no minions of this master, which cannot update them.

    .. code-block:: yaml

        Workers that are no minions get their files by hand:
          k8s_pki.waiting:
            - name: /srv/kubernetes_controller/pki
            - pki: {{ cfg.pki | json }}
            - authorities: [kubernetes]
            - workers: [worker-2]
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": "Both CAs are trusted."}
    said = (
        f"This master cannot update {messages.some(workers, 20)}, which would be NotReady after the next step. So the rotation "
        "waits here, while both CAs are trusted. Run the commands below as root. Then run this again: it drops the former CA.\n"
    )
    try:
        if not __opts__["test"]:
            rotation.wait(pki, authorities)
        said += joined.by_hand(pki, workers)
    except (CommandExecutionError, OSError, ValueError) as exc:
        return ret | {"result": False, "comment": str(exc)}
    return ret | {"warnings": [said], "pending": "" if __opts__["test"] else "is not complete: it waits for the workers above"}


def cut_off(name: str, pki: Pki, workers: list[str]) -> dict[str, Any]:
    """
    Tell how workers come back that an exchange of CAs without overlap cut off. Changes nothing.

    name
        A sentence.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    workers
        Workers (list) that are no minions of this master, which cannot update them.

    .. code-block:: yaml

        Workers that are no minions need their new files:
          k8s_pki.cut_off:
            - pki: {{ cfg.pki | json }}
            - workers: [worker-2]
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": f"{messages.some(workers, 20)}: cut off."}
    said = (
        f"This master cannot update {messages.some(workers, 20)}. The API servers refuse the former certificates, so these "
        "workers are NotReady. To bring them back, run as root:\n"
    )
    try:
        return ret | {"warnings": [said + joined.by_hand(pki, workers)]}
    except (CommandExecutionError, OSError, ValueError) as exc:
        return ret | {"result": False, "comment": f"{said}{exc}"}


def exchanged(name: str, pki: Pki, authorities: list[str]) -> dict[str, Any]:
    """
    Ensure that CAs, or the service-account key, are exchanged on the master without overlap: no former one is trusted.

    name
        The directory on the master.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    authorities
        Names of CAs, or ``service-account`` (list).

    Only the master's files change. What runs with the former ones has to stop everywhere before anything starts with these;
    ``rotated`` with the step ``end`` says that this is done.

    .. code-block:: yaml

        The kubernetes CA is exchanged on the master:
          k8s_pki.exchanged:
            - name: /srv/kubernetes_controller/pki
            - pki: {{ cfg.pki | json }}
            - authorities: [kubernetes]
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": "They are exchanged."}
    try:
        changes = (rotation.unexchanged if __opts__["test"] else rotation.exchange)(pki, authorities)
    except (CommandExecutionError, OSError, ValueError) as exc:
        return ret | {"result": False, "comment": _said(name, exc)}
    if not changes:
        return ret
    verb = "would be" if __opts__["test"] else "were"
    return ret | {
        "result": None if __opts__["test"] else True,
        "changes": changes,
        "comment": f"{', '.join(changes)} {verb} exchanged.",
    }


def worker(name: str, cfg: Config, address: str, server: str = "") -> dict[str, Any]:
    """
    Ensure that the master has what a machine needs to join as a worker.

    name
        Its name as a node; of a minion its id.
    cfg
        The cluster's resolved configuration.
    address
        IP address of the node.
    server
        URL at which it finds the API servers (default: the one that the operator's kubeconfig has).

    .. code-block:: yaml

        The master has what worker-1 needs to join:
          k8s_pki.worker:
            - name: worker-1
            - address: 10.8.0.201
            - cfg: {{ cfg | json }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": ""}
    try:
        found = material.for_worker(cfg, name, address, server, dry_run=__opts__["test"])
        pillar.forget([name])
    except (CommandExecutionError, OSError, ValueError) as exc:
        return ret | {"result": False, "comment": str(exc)}
    if not found:
        return ret | {"comment": f"The files of {name} are as declared."}
    changes = {path: {"old": change.why, "new": "as declared"} for path, change in found.items()}
    ret |= kubeconfig.unknown_server(f"The kubeconfig of {name}", server or cfg["admin"]["server"])
    said = f"The files of {name} {'would be' if __opts__['test'] else 'were'} made."
    return ret | {"result": None if __opts__["test"] else True, "changes": changes, "comment": said}


def withdrawn(name: str, pki: Pki) -> dict[str, Any]:
    """
    Ensure that the master has no files for a worker, so that renewals and rotations pass it over. They are kept.

    name
        Its name as a node.
    pki
        The key ``pki`` of the cluster's resolved configuration.

    .. code-block:: yaml

        The master has no files for worker-1:
          k8s_pki.withdrawn:
            - name: worker-1
            - pki: {{ cfg.pki | json }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": f"The master has no files for a worker {name}."}
    try:
        found = joined.withdraw(pki, name, dry_run=__opts__["test"])
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": str(exc)}
    if not found:
        return ret
    said = f"The files of worker {name} {'would be' if __opts__['test'] else 'were'} kept and removed."
    changes = {path: {"old": "handed out", "new": "removed"} for path in found}
    return ret | {"result": None if __opts__["test"] else True, "changes": changes, "comment": said}


def _keys_in_use(masterless: bool) -> fingerprints.Reports:
    if masterless:
        return {__opts__["id"]: keys.in_use(pillar.components())}
    return keys.reports(__context__.get("k8s_controllers_heard", {}))


def _said(name: str, exc: Exception) -> str:
    """Return an error in words; a ValueError is what cryptography says of names, dates and addresses."""
    if isinstance(exc, PermissionError) and os.geteuid():
        advice = files.access_advice(str(exc.filename), name)
        return (
            f"{exc.filename}: the salt-master runs as {files.account()}, who has no access to it. {advice}, and run this again."
        )
    declared = f"{name}: cannot be made as kubernetes_controller:pki declares: {exc}. Correct that key."
    return declared if isinstance(exc, ValueError) else str(exc)
