"""Find why etcd must not be changed on this controller now."""

import ipaddress
import os
import re
import shlex
import socket
import urllib.parse

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.clients import etcdctl, readiness
from k8s_core.machine.cluster import revision
from k8s_core.machine.etcd import datadir, members, snapshot, survey
from k8s_core.machine.generation import cluster_mark, disk
from k8s_core.machine.probe import ports
from k8s_core.model.config.grammar.flags import is_on
from k8s_core.model.config.types import Component, Components
from k8s_core.model.etcd import bootstrap, faults
from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.pki import pem
from k8s_core.model.util import messages, net
from k8s_core.system import files, link, namespaces, processes, run

MOVE = 'docs/controllers.md, "Move a controller to another address"'
CERTIFICATE_TROUBLE = re.compile(r"TLS|tls: |x509: |certificate|authentication|permission denied|user name")
NO_ACCESS = (
    "An API server with this certificate would reach no etcd: declare a certificate from a CA that etcd trusts "
    "(--trusted-ca-file), and the CA that signed etcd's serving certificate."
)


def refusals(etcd: Component, directory: str | None = None) -> list[str]:
    """
    Return why etcd must not be changed on this controller now: this member would lose its data, or the members are not the
    declared ones.

    A member that does not respond is no reason (the restart lock counts those), nor is a change of ``controllers``, which a
    rollout makes. If no member responds, there is nothing to compare.
    """
    cluster, has_data = None, datadir.has_data(etcd)
    good = disk.flags(etcd["home"], link="good")
    unclaimed = datadir.unclaimed(etcd)
    errors = faults.moved_data(etcd, good, has_data, messages.override("identity")) + ([unclaimed] if unclaimed else [])
    errors += _stale_copy(etcd)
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
        strangers = faults.strangers(cluster_mark.controllers(etcd), cluster["members"], known)
        errors += [f"{error} {messages.override('members')}" for error in strangers]
    return errors


def _stale_copy(etcd: Component) -> list[str]:
    """Return an error if a new data directory has older data than the live one."""
    old, new = (flags.get("data-dir", "") for flags in (disk.flags(etcd["home"]), etcd["settings"]))
    source, copy = old + datadir.DATABASE, new + datadir.DATABASE
    if "identity" in etcd["ignore"] or not (os.path.isfile(source) and os.path.isfile(copy)) or namespaces.is_same(source, copy):
        return []
    pid = processes.of_unit("etcd").pid
    if pid and not datadir.other_place(etcd, pid):  # a promotion was interrupted, and etcdutl would wait for etcd's lock
        return []
    with suppress(CommandExecutionError):  # damaged data may be the reason for the move; the gate still compares the checkpoint
        present = revision.read(etcd, etcdctl.environment(etcd)).revision if pid else snapshot.facts(etcd, source)["revision"]
        if (copied := snapshot.facts(etcd, copy)["revision"]) < present:
            return [
                f"kubernetes_controller:etcd:data_dir: {new} has revision {copied}, and the live {old} has {present}, so the "
                "newer writes would be lost. Stop etcd on this controller, and copy the data again. "
                f"{messages.override('identity')}"
            ]
    return []


def _parted(etcd: Component, has_data: bool) -> list[str]:
    """Return an error if the members cannot find each other, as all have new addresses at once."""
    known = (cluster_mark.mark(etcd).get("members") or {}).get(etcd["minion"])
    if not has_data or not cluster_mark.all_moved(etcd) or datadir.member(etcd) != known:  # restored data know the new addresses
        return []
    with suppress(CommandExecutionError):  # machines may have the old addresses, too, and then move one by one
        if any(response.get("healthy") for response in survey.survey(etcd)["asked"].values()):
            return []
    return [
        "etcd: all controllers have new addresses, no member serves, and each knows only the old addresses of the others, so "
        "they would not find each other. Restore all members from the data of one, which also sets the new addresses: "
        f"`salt-run k8s_rollout.restore from={shlex.quote(etcd['minion'])}` ({MOVE})."
    ]


def access(components: Components, directory: str | None = None) -> list[str]:
    """
    Return an error unless a majority of etcd accepts the API server's client certificate: that in ``directory``, or the live one.

    A cluster that is down can always be repaired: if this controller's API server does not serve, only an external etcd that
    rejects the certificate is an error.
    """
    component = components["kube-apiserver"]
    if "etcd" in component["ignore"] or not directory and not disk.flags(component["home"]):
        return []
    complaints = _without_newcomers(component, etcdctl.complaints(component, directory))
    failures = {server: reason for server, reason in complaints.items() if reason is not None}
    if len(complaints) - len(failures) >= quorum(len(complaints)):
        return []
    if not readiness.serves(component):
        failures = {server: reason for server, reason in failures.items() if CERTIFICATE_TROUBLE.search(reason)}
        if "etcd" in components or not failures:
            return []
    listed = "; ".join(f"{server}: {reason}" for server, reason in failures.items())
    refused = any(CERTIFICATE_TROUBLE.search(reason) for reason in failures.values())
    return [
        f"kubernetes_controller:etcd:servers: {len(complaints) - len(failures)} of {len(complaints)} accept the declared client "
        f"certificate of kube-apiserver, expected a majority. {listed}. " + (NO_ACCESS if refused else etcdctl.MUST_ANSWER)
    ]


