"""This module builds the files of a node's containerd: its configuration, registries, proxy, and a drop-in for its unit."""

import base64
import copy
import re
import urllib.parse
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.config import masking, node_schema
from k8s_core.model.config.derive.releases import minor
from k8s_core.model.config.grammar import values
from k8s_core.model.config.grammar.kinds import Path
from k8s_core.model.config.parse import fields
from k8s_core.model.config.sections import NodeSettings, Registry, Shared
from k8s_core.model.formats import systemd, toml
from k8s_core.model.pki import contents, pem
from k8s_core.model.util import encoding, net

CRI, IMAGES = "io.containerd.grpc.v1.cri", "io.containerd.cri.v1.images"
RUNTIME = "io.containerd.cri.v1.runtime"
OLDEST_RELEASE = "2.2"
WITHOUT_CONFIGS = "2.7"  # containerd plans to remove the table ``registry.configs`` in this release
SANDBOX_IMAGES = (("plugins", CRI, "sandbox_image"), ("plugins", IMAGES, "pinned_images", "sandbox"))
SANDBOX_REGISTRY = "registry.k8s.io"  # of containerd's default
ALL, DOCKER, DOCKER_HOST = "*", "docker.io", "registry-1.docker.io"
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
OPEN_FILES = 1048576  # Debian's unit has no limit, which gives each container a billion on Debian 13
Secrets = Mapping[str, Any]  # the values of the referenced keys of the pillar


def releases(settings: NodeSettings) -> dict[str, str]:
    """Return the releases of the programs that the formula downloads; none for the distribution's containerd."""
    runtime = settings["runtime"]
    return {"containerd": runtime["release"], "runc": runtime["runc_release"]} if runtime["release"] else {}


def directories(cfg: Shared, settings: NodeSettings) -> dict[str, str]:
    """Return the directories of the downloaded containerd and runc, by program."""
    return {name: f"{cfg['worker']['release_dir']}/{name}/{release}/bin" for name, release in releases(settings).items()}


def texts(cfg: Shared, settings: NodeSettings, secrets: Secrets, server: str) -> dict[str, str]:
    """Return the files by their names in a generation. ``server`` is the API's URL."""
    result = {node_schema.RUNTIME_CONFIG: _configuration(settings, secrets)}
    options: list[tuple[str, object]] = [("LimitNOFILE", OPEN_FILES)]
    if directory := directories(cfg, settings).get("containerd"):
        options += [
            ("ExecStart", ""),
            ("ExecStart", f"{directory}/containerd"),
            ("Environment", f"PATH={':'.join([*directories(cfg, settings).values(), SYSTEM_PATH])}"),
        ]
    if settings["proxy"]["url"]:  # in a file, because every account can read the variables of a unit
        options.append(("EnvironmentFile", node_schema.runtime_path(node_schema.RUNTIME_PROXY)))
        result[node_schema.RUNTIME_PROXY] = _proxy(cfg, settings, secrets, server)
    result[node_schema.RUNTIME_UNIT] = systemd.unit("Written by the formula kubernetes_controller.", {"Service": options})
    for host, registry in settings["registries"].items():
        result[_file(host, "hosts.toml")] = toml.dump(_hosts(settings, host, secrets))
        if "ca" in registry and not _is_path(registry["ca"]):
            result[_file(host, "ca.pem")] = authority_text(registry["ca"], secrets)
    return result


def _file(host: str, name: str) -> str:
    return f"{'_default' if host == ALL else host}@{name}"


def _is_path(authority: object) -> bool:
    return isinstance(authority, str) and authority.startswith("/")


def _text(value: str | Mapping[str, str], secrets: Secrets) -> str:
    content = value if isinstance(value, str) else secrets.get(value["pillar"])
    return encoding.plain(content).strip("\n") if isinstance(content, (str, bytes)) else ""


def authority_text(value: str | Mapping[str, str], secrets: Secrets) -> str:
    """Return the file for a ``ca`` that is not a path. It is repaired only if containerd would miss one of its certificates."""
    return contents.without_private_keys(f"{_text(value, secrets)}\n")


def _image_plugin(document: Any) -> str:
    return CRI if str(fields.value_at(document, "version")) == "2" else IMAGES


