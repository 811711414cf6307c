"""This module plans the rollout of the controllers, with pure functions of the configuration and the survey."""

from collections.abc import Collection
from dataclasses import dataclass, field, replace
from typing import Literal

from k8s_core.model.config import schema
from k8s_core.model.config.derive import releases
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.status import ClusterStatus, ControllerStatus, MemberStatus
from k8s_core.model.etcd import bootstrap
from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.formats import shell
from k8s_core.model.util import messages

CLEAN = "`salt {0} state.apply kubernetes_controller.clean`"
Mode = Literal["automatic", "renewals"]


@dataclass(frozen=True)
class Membership:
    """Describes how etcd's members and the machines have to change to match the declared controllers."""

    keeper: str  # the controller that removes other members
    notes: list[str] = field(default_factory=list)  # for the operator: the changes in their order, and what stays
    changes: bool = False  # whether etcd's members change
    remove_first: bool = False  # members that are lost leave before anything else changes
    remove_last: bool = False  # undeclared members leave when no API server uses them any more
    replace: list[str] = field(default_factory=list)  # controllers whose data is lost
    leaving: list[str] = field(default_factory=list)  # former controllers that are uninstalled
    vacated: list[str] = field(default_factory=list)  # addresses that no controller has by the end of this run
    refusal: str = ""  # why the former controllers must not leave


@dataclass(frozen=True)
class SlsGroup:
    """Holds the SLS that are applied to one controller after another before the next group begins."""

    sls: list[str]  # below kubernetes_controller
    controllers: list[str]  # in their order


@dataclass(frozen=True)
class RolloutPlan:
    """Describes what a rollout does on the controllers, and in which order."""

    installed: bool  # a component of the formula is live, so all controllers rehearse before any of them changes
    serving: bool  # an API server may serve, so one controller changes after another
    phases: list[SlsGroup]
    mode: Mode  # a renewal promotes only renewed certificates
    etcd_full: bool  # etcd has no room for the restart lock, which is not needed while one controller changes after another
    newcomers: list[str]  # controllers that do not take the shared address until all others know them
    membership: Membership
    converged: list[str]  # controllers on which no SLS has anything to do


def rollout(config: Config, cluster: ClusterStatus, is_renewal: bool = False) -> RolloutPlan:
    """Return the plan that brings the surveyed controllers to the declared configuration."""
    controllers, statuses = config["controllers"], cluster.controllers
    # A controller that did not report may still serve.
    idle = [controller for controller, status in statuses.items() if API not in status["runs"]]
    installed = len(idle) < len(controllers) or any(API in status["live"] for status in statuses.values())
    members = {minion: status["member"] for minion, status in statuses.items()} if installed and config["etcd"]["managed"] else {}
    stopped, blank = _without_member(config, cluster)
    stopped += [controller for controller, member in members.items() if member.get("ended")]
    lost = blank if cluster.state.get("members") else []
    # A member that is started alone waits for the others, so without a quorum all start at once.
    serving = len(idle) < len(controllers) and _has_quorum(config, cluster.state, {*lost, *stopped})
    members_serving = members if serving else {}

    # Controllers that do not serve come first, then those with a new address, because the others wait for them. etcd's leader
    # comes last.
    moved = [minion for minion, address in controllers.items() if cluster.state.get("nodes", {}).get(minion, address) != address]
    order = sorted(controllers, key=lambda controller: (controller not in idle, controller not in moved))
    leaders = [controller for controller, member in members_serving.items() if member.get("leads")]
    # No member joins while another is stopped.
    etcd_order = sorted(order, key=lambda controller: (controller not in stopped, controller not in blank, controller in leaders))
    phases = [SlsGroup(sls, etcd_order if sls == ["etcd"] else order) for sls in config["phases"]]
    # No component may be newer than its API server (https://kubernetes.io/releases/version-skew-policy/), so API servers come
    # last in a downgrade. But an API server that is down has to be repaired first: no component passes its gate beside it.
    if serving and not idle and any(_is_downgrade(status, config) for status in statuses.values()):
        phases.sort(key=lambda phase: (phase.sls != ["etcd"], "apiserver" in phase.sls))

    membership = _membership(config, cluster, members_serving)
    if is_renewal:  # which changes no member and no machine
        membership = replace(membership, remove_first=False, remove_last=False, leaving=[], vacated=[], refusal="")
    newcomers = [controller for controller, address in controllers.items() if bootstrap.is_new_place(cluster.state, address)]
    # The survey's test run knew nothing of machines that come or go.
    steady = not (newcomers or membership.changes or membership.remove_last or membership.leaving or membership.vacated)
    return RolloutPlan(
        installed=installed,
        serving=serving,
        phases=phases,
        mode="renewals" if is_renewal else "automatic",
        etcd_full=any(member.get("full") for member in members.values()),
        newcomers=newcomers if config["endpoint"]["managed"] else [],
        membership=membership,
        converged=[controller for controller, status in statuses.items() if status.get("converged") and serving and steady],
    )


def needs(status: ControllerStatus | None, sls: Collection[str]) -> bool:
    """
    Tell whether any of these SLS may have something to do on a controller.

    The controller's status can rule that out only for the SLS of a component.
    """
    idle = {key for key, component in schema.CONTROL_PLANE.items() if status and component not in status["due"]}
    return any(name.rpartition(".")[2] not in idle for name in sls)


def live_releases(cluster: ClusterStatus) -> dict[str, str | None]:
    """Return the oldest live release of the API servers and of etcd. During an upgrade, the data still suits that release."""
    live = {
        name: [*filter(None, (status["live"].get(name) for status in cluster.controllers.values()))] for name in (API, "etcd")
    }
    return {name: min(running, key=releases.minor, default=None) for name, running in live.items()}


