"""Give the lab's master a release of the formula in the place of the checkout."""

import contextlib
import shutil

import yaml
from kclab import master, tasks

from tests.support import interface

UNPACKED = "/srv/release"
RELEASES = interface.releases()
PKI, RECORDS = master.PKI, master.RECORDS
IDENTITY, DESTINATION = "/root/backup.key", "/mnt/backups"


def link(lab, release):
    directory = lab.master.root / UNPACKED[1:]
    directory.mkdir()
    interface.export(release["commit"], directory)
    for part in master.FORMULA_PARTS:
        path = lab.master.root / master.FORMULA[1:] / part
        path.unlink(missing_ok=True)
        if (directory / part).is_dir():
            path.symlink_to(f"{UNPACKED}/{part}")


@contextlib.contextmanager
def formula(lab, version):
    """Run the block with a release, and then update the master to the checkout."""
    shutil.rmtree(lab.master.root / "var/cache/salt/master/extmods", ignore_errors=True)
    link(lab, interface.releases()[version])
    try:
        yield
    finally:
        master.link_formula(lab.master)
        shutil.rmtree(lab.master.root / UNPACKED[1:])


def install(lab, release, nodes):
    """Make the master one that has only ever had this release, with a pillar that it knows."""
    root = lab.master.root
    forget_formula(lab)
    tasks.remove(lab.master)
    (root / tasks.IDENTITY[1:]).unlink(missing_ok=True)
    link(lab, release)
    path = root / "srv/pillar/kubernetes_controller.sls"
    pillar = yaml.safe_load(path.read_text())["kubernetes_controller"]
    pillar = {key: value for key, value in pillar.items() if key in release["pillar"] and key != "backups"}
    pillar["controllers"] = {node.name: node.address for node in nodes}
    pillar["rollout"]["ignore"] = [check for check in pillar["rollout"]["ignore"] if check in release["rollout_ignore"]]
    path.write_text(f"#!yaml\n{yaml.safe_dump({'kubernetes_controller': pillar})}")


def uninstall(lab):
    """Undo ``install``, and take away the workers."""
    master.link_formula(lab.master)
    master.write_pillar(lab.master, lab.nodes)
    lab.pillar(None)
    forget_formula(lab)
    lab.remove_kubelets()


def forget_formula(lab):
    for directory in (UNPACKED, RECORDS, DESTINATION, "/var/cache/salt/master/extmods"):
        shutil.rmtree(lab.master.root / directory[1:], ignore_errors=True)
    (lab.master.root / IDENTITY[1:]).unlink(missing_ok=True)