def parsed(settings: NodeSettings) -> Any:
    """Return the key ``containerd`` as a document; None if this Python reads no TOML. Raises ValueError."""
    content = settings["containerd"]
    if isinstance(content, str):
        return toml.load(content)
    return fields.converted(content, fields.schema(node_schema.RUNTIME_CONFIG))


def systemd_cgroup(handler: Any) -> Any:
    """Return a handler's option SystemdCgroup, which containerd reads case-insensitively; None if it has none."""
    options = fields.value_at(handler, "options")
    matches = [value for key, value in options.items() if key.lower() == "systemdcgroup"] if isinstance(options, dict) else []
    return matches[-1] if matches else None


def _configuration(settings: NodeSettings, secrets: Secrets) -> str:
    if isinstance(settings["containerd"], str):
        return settings["containerd"]
    document = copy.deepcopy(parsed(settings))
    plugin = _image_plugin(document)

    def put(value: object, *path: str) -> None:
        table = document
        for key in ("plugins", plugin, *path[:-1]):
            table[key] = table[key] if isinstance(table.get(key), dict) else {}
            table = table[key]
        table[path[-1]] = value

    if settings["sandbox_image"]:
        put(settings["sandbox_image"], *(["sandbox_image"] if plugin == CRI else ["pinned_images", "sandbox"]))
    if settings["registries"]:
        put(node_schema.REGISTRIES, "registry", "config_path")
    for host, registry in settings["registries"].items() if _has_configs(settings) else ():
        if "password" in registry:
            login = {"username": registry["username"], "password": _text(registry["password"], secrets)}
            aliases = [url.split("/")[2] for url, entry in mirror_entries(settings["registries"]).items() if entry == host]
            for name in (DOCKER_HOST if host == DOCKER else host, *aliases):  # a mirror may be spelled with or without :443
                if _is_table_name(name):
                    put(login, "registry", "configs", name, "auth")
    return toml.dump(document)


def _is_table_name(host: str) -> bool:
    """Tell whether a host can be in the name of a table. With an IPv6 address there, containerd 1 reads no part of its file."""
    return "]" not in host


def _has_configs(settings: NodeSettings) -> bool:
    """Tell whether logins go into ``registry.configs``, where containerd takes them for each pull that brings no login."""
    return minor(settings["runtime"]["release"]) < minor(WITHOUT_CONFIGS)


def sandbox_registry(settings: NodeSettings) -> str:
    """Return the host that the name of the pause image has."""
    images = [settings["sandbox_image"], *(fields.value_at(settings["containerd"], *path) for path in SANDBOX_IMAGES)]
    host, slash, _ = str(next(filter(None, images), f"{SANDBOX_REGISTRY}/")).partition("/")
    return host if slash and re.search(r"[.:]|^localhost$", host) else DOCKER


def entry_of(registries: Mapping[str, Registry], url: str) -> str:
    """Return the key of the entry that has the CA and login for a URL; "" if there is none."""
    host = urllib.parse.urlsplit(url).netloc
    names = (host, host.removesuffix(":443"), f"{host}:443", DOCKER if host == DOCKER_HOST else host)
    return next((name for name in names if name in registries), "")


def mirror_entries(registries: Mapping[str, Registry]) -> dict[str, str]:
    """Return the URL of each mirror, with the key of its entry or ""."""
    return {url: entry_of(registries, url) for registry in registries.values() for url in registry.get("mirrors", ())}


def route(registries: Mapping[str, Registry], host: str, mirroring: Collection[str]) -> tuple[list[str], str]:
    """
    Return the mirrors that containerd tries for an entry's images, and the URL that it tries last; "" for each image's own host.

    ``mirroring`` has the entries of the mirrors, to which the mirrors of "*" do not apply.
    """
    source = registries[host] if "mirrors" in registries[host] or host in mirroring else registries.get(ALL, {})
    urls = source.get("mirrors", [])
    if urls and not source.get("fallback", True):
        return urls[:-1], urls[-1]
    return urls, "" if host == ALL else f"https://{DOCKER_HOST if host == DOCKER else host}"