def target_releases(config: Config, cluster: ClusterStatus) -> dict[str, str | None]:
    """Return the releases that the API servers and etcd are to run. If the pillar names no release, the live release stays."""
    declared = {API: ("release", config["release"]), "etcd": ("etcd:release", config["etcd"]["release"])}
    live = live_releases(cluster)
    return {name: (key in config["unsaid"] and live[name]) or release for name, (key, release) in declared.items()}


def changes_release(config: Config, cluster: ClusterStatus) -> bool:
    """Tell whether an upgrade or a downgrade begins. A resumed one does not count, because its backup was already taken."""
    targets = target_releases(config, cluster)
    live = {name: {status["live"].get(name) for status in cluster.controllers.values()} - {None} for name in targets}
    return any(live[name] and release not in live[name] for name, release in targets.items())


def is_healthy(cluster: ClusterStatus) -> bool:
    """Tell whether all installed components run. Otherwise a rollout is also a repair."""
    installed = [status for status in cluster.controllers.values() if status["live"]]
    return all(
        {*status["runs"]} >= {*status["live"]} and status.get("health", {}).get("serving") is not False for status in installed
    )


def replaced(config: Config, cluster: ClusterStatus) -> list[str]:
    """
    Return the controllers whose etcd members are replaced.

    These controllers have neither etcd nor its data, or the operator has listed them in ``rollout:replace``.
    """
    lost = _without_member(config, cluster)[1] if cluster.state.get("members") else []
    return sorted({*lost, *config["rollout"]["replace"]} - {*_kept(config, cluster)})


def _kept(config: Config, cluster: ClusterStatus) -> list[str]:
    """Return the controllers in ``rollout:replace`` that keep their member because they still have etcd data."""
    named = config["rollout"]["replace"] if config["etcd"]["managed"] else []
    return [controller for controller in named if controller in cluster.controllers and cluster.controllers[controller]["data"]]


def _without_member(config: Config, cluster: ClusterStatus) -> tuple[list[str], list[str]]:
    """Return the controllers whose etcd is installed but does not run, and those that have neither etcd nor its data."""
    idle = [controller for controller, status in cluster.controllers.items() if API not in status["runs"]]
    if not config["etcd"]["managed"] or len(idle) == len(config["controllers"]):
        return [], []
    down = {controller: status for controller, status in cluster.controllers.items() if "etcd" not in status["runs"]}
    stopped = [controller for controller, status in down.items() if "etcd" in status["live"]]
    return stopped, [controller for controller, status in down.items() if controller not in stopped and not status["data"]]


def _has_quorum(config: Config, state: bootstrap.Mark, without: Collection[str]) -> bool:
    names = {address: minion for minion, address in state.get("nodes", {}).items()}  # a machine may have another minion id now
    voters = set(state.get("members") or config["controllers"])
    return len(voters - {names.get(config["controllers"][minion], minion) for minion in without}) >= quorum(len(voters))


def _is_downgrade(status: ControllerStatus, config: Config) -> bool:
    return releases.minor(status["live"].get(API)) > releases.minor(config["release"])


def _membership(config: Config, cluster: ClusterStatus, members: dict[str, MemberStatus]) -> Membership:
    changes = next((member["changes"] for member in members.values() if member.get("changes")), [])
    kinds, lost = {change["how"] for change in changes}, replaced(config, cluster)
    staying = [minion for minion in members if minion not in lost and all(change["minion"] != minion for change in changes)]
    silent = [controller for controller, former in cluster.former.items() if not former.responds]
    installed = [controller for controller, former in cluster.former.items() if former.installed]
    # The restore may have been on other machines, so a former controller that still serves may be the original cluster.
    restored = cluster.state.get("members") == {}
    originals = [controller for controller in installed if restored and cluster.former[controller].serving is not False]
    leaving = [controller for controller in installed if controller not in originals]
    may_return = [controller for controller in silent if not cluster.former[controller].rejected]
    places = [place for key in bootstrap.PLACES for place in (cluster.state.get(key) or {}).items()]
    notes = [
        *(change["said"] for change in changes),
        *(
            f"{controller} still serves, maybe as the original of this copy, and stays. "
            f"To remove it: {CLEAN.format(shell.target(controller))}"
            for controller in originals
        ),
        *(
            f"kubernetes_controller:rollout:replace: {controller} has data in {config['etcd']['data_dir']}/member, so its member "
            f"stays. If the data is of no use, move it away, and run this again. Otherwise remove {controller} from this list."
            for controller in _kept(config, cluster)
        ),
    ]
    return Membership(
        keeper=next(iter(staying or config["controllers"])),
        notes=notes,
        changes=bool(changes),
        remove_first="remove" in kinds and bool(staying),
        remove_last=bool(config["etcd"]["managed"] and cluster.former or kinds & {"release", "vote"}),
        replace=lost,
        leaving=leaving,
        vacated=sorted({address for minion, address in places if minion not in may_return} - {*config["controllers"].values()}),
        refusal="" if "names" in config["rollout"]["ignore"] else _workers_cut_off(cluster, leaving),
    )


def _workers_cut_off(cluster: ClusterStatus, leaving: Collection[str]) -> str:
    return "\n".join(
        f"kubernetes_controller:controllers: {controller} is not declared any more, but workers know no other API server address "
        f"({messages.some(former.workers, 5)}), and would be NotReady. Declare it again, give the API servers an address that "
        "stays (kubernetes_controller:endpoint), and roll out. Then point the workers at it (docs/workers.md, Point workers to "
        f"another address), and remove {controller}. {messages.override('names')}"
        for controller, former in cluster.former.items()
        if controller in leaving and former.workers and former.serving  # where no API server runs, nothing is lost
    )
