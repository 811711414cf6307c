"""A salt-master as packages install it, in the place of the lab's own, with what docs/install.md says to do there."""

import contextlib
import shutil
import subprocess
import time
from pathlib import Path
from types import SimpleNamespace

from kclab import master as salt_master
from kclab import tasks

from tests.support import COMMAND_TIMEOUT_S, TIMEOUT_S

CLONE = "/root/clone"
# What differs from the documents, as the lab has no internet: where the formula comes from, and the binaries.
GIT, COPY = 'git clone "$url" ', f"mkdir -p /srv/formulas && cp -rT {CLONE} "
SWITCH = """git switch --detach "$(git log -1 --format=%H --grep='^Release [0-9.]*$' origin/main)"\n"""  # a copy has no commits
RELEASE = f"    release: {salt_master.ETCD_RELEASE}\n"
MIRROR = salt_master.MIRROR
MIRRORS = f"    mirror: {MIRROR}/etcd\n  binaries:\n    mirror: {MIRROR}\n  rollout: {{ignore: [plain-mirror]}}\n"
OFFLINE = {GIT: COPY, SWITCH: "", RELEASE: RELEASE + MIRRORS}
# What Salt's packages leave behind, which run the master as a user of its own. The lab's minions are hardened, and can log in
# only to a master with the same algorithms.
FRESH_CONFIG = "user: salt\nencryption_algorithm: OAEP-SHA224\nsigning_algorithm: PKCS1v15-SHA224\n"
KEYS = "etc/salt/pki/master"
OWNED = [f"/{KEYS}", "/var/cache/salt/master", "/var/log/salt", "/var/run/salt"]
PKI = "/srv/kubernetes_controller/pki"
KUBECONFIG, OPERATORS = f"{PKI}/admin/kubeconfig", "/root/.kube/config"
SET = "kubernetes-STAMP.tar.age"  # as the docs name it
MINIONS = ["etc/salt/minion", "etc/salt/pki/minion/minion_master.pub"]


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
    tasks.remove(master)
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
        with morning([master, *lab.nodes]):
            yield master
    finally:
        master.exec(["systemctl", "stop", "salt-master"])
        tasks.remove(master)
        new = [path for path in (master.root / "srv").iterdir() if path.name not in ("checkout", "mirror")]
        new += [master.root / "var/log/kubernetes_controller", *([] if keys else [master.root / KEYS])]
        for path in [*new, master.root / "etc/salt/master.d", master.root / CLONE.lstrip("/")]:
            shutil.rmtree(path, ignore_errors=True)
        for path, place in away.items():
            shutil.move(place, path)
        kept.rmdir()
        start_anew(master, "root")
        master.exec(["userdel", "salt"])
        tasks.install(master)


@contextlib.contextmanager
def morning(machines):
    """Put machines into the time zone where it is past 6 in the morning, so that no default timer fires for many hours."""
    hours_east = (6 - time.gmtime().tm_hour + 11) % 24 - 11
    zone = Path(f"/usr/share/zoneinfo/Etc/GMT{-hours_east:+d}").read_bytes()  # these names count westward
    try:
        for machine in machines:
            (machine.root / "etc/localtime").unlink(missing_ok=True)
            (machine.root / "etc/localtime").write_bytes(zone)
            machine.exec(["systemctl", "daemon-reload"])
        yield
    finally:
        for machine in machines:
            (machine.root / "etc/localtime").unlink(missing_ok=True)  # which means UTC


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
    done = node.exec(["bash", "-euo", "pipefail", "-c", text], check=False, timeout=COMMAND_TIMEOUT_S)
    assert done.returncode == 0, f"{text}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    return done.stdout


def configure(master, blocks):
    """Install the formula, and write top.sls, as the ``blocks`` of docs/install.md say it."""
    steps = [(words, text) for words, text in blocks if "on-master" in words or "file=" in words]
    (top,) = [step for step in steps if step[0].endswith("/top.sls")]
    for words, text in [*steps[:2], top]:
        if "file=" in words:
            master.write(words.partition("file=")[2], text)
        else:
            run(master, text.replace(GIT, COPY).replace(SWITCH, ""))


def accept(lab):
    """Accept the keys of the controllers, once they have asked for it."""
    for node in lab.nodes:
        deadline = time.monotonic() + TIMEOUT_S
        while not (lab.master.root / f"{KEYS}/minions_pre/{node.name}").exists():
            assert time.monotonic() < deadline, f"{node.name} has not asked the new master"
            time.sleep(0.5)
        run(lab.master, f"salt-key -y -a {node.name}")
    wait_for_minions(lab)


@contextlib.contextmanager
def another_master(cluster, made, code_blocks, identity=""):
    """
    A new salt-master of packages, set up by the manual, with a backup in /root; the docs' blocks by their names.

    The ``identity`` beside the backup is by default that of the lab's master.
    """
    lab = cluster.lab
    identity = identity or (lab.master.root / tasks.IDENTITY[1:]).read_text()
    former = {node.name: {path: (node.root / path).read_text() for path in MINIONS} for node in cluster.nodes}
    blocks = {words.partition(" ")[2]: text for words, text in code_blocks("docs/restore.md")}
    try:
        with installed(lab, keys=False) as master:
            configure(master, code_blocks("docs/install.md"))
            (master.root / "root" / SET).write_bytes(made.content)
            master.write("/root/backup.key", identity, 0o600)
            yield SimpleNamespace(run=lambda block: run(master, f"cd /root\n{blocks[block]}"), blocks=blocks)
    finally:
        for node in cluster.nodes:
            for path, text in former[node.name].items():
                (node.root / path).write_text(text)
            node.exec(["systemctl", "restart", "salt-minion"])


def trust_it(cluster, blocks):
    """Let the minions trust the new master, as docs/restore.md says, and that accept them."""
    for node in cluster.nodes:
        node.exec(["sed", "-i", "/^master_finger:/d", "/etc/salt/minion"])
        run(node, blocks["lost: each controller"])
    accept(cluster.lab)
