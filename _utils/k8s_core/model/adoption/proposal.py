"""This module merges the inspections of all controllers into one pillar, with the keys and files that the master needs."""

import collections
import json
import re
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from k8s_core.errors import ConfigError, FormulaError
from k8s_core.model.adoption import directives, keys, kubelets, leftovers, outdated, pod_fields
from k8s_core.model.adoption.inspection import Inspection
from k8s_core.model.adoption.keys import Files, Material
from k8s_core.model.adoption.ledger import Entries, Ledger, Suggestion
from k8s_core.model.adoption.settings import RETENTION, SectionBuilder, retention
from k8s_core.model.checks import guarantees
from k8s_core.model.config import resolve
from k8s_core.model.config.advice import notes as pillar_notes
from k8s_core.model.config.derive import certificates
from k8s_core.model.config.grammar import flags
from k8s_core.model.config.grammar.values import CLUSTER_NAME
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.parse.merge import nested
from k8s_core.model.config.schema import API, API_CLIENTS, CONTROL_PLANE, MANAGER
from k8s_core.model.config.types import ControllerConfig
from k8s_core.model.pki import pem
from k8s_core.model.util import net
from k8s_core.model.util.messages import grouped

SERVICE_CIDR = "10.0.0.0/24"  # the default of --service-cluster-ip-range
# Captures the cluster's domain. Many certificates also have kubernetes.default.svc.cluster, but "cluster" is not the domain.
SERVICE_NAME = re.compile(r"(?:DNS:(?!.*svc\.cluster$)|https://)kubernetes\.default\.svc\.([^/:]+)(?::\d+)?")
KEYS = {name: key for key, name in CONTROL_PLANE.items()}
# If the controllers differ in these keys, they belong to different clusters, or one pillar cannot describe them.
MUST_AGREE = {
    *(("release",), ("cluster", "service_cidr"), ("cluster", "pod_cidr"), ("encryption",), ("apiserver", "port")),
    *(("etcd", key) for key in ("release", "data_dir", "client_port", "peer_port")),
    *(("apiserver", "settings", flag) for flag in ("etcd-prefix", "service-account-issuer", "api-audiences")),
    ("etcd", "settings", "wal-dir"),
}
OF_TOKENS = ("service-account-issuer", "api-audiences")
UNSET = object()
SERVING_CERTIFICATES = (
    "Once the adoption is finished, kubelets with serverTLSBootstrap get certificates that pods such as metrics-server do not "
    'trust. See docs/certificates.md ("Let pods trust kubelets").'
)


@dataclass(repr=False)
class Proposal:
    """Holds the generated pillar, its keys and the notes for the operator. With ``errors``, the other fields are incomplete."""

    pillar: dict[str, Any] = field(default_factory=dict)
    material: dict[str, Material] = field(default_factory=dict)  # by controller
    external: str = ""  # why etcd cannot be adopted
    differences: dict[tuple[str, ...], str] = field(default_factory=dict)  # between the controllers, by path in the pillar
    notes: list[str] = field(default_factory=list)  # on what is not carried over, the most specific first
    offers: list[Suggestion] = field(default_factory=list)
    carried: list[str] = field(default_factory=list)  # kept settings other than flags, files and variables
    errors: list[str] = field(default_factory=list)


