"""The root filesystem that all nodes share: Debian with systemd and Salt, built once and never written to again."""

import contextlib
import fcntl
import functools
import hashlib
import os
import re
import shutil
import time
from pathlib import Path

from .binaries import default_cache
from .shell import LabError, run, say

# What nodes can run, with the components of the archive that hold all of PACKAGES.
SUITES = {"bookworm": "main", "trixie": "main", "noble": "main,universe"}
ASKED = os.environ.get("KUBERNETES_CONTROLLER_LAB_SUITE")
SUITE = ASKED or "bookworm"
SALT = "3008.7"
ASKED_MINION_SALT = os.environ.get("KUBERNETES_CONTROLLER_LAB_MINION_SALT")
MINION_SALT = ASKED_MINION_SALT or SALT
# The Python that the official packages of each series of Salt bring.
PYTHONS = {"3006": "3.11", "3007": "3.11", "3008": "3.14"}
OWN_PYTHON = "/opt/salt/python"
UBUNTU_KEYRING = "usr/share/keyrings/ubuntu-archive-keyring.gpg"
PACKAGES = (
    "systemd", "systemd-sysv", "dbus", "iproute2", "iputils-ping", "netbase", "nftables", "ca-certificates", "python3",
    "python3-venv", "procps", "passwd", "curl", "openssl", "less",
)  # fmt: skip
# timelib comes as source only. The compiler lives in a throw-away layer, so the nodes stay as bare as an operator's.
BUILD_PACKAGES = ("gcc", "libc6-dev", "python3-dev")
SALT_COMMANDS = ("salt", "salt-call", "salt-cp", "salt-key", "salt-master", "salt-minion", "salt-run", "spm")
# Nothing in a node of the lab needs these, and each costs time at boot.
MASKED = (
    "apt-daily.timer", "apt-daily-upgrade.timer", "dpkg-db-backup.timer", "e2scrub_all.timer", "fstrim.timer",
    "e2scrub_reap.service", "console-getty.service", "getty.target", "systemd-logind.service", "nftables.service",
    "systemd-update-utmp.service", "systemd-update-utmp-runlevel.service", "systemd-tmpfiles-clean.timer",
    "systemd-firstboot.service", "ldconfig.service", "systemd-hwdb-update.service", "systemd-pstore.service",
    "remote-fs.target", "systemd-journal-catalog-update.service", "systemd-update-done.service",
    "systemd-networkd-wait-online.service", "systemd-ask-password-wall.path", "systemd-ask-password-console.path",
)  # fmt: skip
# KillMode is that of Salt's packages: stopping or restarting the minion ends the jobs that it runs.
UNIT = """\
[Unit]
Description=Salt {what}
After=network.target

[Service]
ExecStart=/opt/salt/bin/salt-{what} --log-file-level=info
KillMode=mixed
Restart=always
RestartSec=1
LimitNOFILE=100000
TasksMax=infinity

[Install]
WantedBy=multi-user.target
"""
FILES = {
    "etc/systemd/system/salt-minion.service": UNIT.format(what="minion"),
    "etc/systemd/system/salt-master.service": UNIT.format(what="master"),
    "etc/systemd/system/mirror.service": """\
[Unit]
Description=Mirror of the Kubernetes and etcd binaries

[Service]
ExecStart=/usr/bin/python3 -m http.server --directory /srv/mirror 8080
Restart=always
RestartSec=1

[Install]
WantedBy=multi-user.target
""",
    # Persistent, so that a node that is dead can still be asked; and nothing is dropped from a crash loop.
    "etc/systemd/journald.conf.d/lab.conf": "[Journal]\nStorage=persistent\nRateLimitIntervalSec=0\nAudit=no\n",
    "etc/profile.d/lab.sh": "export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LANG=C.UTF-8\n",
}
# Runs in a mount namespace of its own, so that a kill at any moment leaves files but never a mount.
IN_LAYER = """\
mount -t overlay overlay -o lowerdir="$1/root,upperdir=$1/upper,workdir=$1/work" "$1/merged"
mount -t proc proc "$1/merged/proc"
mount --rbind /dev "$1/merged/dev"
exec chroot "$1/merged" /bin/sh -ec '
  apt-get -q update
  DEBIAN_FRONTEND=noninteractive apt-get -qy install --no-install-recommends {packages}
"""
# Salt asks for the newest certifi, which a package index may not have yet. No node of the lab needs a public CA.
# Salt's packages bring the oldest GitPython that it accepts. GitPython 3.3 refuses a Git before 2.52.
INSTALL_SALT = f"""\
{IN_LAYER}\
  {{python}} -m venv /opt/salt
  /opt/salt/bin/pip install --no-cache-dir --no-compile --no-deps salt=={{salt}}
  sed -n -e "s/^Requires-Dist: certifi.*/certifi/p" -e "s/^Requires-Dist: gitpython>=/gitpython==/p" \\
    -e "s/^Requires-Dist: //p" \\
    /opt/salt/lib/*/site-packages/salt-*.dist-info/METADATA >/tmp/requirements.txt
  /opt/salt/bin/pip install --no-cache-dir --no-compile -r /tmp/requirements.txt
  /opt/salt/bin/python -m compileall -q -j 0 /opt/salt || true
'
"""
PROXIES = ("http_proxy", "https_proxy", "no_proxy", "all_proxy")
BUNDLES = ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")
RECIPE = (SUITE, PACKAGES, BUILD_PACKAGES, SALT_COMMANDS, MASKED, FILES, INSTALL_SALT)


