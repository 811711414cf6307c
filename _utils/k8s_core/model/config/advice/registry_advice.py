"""This module warns of registries and proxies with which images, CAs or logins would not go where the pillar seems to say."""

import datetime
import re
import urllib.parse
from collections.abc import Mapping
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.config.advice import proxies
from k8s_core.model.config.derive import runtime
from k8s_core.model.config.derive.runtime import ALL, DOCKER, DOCKER_HOST
from k8s_core.model.config.grammar import node_values
from k8s_core.model.config.grammar.kinds import Notes
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.sections import NodeSettings, Registry, Shared
from k8s_core.model.pki import pem
from k8s_core.model.util import messages, net

Registries = Mapping[str, Registry]
# The paths that are right: those that say where /v2 is, and those to which Nexus and Artifactory expect it to be appended.
API_PATH = re.compile(r"|.*/v2(/.*)?|.*/(repository|artifactory|api/docker)/.+")


def notes(cfg: Shared, own: NodeSettings, pool: Mapping[str, Any]) -> Notes:
    """Yield the notes on the registries and the proxy of some nodes. ``pool`` is their pool as it is written, or empty."""
    registries = own["registries"]
    yield from _unused(registries)
    yield from _fallbacks(registries, pool)
    yield from _mirrors(own)
    yield from authorities(own, {})
    if own["proxy"]["url"]:
        yield from _proxy(cfg, own)
    if pool:
        yield from _inherited_logins(cfg["worker"], own, pool)


def _has_trust(registry: Registry) -> bool:
    return "ca" in registry or registry.get("skip_verify", False)


def _unused(registries: Registries) -> Notes:
    """Yield each entry whose CA or login does not reach the host that it seems to be for."""
    entries = runtime.mirror_entries(registries)
    strangers, mirroring = [url for url, entry in entries.items() if not entry and url.startswith("https:")], {*entries.values()}
    for host, registry in registries.items():
        path = ("registries", host)
        if host.startswith(f"{DOCKER}:"):
            yield path, f"is not used, as images name Docker Hub without a port. Write {DOCKER}."
        if "ca" in registry and registry.get("skip_verify"):
            yield (*path, "ca"), "has no effect, as `skip_verify` accepts any certificate. Set that to false."
        if host in mirroring or not (_has_trust(registry) or "password" in registry):
            continue
        if text := _not_for_mirrors(registries, host):
            yield path, text
        elif twins := [url for url in strangers if net.host(url) == net.host(f"https://{host}")]:
            yield path, f"is not used for the mirror {twins[0]}, whose port differs. That needs an entry {_key(twins[0])}."
        elif "mirrors" not in registry and value_at(registries, ALL, "fallback") is False:
            yield path, 'is never asked, as "*" has `fallback: false`. To pull from it directly, give it `mirrors: []`.'


def _not_for_mirrors(registries: Registries, host: str) -> str:
    """Return a note if an entry's CA or login seems to be for its mirrors. ``fallback: true`` says that it is not."""
    registry, fallback = registries[host], registries[host].get("fallback")
    mirrors = {url: registries.get(runtime.entry_of(registries, url), {}) for url in registry.get("mirrors", ())}
    secure = [url for url in mirrors if url.startswith("https:")]
    untrusted = [url for url in secure if not _has_trust(mirrors[url])]
    is_needless = fallback is False or host == DOCKER  # the registry itself is not asked, or has a public CA
    itself = f" If it is for {host} itself, which gets it now, add `fallback: true`."
    if _has_trust(registry) and untrusted and (is_needless or (untrusted == secure and not fallback)):
        text = f"its `{'ca' if 'ca' in registry else 'skip_verify'}` is not used for its mirrors."
        return f"{text} Write it into an entry {_key(untrusted[0])}.{'' if is_needless else itself}"
    if "password" in registry and mirrors and not fallback and not any("password" in entry for entry in mirrors.values()):
        text = f"its login is not used for its mirrors. Write it into an entry {_key(next(iter(mirrors)))}."
        return text if fallback is False else text + itself
    return ""


def _key(url: str) -> str:
    host = url.split("/")[2]
    return host if re.fullmatch(node_values.REGISTRY, host) else f"{host}:443"


def _fallbacks(registries: Registries, pool: Mapping[str, Any]) -> Notes:
    """Yield a note if "*" forbids the fallback, but an entry has it by default, or because a pool has inherited that entry."""
    if value_at(registries, ALL, "fallback") is not False:
        return
    is_pools_rule, hosts = value_at(pool, "registries", ALL, "fallback") is False, []
    for host, registry in registries.items():
        written = value_at(pool, "registries", host) or {}
        is_inherited = is_pools_rule and "fallback" not in written and written.get("mirrors") != []
        is_unsaid = bool(registry.get("mirrors")) and "fallback" not in registry
        is_own_mirror = any(runtime.entry_of(registries, url) == host for url in registry.get("mirrors", ()))
        strangers = [url for url in registry.get("mirrors", ()) if url not in registries[ALL]["mirrors"]]
        if "mirrors" in registry and registry.get("fallback", True) and (is_unsaid or is_inherited) and not is_own_mirror:
            hosts.append(host)
        elif is_inherited and strangers and "mirrors" not in written:
            yield (
                ("registries", ALL, "fallback"),
                f'"*" does not apply to the entry {host} that this pool inherits, so nodes still pull from {strangers[0]}. In '
                "this pool, set that entry to null, or write its `mirrors`.",
            )
    if hosts:
        advice = "`fallback: false` beside its mirrors, or `fallback: true` if you mean that"
        yield (
            ("registries", ALL, "fallback") if is_pools_rule else ("registries", hosts[0]),
            f'"*" does not apply to an entry with `mirrors`, so nodes still fall back to {messages.some(hosts, 5)} itself. '
            + (f"In this pool, set that entry to null, or give it {advice}." if is_pools_rule else f"Give that entry {advice}."),
        )


