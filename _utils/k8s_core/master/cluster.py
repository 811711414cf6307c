"""Whether a cluster exists, from what the controllers and the master know."""

import os
import time
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.master import minions
from k8s_core.model.config.rows import Config, Pki
from k8s_core.node.component import identity
from k8s_core.node.etcd import members
from k8s_core.system import files, pillar
from k8s_core.system.pki import founding
from k8s_core.system.pki.founding import Mark

RENEW_S = 120  # a permission to found that is older is given again, for as long as nobody has used it


def report() -> dict[str, Any]:
    """Return what this node knows of its cluster, for the master: ``members``, ``etcd_cluster``, ``kube_system``."""
    components = pillar.components(fresh=True)
    said: dict[str, Any] = {}
    if "kube-apiserver" in components:
        said |= identity.remember(components["kube-apiserver"])
    if "etcd" in components:
        identity.learn(components["etcd"])  # when it was founded, there was no API server to name the cluster
        said["members"] = members.ids(components["etcd"])
    return {key: said[key] for key in ("members", "etcd_cluster", "kube_system") if said.get(key)}


def seen(cfg: Config, begun: bool = True) -> dict[str, Any]:
    """
    Return what the master knows of the cluster, and asks the controllers as far as it does not know it.

    begun
        Whether the master's directory has anything of a cluster (``material.begun``); default True.

    Only functions of Salt's own are asked, as nodes may have no modules yet. Returns ``exists``, what shows that a cluster is
    there whose CAs and keys the master does not have, in words that go on after "but" ("" for nothing), and ``mark``, what
    the master is to hand out ({} while this is not known).
    """
    present = known(cfg["pki"])
    if present.get("state") == founding.FOUNDED and begun:
        return {"exists": "", "mark": founding.expecting(present, cfg["controllers"])}
    links = {"kube-apiserver": f"{cfg['conf_dir']}/good"}
    if cfg["etcd"]["managed"]:
        links["etcd"] = f"{cfg['etcd']['conf_dir']}/good"
    nodes = list(cfg["controllers"])
    good = {component: minions.ask(nodes, "file.is_link", link) for component, link in links.items()}
    live = f"{cfg['conf_dir']}/live"
    return {
        "exists": "" if begun else there(minions.ask(nodes, "file.is_link", live), live),
        "mark": judged(present, good, time.time()),
    }


def there(answers: dict[str, Any], link: str) -> str:
    """
    Return what shows that the cluster is there already, in words that go on after "but"; "" for nothing. Plain function.

    answers
        {minion: whether ``link`` is there (bool); None without an answer}.
    link
        Path of the link to the API server's live generation.
    """
    silent = ", ".join(node for node, said in answers.items() if said not in (True, False))
    found = ", ".join(node for node, said in answers.items() if said is True)
    if found:
        return f"kube-apiserver of this formula is live on {found} ({link}){f', and {silent} did not answer' if silent else ''}"
    return f"{silent} did not answer whether kube-apiserver is live there (a new cluster needs all minions)" if silent else ""


def judged(present: Mark, good: dict[str, dict[str, Any]], now: float) -> Mark:
    """
    Return what the mark is to be (dict); {} while that is not known. Plain function.

    present
        The mark that the master has; {} for none.
    good
        {component: {minion: whether a generation of it has passed its gate there (bool); None without an answer}}.
    now
        Seconds since the epoch.

    After a first rollout that was cut off there is no cluster yet: no component has passed its gate on any node.
    """
    answers = [said if said in (True, False) else None for nodes in good.values() for said in nodes.values()]
    if present.get("state") == founding.FOUNDED:
        return present
    if True in answers:
        return {**founding.moment(now), "state": founding.FOUNDED}
    if None in answers:
        return present
    controllers = sorted({node for nodes in good.values() for node in nodes})
    if now - present.get("at", 0) < RENEW_S and present.get("controllers") == controllers:
        return present
    return {**founding.moment(now), "state": founding.FOUNDING, "controllers": controllers}


