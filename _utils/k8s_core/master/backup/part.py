"""
Builds the master's part of a backup, which consists of the PKI directory and the pillar.

Each controller keeps a copy that is signed, and encrypted for the recipients. The controller's timer adds this copy to the
snapshot without being able to read it, so complete backups continue while the master is down.
"""

import hashlib
import json
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import yaml

from k8s_core.master.backup import signing
from k8s_core.master.engine.step import Run
from k8s_core.master.nodes import references
from k8s_core.master.pki import handout
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import ArchivedFile
from k8s_core.model.config.derive import schedule
from k8s_core.model.config.parse import clusters, fields
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.schema import API, CONTROL_PLANE, PILLAR, VERSION
from k8s_core.model.config.types import Config
from k8s_core.model.util import clock, encoding
from k8s_core.system import age, archives
from k8s_core.system.pki import fingerprints

FORMAT = 2  # part of the digest, so that an older part without the fingerprints of its keys is replaced


@dataclass(frozen=True)
class Part:
    """Holds the master's part of a backup, unencrypted."""

    pki: dict[str, ArchivedFile]
    pillar: str
    warnings: list[str]

    @property
    def members(self) -> dict[str, ArchivedFile]:
        """Return the part's files by their paths in the archive."""
        return {backup.PILLAR: archives.text(self.pillar), **{f"{backup.PKI}/{path}": file for path, file in self.pki.items()}}

    def digest(self, config: Config) -> str:
        """Return KEYS:PILLAR, two digests by which the master tells whether a controller's copy is current."""
        contents = {path: hashlib.sha256(file.data).hexdigest() for path, file in self.pki.items()}
        keys = json.dumps([FORMAT, contents, config["backups"]["recipients"]], sort_keys=True)
        # The pillar's digest includes the keys. Otherwise a controller could use it to test guesses of a pillar secret.
        return ":".join(hashlib.sha256(text.encode()).hexdigest() for text in (keys, keys + self.pillar))


def collect(run: Run, releases: Mapping[str, str | None]) -> Part:
    """
    Collect the files of the PKI directory and the cluster's deployed pillar.

    ``releases`` has the release of each component that wrote the data. These replace the declared releases in the saved pillar.
    """
    config, stored = run.config, run.declaration.stored
    deployed = run.basis.deployed or run.basis.copy or run.declaration.copy(run.request.cluster)
    release, etcd_release = releases.get(API) or config["release"], releases.get("etcd") or config["etcd"]["release"]
    values = with_overrides(deployed.pillar, {PILLAR: {"release": release, "etcd": {"release": etcd_release}}})
    if deployed.declared.get("release", release) != release and "binaries" in values[PILLAR]:  # the pins of another release
        values[PILLAR]["binaries"] = {**values[PILLAR]["binaries"], "checksums": {}}
    cluster_pillar = clusters.pillar_of(stored, run.request.cluster)
    component_values = {":".join(path): fields.value_at(cluster_pillar, *path) for path in _references(config)}
    warnings = [
        f"Backups lack the pillar key {key}, because the master's own id does not have it."
        for key, value in (component_values | references.values(run)).items()
        if value is None
    ]
    foreign = clusters.foreign_paths(stored, run.request.cluster) if run.request.cluster else ()
    text = "#!yaml\n" + yaml.safe_dump(json.loads(json.dumps(values, default=_plain)), sort_keys=False)
    pki = archives.read_directory(config["pki"]["directory"], foreign)
    # The pillar has the same, in the form in which the operator of a new master can adapt it.
    return Part({path: file for path, file in pki.items() if not handout.is_stored(path)}, text, warnings)


def facts(config: Config, live: list[Any]) -> dict[str, Any]:
    """
    Return the formula's version and the encryption settings, for a backup's metadata.

    ``live`` is the encryption that the controllers use, which differs from the declared one during a rotation.
    """
    return {"formula": VERSION, "encryption": live, "declared": config["encryption"]}


def seal(config: Config, part: Part, signed_facts: Mapping[str, Any]) -> dict[str, ArchivedFile]:
    """Encrypt and sign the master's part, and return the two files that represent it in an encrypted backup."""
    recipients = config["backups"]["recipients"]
    document = json.dumps({**signed_facts, "sealed": clock.timestamp(time.time())}, indent=1)
    with tempfile.TemporaryFile() as target:
        with age.encrypting(recipients, target) as stream:
            stream.write(archives.pack({backup.FACTS: archives.text(document), **part.members}))
        target.seek(0)
        data = target.read()
    signature = signing.sign(config["pki"]["directory"], data) | {
        "content": part.digest(config),
        "recipients": schedule.recipients_digest(recipients),
        "keys": fingerprints.held(config["pki"], {path: encoding.plain(file.data) for path, file in part.pki.items()}),
    }
    return {backup.KEYS: ArchivedFile(0o600, data), backup.SIGNATURE: archives.text(json.dumps(signature, indent=1) + "\n")}


def _references(config: Config) -> list[list[str]]:
    """Return the paths of the other pillar keys from which components get files, each cut off before its first placeholder."""
    names = {file["pillar"] for key in CONTROL_PLANE for file in config[key]["files"].values() if "pillar" in file}
    paths = [name.partition("{")[0].rpartition(":")[0].split(":") if "{" in name else name.split(":") for name in sorted(names)]
    return [path for path in paths if path[0] not in ("", PILLAR, config["pki"]["pillar"])]


def _plain(value: object) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)
