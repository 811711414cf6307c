"""What an operator does. Each function prepares its change, and returns the ``Command`` that carries it out."""

import base64
import json
import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass

from kclab import master

from tests.support.nodes.stored import ACCESS

from .history import now
from .world import HOMES, RUNNER

SECTIONS = {
    "etcd": "etcd",
    "kube-apiserver": "apiserver",
    "kube-controller-manager": "controller_manager",
    "kube-scheduler": "scheduler",
}
FLAGS = {
    "etcd": "max-wals",
    "kube-apiserver": "audit-log-maxage",
    "kube-controller-manager": "terminated-pod-gc-threshold",
    "kube-scheduler": "kube-api-burst",
}


@dataclass
class Command:
    words: list[str]
    verify: Callable[[], None] = lambda: None  # when the cluster serves again
    record: Callable[..., None] = lambda process: None  # is given the run that succeeded, at once
    stops_api: bool = False  # so what served before may stay down until it has finished
    may_stay_unfinished: bool = True  # while the operator turns to another command


def runner(function, *arguments):
    return ["salt-run", f"{RUNNER}{function}", *arguments]


def deploy(world):
    return Command(runner("deploy"))


def plan(world):
    return Command(runner("plan"))


def change(world, component, value):
    flag = FLAGS[component]
    world.declare(f"{SECTIONS[component]}:settings:{flag}", value)

    def verify():
        for node in world.lab.nodes:
            pid = node.exec(["systemctl", "show", "--value", "--property=MainPID", component]).stdout.strip()
            assert f"--{flag}={value}\0" in node.exec(["cat", f"/proc/{pid}/cmdline"]).stdout, (
                f"{node.name} lacks --{flag}={value}"
            )

    return Command(runner("deploy"), verify)


def apply(world, component, value):
    """Make a change on all controllers at once, so that only the restart lock orders them."""
    return Command(["salt", "controller-*", "state.apply", "kubernetes_controller"], change(world, component, value).verify)


def change_workers(world, pods):
    world.declare("worker:files:kubelet.yaml:maxPods", pods)

    def verify():
        capacities = world.lab.kubectl("get", "nodes", "-o", "jsonpath={.items[*].status.capacity.pods}").stdout.split()
        assert capacities == [str(pods)] * len(world.lab.workers), capacities

    return Command(runner("deploy"), verify)


def reboot_worker(world, name):
    return Command(runner("reboot", f"nodes={name}", "confirm=True"), may_stay_unfinished=False)


def upgrade(world):
    world.declare("release", master.RELEASE)
    world.backup = None

    def verify():
        versions = [json.loads(world.connector.get(node.address, "/version")[1])["gitVersion"] for node in world.lab.nodes]
        assert set(versions) == {f"v{master.RELEASE}"}, versions

    return Command(runner("deploy"), verify, may_stay_unfinished=False)


def renew(world):
    before = _pki_files(world, "hosts/*/**/apiserver.crt")

    def verify():
        after = _pki_files(world, "hosts/*/**/apiserver.crt")
        assert before and not set(before.values()) & set(after.values())
        live = {(node.root / HOMES["kube-apiserver"] / "live/tls.crt").read_bytes() for node in world.lab.nodes}
        assert all(any(certificate.strip() in served for served in live) for certificate in after.values())

    return Command(runner("renew", "force=True"), verify)


def rotate(world, name):
    """Rotate a CA, or the key of service accounts."""
    is_authority = name != "service-account"
    pattern = f"authorities/{name}-ca.*" if is_authority else "shared/service-account.*"
    before = {path: content for path, content in _pki_files(world, pattern).items() if len(path.suffixes) == 1}
    before = {path: content for path, content in before.items() if path.suffix in (".key", ".crt", ".pub")}

    def verify():
        after = _pki_files(world, pattern)
        assert after.keys() == before.keys(), f"The rotation left {sorted(after)}"
        assert not [path for path in before if before[path] == after[path]]

    return Command(runner("rotate_ca", name) if is_authority else runner("rotate_service_account"), verify)


def rotate_encryption(world, key):
    world.declare("encryption", [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": [key]}}, {"identity": {}}]}])
    world.backup = None

    def verify():
        script = f"{ACCESS}$etcdctl get /registry/secrets/ --prefix --write-out=json"
        stored = json.loads(world.lab.nodes[0].exec(["bash", "-euc", script]).stdout)["kvs"]
        assert all(base64.b64decode(item["value"]).startswith(f"k8s:enc:secretbox:v1:{key}:".encode()) for item in stored)
        live = json.loads(world.lab.salt("--out=json", "--static", "--timeout=120", "controller-*", "k8s_encryption.live").stdout)
        providers = [response["providers"] for response in live.values()]
        assert providers == [{"secrets": [["secretbox", key], ["identity", ""]]}] * len(world.lab.nodes), live

    return Command(runner("rotate_encryption"), verify, may_stay_unfinished=False)


def backup(world):
    call = now()

    def record(process):
        world.backup = re.search(r"Wrote (/\S+\.tar\.age) ", process.output)[1]
        world.record("backup", call)

    def verify():
        assert (world.lab.master.root / world.backup[1:]).exists()

    return Command(runner("backup"), verify, record)


def _ensure_backup(world):
    if not world.backup:
        command = backup(world)
        command.record(world.finish(command.words))


def drill(world):
    _ensure_backup(world)
    return Command(runner("drill", world.backup))


def restore(world):
    _ensure_backup(world)
    preview = world.finish(runner("restore", world.backup))
    words, call = shlex.split(re.search(r"To restore: (.*)", preview.output)[1]), now()
    return Command(words, record=lambda _: world.record("restore", call), stops_api=True, may_stay_unfinished=False)


def defragment(world):
    return Command(runner("defragment"))


def reboot(world, name):
    return Command(runner("reboot", f"nodes={name}", "confirm=True"), stops_api=True)


def replace(world, name):
    world.recover()
    world.lab.reset([name])
    return Command(runner("deploy"), stops_api=True, may_stay_unfinished=False)


def _pki_files(world, pattern):
    return {path: path.read_bytes() for path in (world.lab.master.root / master.PKI[1:]).glob(pattern)}
