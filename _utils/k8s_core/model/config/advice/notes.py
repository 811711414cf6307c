"""This module finds settings that are allowed, but seldom intended. Each run prints a note on them, and still applies them."""

import ipaddress
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from k8s_core.model.config.advice import control_files, documents, node_advice, stray_texts
from k8s_core.model.config.derive import certificates, election, pod_security
from k8s_core.model.config.grammar import flags, oncalendar
from k8s_core.model.config.grammar.kinds import RENAMED
from k8s_core.model.config.parse import placeholders, remotes
from k8s_core.model.config.schema import CONTROL_PLANE, PILLAR, listed
from k8s_core.model.config.sections import Declared, Shared
from k8s_core.model.config.validate import nesting
from k8s_core.model.util import messages, net

JOINING = "`kubeadm join` needs /api/v1/namespaces/kube-public/configmaps/cluster-info, which the default does not allow. "
# Keys of rollout that overrule a check, or allow what cannot be undone.
ONE_RUN = ("adopt", "delete_data", "drop_encryption_keys", "found", "ignore", "replace")
LASTING = ["plain-mirror"]  # this value of rollout:ignore may stay in the pillar, because the mirror does not change
DEFAULT_PROFILE = "default-scheduler"
DURATION = re.compile(r"(?:(\d{1,9})h)?(?:(\d{1,9})m)?(?:(\d{1,9})(?:\.\d+)?s)?")  # Go's syntax, without units below a second
DELAY = "shutdown-delay-duration"
AFTER_DELAY_S = 15  # how long an API server may take to finish its requests, once it refuses new connections
START_S = 60  # how long an API server may take to become ready, even on a busy machine


def notes(cfg: Declared, pillar: Mapping[str, Any]) -> list[str]:
    """Return a sentence for each setting that is allowed, but seldom intended. ``pillar`` is the normalised one."""
    pods = [ipaddress.ip_network(cidr) for cidr in cfg["cluster"]["pod_cidr"].split(",")]
    services = [ipaddress.ip_network(cidr) for cidr in cfg["cluster"]["service_cidr"].split(",")]
    own = [(minion, ipaddress.ip_address(address)) for minion, address in cfg["controllers"].items()]
    warnings = [
        f"{PILLAR}:cluster:{key}: {network} contains {address}, the address of {minion}. If a {what} gets it, too, the cluster "
        "cannot reach that machine. Name a range outside of your network."
        for key, ranges, what in (("service_cidr", services, "Service"), ("pod_cidr", pods, "pod"))
        for network in ranges
        for minion, address in [pair for pair in own if pair[1] in network][:1]
    ]
    warnings += [
        f"{PILLAR}:cluster:service_cidr: {network} and the range of pods {other} ({PILLAR}:cluster:pod_cidr) share addresses: "
        "a pod and a Service may get the same one, and one of them cannot be reached then."
        for network in services
        for other in pods
        if network.version == other.version and network.overlaps(other)
    ]
    warnings += [
        f"{PILLAR}:cluster:pod_cidr: has no range of IPv{version}, as {PILLAR}:cluster:service_cidr has: Services with such an "
        "address would reach no pod. Add one."
        for version in sorted({network.version for network in services} - {network.version for network in pods})
    ]
    if cfg["pki"]["days_valid"] == 1:
        warnings.append(
            f"{PILLAR}:pki:days_valid: 1 day: all certificates expire before a daily renewal makes new ones. Write 2 or more, or "
            "renew every 6 hours."
        )
    warnings += [*_networks(cfg), *_anonymous(cfg), *_texts(cfg, pillar), *_variables(cfg), *_removed(cfg), *_backups(cfg)]
    for component in (key for key in CONTROL_PLANE if certificates.runs(cfg, key)):
        warnings += control_files.notes(cfg, component, pillar.get(component, {}))
    warnings += [*documents.notes(cfg, pillar), *_missing_names(cfg)]
    warnings += [*node_advice.notes(cfg, pillar), *nesting.notes(cfg), *pod_security.notes(cfg)]
    warnings += [*_even(cfg), *_for_one_run(cfg), *_replaced(cfg), *_killed(cfg), *_unused(cfg, pillar)]
    named = {*map(key_of, warnings)}  # a note that knows the key says more
    warnings += [note for note in stray_texts.notes(pillar) if key_of(note) not in named]
    return unaccepted(cfg, dict.fromkeys(warnings))


def key_of(note: str) -> str:
    """Return the pillar key that a note is about, without the prefix ``kubernetes_controller``."""
    return note.removeprefix(f"{PILLAR}:").partition(": ")[0]


