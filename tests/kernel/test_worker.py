"""
A worker with the unchanged defaults on a kernel that really boots, with cgroup v2 and AppArmor. The tests run in order.

Only the worker is emulated. Its salt-master and its controller are containers of a lab. Flannel's tunnel leads from the
worker to that controller.
"""

import json
import os
import re
import shutil
from pathlib import Path

import pytest
import yaml
from kclab import binaries, host, master, worker
from kclab.lab import Lab
from kclab.node import Node

from tests.support.machine import Machine, session, wait_until
from tests.support.nodes.variants import UNREHEARSED, merge

pytestmark = pytest.mark.system

NAME, ADDRESS = "worker-1", "10.8.0.201"
PILLARS = ["srv/pillar/kubernetes_controller.sls", "srv/pillar/workers.sls"]
PROFILE = "cri-containerd.apparmor.d (enforce)"
LIMIT_MIB, COMMAND_S = 64, 3000
SERVER = "mkdir /www; echo ok >/www/index.html; trap exit TERM; httpd -f -p 8080 -h /www & wait"
# This stands in for the registry.
IMPORT = f"""\
[ ! -e /images/imported ] || exit 0
for file in /images/*.tar; do ctr --namespace k8s.io images import $file; done
sandbox=$(containerd config dump | sed -nE "s/^ *sandbox(_image)? = .(.+).$/\\2/p")
ctr --namespace k8s.io images tag --force {worker.POD_IMAGE} $sandbox
touch /images/imported
"""


@pytest.fixture(scope="module")
def lab():
    host.check()
    lab, keep = Lab("kernel"), os.environ.get("KC_KEEP") == "1"
    if not keep:
        lab.down()
    try:
        lab.fill_mirror(workers=1)
        lab.boot(1, kubelets=True)
        declare(lab)
        yield lab
    finally:
        if not keep:
            lab.down()


@pytest.fixture(scope="module")
def machine(lab):
    # This node never boots as a container. It only collects the files for the machine's disk.
    node, keys = Node(lab, NAME, ADDRESS), lab.directory / "keys"
    master.make_keys(lab.record["image"], keys, [NAME])
    master.accept(lab.master, keys, [node])
    master.prepare_minion(node, keys)
    node.write("/etc/salt/minion.d/emulated.conf", "loop_interval: 60\n")  # even its idle loop is costly under emulation
    node.write("/etc/apt/sources.list", (lab.master.root / "etc/apt/sources.list").read_text())
    worker.ensure(Path(lab.record["image"]))
    shutil.copytree(binaries.default_cache() / worker.CACHED_IMAGES, node.root / "images", dirs_exist_ok=True)
    node.write("/images/import", IMPORT)
    node.write(
        "/etc/systemd/system/containerd.service.d/images.conf",
        "[Service]\nTimeoutStartSec=600\nExecStartPost=/bin/sh -e /images/import\n",
    )
    with session(Machine(NAME, ADDRESS, lab.netns), node.root) as machine:
        wait_until(lambda: machine.succeeds("grep 'Minion is ready' /var/log/salt/minion"), "the minion")
        yield machine
        lab.evidence(machine.artifacts)


def declare(lab: Lab) -> None:
    """Declare the worker with a longer timeout. What the lab sets for nodes in containers applies only to the controller."""
    master.write_pillar(lab.master, lab.nodes)
    worker.declare(lab)
    declared = merge(*(yaml.safe_load((lab.master.root / path).read_text())["kubernetes_controller"] for path in PILLARS))
    container = {key: declared["worker"].pop(key) for key in ("files", "containerd")}
    own = {"workers": {NAME: ADDRESS}, "worker": {"ready_timeout_s": 600}, "pools": {"controllers": container}}
    lab.master.write(PILLARS[0], f"#!yaml\n{yaml.safe_dump({'kubernetes_controller': merge(declared, own, UNREHEARSED)})}")
    master.declare_workers(lab.master, None)
    lab.master.write("/etc/salt/master.d/emulated.conf", "timeout: 360\ngather_job_timeout: 540\n")


def run(lab: Lab, command: str, *arguments: str) -> str:
    """Run a command of the formula that has to succeed, and return its output."""
    process = lab.salt_run(f"k8s_rollout.{command}", *arguments, check=False, timeout=COMMAND_S)
    print(process.stdout, process.stderr)
    assert process.returncode == 0
    return process.stdout


def field(lab: Lab, name: str, path: str) -> str:
    return lab.kubectl("get", name, f"--output=jsonpath={{{path}}}").stdout


def apply(lab: Lab, version: str, kind: str, name: str, spec: dict) -> None:
    document = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
    lab.kubectl("apply", "--filename=-", input=json.dumps(document))


def container(script: str) -> dict:
    resources = {"limits": {"memory": f"{LIMIT_MIB}Mi"}}
    return {"name": "main", "image": worker.POD_IMAGE, "command": ["sh", "-c", script], "resources": resources}


