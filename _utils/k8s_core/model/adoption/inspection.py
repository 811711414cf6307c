"""This module defines a controller's report on a former installer's control plane, and finds the files that its flags name."""

import posixpath
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypedDict

import yaml

from k8s_core.errors import suppress
from k8s_core.model.config.grammar import flags as flag_kinds
from k8s_core.model.config.grammar.flags import WRITTEN
from k8s_core.model.config.schema import listed
from k8s_core.model.config.types import Settings
from k8s_core.model.util.paths import holds

PATH = re.compile(r'(?<![\w.-])/(?!/)[^\s,:="]*')
# Keys of kubeconfigs and of the API server's configurations whose values are files.
FILE_KEY = re.compile(r"path|kubeconfig|\w+File|certificate-authority|client-(certificate|key)|caBundle|client(Key|Cert)|udsName")
ETCD_FLAG = re.compile(r"ETCD_(?!(.*_)?(SERVICE_HOST|PORT(_|$)))\w+")  # not what a kubelet sets for a Service named etcd-…
# The variables that systemd, a shell, the container runtime or the kubelet sets by itself.
IMPLICIT_VARIABLE = re.compile(
    r"|_|PATH|HOME|HOSTNAME|LANG|LANGUAGE|USER|LOGNAME|SHELL|SHLVL|TERM|(OLD)?PWD|container|INVOCATION_ID|JOURNAL_STREAM"
    r"|NOTIFY_SOCKET|(LC|SYSTEMD|WATCHDOG|LISTEN|MEMORY_PRESSURE)_\w+|(RUNTIME|STATE|CACHE|LOGS|CONFIGURATION)_DIRECTORY"
)
IMAGE_VARIABLES = {"SSL_CERT_FILE": "/etc/ssl/certs/ca-certificates.crt"}  # set by the base image of Kubernetes and etcd
ETCD_SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-"}


class _Inode(TypedDict, total=False):
    """Holds the optional fields of a ``Source``. Records written by release 1.1.0 lack them."""

    owner: list[int]  # user and group
    link: str  # the target, if it is a symbolic link


class Source(_Inode):
    """Holds one of the files that define a component: a manifest, a unit or a drop-in."""

    text: str
    mode: str


class _Details(TypedDict, total=False):
    """Holds the optional fields of a ``Predecessor``. Records written up to release 1.1.1 lack them."""

    unit_files: dict[str, str]  # the texts of its unit and all its drop-ins, in systemd's order
    resolver: str  # the resolv.conf of its pod
    member: tuple[str, list[str]]  # etcd only: the ID and the peer URLs of this member


class Predecessor(_Details):
    """Describes a component as the former installer runs it, from a static pod or a systemd unit."""

    unit: str  # without .service; "" for a static pod
    enabled: bool
    sources: dict[str, Source]  # by path: its manifests, the running one last, or its unit and drop-ins in /etc
    flags: Settings  # with the paths of the host
    mounts: dict[str, str]  # maps each path that the process sees to the path on the host
    environment: dict[str, str]  # of the process, without etcd's flags and what every process gets
    release: str
    members: list[list[str]]  # etcd only: the peer URLs of each member
    remarks: list[str]  # notes for the operator on what only its manifest or unit has


class Leftover(TypedDict):
    """Holds the public part of a certificate, kubeconfig or copy of a CA that the former installer has written."""

    path: str
    certificate: str  # "" if the file holds only CAs
    authorities: str  # the CAs that the file trusts
    has_key: bool  # there is a private key that matches the certificate
    holders: dict[str, str]  # the programs or units that still have a former version of the file, by process ID


class Kubelet(TypedDict):
    """Holds the ``clusterDNS``, ``clusterDomain`` and ``staticPodPath`` of a running kubelet."""

    dns: list[str]
    domain: str
    manifests: str


class _Surroundings(TypedDict, total=False):
    """Holds the optional fields of an ``Inspection``, which only the master asks for."""

    leftovers: list[Leftover]
    kubelets: dict[str, Kubelet]  # by Node
    servers: dict[str, str]  # the API's URL for kubelet, kube-proxy and cluster-info
    static_pods: list[str]  # the paths of all manifests


class Inspection(_Surroundings):
    """
    Holds what one controller reports about the former installer's control plane.

    The report contains private keys, so it is encrypted in transit and never stored.
    """

    components: dict[str, Predecessor]
    addresses: list[str]  # of the machine's interfaces
    installed: list[str]  # the components that the formula runs and that replace none of a former installer
    files: dict[str, str]  # by path: the files that the components read, and the keys of their CAs
    large: list[str]  # the files that are too large to be included in ``files``
    shared: list[str]  # directories that a component writes to, and that have other files, too
    server: str  # the API's URL in kubeadm's admin.conf
    errors: list[str]