def propose(inspections: Mapping[str, Inspection], defaults: dict[str, Any], places: Entries | None = None) -> Proposal:
    """
    Generate the pillar that adopts the inspected controllers.

    ``places`` holds each ``conf_dir`` that the operator declares, because a copied file may refer to other files of its
    generation by their absolute paths.
    """
    proposal, files = Proposal(), {controller: Files(inspection) for controller, inspection in inspections.items()}
    errors = {controller: [*_unfit(files[controller])] for controller in files}
    for controller in (controller for controller in files if not errors[controller]):
        try:
            proposal.material[controller] = keys.material(files[controller])
        except FormulaError as exc:
            errors[controller].append(str(exc))
    if not any(errors.values()):
        secrets = sorted({name for own in files.values() for name in keys.encryption(own)[1]})
        proposal.errors += keys.disagreements(proposal.material, secrets)
    if proposal.errors or any(errors.values()):
        proposal.errors += grouped(errors)
        return proposal
    addresses = {controller: address(files[controller]) for controller in files}
    proposal.external = _why_external(files, addresses)
    common = {("controllers",): addresses, **_etcd(files, proposal), **_authorities(proposal), **_key_type(files)}
    way = kubelets.way_to_api(files, [*addresses, *addresses.values()])
    common |= way.entries | (places or {})
    declarations, ledgers = {}, {controller: Ledger() for controller in files}
    for controller in files:
        try:
            declarations[controller] = _declare(controller, files, proposal, defaults, common, ledgers[controller])
        except FormulaError as exc:
            errors[controller] += exc.errors if isinstance(exc, ConfigError) else [str(exc)]
    proposal.errors += grouped(errors)
    proposal.notes += grouped({controller: ledger.notes for controller, ledger in ledgers.items()}, everywhere=False) + way.notes
    proposal.offers += {offer.reason: offer for ledger in ledgers.values() for offer in ledger.offers}.values()
    entries = {} if proposal.errors else _agree(declarations, proposal, defaults)
    if not proposal.errors:
        proposal.pillar = nested(_completed(entries, inspections, proposal, defaults))
        proposal.carried += grouped({minion: [*_kept(ledger, entries)] for minion, ledger in ledgers.items()}, everywhere=False)
        proposal.notes += _leftovers(inspections, proposal)
        proposal.notes += grouped({controller: [*_dependents(own)] for controller, own in files.items()}, everywhere=False)
        for name in sorted({name for texts in proposal.material.values() for name in texts if name.startswith("adopted-")}):
            if len({texts[name] for texts in proposal.material.values() if name in texts}) > 1:
                proposal.differences[name,] = f"The file {name} is not the same on all. Each keeps its own."
    return proposal


def _kept(ledger: Ledger, entries: Entries) -> Iterator[str]:
    """Yield for each component what the agreed pillar keeps of one controller's manifest or unit."""
    for component, key in KEYS.items():
        if names := [item.name for item in ledger.carried if item.path[0] == key and item.is_in(entries)]:
            yield f"{component}: {', '.join(names)}."


def _completed(entries: Entries, inspections: Mapping[str, Inspection], proposal: Proposal, defaults: dict[str, Any]) -> Entries:
    """
    Return the entries with those added that depend on the whole pillar: DNS, timeouts and ``accepted_notes``.

    The notes that commands would print about this pillar are shown once and then accepted, because the cluster already runs that
    way.
    """
    first = next(iter(entries["controllers",].items()))
    config = configuration(defaults, nested(entries), *first)
    dns = kubelets.dns(inspections.values(), placeholders.values(config, None)["dns_ip"], config["cluster"]["domain"])
    timeouts = {tuple(key.split(":")): seconds for key, seconds in pillar_notes.short_timeouts(config).items()}
    entries = entries | dns.entries | timeouts
    config = configuration(defaults, nested(entries), *first)
    notes = config["notes"]
    proposal.notes += [*dns.notes, *(f"{note} (With accepted_notes, no command repeats this.)" for note in notes)]
    return entries | {("accepted_notes",): sorted({*map(pillar_notes.key_of, notes)})} if notes else entries


def _leftovers(inspections: Mapping[str, Inspection], proposal: Proposal) -> Iterator[str]:
    """Yield a note on the certificates that the installer cannot renew once the master has taken the keys of their CAs."""
    texts = {name: text for own in proposal.material.values() for name, text in own.items()}
    names = [name for name in keys.AUTHORITIES if f"{name}-ca.key" in texts and not (name == "etcd" and proposal.external)]
    authorities = {name: [texts[f"{name}-ca.crt"]] for name in names}
    verdicts = [own for name in inspections for own in leftovers.judge(name, inspections[name].get("leftovers", []), authorities)]
    if dated := sorted((verdict.until, verdict.path) for verdict in verdicts if verdict.certificate):
        paths = ", ".join(dict.fromkeys(path.removeprefix("/etc/kubernetes/") for _, path in dated))
        yield (
            f"These certificates stay for whatever uses them, such as kube-vip or a backup job: {paths}. The first expires on "
            f"{dated[0][0]}. Once the adoption is finished, only `salt-run k8s_rollout.renew_leftovers` and `renew` renew them."
        )


