"""This module finds the errors in the pillar key ``coredns``."""

from collections.abc import Iterator, Sequence

from k8s_core.model.config.derive import coredns
from k8s_core.model.config.derive.coredns import KEY, MOST_FORWARDERS, OWN_OBJECTS
from k8s_core.model.config.grammar.dns_values import canonical, is_within
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import TABLE, DnsZone, Shared
from k8s_core.model.config.validate import zone_texts
from k8s_core.model.util import net


def errors(cfg: Shared) -> Iterator[str]:
    """Yield each error with its key."""
    own = cfg["coredns"]
    if not own["managed"]:
        return
    address = coredns.address(cfg)
    if (ip := net.parse_ip(address)) and (ip.is_link_local or ip.is_loopback):
        yield (
            f"{PILLAR}:cluster:dns_ip: the Service of CoreDNS cannot have {address}. For a DNS cache on each node, write that "
            "address as worker:files:kubelet.yaml:clusterDNS instead."
        )
    for name, document in cfg["objects"].items():
        metadata = document.get("metadata", {})
        if (document.get("kind"), metadata.get("namespace"), metadata.get("name")) in OWN_OBJECTS:
            yield f"{PILLAR}:objects:{name}: {KEY}:managed maintains this {document['kind']}, too. Remove one of the two keys."
    yield from _of_forwarders(f"{KEY}:forwarders", own["forwarders"], address)
    for name, zone in own["zones"].items():
        yield from _of_zone(cfg, name, zone)


def _of_zone(cfg: Shared, name: str, zone: DnsZone) -> Iterator[str]:
    key, domain = f"{KEY}:zones:{name}", canonical(cfg["cluster"]["domain"])
    if [*map(canonical, cfg["coredns"]["zones"])].count(canonical(name)) > 1:
        yield f"{key}: this zone is there twice, in different spellings. Keep one."
    if is_within(name, domain):
        yield f"{key}: would hide the names of Services, which end in {domain}. Write a zone outside of that domain."
    if not any(zone.values()):
        yield f"{key}: is empty, expected forwarders, hosts or text."
    elif "text" in zone and len(zone) > 1:
        yield f"{key}: text stands for the whole zone. Remove either text, or forwarders and hosts."
    elif "text" in zone:
        is_default_image = cfg["coredns"]["image"] == TABLE.completed({})["coredns"]["image"]
        if error := zone_texts.error(canonical(name), zone["text"], is_default_image):
            yield f"{key}:text: {error}"
    yield from _of_forwarders(f"{key}:forwarders", zone.get("forwarders", ()), coredns.address(cfg))
    for host in zone.get("hosts", ()):
        if error := _of_host(cfg, name, host):
            yield f"{key}:hosts:{host}: {error}"


def _of_host(cfg: Shared, zone: str, host: str) -> str:
    """Return why the queries for a host would not reach its zone; "" if they would. They go to the longest zone that matches."""
    if not is_within(host, zone):
        return f"is not in this zone. Write the full name, which ends in {canonical(zone)}."
    domain = canonical(cfg["cluster"]["domain"])
    if is_within(host, domain) and not is_within(zone, domain):
        return f"would never be served, as only Services and pods have names in {domain}. Choose a name outside of that domain."
    longest = max((other for other in cfg["coredns"]["zones"] if is_within(host, other)), key=lambda own: len(canonical(own)))
    if canonical(longest) == canonical(zone):
        return ""
    place = "a `hosts` block in the text" if "text" in cfg["coredns"]["zones"][longest] else "the `hosts`"
    return f"would never be served, as the longer zone {longest} gets its queries. Move it to {place} of that zone."


def _of_forwarders(key: str, forwarders: Sequence[str], own_address: str) -> Iterator[str]:
    if own_address in forwarders:
        yield f"{key}: {own_address} is CoreDNS itself (cluster:dns_ip). Write the servers that know the other names."
    if len(forwarders) > MOST_FORWARDERS:
        yield f"{key}: has {len(forwarders)} servers, and CoreDNS takes at most {MOST_FORWARDERS}."
