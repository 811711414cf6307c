"""Maintains the cluster mark, cluster.json, on the master: whether the cluster exists, its members, and its identity."""

import os
from collections.abc import Collection, Mapping
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.model.config.types import Config, Pki
from k8s_core.model.controllers.status import same_data
from k8s_core.model.etcd import bootstrap
from k8s_core.model.etcd.bootstrap import Mark
from k8s_core.system import files
from k8s_core.system.pki import key_history

RENEW_S = 120  # an unused permission to bootstrap is renewed when it is this old
FACTS = ("kube_system", "etcd_cluster", "members")


def read(directory: str) -> Mark:
    """Return the cluster mark in the master's PKI directory; {} if there is none."""
    return bootstrap.parsed(files.text(os.path.join(directory, bootstrap.FILE)))


def write(pki: Pki, state: Mark) -> list[str]:
    """Write the cluster mark to the PKI directory and the controllers' existing host directories. Return the changed paths."""
    text = bootstrap.text_of(key_history.marked(pki["directory"], state))
    targets = [row["target"] for row in pki["deliveries"] if row["name"] == bootstrap.FILE]
    paths = [os.path.join(pki["directory"], bootstrap.FILE), *(path for path in targets if os.path.isdir(os.path.dirname(path)))]
    outdated = [path for path in paths if files.text(path) != text]
    for path in outdated:
        files.write(path, text)
    return outdated


def note_restore(config: Config) -> None:
    """Remove etcd's IDs from the cluster mark, because a restore changes them. The next rollout records the new ones."""
    if state := read(config["pki"]["directory"]):
        write(config["pki"], bootstrap.restored(state, config["controllers"]))


def evidence(live: Mapping[str, bool | None], link: str) -> str:
    """
    Return the evidence that the cluster may exist, as a clause that follows "but" in an error; "" if there is none.

    ``live`` tells by minion whether it has ``link``, the API server's live generation; None if it did not respond.
    """
    silent = ", ".join(controller for controller, exists in live.items() if exists is None)
    if controllers := ", ".join(controller for controller, exists in live.items() if exists):
        suffix = f", and {silent} did not respond" if silent else ""
        return f"kube-apiserver of this formula is live on {controllers} ({link}){suffix}"
    return f"{silent} did not respond, so kube-apiserver may be live there (a new cluster needs all minions)" if silent else ""


def before_bootstrap(state: Mark, controllers: Collection[str], good: Collection[bool | None], now: float) -> Mark:
    """
    Return the cluster mark to distribute while the master does not know whether the cluster exists.

    ``good`` tells for each component and controller whether a generation has passed its gate; None if that is unknown. If the
    first rollout was interrupted before any generation passed, there is no cluster yet.
    """
    if state.get("state") == bootstrap.FOUNDED:
        return state
    if True in good:
        return {**bootstrap.moment(now), "state": bootstrap.FOUNDED}
    if None in good or (now - state.get("at", 0) < RENEW_S and state.get("controllers") == sorted(controllers)):
        return state
    return {**bootstrap.moment(now), "state": bootstrap.FOUNDING, "controllers": sorted(controllers)}


def is_complete(config: Config, state: Mark) -> bool:
    """Tell whether the cluster mark already has every fact that the declared controllers could report."""
    members = set(config["controllers"]) if config["etcd"]["managed"] else set()
    identified = state.get("state") == bootstrap.FOUNDED and bool(state.get("kube_system"))
    current = state.get("nodes") == dict(config["controllers"]) and not state.get("coming")
    return identified and current and set(state.get("members", {})) == members and "identity" not in config["rollout"]["ignore"]


def after_rollout(state: Mark, controllers: Mapping[str, str], reports: Mapping[str, Mapping[str, Any]]) -> Mark:
    """
    Return the cluster mark, updated from the controllers' reports.

    Raises FormulaError if there is no report, or if the controllers serve different data.
    """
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
    for controller, report in reports.items():
        uid = f"kube-system has the UID {report['kube_system']}" if report.get("kube_system") else ""
        identities.setdefault(uid or f"etcd cluster {report.get('etcd_cluster', 'not known')}", []).append(controller)
    listed = "; ".join(f"{', '.join(controllers)}: {identity}" for identity, controllers in identities.items())
    return (
        f"the controllers serve different data ({listed}), so clients see one or the other. Change nothing, and "
        "find out which are right: servers of an external etcd (kubernetes_controller:etcd:servers) have to be of one cluster; "
        'otherwise see docs/runbook-etcd.md, "etcd members are inconsistent"'
    )


def _as_text(value: object) -> str | dict[str, str]:
    return {str(key): str(item) for key, item in value.items()} if isinstance(value, dict) else str(value)
