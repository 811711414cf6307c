"""The health of a node: components, members of etcd, disks, certificates, the shared address, and the last backup."""

import concurrent.futures
import itertools

from k8s_core.model.config import certificates, schema
from k8s_core.model.config.rows import Components, NodeConfig, Row
from k8s_core.node.backup import scheduled
from k8s_core.node.component import endpoint, gate, neighbours, shared, space
from k8s_core.node.component.endpoint import Answer
from k8s_core.node.etcd import members, quota
from k8s_core.system import files, processes
from k8s_core.system.pki import expiry


def answers(cfg: NodeConfig) -> dict[str, Answer]:
    """Return what each check of this node found, by its name."""
    api = cfg["components"].get("kube-apiserver")
    if not api:
        return _own(cfg)
    with concurrent.futures.ThreadPoolExecutor(max_workers=1) as beside:  # a neighbour that is gone costs seconds
        asked = beside.submit(neighbours.neighbours, api)
        table = _own(cfg)
    if faults := neighbours.clock_faults(asked.result(), api["preflight"]["max_clock_skew_s"], here=api["minion"]):
        table["clock"] = Answer(False, "  ".join(faults.values()))
    return table


def _own(cfg: NodeConfig) -> dict[str, Answer]:
    """Return what each check found that asks no API server of another controller."""
    table = {name: with_room(row, gate.probe(row)) for name, row in cfg["components"].items()}
    if wanting := space.wanting(cfg["components"]):
        table["disk"] = Answer(False, "  ".join(wanting))
    for component, ending in _ending(cfg).items():
        message = "; ".join(f"{file}: {expiry.said(facts)}" for file, facts in ending.items())
        table[f"certificates of {component}"] = Answer(False, message)
    for number, fault in enumerate(itertools.chain(*member_faults(cfg["components"])), 1):
        table[f"members of etcd ({number})"] = Answer(False, fault)
    if not cfg["etcd"]["managed"] and "kube-apiserver" in cfg["components"]:
        servers = endpoint.etcd_servers(cfg["components"]["kube-apiserver"])
        table |= {f"etcd {server}": answer for server, answer in servers.items()}
    if cfg["endpoint"]["managed"]:
        table["endpoint"] = shared.check(cfg["endpoint"], cfg["components"]["kube-apiserver"])
    return table | {name: Answer(*verdict) for name, verdict in scheduled.checks(cfg).items()}


def _ending(cfg: NodeConfig) -> dict[str, dict[str, expiry.End]]:
    """Return which certificates end soon, by component: also those of a component that goes on although it is switched off."""
    days = cfg["pki"]["days_warning"]
    expiring = expiry.expiry(cfg["components"], within_days=days, short_lived=True)
    for key, home in certificates.switched_off(cfg).items():
        name, live = schema.CONTROL_PLANE[key], f"{home}/live"
        ending = expiry.ends(live, days, short_lived=True)
        if ending and f"{live}/" in files.text(f"/proc/{processes.of_unit(name).pid}/cmdline"):
            expiring[name] = ending
    return expiring


def with_room(row: Row, answer: Answer) -> Answer:
    """Add to the answer of a member of etcd how much room its data have. A full one takes no writes, so it is not healthy."""
    usage = quota.state(row) if row["name"] == "etcd" and answer.ok else None
    return answer._replace(ok=usage[0], message=f"{answer.message}  {usage[1]}") if usage else answer


def member_faults(components: Components, timeout_s: float = 0) -> members.Faults:
    """
    Return what is wrong with the members of etcd. Of an external etcd, only whether its servers are of several clusters.

    The members of a managed etcd are those that etcd itself lists, whatever the pillar declares; one may be silent for
    ``timeout_s``. If this node's member does not run nothing is asked, as its own row says so.
    """
    row, api = components.get("etcd"), components.get("kube-apiserver")
    if api and not api["etcd_managed"]:
        return members.Faults(members.external_problems(api), [])
    return members.problems(row, timeout_s) if row and endpoint.serves(row) else members.Faults([], [])
