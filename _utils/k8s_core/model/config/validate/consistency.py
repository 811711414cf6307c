"""
This module finds the errors that show only when pillar keys are compared with each other, or with the controller.

Each check returns a message per error, with the pillar key and the fix. The kinds in ``sections`` check single keys.
"""

import ipaddress
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from k8s_core.model.config import sections
from k8s_core.model.config.derive import downloads, pod_security
from k8s_core.model.config.grammar import flags, values
from k8s_core.model.config.node_schema import KUBELET, PROXY
from k8s_core.model.config.schema import CONTROL_PLANE, PILLAR, listed
from k8s_core.model.config.sections import Declared
from k8s_core.model.config.types import Components, Config, Settings
from k8s_core.model.config.validate import dns_errors, nesting, node_errors
from k8s_core.model.util import messages, net, paths
from k8s_core.model.util.paths import SHARED

KEY_SIZES_BITS = {"ec": (256, 384, 521), "rsa": (2048, 3072, 4096)}
# The unit options that affect a process's environment variables.
VARIABLES = ("Environment", "PassEnvironment", "UnsetEnvironment")
MINION = re.compile(r"(?!\.{1,2}$)[^\s/\\,=\0]+")
ETCD_VARIABLE = re.compile(r"\bETCD_\w+")
# These flags must agree with a pillar key. Each has the placeholder with the right value, and the key to set instead.
GOVERNED = {
    "apiserver": {
        "secure-port": ("port", "apiserver:port"),
        "service-cluster-ip-range": ("service_cidr", "cluster:service_cidr"),
    },
    "controller_manager": {"secure-port": ("port", "controller_manager:port")},
    "etcd": {"data-dir": ("data_dir", "etcd:data_dir")},
}
# Flags that the formula needs to ask members of etcd, for instance whether they serve.
ASKED_BY = (
    *("advertise-client-urls", "listen-client-urls", "listen-peer-urls", "name"),
    *("peer-cert-file", "peer-key-file", "trusted-ca-file"),
)
LEAST_QUOTA = 10 * 1000 * 1000  # bytes; an empty cluster has more than one MB


# -- keys with each other ---------------------------------------------------------------------------------------------


def of_keys(cfg: Declared) -> list[str]:
    """Compare the keys of the merged configuration with each other. Each value already has the right type."""
    checks = (_controllers, _endpoint, _places, _ports, _etcd_servers, _key_size, _signer, _config_files, _etcd_variables, _pins)
    others = (nesting.errors, _destination, _objects, node_errors.errors, dns_errors.errors, pod_security.errors)
    return [fault for check in (*checks, *others) for fault in check(cfg)]


def _destination(cfg: Declared) -> Iterator[str]:
    backups, key = cfg["backups"], f"{PILLAR}:backups"
    remote = re.match(r"(\w[\w-]*):(?!//)", backups["destination"])
    if remote and remote[1] not in backups["remotes"]:
        yield f"{key}:destination: {key}:remotes has no remote {remote[1]}. Declare it there, with its type and credentials."
    if backups["destination"] in (backups["directory"], backups["sets"]):
        yield f"{key}:destination: {backups['destination']} is where backups are made. Name a place off these machines."


def _objects(cfg: Declared) -> Iterator[str]:
    keys: dict[tuple[str, ...], str] = {}
    for key, document in cfg["objects"].items():
        identity = document["kind"], document["metadata"].get("namespace", ""), document["metadata"]["name"]
        if keys.setdefault(identity, key) != key:
            yield f"{PILLAR}:objects:{key}: has the same kind, namespace and name as {keys[identity]}. Write both under one key."


