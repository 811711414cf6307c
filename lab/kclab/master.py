"""What makes a node the salt-master or a minion: configuration, keys and pillar."""

import base64
import concurrent.futures
import hashlib
import json
import re
import secrets
import shutil
import time

from .shell import LabError, run

NAME = "salt-master"
ADDRESS = "10.8.0.10"
RELEASE = "1.37.2"
ETCD_RELEASE = "3.7.3"
MIRROR = f"http://{ADDRESS}:8080"
PYTHON = "/opt/salt/bin/python"
FORMULA = "/srv/formulas/kubernetes_controller"
CHECKOUT = "/srv/checkout"
HOME = "/srv/kubernetes_controller"
PKI = f"{HOME}/pki"
RECORDS = "/var/log/kubernetes_controller"
KUBECONFIG = "/root/.kube/config"
SESSION_KEY_BYTES = 24 + 32  # AES-192 and HMAC-SHA256
# What Salt looks for in a formula; a file root as wide as the checkout would make it walk .git and the lab too.
FORMULA_PARTS = ("kubernetes_controller", "_modules", "_states", "_pillar", "_runners", "_utils", "_grains", "tools")

MASTER_CONFIG = f"""\
interface: {ADDRESS}
user: root
worker_threads: 5
# All nodes share this machine: a minion may be too busy to say within 10 s that its job still runs.
gather_job_timeout: 30
log_level_logfile: info
file_recv: True
file_roots:
  base:
    - /srv/salt
    - {FORMULA}
runner_dirs:
  - {FORMULA}/_runners
# The formula is being worked on: what is edited counts at once.
fileserver_list_cache_time: 0
# Salt's own hardening, as docs/security.md has it; the minions have the rest.
publish_signing_algorithm: PKCS1v15-SHA224
encryption_algorithm: OAEP-SHA224
signing_algorithm: PKCS1v15-SHA224
pillar_roots:
  base:
    - /srv/pillar
ext_pillar:
  - file_tree:
      root_dir: {PKI}
      follow_dir_links: False
      keep_newline: True
"""
MINION_CONFIG = f"""\
master: {ADDRESS}
id: {{name}}
log_level_logfile: info
# Everything on one machine: minions need not take care that they do not all come at once.
acceptance_wait_time: 1
random_startup_delay: 0
random_reauth_delay: 1
recon_default: 100
recon_max: 1000
recon_randomize: False
# There is no DNS to ask.
enable_fqdns_grains: False
enable_gpu_grains: False
master_finger: "{{finger}}"
encryption_algorithm: OAEP-SHA224
signing_algorithm: PKCS1v15-SHA224
"""
POSSIBLE_CONTROLLERS = ",".join(f"controller-{number}" for number in range(1, 10))
TOP = f"""\
# Written by the lab.
base:
  "{POSSIBLE_CONTROLLERS},salt-master_master":
    - match: list
    - kubernetes_controller
    - workers
    - overlay
"""
# By default, a kubelet evicts pods and deletes images when less than 15 % of its disk is free. Here, that is the host's disk.
KUBELET_SETTINGS = {
    "failCgroupV1": False,
    "failSwapOn": False,
    "evictionHard": {"memory.available": "100Mi"},
    "mergeDefaultEvictionSettings": False,
    "imageGCHighThresholdPercent": 100,
}
PILLAR = f"""\
#!yaml
# Written by the lab; `lab pillar FILE` lays another file over it.
kubernetes_controller:
  release: {RELEASE}
  controllers:
{{controllers}}
  interface: tap0
  binaries: {{{{mirror: "{MIRROR}"}}}}
  etcd: {{{{managed: true, release: {ETCD_RELEASE}, mirror: "{MIRROR}/etcd"}}}}
  admin: {{{{kubeconfig: {KUBECONFIG}}}}}
  rollout: {{{{ignore: [plain-mirror]}}}}
  worker:
    files:
      # A worker shares the host's kernel, swap, cgroups and disk.
      kubelet.yaml: {json.dumps(KUBELET_SETTINGS).replace("{", "{{").replace("}", "}}")}
      kube-proxy.yaml: {{{{conntrack: {{{{maxPerCore: 0, min: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}}}}}}}}
"""
EMPTY_OVERLAY = "#!yaml\n{}\n"
# One process from the first try to the last: starting the salt command each time would cost a second a try.
WAIT_FOR_MINIONS = """
import os, sys, time
import salt.client, salt.config, salt.exceptions
names, deadline = set(sys.argv[2:]), time.monotonic() + float(sys.argv[1])
config = salt.config.client_config("/etc/salt/master")
missing, began = names, time.monotonic()
while missing and time.monotonic() < deadline:
    # A slow master publishes each ping that timed out later on, and a backlog of them makes a minion look dead.
    timeout = min(15, 3 + int(time.monotonic() - began) // 3)
    try:
        client = salt.client.LocalClient(mopts=dict(config))
        responses = client.cmd(sorted(missing), "test.ping", tgt_type="list", timeout=timeout, gather_job_timeout=1)
        missing -= {name for name, response in responses.items() if response is True}  # False stands for no response
    except (salt.exceptions.SaltException, OSError):
        time.sleep(0.1)
print(" ".join(sorted(missing)), flush=True)
os._exit(1 if missing else 0)
"""
CHECK_PILLAR = """
import json, sys, yaml
try:
    found = yaml.safe_load(sys.stdin.read())
except yaml.YAMLError as exc:
    sys.exit("is not valid YAML: " + " ".join(str(exc).split()))
if not isinstance(found, dict):
    sys.exit("must be a mapping of pillar keys, but is " + type(found).__name__)
declared = found.get("kubernetes_controller")
controllers = declared.get("controllers") if isinstance(declared, dict) else None
omitted = [name for name in controllers if controllers[name] is None] if isinstance(controllers, dict) else []
for name in omitted:
    del controllers[name]
print(json.dumps([omitted, yaml.safe_dump(found, sort_keys=False) if omitted else None]))
"""
OWN_PILLAR = "/srv/pillar/kubernetes_controller.sls"
BACKUPS = re.compile(r"^  backups: \{schedule: .*\}\n", re.MULTILINE)
CONTROLLER = re.compile(r"^(# omitted:)?(    (controller-\d+): .*)$", re.MULTILINE)


