"""Find the objects in etcd that an old key has encrypted, and rewrite them."""

import time
import urllib.parse
from collections.abc import Iterable, Iterator

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import apiserver, etcdctl, readiness
from k8s_core.machine.clients.apiserver import ApiError, Client
from k8s_core.machine.cluster import inventory, kms
from k8s_core.machine.generation import adoption, disk
from k8s_core.model.backups.resources import Resource
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component, ControllerConfig
from k8s_core.model.keys import configuration
from k8s_core.model.util.job import Job
from k8s_core.system import pillar
from k8s_core.system.waiting import Deadline

FLAG = "encryption-provider-config"
MARK = b"k8s:enc:"
TRIES = 3
# Where what the API server has compiled in lies in etcd, if not under its plural (k8s.io/kubernetes 1.37.2,
# pkg/kubeapiserver/default_storage_factory_builder.go, SpecialDefaultResourcePrefixes).
PLACES = {
    "replicationcontrollers": "controllers",
    "endpoints": "services/endpoints",
    "nodes": "minions",
    "services": "services/specs",
    "ingresses.networking.k8s.io": "ingress",
}
# The groups with a dot that it has compiled in and stores without the name of the group (pkg/apis/*/register.go there).
BUILT_IN = frozenset(
    f"{name}.k8s.io"
    for name in (
        "admissionregistration", "authentication", "authorization", "certificates", "coordination", "discovery", "events",
        "flowcontrol.apiserver", "internal.apiserver", "lifecycle", "networking", "node", "rbac.authorization", "resource",
        "scheduling", "storage", "storagemigration",
    )
)  # fmt: skip
WITH_GROUP = ("apiextensions.k8s.io", "apiregistration.k8s.io")  # of servers that are compiled in, stored as custom ones are


def live(job: Job) -> configuration.LiveEncryption:
    """Return what this controller's API server encrypts with; see ``k8s_encryption.live``."""
    return report(pillar.valid(job, fresh=True))


def report(cfg: ControllerConfig) -> configuration.LiveEncryption:
    if not (api := cfg["components"].get(schema.API)):
        raise FormulaError("this controller runs no kube-apiserver")
    providers, named = configuration.flat(configured(api)), configuration.named(cfg["encryption"])
    return {"serves": readiness.serves(api), "providers": providers, "elsewhere": _elsewhere(api), "declared": named}


def resources(api: Component) -> list[str]:
    """Return the resources that the live configuration names, also those that it stores plain; [] if it cannot be read."""
    with suppress(OSError, CommandExecutionError):  # what is live may be what is to be repaired
        return list(configuration.flat(configured(api)))
    return []


def joins(api: Component) -> bool:
    """Tell whether the declared configuration differs from the live one by nothing but further keys to read with."""
    with suppress(OSError, CommandExecutionError):
        return configuration.joins(declared(api), configuration.flat(configured(api)))
    return False


def unread(api: Component, access: etcdctl.Access, pairs: configuration.Pairs | None) -> list[str]:
    """Return the keys that encrypt objects in an etcd and that ``pairs`` lack; by default those of the live configuration."""
    pairs, missing = configuration.flat(configured(api)) if pairs is None else pairs, set()
    for resource in [name for name in {"secrets", *pairs} if "*" not in name]:
        written = {_writer(value) for prefix in _prefixes(api, resource) for _, value in _stored(api, prefix, access)}
        missing |= {*configuration.unread(written, configuration.read_with(pairs, resource))}
    return sorted(missing)


def without_key(api: Component, deadline: Deadline) -> Iterator[tuple[str, bytes]]:
    """
    Yield key and value of the objects that the live configuration cannot decrypt. Secrets are first, as no API server becomes
    ready without them. Raises TimeoutError if objects are left at ``deadline``.
    """
    pairs = configuration.flat(configured(api))
    for resource in dict.fromkeys(["secrets", *("*.*" if "*" in name else name for name in sorted(pairs))]):
        prefixes = [f"{schema.prefix(disk.flags(api['home']))}/".encode()] if resource == "*.*" else _prefixes(api, resource)
        for key, value in (entry for prefix in prefixes for entry in _stored(api, prefix)):
            if deadline.is_over():
                raise TimeoutError
            if not has_key(pairs, resource, value):
                yield key.decode(), value