def _controllers(cfg: Declared) -> Iterator[str]:
    """Check that there is a controller, and that each has an address of its own."""
    if not cfg["controllers"]:
        yield f"{PILLAR}:controllers: empty. List each controller as `minion-id: address`."
    seen: dict[str, str] = {}
    for minion, address in cfg["controllers"].items():
        if not MINION.fullmatch(str(minion)):
            yield (
                f"{PILLAR}:controllers:{minion}: not the id of a minion. Directories and members of etcd are named after it: no "
                "slash, space, comma or =."
            )
        if seen.setdefault(address, minion) != minion:
            yield f"{PILLAR}:controllers:{minion}: {address} belongs to {seen[address]} already."
        if _is_local(address):
            yield f"{PILLAR}:controllers:{minion}: {address} is not reachable from other machines. Write its own address."
        if ipaddress.ip_address(address).is_link_local:
            yield (
                f"{PILLAR}:controllers:{minion}: {address} is a link-local address, which Kubernetes does not take. "
                "Write another one of this machine."
            )
    for minion in cfg["rollout"]["replace"]:
        if minion not in cfg["controllers"]:
            yield (
                f"{PILLAR}:rollout:replace: {minion} is not a controller{messages.nearest(minion, cfg['controllers'])}. "
                f"Correct it, or add {PILLAR}:controllers:{minion}."
            )


def _is_local(address: str) -> bool:
    """Tell whether an IP address is a loopback or wildcard address."""
    return net.is_ip(address) and (ipaddress.ip_address(address).is_loopback or address in net.WILDCARDS)


def _endpoint(cfg: Declared) -> Iterator[str]:
    """Check that the shared address belongs to no controller, and that the controllers have something to serve there."""
    here, managed, address = f"{PILLAR}:endpoint", cfg["endpoint"]["managed"], cfg["endpoint"]["address"]
    if managed and not address:
        yield f"{here}:address: empty. Name a free address in the network of {PILLAR}:interface; one controller has it at a time."
    if address and _is_local(address):
        yield f"{here}:address: {address} is not reachable from other machines. Name a free address of its network."
    if address and not managed:
        yield f"{here}:address: needs {here}:managed. Set that to true, or name your load balancer as {here}:host."
    for minion, own in cfg["controllers"].items():
        if address and own == address:
            yield f"{here}:address: {address} belongs to {minion} alone. Name a free one, which can move between controllers."
    if managed and not cfg["apiserver"]["enabled"]:
        yield f"{here}:managed: the controllers run no API server ({PILLAR}:apiserver:enabled). Set it to false."


def _places(cfg: Declared) -> Iterator[str]:
    """Check that each component, each kind of release and the certificates have their own places."""
    homes: dict[str, list[str]] = {}
    for component, home in sections.homes(cfg).items():
        homes.setdefault(home, []).append(component)
    for home, keys in homes.items():
        if len(keys) > 1:
            yield f"{PILLAR}: {' and '.join(keys)} have the same conf_dir {home}; each needs its own."
    if cfg["pki"]["pillar"] in (PILLAR, f"{PILLAR}_clusters"):
        yield f"{PILLAR}:pki:pillar: {cfg['pki']['pillar']} holds your settings. Choose another key for the certificates."
    own = {"pki:directory": cfg["pki"]["directory"], "rollout:record_dir": cfg["rollout"]["record_dir"]}
    own |= {"backups:directory": cfg["backups"]["directory"], "backups:sets": cfg["backups"]["sets"]}
    own["rollout:snapshots:directory"] = cfg["rollout"]["snapshots"]["directory"]
    own |= {"conf_dir" if key == "apiserver" else f"{key}:conf_dir": home for key, home in sections.homes(cfg).items()}
    for key, directory in own.items():
        if SHARED.fullmatch(directory):
            yield f"{PILLAR}:{key}: {directory} belongs to the whole system, and others would lose access. Name one of its own."
    if cfg["release_dir"] == cfg["etcd"]["release_dir"]:
        yield f"{PILLAR}:etcd:release_dir: {cfg['release_dir']} is {PILLAR}:release_dir already; each needs its own."