def distant_schedule():
    """Return a weekly schedule that is next due in six days, so that nothing starts by the time of day while a test runs."""
    return time.strftime("%a %H:00 UTC", time.gmtime(time.time() - 24 * 3600))


def make_keys(image, directory, names):
    """Make the master's and the minions' keys, once per lab, so that nobody waits to be accepted."""
    directory.mkdir(mode=0o700, exist_ok=True)
    names = [name for name in names if not (directory / f"{name}.pub").exists()]

    def make(name):
        # By the image's openssl: the host needs none.
        made = run(["chroot", image, "openssl", "genrsa", "-traditional", "2048"])
        private = directory / f"{name}.pem"
        private.touch(mode=0o400)
        private.write_text(made.stdout)
        public = run(["chroot", image, "openssl", "rsa", "-pubout"], input=made.stdout).stdout
        (directory / f"{name}.pub").write_text(public)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(make, names))


def fingerprint(path):
    """Return what `salt-key -F master` says of a public key."""
    lines = path.read_bytes().splitlines(keepends=True)
    return hashlib.sha256(b"".join(lines[1:-1])).digest().hex(":")


def prepare_minion(node, keys):
    """Make ``node`` a minion that the master knows already."""
    node.write("/etc/salt/minion", MINION_CONFIG.format(name=node.name, finger=fingerprint(keys / f"{NAME}.pub")))
    _install_key(node, keys / f"{node.name}.pem", "minion/minion.pem")
    _install_key(node, keys / f"{node.name}.pub", "minion/minion.pub")
    _install_key(node, keys / f"{NAME}.pub", "minion/minion_master.pub")
    node.enable("salt-minion.service")