def address(files: Files) -> str:
    """Return the address of a controller; "" if its flags do not tell."""
    candidates = [files.flag(API, "advertise-address"), files.flag(API, "bind-address")]
    candidates += map(net.host, files.flag("etcd", "initial-advertise-peer-urls").split(","))
    return next((str(ip) for ip in map(net.parse_ip, candidates) if ip and not ip.is_unspecified and not ip.is_loopback), "")


def configuration(defaults: dict[str, Any], pillar: Mapping[str, Any], controller: str, own_address: str) -> ControllerConfig:
    """Resolve a pillar into a controller's configuration, without contacting the controller. Raises ConfigError."""
    pins = pillar.get("binaries", {}).get("checksums", {}).values()
    arch = next((arch for pin in pins if isinstance(pin, dict) for arch in pin), "amd64")
    interfaces = {pillar.get("interface", ""): [own_address]}
    return resolve.resolve(defaults, pillar, {"id": controller, "arch": arch, "interfaces": interfaces})


def _unfit(files: Files) -> Iterator[str]:
    """Yield the reasons why a controller cannot be adopted."""
    inspection = files.inspection
    yield from inspection["errors"]
    absent = [name for name in (API, *API_CLIENTS) if name not in inspection["components"]]
    if installed := [name for name in absent if name in inspection["installed"]]:
        yield f"the formula runs {', '.join(installed)} already, so there is nothing to adopt."
    elif absent and not inspection["errors"]:
        yield f"{', '.join(absent)} does not run there. Name only controllers, and start all their components."
    elif flags.is_on(files.flag("etcd", "force-new-cluster")):
        yield "etcd has --force-new-cluster, with which it would leave the cluster in a rollback. Remove that flag first."
    elif not absent and not address(files):
        yield f"{API} has no --advertise-address. Give it one with its installer first."
    elif not absent and address(files) not in inspection["addresses"]:
        yield f"{API} advertises {address(files)}, which no interface has. The formula needs an address of the machine itself."
    elif not absent and (advice := outdated.advice("release", inspection["components"][API])):
        yield advice
        etcd = inspection["components"].get("etcd")
        if etcd and etcd["release"] and (advice := outdated.advice("etcd:release", etcd)):
            yield advice


def _why_external(files: Mapping[str, Files], addresses: Mapping[str, str]) -> str:
    """Return why etcd cannot be adopted and has to stay external; "" if it can be adopted."""
    if without := [controller for controller in files if "etcd" not in files[controller].inspection["components"]]:
        return "it runs elsewhere." if len(without) == len(files) else f"{', '.join(without)} has no member."
    for controller, own in files.items():
        member = own.inspection["components"]["etcd"]
        if reason := outdated.advice("etcd:release", member):
            return reason
        if sorted([*map(net.host, urls)] for urls in member["members"]) != sorted([ip] for ip in addresses.values()):
            urls = ", ".join(sorted(url for urls in member["members"] for url in urls)) or "unknown"
            reason = f"its members ({urls}) are not exactly the named controllers at their addresses."
            return " ".join([reason, *(_member_updates(files, addresses) if len(member["members"]) == len(files) else ())])
        if addresses[controller] not in map(net.host, own.flag("etcd", "advertise-client-urls").split(",")):
            return f"{controller} does not offer it to clients at {addresses[controller]}."
        bundles = [own.text(API, "etcd-cafile"), *(own.text("etcd", f"{prefix}trusted-ca-file") for prefix in ("", "peer-"))]
        if len({*map(keys.identity, bundles)}) > 1:
            return "its clients and members do not all use TLS with the same CA."
    return ""


def _member_updates(files: Mapping[str, Files], addresses: Mapping[str, str]) -> Iterator[str]:
    """Yield advice for each member whose registered peer URL is not the URL that it advertises, as after a manual restore."""
    for controller, own in files.items():
        member, url = own.inspection["components"]["etcd"].get("member"), own.flag("etcd", "initial-advertise-peer-urls")
        if member and member[1] != [url] and "," not in url and net.host(url) == addresses[controller]:
            options = {"endpoints": "etcd-servers", "cacert": "etcd-cafile", "cert": "etcd-certfile", "key": "etcd-keyfile"}
            access = [f"--{option}={own.flag(API, flag)}" for option, flag in options.items()]
            command = shlex.join(["etcdctl", *access, "member", "update", member[0], f"--peer-urls={url}"])
            yield f"To adopt it, run `{command}` on {controller}, and generate the pillar again."