def run_pod(lab: Lab, name: str, script: str) -> tuple[str, str]:
    """Run a script in a new pod, and return why its container ended, and its log."""
    apply(lab, "v1", "Pod", name, {"restartPolicy": "Never", "containers": [container(script)]})
    try:
        wait_until(lambda: field(lab, f"pod/{name}", ".status.phase") in ("Succeeded", "Failed"), f"the end of the pod {name}")
        return field(lab, f"pod/{name}", ".status.containerStatuses[0].state.terminated.reason"), lab.kubectl("logs", name).stdout
    finally:
        lab.kubectl("delete", "pod", name)


def read_in_pod(lab: Lab, path: str) -> str:
    return lab.kubectl("exec", "deployment/web", "--", "cat", path).stdout.strip()


def assert_service_answers(lab: Lab, machine: Machine) -> None:
    url, port = f"http://{field(lab, 'service/web', '.spec.clusterIP')}/", field(lab, "service/web", ".spec.ports[0].nodePort")
    wait_until(lambda: machine.succeeds(f"curl -fs -m 10 {url}"), "the Service")
    wait_until(lambda: not lab.nodes[0].exec(["curl", "-fs", "-m", "10", url], check=False).returncode, "the tunnel")
    wait_until(lambda: run_pod(lab, "client", "timeout 60 wget -qO- http://web/") == ("Completed", "ok\n"), "the Service's name")
    assert lab.master.exec(["curl", "-fsS", "-m", "60", f"http://{ADDRESS}:{port}/"]).stdout == "ok\n"


def test_machine_has_cgroup_v2_and_apparmor(machine):
    assert machine.run("stat --file-system --format=%T /sys/fs/cgroup").stdout == "cgroup2fs"
    assert machine.run("aa-enabled").stdout == "Yes"


def test_deploy_makes_a_ready_node(lab, machine):
    assert "all nodes but" not in run(lab, "deploy")
    lab.kubectl("wait", "--for=condition=Ready", "--timeout=0", f"node/{NAME}")
    assert "vxlan" in machine.run("ip -details link show flannel.1").stdout
    settings = json.loads(lab.kubectl("get", "--raw", f"/api/v1/nodes/{NAME}/proxy/configz").stdout)["kubeletconfig"]
    assert (settings["failCgroupV1"], settings["failSwapOn"], settings["cgroupDriver"]) == (True, True, "systemd")


def test_pod_is_confined_by_apparmor(lab, machine):
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container(SERVER)]}}
    apply(lab, "apps/v1", "Deployment", "web", {"selector": {"matchLabels": {"app": "web"}}, "template": template})
    lab.kubectl("rollout", "status", "deployment/web", "--timeout=400s")
    assert read_in_pod(lab, "/proc/1/attr/current") == PROFILE


def test_pod_is_killed_at_its_memory_limit(lab, machine):
    assert int(read_in_pod(lab, "/sys/fs/cgroup/memory.max")) == LIMIT_MIB << 20
    # containerd begins to watch a container's memory events only after its start.
    reason, _ = run_pod(lab, "greedy", f"sleep 15; dd if=/dev/zero of=/dev/null bs={2 * LIMIT_MIB}M count=1")
    assert machine.succeeds("dmesg | grep 'CONSTRAINT_MEMCG.*oom_memcg=/kubepods.slice/'")
    assert reason == "OOMKilled"


def test_service_answers(lab, machine):
    apply(
        lab, "v1", "Service", "web", {"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]}
    )
    assert_service_answers(lab, machine)


def test_reboot_brings_pod_and_service_back(lab, machine):
    boot_id = machine.boot_id()
    run(lab, "reboot", NAME, "confirm=True", "timeout_s=1200")
    assert machine.boot_id() != boot_id
    assert_service_answers(lab, machine)
    assert read_in_pod(lab, "/proc/1/attr/current") == PROFILE


def test_limits_hold_after_the_reboot(lab, machine):
    assert machine.run("sysctl --values fs.inotify.max_user_instances").stdout == "8192"
    assert re.search(r"Max open files +\d+ +1048576 ", read_in_pod(lab, "/proc/1/limits"))


def test_network_returns_after_a_power_cut_without_salt(lab, machine):
    lab.master.exec(["systemctl", "stop", "salt-master"])
    try:
        machine.cut_power()
        machine.power_on()
        assert_service_answers(lab, machine)
    finally:
        lab.master.exec(["systemctl", "start", "salt-master"])
    machine.run("systemctl restart salt-minion")
    master.wait_for_minions(lab.master, lab.nodes, 900)
    # The lab's own wait sends pings faster than the emulated minion answers them, so that none is ever in time.
    ping = ["manage.up", f"tgt={NAME}", "timeout=120", "gather_job_timeout=1"]
    wait_until(lambda: NAME in lab.salt_run(*ping, check=False, timeout=COMMAND_S).stdout, "the minion")


def test_nothing_is_left_to_do(lab, machine):
    assert "Nothing to do" in run(lab, "deploy")
    assert "No problems" in run(lab, "status", "timeout_s=120")
    assert machine.apparmor_denials() == []
