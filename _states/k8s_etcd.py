"""
The members of etcd follow the declared controllers. ``k8s_component.running`` lets a member join. Its data are backed up
on schedule.
"""

from typing import Any

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.config.types import Component
from k8s_core.model.formats import rclone
from k8s_core.node.backup import program
from k8s_core.node.clients import progress
from k8s_core.node.etcd import quota
from k8s_core.node.operations import defragmentation, departure
from k8s_core.system import pillar, processes
from k8s_core.system.loader import __opts__


def settled(name: str, component: Component, release: bool = False) -> dict[str, Any]:
    """
    Ensure that no controller that left, or lost its data, is a member of etcd.

    name
        A sentence.
    component
        etcd's row of the configuration's ``components``.
    release
        Remove members that still answer, too: no API server names them any more (default False: those that are gone).

    One member after another leaves, each under the restart lock, and only while that does not put the quorum at risk. A member
    that the cluster never had as a controller is left alone.

    .. code-block:: yaml

        The members of etcd are the declared controllers:
          k8s_etcd.settled:
            - component: {{ cfg.components["etcd"] | json }}
            - release: True
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": "No member of etcd has to leave."}
    try:
        changes = (departure.due if __opts__["test"] else departure.settle)(component, release)
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": str(exc)}
    if not changes:
        return ret
    lines = {change.member: str(change) for change in changes}
    return ret | {"result": None if __opts__["test"] else True, "changes": lines, "comment": "; ".join(lines.values())}


def writable(name: str, component: Component) -> dict[str, Any]:
    """
    Ensure that etcd accepts writes. A full etcd takes them again as soon as all its members have room.

    name
        A sentence.
    component
        etcd's row of the configuration's ``components``.

    While members have yet to get a greater quota that is declared, nothing is done. If that is not enough it is an error.

    .. code-block:: yaml

        etcd accepts writes:
          k8s_etcd.writable:
            - component: {{ cfg.components["etcd"] | json }}
    """
    ret = {"name": name, "result": True, "changes": {}}
    way, message = quota.outlook(component)
    if way in ("none", "full"):
        return ret | {"result": way == "none", "comment": message}
    if way == "disarm":
        ret["changes"] = {"alarm": {"old": "NOSPACE", "new": None}}
    if __opts__["test"]:
        return ret | {"result": None, "comment": message}
    if way == "wait":
        progress.tell(component["name"], "room", message)
    try:
        return ret | {"comment": defragmentation.relieve(component) or message}
    except CommandExecutionError as exc:
        return ret | {"result": False, "changes": {}, "comment": f"etcd accepts no writes: {exc}"}


def defragmented(name: str, component: Component) -> dict[str, Any]:
    """
    Ensure that this node's member of etcd gives back the room that its data do not use.

    name
        A sentence.
    component
        etcd's row of the configuration's ``components``.

    The member answers nobody meanwhile, so it holds the restart lock, and another one leads. If etcd is full former versions are
    given up first, and it takes writes again when the last member has room.

    .. code-block:: yaml

        This node's member of etcd is defragmented:
          k8s_etcd.defragmented:
            - component: {{ cfg.components["etcd"] | json }}
    """
    ret = {"name": name, "result": True, "changes": {}}
    try:
        before = defragmentation.due(component)
        if before is None:
            return ret | {"comment": "There is little or no space to free."}
        changes = {"etcd": "compacted and defragmented" if before.full else "defragmented"}
        if __opts__["test"]:
            return ret | {"result": None, "changes": changes, "comment": f"{before.in_full()}: the member would be defragmented."}
        return ret | {"changes": changes, "comment": defragmentation.run(component, before)}
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": f"etcd: {exc}"}


def dispensable(name: str, component: Component) -> dict[str, Any]:
    """
    Check that the cluster can do without this node's member of etcd, before anything is stopped here.

    name
        A sentence.
    component
        etcd's row of the configuration's ``components``.

    If its loss would cost the quorum it is an error, unless the operator says ``rollout:ignore: [quorum]``.

    .. code-block:: yaml

        The cluster can do without the member of this node:
          k8s_etcd.dispensable:
            - component: {{ cfg.components["etcd"] | json }}
    """
    ret = {"name": name, "result": True, "changes": {}}
    try:
        change = departure.own_member(component)
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": str(exc)}
    return ret | {"comment": "The other members have a quorum." if change else "No other node counts on a member here."}


def left(name: str, component: Component) -> dict[str, Any]:
    """
    Ensure that this node's member has left etcd, before the node is cleaned.

    name
        A sentence.
    component
        etcd's row of the configuration's ``components``.

    If its loss would cost the quorum it is an error, unless the operator says ``rollout:ignore: [quorum]``.

    .. code-block:: yaml

        The member of this node has left etcd:
          k8s_etcd.left:
            - component: {{ cfg.components["etcd"] | json }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": "This node has no member of etcd that others count on."}
    try:
        change = (departure.own_member if __opts__["test"] else departure.leave)(component)
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": str(exc)}
    if change is None:
        return ret
    return ret | {"result": None if __opts__["test"] else True, "changes": {change.member: str(change)}, "comment": str(change)}


def backup_program(name: str, recipients: list[str], destination: str = "") -> dict[str, Any]:
    """
    Ensure that kubernetes-backup.service has its program. If age or rclone could not do their part, it fails and changes nothing.

    name
        The configuration's ``conf_dir``.
    recipients, destination
        As in the configuration's ``backups``.

    .. code-block:: yaml

        The program of scheduled backups is installed:
          k8s_etcd.backup_program:
            - name: /var/lib/kubernetes
            - recipients: {{ cfg.backups.recipients | json }}
    """
    ret: dict[str, Any] = {"name": name, "result": True, "changes": {}, "comment": "The program of backups is up to date."}
    try:
        contents = program.outdated(name, __opts__.get("file_client") == "local")
        changes = dict.fromkeys(contents, "written")
        if __opts__["test"]:  # the packages may not be installed yet
            return (
                ret | {"result": None, "changes": changes, "comment": "The program of backups would be updated."}
                if changes
                else ret
            )
        program.check_tools(recipients, destination, rclone.config(pillar.remotes()))
        if contents:
            program.install(name, contents)
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": str(exc)}
    return ret | {"changes": changes, "comment": "The program of backups was updated."} if changes else ret


def backup_unit_loaded(name: str) -> dict[str, Any]:
    """
    Ensure that systemd has read the present file of a unit. Salt reloads it only for the unit that it starts, which is the timer.

    name
        The service of scheduled backups.

    .. code-block:: yaml

        systemd has read the service of scheduled backups:
          k8s_etcd.backup_unit_loaded:
            - name: kubernetes-backup.service
    """
    ret: dict[str, Any] = {"name": name, "result": True, "changes": {}, "comment": f"systemd has read {name}."}
    try:
        if processes.systemctl("show", "--property=NeedDaemonReload", "--value", name, check=False).strip() != "yes":
            return ret
        if __opts__["test"]:
            return ret | {"result": None, "changes": {name: "reloaded"}, "comment": "systemd would be reloaded."}
        processes.systemctl("daemon-reload")
    except CommandExecutionError as exc:
        return ret | {"result": False, "comment": str(exc)}
    return ret | {"changes": {name: "reloaded"}}