def _etcd(files: Mapping[str, Files], proposal: Proposal) -> Entries:
    if not proposal.external:
        return {("etcd", "managed"): True}
    proposal.notes.append(
        f"etcd stays external: {proposal.external} While it is external, you upgrade it and renew its own certificates. See "
        "docs/external-etcd.md."
    )
    servers = []
    for own in files.values():
        for url in guarantees.split(own.flag(API, "etcd-servers")):
            servers += guarantees.split(own.flag("etcd", "advertise-client-urls") or url) if kubelets.is_local(url) else [url]
    return {("etcd", "servers"): [*dict.fromkeys(servers)]}


def _authorities(proposal: Proposal) -> Entries:
    """Declare each CA whose key no controller has as not managed. Its certificates then count as the operator's own."""
    present, entries = {name for texts in proposal.material.values() for name in texts}, Entries()
    for name in keys.AUTHORITIES:
        if f"{name}-ca.crt" in present and f"{name}-ca.key" not in present and (name != "etcd" or not proposal.external):
            entries["pki", "authorities", name, "managed"] = False
            proposal.notes.append(
                f"No controller has the key of the {name} CA, so the formula uses its certificates and cannot renew them. If you "
                f"have the key, put it at authorities/{name}-ca.key in pki:directory, and remove pki:authorities:{name}."
            )
    if ("pki", "authorities", "kubernetes", "managed") in entries:
        entries["admin", "kubeconfig"] = ""
        for key in (KEYS[name] for name in API_CLIENTS):  # they make their own serving certificates
            entries |= {(key, "settings", flag): None for flag in ("tls-cert-file", "tls-private-key-file")}
            entries |= {(key, "files", name): None for name in ("tls.crt", "tls.key")}
    return entries


def _key_type(files: Mapping[str, Files]) -> Entries:
    """Declare RSA keys if a server allows only RSA cipher suites. With an EC key, that server could serve no TLS 1.2 client."""
    suites = [
        own.flag(name, "cipher-suites" if name == "etcd" else "tls-cipher-suites") for own in files.values() for name in KEYS
    ]
    needs_rsa = any("_RSA_" in names and "_ECDSA_" not in names for names in map(flags.as_text, suites))
    return {("pki", "algorithm"): "rsa", ("pki", "key_size_bits"): 2048} if needs_rsa else {}


def _declare(
    controller: str, all_files: Mapping[str, Files], proposal: Proposal, defaults: dict[str, Any], common: Entries, ledger: Ledger
) -> Entries:
    """Return the pillar that one controller alone would have. Raises FormulaError."""
    files, own_address, material = all_files[controller], common["controllers",][controller], proposal.material[controller]
    constant, notes = _constant(all_files), ledger.notes
    settings = _cluster(files, material, not proposal.external)
    cluster = {path: value for path, value in settings if value != value_at(defaults, *path)}
    entries = {("release",): files.inspection["components"][API]["release"], **common, **cluster}
    if not proposal.external:
        entries["etcd", "release"] = files.inspection["components"]["etcd"]["release"]
    base = {path: value for path, value in entries.items() if value is not None}  # a null would hide that a flag is replaced
    config = configuration(defaults, nested(base), controller, own_address)
    replaced = directives.unit_names({name: files.inspection["components"][name] for name in config["components"]})
    for name, default in config["components"].items():
        predecessor = files.inspection["components"][name]
        texts, large, shared = files.inspection["files"], files.inspection["large"], _shared(all_files)
        section = SectionBuilder(predecessor, default, defaults[default["key"]], texts, large, constant[name], shared)
        section.carry()
        own = (
            directives.account(predecessor, default, replaced) if predecessor["unit"] else pod_fields.account(predecessor, texts)
        )
        entries |= {(default["key"], *path): value for path, value in (section.entries | own.entries).items()}
        ledger.offers += [Suggestion(f"{name}: {reason}", (default["key"], *path), value) for reason, path, value in own.offers]
        ledger.carried += [item._replace(path=(default["key"], *item.path)) for item in own.carried]
        material |= section.brought
        notes += [*section.notes, *(f"{name}: {remark}" for remark in (*own.notes, *predecessor["remarks"]))]
        if name in API_CLIENTS and predecessor["release"] not in ("", entries["release",]):
            notes.append(f"{name} {predecessor['release']} gets the release of {API}.")
    notes += _expiring(material, config)
    entries |= _trust(files, material, defaults) | _certificates(controller, files, material, config)
    # kubeadm runs kube-proxy as a DaemonSet, unless the pod network replaces it.
    if not files.inspection["components"][API]["unit"] or files.inspection.get("servers", {}).get("kube-proxy"):
        entries |= {("objects", "kube-proxy-binding"): None, ("worker", "files", "kube-proxy.service"): None}
    return entries


