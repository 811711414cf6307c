"""Repairs on one controller. They delete nothing."""

import base64
import hashlib
import json
import math
import os
import time

from k8s_core.errors import FormulaError
from k8s_core.model.causes import BROKEN_MEMBER
from k8s_core.model.config import schema
from k8s_core.model.config.rows import Components, Row
from k8s_core.node.backup import data
from k8s_core.node.component import endpoint
from k8s_core.node.diagnosis import cluster, component, member
from k8s_core.node.etcd import etcdctl
from k8s_core.node.generation import disk
from k8s_core.node.preflight import host
from k8s_core.system import clock, files, processes


def move_data_aside(row: Row) -> list[str]:
    """Stop a broken member of etcd, and return where its data are now. The next rollout can replace it."""
    if errors := host.unfit({"etcd": row}):  # a data directory that is not mounted looks empty
        raise FormulaError(" ".join(errors))
    finding = member.is_broken(row) if endpoint.serves(row) else component.cause(row)
    members = member.look(row)
    if not member.others_have_quorum(row, members):
        raise FormulaError("The other members of etcd are no healthy quorum. Nothing was touched.")
    if not finding or finding.cause not in BROKEN_MEMBER:
        raise FormulaError("This member is not broken any more. Nothing was touched.")
    etcdctl.hand_over(row)
    processes.systemctl("stop", f"{row['name']}.service")
    places = data.move_aside(member.as_live(row), f"repair-{_timestamp()}")
    others = [url for url, answer in members["asked"].items() if "CORRUPT" in answer.get("said", "")]
    if others := [url for url in others if url not in etcdctl.servers(etcdctl.environment(row))]:
        etcdctl.ask(row, ["alarm", "disarm"], etcdctl.at(etcdctl.environment(row), *others))
    return places


def quarantine(components: Components, key: str, test: bool) -> str:
    """Save an object that the API server cannot read to a file, and delete it in etcd; see ``k8s_etcd.quarantine``."""
    if schema.API not in components:
        raise FormulaError("This node runs no kube-apiserver.")
    api = components[schema.API]
    finding = cluster.unreadable_object(api, math.inf)
    if not finding or finding.subject != key:
        other = f"It reports {finding.subject}." if finding and finding.subject else "Run `salt-run k8s_rollout.status`."
        raise FormulaError(f"key: {key} is not the object that this API server cannot read. {other} Nothing was touched.")
    access = etcdctl.environment(api)
    (pair,) = json.loads(etcdctl.ask(api, ["get", key, "--write-out=json"], access))["kvs"]
    digest = hashlib.sha256(base64.b64decode(pair["value"])).hexdigest()[:12]
    path = os.path.join(api["home"], "quarantine", f"{_timestamp()}-{digest}.json")
    if test:
        return f"{key} would be saved to {path}, and deleted in etcd."
    os.makedirs(os.path.dirname(path), mode=0o700, exist_ok=True)
    files.write(path, json.dumps({"key": key, "value": pair["value"], "generation": disk.links(api["home"])["live"]}) + "\n")
    etcdctl.ask(api, ["del", key], access)
    return f"{key} was saved to {path}, and deleted in etcd."


def _timestamp() -> str:
    return clock.timestamp(time.time()).replace("-", "").replace(":", "")