def unaccepted(cfg: Mapping[str, Any], sentences: Iterable[str]) -> list[str]:
    """Leave out the notes on the keys in ``accepted_notes``. Overrides for one run are always named."""
    accepted = {*cfg.get("accepted_notes", ())} - {"rollout"}
    return [note for note in sentences if key_of(note) not in accepted]


def _backups(cfg: Shared) -> Iterator[str]:
    backups, here = cfg["backups"], f"{PILLAR}:backups"
    if backups["schedule"]:
        yield from (f"{here}:schedule: {remark}." for remark in oncalendar.remarks(backups["schedule"]))
    elif backups["command"]:
        yield f"{here}:command: has no effect, as it runs only after scheduled backups, and {here}:schedule is off."
    if backups["remotes"] and not backups["command"] and not remotes.REMOTE.fullmatch(backups["destination"]):
        name = next(iter(backups["remotes"]))
        yield f'{here}:remotes: nothing is uploaded to a remote. Set {here}:destination, such as "{name}:PATH".'


def _missing_names(cfg: Declared) -> Iterator[str]:
    """Yield a note for each certificate whose ``sans`` replace the default ones, and lack a name that clients use."""
    made, common = certificates.made(cfg), placeholders.values(cfg, None)
    for name in (name for name, row in cfg["pki"]["certificates"].items() if row.get("extra_sans") and name not in made):
        yield f"{PILLAR}:pki:certificates:{name}:extra_sans: has no effect, as the master does not make this certificate."
    in_cluster = {"apiserver": ["{service_ip}", "kubernetes.default.svc"]}  # the names that pods use
    for key in (key for key in CONTROL_PLANE if certificates.runs(cfg, key)):
        for file, pair in cfg[key]["pairs"].items():
            name = next(iter(cfg[key]["files"].get(file, {}).get("pki", [])), "").removesuffix(".crt")
            if name not in made or not (sans := certificates.declared_sans(made[name])):
                continue
            needed = [san for san in (*pair.get("sans", []), *in_cluster.get(name, [])) if san not in sans]
            lacking = {}
            for minion in cfg["controllers"] if needed else ():
                words = common | placeholders.of_controller(cfg, minion)
                present = [pattern.lower() for pattern in placeholders.fill(sans, words)]
                for san in needed:
                    value = placeholders.fill(san, words).lower()
                    if value and value not in present and f"*.{value.partition('.')[2]}" not in present:
                        lacking[san] = True
            if lacking:
                yield (
                    f"{PILLAR}:pki:certificates:{name}:sans: replaces the default names and lacks {', '.join(lacking)}, so "
                    "clients would refuse this certificate. To add names to the default ones, write them as extra_sans instead."
                )


def _networks(cfg: Declared) -> Iterator[str]:
    cluster, words = cfg["cluster"], placeholders.values(cfg, None)
    services = [ipaddress.ip_network(cidr) for cidr in cluster["service_cidr"].split(",")]
    dns = net.parse_ip(cluster["dns_ip"])
    if dns and not dns.is_link_local and not any(dns in network for network in services):
        yield (
            f"{PILLAR}:cluster:dns_ip: {cluster['dns_ip']} is outside of service_cidr ({cluster['service_cidr']}), "
            "so no Service can have it. That is right only for a DNS cache on each node."
        )
    for flag, key in (("cluster-cidr", "pod_cidr"), ("service-cluster-ip-range", "service_cidr")):
        value = flags.as_text(placeholders.fill(cfg["controller_manager"]["settings"].get(flag, words[key]), words))
        if cfg["controller_manager"]["enabled"] and value.replace(" ", "") != words[key]:
            yield (
                f"{PILLAR}:controller_manager:settings:{flag}: is not {words[key]}, which everything else uses. Set "
                f"{PILLAR}:cluster:{key} instead, and leave out this flag."
            )
    for name, row in cfg["pki"]["certificates"].items():
        for san in (san for san in certificates.declared_sans(row) if re.fullmatch(r"[0-9.]+", san) and not net.is_ip(san)):
            yield f"{PILLAR}:pki:certificates:{name}:sans: {san} is not an IP address, so it is taken as a DNS name."


