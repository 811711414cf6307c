"""
Let the code of one checkout write what it keeps between runs. Its real workflows run on its own simulated cluster.

Usage: PYTHONPATH=ROOT:ROOT/_utils stored.py DIRECTORY. Each of SITUATIONS gets a directory there, with the master's records.
``task log`` has the results of scheduled tasks, and ``node`` is the directory of a node's generations. From 1.2.1 on, ``edited``
is the directory of a component whose certificate was renewed after an edit. ``pki-backup-state/sets`` has a backup of the keys in
``pki-backup``.
"""

import importlib.util
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

from k8s_core.master.state.task_log import TaskLog
from k8s_core.system import files
from tests.support.simulated.simulation import Cluster, Interruption, Machine, address

try:
    from k8s_core.machine.generation import disk, renewal, store
    from k8s_core.machine.kubelet import layout
    from k8s_core.model.runs.request import Request, Workflow
except ModuleNotFoundError:  # until 1.2.1
    from k8s_core.model.request import Request, Workflow
    from k8s_core.node.generation import disk, renewal, store
    from k8s_core.node.kubelet import layout

WORKERS = ["w1", "w2", "w3"]
PASSWORD = {"username": "nodes", "password": {"pillar": "site:password"}}
RUNTIME = {
    "runtime": {"release": "2.3.7", "runc_release": "1.5.3"},
    "registries": {"docker.io": {"mirrors": ["https://registry.example.com"]}, "registry.example.com": PASSWORD},
    "proxy": {"url": "http://proxy.example.com:3128", **PASSWORD},
}
SUCCEEDED, FAILED, TIMEOUT, ERROR = 1_700_000_000, 1_700_086_400, 1_700_090_000, "w1: kubelet keeps exiting"
UNEDITED = {"start": "exec kube-scheduler\n", "tls.crt": "the old certificate"}
RENEWED = {"tls.crt": "the new certificate"}
# This script runs on the code of each release, and on today's.
CHANGE_STEP = "ApplyChange" if importlib.util.find_spec("k8s_core.master.roll") else "PassGate"


def found(directory: Path) -> Cluster:
    cluster = Cluster(directory, ["c1"], {"workers": {name: address(name) for name in WORKERS}})
    cluster.machines |= {name: Machine() for name in WORKERS}
    assert cluster.run("deploy").errors == []
    return cluster


def configure(cluster: Cluster, **settings: Any) -> None:
    cluster.declare(worker={"files": {"kubelet.yaml": settings}})


def open_trial(cluster: Cluster) -> None:
    """Let the first worker's minion die in a change after which a pod fails."""
    configure(cluster, harm="kills-pods")
    cluster.run("deploy", Interruption("crash", CHANGE_STEP, "w1"))
    cluster.machines["w1"].responds = True


def rollback(cluster: Cluster) -> None:
    configure(cluster, harm="idle-proxy")
    cluster.run("deploy")


def hold(cluster: Cluster) -> None:
    """Kill a deploy before it changes a node."""
    configure(cluster, maxPods=200)
    cluster.run("deploy", Interruption("kill", "RecordBaseline"))


SITUATIONS: dict[str, Callable[[Cluster], None]] = {"open trial": open_trial, "rollback": rollback, "hold": hold}


def task_log(directory: Path) -> TaskLog:
    declaration = SimpleNamespace(record_dir=lambda cluster: str(directory), opts={}, unchecked=lambda cluster: {})
    declaration.in_force = lambda cluster: declaration
    return TaskLog(declaration, Request(Workflow.RENEW))


def node_files(cluster: Cluster, **worker: Any) -> dict[str, str]:
    """Return the generation that the master declares for the first worker."""
    cluster.declare(worker=worker)
    return cluster.run("deploy", test=True).runs[0].nodes["w1"].target.texts


def write_task_log(directory: Path) -> None:
    """Let the renewal fail after a success, and let the drill hang."""
    log = task_log(directory)
    with mock.patch("time.time", return_value=SUCCEEDED), mock.patch.object(log, "publish"):
        log.succeed("renewal")
        log.begin("drill", TIMEOUT)
    with mock.patch("time.time", return_value=FAILED):
        log.fail("renewal", ERROR)


def write_node(directory: Path, cluster: Cluster) -> None:
    """Leave a good generation with the package's containerd, one that has failed, and a live one with RUNTIME on trial."""
    with mock.patch.object(layout, "HOME", str(directory)), mock.patch("os.chown"), mock.patch("os.fchown"):  # without root
        store.promote(layout.HOME, layout.keep(node_files(cluster)), "good")
        failing = node_files(cluster.copy(directory.with_name("pki-failing")), flags={"v": 9})
        store.promote(layout.HOME, layout.keep(node_files(cluster, **RUNTIME)))
        store.record_failure(layout.HOME, layout.keep(failing), ERROR)


def scheduler(home: Path) -> dict[str, Any]:
    return {"name": "kube-scheduler", "home": str(home), "group": "root", "files": {}}


def write_edited(home: Path) -> None:
    """Add a flag to a live generation by hand, and then renew its certificate."""
    (generation := home / "generations/new").mkdir(parents=True)
    for name, text in UNEDITED.items():
        (generation / name).write_text(text)
    with mock.patch.object(files, "owner", lambda _: ("root", "root")), mock.patch("os.chown"), mock.patch("os.fchown"):
        generation = generation.rename(generation.with_name(disk.digest_of(disk.read(str(generation)))))
        store.promote(str(home), generation.name)
        (generation / "start").write_text("exec kube-scheduler --v=9\n")
        renewed = renewal.prepare(scheduler(home), RENEWED)
    store.promote(str(home), renewed)
    store.promote(str(home), renewed, "good")


def write_backup(cluster: Cluster) -> None:
    cluster.writes_backups = True
    assert cluster.run("backup").errors == []


def main() -> None:
    directory = Path(sys.argv[1])
    original = found(directory / "pki")
    for name, situation in SITUATIONS.items():
        situation(cluster := original.copy(directory / f"pki-{situation.__name__}"))
        shutil.copytree(cluster.state, directory / name)
    write_backup(original.copy(directory / "pki-backup"))
    write_task_log(directory / "task log")
    write_node(directory / "node", original)
    if hasattr(renewal, "edits"):
        write_edited(directory / "edited")


if __name__ == "__main__":
    main()