def _hosts(settings: NodeSettings, host: str, secrets: Secrets) -> dict[str, Any]:
    """Return a registry's hosts.toml. containerd tries each ``host`` in it, and then the ``server``."""
    registries = settings["registries"]
    urls, server = route(registries, host, mirror_entries(registries).values())
    document = {"server": server, **_connection(settings, host, server, secrets)} if server else {}
    # containerd 1.6 ignores a file without this table.
    return document | {"host": {url: _connection(settings, host, url, secrets) for url in urls}}


def _connection(settings: NodeSettings, origin: str, url: str, secrets: Secrets) -> dict[str, Any]:
    """Return how containerd connects to a URL for the images of the entry ``origin``."""
    host = entry_of(settings["registries"], url)
    registry, options = settings["registries"].get(host, {}), dict[str, Any](capabilities=["pull", "resolve"])
    if "/v2/" in url:  # as Harbor's projects are, where containerd would append another /v2
        options["override_path"] = True
    if "ca" in registry:
        options["ca"] = registry["ca"] if _is_path(registry["ca"]) else node_schema.runtime_path(_file(host, "ca.pem"))
    if registry.get("skip_verify"):
        options["skip_verify"] = True
    if "password" in registry and (host != origin or _needs_header(settings, host)):
        login = f"{registry['username']}:{_text(registry['password'], secrets)}"
        options["header"] = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
    return options


def _needs_header(settings: NodeSettings, host: str) -> bool:
    """
    Tell whether a registry must get the node's login with each request for its own images, so that a pod's login may not be used.

    A mirror always gets it that way, because a pod's login is for the registry behind the mirror. containerd 2.0, which an
    adopted runtime may be, pulls the pause image with no other login.
    """
    is_unknown = settings["runtime"]["adopt"] and not releases(settings)
    return not (_has_configs(settings) and _is_table_name(host)) or (is_unknown and host == sandbox_registry(settings))


def _proxy(cfg: Shared, settings: NodeSettings, secrets: Secrets, server: str) -> str:
    """Return the file with the proxy's variables."""
    proxy = settings["proxy"]
    url = proxy["url"]
    if proxy["username"]:
        login = ":".join(urllib.parse.quote(part, safe="") for part in (proxy["username"], _text(proxy["password"], secrets)))
        url = url.replace("://", f"://{login}@")
    return systemd.environment_file({"HTTP_PROXY": url, "HTTPS_PROXY": url, "NO_PROXY": no_proxy(cfg, settings, server)})


def no_proxy(cfg: Shared, settings: NodeSettings, server: str) -> str:
    """Return containerd's NO_PROXY. CNI plugins inherit it, and must reach the API directly."""
    cluster = cfg["cluster"]
    direct = ["localhost", str(net.host(server)), cluster["service_cidr"], cluster["pod_cidr"], ".svc", f".{cluster['domain']}"]
    return ",".join([*direct, *settings["proxy"]["no_proxy"]])


def _logins(settings: NodeSettings) -> dict[Path, Mapping[str, Any]]:
    return {("proxy",): settings["proxy"], **{("registries", host): entry for host, entry in settings["registries"].items()}}


def references(settings: NodeSettings) -> dict[Path, str]:
    """Return the keys of the master's pillar that the settings refer to, by the place that names them."""
    return {
        (*path, key): entry[key]["pillar"]
        for path, entry in _logins(settings).items()
        for key in ("password", "ca")
        if isinstance(entry.get(key), dict)
    }


def reference_errors(settings: NodeSettings, secrets: Secrets) -> Iterator[tuple[Path, str]]:
    """Yield what is wrong with the referenced values. The key is not repeated, as somebody may have put the secret there."""
    for path, key in references(settings).items():
        text = _text({"pillar": key}, secrets)
        if secrets.get(key) is None:
            yield path, "refers to a key that the master's pillar lacks. Give its file to the master's own ID in top.sls."
        elif not text:
            yield path, "refers to a value that is empty, or not a text. Write it in quotes."
        elif "\0" in text or ("\ufffd" in text and path[-1] != "ca"):
            yield path, "refers to a value that is not text in UTF-8. Save its file as UTF-8."
        elif path[-1] == "ca":
            yield from _authority_errors(path, text)
        elif "\n" in text and not text.startswith("{"):  # Google's registries take a key in JSON
            yield path, "refers to a text of several lines. If it is encrypted, check that the master can decrypt it."


