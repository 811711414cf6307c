"""These states remove and defragment etcd members, and install scheduled backups. ``k8s_component.running`` adds members."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.backup import program
from k8s_core.machine.clients import progress
from k8s_core.machine.etcd import quota
from k8s_core.machine.operations import defragmentation, departure, remains
from k8s_core.model.config.types import Component, Components
from k8s_core.model.formats import rclone
from k8s_core.system import pillar, processes
from k8s_core.system.loader import JOB, Outcome, state


@state()
def settled(name: str, component: Component, release: bool = False) -> Outcome:
    """
    Remove the etcd members of controllers that are no longer declared, or that have lost their data.

    name
        The ID of the state; not used.
    component
        etcd's entry in the configuration's ``components``.
    release
        True: also remove members that still respond, because no API server uses them any more (default False: only members that
        are down).

    Members are removed one at a time, under the restart lock, and only if that does not put the quorum at risk. A member that
    never belonged to a controller is left alone.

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

    The state does nothing while a larger declared quota has not reached all members. It fails if that quota is too small as well.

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
    Defragment this controller's etcd member, to free the space that its data does not use.

    name
        The ID of the state; not used.
    component
        etcd's entry in the configuration's ``components``.

    A member serves no requests meanwhile, so the state takes the restart lock and moves the leadership to another member. A full
    etcd is compacted first, and accepts writes again once the last member has free space.

    .. code-block:: yaml

        This controller's etcd member is defragmented:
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
    Check that the cluster can do without this controller's etcd member, before anything is stopped here.

    name
        The ID of the state; not used.
    component
        etcd's entry in the configuration's ``components``.

    The state fails if etcd would lose its quorum without the member, except with ``rollout:ignore: [quorum]``.

    .. code-block:: yaml

        etcd keeps its quorum without this controller:
          k8s_etcd.dispensable:
            - component: {{ cfg.components["etcd"] | json }}
    """
    is_member = departure.own_member(component)
    return {"comment": "The other members have a quorum." if is_member else "No other controller depends on an etcd member here."}


@state()
def left(name: str, component: Component) -> Outcome:
    """
    Ensure that this controller's member has left etcd, before the controller is uninstalled.

    name
        The ID of the state; not used.
    component
        etcd's entry in the configuration's ``components``.

    The state fails if etcd would lose its quorum without the member, except with ``rollout:ignore: [quorum]``.

    .. code-block:: yaml

        This controller's member has left etcd:
          k8s_etcd.left:
            - component: {{ cfg.components["etcd"] | json }}
    """
    if not (change := (departure.own_member if JOB.test else departure.leave)(component)):
        return {"comment": "This controller has no etcd member that other controllers depend on."}
    return {"changes": {change.member: str(change)}, "comment": str(change)}


@state()
def erased(name: str, components: Components, backups: str = "") -> Outcome:
    """
    Ensure that a controller which leaves keeps no copy of etcd's data, unless that may be the last one.

    name
        The ID of the state; not used.
    components
        The configuration's ``components``.
    backups
        The directory of scheduled backups (default: none).

    The member's data, its former data, snapshots, scheduled backups and quarantined objects are deleted once the member has left
    a healthy quorum with the same data, or with ``rollout:delete_data: true``. Otherwise the member's data are moved aside, and
    the comment says what stays. etcd is asked with this controller's certificate, so apply this before the last component goes.

    .. code-block:: yaml

        No copy of etcd's data is left that the cluster can spare:
          k8s_etcd.erased:
            - components: {{ cfg.components | json }}
            - backups: {{ cfg.backups.directory | json }}
    """
    present = remains.copies(components, backups)
    paths = [*present.live, *present.stored]
    reason = remains.reason_to_keep(components) if paths else ""
    if paths and not JOB.test:
        remains.dispose(components, present, is_dispensable=not reason)
    notes = [f"{directory} may be shared with other machines, so its files stay." for directory in present.shared]
    if reason:
        notes.append(remains.describe_kept(components, backups, reason))
    changes = dict.fromkeys(present.live, "moved aside") if reason else dict.fromkeys(paths, "deleted")
    if changes and not reason:
        notes.insert(0, f"etcd's data {'would be' if JOB.test else 'were'} deleted in {remains.places(paths)}.")
    comment = " ".join(notes) or "No copy of etcd's data is here."
    return {"changes": changes, "comment": comment, "stays": bool(reason or present.shared)}


@state()
def backup_program(name: str, recipients: list[str], destination: str = "") -> Outcome:
    """
    Ensure that kubernetes-backup.service has its program. If age or rclone would not work with these settings, the state fails
    and changes nothing.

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
        program.check_tools(recipients, destination, rclone.config(pillar.remotes(JOB)), masterless=not JOB.has_master)
        if contents:
            program.install(name, contents)
    outcome = ("would be updated" if JOB.test else "was updated") if contents else "is up to date"
    return {"changes": dict.fromkeys(contents, "written"), "comment": f"The program of backups {outcome}."}


@state()
def backup_unit_loaded(name: str) -> Outcome:
    """
    Ensure that systemd has read the current file of a unit. Salt checks that only for the timer, which it starts.

    name
        The service of scheduled backups.

    .. code-block:: yaml

        systemd has loaded the current backup service:
          k8s_etcd.backup_unit_loaded:
            - name: kubernetes-backup.service
    """
    if not processes.needs_reload(name):
        return {"comment": f"systemd has read {name}."}
    if JOB.test:
        return {"changes": {name: "reloaded"}, "comment": "systemd would be reloaded."}
    processes.systemctl("daemon-reload")
    return {"changes": {name: "reloaded"}, "comment": f"systemd has read {name}."}