def _ports(cfg: Declared) -> Iterator[str]:
    """Check that no two components listen on the same address and port."""
    ports: dict[int, dict[str, str]] = {}
    for name, address, port in _listeners(cfg):
        others = ports.setdefault(port, {})
        for other, elsewhere in others.items():
            if address == elsewhere or {address, elsewhere} & set(net.WILDCARDS):
                yield f"{PILLAR}: {other} and {name} are the same port {port} of one address; each needs its own."
        others[name] = address


def _listeners(cfg: Declared) -> Iterator[tuple[str, str, int]]:
    """Yield key, address and number of each port that a component is to listen at, unless its flags say otherwise."""
    endpoint, etcd = cfg["endpoint"], cfg["etcd"]
    if endpoint["address"]:
        yield "endpoint:port", endpoint["address"], endpoint["port"]
    for kind, port in (("client", etcd["client_port"]), ("peer", etcd["peer_port"])):
        if etcd["managed"] and etcd["settings"].get(f"listen-{kind}-urls") == f"{{etcd_{kind}_url}}":
            yield f"etcd:{kind}_port", "{address}", port
    for key in CONTROL_PLANE:
        if key != "etcd" and cfg[key]["enabled"] and cfg[key]["settings"].get("secure-port") == "{port}":
            yield f"{key}:port", str(cfg[key]["settings"].get("bind-address", "")), cfg[key]["port"]


def _etcd_servers(cfg: Declared) -> Iterator[str]:
    """Check that the servers of an external etcd are declared."""
    if not cfg["etcd"]["managed"] and not cfg["etcd"]["servers"]:
        yield f"{PILLAR}:etcd:servers: empty. Name the URLs of an etcd cluster, or set {PILLAR}:etcd:managed to true."


def _key_size(cfg: Declared) -> Iterator[str]:
    """Check that the algorithm has keys of this size."""
    size, sizes = cfg["pki"]["key_size_bits"], KEY_SIZES_BITS.get(cfg["pki"]["algorithm"])
    if sizes and size not in sizes:
        yield f"{PILLAR}:pki:key_size_bits: {size}, expected one of {', '.join(map(str, sizes))}."


def _signer(cfg: Declared) -> Iterator[str]:
    """Check that no certificate needs a disabled CA, and that the master has the key with which it is to sign."""
    signer = cfg["pki"]["authorities"]["signer"]
    enabled = signer["enabled"]
    if enabled and not signer["key_on_nodes"] and not signer["managed"]:
        yield (
            f"{PILLAR}:pki:authorities:signer:key_on_nodes: false, but you bring this CA (managed: false). The master signs only "
            "with a key that it made."
        )
    for name, row in cfg["pki"]["certificates"].items():
        if not enabled and row.get("authority") == "signer":
            yield f"{PILLAR}:pki:certificates:{name}:authority: signer is switched off ({PILLAR}:pki:authorities:signer:enabled)."


def _config_files(cfg: Declared) -> Iterator[str]:
    """Check that only a component with the key ``config`` uses it as the source of a file."""
    for key in CONTROL_PLANE:
        for name, row in cfg[key]["files"].items():
            if "config" not in cfg[key] and "config" in row:
                here = f"{PILLAR}:{key}:files:{name}:config"
                yield f"{here}: {key} has no key `config`, only the scheduler has; write the content as yaml."


def _etcd_variables(cfg: Declared) -> Iterator[str]:
    """Check that etcd's unit sets no variables that a member without data would start with."""
    if not cfg["etcd"]["managed"]:
        return
    common, own = cfg["unit"]["Service"], cfg["etcd"]["unit"]["Service"]
    for option, value in {**common, **own}.items():
        unit_key = "etcd:unit" if option in own else "unit"
        here = f"{PILLAR}:{unit_key}:Service:{option}"
        if option == "EnvironmentFile" and value is not None:
            yield (
                f"{here}: only the formula may give etcd a file of variables: with another one a member without data could "
                f"bootstrap an empty cluster. Write variables as Environment, and flags of etcd as {PILLAR}:etcd:settings. If it "
                "is for another component, write it below that one's own unit."
            )
        names = [name for part in listed(value) for name in ETCD_VARIABLE.findall(str(part))] if option in VARIABLES else []
        if names:
            yield (
                f"{here}: {', '.join(names)}: with such a variable a member without data could bootstrap an empty cluster. Write "
                f"it as a flag, in {PILLAR}:etcd:settings."
            )


