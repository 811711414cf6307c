"""
Find why an API server cannot read stored objects. ``api`` is this controller's.

Kubernetes calls an object corrupt whenever reading it fails, also if a conversion webhook or a KMS plugin is down. Only ``judge``
decides that the stored bytes are the cause, for the status and for the quarantine.
"""

import collections
import functools
import itertools
import re
import time
from collections.abc import Iterable, Iterator

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import apiserver, etcdctl, neighbours
from k8s_core.machine.clients.apiserver import ApiError, Client
from k8s_core.machine.cluster import encrypted, inventory
from k8s_core.machine.generation import live
from k8s_core.machine.probe import checks
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.keys import configuration
from k8s_core.model.util import messages
from k8s_core.system import https, observations, processes
from k8s_core.system.waiting import Deadline

STUCK_CACHE = re.compile(r"cacher \(([\w.-]+)\): unexpected ListAndWatch error")
CONVERSION = re.compile(r"conversion webhook for .*")
WEBHOOK_URL = re.compile(r'https://[^/"\s]+')
# What the API server says of bytes that it has fetched and cannot use. Before 1.37, it passes on the decoder's own error.
BAD_BYTES = re.compile(
    r"not transformable|not decodable|unable to transform|could not be decoded|no matching (prefix|key)|read encrypted data"
    r"|not large enough for encryption|the stored data |message authentication failed|invalid (padding|PKCS7)"
    r"|proto: |illegal (tag|wire|base64)|unexpected (EOF|end of JSON)|invalid character|cannot unmarshal|Kind' is missing"
    r"|couldn't get version/kind|not appear to be a protobuf"
)
# Another release has written the object, or its CRD no longer lists the version in which it is stored.
UNKNOWN_VERSION = r"no kind .* is registered|invalid group/version"
# These override BAD_BYTES: another process has failed, or the version is unknown.
OTHER_CAUSE = re.compile(rf"conversion webhook|rpc error|decrypt DEK|deadline exceeded|context canceled|{UNKNOWN_VERSION}")
FETCHED = re.compile(rf"not transformable|not decodable|decrypt DEK|{UNKNOWN_VERSION}")  # so etcd is not the cause
STORAGE_KEY = re.compile(r'[Kk]ey:? "?(/[^\s",]+)')
PLAIN_OBJECT = (b"k8s\0", b"{")  # how protobuf and JSON begin
# The API server has this metric only after it has reloaded a changed EncryptionConfiguration.
RELOADED = re.compile(r'^apiserver_encryption_config_controller_automatic_reloads_total\{.*status="success"', re.M)
RECENT_S, SCAN_S = 120, 3


def findings(api: Component, scan_s: float = SCAN_S, thorough: bool = True) -> list[Finding]:
    """
    Return the objects that the API server cannot read.

    The API server decrypts and decodes each object for its watch cache, and logs one that fails within a minute. A ``thorough``
    check does not wait for that: it also reads all encrypted objects from etcd, for at most ``scan_s``. Any other check does so
    only if the cache proves nothing.

    With a ``scan_s`` of 0 only the log is read: etcd counts all keys of a range for each page of it, and writes wait for that.
    """
    if not scan_s:
        return checks.attempt("the API server's log", lambda: _logged(_stuck_caches()))
    deadline = Deadline(scan_s)
    results = checks.attempt("encrypted objects", lambda: _without_key(api, deadline, thorough), checks.OF_API)
    results += checks.attempt("stored objects", lambda: _unlistable(api, _stuck_caches(), deadline), checks.OF_API)
    return [*dict.fromkeys(results)]


def unreadable_object(api: Component) -> Finding | None:
    """Return an object whose bytes are the cause, if a short search finds one."""
    return next((finding for finding in findings(api) if finding.cause is Cause.UNREADABLE_OBJECT), None)


def fetch(api: Component, key: str) -> etcdctl.KeyValue | None:
    return next(iter(etcdctl.pairs(etcdctl.query(api, ["get", "--", key], etcdctl.environment(api)))), None)


