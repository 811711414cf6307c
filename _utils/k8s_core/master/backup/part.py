"""
Builds the master's part of a backup, which consists of the PKI directory, the pillar and the files of manifests.

Each controller keeps a copy that is signed, and encrypted for the recipients. The controller's timer adds this copy to the
snapshot without being able to read it, so complete backups continue while the master is down.
"""

import hashlib
import json
import os
import tempfile
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import yaml

from k8s_core.master.backup import signing
from k8s_core.master.backup.identity import Encryption
from k8s_core.master.engine import basis
from k8s_core.master.engine.step import Run
from k8s_core.master.nodes import references
from k8s_core.master.pki import archive, handout
from k8s_core.master.state import pins
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import ArchivedFile
from k8s_core.model.config import node_schema, pillar_copy
from k8s_core.model.config.derive import schedule
from k8s_core.model.config.parse import clusters, fields, pillar_parts
from k8s_core.model.config.parse.merge import with_overrides
from k8s_core.model.config.pillar_copy import PillarCopy
from k8s_core.model.config.schema import API, CONTROL_PLANE, PILLAR, VERSION
from k8s_core.model.config.types import Config
from k8s_core.model.util import clock
from k8s_core.system import age, archives
from k8s_core.system.pki import fingerprints

FORMAT = 3  # part of the digest, so that an older part that does not name its recipients is replaced


@dataclass(frozen=True)
class Part:
    """Holds the master's part of a backup, unencrypted."""

    pki: dict[str, ArchivedFile]
    pillar: str
    warnings: list[str]
    files: dict[str, ArchivedFile] = field(default_factory=dict)

    @property
    def members(self) -> dict[str, ArchivedFile]:
        """Return the part's files by their paths in the archive."""
        return {
            backup.PILLAR: archives.text(self.pillar),
            **{f"{backup.PKI}/{path}": file for path, file in self.pki.items()},
            **{f"{backup.FILES}/{path}": file for path, file in self.files.items()},
        }

    def digest(self, encryption: Encryption) -> str:
        """Return KEYS:PILLAR:PINS, three digests by which the master tells whether a controller's copy is current."""
        pki = {path: file for path, file in self.pki.items() if not _is_incidental(path)}
        others = {path: file for path, file in pki.items() if not pins.is_stored(path)}
        keys = json.dumps([FORMAT, _digests(others), encryption.recipients, encryption.note], sort_keys=True)
        pillar = self.pillar + json.dumps(_digests(self.files), sort_keys=True)
        whole = json.dumps(_digests(pki), sort_keys=True)
        # The pillar's digest includes the keys. Otherwise a controller could use it to test guesses of a pillar secret.
        return ":".join(hashlib.sha256(text.encode()).hexdigest() for text in (keys, keys + pillar, keys + whole))


def collect(run: Run, releases: Mapping[str, str | None]) -> Part:
    """
    Collect the files of the PKI directory, the cluster's deployed pillar, and the files of manifests that it names.

    ``releases`` has the release of each component that wrote the data. These replace the declared releases in the saved pillar.
    """
    config, stored = run.config, run.declaration.stored
    deployed = run.basis.deployed or run.basis.copy or run.declaration.copy(run.request.cluster)
    release, etcd_release = releases.get(API) or config["release"], releases.get("etcd") or config["etcd"]["release"]
    pillar, differing = _with_values_of_controllers(run, deployed)
    values = with_overrides(pillar, {PILLAR: {"release": release, "etcd": {"release": etcd_release}}})
    if deployed.declared.get("release", release) != release and "binaries" in values[PILLAR]:  # the pins of another release
        values[PILLAR]["binaries"] = {**values[PILLAR]["binaries"], "checksums": {}}
    paths = {":".join(path): path for path in _references(config, deployed)}
    cluster_pillar = with_overrides(clusters.pillar_of(stored, run.request.cluster), pillar)
    referenced = {key: fields.value_at(cluster_pillar, *path) for key, path in paths.items()} | references.values(run)
    manifests = _manifests(run)
    warnings = [
        *(
            f"Backups lack the pillar key {key}, because the master's own id does not have it."
            for key, value in referenced.items()
            if value is None
        ),
        *(f"The controllers have different values of the pillar key {key}, and backups have only one." for key in differing),
        *(f"Backups lack the file {path}, because Salt's file server has none." for path in manifests if not manifests[path]),
    ]
    foreign = clusters.foreign_paths(stored, run.request.cluster) if run.request.cluster else ()
    text = "#!yaml\n" + yaml.safe_dump(json.loads(json.dumps(values, default=_plain)), sort_keys=False)
    pki = archives.read_directory(config["pki"]["directory"], foreign)
    # The pillar has the same, in the form in which the operator of a new master can adapt it.
    pki = {path: file for path, file in pki.items() if not handout.is_stored(path)}
    return Part(pki, text, warnings, {path: file for path, file in manifests.items() if file})


