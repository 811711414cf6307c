"""The order in which a rollout takes the controllers."""

from collections.abc import Collection, Mapping
from typing import Any

from k8s_core.master import cluster, minions
from k8s_core.master.pki import rotation, workers
from k8s_core.model import messages
from k8s_core.model.config.rows import Config
from k8s_core.model.config.schema import API
from k8s_core.node.preflight import versions
from k8s_core.system.loader import __opts__
from k8s_core.system.pki import founding
from k8s_core.system.pki.founding import Mark

PING_S = 5  # for a machine that may be gone for good
STAYS = (
    "kubernetes_controller:rollout:replace: {node} has data in {data}/member, so its member stays. If they are of no use, move "
    "them away, and run this again. Otherwise take {node} out of this list."
)
MERGED = "This master joins lists of pillars (pillar_merge_lists: True), so controllers would act on this list as it is."


def plan(cfg: Config, scheduled: bool = False, test: bool = False) -> dict[str, Any]:
    """
    Ask the controllers what they run, and return how a rollout is to go over them.

    scheduled
        Nobody starts this run: if ``rollout:mode`` is not ``automatic``, it promotes renewed certificates only (default False:
        the run promotes everything).
    test
        Whether it is a test run (default False). Such a run cannot sync the formula's modules.

    Returns a dictionary:

    - ``serving``: whether an API server may serve somewhere; if so, the controllers are rolled one after another. None does
      if too few members of a managed etcd run with valid certificates: one that is started alone waits for the others
    - ``installed``: whether anything of the formula is live somewhere; if so, all rehearse before any moves
    - ``phases``: a list of ``[names of SLS, minion ids in their order]``. What does not serve comes first, and then what has
      another address, since the others wait for it; etcd's leader goes last. API servers come before what asks them, and
      after it on the way back over a minor release
      (https://kubernetes.io/releases/version-skew-policy/: nothing is newer than its API server),
      unless one does not run, which is then to be repaired before anything can pass its gate beside it
    - ``unsynced``: minions without this version's modules (only in a test run; one that does not answer is left out)
    - ``mode``: the ``rollout:mode`` of this run
    - ``ignore``: the ``rollout:ignore`` of steps that change etcd: a full one has no room for the turn, and while one controller
      after another changes, none is needed
    - ``unknown``: minions (list) that take no part in sharing the cluster's address until all others know them
    - ``workers``: whether there are workers to bring renewed certificates; not during a rotation, which updates them itself
    - ``membership``: see ``_membership``
    """
    nodes, mark, managed = list(cfg["controllers"]), cluster.known(cfg["pki"]), cfg["etcd"]["managed"]
    answers, _ = minions.gather(nodes, test, founding.traces(mark))
    told = _in_order(answers)
    idle = [node for node, one in told.items() if API not in one["runs"]]  # one that does not say may serve
    runs_somewhere = len(idle) < len(nodes)
    stopped, blank = _without_member(told) if managed and runs_somewhere else ([], [])
    lost = blank if mark.get("members") else []
    kept = [node for node in cfg["rollout"]["replace"] if managed and node in told and told[node]["data"]]
    replaced = sorted({*lost, *cfg["rollout"]["replace"]} - {*kept})
    if replaced:  # which other members have to change depends on it
        told = _in_order(minions.hear(nodes, about=(founding.traces(mark), replaced)))
    installed = runs_somewhere or any(API in one["live"] for one in told.values())
    members = {node: one["member"] for node, one in told.items()} if installed and managed else {}
    stopped += [node for node, one in members.items() if one["ended"]]
    serving = runs_somewhere and _have_quorum(cfg, mark, {*lost, *stopped})
    standing = members if serving else {}
    phases = cfg["phases"]
    if (
        serving
        and not idle
        and any(versions.minor(one["live"].get(API)) > versions.minor(cfg["release"]) for one in told.values())
    ):
        phases = sorted(phases, key=lambda phase: (phase != ["etcd"], "apiserver" in phase))
    moved = [node for node, address in cfg["controllers"].items() if mark.get("nodes", {}).get(node, address) != address]
    unknown = [node for node, address in cfg["controllers"].items() if founding.is_new_place(mark, address)]
    order = sorted(nodes, key=lambda node: (node not in idle, node not in moved))
    last = sorted(order, key=lambda node: (node not in [*stopped, *blank], standing.get(node, {}).get("leads") is True))
    mode = "renewals" if scheduled and cfg["rollout"]["mode"] != "automatic" else "automatic"
    membership = _membership(cfg, mark, standing, replaced)
    stays = [STAYS.format(node=node, data=cfg["etcd"]["data_dir"]) for node in kept]
    membership["said"] += stays
    if stays and __opts__.get("pillar_merge_lists"):  # a shorter list for this run would not reach them
        membership["fault"] = "\n".join([*filter(None, [membership["fault"]]), *stays, MERGED])
    if mode != "automatic":  # only the operator lets somebody go
        membership |= {"before": False, "after": False, "leaving": [], "left": [], "fault": ""}
    return {
        "serving": serving,
        "installed": installed,
        "phases": [[phase, last if phase == ["etcd"] else order] for phase in phases],
        "unsynced": [node for node, answer in answers.items() if isinstance(answer, str)] if test else [],
        "mode": mode,
        "ignore": [*cfg["rollout"]["ignore"], *["turn"] * any(one["full"] for one in members.values())],
        "unknown": unknown if cfg["endpoint"]["managed"] else [],
        "workers": bool(workers.names(cfg["pki"])) and not rotation.status(cfg["pki"]["directory"]),
        "membership": membership,
    }


