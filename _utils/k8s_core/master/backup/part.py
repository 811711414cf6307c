"""
The master's part of a backup: its directory of certificates and the pillar.

Encrypted for the recipients and signed, it also lies on each controller, whose timer adds it to the snapshot without being able
to read it. So complete backups go on while the master is down.
"""

import hashlib
import io
import json
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import yaml

from k8s_core.master.backup import signing
from k8s_core.master.engine.step import Run
from k8s_core.master.minions.declaration import is_deployed
from k8s_core.master.nodes import references
from k8s_core.model import backup, clock, encoding
from k8s_core.model.backup import File
from k8s_core.model.config import clusters, fields, schedule
from k8s_core.model.config.schema import API, CONTROL_PLANE, PILLAR
from k8s_core.model.config.types import Config
from k8s_core.model.request import with_overrides
from k8s_core.system import age, archives, pillar
from k8s_core.system.pki import fingerprints

FORMAT = 2  # in the digest, so that a part without the fingerprints of its keys is replaced


@dataclass(frozen=True)
class Part:
    pki: dict[str, File]
    pillar: str
    warnings: list[str]

    @property
    def members(self) -> dict[str, File]:
        return {backup.PILLAR: archives.text(self.pillar), **{f"{backup.PKI}/{path}": file for path, file in self.pki.items()}}

    def digest(self, config: Config) -> str:
        """Return KEYS:PILLAR, two digests by which the master tells whether a controller's copy is current."""
        contents = {path: hashlib.sha256(file.data).hexdigest() for path, file in self.pki.items()}
        keys = json.dumps([FORMAT, contents, config["backups"]["recipients"]], sort_keys=True)
        # Without the keys in it, the second one would let a controller guess a secret of the pillar.
        return ":".join(hashlib.sha256(text.encode()).hexdigest() for text in (keys, keys + self.pillar))


def collect(run: Run, releases: Mapping[str, str | None]) -> Part:
    """``releases`` are those that wrote the data, by component. They replace the declared ones in the pillar."""
    config, stored = run.config, run.declaration.stored
    declared = clusters.declared(stored, run.request.cluster, is_deployed)  # without the overrides of this run
    pinned = {
        "release": releases.get(API) or config["release"],
        "etcd": {"release": releases.get("etcd") or config["etcd"]["release"]},
    }
    values: dict[str, Any] = {PILLAR: with_overrides(declared or {}, pinned)}
    if pinned["release"] != config["release"] and "binaries" in values[PILLAR]:  # the pins are those of the next release
        values[PILLAR]["binaries"] = {**values[PILLAR]["binaries"], "checksums": {}}
    warnings = []
    own = clusters.pillar_of(stored, run.request.cluster)
    of_components = {":".join(path): fields.value_at(own, *path) for path in _references(config)}
    for key, value in (of_components | references.values(run)).items():
        if value is None:
            warnings.append(f"Backups lack the pillar key {key}, because the master's own id does not have it.")
        else:
            values = with_overrides(values, _nested(key.split(":"), value))
    foreign = clusters.foreign_paths(stored, run.request.cluster) if run.request.cluster else ()
    text = "#!yaml\n" + yaml.safe_dump(json.loads(json.dumps(values, default=_plain)), sort_keys=False)
    return Part(archives.read_directory(config["pki"]["directory"], foreign), text, warnings)


def facts(config: Config, live: list[Any]) -> dict[str, Any]:
    """``live`` is the encryption that the controllers use. During a rotation, it is not the declared one."""
    return {"formula": pillar.VERSION, "encryption": live, "declared": config["encryption"]}


def seal(config: Config, part: Part, signed_facts: Mapping[str, Any]) -> dict[str, File]:
    """Return the members that stand for the part in an encrypted backup."""
    recipients = config["backups"]["recipients"]
    document = json.dumps({**signed_facts, "sealed": clock.timestamp(time.time())}, indent=1)
    with tempfile.TemporaryFile() as target:
        with age.encrypting(recipients, target) as stream, archives.writing(stream) as archive:
            archives.add(archive, {backup.FACTS: archives.text(document), **part.members})
        target.seek(0)
        data = target.read()
    signature = signing.sign(config["pki"]["directory"], data) | {
        "content": part.digest(config),
        "recipients": schedule.recipients_digest(recipients),
        "keys": fingerprints.held(config["pki"], {path: encoding.plain(file.data) for path, file in part.pki.items()}),
    }
    return {backup.KEYS: File(0o600, data), backup.SIGNATURE: archives.text(json.dumps(signature, indent=1) + "\n")}


def as_archive(members: Mapping[str, File]) -> bytes:
    """Return the file that a controller keeps. Its timer appends the snapshot to a copy."""
    buffer = io.BytesIO()
    with archives.writing(buffer) as archive:
        archives.add(archive, members)
    return buffer.getvalue()


def _references(config: Config) -> list[list[str]]:
    """Return the paths of the other pillar keys from which the components get files, up to a placeholder."""
    names = {file["pillar"] for key in CONTROL_PLANE for file in config[key]["files"].values() if "pillar" in file}
    paths = [name.partition("{")[0].rpartition(":")[0].split(":") if "{" in name else name.split(":") for name in sorted(names)]
    return [path for path in paths if path[0] not in ("", PILLAR, config["pki"]["pillar"])]


def _nested(path: list[str], value: Any) -> Any:
    return {path[0]: _nested(path[1:], value)} if path else value


def _plain(value: object) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)
