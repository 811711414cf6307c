"""The preflight: all checks of a node's declaration, before anything is prepared or touched."""

import os
import re
import urllib.parse
from collections.abc import Callable
from typing import ParamSpec

from salt.exceptions import CommandExecutionError

from k8s_core.errors import NotYetAvailable, log_ignored, suppress
from k8s_core.model import messages, net
from k8s_core.model.config import schema
from k8s_core.model.config.sections import Pair
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.encryption import configuration
from k8s_core.model.pki import pem
from k8s_core.node.clients import etcdctl, neighbours, readiness
from k8s_core.node.clients.neighbours import Neighbour
from k8s_core.node.cluster import identity, usage
from k8s_core.node.etcd import members, quota
from k8s_core.node.generation import adoption, build, cluster_mark, disk, forecast
from k8s_core.node.preflight import accepted, clients, peers, published, trust, units, versions
from k8s_core.node.preflight.trust import Key
from k8s_core.node.probe import host
from k8s_core.node.rehearsal import outside, stamps
from k8s_core.system import files
from k8s_core.system.pki import kubeconfig

P = ParamSpec("P")
CERTIFICATE_TROUBLE = re.compile(r"TLS|tls: |x509: |certificate|authentication|permission denied|user name")
NO_ACCESS = (
    "An API server with it would reach no etcd: declare a certificate that a CA of etcd's (--trusted-ca-file) signed, and the CA "
    "that signed etcd's own."
)


class Findings(accepted.Problems):
    """The result of the preflight."""

    notes: list[str]  # what could not be checked


def compare(components: Components, test: bool) -> tuple[Components, list[str], list[str]]:
    """
    Return the rows whose declared generation is not the good one, what is wrong with others, and, in a test run, what cannot be
    known before a real one.
    """
    changing: Components = {}
    errors: list[str] = []
    unknowable: list[str] = []
    for name, component in components.items():
        try:
            if foreign := adoption.foreign(component):
                errors.append(foreign)
                continue
            good = disk.links(component["home"])["good"] or ""
            if build.digest(component) != disk.digest_in(good):
                changing[name] = component
        except (CommandExecutionError, OSError) as exc:
            (unknowable if test and isinstance(exc, NotYetAvailable) else errors).append(str(exc))
    if absent := [f"{name} {component['release']}" for name, component in changing.items() if forecast.absent(component)]:
        unknowable.append(f"whether {', '.join(absent)} will accept the declared flags, as the rollout fetches it first")
    return changing, errors, unknowable


def check(changing: Components, components: Components, test: bool = False) -> Findings:
    """
    Return what is wrong with what this node is to run.

    changing
        The components whose declared generation is not the good one. Nothing else is checked.
    """
    findings: Findings = {"errors": _errors_of(host.unfit, changing), "warnings": [], "notes": []}
    if findings["errors"]:
        return findings
    findings["errors"] += _errors_of(units.refusals, changing)
    for component in changing.values():
        findings["errors"] += _errors_of(host.ports, component)
    findings["errors"] += _errors_of(host.free_space, changing) + _errors_of(
        lambda: host.memory(components, stamps.due(components))
    )
    try:
        with published.drafted(changing) as drafts:
            _judge(changing, components, drafts, findings, test)
    except (CommandExecutionError, OSError) as exc:
        findings["errors"].append(str(exc))
    return findings


def release_refusals(components: Components, others: dict[str, Neighbour]) -> list[str]:
    """Return why the declared releases may not follow what is live on this node and on the other controllers."""
    declared = {name: component["release"] for name, component in components.items()}
    live = {name: disk.release(component["home"]) for name, component in components.items()}
    ignore = next((component["ignore"] for component in components.values()), [])
    releases = {minion: answer.release for minion, answer in others.items()}
    unsaid = [name for name, component in components.items() if not component["release_said"] and not live[name]]
    errors = versions.version_refusals(declared, live, releases, ignore) + versions.left_open(declared, unsaid, releases)
    return errors + (versions.check_etcd_upgrade(components["etcd"]) if "etcd" in components else [])


def etcd(components: Components, directory: str | None = None) -> list[str]:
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
    if len(answers) > 2 * len(silent):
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