def has_key(pairs: configuration.Pairs, resource: str, value: bytes) -> bool:
    """Tell whether a configuration has the provider that a stored value names. For ``*.*``, that of any resource counts."""
    readers = [configuration.PLAIN, *(pair for own in pairs.values() for pair in own)]
    with suppress(ValueError):  # a malformed prefix names none
        providers = readers if resource == "*.*" else configuration.read_with(pairs, resource)
        return not configuration.unread({_writer(value)}, providers)
    return False


def keys(api: Component, resource: str) -> Iterator[str]:
    """Yield the keys in etcd of all objects of a resource."""
    return (key.decode() for prefix in _prefixes(api, resource) for key, _ in _stored(api, prefix))


def locate(api: Component, key: str, resources: Iterable[str]) -> tuple[str, str] | None:
    """Return the first of some resources to which a key in etcd belongs, and the object's place (namespace/name, or name)."""
    for resource in resources:
        for prefix in map(bytes.decode, _prefixes(api, resource)):
            if key.startswith(prefix):
                return resource, key.removeprefix(prefix)
    return None


def object_path(collection: str, place: str) -> str:
    root, _, plural = collection.rpartition("/")
    namespace, _, name = (urllib.parse.quote(part, safe="") for part in place.rpartition("/"))
    scope = f"namespaces/{namespace}/" if namespace else ""
    return f"{root}/{scope}{plural}/{name}"


def values(
    api: Component, resource: Resource, namespace: str, access: etcdctl.Access, revision: int
) -> Iterator[tuple[str, bytes]]:
    """Yield the place (namespace/name, or name) and the stored bytes of each object at a revision; "" is any namespace."""
    root = schema.prefix(disk.flags(api["home"]))
    scope = f"{namespace}/".encode() if namespace else b""
    for prefix in [f"{root}/{resource.group}/{resource.plural}/".encode()] if resource.custom else _prefixes(api, resource.name):
        for key, value in _stored(api, prefix + scope, access, revision):
            yield key[len(prefix) :].decode(errors="replace"), value


def left(api: Component) -> dict[str, int]:
    """Return how many stored objects are not under the present key; see ``k8s_encryption.left``."""
    begin = time.time()
    live_pairs = configuration.flat(configured(api))
    counts = {resource: len(_strangers(api, resource, pairs, begin)) for resource, pairs in live_pairs.items()}
    return {resource: number for resource, number in counts.items() if number}


def rewrite(api: Component) -> dict[str, int]:
    """
    Rewrite what ``left`` counts, so that it is stored under the first key. Returns {resource: number written}.

    Each object is written back unchanged, and the API server encrypts it with the first key
    (https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/#rotating-a-decryption-key). Raises
    CommandExecutionError when an object cannot be written.
    """
    begin = time.time()
    done: dict[str, int] = {}
    with Client(api, TRIES) as client:
        for resource, pairs in configuration.flat(configured(api)).items():
            if places := _strangers(api, resource, pairs, begin):
                if not (collection := inventory.collection(resource, client.call)):
                    raise FormulaError(f"{resource}: the API server has no such resource, but etcd holds objects of it.")
                for place in places:
                    put_back(client, collection, place)
                done[resource] = len(places)
    return done


def configured(api: Component) -> list[configuration.Entry]:
    """Return the resources of the live EncryptionConfiguration, with names of keys only."""
    if not (path := adoption.flags(api).get(FLAG)):
        return []
    try:
        with open(path, encoding="utf-8", errors="replace") as handle:
            text = handle.read()
    except OSError as exc:
        error = f"{path}: {exc.strerror}. The API server was started with it. Apply kubernetes_controller here to restore it."
        raise FormulaError(error) from exc
    return without_secrets(configuration.parse(text, path))


def file_name(api: Component) -> str:
    """Return the name of the EncryptionConfiguration in the live generation; "" if that has none."""
    directory, _, name = disk.flags(api["home"]).get(FLAG, "").rpartition("/")
    return name if directory == f"{api['home']}/live" else ""


def without_secrets(entries: list[configuration.Entry]) -> list[configuration.Entry]:
    for entry in entries:
        for provider in entry["providers"]:
            for options in provider.values():
                if options and "keys" in options:
                    options["keys"] = [key["name"] for key in options["keys"]]
    return entries


