"""Why etcd must not be changed on this node now."""

import re
import urllib.parse

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.model import bootstrap, messages, net
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.etcd import faults
from k8s_core.model.etcd.quorum import quorum
from k8s_core.node.clients import etcdctl, readiness
from k8s_core.node.etcd import datadir, members, survey
from k8s_core.node.generation import cluster_mark, disk

MOVE = 'docs/controllers.md, "Move a controller to another address"'
CERTIFICATE_TROUBLE = re.compile(r"TLS|tls: |x509: |certificate|authentication|permission denied|user name")
NO_ACCESS = (
    "An API server with it would reach no etcd: declare a certificate that a CA of etcd's (--trusted-ca-file) signed, and the CA "
    "that signed etcd's own."
)


def refusals(etcd: Component, directory: str | None = None) -> list[str]:
    """
    Return why etcd must not be changed on this node now (list of sentences): this member would lose its data, or the members
    are not those that the pillar declares.

    A member that does not answer is no reason (the restart lock counts those), nor is a change of ``controllers``, which a
    rollout makes. If no member can be asked there is nothing to compare.
    """
    cluster, has_data, once = None, datadir.has_data(etcd), messages.override
    good = disk.flags(etcd["home"], link="good")
    unclaimed = datadir.unclaimed(etcd)
    errors = faults.moved_data(etcd, good, has_data, once("identity")) + ([unclaimed] if unclaimed else [])
    with suppress(CommandExecutionError):
        cluster = survey.survey(etcd, directory, hashes=bool(good))
    refusal = None if has_data or errors else members.plan_first_start(etcd, cluster).refusal
    errors += [refusal] if refusal else []
    errors += members.of_another(etcd, cluster) or _parted(etcd, has_data)
    if cluster is None:
        return errors
    errors += faults.data_faults(cluster)
    if cluster["members"] is not None and "members" not in etcd["ignore"]:
        known = bootstrap.traces(cluster_mark.mark(etcd))
        errors += [
            f"{error} {once('members')}" for error in faults.strangers(cluster_mark.controllers(etcd), cluster["members"], known)
        ]
    return errors


def _parted(etcd: Component, has_data: bool) -> list[str]:
    """Return a sentence, as a list, if the members cannot find each other any more, as all have new addresses at once."""
    known = (cluster_mark.mark(etcd).get("members") or {}).get(etcd["minion"])
    if not has_data or not cluster_mark.all_moved(etcd) or datadir.member(etcd) != known:  # restored data know the new addresses
        return []
    with suppress(CommandExecutionError):  # machines may have the former addresses, too, and then move one by one
        if any(answer.get("healthy") for answer in survey.survey(etcd)["asked"].values()):
            return []
    return [
        "etcd: all controllers have new addresses, no member serves, and each knows only the former addresses of the others, so "
        "they would not find each other. Give all of them the data of one, which tells them the new addresses: "
        f"`salt-run k8s_rollout.restore from={etcd['minion']}` ({MOVE})."
    ]


def access(components: Components, directory: str | None = None) -> list[str]:
    """
    Return a sentence when a majority of etcd does not answer the declared client certificate.

    directory
        Where the API server's declared generation is drafted; without it the live one counts.

    A cluster that is down can always be repaired: if this node's API server does not serve, only an external etcd that
    refuses the certificate is an error.
    """
    component = components["kube-apiserver"]
    if "etcd" in component["ignore"] or not directory and not disk.flags(component["home"]):
        return []
    answers = _without_newcomers(component, etcdctl.complaints(component, directory))
    silent = {server: reason for server, reason in answers.items() if reason is not None}
    if len(answers) - len(silent) >= quorum(len(answers)):
        return []
    if not readiness.serves(component):
        silent = {server: reason for server, reason in silent.items() if CERTIFICATE_TROUBLE.search(reason)}
        if "etcd" in components or not silent:
            return []
    listed = "; ".join(f"{server}: {reason}" for server, reason in silent.items())
    refused = any(CERTIFICATE_TROUBLE.search(reason) for reason in silent.values())
    return [
        f"kubernetes_controller:etcd:servers: {len(answers) - len(silent)} of {len(answers)} accept the declared client "
        f"certificate of kube-apiserver, expected a majority. {listed}. " + (NO_ACCESS if refused else etcdctl.must_answer())
    ]


def _without_newcomers(component: Component, answers: dict[str, str | None]) -> dict[str, str | None]:
    """Return the answers without those of servers that are yet to join the others."""
    places = {**component["neighbours"], component["minion"]: component["address"]}
    coming = [places[minion] for minion in cluster_mark.newcomers(component)] if component["etcd_managed"] else []
    return {server: answer for server, answer in answers.items() if urllib.parse.urlsplit(server).hostname not in coming}


def moved_ports(component: Component) -> list[str]:
    """Return a sentence for each URL of a live etcd by which its clients or the other members would lose it."""
    present, declared = disk.flags(component["home"]), component["settings"]
    if component["name"] != "etcd" or not present or "etcd-ports" in component["ignore"]:
        return []
    if cluster_mark.former_address(component, component["minion"]) not in (None, component["address"]):
        return []  # it moves: its clients have the other members meanwhile, and those learn its address
    errors, once = [], messages.override("etcd-ports")
    old, new = (_urls(flags, "listen-client-urls") for flags in (present, declared))
    asked = _urls(disk.flags(component["api"]["home"]), "etcd-servers") if component["api"] else []
    used = [url for url in asked if _is_among(url, old)] or old
    if not any(_is_among(url, new) for url in used):
        errors.append(
            f"kubernetes_controller:etcd:client_port: clients ask etcd at {', '.join(used)}, where it would not listen any more "
            f"(declared: {', '.join(new)}). Move it in three rollouts: list both URLs, each as "
            "https://{address}:PORT, in kubernetes_controller:etcd:settings:listen-client-urls; with both listed, change "
            "kubernetes_controller:etcd:client_port (and kubernetes_controller:etcd:servers where it is set); then take "
            f"listen-client-urls out again. {once}"
        )
    listened, hears = (_urls(flags, "listen-peer-urls") for flags in (present, declared))
    old, new = members.own_peers(component) or listened, _urls(component["first_start"], "initial-advertise-peer-urls")
    if component["neighbours"] and (set(old) != set(new) or not any(_is_among(url, hears) for url in old)):
        errors.append(
            f"kubernetes_controller:etcd:peer_port: the other members know this one at {', '.join(old)} and keep that, whatever "
            f"is declared ({', '.join(new)}, listening at {', '.join(hears)}), so etcd would lose its quorum. First list both "
            "URLs, each as https://{address}:PORT, in kubernetes_controller:etcd:settings:listen-peer-urls, roll out, and run "
            f"`etcdctl member update ID --peer-urls=URL` for each member. Then override this check. {once}"
        )
    return errors


def _urls(flags: Settings, name: str) -> list[str]:
    return [url for url in flags.get(name, "").split(",") if url]


def _is_among(url: str, urls: list[str]) -> bool:
    """Tell whether one who asks at ``url`` is heard by one who listens at ``urls``."""
    return any(
        place[:2] == asked[:2] and (place[2] == asked[2] or {place[2], asked[2]} & {*net.WILDCARDS})
        for asked in _places([url])
        for place in _places(urls)
    )


def _places(urls: list[str]) -> list[tuple[str, int | None, str | None]]:
    """Return (scheme, port, host) of each URL that is one."""
    places = []
    for url in urls:
        with suppress(ValueError):
            where = urllib.parse.urlsplit(url)
            places.append((where.scheme, where.port, where.hostname))
    return places
