"""Check whether the other controllers are ready, so that a component of this one may be interrupted."""

import itertools
import os

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import readiness
from k8s_core.machine.etcd import survey
from k8s_core.machine.generation import cluster_mark, disk, live
from k8s_core.model.config.types import Component, Instance
from k8s_core.model.etcd import bootstrap, transition
from k8s_core.model.util import messages
from k8s_core.system import https, waiting


def refusals(component: Component, directory: str | None = None) -> list[str]:
    """Return an error for each neighbour that is not ready: the other API servers, or for etcd the other members."""
    flags = disk.staged_flags(component, directory) if directory else disk.flags(component["home"])
    if component["name"] == "etcd":
        peer = (flags["peer-cert-file"], flags["peer-key-file"])
        errors = _not_ready(component, component["probe"]["path"], [component["port"]], flags["trusted-ca-file"], peer)
        return errors + quorum_refusals(component, directory)
    if not (api := component["api"]):
        return []  # no API server is the formula's here
    pair = live.client_pair(flags if directory and component["name"] == "kube-apiserver" else disk.flags(api["home"]))
    return _not_ready(component, "/readyz", _ports(api), os.path.join(directory or f"{component['home']}/live", "ca.crt"), pair)


def _not_ready(component: Component, path: str, ports: list[int], authority: str, pair: tuple[str, str] | None) -> list[str]:
    """Return an error for each neighbour that is not new and does not return 200."""
    errors, newcomers = [], cluster_mark.newcomers(component)
    for minion, address in component["neighbours"].items():
        if minion in newcomers:
            continue
        reasons = []
        places = dict.fromkeys([address, cluster_mark.former_address(component, minion) or address])  # one may have yet to move
        for place, port in itertools.product(places, ports):
            try:
                response = readiness.request(place, port, path, authority, pair, anonymous=component["name"] != "etcd")
            except https.NoAnswer as exc:
                reasons.append(str(exc))
                continue
            if response["status"] == 200:
                break
            reasons.append(f"{path} returned {response['status']}")
        else:
            errors.append(f"{minion} is not ready ({'; '.join(dict.fromkeys(reasons))})")
    return errors


def wait(component: Component, directory: str | None = None) -> None:
    """Wait until every neighbour is ready, unless the operator overrides that. Raises FormulaError."""
    if "neighbours" in component["ignore"]:
        return
    timeout_s = component["turn"]["neighbours_timeout_s"]
    for _ in waiting.attempts(timeout_s, 1):
        if not (errors := refusals(component, directory)):
            return
    risk = "A second etcd member would be down" if component["name"] == "etcd" else "A second API server would be down"
    raise FormulaError(
        f"{'; '.join(errors)}. {risk}. Nothing was changed. Waited {timeout_s} s "
        f"(kubernetes_controller:rollout:lock:neighbours_timeout_s). Repair it first: `salt-run "
        f"k8s_rollout.status` says what is wrong. {messages.override('neighbours')}"
    )


def _ports(api: Instance) -> list[int]:
    """Return the ports of a neighbour's API server: the declared one, or until its own restart the one that was live here."""
    return list(dict.fromkeys([api["port"], int(disk.flags(api["home"]).get("secure-port", api["port"]))]))


def quorum_refusals(etcd: Component, directory: str | None = None) -> list[str]:
    """Return an error if etcd, by its actual members, would lose its quorum without this controller's."""
    cluster = survey.survey(etcd, directory)
    if cluster["members"] is None:
        return []  # the neighbours say why
    controllers, known = cluster_mark.controllers(etcd), bootstrap.traces(cluster_mark.mark(etcd))
    mine = [member["id"] for member in cluster["members"] if transition.whose(member, controllers, known) == etcd["minion"]]
    return transition.interruption_risks(cluster, mine)
