"""
Keeps clusters in the lab's cache from one run to the next.

Only a cluster that the checkout's formula has never touched is kept: one that kubeadm or an earlier release has built.
"""

import fcntl
import hashlib
import json
import pickle
import shutil
import time
from pathlib import Path

from kclab import binaries, image

from k8s_core.system import checksums
from tests.support import ROOT

MAX_AGE_S = 24 * 3600  # later on, backups and certificates become due


def boot(lab, name, build):
    """Boot the cluster with this name, and return what ``build`` returned when it made that cluster on a lab without machines."""
    directory = binaries.default_cache().absolute() / "clusters" / name
    directory.mkdir(parents=True, exist_ok=True)
    machines, record = directory / "machines", directory / f"{_recipe(build)}.pickle"
    with open(f"{directory}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not record.exists() or not 0 <= time.time() - record.stat().st_mtime < MAX_AGE_S:
            shutil.rmtree(directory)
            lab.remove_machines()
            facts = build()
            lab.note(used=True)
            lab.save(machines)
            record.with_suffix(".part").write_bytes(pickle.dumps(facts))
            record.with_suffix(".part").rename(record)
        load(lab, machines)
        return pickle.loads(record.read_bytes())


def load(lab, source=None):
    """Boot a saved copy. Its binaries have new inodes, so update their records, or each job would hash all of them again."""
    lab.load(source=source)
    for path in (path for node in lab.minions for path in node.root.glob(f"opt/[ek]*/**/{checksums.RECORD}")):
        record = json.loads(path.read_text())
        for name, entry in record.items():
            entry["stat"] = checksums.file_stat(path.with_name(name))
        path.write_text(json.dumps(record))


def _recipe(build):
    """Return a digest of the images and the code that make a cluster."""
    paths = [Path(build.__code__.co_filename), *sorted([*ROOT.glob("lab/kclab/*.*"), *Path(__file__).parent.glob("*.py")])]
    images = f"{image.ensure()} {image.ensure(salt=image.MINION_SALT)}"
    return hashlib.sha256(b"".join([images.encode(), *map(Path.read_bytes, paths)])).hexdigest()[:16]
