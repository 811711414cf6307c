"""cluster.json on the master: whether the cluster exists, its members, and whose data it has."""

import os
from collections.abc import Collection, Mapping
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.model import bootstrap
from k8s_core.model.bootstrap import Mark
from k8s_core.model.config.types import Config, Pki
from k8s_core.model.status import same_data
from k8s_core.system import files

RENEW_S = 120  # a permission to bootstrap that is older is given again, for as long as nobody has used it
FACTS = ("kube_system", "etcd_cluster", "members")


def read(directory: str) -> Mark:
    """Return the state in the master's PKI directory; {} if there is none."""
    return bootstrap.parsed(files.text(os.path.join(directory, bootstrap.FILE)))


def write(pki: Pki, state: Mark) -> list[str]:
    """Write the state to the master's directory and to each controller's share that exists. Returns the files written."""
    text = bootstrap.text_of(state)
    targets = [row["target"] for row in pki["deliveries"] if row["name"] == bootstrap.FILE]
    paths = [os.path.join(pki["directory"], bootstrap.FILE), *(path for path in targets if os.path.isdir(os.path.dirname(path)))]
    outdated = [path for path in paths if files.text(path) != text]
    for path in outdated:
        files.write(path, text)
    return outdated


def note_restore(config: Config) -> None:
    """Forget the members' ids. The next rollout asks for the new ones."""
    if state := read(config["pki"]["directory"]):
        write(config["pki"], bootstrap.restored(state, config["controllers"]))


def evidence(live: Mapping[str, bool | None], link: str) -> str:
    """
    Return what shows that the cluster exists, in words that go on after "but"; "" for nothing.

    ``live`` tells by minion whether it has ``link``, the API server's live generation; None if it did not respond.
    """
    silent = ", ".join(node for node, exists in live.items() if exists is None)
    if nodes := ", ".join(node for node, exists in live.items() if exists):
        return f"kube-apiserver of this formula is live on {nodes} ({link}){f', and {silent} did not answer' if silent else ''}"
    return f"{silent} did not answer whether kube-apiserver is live there (a new cluster needs all minions)" if silent else ""


def before_bootstrap(state: Mark, controllers: Collection[str], good: Collection[bool | None], now: float) -> Mark:
    """
    Return the state to hand out while the master does not know of a cluster.

    ``good`` tells for each component and controller whether a generation has passed its gate; None if that is not known. After
    a first rollout that was interrupted before any did, there is no cluster yet.
    """
    if state.get("state") == bootstrap.FOUNDED:
        return state
    if True in good:
        return {**bootstrap.moment(now), "state": bootstrap.FOUNDED}
    if None in good or (now - state.get("at", 0) < RENEW_S and state.get("controllers") == sorted(controllers)):
        return state
    return {**bootstrap.moment(now), "state": bootstrap.FOUNDING, "controllers": sorted(controllers)}


def is_complete(config: Config, state: Mark) -> bool:
    """Tell whether the state has all that the declared controllers could add."""
    members = set(config["controllers"]) if config["etcd"]["managed"] else set()
    identified = state.get("state") == bootstrap.FOUNDED and bool(state.get("kube_system"))
    current = state.get("nodes") == dict(config["controllers"]) and not state.get("coming")
    return identified and current and set(state.get("members", {})) == members and "identity" not in config["rollout"]["ignore"]


def after_rollout(state: Mark, controllers: Mapping[str, str], reports: Mapping[str, Mapping[str, Any]]) -> Mark:
    """Return the state as ``k8s_controller.report`` shows it. Raises FormulaError without a report, or if the data differ."""
    if not all(same_data(first, second) for first in reports.values() for second in reports.values()):
        raise FormulaError(_different_data(reports))
    report = max(reports.values(), key=lambda report: sum(bool(report.get(key)) for key in FACTS), default=None)
    if not report:
        raise FormulaError("no controller reported its cluster. The next rollout asks again")
    facts = {key: _as_text(report[key]) for key in FACTS if report.get(key)}
    lasting = {key: value for key, value in state.items() if key not in bootstrap.PLACES}
    before = lasting if state.get("state") == bootstrap.FOUNDED else bootstrap.moment()
    return {**before, **facts, "nodes": dict(controllers), "state": bootstrap.FOUNDED}


def _different_data(reports: Mapping[str, Mapping[str, Any]]) -> str:
    identities: dict[str, list[str]] = {}
    for node, report in reports.items():
        uid = f"kube-system has the UID {report['kube_system']}" if report.get("kube_system") else ""
        identities.setdefault(uid or f"etcd cluster {report.get('etcd_cluster', 'not known')}", []).append(node)
    listed = "; ".join(f"{', '.join(nodes)}: {identity}" for identity, nodes in identities.items())
    return (
        f"the controllers serve different data ({listed}), so clients see one or the other. Change nothing, and "
        "find out which are right: servers of an external etcd (kubernetes_controller:etcd:servers) have to be of one cluster; "
        'otherwise see docs/runbook.md, "The members of etcd differ"'
    )


def _as_text(value: object) -> str | dict[str, str]:
    return {str(key): str(item) for key, item in value.items()} if isinstance(value, dict) else str(value)