def prepare_master(node, keys, minions):
    """Make ``node`` the master that has accepted ``minions``, with the formula and the mirror."""
    node.write("/etc/salt/master", MASTER_CONFIG)
    _install_key(node, keys / f"{NAME}.pem", "master/master.pem")
    _install_key(node, keys / f"{NAME}.pub", "master/master.pub")
    accept(node, keys, minions)
    (node.root / CHECKOUT.lstrip("/")).mkdir(exist_ok=True)
    make_pki(node)
    node.enable("salt-master.service")
    node.enable("mirror.service")


def accept(node, keys, minions):
    """Let the master know ``minions``."""
    for minion in minions:
        _install_key(node, keys / f"{minion.name}.pub", f"master/minions/{minion.name}")
        # Requests to sign in pile up while the master starts. Workers of Salt 3008 that each create a session key for them may
        # keep different ones, and that minion then fails with "Exception getting pillar" until the master restarts.
        session = f"var/cache/salt/master/sessions/{minion.name}"
        if not (node.root / session).exists():
            node.write(f"/{session}", base64.b64encode(secrets.token_bytes(SESSION_KEY_BYTES)).decode(), 0o600)


def forget(node, minions):
    """Let the master know ``minions`` no more, nor what it made for them."""
    for minion in minions:
        (node.root / f"etc/salt/pki/master/minions/{minion.name}").unlink(missing_ok=True)
        shutil.rmtree(node.root / f"{PKI.lstrip('/')}/hosts/{minion.name}", ignore_errors=True)


def link_formula(node):
    """
    Give the running master the parts of the formula that the checkout has now.

    Links into the one mounted directory, as git may replace a directory that is itself mounted. No dangling ones:
    Salt's file server would list them as files.
    """
    for part in FORMULA_PARTS:
        link = node.root / FORMULA.lstrip("/") / part
        link.unlink(missing_ok=True)
        if any(source.joinpath(part).is_dir() for source, target in node.binds if target == CHECKOUT):
            link.symlink_to(f"{CHECKOUT}/{part}")


def compile_formula(node):
    """Write the core's bytecode, as a master with a writable clone does. Without it, each command compiles the whole core."""
    script = f"mount -o remount,bind,rw {CHECKOUT} && {PYTHON} -m compileall -q {CHECKOUT}/_utils"
    node.exec(["unshare", "--mount", "sh", "-c", script], check=False)


def make_pki(node):
    """Make the empty directory from which minions get their certificates."""
    (node.root / PKI.lstrip("/")).mkdir(mode=0o700, parents=True, exist_ok=True)


def write_pillar(node, minions):
    """Write the lab's own pillar, and an empty overlay where there is none."""
    controllers = "\n".join(f"    {minion.name}: {minion.address}" for minion in minions)
    node.write("/srv/pillar/top.sls", TOP)
    # Another schedule would be a pending edit of a cluster that runs.
    backups = match[0] if (match := BACKUPS.search(_own_pillar(node))) else _backups()
    node.write(OWN_PILLAR, _without(PILLAR.format(controllers=controllers) + backups, omitted_controllers(node)))
    for name in ("workers", "overlay"):
        if not (node.root / f"srv/pillar/{name}.sls").exists():
            node.write(f"/srv/pillar/{name}.sls", EMPTY_OVERLAY)


def _backups():
    return f'  backups: {{schedule: "{distant_schedule()}"}}\n'


def omitted_controllers(node):
    """Return the controllers that the overlay has taken out of the lab's pillar."""
    return [match[3] for match in CONTROLLER.finditer(_own_pillar(node)) if match[1]]