def _shared(files: Mapping[str, Files]) -> set[str]:
    """Return the directories that also hold unrelated files. One controller is enough, because all get the same pillar."""
    return {directory for own in files.values() for directory in own.inspection["shared"]}


def _constant(files: Mapping[str, Files]) -> dict[str, set[str]]:
    """
    Return the flags that have the same value on all controllers, by component.

    With a single controller, only the issuer and the audiences count, so that tokens stay valid if its address changes.
    """
    first, *others = files.values()
    return {
        name: {
            flag
            for flag, value in predecessor["flags"].items()
            if all(other.flag(name, flag) == value for other in others) and (others or flag in OF_TOKENS)
        }
        for name, predecessor in first.inspection["components"].items()
    }


def _expiring(material: Material, config: ControllerConfig) -> Iterator[str]:
    """Yield a note for each certificate that stays in use, and that nothing renews."""
    for name, row in config["pki"]["certificates"].items():
        is_used = f"{name}.crt" in certificates.used(config) and f"{name}.crt" in material
        if is_used and not config["pki"]["authorities"][row["authority"]]["managed"]:
            yield f"Renew brought/{name}.crt yourself before {keys.expiry(material[f'{name}.crt'])}."


def _dependents(files: Files) -> Iterator[str]:
    """Yield a note for each thing that works with the former installer's components, and that the operator has to adapt."""
    for provider in (provider for rule in keys.encryption(files)[0] for provider in rule["providers"] if "kms" in provider):
        yield (
            f"{API} gets an account of its own, which needs write access to {provider['kms'].get('endpoint')}. It cannot reach "
            "a socket in /tmp. See docs/flags.md."
        )
    if files.flag(API, "kubelet-certificate-authority") and files.flag(MANAGER, "cluster-signing-cert-file"):
        yield SERVING_CERTIFICATES
    if not files.inspection["components"][API]["unit"]:
        yield "Services that select the static pods lose their endpoints. Give your monitoring the controllers' addresses."
        logs = "The logs, with the audit log," if files.flag(API, "audit-log-path") == "-" else "The logs"
        yield f"{logs} move from /var/log/pods to the journal. Point your log shipper there."