def _unlike_others(components: Components, others: dict[str, Neighbour], drafts: dict[str, str]) -> list[str]:
    """Return why clients of controllers that serve would be cut off here, if no API server was good yet."""
    component = components.get("kube-apiserver")
    serving = [minion for minion, answer in others.items() if answer.serves]
    if not component or not serving or disk.links(component["home"])["good"]:
        return []
    try:
        records = published.read_records(component, drafts["kube-apiserver"])
    except (CommandExecutionError, ValueError) as exc:
        log_ignored(exc)
        return []  # which ``published.not_accepted`` reports
    return clients.others(components, drafts, {minion: records.get(minion, {}) for minion in serving})


def _judge(changing: Components, components: Components, drafts: dict[str, str], findings: Findings, test: bool) -> None:
    """Add to ``findings`` what is wrong with generations that are drafted."""
    errors = findings["errors"]
    for name, directory in drafts.items():
        answer = problems(changing[name], directory)
        errors += answer["errors"]
        findings["warnings"] += answer["warnings"]
    asked = components.get("kube-apiserver") or next(iter(components.values()))
    others = neighbours.neighbours(asked, drafts.get("kube-apiserver"))
    errors += _errors_of(release_refusals, components, others) + usage.refusals(changing)
    if "kube-apiserver" in components:
        errors += _errors_of(etcd, components, drafts.get("kube-apiserver"))
    how, message = quota.outlook(components.get("etcd") or asked)
    if how == "full" and "etcd" not in asked["ignore"] and readiness.serves(asked):
        errors.append(f"{message} {messages.override('etcd')}")
    elif how != "none":
        findings["notes"].append(message)
    if "etcd" in drafts:
        errors += _errors_of(quota.too_small, components["etcd"]) + _errors_of(peers.refusals, components["etcd"], drafts["etcd"])
    if "etcd" in drafts or "etcd" in components and disk.links(components["etcd"]["home"])["live"]:
        errors += _errors_of(members.refusals, components["etcd"], drafts.get("etcd"))
    errors += _errors_of(identity.refusals, changing, drafts)
    errors += _errors_of(published.not_accepted, changing, others, drafts, test)
    errors += _errors_of(_unlike_others, changing, others, drafts) + _errors_of(clients.untrusted_by_pods, components, drafts)
    errors += versions.clock_refusals(others, asked["preflight"]["max_clock_skew_s"], here=asked["minion"])
    if disk.links(asked["home"])["live"]:  # a first install has nobody to ask
        findings["notes"] += [f"{minion} was not asked: {answer.message}" for minion, answer in others.items() if answer.message]


def problems(component: Component, directory: str) -> accepted.Problems:
    """
    Return what does not fit together in the generation that ``component`` declares and that is drafted in a directory: ``errors``
    and ``warnings``, lists of sentences that name the pillar key.

    Certificates are checked against keys, CAs, usage, names and dates (the row's ``pairs``); flags, feature gates and
    plugins against what the installed binary itself accepts.
    """
    errors = _unfit_pairs(component, directory) + _errors_of(_lost_keys, component, directory) + _moved_ports(component)
    errors += (
        _errors_of(clients.cut_off, component, directory)
        + _errors_of(units.misread, component, directory)
        + units.unwritable(component)
    )
    errors += outside.unreached(component, directory)
    answer = accepted.problems(component, directory)
    warnings = (
        _unrooted(component, directory)
        + _passes_as_apiserver(component, directory)
        + clients.bind_address_warnings(component, directory)
    )
    return {"errors": errors + answer["errors"], "warnings": warnings + answer["warnings"]}


def _unrooted(component: Component, directory: str) -> list[str]:
    """Return a sentence, as a list, if pods get an intermediate as their CA, and many of their clients want its root."""
    path = disk.staged_flags(component, directory).get("root-ca-file", "")
    cas, name = pem.unrooted(files.text(path)) if path else [], os.path.basename(path)
    if not cas or name not in component["files"]:
        return []
    return [
        f"{_origin(component, name)} ({component['name']}, {name}): {', '.join(cas)} is an intermediate. Kubernetes accepts it "
        "as a CA, but curl in pods, and Python before 3.13, need its root, too. Give the root to pods only, or clients with a "
        f"certificate from it would be trusted: put it into {component['pki']['directory']}/brought/root-ca.pem, and add "
        f"root-ca.pem to the end of kubernetes_controller:{component['key']}:files:{name}:pki."
    ]


def _errors_of(part: Callable[P, list[str]], *args: P.args, **kwargs: P.kwargs) -> list[str]:
    """
    Return the sentences of a check; if it raises, the reason, so that the other checks are made, too.

    Of what is yet to come (``NotYetAvailable``) nothing is returned, as ``compare`` reports it.
    """
    try:
        return part(*args, **kwargs)
    except (CommandExecutionError, OSError) as exc:
        return [] if isinstance(exc, NotYetAvailable) else [str(exc)]


