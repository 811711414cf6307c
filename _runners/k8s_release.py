"""This runner pins the checksums of the releases that controllers and workers install."""

import contextlib
import dataclasses
import os
import shlex
import shutil
import sys
import time
from typing import Annotated, Any

BESIDE = os.path.join(os.path.dirname(os.path.dirname(os.path.realpath(__file__))), "_utils")
if BESIDE not in sys.path:  # as in k8s_rollout
    sys.path.insert(0, BESIDE)

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import FormulaError
from k8s_core.master.commands import pins
from k8s_core.master.commands.runner import Runner
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.transport import Transport
from k8s_core.model.config import schema
from k8s_core.model.config.grammar import values
from k8s_core.model.config.types import Config
from k8s_core.model.runs.arguments import KnownName, Switch, output_file
from k8s_core.model.runs.record import Record
from k8s_core.system import files
from k8s_core.system.loader import JOB, __context__, __opts__

RUNNER = Runner("k8s_release", __opts__, __context__)


_release = dataclasses.replace(values.release, expected="a release with three numbers, such as 1.37.2")


def _writable(value: object) -> str:
    path = output_file(value)
    directory = os.path.dirname(os.path.abspath(path))
    if os.path.isdir(path) or not os.access(f"{directory}/", os.W_OK | os.X_OK):
        raise ValueError(f"a file in a directory that the user {files.account()} can write to")
    return path


@RUNNER.command()
def pin(
    release: Annotated[str | None, _release] = None,
    etcd: Annotated[str | None, _release] = None,
    path: Annotated[str | None, _writable] = None,
    cluster: KnownName = None,
    verify: Switch = True,
    **environments: Any,
) -> str | Record:
    """
    Generate pillar entries that pin the checksums of a release. The master pins each program at its first use anyway, so you
    need this only to verify signatures before that, or for a mirror with plain HTTP (docs/air-gap.md).

    release
        Kubernetes release, such as ``1.37.2`` (default: the release in the pillar).
    etcd
        etcd release (default: the release in the pillar; etcd is not pinned if the pillar names none).
    path
        Pillar file to write on the master (default: print the entries).
    cluster
        Cluster name. Required only if the master manages several clusters.
    verify
        False: do not use ``cosign``, and pin the checksums that the mirror publishes, even over plain HTTP (default True).
    saltenv, pillarenv
        Salt environments of the formula and the pillar (default: each machine's own).

    If ``cosign`` is installed on the master, the command downloads each Kubernetes binary and verifies its signature. For that,
    the mirror must serve ``FILE.sig`` and ``FILE.cert``, as dl.k8s.io does. Without ``cosign``, the entries are marked "not
    verified". If a signature is invalid, the command writes nothing and exits with 1.

    CLI Example:

    .. code-block:: bash

        salt-run k8s_release.pin 1.37.2
        salt-run k8s_release.pin 1.37.2 path=/srv/pillar/kubernetes_release.sls
    """
    cfg, entries = _cluster(RUNNER.declaration(**environments), cluster, release, etcd), []
    for entry in pins.collect(JOB, cfg, _architectures(cfg), shutil.which("cosign") if verify else None, trust_http=not verify):
        RUNNER.show(f"{entry.file} {entry.arch}: {entry.proof}", aside=True)
        entries.append(entry)
    if not entries:
        raise FormulaError("Controllers get all files from this master, so there is nothing to pin.")
    today = time.strftime("%Y-%m-%d", time.gmtime())
    text = pins.text(entries, f"For Kubernetes {cfg['release']}, by `salt-run k8s_release.pin` on {today}.")
    if path:
        files.write(os.path.abspath(path), text, mode="0644")
        RUNNER.show(
            "Wrote the pins. In top.sls, assign this file to the exact IDs of the controllers and the master:", aside=True
        )
    return path or text


def _cluster(declaration: Declaration, cluster: str | None, release: str | None, etcd: str | None) -> Config:
    """Return the configuration of the cluster with these releases, and without the pins that the pillar has."""
    declared = declaration.declared(cluster)
    if isinstance(declared, dict):
        declared = {**declared, **({"release": release} if release else {})}
        for section, more in (("binaries", {}), ("etcd", {"release": etcd} if etcd else {})):
            if isinstance(declared.get(section, {}), dict):
                declared[section] = {**declared.get(section, {}), "checksums": {}, **more}
    cfg = declaration.resolve(declared)
    if "release" in cfg["unsaid"]:
        raise FormulaError(
            f"The pillar names no release. Name one before any other arguments:\n  salt-run k8s_release.pin {cfg['release']}"
        )
    return cfg


def _architectures(cfg: Config) -> set[str]:
    """Return the architectures of the controllers and workers."""
    minions = list({**cfg["controllers"], **cfg["workers"]})
    with contextlib.closing(Transport(__opts__)) as transport:
        responses = transport.call(minions, "grains.get", "cpuarch")
    architectures = {schema.ARCHITECTURES[machine] for machine in map(str, responses.values()) if machine in schema.ARCHITECTURES}
    if not architectures:
        raise FormulaError(f"No controller reported its architecture. Next: `salt -L {shlex.quote(','.join(minions))} test.ping`")
    return architectures