def facts(config: Config, live: list[Any]) -> dict[str, Any]:
    """
    Return the formula's version and the encryption settings, for a backup's metadata.

    ``live`` is the encryption that the controllers use, which differs from the declared one during a rotation.
    """
    return {"formula": VERSION, "encryption": live, "declared": config["encryption"]}


def seal(config: Config, encryption: Encryption, part: Part, signed_facts: Mapping[str, Any]) -> dict[str, ArchivedFile]:
    """Encrypt and sign the master's part, and return the two files that represent it in an encrypted backup."""
    recipients = encryption.recipients
    document = json.dumps({**signed_facts, "sealed": clock.timestamp(time.time())}, indent=1)
    with tempfile.TemporaryFile() as target:
        with age.encrypting(recipients, target) as stream:
            stream.write(archives.pack({backup.FACTS: archives.text(document), **part.members}))
        target.seek(0)
        data = target.read()
    signature = signing.sign(config["pki"]["directory"], encryption, data) | {
        "content": part.digest(encryption),
        "recipients": schedule.recipients_digest(recipients),
        "encrypted_to": recipients,  # for a controller whose pillar names none
        "note": encryption.note,
        "keys": fingerprints.held(config["pki"], backup.texts_of(part.pki)),
    }
    return {backup.KEYS: ArchivedFile(0o600, data), backup.SIGNATURE: archives.text(json.dumps(signature, indent=1) + "\n")}


def _with_values_of_controllers(run: Run, deployed: PillarCopy) -> tuple[dict[str, Any], list[str]]:
    """
    Return the deployed pillar with the values that top.sls gives only to the controllers, such as the Secrets of ``objects``.

    Also return the keys among them in which the controllers differ.
    """
    pillar, own, seen, differing = deployed.pillar, pillar_copy.leaves(deployed.pillar), dict[pillar_copy.Path, str](), set()
    for minion in run.config["controllers"] if run.basis.copy else ():
        copy = (run.basis.deployed and handout.read(run.config["pki"], minion)) or basis.of_controller(run, minion)
        values = {key: value for key, value in copy.pillar.items() if key != PILLAR}
        pillar = {**pillar, **with_overrides(values, {key: pillar[key] for key in values if key in pillar})}
        for path, text in pillar_copy.leaves(values).items():
            if path not in own and seen.setdefault(path, text) != text:
                differing.add(pillar_copy.name(path))
    return pillar, sorted(differing)


def _manifests(run: Run) -> dict[str, ArchivedFile | None]:
    """Return the files of ``objects`` by their environment and path; None for one that the file server lacks."""
    found: dict[str, ArchivedFile | None] = {}
    saltenv = next((status["saltenv"] for status in run.cluster.controllers.values()), run.declaration.environment)
    for source in (entry["source"] for entry in run.config["manifests"].values() if "source" in entry):
        path, _, named = source.removeprefix("salt://").partition("?saltenv=")
        data = run.declaration.file_content(source, saltenv)
        found[os.path.normpath(f"{named or saltenv}/{path}")] = ArchivedFile(0o600, data) if data else None
    return found


def _references(config: Config, deployed: PillarCopy) -> list[list[str]]:
    """Return the paths of the other pillar keys that components and objects use, each cut off before its first placeholder."""
    names = {file["pillar"] for key in CONTROL_PLANE for file in config[key]["files"].values() if "pillar" in file}
    names |= {":".join(path) for path in pillar_parts.references(deployed.declared.get("objects"))}
    paths = [name.partition("{")[0].rpartition(":")[0].split(":") if "{" in name else name.split(":") for name in sorted(names)]
    return [path for path in paths if path[0] not in ("", PILLAR, config["pki"]["pillar"])]


def _is_incidental(path: str) -> bool:
    """
    Tell whether a file can be made again from the pillar, and also changes in a deploy that is refused or rolled back.

    These are the settings of nodes, and withdrawn certificates. Their change alone does not outdate a controller's copy.
    """
    directory, name = os.path.split(path)
    is_setting = os.path.basename(directory) == node_schema.SHARE and name not in node_schema.CREDENTIALS
    return is_setting or path.startswith(tuple(f"{archive.KEPT}/{place}/" for place in archive.WITHDRAWN))


def _digests(members: Mapping[str, ArchivedFile]) -> dict[str, str]:
    return {path: hashlib.sha256(file.data).hexdigest() for path, file in members.items()}


def _plain(value: object) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)
