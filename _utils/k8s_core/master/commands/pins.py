"""This module collects the digests of releases on the master, and formats them as pillar entries with their provenance."""

import os
import tempfile
from collections.abc import Iterable, Iterator
from typing import Literal, NamedTuple

from k8s_core.errors import FormulaError
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import downloads, workers
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.types import Config, Download
from k8s_core.model.util.job import Job
from k8s_core.system import checksums, mirror, run

# Who signs the files of dl.k8s.io: https://kubernetes.io/docs/tasks/administer-cluster/verify-signed-artifacts/
SIGNER, ISSUER = "krel-staging@k8s-releng-prod.iam.gserviceaccount.com", "https://accounts.google.com"
TIMEOUT_S = 300
UNVERIFIED = "To pin the mirror's checksums without verifying signatures, add `verify=False`."


class Pin(NamedTuple):
    """Holds the digest of a file that machines download, and how that digest was verified."""

    section: Literal["binaries", "etcd"]  # of the pillar
    file: str
    arch: str
    digest: str
    proof: str


def collect(job: Job, cfg: Config, architectures: Iterable[str], cosign: str | None, trust_http: bool = False) -> Iterator[Pin]:
    """
    Yield a pin for each file of the declared releases, as soon as its digest is known.

    Without the program ``cosign``, the checksums that the mirrors publish are trusted, but over plain HTTP only with
    ``trust_http``. Files that this master serves itself are left out, and so is etcd if the pillar does not name its release.

    Raises FormulaError if a signature is invalid, or if an attacker in the network could have replaced a checksum.
    """
    for arch in sorted(architectures):
        release, pools = cfg["worker"]["release"] or cfg["release"], workers.used_pools(cfg)
        of_nodes = {row["checksum_key"]: row for pool in pools for row in downloads.of_nodes(cfg, arch, release, pool)}.values()
        rows = [row for row in downloads.rows(cfg, arch, {}) if all(row["name"] != other["name"] for other in of_nodes)]
        for row in job.bind([*rows, *of_nodes]):
            section: Literal["binaries", "etcd"] = "etcd" if row["name"] == "etcd" else "binaries"
            is_declared = section == "binaries" or "etcd:release" not in cfg["unsaid"]
            if is_declared and not row["source"].startswith(mirror.MASTER):
                digest, proof = _learned({**row, "checksum": ""}, cosign, trust_http)
                yield Pin(section, row["checksum_key"].rpartition(":")[2], arch, digest, proof)


def text(pins: Iterable[Pin], title: str) -> str:
    """Return pins as an SLS of the pillar, with their proofs as comments."""
    lines, sections = [f"# {title}", f"{PILLAR}:"], dict[str, dict[str, list[str]]]()
    for pin in pins:
        entries = sections.setdefault(pin.section, {})
        if pin.arch in pin.file:
            entries[f"{pin.file}: {pin.digest} # {pin.proof}"] = []
        else:
            entries.setdefault(f"{pin.file}:", []).append(f"{pin.arch}: {pin.digest} # {pin.proof}")
    for section, entries in sections.items():
        lines += [f"  {section}:", "    checksums:"]
        lines += [line for entry, more in entries.items() for line in (f"      {entry}", *(f"        {row}" for row in more))]
    return "\n".join([*lines, ""])


def _learned(row: Download, cosign: str | None, trust_http: bool) -> tuple[str, str]:
    """Return the digest of a file, and what vouches for it."""
    is_signed = row["name"] not in ("etcd", node_schema.FLANNEL, node_schema.ROUTER, *node_schema.RUNTIME_PROGRAMS)
    if cosign and is_signed:
        return f"sha256:{_verified(row, cosign)}", f"verified by cosign: {SIGNER}"
    if mirror.untrusted(row) and not trust_http:
        raise FormulaError(
            f"{row['mirror_key']}: {row['sums'] or row['source']} is plain http, so an attacker in the network could replace "
            f"{'the checksum' if row['sums'] else 'it'}. Use https. {UNVERIFIED}"
        )
    if not row["sums"]:
        with tempfile.TemporaryDirectory() as scratch:
            mirror.fetch(row, path := os.path.join(scratch, row["name"]))
            mirror.require_program(row, path)
            return f"sha256:{checksums.digests(path)['sha256']}", "not verified, as no checksum is published: the mirror's file"
    algorithm, digest = mirror.published(row)
    why = "its releases have no signature" if row["name"] == "etcd" else "cosign was not used"
    return f"{algorithm}:{digest}", f"not verified, as {why}: published by the mirror"


def _verified(row: Download, cosign: str) -> str:
    """Download a file, verify its signature with cosign, and return its SHA-256."""
    with tempfile.TemporaryDirectory() as scratch:
        path = os.path.join(scratch, row["name"])
        for ending in ("", ".sig", ".cert"):  # the signature covers the file itself, not its checksum
            try:
                mirror.fetch({**row, "source": f"{row['source']}{ending}"}, f"{path}{ending}")
            except FormulaError as exc:
                raise FormulaError(f"{exc} {UNVERIFIED}" if ending else str(exc)) from exc
        # cosign 3 deprecates these flags in favour of bundles, which dl.k8s.io does not publish.
        signature = [f"--signature={path}.sig", f"--certificate={path}.cert"]
        signer = [f"--certificate-identity={SIGNER}", f"--certificate-oidc-issuer={ISSUER}"]
        try:
            run.output(run.program([cosign, "verify-blob", *signature, *signer, path], env=os.environ, timeout_s=TIMEOUT_S))
        except run.ProgramError as exc:
            raise FormulaError(
                f"{row['source']}: cosign does not verify it: {exc.reason}. Nothing was pinned. This needs cosign 2 or 3, and "
                f"access to sigstore's public log; if you have both, do not trust the file. {UNVERIFIED}"
            ) from exc
        return checksums.digests(path)["sha256"]
