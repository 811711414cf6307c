"""
Move an unreadable object out of etcd into a file, and back.

The file is JSON with ``key``, ``value`` in base64, and the API server's ``generation``. Later releases must read it.
"""

import base64
import glob
import hashlib
import json
import os
import shlex
import time

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.generation import disk, live
from k8s_core.machine.probe import checks, storage
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component, Components
from k8s_core.model.controllers.causes import Cause
from k8s_core.model.util import clock, messages
from k8s_core.system import files

UNTOUCHED = "Nothing was touched."


def move_aside(components: Components, key: str, test: bool, force: bool) -> str:
    """Move an object out of etcd into a file; see ``k8s_etcd.quarantine``."""
    api = _api(components)
    if not _is_object_key(api, key) or not (entry := storage.fetch(api, key)):
        raise FormulaError(f"key: etcd has no object {key}. `salt-run k8s_rollout.status` names the key. {UNTOUCHED}")
    try:
        finding = storage.judge(api, key, entry.value)
    except (FormulaError, OSError) as exc:
        raise FormulaError(f"key: it is not known whether {key} can be read: {exc}. {UNTOUCHED}") from exc
    if not finding:
        raise FormulaError(f"key: the API server can read {key}. {UNTOUCHED}")
    if finding.cause is not Cause.UNREADABLE_OBJECT and not (finding.uncertain and force):
        override = " If you are sure that it can never be read again, add force=True." if finding.uncertain else ""
        raise FormulaError(f"key: {key} may be intact. {finding.explain(api['minion'])}.{override} {UNTOUCHED}")
    path = _path(api, entry.value)
    if test:
        return f"{key} would be saved to {path}, and deleted in etcd."
    _save(api, path, key, entry.value)
    _change(api, key, entry.revision, f"del {_literal(key.encode())}")
    return f"{key} was saved to {path}, and deleted in etcd. To restore it: {_undo(api, path)}"


def put_back(components: Components, path: str, test: bool, replace: bool) -> str:
    """Move an object from its file back into etcd; see ``k8s_etcd.unquarantine``."""
    api = _api(components)
    key, value = _load(api, path)
    present = storage.fetch(api, key)
    if present and present.value == value:
        return f"{key} is in etcd already, as it was saved."
    if present and not replace:
        raise FormulaError(f"etcd has a newer {key}. To save that one and overwrite it, add replace=True. {UNTOUCHED}")
    newer = _path(api, present.value) if present else ""
    if test:
        return f"{key} would be restored." + (f" The newer object would be saved to {newer}." if present else "")
    if present:
        _save(api, newer, key, present.value)
    _change(api, key, present.revision if present else 0, f"put {_literal(key.encode())} {_literal(value)}")
    sentences = [f"{key} is back in etcd."]
    if present:
        sentences.append(f"The newer object was saved. To return to it: `{_undo(api, newer)} replace=True`.")
    findings = checks.attempt(key, lambda: storage.judge(api, key, value))
    return " ".join([*sentences, findings[0].explain(api["minion"]) if findings else "The API server can read it."])


def _api(components: Components) -> Component:
    if schema.API not in components:
        raise FormulaError("This controller runs no kube-apiserver.")
    return components[schema.API]


def _is_object_key(api: Component, key: object) -> bool:
    return isinstance(key, str) and key.startswith(f"{schema.prefix(live.flags(api))}/")


def directory(api: Component) -> str:
    return os.path.join(api["home"], "quarantine")


def _path(api: Component, value: bytes) -> str:
    """Return an unused path for an object. Two objects can have the same bytes."""
    stamp = clock.compact(time.time())
    stem = os.path.join(directory(api), f"{stamp}-{hashlib.sha256(value).hexdigest()[:12]}")
    namesakes = glob.glob(f"{glob.escape(stem)}*")
    return f"{stem}-{len(namesakes) + 1}.json" if namesakes else f"{stem}.json"


def _save(api: Component, path: str, key: str, value: bytes) -> None:
    os.makedirs(directory(api), mode=0o700, exist_ok=True)
    files.sync(api["home"])
    document = {"key": key, "value": base64.b64encode(value).decode(), "generation": disk.links(api["home"])["live"]}
    files.write(path, json.dumps(document) + "\n")


def _load(api: Component, path: str) -> tuple[str, bytes]:
    document = files.load(os.path.join(directory(api), str(path)))
    try:
        if _is_object_key(api, document["key"]):
            return document["key"], base64.b64decode(document["value"], validate=True)
    except (KeyError, TypeError, ValueError) as exc:
        log_ignored(exc)
    names = sorted(glob.glob("*.json", root_dir=directory(api)), reverse=True)
    saved = [f"{name} ({files.load(os.path.join(directory(api), name)).get('key')})" for name in names]
    raise FormulaError(
        f"file: {path} is not an object of this cluster that k8s_etcd.quarantine has saved. {directory(api)} on this controller "
        f"has {messages.some(saved, 20) or 'none'}. {UNTOUCHED}"
    )


def _change(api: Component, key: str, revision: int, request: str) -> None:
    """Run a request only if the key was last written at ``revision``; 0 stands for a key that does not exist."""
    script = f'mod({_literal(key.encode())}) = "{revision}"\n\n{request}\n\n\n'
    if not etcdctl.query(api, ["txn"], etcdctl.environment(api), stdin=script).get("succeeded"):
        raise FormulaError(f"{key} was written meanwhile, and stays as it is. Run this again.")


def _literal(data: bytes) -> str:
    """Return bytes as a string literal of Go, which is what `etcdctl txn` reads."""
    return '"' + "".join(f"\\x{byte:02x}" for byte in data) + '"'


def _undo(api: Component, path: str) -> str:
    return shlex.join(["salt", api["minion"], "k8s_etcd.unquarantine", path])