def origin(predecessor: Predecessor) -> str:
    return f"unit {predecessor['unit']}" if predecessor["unit"] else "static pod"


def parse_flags(arguments: Iterable[str]) -> Settings:
    """Parse a command line as the components do. Only a flag that Kubernetes allows several times gets a list of values."""
    words, values = [argument for argument in arguments if argument], dict[str, list[str]]()
    for word, following in zip(words, [*words[1:], "-"], strict=False):
        if word.startswith("-"):
            name, equals, value = word.lstrip("-").partition("=")
            bare = "true" if following.startswith("-") else following
            values.setdefault(name.replace("_", "-"), []).append(value if equals else bare)
    return {name: _combined(name, parts) for name, parts in values.items()}


def _combined(name: str, parts: list[str]) -> str | list[str]:
    if name in flag_kinds.REPEATED and len(parts) > 1:
        return parts
    return ",".join(parts) if name in (*flag_kinds.LISTS, *flag_kinds.MAPS) else parts[-1]


def etcd_flags(flags: Settings, environment: Mapping[str, str], read: Callable[[str], str]) -> Settings:
    """
    Return the settings that etcd runs with, as flags.

    etcd reads its command line and its ``ETCD_…`` variables. If it has a configuration file, it ignores both.
    """
    variables = {name[5:].lower().replace("_", "-"): value for name, value in environment.items() if ETCD_FLAG.fullmatch(name)}
    if not (path := {**variables, **flags}.get("config-file")):
        return {**variables, **flags}
    settings = dict(document(read(path)))
    for section, prefix in ETCD_SECTIONS.items():
        settings |= {prefix + name: value for name, value in (settings.pop(section, None) or {}).items()}
    return {name: flag_kinds.as_text(value) for name, value in settings.items() if value is not None}


def own_variables(environment: Mapping[str, str], command: str) -> dict[str, str]:
    """Return the variables of a process that its operator has set, except those that only hold flags of its ``command``."""
    services = [name.removesuffix("_SERVICE_HOST") for name in environment if name.endswith("_SERVICE_HOST")]
    prefixes = ("ETCD", *(f"{service}_{kind}" for service in services for kind in ("SERVICE_", "PORT")))
    return {
        name: value
        for name, value in environment.items()
        if not (IMPLICIT_VARIABLE.fullmatch(name) or name.startswith(prefixes) or IMAGE_VARIABLES.get(name) == value)
        and not ("--" in value and value.split()[0] in command)
    }


def on_host(mounts: Mapping[str, str], value: Any) -> Any:
    """Replace the paths of a container in a text, or in a list of texts, by those of the host."""

    def translate(match: re.Match[str]) -> str:
        mount = max((path for path in mounts if holds(path, match[0])), key=len, default=None)
        return match[0] if mount is None else mounts[mount] + match[0].removeprefix(mount)

    return [on_host(mounts, part) for part in value] if isinstance(value, list) else PATH.sub(translate, value)


def volumes(pod: Mapping[str, Any], container: Mapping[str, Any]) -> dict[str, str]:
    """Return the paths of the host that a manifest mounts, by their paths in the container."""
    paths = {volume["name"]: volume["hostPath"]["path"] for volume in pod.get("volumes") or [] if "hostPath" in volume}
    return {
        mount["mountPath"].rstrip("/"): posixpath.normpath(posixpath.join(paths[mount["name"]], mount.get("subPath", "")))
        for mount in container.get("volumeMounts") or []
        if mount["name"] in paths
    }


def named_paths(flag: str, value: str | list[str]) -> list[str]:
    """Return the paths in a flag's value that may be files which the component reads."""
    return [] if flag in (*WRITTEN, "log-file") else [path for part in listed(value) for path in PATH.findall(part)]


def document(text: str) -> dict[str, Any]:
    """Parse a YAML or JSON mapping. Return {} for any other text."""
    with suppress(yaml.YAMLError, RecursionError, ValueError):
        content = None if text.lstrip().startswith("-----BEGIN") else next(yaml.safe_load_all(text), None)
        return content if isinstance(content, dict) else {}
    return {}


def with_files(content: Any, path: str, mounts: Mapping[str, str], replace: Callable[[str], str | None]) -> Any:
    """
    Return ``content``, the document from the file at ``path``, with each reference to another file rewritten.

    ``replace`` gets a path on the host and returns the new reference, or None if no file has that path (it may be part of a URL).
    """

    def visit(key: object, value: Any) -> Any:
        if isinstance(value, dict):
            return {name: visit(name, part) for name, part in value.items()}
        if isinstance(value, list):
            return [visit(key, part) for part in value]
        if isinstance(value, str) and value and FILE_KEY.fullmatch(str(key)):
            target = posixpath.join(posixpath.dirname(path), on_host(mounts, value))
            return replace(posixpath.normpath(target)) or on_host(mounts, value)
        return value

    return visit("", content)
