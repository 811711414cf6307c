"""Compares a machine's files before and after a power cut."""

import hashlib
import os
import re
import stat

# Where the product keeps what it needs again. etcd's data are judged by the clients' history instead.
CONTROLLER = ("etc", "opt/kubernetes", "opt/etcd", "usr/local", "var/backups", "var/lib/kube*")
WORKER = ("etc/kubernetes", "etc/containerd", "etc/systemd/system", "opt")
MASTER = ("srv/kubernetes_controller", "root/.kube", "var/log/kubernetes_controller")
# Salt's own files, logs and locks, which are written all the time, and files that are not finished yet.
VOLATILE = re.compile(r"/etc/salt\b|\.log$|[/.]lock$|/running$|\.new\b|\.link$")
SAMPLE_BYTES = 1 << 20


def _fingerprint(path, status):
    access = (stat.filemode(status.st_mode), status.st_uid, status.st_gid)
    if stat.S_ISLNK(status.st_mode):
        return (*access, os.readlink(path))
    if not stat.S_ISREG(status.st_mode):
        return access
    with open(path, "rb") as file:
        file.seek(max(0, status.st_size - SAMPLE_BYTES))  # the end of a file reaches the disk last
        return (*access, status.st_size, hashlib.sha256(file.read()).hexdigest()[:12])


def files(node):
    """Return {path: (time of its last change, fingerprint)} of a machine that is frozen or off."""
    patterns = MASTER if node is node.lab.master else WORKER if node.name.startswith("worker") else CONTROLLER
    tops = [top for pattern in patterns for top in node.upper.glob(pattern)]
    statuses = {path: path.lstat() for top in tops for path in (top, *top.rglob("*")) if not VOLATILE.search(str(path))}
    return {
        f"/{path.relative_to(node.upper)}": (status.st_ctime, _fingerprint(path, status)) for path, status in statuses.items()
    }


def losses(before, after, reported_at):
    """Return what was written or removed before ``reported_at``, a time of the clock, and is not so after the cut."""
    errors = [
        f"{path}: {fingerprint} became {after[path][1] if path in after else 'nothing'}"
        for path, (changed_at, fingerprint) in before.items()
        if changed_at < reported_at and (path not in after or after[path][1] != fingerprint)
    ]
    returned = [path for path in after.keys() - before.keys() if os.path.dirname(path) in before]
    return errors + [f"{path} is back" for path in sorted(returned) if before[os.path.dirname(path)][0] < reported_at]