def settled(cfg: Config) -> bool:
    """Tell whether the master's mark says all that it can say: that the cluster exists, its members, and whose data it has."""
    present = known(cfg["pki"])
    members = set(cfg["controllers"]) if cfg["etcd"]["managed"] else set()
    told = present.get("state") == founding.FOUNDED and bool(present.get("kube_system"))
    whole = present.get("nodes") == dict(cfg["controllers"]) and not present.get("coming")
    return told and whole and set(present.get("members", {})) == members and "identity" not in cfg["rollout"]["ignore"]


def learned(cfg: Config) -> Mark:
    """
    Return the mark of a cluster whose rollout has ended, as its controllers report it. On the master.

    Raises FormulaError if no controller reports, or if they report different data.
    """
    present = known(cfg["pki"])
    said = minions.ask(list(cfg["controllers"]), "k8s_controller.report")
    told = {node: one for node, one in said.items() if isinstance(one, dict)}
    parted = parting(told)
    if parted:
        raise FormulaError(parted)
    best = max(
        told.values(), key=lambda one: sum(bool(one.get(key)) for key in ("kube_system", "members", "etcd_cluster")), default=None
    )
    if not best:
        raise FormulaError("no controller reported its cluster. The next rollout asks again")
    facts = {key: _plain(best[key]) for key in ("kube_system", "etcd_cluster", "members") if best.get(key)}
    lasting = {key: value for key, value in present.items() if key not in founding.PLACES}
    before = lasting if present.get("state") == founding.FOUNDED else founding.moment()
    return {**before, **facts, "nodes": dict(cfg["controllers"]), "state": founding.FOUNDED}


def parting(told: dict[str, dict[str, Any]]) -> str:
    """
    Return the sentence, without a full stop, on controllers that serve different data; "" for none. Plain function.

    told
        {minion: what ``report`` returned}. The UID of kube-system counts, and etcd's cluster id if one has no UID.
    """
    served: dict[str, list[str]] = {}
    if all(identity.same(one, other) for one in told.values() for other in told.values()):
        return ""
    for node, one in told.items():
        uid = f"kube-system has the UID {one['kube_system']}" if one.get("kube_system") else ""
        served.setdefault(uid or f"etcd cluster {one.get('etcd_cluster', 'not known')}", []).append(node)
    listed = "; ".join(f"{', '.join(nodes)}: {what}" for what, nodes in served.items())
    return (
        f"the controllers serve different data ({listed}), so clients are answered from one or the other. Change nothing, and "
        "find out which are right: servers of an external etcd (kubernetes_controller:etcd:servers) have to be of one cluster; "
        'otherwise see docs/runbook.md, "The members of etcd differ"'
    )


def write(pki: Pki, found: Mark) -> list[str]:
    """Write a mark to the master's directory and to the share of each controller that has one. Returns the files written."""
    text, done = founding.text_of(found), []
    targets = [row["target"] for row in pki["deliveries"] if row["name"] == founding.FILE]
    shares = [path for path in targets if os.path.isdir(os.path.dirname(path))]
    for path in [os.path.join(pki["directory"], founding.FILE), *shares]:
        if files.text(path) != text:
            files.write(path, text)
            done.append(path)
    return done


def renumber(cfg: Config) -> list[str]:
    """
    Note that the cluster is restored (``founding.restored``); the next rollout asks for the new ids. Returns the files written.
    """
    present = known(cfg["pki"])
    return write(cfg["pki"], founding.restored(present, cfg["controllers"])) if present else []


def known(pki: Pki) -> Mark:
    """Return the mark that the master has; {} for none."""
    return founding.parsed(files.text(os.path.join(pki["directory"], founding.FILE)))


def _plain(value: object) -> str | dict[str, str]:
    return {str(key): str(one) for key, one in value.items()} if isinstance(value, dict) else str(value)