def _anonymous(cfg: Shared) -> Iterator[str]:
    """
    Yield a note if anonymous requests are not limited to health checks.

    An authentication file that comes from another pillar key, or from the controller's disk, is skipped: its content is not known
    here.
    """
    settings = cfg["apiserver"]["settings"]
    path = str(settings.get("authentication-config", ""))
    file = cfg["apiserver"]["files"].get(name := path.removeprefix("{live}/"), {})
    if not cfg["apiserver"]["enabled"] or flags.is_on(settings.get("anonymous-auth")) is False:
        return
    if not path and "authentication.yaml" not in cfg["apiserver"]["files"]:  # both are removed on purpose, as by an adoption
        return
    if path and not {"yaml", "text"} & {*file}:
        return
    document = file["yaml"] if "yaml" in file else election.parsed(file.get("text"))
    section = document.get("anonymous") if isinstance(document, dict) else None
    if not isinstance(section, dict) or section.get("enabled") and not section.get("conditions"):
        key = f"files:{name}:{'yaml:anonymous' if 'yaml' in file else 'text'}" if path else "settings:authentication-config"
        advice = "Remove this key to get the default, or write `anonymous` with `conditions`."
        if flags.is_on(settings.get("enable-bootstrap-token-auth")):
            advice = f"{JOINING}Write `anonymous` with `conditions` for that path, /livez, /readyz and /healthz."
        yield (
            f"{PILLAR}:apiserver:{key}: anonymous requests are not limited to health checks any more, so they get all that RBAC "
            f"grants to system:unauthenticated. {advice}"
        )


def _texts(cfg: Shared, pillar: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note for each misspelled or unintended placeholder. Braces may mean something else, so these are not errors."""
    words = {**placeholders.values(cfg, None), **dict.fromkeys(("live", "port", "user", "group"))}
    groups = {"worker": pillar.get("worker", {})}
    groups |= {f"pools:{name}": pool or {} for name, pool in pillar.get("pools", {}).items()}
    sections = {"unit": pillar.get("unit", {})}
    sections |= {f"{key}:{part}": group.get(part) or {} for key, group in groups.items() for part in ("files", "flags")}
    sections |= {key: {"containerd": group.get("containerd")} for key, group in groups.items()}
    for key in CONTROL_PLANE:
        sections |= {f"{key}:{part}": pillar.get(key, {}).get(part, {}) for part in ("settings", "files", "unit")}
    for place, text in ((f"{key}:{name}", json.dumps(value)) for key, part in sections.items() for name, value in part.items()):
        for word in placeholders.misspelled(text.replace("${", ""), words)[:1]:
            yield f"{PILLAR}:{place}: {{{word}}} is not a placeholder{messages.hint(word.lower(), words)}, and stays as it is."
        for word in [word for word in re.findall(r"\$\{([a-z_]+)\}", text) if word in words][:1]:
            yield f"{PILLAR}:{place}: in ${{{word}}}, the placeholder {{{word}}} is filled in. To keep it, see docs/pillar.md."


def _variables(cfg: Shared) -> Iterator[str]:
    """Yield a note for each ``Environment`` option that will not work as intended. No value is shown, as it may be a secret."""
    common = cfg["unit"]["Service"].get("Environment")
    own = {f"{key}:": cfg[key]["unit"]["Service"].get("Environment") for key in CONTROL_PLANE}
    for key, value in {"": common, **own}.items():
        here, lines = f"{PILLAR}:{key}unit:Service:Environment", [line for line in listed(value) if isinstance(line, str)]
        if any("=" not in word for line in lines for word in re.findall(r"""(?:"[^"]*"|'[^']*'|\\.|\S)+""", line)):
            yield f"{here}: has a word without =, which systemd ignores. Write NAME: VALUE, and quote a value with a comma."
        if any(re.search(r"%(?![A-Za-z])", line.replace("%%", "")) for line in lines):
            yield f"{here}: has a % that is no specifier, so systemd ignores this variable. Write %%."
        if isinstance(value, dict) and value.get("GOGC") is False:
            yield f'{here}:GOGC: YAML reads off as false. Quote it: "off".'
        if key and isinstance(value, dict) and isinstance(common, dict) and (lost := sorted(common.keys() - value.keys())):
            yield f"{here}: replaces the common one, so this component lacks {messages.some(lost, 5)}. Repeat them here."


def _removed(cfg: Declared) -> Iterator[str]:
    """Yield a note for each default whose loss is easy to miss, as after its lines were commented out."""
    for key in ("apiserver", "controller_manager", "scheduler"):
        if cfg[key]["enabled"] and not cfg[key]["settings"].get("bind-address"):
            yield f"{PILLAR}:{key}:settings:bind-address: is empty, so it listens on all addresses. If intended, write 0.0.0.0."
    for name, row in cfg["pki"]["certificates"].items():
        if "serverAuth" in row["usage"] and not certificates.declared_sans(row):
            yield f"{PILLAR}:pki:certificates:{name}:sans: is empty, so no client accepts this server. List its names."


def _for_one_run(cfg: Shared) -> Iterator[str]:
    """Yield a note if overrides are set, because each disables a check for as long as it stays in the pillar."""
    if given := [RENAMED.get(key, key) for key in ONE_RUN if cfg["rollout"].get(key) not in (False, [], LASTING)]:
        yield f"{PILLAR}:rollout: {', '.join(given)}: for one run only. If you wrote this into the pillar, remove it again."


