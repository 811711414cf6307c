"""
Build the generations of pillars with the code of one checkout. Two versions of the core cannot share a process.

Usage: PYTHONPATH=ROOT/_utils generations.py [--stored], with a pickle of (defaults, {name: pillar}) on standard input. Writes
JSON. With --stored, each pillar is first stored and read back as a deployed configuration.
"""

import base64
import datetime
import functools
import hashlib
import importlib.util
import json
import pickle
import sys
from types import SimpleNamespace

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

PEM = serialization.Encoding.PEM


@functools.cache
def material(reference):
    """Return a real key or certificate that depends on its name alone: Ed25519 signs without chance."""
    stem, _, suffix = reference.replace("-key.pem", ".key").rpartition(".")
    seed = hashlib.sha256((stem or reference).encode()).digest()
    key = ed25519.Ed25519PrivateKey.from_private_bytes(seed)
    if suffix == "key":
        return key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()
    if suffix == "pub":
        return key.public_key().public_bytes(PEM, serialization.PublicFormat.SubjectPublicKeyInfo).decode()
    if suffix not in ("crt", "pem"):
        return base64.b64encode(seed).decode()
    name = x509.Name.from_rfc4514_string(f"CN={seed.hex()}")
    builder = x509.CertificateBuilder(
        name, name, key.public_key(), 1, datetime.datetime(2020, 1, 1), datetime.datetime(2120, 1, 1)
    )
    return builder.sign(key, None).public_bytes(PEM).decode()


def stored(defaults, pillar):
    """Return defaults and pillar as a controller reads them from its stored copy. Releases up to 1.3.0 have none."""
    from k8s_core.model.config import pillar_copy
    from k8s_core.model.config.sections import TABLE

    text = pillar_copy.dumps(pillar_copy.of({"kubernetes_controller": pillar}, TABLE.completed(defaults)))
    copy = pillar_copy.stored(pillar_copy.loads(text))
    return copy.present_defaults, copy.declared


def main():
    model, node = ("k8s_core.model", "k8s_core.node") if importlib.util.find_spec("k8s_core.model") else ("k8s_core",) * 2
    node = "k8s_core.machine" if importlib.util.find_spec("k8s_core.machine") else node  # after 1.2.1
    resolve = importlib.import_module(f"{model}.config.resolve").resolve
    build = importlib.import_module(f"{node}.generation.build")
    build._checksum, build._pillar = lambda row: "0" * 64, lambda *arguments: material(arguments[-1])
    if hasattr(build, "coming"):  # until 1.0.0, the core read Salt's loader globals
        build.__opts__ = build.coming.__opts__ = {}

    def generations(defaults, pillar):
        controllers = resolve(defaults, pillar)["controllers"]
        minion = next(iter(controllers))
        node = {"id": minion, "arch": "amd64", "interfaces": {pillar.get("interface", "tap0"): [controllers[minion]]}}
        rows = json.loads(json.dumps(resolve(defaults, pillar, node)["components"], sort_keys=True))  # as through an SLS
        return {
            f"{row['home']}/{name}": f"{file.mode} {file.user}:{file.group}\n{file.text}"
            for row in rows.values()
            for name, file in build.contents({**row, "job": SimpleNamespace(test=False)}).items()
        }

    defaults, pillars = pickle.load(sys.stdin.buffer)
    results = {}
    for name, pillar in pillars.items():
        try:
            inputs = stored(defaults, pillar) if "--stored" in sys.argv else (defaults, pillar)
            results[name] = {"files": generations(*inputs)}
        except Exception as exc:
            results[name] = {"error": f"{type(exc).__name__}: {exc}"}
    json.dump(results, sys.stdout)


if __name__ == "__main__":
    main()