def _membership(cfg: Config, mark: Mark, standing: dict[str, Any], lost: Collection[str]) -> dict[str, Any]:
    """
    Return how the members of etcd, and the machines, follow the declared controllers.

    mark
        What the master knows of the cluster.
    standing
        What controllers said of the members (``members.standing``), by minion.
    lost
        Controllers whose members have lost their data: nothing of them is there, or the operator said so.

    A dictionary:

    - ``said``: sentences for the operator: the changes in their order, and what else he has to know
    - ``changes``: whether members of etcd change
    - ``keeper``: the controller that makes the changes of other members
    - ``before``, ``after``: whether members leave before anything else changes, and at the end
    - ``replace``: minions (list) whose data are lost
    - ``leaving``: minions (list) that are no controllers any more, and answer
    - ``left``: addresses (list) that controllers had, and where none is by the end of this run, as far as that is known
    - ``fault``: why they must not leave (str), "" for nothing
    """
    controllers = cfg["controllers"]
    changes: list[dict[str, str]] = next((one["changes"] for one in standing.values() if one["changes"]), [])
    traces = founding.traces(mark) if mark.get("state") == founding.FOUNDED else {}
    # A machine that is declared with another minion id does not leave.
    former = [one for one, known in traces.items() if one not in controllers and not {*known} & {*controllers.values()}]
    answers = minions.ask(former, "test.ping", patience_s=PING_S) if former else {}
    said, hows = [change["said"] for change in changes], {change["how"] for change in changes}
    said += [
        f"{minion} does not answer, and stays as it is. If it comes back: `salt {minion} state.apply kubernetes_controller.clean`"
        for minion, answer in answers.items()
        if answer is not True
    ]
    leaving = _installed(cfg, [minion for minion, answer in answers.items() if answer is True])
    if leaving and mark.get("members") == {}:  # restored, maybe on other machines: what still serves may be the original
        serves = minions.ask(leaving, "service.status", "kube-apiserver")
        said += [
            f"{minion} still serves, maybe as the original of this copy, and stays. If it is to go: "
            f"`salt {minion} state.apply kubernetes_controller.clean`"
            for minion in leaving
            if serves[minion] is not False
        ]
        leaving = [minion for minion in leaving if serves[minion] is False]
    members = [node for node in standing if node not in lost and not any(one["minion"] == node for one in changes)]
    return {
        "said": said,
        "changes": bool(changes),
        "keeper": next(iter(members), next(iter(controllers))),
        "before": "remove" in hows and bool(members),
        "after": bool(cfg["etcd"]["managed"] and former or hows & {"release", "vote"}),
        "replace": list(lost),
        "leaving": leaving,
        "left": _left(mark, controllers, [one for one, answer in answers.items() if answer is not True]),
        "fault": _needed(cfg, {minion: traces[minion] for minion in leaving}),
    }


def _left(mark: Mark, controllers: Mapping[str, str], silent: list[str]) -> list[str]:
    """Return the former addresses of controllers. One that is silent may come back to its own, unless it was evicted."""
    rejected = minions.rejected() if silent else []
    may_return = {minion for minion in silent if minion not in rejected}
    had = [place for key in founding.PLACES for place in (mark.get(key) or {}).items()]
    return sorted({address for minion, address in had if minion not in may_return} - {*controllers.values()})


def _installed(cfg: Config, nodes: list[str]) -> list[str]:
    """Return those of some machines that have something of the formula: one that was installed again may have no pillar, too."""
    places = (cfg["conf_dir"], cfg["etcd"]["conf_dir"], cfg["release_dir"], cfg["etcd"]["release_dir"]) if nodes else ()
    found = [minions.ask(nodes, "file.directory_exists", place) for place in places]
    return [node for node in nodes if any(answers[node] is not False for answers in found)]


def _needed(cfg: Config, leaving: dict[str, list[str]]) -> str:
    """Return a sentence if workers know the API servers only at the address of a controller that leaves; "" for nothing."""
    if "names" in cfg["rollout"]["ignore"]:
        return ""
    relying = {minion: found for minion, traces in leaving.items() if (found := workers.led_to(cfg["pki"], traces))}
    serving = minions.ask([*relying], "service.status", "kube-apiserver") if relying else {}
    return "\n".join(
        f"kubernetes_controller:controllers: {minion} is not declared any more, but workers find the API servers only there "
        f"({messages.some(relying[minion], 5)}), and would be NotReady. Declare it again, give the API servers an address that "
        "stays (kubernetes_controller:endpoint), and roll out. Then lead the workers there (docs/workers.md, Point workers to "
        f"another address), and take {minion} out. {messages.override('names')}"
        for minion, serves in serving.items()
        if serves is True  # where none runs, nothing is lost by it
    )


def _in_order(answers: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the answers (see ``inventory.holds``) of those that understand the question, and whose pillar is in order."""
    return {node: one for node, one in answers.items() if isinstance(one, dict) and not one["errors"]}


def _without_member(told: dict[str, dict[str, Any]]) -> tuple[list[str], list[str]]:
    """Return the controllers where a managed etcd is installed and does not run, and those that have nothing of one."""
    down = {node: one for node, one in told.items() if "etcd" not in one["runs"]}
    stopped = [node for node, one in down.items() if "etcd" in one["live"]]
    return stopped, [node for node, one in down.items() if node not in stopped and not one["data"]]


def _have_quorum(cfg: Config, mark: Mark, without: Collection[str]) -> bool:
    """Tell whether the members of etcd that the master knows are a majority without those of some controllers."""
    places = {address: node for node, address in mark.get("nodes", {}).items()}  # a machine may have another minion id now
    voters = set(mark.get("members") or cfg["controllers"])
    return len(voters - {places.get(cfg["controllers"][node], node) for node in without}) > len(voters) // 2