def _authority_errors(path: Path, text: str) -> Iterator[tuple[Path, str]]:
    if masking.has_private_key(text):
        yield path, "contains a private key. Write only the CA's certificate."
        return
    try:
        content = authority_text(text, {})
        pem.certificates(content)
    except FormulaError as exc:
        yield path, f"{exc}."
        return
    if not pem.is_file(content):
        yield path, "has other text before its BEGIN line, so containerd would find no certificate. Write it as a block after |."


def errors(settings: NodeSettings) -> Iterator[tuple[Path, str]]:
    """Yield what is wrong with the runtime's settings, each with its path below them."""
    release, document, registries = settings["runtime"]["release"], settings["containerd"], settings["registries"]
    if release and minor(release) < minor(OLDEST_RELEASE):
        yield ("runtime", "release"), f"{release} is too old. Name a release of containerd {OLDEST_RELEASE} or newer."
    for path, entry in _logins(settings).items():
        if bool(entry.get("username")) != bool(entry.get("password")):
            yield path, "a login needs both `username` and `password`."
    for host in registries:
        yield from _registry_errors(registries, host)
    if release:
        with suppress(ValueError, RecursionError):  # containerd reports a text that is no TOML
            yield from _lost_handlers(parsed(settings))
    if isinstance(document, str):
        for key in (key for key in ("sandbox_image", "registries") if settings.get(key)):
            yield (key,), "cannot be merged into `containerd`, which is a text. Write that as YAML."
    elif registries:
        path = ("plugins", _image_plugin(document), "registry")
        for key, allowed in (("mirrors", (None, {})), ("config_path", (None, "", node_schema.REGISTRIES))):
            if fields.value_at(document, *path, key) not in allowed:
                yield ("containerd", *path, key), "cannot be combined with `registries`. Move the mirrors there."
        for host in configs if isinstance(configs := fields.value_at(document, *path, "configs"), dict) else ():
            if fields.value_at(configs, host, "tls"):
                yield ("containerd", *path, "configs", host, "tls"), "cannot be combined with `registries`. Move the CA there."


def _lost_handlers(document: Any) -> Iterator[tuple[Path, str]]:
    """Yield an error if containerd 2 would drop handlers. It migrates those of version 2 only if the new section has none."""
    old, new = (fields.value_at(document, "plugins", name, "containerd", "runtimes") for name in (CRI, RUNTIME))
    if _image_plugin(document) != CRI or not isinstance(old, dict) or not isinstance(new, dict):
        return
    if names := [name for name in old if name not in new or (systemd_cgroup(old[name]) and systemd_cgroup(new[name]) is None)]:
        yield (
            ("containerd", "plugins", RUNTIME, "containerd", "runtimes"),
            f"replaces all `runtimes` of {CRI}, so {', '.join(names)} would lose its settings, such as SystemdCgroup. "
            f"With `version: 2`, write it below {CRI}.",
        )


def _registry_errors(registries: Mapping[str, Registry], host: str) -> Iterator[tuple[Path, str]]:
    registry, path = registries[host], ("registries", host)
    if fault := values.url_fault(f"https://{host}", hint=""):
        yield path, f"{fault}."
    if host.endswith(f".{DOCKER}") or host == "hub.docker.com":
        yield path, f"images name Docker Hub as {DOCKER}. Write that."
    if host == ALL and (keys := sorted(registry.keys() - {"mirrors", "fallback"})):
        yield (*path, keys[0]), "would apply to every registry. Write it into an entry with the mirror's host."
    if registry.get("fallback") is False and not registry.get("mirrors"):
        yield (*path, "fallback"), "has no effect without `mirrors`."
    if isinstance(authority := registry.get("ca"), str) and not _is_path(authority):
        yield from _authority_errors((*path, "ca"), _text(authority, {}))
    for url in registry.get("mirrors", ()):
        if url.startswith("http://") and "password" in registries.get(entry_of(registries, url), {}):
            yield (*path, "mirrors"), f"{url} would get its password unencrypted. Use https."
