"""
Fuzz one of the formula's own parsers with atheris.

Usage: PYTHONPATH=_utils python tests/fuzz/fuzz.py PARSER CORPUS [options of libFuzzer]

Any exception but FormulaError is a finding. CORPUS is a directory, which gets the seeds.
"""

import bz2
import contextlib
import gzip
import io
import lzma
import struct
import sys
import tarfile
import tempfile
import zipfile
from pathlib import Path

import atheris

with atheris.instrument_imports(include=["k8s_core"]):
    from k8s_core.errors import FormulaError
    from k8s_core.machine.cluster import kms
    from k8s_core.machine.etcd import datadir
    from k8s_core.machine.preflight import accepted
    from k8s_core.master.backup import reading
    from k8s_core.model.backups import backup
    from k8s_core.model.pki import contents, pem, uses
    from k8s_core.system import confined, mirror
    from k8s_core.system.pki import issue

SCRATCH = tempfile.TemporaryDirectory()
FILE = Path(SCRATCH.name, "0.wal")
KINDS = [getattr(uses, kind) for kind in ("AUTHORITY", "SERVER_AUTHORITY", "CERTIFICATE", "PUBLIC_KEY", "PRIVATE_KEY")]


def protobuf(data):
    kms.of_value(data)
    FILE.write_bytes(data)
    datadir.member({"settings": {"wal-dir": SCRATCH.name}})


def protobuf_seeds():
    records = [b"\x08\x04\x10\x00", b"\x08\x01\x10\x07\x1a\x04\x08\x2a\x10\x2b"]
    return [b"".join(struct.pack("<Q", len(record)) + record for record in records), b"\x0a\x01x\x12\x03key"]


def bundles(data):
    FILE.write_bytes(data)
    text = issue.read_text(str(FILE))
    pem.problems(text, key=text, authority=text, usage="serverAuth", sans=["a"])
    pem.purpose(text), pem.unrooted(text), pem.authorities(text), pem.fitting(text, text), pem.lost_authorities(text, "")
    for kind in KINDS:
        with contextlib.suppress(FormulaError):
            selected = contents.select(text, (kind,))
            assert contents.select(selected, (kind,)) == selected
            assert kind == uses.PRIVATE_KEY or not any(block.is_private for block in contents.blocks(selected))
    contents.is_authority(issue.read_certificate(str(FILE)))


def bundles_seeds():
    key = issue.new_key({"algorithm": "ec", "key_size_bits": 256})
    private, base = contents.private_key(key), Path(SCRATCH.name, "authorities/a-ca")
    ca = issue.authority_certificate(issue.distinguished_name("ca"), 10, private)
    base.parent.mkdir()
    base.with_suffix(".crt").write_text(ca)
    base.with_suffix(".key").write_text(key)
    row = {"authority": "a", "common_name": "a", "sans": ["DNS:a", "IP:::1"], "usage": ["serverAuth"], "days_valid": 1}
    leaf = issue.leaf_certificate({"directory": SCRATCH.name}, {**row, "key": f"{base}.key"})
    return [ca.encode("utf-16"), *(text.encode() for text in (ca, leaf, leaf + ca + key, issue.public_pem(private)))]


def checksums(data):
    mirror._parts = lambda *_: [data]
    row = {"source": "/kubectl", "sums": "/sums", "checksum": data.decode(errors="replace"), "checksum_key": "key"}
    for function in (mirror.published, mirror.pin):
        with contextlib.suppress(FormulaError):
            algorithm, digest = function(row)
            assert {"sha256": 32, "sha512": 64}[algorithm] == len(bytes.fromhex(digest))


def checksums_seeds():
    return [form.format("a1" * 32).encode() for form in ("sha256:{}", "{0}  other\n{0} *./kubectl\n", "SHA256 (kubectl) = {}")]


def usage(data):
    confined.run = lambda _: {"output": data.decode(errors="replace"), "status": 0}
    accepted.options("binary")


def usage_seeds():
    return [
        b"  -v, --v Level   DEPRECATED: text\n      --feature-gates pairs   Options are:\n"
        b"          kube:A=true|false (BETA - default=true)\n"
        b"      --enable-admission-plugins strings   Comma-delimited list of admission plugins: A, B.\n"
    ]


def backups(data):
    backup.copies("master", "/", {"etcd-20200101T000000Z.db.gz": 1}, {"etcd-20200101T000000Z.json": data.decode("latin-1")})
    # Mutations of a tar header never have the right checksum.
    parts = data.split(b"\0FILE\0")
    FILE.write_bytes(tar(zip(parts[::2], parts[1::2], strict=False)) if len(parts) > 1 else data)
    reading.read(str(FILE))


def backups_seeds():
    database = 2 * struct.pack("<16xIII28xQQ", 0xED0CDAED, 2, 256, 2, 1).ljust(256, b"\0")
    members = [(b"facts.json", b'{"made": "1"}'), (b"etcd.db.gz", gzip.compress(database)), (b"pki/a", b"a")]
    signed = [*members, (b"master.tar.age", b"a"), (b"master.json", b'{"public": "00", "signature": "00"}')]
    with zipfile.ZipFile(buffer := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("db", database)
    packed = [module.compress(data) for module in (gzip, lzma, bz2) for data in (database, tar(members))]
    joined = [b"\0FILE\0".join(part for member in files for part in member) for files in (members, signed)]
    return [database, tar(members), buffer.getvalue(), *packed, *joined, b'{"revision": 1, "release": "1.2"}']


def tar(members):
    with tarfile.open(fileobj=(buffer := io.BytesIO()), mode="w") as archive:
        for name, data in members:
            entry = tarfile.TarInfo(name.decode(errors="surrogateescape"))
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return buffer.getvalue()


def main(program, name, corpus, *options):
    parser = {function.__name__: function for function in (protobuf, bundles, checksums, usage, backups)}[name]
    Path(corpus).mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(globals()[f"{name}_seeds"]()):
        Path(corpus, f"seed-{number}").write_bytes(seed)

    def parse(data):
        with contextlib.suppress(FormulaError):
            parser(data)

    limits = ["-max_total_time=180", "-timeout=5", "-rss_limit_mb=1024", "-max_len=32768", "-print_final_stats=1"]
    atheris.Setup([program, corpus, f"-artifact_prefix={corpus}-", *limits, *options], parse)
    atheris.Fuzz()


if __name__ == "__main__":
    main(*sys.argv)