def _pins(cfg: Declared) -> Iterator[str]:
    """Check that each pinned checksum belongs to a file that is fetched; any other would have no effect."""
    for section, names, pins in (
        ("binaries", [*cfg["binaries"]["names"], KUBELET, PROXY], cfg["binaries"]["checksums"]),
        ("etcd", downloads.etcd_archives(cfg), cfg["etcd"]["checksums"]),
    ):
        for name in pins:
            if name not in names and not (section == "binaries" and downloads.RUNTIME_FILE.fullmatch(name)):
                error = f"{PILLAR}:{section}:checksums:{name}: no download has this name{messages.nearest(name, names)}."
                if section == "etcd":
                    error += " A pin fits only one release, so change etcd:release and its pins together in the pillar."
                yield error


def served(cfg: Config, file_roots: Iterable[str], resolve_links: Callable[[str], str] = str) -> list[str]:
    """Return an error for each path on the master that holds keys, and that Salt's file server would serve to minions."""
    pki = cfg["pki"]
    places = {"pki:directory": pki["directory"], "pki:file_tree": pki["file_tree"], "backups:sets": cfg["backups"]["sets"]}
    places |= {"rollout:record_dir": cfg["rollout"]["record_dir"], "admin:kubeconfig": cfg["admin"]["kubeconfig"]}
    roots = {resolve_links(root).rstrip("/"): root for root in file_roots}
    return [
        f"{PILLAR}:{key}: Salt serves {root} to every minion (file_roots), and {place} holds keys of the cluster. Name a place "
        "outside of it, and move what is there."
        for key, place in places.items()
        if place and not (key == "admin:kubeconfig" and paths.holds(pki["directory"], place))
        for real, root in roots.items()
        if paths.holds(real, resolve_links(place))
    ]


# -- the pillar with the controller -----------------------------------------------------------------------------------


def of_controller(cfg: Declared, facts: Mapping[str, Any], is_declared: bool) -> list[str]:
    """
    Compare the pillar with the controller's ID, network interfaces and architecture.

    ``facts`` is as for ``resolve``, and ``is_declared`` tells whether the pillar names the interface.
    """
    minion, name = facts["id"], cfg["interface"]
    if minion not in cfg["controllers"]:
        return [
            f"{PILLAR}:controllers: minion {minion} is not in it (it has {', '.join(cfg['controllers'])}). "
            f"Add `{minion}: ADDRESS`, or target the controllers only."
        ]
    if name not in facts["interfaces"] and not is_declared:
        return [f"{PILLAR}:controllers:{minion}: no interface of {minion} has {cfg['controllers'][minion]}. Correct the address."]
    if name not in facts["interfaces"]:
        return [f"{PILLAR}:interface: {minion} has no interface {name!r} (it has {', '.join(sorted(facts['interfaces']))})."]
    address, addresses = cfg["controllers"][minion], facts["interfaces"][name]
    if address not in addresses:
        return [
            f"{PILLAR}:controllers:{minion}: {address} is not an address of interface {name} (it has "
            f"{', '.join(addresses) or 'none'}). Correct the address or {PILLAR}:interface."
        ]
    return [
        f"{PILLAR}:binaries:checksums:{file}: has no checksum for {facts['arch']}, which {minion} needs. Add it."
        for file, pin in cfg["binaries"]["checksums"].items()
        if isinstance(pin, dict) and facts["arch"] not in pin
    ]


# -- what the pillar means, once placeholders are filled in -----------------------------------------------------------