def judge(api: Component, key: str, value: bytes, resource: str = "secrets") -> Finding | None:
    """
    Ask all API servers for one object, and return why this one cannot read it. ``resource`` is a guess that saves a search. The
    finding is ``uncertain`` if nothing shows that the object is sound, and nothing that it is lost.

    Raises FormulaError or OSError if this API server cannot tell.
    """
    resource, paths = _paths(api, key, resource)
    lacks_key = not encrypted.has_key(configuration.flat(encrypted.configured(api)), resource, value)
    is_encrypted = value.startswith(encrypted.MARK)
    if lacks_key and encrypted.has_key(encrypted.declared(api), resource, value):
        return Finding(Cause.DAMAGED_FILES, f"{schema.API} lacks the key of {key}, which the pillar declares.")
    if lacks_key and value.startswith(PLAIN_OBJECT):
        return Finding(Cause.MISSING_KEY, f"{key} is not encrypted: add the provider `identity` for {resource}, last.")
    if not paths:
        if not lacks_key:
            raise FormulaError(f"{key} belongs to no resource that the API server lists")
        return Finding(Cause.MISSING_KEY, f"It cannot decrypt {key}, and lists no such resource.", uncertain=True)
    path = paths[0]
    if not lacks_key:
        responses = ((path, apiserver.request(api, path, accept=apiserver.HEAD, probe=True)) for path in paths)
        path, response = next(((path, response) for path, response in responses if response["status"] != 200), ("", None))
        if not response:
            return None
        error = apiserver.error_of(response)
        if CONVERSION.search(error):
            return _conversion([resource], error)
        if not _blames_bytes(response):
            is_fetched = bool(FETCHED.search(error)) and not _is_plugin_down(api, value)
            innermost = error.rpartition("AdditionalErrorMsg: ")[2][:300]
            return Finding(Cause.READ_FAILS, f"{key}: {innermost}", schema.API, uncertain=is_fetched)
    others = neighbours.read(api, path)
    if readers := [minion for minion, response in others.items() if response and response["status"] == 200]:
        detail = f"The API server of {', '.join(readers)} can read {key}. Compare their keys and releases."
        return Finding(Cause.MISSING_KEY, detail) if is_encrypted else Finding(Cause.READ_FAILS, detail, schema.API)
    silent = [minion for minion, response in others.items() if not response or not _blames_bytes(response)]
    if silent and is_encrypted:
        doubt = f"The API server of {', '.join(silent)} may have the key, but that could not be checked."
        return Finding(Cause.MISSING_KEY, f"It cannot decrypt {key}. {doubt}", uncertain=True)
    reason = "is encrypted with a key that no API server has" if lacks_key and is_encrypted else "cannot be decrypted or decoded"
    return Finding(Cause.UNREADABLE_OBJECT, f"{key} {reason}.", key)


def _paths(api: Component, key: str, guess: str) -> tuple[str, list[str]]:
    """Return the resource of a key in etcd, and the object's path for each version that is served."""
    discover = functools.partial(apiserver.peek, api)  # an aggregated API that is down stores nothing here
    located = encrypted.locate(api, key, [guess]) or encrypted.locate(api, key, inventory.names(discover))
    if not located:
        return "*.*", []
    resource, place = located
    paths = inventory.collections(resource, functools.partial(Client(api).find, probe=True))
    return resource, [encrypted.object_path(collection, place) for collection in paths]


def _blames_bytes(response: https.Response) -> bool:
    error = apiserver.error_of(response)
    return response["status"] == 500 and bool(BAD_BYTES.search(error)) and not OTHER_CAUSE.search(error)


def _is_plugin_down(api: Component, value: bytes) -> bool:
    return value.startswith(encrypted.MARK + b"kms:") and not apiserver.is_ready(api, "/kms-providers")


def _has_read_all(api: Component) -> bool:
    """Tell whether the API server has read all objects with the keys that it has now. Its cache hides one whose key is gone."""
    flags = live.flags(api)
    if flags.get("watch-cache") == "false" or "#0" in str(flags.get("watch-cache-sizes")):
        return False
    return not RELOADED.search(Client(api).send("/metrics", accept="text/plain", probe=True)["body"])


def _without_key(api: Component, deadline: Deadline, thorough: bool) -> Finding | None:
    if not thorough and _has_read_all(api):
        return None
    findings = (judge(api, key, value) for key, value in encrypted.without_key(api, deadline))
    return next(filter(None, findings), None)


