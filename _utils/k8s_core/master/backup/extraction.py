"""Extracts objects from a backup. A controller reads them in its sandbox, and the master writes them to one YAML file."""

import base64
import collections
import gzip
import json
import os
import tempfile
import time
from collections.abc import Mapping
from typing import Any, NamedTuple

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.backup import catalog, keys, transfer
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import orders, remote
from k8s_core.model.backups import manifests
from k8s_core.model.backups.backup import Contents
from k8s_core.model.backups.resources import Selection
from k8s_core.model.backups.results import Extracted, Payload
from k8s_core.model.config.schema import PROVIDERS
from k8s_core.model.config.types import Config
from k8s_core.model.formats import go_yaml
from k8s_core.model.keys import configuration
from k8s_core.model.util import clock
from k8s_core.system import checksums, files
from k8s_core.system.pki import fingerprints

FETCHED = ".extracted.gz"  # in backups:sets, under the run lock
KEY_BYTES = {"aescbc": (16, 24, 32), "aesgcm": (16, 24, 32), "secretbox": (32,)}


class Written(NamedTuple):
    """Summarizes the objects that were written to the file."""

    kinds: collections.Counter[str]
    largest: int  # the size of the largest object as JSON, in bytes


def fetch(run: Run, controller: str, contents: Contents, selection: Selection) -> tuple[str, Extracted]:
    """
    Have a controller read the selected objects from the staged backup, and fetch them.

    Return the path of the fetched file, which exists until the run ends, and the controller's report.
    """
    directory, name = run.config["backups"]["sets"], clock.compact(time.time())
    encryption, path = os.path.join(directory, catalog.ENCRYPTION), os.path.join(directory, FETCHED)
    for file in (encryption, path, f"{path}.part"):
        files.remove(file)  # left by a run that was killed
        run.cleanup.callback(files.remove, file)
    files.write(encryption, go_yaml.dump(encryption_config(contents, run.config, controller)))
    sent: dict[Payload, str] = {"snapshot": catalog.staged(run), "encryption": encryption}
    sha256s = [checksums.digests(file)["sha256"] for file in sent.values()]
    try:
        for what, file in sent.items():
            run.stop_if_requested()
            unpacked = contents.size if what == "snapshot" else 0
            transfer.deliver(run, [controller], what, name, file, unpacked=unpacked)
        run.stop_if_requested()
        run.say(f"{controller} reads the backup in its sandbox")
        call = remote.backup.extract(name, selection.namespaces, selection.kinds, selection.names)
        report = orders.ask(run.transport, [controller], call)[controller]
        run.stop_if_requested()
        transfer.fetch(run, controller, report["offer"], path)
    finally:
        if errors := orders.ask_any(run.transport, [controller], remote.backup.clear(name, sha256s))[1]:
            run.warnings.append(f"The snapshot may be left in rollout:snapshots:directory until the next backup. {errors[0]}")
    return path, report


def encryption_config(contents: Contents, config: Config, controller: str) -> dict[str, Any]:
    """
    Return an EncryptionConfiguration that reads any resource with any key of the backup or the master.

    A snapshot alone, or a backup of an earlier release, does not say which keys and providers its data needs, and the pillar may
    no longer name them.
    """
    if contents.pki:
        keys.require(contents)
    pki, secrets = config["pki"], dict[str, str]()
    references = {file: name for name, file in pki["files"].items()}
    for texts in (fingerprints.read(pki["directory"]), contents.texts):  # if both have a key of one name, the backup's wins
        names = [os.path.basename(path) for path in texts if path.startswith(("shared/", "brought/"))]
        for name in sorted({*names, *(references.get(name, name) for name in names)}):
            if _key_bytes(secret := texts.get(fingerprints.secret_path(pki, texts, name, controller), "").strip()):
                secrets[name] = secret
    pairs = [[kind, name] for kind, sizes in KEY_BYTES.items() for name in secrets if _key_bytes(secrets[name]) in sizes]
    entries = contents.facts.get("encryption", config["encryption"]) if contents.pki else config["encryption"]
    declared = [pair for own in configuration.flat(entries).values() for pair in own if not PROVIDERS.get(pair[0])]
    keyless = {configuration.provider_identity(pair): pair for pair in (configuration.PLAIN, *declared)}
    return configuration.document(configuration.reading_also([], {"*.*": [*keyless.values(), *pairs]}), secrets.__getitem__)


def write(run: Run, source: str, target: str) -> Written:
    """Write the fetched objects in the order in which to apply them. ``target`` is never left partial or overwritten."""
    directory, kinds, largest = os.path.dirname(target), collections.Counter[str](), 0
    places: list[tuple[int, int, int]] = []  # rank, offset and size of each document
    with tempfile.TemporaryFile(dir=os.path.dirname(source)) as spool:
        with gzip.open(source) as lines:
            for line in lines:
                run.stop_if_requested()
                manifest = json.loads(line)
                document = f"---\n{go_yaml.dump(manifest)}".encode()
                places.append((manifests.rank(manifest["kind"]), spool.tell(), len(document)))
                spool.write(document)
                kinds[manifest["kind"]] += 1
                largest = max(largest, len(line))
        prefix = f"{files.SCRATCH}{os.getpid()}-"
        with files.naming(target), tempfile.NamedTemporaryFile(prefix=prefix, dir=directory, delete=False) as file:
            run.cleanup.callback(files.remove, file.name)
            for _, offset, size in sorted(places):
                spool.seek(offset)
                file.write(spool.read(size))
    require_new(target)
    os.close(files.private(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL))
    files.move(file.name, target)
    return Written(collections.Counter(dict(sorted(kinds.items(), key=lambda entry: manifests.rank(entry[0])))), largest)


def require_new(path: str) -> None:
    if os.path.lexists(path):
        raise FormulaError(f"output: {path} exists. Delete it, or name another file.")


def counted(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{name} {count}" for name, count in counts.items())


def _key_bytes(secret: str) -> int:
    with suppress(ValueError):
        return len(base64.b64decode(secret, validate=True))
    return 0
