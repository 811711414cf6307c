"""
Compare the keys that controllers use with those of the master, or of a backup. Only fingerprints travel.

A master that was restored from an old backup lacks keys that the cluster got since. It must neither generate others in their
place, nor write a backup without them.
"""

import fnmatch
import hashlib
import os
from collections.abc import Iterator, Mapping

from k8s_core.model.config.types import Pki
from k8s_core.model.keys import pairs
from k8s_core.model.keys.pairs import InUse
from k8s_core.model.pki import contents, pem
from k8s_core.model.util import encoding
from k8s_core.system import files
from k8s_core.system.pki import tree

RUNBOOK = 'docs/runbook-keys.md, "The master has outdated keys"'
Texts = Mapping[str, str]  # a directory of certificates: {relative path: content}
Reports = Mapping[str, InUse]  # by minion


def of_secret(secret: str) -> str:
    """Return the fingerprint of an encryption key. The label makes it useless to anyone who knows another hash of that key."""
    return hashlib.sha256(f"kubernetes_controller encryption key\0{encoding.plain(secret).strip()}".encode()).hexdigest()


def of_public_keys(text: str) -> set[str]:
    return {key for block in contents.blocks(text) for key in pem.public_keys(block.text)}


def read(directory: str) -> dict[str, str]:
    """Return the ``Texts`` of a directory of certificates."""
    return {
        path: files.stored_text(os.path.join(directory, path)) for path in tree.own_files(directory) if "/." not in f"/{path}"
    }


def held(pki: Pki, texts: Texts) -> list[str]:
    """Return the fingerprints of all keys that a controller could use. Other secrets are left out: they may be guessable."""
    names = {pki["files"].get(name, name) for name in pki["encryption_keys"]}
    secrets = [text for path, text in texts.items() if path.startswith("shared/") or os.path.basename(path) in names]
    return sorted({*map(of_secret, secrets), *_keys(texts, "authorities/*.crt", "brought/*", "*-ca.crt", "*.pub")})


def users(reports: Reports, name: str) -> list[str]:
    """Return the controllers that have an encryption key of this name."""
    return [minion for minion, report in reports.items() if name in report["encryption"]]


def strangers(texts: Texts, reports: Reports, name: str) -> list[str]:
    """Return the controllers that have a CA, or a service-account key, which generating ``name`` would replace."""
    reference = os.path.basename(pairs.paths_of("", name)["public"])
    known = set() if name == pairs.SERVICE_ACCOUNT else _keys(texts, "authorities/*.crt", "brought/*")
    return [minion for minion, report in reports.items() if {*report["trusted"].get(reference, ())} - known]


def errors(pki: Pki, texts: Texts, reports: Reports) -> list[str]:
    """Return a sentence for each key in use that ``texts`` lacks, or has in another version."""
    return [*_encryption_errors(pki, texts, reports), *_pair_errors(pki, texts, reports)]


def _encryption_errors(pki: Pki, texts: Texts, reports: Reports) -> list[str]:
    users_by_error: dict[str, list[str]] = {}
    for minion, report in reports.items():
        for name, fingerprint in report["encryption"].items():
            path = secret_path(pki, texts, name, minion)
            if path not in texts or of_secret(texts[path]) != fingerprint:
                problem = "differs from the key in use" if path in texts else "is missing, but in use"
                users_by_error.setdefault(f"{path} {problem}", []).append(minion)
    return [f"{error} on {', '.join(names)}." for error, names in users_by_error.items()]


def secret_path(pki: Pki, texts: Texts, name: str, minion: str) -> str:
    """Return where an encryption key is, or else belongs. The pillar may have changed between managed and brought since."""
    file = pki["files"].get(name, name)
    brought = [f"brought/{file}"]
    if f"brought/{minion}/{file}" in texts:
        brought.insert(0, f"brought/{minion}/{file}")
    paths = [f"shared/{name}", *brought] if pki["encryption"]["managed"] else [*brought, f"shared/{name}"]
    return next((path for path in paths if path in texts), paths[0])


def _pair_errors(pki: Pki, texts: Texts, reports: Reports) -> Iterator[str]:
    present = _keys(texts, "authorities/*.crt", "shared/*.pub", "brought/*")
    for name in (*pki["authorities"], pairs.SERVICE_ACCOUNT):
        paths = {role: path.lstrip("/") for role, path in pairs.paths_of("", name).items()}
        reference, managed = os.path.basename(paths["public"]), name in pairs.managed(pki)
        file = pki["files"].get(reference, reference)
        live = {key for report in reports.values() for key in report["trusted"].get(reference, ())}
        # Controllers lag behind the master during a rotation, after a brought file was replaced, and after they were down.
        lost = live - present and live - present - _keys(texts, f"*/{reference}", f"*/{file}")
        paired = _keys(texts, paths["key"]) & _keys(texts, paths["public"], paths["next_public"])
        if lost or (live and managed and paths["mark"] not in texts and not live & present):
            path = paths["public"] if managed else f"brought/{file}"
            problem = "differs from the one in use" if path in texts else "is missing, but in use"
            yield f"{path} {problem} on the controllers."
        elif managed and paths["public"] in texts and not paired:
            yield f"{paths['key']} is missing, or not the key of {paths['public']}."


def keys_in(path: str) -> list[str]:
    """Return the fingerprints of the public keys in a file; [] if it is missing."""
    return pem.public_keys(files.stored_text(path))


def _keys(texts: Texts, *patterns: str) -> set[str]:
    """Return the public keys in all files that match; ``*`` matches slashes, too."""
    matching = {texts[path] for pattern in patterns for path in fnmatch.filter(texts, pattern)}
    return {key for text in matching for key in of_public_keys(text)}