def _unlistable(api: Component, errors: dict[str, str], deadline: Deadline) -> Iterator[Finding]:
    """Yield why resources whose caches were stuck still cannot be listed."""
    for resources in _by_webhook(errors):
        if any(_list_error(api, resource, errors[resource]) for resource in resources):
            yield _conversion(resources, errors[resources[0]])
    for resource in sorted(name for name in errors if not CONVERSION.search(errors[name])):
        if (key := _named_key(api, errors[resource])) and (finding := _judge_stored(api, resource, key)):
            yield finding  # without a list, which would read all objects up to this one
        elif not (error := _list_error(api, resource)):
            continue
        elif CONVERSION.search(error):
            yield _conversion([resource], error)
        elif not BAD_BYTES.search(error) and not FETCHED.search(error):
            raise FormulaError(f"{resource} cannot be listed: {error[:200]}")
        else:
            yield from itertools.islice(_failing(api, resource, _suspects(api, resource, error, deadline)), 1)


def _suspects(api: Component, resource: str, error: str, deadline: Deadline) -> Iterator[str]:
    """Yield the keys that may be damaged. Before 1.37, the error of a list does not name an undecodable object."""
    if named := _named_key(api, error):
        yield named
        return
    for key in encrypted.keys(api, resource):
        if deadline.is_over():
            raise TimeoutError
        yield key


def _named_key(api: Component, error: str) -> str:
    """Return the key in etcd that an error of the API server names; "" if it names none."""
    if not (match := STORAGE_KEY.search(error)):
        return ""
    root = schema.prefix(live.flags(api))
    return match[1] if match[1].startswith(f"{root}/") else root + match[1]


def _judge_stored(api: Component, resource: str, key: str) -> Finding | None:
    entry = fetch(api, key)
    return judge(api, key, entry.value, resource) if entry else None


def _failing(api: Component, resource: str, keys: Iterable[str]) -> Iterator[Finding]:
    yield from filter(None, (_judge_stored(api, resource, key) for key in keys))
    if _list_error(api, resource):
        raise FormulaError(f"{resource} cannot be listed, and no object was found that causes it")


def _logged(errors: dict[str, str]) -> Iterator[Finding]:
    """Yield findings for logged errors. The log does not tell whether the bytes are the cause, so none offers a quarantine."""
    yield from (_conversion(resources, errors[resources[0]]) for resources in _by_webhook(errors))
    if resources := sorted(name for name, error in errors.items() if BAD_BYTES.search(error) and not CONVERSION.search(error)):
        detail = f"{schema.API} logged that it cannot read an object of {messages.some(resources, 2)}. Restart no API server."
        yield Finding(Cause.DEPENDENCY, detail)


def _by_webhook(errors: dict[str, str]) -> list[list[str]]:
    """Return the resources whose conversion failed, those of one server together."""
    groups: dict[str, list[str]] = {}
    for resource in sorted(errors):
        if match := CONVERSION.search(errors[resource]):
            groups.setdefault(next(iter(WEBHOOK_URL.findall(match[0])), resource), []).append(resource)
    return [*groups.values()]


def _conversion(resources: list[str], error: str) -> Finding:
    reason = CONVERSION.findall(error)[0].removesuffix("; reinitializing...")
    return Finding(Cause.CONVERSION_WEBHOOK, f"CRD {messages.some(resources, 3)}: {reason[:300]}", resources[0])


@observations.observed
def _stuck_caches() -> dict[str, str]:
    """Return the API server's last recent error for each resource whose cache it could not fill."""
    lines = processes.journal(schema.API, time.monotonic() - RECENT_S, "unexpected ListAndWatch error")
    return {match[1]: line for line in lines if (match := STUCK_CACHE.search(line))}


def _list_error(api: Component, resource: str, if_silent: str = "") -> str:
    """Return why a version of a resource cannot be listed; "" if all can. A webhook that hangs keeps the API server silent."""
    for collection in inventory.collections(resource, functools.partial(Client(api).find, probe=True)):
        try:
            collections.deque(Client(api).items(collection, accept=apiserver.HEADS, probe=True), maxlen=0)
        except ApiError as exc:
            if exc.status == apiserver.NO_ANSWER and not if_silent:
                raise
            return exc.reason if exc.status else if_silent
    return ""
