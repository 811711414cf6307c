"""Repairs on one controller. They delete nothing."""

import math
import time

from k8s_core.errors import FormulaError
from k8s_core.model.causes import BROKEN_MEMBER, OF_EXTENSIONS
from k8s_core.model.config.rows import Row
from k8s_core.node.backup import data
from k8s_core.node.component import endpoint
from k8s_core.node.diagnosis import component, member, storage
from k8s_core.node.etcd import etcdctl
from k8s_core.node.preflight import host
from k8s_core.node.rollout import promotion
from k8s_core.system import clock, processes


def move_data_aside(row: Row) -> list[str]:
    """Stop a broken member of etcd, and return where its data are now. The next rollout can replace it."""
    data.refuse_if_held({"etcd": row})  # restored data differ from the others', and look broken
    if errors := host.unfit({"etcd": row}):  # a data directory that is not mounted looks empty
        raise FormulaError(" ".join(errors))
    finding = member.is_broken(row) if endpoint.serves(row) else component.cause(row)
    members = member.look(row)
    if not member.others_have_quorum(row, members):
        raise FormulaError("Without this member, etcd has no healthy quorum. Nothing was touched.")
    if not finding or finding.cause not in BROKEN_MEMBER:
        raise FormulaError("This member is not broken any more. Nothing was touched.")
    etcdctl.hand_over(row)
    processes.systemctl("stop", f"{row['name']}.service")
    places = data.move_aside(member.as_live(row), f"repair-{_timestamp()}")
    others = [url for url, answer in members["asked"].items() if "CORRUPT" in answer.get("said", "")]
    if others := [url for url in others if url not in etcdctl.servers(etcdctl.environment(row))]:
        etcdctl.ask(row, ["alarm", "disarm"], etcdctl.at(etcdctl.environment(row), *others))
    return places


def restart_apiserver(api: Row) -> str:
    """The status leaves out the checks of an API server that does not serve, so the one that a restart depends on runs here."""
    for finding in storage.findings(api, math.inf):
        if finding.cause not in OF_EXTENSIONS:
            raise FormulaError(f"{finding.explain(api['minion'])}. The API server was not restarted.")
    return promotion.restart(api)


def _timestamp() -> str:
    return clock.timestamp(time.time()).replace("-", "").replace(":", "")