def _own_pillar(node):
    path = node.root / OWN_PILLAR.lstrip("/")
    return path.read_text() if path.exists() else ""


def _without(pillar, omitted):
    """Return the lab's own pillar with the lines of these controllers, and no others, as comments."""
    return CONTROLLER.sub(lambda match: f"# omitted:{match[2]}" if match[3] in omitted else match[2], pillar)


def declare_workers(node, declared):
    """Write the keys of the lab's pillar that declare nodes with a kubelet; None takes them away."""
    node.write("/srv/pillar/workers.sls", f"#!yaml\n{json.dumps({'kubernetes_controller': declared} if declared else {})}\n")


def lay_over(node, text, source="the overlay"):
    """
    Lay the YAML ``text`` over the lab's pillar; None takes it away. Anything but a mapping is refused.

    Salt cannot take a key out of another file, so a controller that the text sets to null is deleted from both.
    """
    omitted = []
    if text is not None:
        checked = node.exec([PYTHON, "-c", CHECK_PILLAR], input=text, check=False)
        if checked.returncode:
            raise LabError(f"{source} {checked.stderr.strip().splitlines()[-1]}. The pillar is as it was.")
        omitted, rest = json.loads(checked.stdout)
        text = rest or text
    if (own := _without(_own_pillar(node), omitted)) != _own_pillar(node):
        node.write(OWN_PILLAR, own)
    # Renamed, so that no minion reads half of it; and plain YAML, so that a brace in it is nobody's Jinja.
    node.write("/srv/pillar/.overlay", EMPTY_OVERLAY if text is None else f"#!yaml\n{text}\n")
    (node.root / "srv/pillar/.overlay").rename(node.root / "srv/pillar/overlay.sls")
    node.flush()


def forget_cluster(node, keys, minions):
    """Remove from the master what it knows of clusters and their machines. It accepts exactly the keys of ``minions`` again."""
    for directory in (HOME, RECORDS):
        shutil.rmtree(node.root / directory.lstrip("/"), ignore_errors=True)
    make_pki(node)
    for path in node.root.glob("var/cache/salt/master/minions/*"):
        shutil.rmtree(path, ignore_errors=True)
    for pattern in ("var/cache/salt/master/pillar/*.p", "etc/salt/pki/master/minions*/*"):
        for path in node.root.glob(pattern):
            path.unlink(missing_ok=True)
    accept(node, keys, minions)
    (node.root / KUBECONFIG.lstrip("/")).unlink(missing_ok=True)
    node.write(OWN_PILLAR, BACKUPS.sub(_backups(), _own_pillar(node)))
    node.write("/srv/pillar/overlay.sls", EMPTY_OVERLAY)
    declare_workers(node, None)
    node.flush()


def wait_for_minions(node, minions, timeout):
    """Wait until all ``minions`` answer a ping. One whose key was rejected, as after an eviction, would never answer."""
    rejected = [one.name for one in minions if (node.root / f"etc/salt/pki/master/minions_rejected/{one.name}").exists()]
    if rejected:
        raise LabError(
            f"The salt-master rejects the key of {', '.join(rejected)}, as after an eviction. Accept it again: "
            + "; ".join(f"`lab exec {NAME} salt-key --yes --include-rejected -a {name}`" for name in rejected)
        )
    done = node.exec([PYTHON, "-c", WAIT_FOR_MINIONS, timeout, *(m.name for m in minions)], check=False)
    if done.returncode:
        silent = done.stdout.strip() or done.stderr.strip().splitlines()[-1:]
        raise LabError(
            f"These minions did not answer within {timeout} s: {silent}."
            " See `lab logs NODE salt-minion` and `lab logs salt-master salt-master`."
        )


def _install_key(node, source, target):
    path = node.root / "etc/salt/pki" / target
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.touch(mode=0o400 if source.suffix == ".pem" else 0o644)
    path.write_bytes(source.read_bytes())