def _moved_ports(component: Component) -> list[str]:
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


def _unfit_pairs(component: Component, directory: str) -> list[str]:
    errors = []
    for name, pair in component["pairs"].items():
        text = files.text(f"{directory}/{name}")
        names = (
            [] if component["name"] == schema.API else [san for san in pair.get("sans") or [] if san]
        )  # clients.cut_off has those
        if pem.is_stand_in(text):  # the master makes it with its key, by its CA, and for the present dates
            if lacking := pem.lacks(text, names):
                errors.append(
                    f"{_origin(component, name)} ({component['name']}, {name}): it would not be valid for {', '.join(lacking)}."
                )
            continue
        try:
            certificate, key = _pair(directory, name, pair)
        except CommandExecutionError as exc:
            errors.append(f"{_origin(component, name)} ({component['name']}, {name}): {exc}.")
            continue
        authority = pair.get("authority")
        for problem in pem.problems(
            certificate,
            key=key,
            authority=files.text(f"{directory}/{authority}") if authority in component["files"] else None,
            usage=pair.get("usage"),
            sans=names,
        ):
            errors.append(f"{_origin(component, name)} ({component['name']}, {name}): {problem}.")
    return errors


def _passes_as_apiserver(component: Component, directory: str) -> list[str]:
    """Return a sentence, as a list, if clients of the API server would take a controller that serves in its place for it."""
    name = "tls.crt"
    if component["name"] not in schema.API_CLIENTS or name not in component["files"]:
        return []
    served, trusted = files.text(f"{directory}/{name}"), files.text(f"{directory}/ca.crt")
    if pem.problems(served, authority=trusted, usage="serverAuth", sans=[component["address"]]):
        return []
    return [
        f"{_origin(component, name)} ({component['name']}, {name}): it is valid for {component['address']}, and signed by the CA "
        f"that clients of the API server trust, so {component['name']} could pass as the API server of this node. Bring one that "
        f"has only the name {component['name']}."
    ]


def _pair(directory: str, name: str, pair: Pair) -> tuple[str, str | None]:
    """Return certificate and key of a pair; a kubeconfig holds both (or names files beside it)."""
    if os.path.exists(os.path.join(directory, f"{name}.certificate")):
        return files.text(f"{directory}/{name}.certificate"), files.text(f"{directory}/{name}.key")
    text = files.text(f"{directory}/{name}")
    if "client-certificate-data" in text:
        return kubeconfig.pair(text)
    key = pair.get("key")
    return text, files.text(f"{directory}/{key}") if key and os.path.exists(f"{directory}/{key}") else None


def _origin(component: Component, name: str) -> str:
    """Return where the content of a file comes from, in the operator's words."""
    file = component["files"][name]
    if "pki" in file:
        names = [component["pki"]["files"].get(reference, reference) for reference in file["pki"]]
    elif "kubeconfig" in file:
        names = [component["pki"]["files"].get(file["kubeconfig"]["certificate"], file["kubeconfig"]["certificate"])]
    else:
        return f"kubernetes_controller:{component['key']}:files:{name}"
    return f"{component['pki']['pillar']}:{'+'.join(names)}"


def _lost_keys(component: Component, directory: str) -> list[str]:
    """Return a sentence for each encryption key that a resource is read with and that the declaration drops or exchanges."""
    if component["drop_encryption_keys"]:
        return []
    declared, present = trust.encryption(component, directory), trust.encryption(component)
    lost: dict[tuple[str, str, str], list[str]] = {}
    for resource in dict.fromkeys([*present, *declared]) if present else ():
        kept = _read_with(declared, resource)
        for kind, key, _ in [known for known in _read_with(present, resource) if known not in kept and known[0] != "identity"]:
            what = "another under the same name" if (kind, key) in {known[:2] for known in kept} else "not declared any more"
            lost.setdefault((kind, key, what), []).append(resource)
    return [
        f"kubernetes_controller:encryption: {kind} key {key} of the live configuration is {what} for {', '.join(resources)}: "
        "nobody could read what it encrypted. Put it back. To replace it, see docs/encryption.md."
        for (kind, key, what), resources in sorted(lost.items())
    ]


def _read_with(components: dict[str, list[Key]], resource: str) -> list[Key]:
    """Return the keys of the first row that counts for a resource."""
    return next((keys for pattern, keys in components.items() if configuration.covers(pattern, resource)), [])