def _even(cfg: Shared) -> list[str]:
    """Return a list with one note if a managed etcd has an even number of members."""
    members = len(cfg["controllers"])
    if not cfg["etcd"]["managed"] or members % 2:
        return []
    harm = (
        "have no quorum while one restarts, so each change of etcd stops all writes for seconds, and the loss of one member "
        "stops them until you restore the cluster"
        if members == 2
        else f"tolerate the loss of {members // 2 - 1}, as {members - 1} do"
    )
    return [f"{PILLAR}:controllers: {members} members of etcd {harm}. Use {members + 1}."]


def short_timeouts(cfg: Shared) -> dict[str, int]:
    """Return the timeouts that are too short for an API server's graceful shutdown, as {pillar key: minimum value}."""
    if not (stops_s := _stop_s(cfg)):
        return {}
    timeouts = (
        ("apiserver:unit:Service:TimeoutStopSec", cfg["apiserver"]["unit"]["Service"].get("TimeoutStopSec"), stops_s),
        ("rollout:gate:timeout_s", cfg["rollout"]["gate"]["timeout_s"], stops_s + START_S),
    )
    return {place: least for place, value, least in timeouts if isinstance(value, (int, float)) and value < least}


def _stop_s(cfg: Shared) -> int:
    delay = DURATION.fullmatch(str(cfg["apiserver"]["settings"].get(DELAY, "")))
    if not delay or not cfg["apiserver"]["enabled"]:
        return 0
    hours, minutes, seconds = (int(part or 0) for part in delay.groups())
    return hours * 3600 + minutes * 60 + seconds + AFTER_DELAY_S


def _killed(cfg: Shared) -> list[str]:
    """Return a note for each timeout that would end during an API server's graceful shutdown."""
    return [
        f"{PILLAR}:{place}: is too short, so "
        f"{'a rollout may time out' if place.startswith('rollout:') else 'systemd would kill a serving API server'}. An API "
        f"server takes {_stop_s(cfg)} seconds to stop, as its {DELAY} is {cfg['apiserver']['settings'].get(DELAY, '')}. "
        f"Raise the timeout to {least}."
        for place, least in short_timeouts(cfg).items()
    ]


def _replaced(cfg: Shared) -> Iterator[str]:
    """Yield a note for each list in the pillar that replaces a default list, and lacks an item that most clusters need."""
    plugins = flags.as_text(cfg["apiserver"]["settings"].get("enable-admission-plugins", "")).split(",")
    if cfg["apiserver"]["enabled"] and "NodeRestriction" not in plugins:
        yield (
            f"{PILLAR}:apiserver:settings:enable-admission-plugins: NodeRestriction is not in this list, so each kubelet may "
            "change other nodes and their pods. Add it."
        )
    config = cfg["scheduler"]["config"]
    profiles = [profile for profile in listed(config.get("profiles") or []) if isinstance(profile, Mapping)]
    names = [profile.get("schedulerName", DEFAULT_PROFILE) for profile in profiles]
    if cfg["scheduler"]["enabled"] and names and DEFAULT_PROFILE not in names:
        yield (
            f"{PILLAR}:scheduler:config:profiles: {DEFAULT_PROFILE} is not among them ({', '.join(map(str, names))}), so pods "
            f"that name no scheduler are never scheduled. Add {{schedulerName: {DEFAULT_PROFILE}}}."
        )


def _unused(cfg: Shared, pillar: Mapping[str, Any]) -> list[str]:
    """Return a note for each declared key that has no effect, because another setting is disabled."""
    api, scheduler, etcd = cfg["apiserver"], cfg["scheduler"], pillar.get("etcd", {})
    encrypts = api["settings"].get("encryption-provider-config") and any("encryption" in row for row in api["files"].values())
    configures = any("config" in row for row in scheduler["files"].values())
    external = f"as {PILLAR}:etcd:managed is false"
    unused = {
        "encryption": api["enabled"] and "encryption" in pillar and not encrypts,
        "scheduler:config": scheduler["enabled"] and pillar.get("scheduler", {}).get("config") and not configures,
        **{f"etcd:{key}": etcd.get(key) and not cfg["etcd"]["managed"] for key in ("files", "settings", "unit")},
    }
    why = {
        "encryption": "as the API server gets no file with it. By default it does: take encryption-provider-config out of "
        f"{PILLAR}:apiserver:settings, and encryption.yaml out of {PILLAR}:apiserver:files",
        "scheduler:config": f"as no file has it. By default one does: take scheduler.yaml out of {PILLAR}:scheduler:files",
    }
    return [f"{PILLAR}:{key}: has no effect, {why.get(key, external)}." for key, is_unused in unused.items() if is_unused]