def _without_newcomers(component: Component, complaints: dict[str, str | None]) -> dict[str, str | None]:
    """Leave out the servers that are yet to join."""
    places = {**component["neighbours"], component["minion"]: component["address"]}
    joining = [places[minion] for minion in cluster_mark.newcomers(component)] if component["etcd_managed"] else []
    return {server: response for server, response in complaints.items() if urllib.parse.urlsplit(server).hostname not in joining}


def moved_ports(component: Component) -> list[str]:
    """Return an error for each change of a URL by which clients or the other members would lose a live etcd."""
    present, declared = disk.flags(component["home"]), component["settings"]
    if component["name"] != "etcd" or not present or "etcd-ports" in component["ignore"]:
        return []
    if cluster_mark.former_address(component, component["minion"]) not in (None, component["address"]):
        return []  # it moves: its clients have the other members meanwhile, and those learn its address
    errors, override = [], messages.override("etcd-ports")
    old, new = (ports.urls(flags, "listen-client-urls") for flags in (present, declared))
    targets = ports.urls(disk.flags(component["api"]["home"]), "etcd-servers") if component["api"] else []
    used = [url for url in targets if _is_among(url, old)] or old
    if not any(_is_among(url, new) for url in used):
        errors.append(
            f"kubernetes_controller:etcd:client_port: clients connect to etcd at {', '.join(used)}, where it would not listen "
            f"any more (declared: {', '.join(new)}). Move it in three rollouts: list both URLs, each as "
            "https://{address}:PORT, in kubernetes_controller:etcd:settings:listen-client-urls; with both listed, change "
            "kubernetes_controller:etcd:client_port (and kubernetes_controller:etcd:servers where it is set); then remove "
            f"listen-client-urls. {override}"
        )
    listened, listening = (ports.urls(flags, "listen-peer-urls") for flags in (present, declared))
    old, new = members.own_peers(component) or listened, ports.urls(component["first_start"], "initial-advertise-peer-urls")
    if component["neighbours"] and (set(old) != set(new) or not any(_is_among(url, listening) for url in old)):
        errors.append(
            f"kubernetes_controller:etcd:peer_port: the other members know this one at {', '.join(old)} and keep that, whatever "
            f"is declared ({', '.join(new)}, listening at {', '.join(listening)}), so etcd would lose its quorum. First list "
            "both URLs, each as https://{address}:PORT, in kubernetes_controller:etcd:settings:listen-peer-urls, roll out, and "
            f"run `etcdctl member update ID --peer-urls=URL` for each member. Then override this check. {override}"
        )
    return errors


def _is_among(url: str, urls: list[str]) -> bool:
    """Tell whether a request to ``url`` reaches a server that listens at ``urls``."""
    return any(
        place[:2] == target[:2] and (place[2] == target[2] or {place[2], target[2]} & {*net.WILDCARDS})
        for target in ports.places([url])
        for place in ports.places(urls)
    )


def rejected_sources(etcd: Component, directory: str) -> list[str]:
    """
    Return an error for each source address that the peer certificate drafted in ``directory`` does not cover.

    etcd checks a peer's certificate against the address that the connection comes from (``checkCertSAN``). The kernel picks
    that address by route, so on an interface with several it need not be the declared one.
    """
    flags = disk.staged_flags(etcd, directory)
    if "source-address" in etcd["ignore"] or is_on(flags.get("peer-skip-client-san-verification")):
        return []
    certificate = files.text(flags.get("peer-client-cert-file") or flags.get("peer-cert-file", ""))
    sans = pem.valid_for(certificate)
    neighbours = _by_source(etcd)
    # A machine resolves its own name to all its addresses. Only a member that serves shows that the others do so, too.
    own_name = f"DNS:{socket.gethostname()}" if neighbours and not readiness.serves(etcd) else None
    return [
        f"kubernetes_controller:controllers: this controller is declared as {etcd['address']}, but connects to "
        f"{', '.join(minions)} from {source}. Its etcd peer certificate does not cover that address, so they would reject it. "
        f"Make {etcd['address']} the source address of the route "
        f"(`ip route get {shlex.quote(etcd['neighbours'][minions[0]])}`), declare "
        f"{source} instead, or add it to kubernetes_controller:pki:certificates:etcd-peer:sans. "
        f"{messages.override('source-address')}"
        for source, minions in neighbours.items()
        if sans and not _covers([san for san in sans if san != own_name], source)
    ]


def _by_source(etcd: Component) -> dict[str, list[str]]:
    """Group the other controllers by the source address of the route to them, where that is not the declared address."""
    neighbours: dict[str, list[str]] = {}
    for minion, address in etcd["neighbours"].items():
        with suppress(run.ProgramError):  # other checks report a missing route or address
            source = link.route(address).get("prefsrc", etcd["address"])
            if source != etcd["address"] and link.interface_of(etcd["address"]):
                neighbours.setdefault(source, []).append(minion)
    return neighbours


def _covers(sans: list[str], source: str) -> bool:
    """Tell whether SANs match an address: literally, or by a forward or reverse lookup, as in etcd."""
    if f"IP:{ipaddress.ip_address(source)}" in sans:
        return True
    names = [san.removeprefix("DNS:") for san in sans if san.startswith("DNS:")]
    with suppress(OSError):
        host = socket.gethostbyaddr(source)[0] if names else ""
        if any(host == name or name.startswith("*.") and host.endswith(name[1:]) for name in names):
            return True
    for name in names:
        with suppress(OSError, UnicodeError):
            if source in {entry[4][0] for entry in socket.getaddrinfo(name, None)}:
                return True
    return False