def ensure(cache=None, salt=SALT):
    """Return the directory of the image, building it where this recipe has not been built yet."""
    if SUITE not in SUITES:
        raise LabError(f"KUBERNETES_CONTROLLER_LAB_SUITE: nodes can run {', '.join(SUITES)}, not {SUITE!r}.")
    if not re.fullmatch(rf"({'|'.join(PYTHONS)})\.\d+", salt):
        raise LabError(f"KUBERNETES_CONTROLLER_LAB_MINION_SALT: name a release of {', '.join(PYTHONS)} in full, not {salt!r}.")
    cache = Path(cache or default_cache()).absolute()
    python = PYTHONS[salt[:4]] if shutil.which("micromamba") else None
    digest = hashlib.sha256(repr((RECIPE, salt, python)).encode()).hexdigest()[:12]
    return once(cache / f"image-{digest}", functools.partial(_build, salt, python))


def once(target, build):
    """Return ``target``, a directory of the cache that ``build`` makes where it is not there yet."""
    if target.exists():
        return target
    cache = target.parent
    try:
        cache.mkdir(parents=True, exist_ok=True)
        with open(cache / "image.lock", "w", encoding="utf-8") as lock:
            _wait_for(lock)
            if not target.exists():
                build(target)
    except OSError as exc:
        raise LabError(
            f"{target.name} cannot be built in {cache}: {exc}. Make room or give another directory in"
            " KUBERNETES_CONTROLLER_LAB_CACHE."
        ) from exc
    return target


def _wait_for(lock):
    """Take the lock, telling once that somebody else builds. It dies with its holder."""
    with contextlib.suppress(BlockingIOError):
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return
    say(f"another lab fills {Path(lock.name).parent}; waiting for it")
    fcntl.flock(lock, fcntl.LOCK_EX)


def _build(salt, python, image):
    """Build beside the final name and rename: an image is there as a whole or not at all."""
    started = time.monotonic()
    say(f"building the image of the nodes, once: {SUITE} with Salt {salt}, about 4 minutes")
    if not python:
        say(f"Salt will run on the Python of {SUITE}; with micromamba installed, it gets the one of Salt's own packages")
    work = image.with_name("image.building")
    # Left by a build that was killed: we hold the lock.
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir()
    root, log = work / "root", image.with_name("image.log")
    with open(log, "w", encoding="utf-8") as out:
        keyring = [f"--keyring={_ubuntu_keyring(out, log, work)}"] if SUITE == "noble" else []
        _logged(out, log, [
            "mmdebstrap", *keyring, "--variant=minbase", f"--include=apt,{','.join(PACKAGES)}",
            "--dpkgopt=path-exclude=/usr/share/man/*", "--dpkgopt=path-exclude=/usr/share/locale/*",
            "--dpkgopt=path-exclude=/usr/share/doc/*", f"--components={SUITES[SUITE]}", SUITE, root,
        ])  # fmt: skip
        if python:
            _install_python(out, log, root, python)
    say("the image has its packages; installing Salt")
    interpreter = f"{OWN_PYTHON}/bin/python" if python else "python3"
    change(work, root, INSTALL_SALT.format(packages=" ".join(BUILD_PACKAGES), python=interpreter, salt=salt))
    # Only Salt is taken from the throw-away layer; --reflink is quiet where the filesystem cannot.
    run(["cp", "-a", "--reflink=auto", work / "upper/opt/salt", root / "opt"])
    _finish(root)
    root.rename(image)
    shutil.rmtree(work, ignore_errors=True)
    say(f"the image of the nodes is built, in {time.monotonic() - started:.0f} s")