def of_flags(key: str, settings: Settings, files: Mapping[str, Any], words: Mapping[str, Any]) -> list[str]:
    """
    Compare the flags of a component with the rest of the configuration.

    ``key`` names the component in the pillar, such as ``controller_manager``. ``words`` has the values of its placeholders.
    """
    has_range = key == "apiserver" and "service-cluster-ip-range" in settings
    return [
        *(_of_etcd(settings, words["address"]) if key == "etcd" else []),
        *(_families(words["service_cidr"], settings.get("advertise-address", words["address"])) if has_range else []),
        *_governed(key, settings, words),
        *_authentication(key, settings, files),
        *_dangling(key, settings, files, words["live"]),
    ]


def of_pairs(key: str, declared: Mapping[str, Any], defaults: Mapping[str, Any]) -> list[str]:
    """
    Return an error for each changed entry of ``pairs`` that names an undeclared file, because its check would be skipped.

    ``declared`` is the component's section of the merged configuration, and ``defaults`` is its section of ``defaults.yaml``.
    """
    files_, errors = declared["files"], []
    for name, pair in declared["pairs"].items():
        if pair != defaults["pairs"].get(name):
            named = {"": name, **{f":{part}": pair[part] for part in ("key", "authority") if part in pair}}
            errors += [
                f"{PILLAR}:{key}:pairs:{name}{part}: {file} is not a file of the generation{messages.nearest(file, files_)}."
                for part, file in named.items()
                if file not in files_
            ]
    return errors


def _governed(key: str, settings: Settings, words: Mapping[str, Any]) -> Iterator[str]:
    """Check that no flag contradicts the key that everything else uses."""
    for flag, (word, path) in GOVERNED.get(key, {}).items():
        if str(settings.get(flag, words[word])).replace(" ", "") != str(words[word]):
            yield (
                f"{PILLAR}:{key}:settings:{flag}: is not {words[word]}, which everything else uses. "
                f"Set {PILLAR}:{path} instead, and leave out this flag."
            )


def _authentication(key: str, settings: Settings, files: Mapping[str, Any]) -> Iterator[str]:
    """Check that flags do not repeat what the API server's authentication file says."""
    file = str(settings.get("authentication-config", "")).rpartition("/")[2]
    if key != "apiserver" or not file:
        return
    here, document = f"{PILLAR}:{key}:settings", files.get(file, {}).get("yaml")
    content = f"{PILLAR}:{key}:files:{file}:yaml"
    if oidc_flags := [flag for flag in settings if flag.startswith("oidc-")]:
        yield (
            f"{here}:{oidc_flags[0]}: kube-apiserver takes no oidc-* flags beside authentication-config. Write the issuer as "
            f"an entry of {content}:jwt (docs/access.md has the field for each flag), and leave "
            f"{', '.join(oidc_flags)} out."
        )
    if "anonymous-auth" in settings and isinstance(document, dict) and "anonymous" in document:
        error = f"{here}:anonymous-auth: kube-apiserver does not take it beside {content}:anonymous. Leave this flag out."
        if flags.is_on(settings["anonymous-auth"]) is False:
            error += " To switch anonymous requests off, write {enabled: false, conditions: null} there."
        yield error


def _families(services: str, own: Any) -> Iterator[str]:
    """Check that the first Service range has the IP family of the API server's address. Otherwise no API server starts."""
    first = services.split(",")[0]
    if net.is_ip(own) and ipaddress.ip_network(first).version != ipaddress.ip_address(own).version:
        example = "fd01::/112" if ":" in own else "10.32.0.0/16"
        yield (
            f"{PILLAR}:cluster:service_cidr: {first} comes first, and API servers have addresses of the other IP family ({own}): "
            f"none would start. Write a range such as {example}, alone or before that one, and the same for {PILLAR}:cluster:"
            "pod_cidr."
        )


