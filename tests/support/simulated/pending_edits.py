"""Edits of every kind that are left in the pillar of a simulated cluster, and what shows whether one has come into force."""

import contextlib
import json
import tarfile
from pathlib import Path

import yaml

from k8s_core.master.minions import deployment
from k8s_core.model.backups import backup
from k8s_core.model.config import pillar_copy
from k8s_core.model.config.schema import PILLAR
from tests.support.simulated import simulated_age
from tests.support.simulated.simulation import Machine, address

ISSUER = "service-account-issuer"
RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
DEPLOYABLE = ("flag", "release", "controller", "kubelet", "object")  # any later deploy can roll these out
TEMPORARY = ("missing controller", "worker", "missing worker", "destination", "syntax error")
KINDS = (*DEPLOYABLE, *TEMPORARY)


def edit(cluster, kind, number):
    """Make an edit that is unique to ``number``, which is at least 4. Returns a function that takes a temporary one back."""
    nodes = cluster.nodes
    if kind == "flag":
        cluster.declare(scheduler={"settings": {"v": number}})
    elif kind == "release":
        cluster.declare(release=f"1.37.{number}")
    elif kind == "controller":
        cluster.declare([*nodes, f"c{number}"])
    elif kind == "kubelet":
        cluster.declare(worker={"files": {"kubelet.yaml": {"maxPods": 100 + number}}})
    elif kind == "object":
        cluster.declare(objects={f"team-{number}": namespace(f"team-{number}")})
    elif kind == "missing controller":
        cluster.declare([nodes[0], *nodes[2:]])
        return lambda: cluster.declare([nodes[0], *nodes[1:2], *cluster.nodes[1:]])
    elif kind == "worker":
        cluster.machines[name := f"w{200 + number}"] = Machine()
        cluster.declare(workers={name: address(name)})
        return lambda: _set(cluster, "workers", {key: value for key, value in cluster.pillar["workers"].items() if key != name})
    elif kind == "missing worker":
        workers = cluster.pillar.get("workers", {})
        _set(cluster, "workers", {name: value for name, value in workers.items() if name != "w1"})
        return lambda: _set(cluster, "workers", workers)
    elif kind == "destination":
        cluster.declare(backups={"destination": f"/mnt/elsewhere-{number}", "recipients": [RECIPIENT]})
        return lambda: _set(cluster, "backups", {})
    else:
        assert kind == "syntax error"
        cluster.is_unrendered = True
        return lambda: setattr(cluster, "is_unrendered", False)
    return lambda: None


@contextlib.contextmanager
def made(cluster, kinds, number=9):
    """Make edits, and take the temporary ones back at the end."""
    with contextlib.ExitStack() as stack:
        for kind in kinds:
            stack.callback(edit(cluster, kind, number))
        yield


def namespace(name):
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


def _set(cluster, key, value):
    cluster.pillar = {name: own for name, own in cluster.pillar.items() if name != key} | ({key: value} if value else {})
    cluster.declare()


def effects(machines):
    """Return what the pillar decides of each part of each machine, without what a rotation or a change of members alters."""
    parts = {}
    for name, machine in machines.items():
        for component, generation in machine.live.items():
            flags = {flag: value for flag, value in json.loads(generation.settings)[0].items() if flag != ISSUER}
            parts[name, component] = generation.release, json.dumps(flags, sort_keys=True)
        parts |= {(name, key): json.dumps(value, sort_keys=True) for key, value in machine.settings.items()}
        if machine.kubelet.live:
            parts[name, "kubelet"] = machine.kubelet.release, machine.kubelet.live["kubelet.yaml"]
    return parts


def deployed(cluster):
    """Return the formula's key in the master's deployed configuration; None if there is none."""
    copy = deployment.read(str(cluster.directory))
    return copy.declared if copy else None


def in_backup(path):
    """Return the formula's key in the pillar of a backup."""
    with tarfile.open(fileobj=simulated_age.opened(Path(path).read_bytes())) as archive:
        masters_part = archive.extractfile(backup.KEYS).read()
    with tarfile.open(fileobj=simulated_age.opened(masters_part)) as archive:
        return yaml.safe_load(archive.extractfile(backup.PILLAR))[PILLAR]


def differences(first, second):
    """Return the names of the keys in which two values of the formula's key differ."""
    ours, theirs = (pillar_copy.leaves({PILLAR: declared}) for declared in (first, second))
    return {pillar_copy.name(path) for path, _ in ours.items() ^ theirs.items()}