def _ubuntu_keyring(out, log, work):
    """Return the keys of Ubuntu's archive. Debian 12 has no package of them, so they come from Debian 13, signed by Debian."""
    if Path("/", UBUNTU_KEYRING).exists():
        return Path("/", UBUNTU_KEYRING)
    _logged(out, log, ["mmdebstrap", "--variant=extract", "--include=ubuntu-keyring", "trixie", work / "keyring"])
    return work / "keyring" / UBUNTU_KEYRING


def _install_python(out, log, root, version):
    """Give Salt a Python of its own, from conda-forge. Like that of Salt's packages, it trusts the system's CAs."""
    prefix = root / OWN_PYTHON.lstrip("/")
    _logged(out, log, [
        "micromamba", "create", "--yes", "--always-copy", "--override-channels", "--channel=conda-forge",
        f"--prefix={prefix}", f"--relocate-prefix={OWN_PYTHON}", f"python={version}",
    ])  # fmt: skip
    (prefix / "ssl/cert.pem").unlink()
    (prefix / "ssl/cert.pem").symlink_to("/etc/ssl/certs/ca-certificates.crt")


def change(work, root, script):
    """Run a script that begins with IN_LAYER over the directory ``root``; what it changes is in ``upper`` of ``work``."""
    for name in ("upper", "work", "merged"):
        (work / name).mkdir(parents=True)
    if root != work / "root":
        (work / "root").symlink_to(root)
    environment, log = _prepare_network(work / "upper"), work.with_name("image.log")
    with open(log, "a", encoding="utf-8") as out:
        _logged(out, log, [
            "unshare", "--mount", "--pid", "--fork", "--kill-child", "--propagation", "private",
            "sh", "-ec", script, "sh", work,
        ], env=environment)  # fmt: skip


def _logged(out, log, argv, **kw):
    """Run a long step with its output in the log, and name the log where it fails."""
    if run(argv, check=False, stdout=out, stderr=out, **kw).returncode:
        tail = [line.strip() for line in log.read_text(errors="replace").splitlines() if line.strip()][-3:]
        raise LabError(f"The image of the nodes cannot be built: {argv[0]} failed: {' | '.join(tail)} (all of it: {log})")


def _prepare_network(upper):
    """
    Give the throw-away layer what the host uses to reach its package registries, and return the environment.

    That is the resolver, pip's configuration, proxies and certificate bundles. None of it reaches a node.
    """
    kept = {
        name: value for name, value in os.environ.items()
        if name.startswith("PIP_") or name.lower() in PROXIES or name in BUNDLES
    }  # fmt: skip
    home = Path("~").expanduser()
    copies = {
        Path("/etc/resolv.conf"): "etc/resolv.conf",
        Path("/etc/pip.conf"): "etc/pip.conf",
        home / ".config/pip/pip.conf": "root/.config/pip/pip.conf",
        Path("/etc/ssl/certs/ca-certificates.crt"): "etc/ssl/certs/ca-certificates.crt",
    }
    copies |= {Path(value): value.lstrip("/") for value in kept.values() if value.startswith("/")}
    for source, target in copies.items():
        if source.is_file():
            (upper / target).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, upper / target)
    return kept | {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "LC_ALL": "C.UTF-8"}


def _finish(root):
    """Write what makes a node of the lab: Salt's commands, units, and nothing that waits at boot."""
    for name in SALT_COMMANDS:
        (root / "usr/local/bin" / name).symlink_to(f"/opt/salt/bin/{name}")
    for path, text in FILES.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text, encoding="utf-8")
    for name in MASKED:
        unit = root / "etc/systemd/system" / name
        unit.unlink(missing_ok=True)
        unit.symlink_to("/dev/null")
    for path in ("etc/salt", "srv/salt", "srv/pillar", "srv/mirror", "srv/formulas/kubernetes_controller", "var/log/journal"):
        (root / path).mkdir(parents=True, exist_ok=True)
    # Each node gets a hostname, addresses and an identity of its own; nothing resolves beyond /etc/hosts.
    for path in ("etc/hostname", "etc/resolv.conf", "etc/machine-id"):
        (root / path).unlink(missing_ok=True)
        (root / path).write_text("", encoding="utf-8")