def declared(api: Component) -> configuration.Pairs:
    return configuration.flat([entry for file in api["files"].values() for entry in file.get("encryption") or []])


def _writer(value: bytes) -> configuration.Identity:
    """Return with what a stored value was written. See k8s.io/apiserver, pkg/server/options/encryptionconfig."""
    if not value.startswith(MARK):
        return "identity", "", "v1"
    kind, version, name = value[len(MARK) :].split(b":", 3)[:3]
    return kind.decode(), name.decode(), version.decode()


def _strangers(api: Component, resource: str, pairs: list[configuration.Pair], since: float) -> list[str]:
    """
    Return the places (namespace/name, or name) of stored objects that were not written with the first pair; of a KMS, with the
    key that it has ``since`` then.
    """
    if "*" in resource:
        error = f"kubernetes_controller:encryption: {resource}: objects cannot be listed by a wildcard; name each resource."
        raise FormulaError(error)
    if configuration.is_among(_elsewhere(api), resource):
        raise FormulaError(configuration.not_asked([resource]))
    kind, name, version = configuration.provider_identity(pairs[0])
    begin = None if kind == "identity" else MARK + f"{kind}:{version}:{name}:".encode()  # of each value that it writes
    prefixes, rotates = _prefixes(api, resource), (kind, version) == ("kms", "v2")
    outdated, present = [], ""
    if begin and rotates and any(value.startswith(begin) for prefix in prefixes for _, value in _stored(api, prefix)):
        present = kms.in_use(api, name, since)  # before any of them counts: until then it may write under an old key
    for prefix in prefixes:
        for key, value in _stored(api, prefix):
            is_current = value.startswith(begin) if begin else not value.startswith(MARK)
            if is_current and begin and rotates:
                present = present or kms.in_use(api, name, since)
                is_current = kms.of_value(value[len(begin) :]) == present
            if not is_current:
                outdated.append(key[len(prefix) :].decode())
    return outdated


def _elsewhere(api: Component) -> list[str]:
    return configuration.in_other_etcds(disk.flags(api["home"]).get("etcd-servers-overrides", ""))


def _prefixes(api: Component, resource: str) -> list[bytes]:
    """
    Return the prefixes under which etcd may hold a resource.

    What is compiled in lies under its plural, but for ``PLACES``, which are those of the API server's storage factory;
    a custom resource under its group and its plural (k8s.io/apiserver, pkg/server/options/etcd.go, SimpleStorageFactory). A
    group below k8s.io that is not known may be one of the community's custom ones, or compiled into a newer API server: both
    places count.
    """
    root = schema.prefix(disk.flags(api["home"]))
    name, _, group = resource.partition(".")
    places = []
    if "." not in group or group.endswith(".k8s.io") and group not in WITH_GROUP:
        places.append(PLACES.get(resource, name))
    if "." in group and group not in BUILT_IN:
        places.append(f"{group}/{name}")
    return [f"{root}/{place}/".encode() for place in places]


def put_back(client: Client, collection: str, place: str) -> None:
    """Write an object back unchanged. The API server stores it anew if its key or its storage version is outdated."""
    path = object_path(collection, place)
    for retries in reversed(range(5)):
        try:
            client.send(path, "PUT", client.send(path)["body"])
            return
        except ApiError as exc:
            if exc.status == 404:  # removed meanwhile
                return
            if exc.status == 409 and retries:  # somebody else wrote it meanwhile
                continue
            if exc.status == apiserver.NO_ANSWER:
                raise FormulaError(f"{exc}. Run this again.") from exc
            kind = collection.rpartition("/")[2]
            raise FormulaError(f"{kind} {place} cannot be rewritten: {exc.status} {exc.reason[:300]}") from exc


def _stored(
    api: Component, prefix: bytes, access: etcdctl.Access | None = None, revision: int = 0
) -> Iterator[tuple[bytes, bytes]]:
    try:
        yield from ((pair.key, pair.value) for pair in etcdctl.scan(api, prefix, access or etcdctl.environment(api), revision))
    except etcdctl.EtcdError as exc:
        raise FormulaError(f"Cannot read from etcd: {exc}") from exc