def _mirrors(own: NodeSettings) -> Notes:
    """Yield a note for each entry with a mirror that containerd would not find. It then falls back without a word."""
    for host, registry in own["registries"].items():
        path, urls = ("registries", host, "mirrors"), registry.get("mirrors", [])
        for url in urls:
            where = urllib.parse.urlsplit(url)
            if not API_PATH.fullmatch(where.path):
                project = re.sub(r"^/harbor/projects/.*", "/PROJECT", where.path)
                yield (
                    path,
                    f"containerd would ask for {where.path}/v2/…. For a project of Harbor, or a similar prefix of image names, "
                    f"write {where.scheme}://{where.netloc}/v2{project}. If that path is right, add /v2 to it.",
                )
            elif where.hostname in (DOCKER, "hub.docker.com"):
                yield path, f"{where.hostname} serves no images. Docker Hub's registry is https://{DOCKER_HOST}."
        # containerd 1 cannot parse a ] in a table's name, and containerd 2 finds a mirror in no other form.
        tables = urls if registry.get("fallback", True) else urls[:-1]
        if not runtime.releases(own) and (url := next((url for url in tables if "[" in url), "")):
            yield (
                path,
                f"containerd 1 cannot read the IPv6 address in {url}, and would ignore this whole entry. Give the mirror a DNS "
                "name, set `runtime:release`, or make it the last mirror with `fallback: false`.",
            )


def authorities(own: NodeSettings, secrets: runtime.Secrets) -> Notes:
    """Yield a note for each ``ca`` that has expired, or of which containerd misses a part. A path or a missing key has none."""
    now = datetime.datetime.now(datetime.timezone.utc)
    for host, registry in own["registries"].items():
        path, value = ("registries", host, "ca"), registry.get("ca", "")
        with suppress(FormulaError):  # that is an error of ``runtime``
            text = runtime.authority_text(value, secrets)
            if "-----BEGIN" not in text:
                continue
            certificates, written = pem.certificates(text), str(value if isinstance(value, str) else secrets[value["pillar"]])
            count = max(len(re.findall(rf"-{{3,}} ?{end} [A-Z0-9 ]*CERTIFICATE", written)) for end in ("BEGIN", "END"))
            usable = len(re.findall(r"^-----BEGIN CERTIFICATE-----\s[^-]*^-----END CERTIFICATE-----", text, re.M))
            if (until := max(certificate.not_valid_after_utc for certificate in certificates)) < now:
                yield path, f"expired on {until:%Y-%m-%d}, so containerd accepts no certificate that it has signed."
            elif usable < count:
                yield path, f"containerd can read only {usable} of its {count} certificates. Check their BEGIN and END lines."


def _proxy(cfg: Shared, own: NodeSettings) -> Notes:
    proxy, registries = own["proxy"], own["registries"]
    if text := proxies.unmatched(proxy["no_proxy"]):
        yield ("proxy", "no_proxy"), text
        return
    server = cfg["worker"]["server"] or net.url(cfg["endpoint"]["host"] or next(iter(cfg["controllers"].values())), 443)
    entries, mirroring = runtime.no_proxy(cfg, own, server).split(","), {*runtime.mirror_entries(registries).values()}
    routes = [runtime.route(registries, host, mirroring) for host in registries]
    urls = [url for mirrors, last in routes for url in (*mirrors, last) if url]
    if (host := runtime.sandbox_registry(own)) not in registries and value_at(registries, ALL, "fallback") is not False:
        urls.append(f"https://{host}")
    hosts = {str(net.host(url)): True for url in urls if proxies.is_private(url) and not proxies.is_bypassed(url, entries)}
    if hosts:
        yield (
            ("proxy",),
            f"containerd would ask the proxy for {messages.some(hosts, 5)}, which is inside your network. Unless the proxy "
            "is the way there, add that to `no_proxy`.",
        )


def _inherited_logins(common: NodeSettings, own: NodeSettings, pool: Mapping[str, Any]) -> Notes:
    """Yield a note if a pool uses a password of ``worker`` for another proxy, or with another user name."""
    before, after = common["proxy"]["url"], own["proxy"]["url"]
    if before and after and own["proxy"]["password"] and value_at(pool, "proxy", "password") is None:
        is_exposed = before.startswith("https:") and after.startswith("http:")
        if net.host(before) != net.host(after) or is_exposed:
            yield (
                ("proxy", "url"),
                f"this pool inherits the password for {before} from `worker`, and sends it to {after}. Set `username` and "
                "`password` in this pool's `proxy`: to null for no login, or to the login of this proxy.",
            )
            return
    for path in (("proxy",), *(("registries", host) for host in pool.get("registries") or ())):
        name, former = (value_at(layer, *path, "username") for layer in (pool, common))
        if name and former and name != former and value_at(pool, *path, "password") is None:
            yield (*path, "username"), "gets the password of another user from `worker`. Write `password` beside it."
