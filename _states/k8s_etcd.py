"""
The members of etcd follow the declared controllers. ``k8s_component.running`` lets a member join. Its data are backed up
on schedule.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.config.types import Component
from k8s_core.model.formats import rclone
from k8s_core.node.backup import program
from k8s_core.node.clients import progress
from k8s_core.node.etcd import quota
from k8s_core.node.operations import defragmentation, departure
from k8s_core.system import pillar, processes
from k8s_core.system.loader import JOB, Outcome, state


@state()
def settled(name: str, component: Component, release: bool = False) -> Outcome:
    """
    Ensure that no controller that left, or lost its data, is a member of etcd.

    name
        The ID of the state; not used.
    component
        etcd's entry in the configuration's ``components``.
    release
        Remove members that still respond, too: no API server names them any more (default False: those that are gone).

    One member after another leaves, each under the restart lock, and only while that does not put the quorum at risk. A member
    that the cluster never had as a controller is left alone.

    .. code-block:: yaml

        The members of etcd are the declared controllers:
          k8s_etcd.settled:
            - component: {{ cfg.components["etcd"] | json }}
            - release: True
    """
    changes = {change.member: str(change) for change in (departure.due if JOB.test else departure.settle)(component, release)}
    return {"changes": changes, "comment": "; ".join(changes.values()) or "No member of etcd has to leave."}


@state("etcd accepts no writes")
def writable(name: str, component: Component) -> Outcome:
    """
    Ensure that etcd accepts writes. A full etcd accepts them again as soon as all members have free space.

    name
        The ID of the state; not used.
    component
        etcd's entry in the configuration's ``components``.

    While members have yet to get a greater quota that is declared, nothing is done. If that is not enough it is an error.

    .. code-block:: yaml

        etcd accepts writes:
          k8s_etcd.writable:
            - component: {{ cfg.components["etcd"] | json }}
    """
    remedy, message = quota.outlook(component)
    if remedy in ("none", "full"):
        return {"result": remedy == "none", "comment": message}
    changes = {"alarm": {"old": "NOSPACE", "new": None}} if remedy == "disarm" else {}
    if JOB.test:
        return {"result": None, "changes": changes, "comment": message}
    if remedy == "wait":
        progress.tell(JOB, component["name"], "room", message)
    return {"changes": changes, "comment": defragmentation.relieve(component) or message}


@state("etcd")
def defragmented(name: str, component: Component) -> Outcome:
    """
    Ensure that this node's member of etcd frees the space that its data do not use.

    name
        The ID of the state; not used.
    component
        etcd's entry in the configuration's ``components``.

    The member blocks meanwhile, so it holds the restart lock, and another one leads. A full etcd is compacted first, and accepts
    writes again once the last member has free space.

    .. code-block:: yaml

        This node's member of etcd is defragmented:
          k8s_etcd.defragmented:
            - component: {{ cfg.components["etcd"] | json }}
    """
    if (before := defragmentation.due(component)) is None:
        return {"comment": "There is little or no space to free."}
    changes = {"etcd": "compacted and defragmented" if before.full else "defragmented"}
    if JOB.test:
        return {"changes": changes, "comment": f"{before.in_full()}: the member would be defragmented."}
    return {"changes": changes, "comment": defragmentation.run(component, before)}


@state()
def dispensable(name: str, component: Component) -> Outcome:
    """
    Check that the cluster can do without this node's member of etcd, before anything is stopped here.

    name
        The ID of the state; not used.
    component
        etcd's entry in the configuration's ``components``.

    If its loss would cost the quorum it is an error, except with ``rollout:ignore: [quorum]``.

    .. code-block:: yaml

        The cluster can do without the member of this node:
          k8s_etcd.dispensable:
            - component: {{ cfg.components["etcd"] | json }}
    """
    is_member = departure.own_member(component)
    return {"comment": "The other members have a quorum." if is_member else "No other node counts on a member here."}


@state()
def left(name: str, component: Component) -> Outcome:
    """
    Ensure that this node's member has left etcd, before the node is cleaned.

    name
        The ID of the state; not used.
    component
        etcd's entry in the configuration's ``components``.

    If its loss would cost the quorum it is an error, except with ``rollout:ignore: [quorum]``.

    .. code-block:: yaml

        The member of this node has left etcd:
          k8s_etcd.left:
            - component: {{ cfg.components["etcd"] | json }}
    """
    if not (change := (departure.own_member if JOB.test else departure.leave)(component)):
        return {"comment": "This node has no member of etcd that others count on."}
    return {"changes": {change.member: str(change)}, "comment": str(change)}


@state()
def backup_program(name: str, recipients: list[str], destination: str = "") -> Outcome:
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
    contents = program.outdated(name, masterless=not JOB.has_master)
    if not JOB.test:  # in a test run, the packages may not be installed yet
        program.check_tools(recipients, destination, rclone.config(pillar.remotes(JOB)))
        if contents:
            program.install(name, contents)
    outcome = ("would be updated" if JOB.test else "was updated") if contents else "is up to date"
    return {"changes": dict.fromkeys(contents, "written"), "comment": f"The program of backups {outcome}."}


@state()
def backup_unit_loaded(name: str) -> Outcome:
    """
    Ensure that systemd has read the present file of a unit. Salt reloads it only for the unit that it starts, which is the timer.

    name
        The service of scheduled backups.

    .. code-block:: yaml

        systemd has read the service of scheduled backups:
          k8s_etcd.backup_unit_loaded:
            - name: kubernetes-backup.service
    """
    if not processes.needs_reload(name):
        return {"comment": f"systemd has read {name}."}
    if JOB.test:
        return {"changes": {name: "reloaded"}, "comment": "systemd would be reloaded."}
    processes.systemctl("daemon-reload")
    return {"changes": {name: "reloaded"}, "comment": f"systemd has read {name}."}