def _of_etcd(settings: Settings, address: str) -> Iterator[str]:
    """Check that the formula can ask etcd, that etcd can write, and that no flag lets a member bootstrap its own cluster."""
    here = f"{PILLAR}:etcd:settings"
    for flag in ASKED_BY:
        if not settings.get(flag):
            yield (
                f"{here}:{flag}: is empty, and the formula needs it to ask the members of etcd. Remove the key, so that the "
                "default counts, or give it a value."
            )
    for flag, value in settings.items():
        urls = [url for url in ",".join(listed(value)).split(",") if url] if flag.endswith("-urls") else []
        yield from (f"{here}:{flag}: {fault}." for fault in map(values.url_fault, urls) if fault)
    peers = [url for url in str(settings.get("initial-advertise-peer-urls", "")).split(",") if url and not values.url_fault(url)]
    if peers and not any(net.host(url) == address for url in peers):
        yield (
            f"{here}:initial-advertise-peer-urls: {', '.join(peers)} does not have this controller's address ({address}), by "
            "which the formula knows its member. Write https://{address}:PORT, and after it the URL that etcd has."
        )
    quota = str(settings.get("quota-backend-bytes", ""))
    if quota.isdecimal() and len(quota) < 20 and 0 < int(quota) < LEAST_QUOTA:
        yield (
            f"{here}:quota-backend-bytes: {quota} bytes are too few for the data of any cluster, and etcd would take no writes. "
            "8 GiB are 8589934592."
        )
    for flag in ("force-new-cluster", "force-new-cluster-bump-amount"):
        if flags.is_on(settings.get(flag, "false")) is not False:
            yield (
                f"{here}:{flag}: makes one member a cluster of its own, and is never a flag of a service. Remove it. To "
                'restore a cluster see docs/runbook-by-hand.md, "Restore etcd from a snapshot by hand".'
            )
    if "config-file" in settings:  # etcd reads no flag and no variable beside it
        yield (
            f"{here}:config-file: with this flag etcd ignores all others, also those that keep a member without data from "
            f"bootstrapping an empty cluster. Write the content of that file as {here}, and leave out this flag."
        )


def generation_files(files: Mapping[str, Any]) -> set[str]:
    """Return the names of all files that a generation with these ``files`` has."""
    kubeconfigs = [name for name, row in files.items() if not row.get("kubeconfig", {}).get("embed", True)]
    return {"start", "unit", *files, *(f"{name}.{part}" for name in kubeconfigs for part in ("authority", "certificate", "key"))}


def _dangling(key: str, settings: Settings, files: Mapping[str, Any], live: str) -> Iterator[str]:
    """Check that each file of the generation that a flag names is declared."""
    known = generation_files(files)
    for flag, value in settings.items():
        for name in re.findall(re.escape(f"{live}/") + r"([\w.-]+)", "\n".join(listed(value))):
            if name not in known:
                yield (
                    f"{PILLAR}:{key}:settings:{flag}: {live}/{name} is not a file of the generation; "
                    f"add {PILLAR}:{key}:files:{name}."
                )


def of_directories(components: Components, places: Sequence[str]) -> list[str]:
    """
    Find directories of a component that contain, or lie in, a directory which is not its own.

    A component's account owns its directories, and so could replace everything in them. ``places`` lists the paths that belong to
    no component, such as that of the releases.
    """
    errors, homes = [], [component["home"] for component in components.values()]
    inner = [f"{home}/{name}" for home in homes for name in ("generations", "live", "good")]
    for component in components.values():
        account = (component["user"], component["group"])
        strangers = [other for other in components.values() if (other["user"], other["group"]) != account]
        others = [path for other in strangers for path in other["directories"]]
        below = {parent: path for path in reversed([*homes, *places, *others]) for parent in paths.lineage(path)}
        closed = {*inner, *others}
        for directory in component["directories"]:
            taken = [*filter(None, [below.get(directory)]), *(path for path in paths.lineage(directory) if path in closed)]
            if SHARED.fullmatch(directory) or taken:
                reason = f"{taken[0]} has another owner" if taken else "it belongs to the whole system"
                errors.append(
                    f"{PILLAR}:{component['key']}:directories:{directory}: {reason}, and {component['name']} would own "
                    "everything in it. Name a directory for it alone."
                )
    return errors
