"""Repair one controller. No repair deletes anything."""

import math
import time

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import etcdctl, readiness
from k8s_core.machine.etcd import exchange, hold, leader
from k8s_core.machine.probe import damage, diagnosis, host, storage
from k8s_core.machine.rollout import promotion
from k8s_core.model.config.types import Component
from k8s_core.model.controllers.causes import BROKEN_MEMBER, OF_EXTENSIONS
from k8s_core.model.etcd import faults
from k8s_core.model.util import clock
from k8s_core.system import processes


def move_data_aside(etcd: Component) -> list[str]:
    """Stop a broken member of etcd, and return where its data are now. The next rollout can replace it."""
    hold.refuse_if_held({"etcd": etcd})  # restored data differ from the others', and look broken
    if findings := host.unfit({"etcd": etcd}):  # a data directory that is not mounted looks empty
        raise FormulaError(" ".join(finding.detail for finding in findings))
    finding = damage.is_broken(etcd) if readiness.serves(etcd) else diagnosis.cause(etcd)
    members = damage.look(etcd)
    if not faults.others_have_quorum(etcd, members):
        raise FormulaError("Without this member, etcd has no healthy quorum. Nothing was touched.")
    if not finding or finding.cause not in BROKEN_MEMBER:
        raise FormulaError("This member is not broken any more. Nothing was touched.")
    leader.hand_over(etcd)
    processes.systemctl("stop", f"{etcd['name']}.service")
    places = exchange.move_aside(damage.as_live(etcd), f"repair-{clock.compact(time.time())}")
    others = [
        url for url, response in members["asked"].items() if any("CORRUPT" in error for error in response.get("errors", ()))
    ]
    if others := [url for url in others if url not in etcdctl.servers(etcdctl.environment(etcd))]:
        etcdctl.ask(etcd, ["alarm", "disarm"], etcdctl.at(etcdctl.environment(etcd), *others))
    return places


def restart_apiserver(api: Component) -> str:
    """Restart the API server if it can read its objects. The status does not check that of one that does not serve."""
    for finding in storage.findings(api, math.inf):
        if finding.cause not in OF_EXTENSIONS:
            raise FormulaError(f"{finding.explain(api['minion'])}. The API server was not restarted.")
    return promotion.restart(api)