def _cluster(files: Files, material: Material, has_etcd: bool) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yield the path and value of each cluster-wide setting, as one controller has it."""
    issuers, name = guarantees.split(files.flag(API, "service-account-issuer")), files.flag(MANAGER, "cluster-name")
    names = [*issuers, *sorted(pem.valid_for(material["apiserver.crt"]), key=len, reverse=True)]
    section = {
        "name": name if re.fullmatch(CLUSTER_NAME, name) else "",  # any other stays in its flag
        "domain": next((match[1] for match in map(SERVICE_NAME.fullmatch, names) if match), ""),
        "pod_cidr": guarantees.canonical(files.flag(MANAGER, "cluster-cidr")),
        "service_cidr": guarantees.canonical(files.flag(API, "service-cluster-ip-range") or SERVICE_CIDR),
    }
    yield from ((("cluster", key), value) for key, value in section.items() if value)
    for name in (name for name in (API, *API_CLIENTS) if int(files.flag(name, "secure-port") or 0)):
        yield (KEYS[name], "port"), int(files.flag(name, "secure-port"))
    if has_etcd:
        yield ("etcd", "data_dir"), files.flag("etcd", "data-dir")
        yield ("etcd", "client_port"), net.place(files.flag("etcd", "advertise-client-urls").split(",")[0])[1]
        yield ("etcd", "peer_port"), net.place(files.inspection["components"]["etcd"]["members"][0][0])[1]
    yield ("encryption",), keys.encryption(files)[0]


def _trust(files: Files, material: Material, defaults: Mapping[str, Any]) -> Entries:
    """Return the entries that keep further CAs trusted, and that disable the signer if the cluster signs no CSRs."""
    entries: Entries = {}
    for reference, (name, _, file, _) in keys.BUNDLES.items():
        if reference in material:
            entries[KEYS[name], "files", file, "pki"] = [*defaults[KEYS[name]]["files"][file]["pki"], reference]
    if not files.flag(MANAGER, "cluster-signing-cert-file"):
        entries["pki", "authorities", "signer", "enabled"] = False
    return entries


def _certificates(controller: str, files: Files, material: Material, config: ControllerConfig) -> Entries:
    """
    Return the entries with which new certificates keep the names that clients verify and the users that servers know.

    Those servers are the kubelets, etcd and aggregated APIs.
    """
    entries, rows, words = Entries(), config["pki"]["certificates"], placeholders.values(config, controller)
    is_made = {name: config["pki"]["authorities"][row["authority"]]["managed"] for name, row in rows.items()}
    members = [*config["controllers"], *config["controllers"].values()]
    for name, known in (("apiserver", []), ("etcd-server", members)):
        if is_made[name]:
            names = [san.partition(":")[2] for san in pem.valid_for(material[f"{name}.crt"])]
            extra = {*names} - {*placeholders.fill(rows[name]["sans"], words), *known}
            if extra:
                entries["pki", "certificates", name, "extra_sans"] = sorted(extra)
    clients = ["apiserver-kubelet-client", "front-proxy-client"]
    if files.flag("etcd", "peer-cert-allowed-cn"):
        clients.append("etcd-peer")
    for name in (name for name in clients if f"{name}.crt" in material):
        subject = keys.subject(material[f"{name}.crt"])
        changes = {key: value for key, value in subject.items() if value != rows[name].get(key)}
        entries |= {("pki", "certificates", name, key): value for key, value in changes.items() if is_made[name]}
        if name == "apiserver-kubelet-client" and "common_name" in changes:
            user = {"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": subject["common_name"]}
            entries["objects", "kubelet-client-binding", "subjects"] = [user]
    return entries


def _agree(declarations: Mapping[str, Entries], proposal: Proposal, defaults: Mapping[str, Any]) -> Entries:
    """
    Merge the entries of all controllers into one pillar, and record where they differ.

    The majority's value wins, and in a tie the first controller's. For audit logs, the longest retention wins.
    """
    entries: Entries = {}
    for path in dict.fromkeys(path for own in declarations.values() for path in own):
        values = {controller: own.get(path, UNSET) for controller, own in declarations.items()}
        if path[-1] == "extra_sans":
            entries[path] = sorted({name for names in values.values() if names is not UNSET for name in names})
            continue
        groups = collections.defaultdict[str, list[str]](list)
        for controller, value in values.items():
            groups["" if value is UNSET else json.dumps(value, sort_keys=True, default=str)].append(controller)
        majority = max(groups.values(), key=len)
        if path[:-1] == ("apiserver", "settings") and path[-1] in RETENTION:
            default = value_at(defaults, *path)
            limits = {minion: retention(path[-1], default if value is UNSET else value) for minion, value in values.items()}
            majority = max(groups.values(), key=lambda controllers: limits[controllers[0]])
        if (winner := values[majority[0]]) is not UNSET:
            entries[path] = winner
        if len(groups) > 1:
            listing = "; ".join(f"{_shown(values[group[0]], winner)} on {', '.join(group)}" for group in groups.values())
            if path in MUST_AGREE:
                proposal.errors.append(f"The controllers must agree on {':'.join(path)}: {listing}. Fix it with their installer.")
            else:
                proposal.differences[path] = f"{':'.join(path)}: {listing}. The pillar follows {majority[0]}."
    # A null for a whole file would conflict with the content that other controllers have for it.
    return {path: value for path, value in entries.items() if not any(path[:length] in entries for length in range(1, len(path)))}


def _shown(value: object, majority: object) -> str:
    """Format a controller's value for a message. A document is described by the keys in which it differs from the majority's."""
    if value is UNSET or value is None:
        return "the default" if value is UNSET else "not set"
    if isinstance(value, dict):
        other = majority if isinstance(majority, dict) else {}
        differing = [key for key in {**other, **value} if value.get(key) != other.get(key)]
        return f"other {', '.join(differing)}" if differing else "as in the pillar"
    has_documents = isinstance(value, list) and any(isinstance(part, dict) for part in value)
    return json.dumps(value) if has_documents else flags.as_text(value)
