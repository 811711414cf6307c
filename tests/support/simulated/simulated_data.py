"""What the simulated etcd stores, and the steps of ``k8s_backup`` on a simulated node. A snapshot is a list of writes."""

import gzip
import hashlib
import json
import struct
import tarfile
from dataclasses import dataclass, field, replace
from pathlib import Path
from unittest import mock

from k8s_core.errors import FormulaError
from k8s_core.master.backup import part
from k8s_core.model.backups import backup, restore
from k8s_core.model.config.schema import API

PAGE = 4096
META = struct.pack("<16xIII28xQQ", 0xED0CDAED, 2, PAGE, 2, 1).ljust(PAGE, b"\0")  # of a bbolt database of two pages


@dataclass(eq=False)
class Etcd:
    """A bootstrap makes one, and so does each restore."""

    members: dict  # ids by node
    writes: list = field(default_factory=list)
    restore: str = ""


class Fault(Exception):
    """A step refuses."""


def content(offer):
    if "objects" in offer:
        return gzip.compress("".join(f"{json.dumps(entry)}\n" for entry in offer["objects"]).encode(), mtime=0)
    database = META + json.dumps(offer["writes"]).encode().ljust(PAGE)
    return gzip.compress(database + hashlib.sha256(database).digest(), mtime=0)


def fetch(run, node, offer, target):
    Path(target).write_bytes(content(offer))


def stream(run, node, offer, write):
    write(content(offer))


def deliver(run, nodes, what, name, source, later=(), **_):
    if silent := {*nodes, *later} - run.transport.call([*nodes, *later], "test.ping").keys():
        raise FormulaError(f"{', '.join(sorted(silent))}: the minion did not respond.")
    for node in nodes if what == "snapshot" else ():
        run.transport.machines[node].snapshots[name] = writes_in(source)
    return True


def send(run, nodes, source, _):
    """Deliver the master's part of backups."""
    if silent := nodes.keys() - run.transport.call([*nodes], "test.ping").keys():
        raise FormulaError(f"{', '.join(sorted(silent))}: the minion did not respond.")
    for node in nodes:
        with tarfile.open(source) as archive:
            run.transport.machines[node].backup_keys = json.load(archive.extractfile(backup.SIGNATURE))["content"]
    return True


TRANSFER = {"fetch": fetch, "stream": stream, "deliver": deliver, "send": send}


def writes_in(path):
    return json.loads(gzip.decompress(Path(path).read_bytes())[PAGE : 2 * PAGE])


def step(cluster, what, victim, node, name=None, *arguments, **keywords):
    try:
        return getattr(Node(cluster, node, name, node == victim), what)(*arguments, **keywords) or {}
    except Fault as exc:
        return f"ERROR: {exc}"


class Node:
    """Has the steps of the backup or restore ``name``. One that ``dies`` gets half way."""

    def __init__(self, cluster, node, name, dies):
        self.cluster, self.node, self.machine, self.name, self.dies = cluster, node, cluster.machines[node], name, dies

    @property
    def noted(self):
        return dict(self.machine.note) if self.machine.note.get("name") == self.name else {"name": self.name}

    def note(self, **facts):
        self.machine.note = {**self.noted, **facts}
        return self.noted

    def listed(self):
        return {"sizes": {}, "notes": {}}

    def save(self, own=False, former="", quorum=False, scan=""):
        index = self.machine.aside.get(former) if former else self.machine.data
        if index is None or self.machine.damaged or quorum and not self.cluster.has_quorum():
            raise Fault("there are no data")
        writes, quorum = [*self.cluster.etcds[index].writes], self.cluster.has_quorum()
        facts = {
            "revision": len(writes),
            "totalKey": len(writes) + 1,
            "quorum": quorum,
            "cluster": "uid",
            "size": len(content({"writes": writes})),
        }
        return {**facts, "writes": writes, "encryption": self.cluster.in_force["encryption"]}

    def check(self):
        return {"revision": len(self.machine.snapshots[self.name]), "totalKey": 1}

    drill = check

    def extract(self, *_):
        objects = [{"kind": "ConfigMap", "metadata": {"name": str(write)}} for write in self.machine.snapshots[self.name]]
        return {"offer": {"objects": objects}, "count": len(objects), "omitted": {}, "notes": [], "unreadable": ""}

    def known(self, is_preview=False):
        live, is_touched = self.machine.live, self.name in self.machine.aside
        whole = live.keys() == self.cluster.declared(self.node).keys()
        facts = {"revision": 0, "keys": self.cluster.keys(self.node), "touched": is_touched}
        return {**self.noted, **facts, "live": [*live], "whole": whole, "joins": False}

    def rehearse(self, member_down):
        return {"seconds": 1}

    def prepare(self, bump, token):
        etcds = self.cluster.etcds
        if not self.noted.get("step"):
            if self.name not in [etcd.restore for etcd in etcds]:
                members = {node: f"{next(self.cluster.ids):x}" for node in self.cluster.controllers}
                etcds.append(Etcd(members, [*self.machine.snapshots[self.name]], self.name))
            self.machine.prepared[self.name] = [etcd.restore for etcd in etcds].index(self.name)
            self.note(step=restore.READY, held=False, members=len(self.cluster.controllers))
        return self.noted

    def stop(self):
        if self.noted.get("step") in (restore.READY, restore.ASIDE):
            self.note(held=True)
            self.machine.running.clear()
        return self.noted

    def replace(self):
        machine, step = self.machine, self.noted.get("step")
        if step not in (restore.READY, restore.ASIDE, restore.IN):
            raise Fault("there are no data of the restore on this controller")
        if step == restore.READY:
            machine.running.clear()
            machine.aside[self.name], machine.data, machine.damaged = machine.data, None, False
            self.note(step=restore.ASIDE, held=True)
        if step != restore.IN and not self.dies:
            machine.running.clear()
            machine.data = machine.prepared.pop(self.name)
            self.note(step=restore.IN, alarms=True)
        return self.noted

    def start(self, back=False):
        if back:
            if self.name in self.machine.aside:
                raise Fault("its previous data are moved aside")
            self.note(held=False)
        elif self.noted.get("step") in (restore.READY, restore.ASIDE):
            self.replace()
        self.cluster.boot(self.node)
        for machine in self.cluster.machines.values() if self.cluster.has_quorum() and not back else ():
            if machine.note.get("name") == self.name and machine.note["step"] == restore.IN and API in machine.running:
                machine.note["alarms"] = False
        return self.noted

    def rollback(self):
        if self.name in self.machine.aside:
            self.machine.running.clear()
            self.machine.data = self.machine.aside.pop(self.name)
            self.note(held=True)
        return self.note(step=restore.BACK, rollback=True) if self.noted.get("step") else self.noted

    def finish(self):
        if self.noted.get("step") not in (None, restore.IN, restore.BACK):
            raise Fault("the restore is neither complete nor rolled back on this controller")
        if self.noted.get("step"):
            self.note(held=False)
        self.machine.prepared.pop(self.name, None)
        self.clear()

    def clear(self, sha256s=()):
        self.machine.snapshots.pop(self.name, None)

    def proven(self, *_):
        pass

    publish = proven


def movable_part(directory):
    """Leave the master's directories out of the digest of its part of backups, so that a cluster's copy has a current one."""
    digest = part.Part.digest

    def without_directory(self, encryption):
        def moved(text):
            return text.replace(str(directory), "")

        own = encryption.identity and replace(encryption.identity, path=moved(encryption.identity.path))
        return digest(replace(self, pillar=moved(self.pillar)), encryption._replace(identity=own))

    return mock.patch.object(part.Part, "digest", without_directory)
