"""A salt-master as packages install it, in the place of the lab's own, with what the README says to do there."""

import contextlib
import shutil
import subprocess
import time

from kclab import master as salt_master

CLONE = "/root/clone"
# What differs from the documents, as the lab has no internet: where the formula comes from, and the binaries.
GIT, COPY = 'git clone "$url" ', f"mkdir -p /srv/formulas && cp -rT {CLONE} "
RELEASE = f"    release: {salt_master.ETCD_RELEASE}\n"
MIRROR = salt_master.MIRROR
MIRRORS = f"    mirror: {MIRROR}/etcd\n  binaries:\n    mirror: {MIRROR}\n  rollout: {{ignore: [plain-mirror]}}\n"
OFFLINE = {GIT: COPY, RELEASE: RELEASE + MIRRORS}
# What Salt's packages leave behind, which run the master as a user of its own.
FRESH_CONFIG = "user: salt\n"
KEYS = "etc/salt/pki/master"
OWNED = [f"/{KEYS}", "/var/cache/salt/master", "/var/log/salt", "/var/run/salt"]


@contextlib.contextmanager
def installed(lab, keys=True, config=""):
    """
    The lab's master as a fresh installation: nothing configured, and /srv empty; afterwards it is what it was.

    Without ``keys`` it has a key of its own, and knows no minion. ``config`` is added to its main file.
    """
    master, kept = lab.master, lab.master.root / "root/kept"
    srv = [path for path in (master.root / "srv").iterdir() if path.name not in ("checkout", "mirror")]
    records = [path for path in [master.root / "var/log/kubernetes_controller"] if path.exists()]
    away = {path: kept / f"{path.parent.name}-{path.name}" for path in [master.root / "etc/salt/master", *records, *srv]}
    away |= {} if keys else {master.root / KEYS: kept / "keys"}
    master.exec(["systemctl", "stop", "salt-master"])
    kept.mkdir()
    try:
        for path, place in away.items():
            shutil.move(path, place)
        master.exec(["useradd", "--system", "--home-dir=/opt/salt", "salt"])
        master.write("/etc/salt/master", FRESH_CONFIG + config)
        clone(lab, master.root / CLONE.lstrip("/"))
        start_anew(master, "salt")
        if keys:
            wait_for_minions(lab)
        yield master
    finally:
        master.exec(["systemctl", "stop", "salt-master"])
        new = [path for path in (master.root / "srv").iterdir() if path.name not in ("checkout", "mirror")]
        new += [master.root / "var/log/kubernetes_controller", *([] if keys else [master.root / KEYS])]
        for path in [*new, master.root / "etc/salt/master.d", master.root / CLONE.lstrip("/")]:
            shutil.rmtree(path, ignore_errors=True)
        for path, place in away.items():
            shutil.move(place, path)
        kept.rmdir()
        start_anew(master, "root")
        master.exec(["userdel", "salt"])


def start_anew(master, user):
    """Start the master without what it remembers of another life, and with files that ``user`` may write."""
    shutil.rmtree(master.root / "var/cache/salt/master", ignore_errors=True)
    master.exec(["mkdir", "-p", *OWNED])
    master.exec(["chown", "-R", f"{user}:", *OWNED])
    master.exec(["systemctl", "start", "salt-master"])


def clone(lab, target):
    """Copy what a clone of this checkout has, and nothing that git ignores."""
    source = lab.master.binds[0][0]
    listed = subprocess.check_output(["git", "ls-files", "-coz", "--exclude-standard"], cwd=source, text=True)
    for name in filter(None, listed.split("\0")):
        if (source / name).exists():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(source / name, target / name)


def wait_for_minions(lab):
    """Give the minions the time to come back to a restarted master that a reader's typing gives them."""
    salt_master.wait_for_minions(lab.master, lab.nodes, 120)


def run(node, text):
    """Run a block of the docs in a shell; it has to succeed."""
    done = node.exec(["bash", "-euo", "pipefail", "-c", text], check=False, timeout=900)
    assert done.returncode == 0, f"{text}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    return done.stdout


def configure(master, blocks):
    """Do steps 1 and 2 of the installation, and write top.sls, as the README's ``blocks`` say it."""
    steps = [(words, text) for words, text in blocks if "on-master" in words or "file=" in words]
    (top,) = [step for step in steps if step[0].endswith("/top.sls")]
    for words, text in [*steps[:2], top]:
        if "file=" in words:
            master.write(words.partition("file=")[2], text)
        else:
            run(master, text.replace(GIT, COPY))


def accept(lab):
    """Accept the keys of the controllers, once they have asked for it."""
    for node in lab.nodes:
        deadline = time.monotonic() + 120
        while not (lab.master.root / f"{KEYS}/minions_pre/{node.name}").exists():
            assert time.monotonic() < deadline, f"{node.name} has not asked the new master"
            time.sleep(0.5)
        run(lab.master, f"salt-key -y -a {node.name}")
    wait_for_minions(lab)
