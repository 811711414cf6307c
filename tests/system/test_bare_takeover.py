"""
Each release builds a cluster and leaves a CA rotation unfinished. From 1.0.0 on, it also leaves encrypted backups and an
unfinished reboot, from 1.1.0 on a worker with a pod, and from 1.2.0 on two such workers. Then the formula is updated as
docs/upgrade.md says.

The tests of a release run in order on its cluster.
"""

import hashlib
import json
import re
import shutil
import time
from types import SimpleNamespace

import pytest
import yaml
from kclab import master as lab_master
from kclab import packages, tasks, worker

from tests.support import TIMEOUT_S
from tests.support.interface import numbers
from tests.support.nodes import firewall, new_master, saved
from tests.support.nodes.kubelets import once
from tests.support.nodes.released import DESTINATION, IDENTITY, PKI, RECORDS, RELEASES, install, uninstall
from tests.support.nodes.stored import last_set
from tests.support.nodes.two_workers import IMPATIENT, write_patch
from tests.support.nodes.variants import SHORT_REHEARSAL

# What the first rollout after the update may change of a component, and what it restarts on a worker. The upgrade steps in
# CHANGELOG.md must announce both. A release that is not listed gets only the NEW_DEFAULTS, and no update restarts a pod.
NEW_DEFAULTS = {"etcd": {"flags", "files", "unit"}, "kube-apiserver": {"flags", "files"}}
ANNOUNCED = dict.fromkeys(("0.2.0", "1.0.0", "1.1.0", "1.1.1"), {"unit"}) | {"0.1.0": {"unit", "flags", "files"}}
UNITS = ("containerd", "kubelet", "kube-proxy")
ANNOUNCED_ON_WORKERS = dict.fromkeys(("1.1.0", "1.1.1"), (UNITS, "restart (containerd@unit.conf, kubelet.service, kubelet.yaml)"))
# With the oldest releases, three controllers show that old and new generations serve side by side.
# The newest comes first: pytest groups tests by a case's index, which has to be the same in each selection of ``since``.
CASES = [(version, 3 if version.startswith("0.") else 1) for version in reversed(RELEASES)]
INTRODUCED = {
    "k8s_health.metrics": "0.2.0",
    "k8s_rollout.backup": "0.2.0",
    "k8s_rollout.drill": "1.0.0",
    "k8s_rollout.reboot": "1.0.0",
    "k8s_rollout.adopt": "1.1.0",
    "k8s_rollout.rehearse": "1.2.0",
}
OLD_KUBECONFIG = "root/old-kubeconfig"
HOME = "/var/lib/kubernetes"


def salt_run(cluster, *args, statuses=(0,)):
    process = cluster.orchestrate(*args, sls=[])
    assert process.returncode in statuses
    return process.stdout


def salt_run_json(cluster, *args, **options):
    stdout = salt_run(cluster, "--out=json", *args, **options)
    return json.loads(stdout[re.search(r"^[{\[]", stdout, re.M).start() :])


def call(cluster, *args):
    return cluster.salt(*args, target="controller-1")["controller-1"]


def field_paths(document, prefix=""):
    """Return the paths of all fields of a JSON document, such as ``rows.to.release``."""
    if isinstance(document, list):
        return {path for item in document for path in field_paths(item, prefix)}
    fields = document.items() if isinstance(document, dict) else ()
    return {path for name, value in fields for path in (prefix + name, *field_paths(value, f"{prefix}{name}."))}


def metric_labels(cluster):
    lines = [line for line in call(cluster, "k8s_health.metrics").splitlines() if not line.startswith("#")]
    return {(re.match(r"\w+", line)[0], label) for line in lines for label in ("", *re.findall(r'(\w+)="', line))}


def sha256(path):
    return hashlib.sha256(path.read_bytes()).hexdigest()


def private_keys(cluster):
    directory = cluster.lab.master.root / PKI[1:]
    patterns = ("authorities/*.key", "shared/*.key", "shared/encryption-*")
    return {path.name: sha256(path) for pattern in patterns for path in directory.glob(pattern)}


def declare_backups(cluster):
    master = cluster.lab.master
    packages.offer(cluster.lab, ["age", "rclone"])
    new_master.run(master, "apt-get -qq update && apt-get -qqy --no-install-recommends install age rclone")
    master.exec(["age-keygen", "-o", IDENTITY])
    recipient = master.exec(["age-keygen", "-y", IDENTITY]).stdout.strip()
    for node in (master, *cluster.nodes):
        node.exec(["mkdir", "-p", DESTINATION])
    schedule = time.strftime("%a %H:%M", time.gmtime(time.time() + 3 * saved.MAX_AGE_S))  # not while this cluster is used
    cluster.pillar({"backups": {"schedule": schedule, "recipients": [recipient], "destination": DESTINATION}, **SHORT_REHEARSAL})


def run_timer(cluster):
    """Return the name of the backup that the timer's service made."""
    node, master = cluster.nodes[0], cluster.lab.master
    before = set((node.root / DESTINATION[1:]).glob("kubernetes-*.tar.age"))
    process = node.exec(["systemctl", "start", "kubernetes-backup.service"], check=False)
    assert process.returncode == 0, node.exec(["journalctl", "-u", "kubernetes-backup", "-n", "30"]).stdout
    (path,) = set((node.root / DESTINATION[1:]).glob("kubernetes-*.tar.age")) - before
    name = path.name.partition(".")[0]
    for file in path.parent.glob(f"{name}.*"):  # the nodes of the lab share no mount
        shutil.copy(file, master.root / DESTINATION[1:])
    return name


def list_backups(cluster):
    """Return {(name, location): copy}."""
    return {(copy["name"], copy["location"]): copy for copy in salt_run_json(cluster, "k8s_rollout.backups")["backups"]}


def make_backups(old):
    """Let the master and the timer make one each, and prove that of the master."""
    cluster = old.cluster
    with open(cluster.lab.master.root / IDENTITY[1:], "a") as identity:
        print(re.search(r"# signer: [^\s`]+", salt_run(cluster, "k8s_rollout.backups"))[0], file=identity)
    old.backup = salt_run_json(cluster, "k8s_rollout.backup")["backup"]
    salt_run(cluster, "k8s_rollout.drill", f"identity={IDENTITY}")
    old.scheduled = run_timer(cluster)


def boot_id(node):
    return node.exec(["cat", "/proc/sys/kernel/random/boot_id"]).stdout


def interrupt_reboot(cluster):
    """The first controller reboots, and the command gives up on it."""
    node = cluster.nodes[0]
    before = boot_id(node)
    node.exec(["systemctl", "disable", "salt-minion"])
    salt_run(cluster, "k8s_rollout.reboot", f"nodes={node.name}", "timeout_s=1", "confirm=True", statuses=(1,))
    cluster.wait_for("the API server", lambda: cluster.get(node, "/readyz")[0] == 200)
    assert boot_id(node) != before
    node.exec(["systemctl", "enable", "--now", "salt-minion"])
    lab_master.wait_for_minions(cluster.lab.master, [node], 120)


def containers(cluster):
    """Return the containers of all pods, as the kubelets report them."""
    pods = json.loads(cluster.kubectl("get", "pods", "--all-namespaces", "-o", "json").stdout)["items"]
    return {
        (pod["metadata"]["uid"], status.get("containerID")): (status["restartCount"], status["state"].get("running"))
        for pod in pods
        for status in pod["status"].get("containerStatuses", ())
    }


def worker_processes(cluster):
    """Return {(worker, unit or "pods"): its processes}, as the machine itself knows them. A kubelet reports a restart later."""
    processes = {}
    for node in cluster.lab.workers:
        for unit in UNITS:
            shown = node.exec(["systemctl", "show", f"{unit}.service", "-p", "MainPID,ExecMainStartTimestampMonotonic"]).stdout
            assert "MainPID=0" not in shown.split(), f"{unit} does not run on {node.name}"
            processes[node.name, unit] = shown
        tasks = node.exec(["ctr", "--namespace=k8s.io", "tasks", "list"]).stdout.splitlines()
        processes[node.name, "pods"] = sorted(task.split() for task in tasks if "RUNNING" in task)
        assert processes[node.name, "pods"], f"no pod runs on {node.name}"
    return processes


def restarted_on_workers(cluster, before):
    return {place for place, processes in worker_processes(cluster).items() if processes != before[place]}


def case_id(case):
    return "{}-{}".format(*case)


def has(version, command):
    return numbers(version) >= numbers(INTRODUCED[command])


def since(command):
    """Run a test only for the releases that have this command."""
    cases = [case for case in CASES if has(case[0], command)]
    return pytest.mark.parametrize("old", cases, ids=case_id, indirect=True, scope="module")


def use_release(cluster, version):
    """Let a release build and use a cluster, and return what it has reported."""
    lab, release = cluster.lab, RELEASES[version]
    workers = 2 if "pools" in release["pillar"] else int("workers" in release["pillar"])
    kubeconfig = lab.master.root / lab_master.KUBECONFIG[1:]
    lab.boot_with_mirror(workers=workers)
    if workers:
        worker.declare(lab, flannel=False, coredns=False)
    install(lab, release, cluster.nodes)
    old = SimpleNamespace(
        cluster=cluster, target=f"controller-[1-{len(cluster.nodes)}]", version=version, backup=None, metrics=set()
    )
    old.is_encrypted = has(version, "k8s_rollout.drill")
    if old.is_encrypted:
        declare_backups(cluster)
    old.deploy = salt_run_json(cluster, "k8s_rollout.deploy")
    old.first_record = min((lab.master.root / RECORDS[1:]).glob("rollout-*.json")).stem
    shutil.copy(kubeconfig, lab.master.root / OLD_KUBECONFIG)
    cluster.kubectl("create", "secret", "generic", "precious", "--from-literal=word=sesame")
    if workers:
        worker.connect(lab)
        cluster.kubectl("create", "deployment", "hello", f"--image={worker.POD_IMAGE}", f"--replicas={workers}")
        cluster.kubectl("rollout", "status", "deployment/hello", f"--timeout={TIMEOUT_S}s")
    if old.is_encrypted:
        make_backups(old)
    elif has(version, "k8s_rollout.backup"):
        salt_run(cluster, "k8s_rollout.backup")
        old.backup = last_set(cluster)
    if has(version, "k8s_health.metrics"):
        old.metrics = metric_labels(cluster)
    old.health = call(cluster, "k8s_health.status")
    old.rotation = salt_run_json(cluster, "k8s_rollout.rotate_ca", "front-proxy", "trust")
    old.copies = list_backups(cluster) if old.is_encrypted else {}
    return {name: value for name, value in vars(old).items() if name != "cluster"}


def running_containers(cluster):
    """Return the containers once all pods have started again after the boot."""
    pods = json.loads(cluster.kubectl("get", "pods", "--all-namespaces", "-o", "json").stdout)["items"]
    statuses = [status for pod in pods for status in pod["status"]["containerStatuses"]]
    return all(status["ready"] and status["restartCount"] for status in statuses) and containers(cluster)


@pytest.fixture(scope="module", params=CASES, ids=case_id)
def old(request, replaceable):
    """What the release left behind. The master has the checkout again, and nothing of that has run yet."""
    (version, size), lab = request.param, replaceable.lab

    class Controllers(type(replaceable)):
        nodes = lab.nodes[:size]

    cluster = Controllers(lab)
    try:
        old = SimpleNamespace(cluster=cluster, **saved.boot(lab, f"release-{version}", lambda: use_release(cluster, version)))
        cluster.wait_until_settled()
        if has(version, "k8s_rollout.reboot"):  # not saved, because its confirmation lasts only an hour
            interrupt_reboot(cluster)
        old.last = json.loads((lab.master.root / RECORDS[1:] / "last.json").read_text())
        old.token, old.boot_id = cluster.token(), boot_id(cluster.nodes[0])
        old.containers = cluster.wait_for("the pods", lambda: running_containers(cluster)) if lab.workers else {}
        old.worker_processes = worker_processes(cluster)
        old.keys, old.processes = private_keys(cluster), cluster.processes()
        lab_master.link_formula(lab.master)
        yield old
    finally:
        uninstall(lab)


@pytest.fixture(scope="module")
def deploy(old):
    """The record of the first rollout after the update."""
    tasks.install(old.cluster.lab.master)
    salt_run(old.cluster, "k8s_rollout.plan", statuses=(0, 2))
    return salt_run_json(old.cluster, "k8s_rollout.deploy")


def test_old_records_open(old):
    last = salt_run_json(old.cluster, "k8s_rollout.last", statuses=(old.last["retcode"],))
    assert {field: last[field] for field in old.last} == old.last

    salt_run(old.cluster, "k8s_rollout.report", old.first_record, "/root/report.html")
    page = (old.cluster.lab.master.root / "root/report.html").read_text()
    assert len(old.deploy["rows"]) == 4 * len(old.cluster.nodes) + len(old.cluster.lab.workers)
    assert [row for row in old.deploy["rows"] if row["node"] not in page or row["component"] not in page] == []


@since("k8s_rollout.drill")
def test_renewal_before_the_first_deploy_applies_no_pending_edit(old):
    cluster, master, node = old.cluster, old.cluster.lab.master, old.cluster.nodes[0]
    overlay = master.root / "srv/pillar/overlay.sls"
    text, serial = overlay.read_text(), cluster.serial(node, 10259)
    edits = {
        "scheduler": {"settings": {"v": 7}},
        "objects": {"pending": {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "pending"}}},
        "worker": {"files": {"kubelet.yaml": {"maxPods": 77}}},
    }
    cluster.pillar({**yaml.safe_load(text)["kubernetes_controller"], **edits})
    (master.root / PKI[1:] / "hosts" / node.name / "kubernetes_controller_pki/scheduler-server.key").unlink()
    try:
        salt_run(cluster, "k8s_rollout.scheduled", "renewal")
    finally:
        overlay.write_text(text)
    assert cluster.serial(node, 10259) != serial
    assert cluster.renewed(old.processes) == {(node.name, "kube-scheduler")}
    assert "--v=7" not in node.exec(["pgrep", "-af", "kube-scheduler"]).stdout
    assert not cluster.kubectl("get", "namespace", "pending", "--ignore-not-found").stdout
    assert restarted_on_workers(cluster, old.worker_processes) == set()
    old.processes = cluster.processes()


def test_deploy_restarts_only_what_is_announced(old, deploy):
    rows = [row for row in deploy["rows"] if row["process"] and row["component"] != "kubelet"]
    for row in rows:
        reasons = set(row["changes"]) & {"release", "unit", "flags", "files", "damage"}
        assert reasons and reasons <= ANNOUNCED.get(old.version, set()) | NEW_DEFAULTS.get(row["component"], set()), row
    restarted = {(row["node"], row["component"]) for row in rows}
    assert restarted >= {(node.name, name) for node in old.cluster.nodes for name in NEW_DEFAULTS}
    assert sorted((row["node"], row["component"]) for row in rows) == sorted(old.cluster.renewed(old.processes))  # each once
    assert private_keys(old.cluster) == old.keys
    salt_run(old.cluster, "k8s_rollout.plan")  # status 0: nothing is left to do


@since("k8s_rollout.adopt")
def test_workers_restart_only_what_is_announced_and_no_pod(old, deploy):
    (units, action), workers = ANNOUNCED_ON_WORKERS.get(old.version, ((), "")), [node.name for node in old.cluster.lab.workers]
    assert restarted_on_workers(old.cluster, old.worker_processes) == {(name, unit) for name in workers for unit in units}
    assert containers(old.cluster) == old.containers
    reported = {row["node"]: row["process"] for row in deploy["rows"] if row["component"] == "kubelet" and row["process"]}
    assert reported == dict.fromkeys(workers if units else (), action)


@since("k8s_rollout.adopt")
def test_status_knows_workers_and_tasks(old, deploy):
    record = salt_run_json(old.cluster, "k8s_rollout.status", "timeout_s=120", statuses=(1,))
    assert [problem["cause"] for problem in record["problems"]] == ["OperationUnfinished"]  # the reboot
    assert all(record["status"]["kubelets"][node.name]["ready"] for node in old.cluster.lab.workers)
    assert record["status"]["tasks"]["drill"]["succeeded"]


def test_data_and_credentials_work(old, deploy):
    for node in old.cluster.nodes:
        options = ["--kubeconfig", str(old.cluster.lab.master.root / OLD_KUBECONFIG), "--server", f"https://{node.address}:6443"]
        secret = old.cluster.kubectl(*options, "get", "secret", "precious", "-o", "go-template={{.data.word | base64decode}}")
        assert secret.stdout == "sesame"
        assert old.cluster.get(node, "/api", "-H", f"Authorization: Bearer {old.token}")[0] == 200


def test_output_keeps_its_fields(old, deploy):
    status, health = old.cluster.health(old.target)
    assert status == 0, health
    assert set(old.health) <= set(health["controller-1"])
    # Only a first rollout says how to use the cluster, and only one that changes nodes has waves.
    assert set(old.deploy) - {"summary", "rolls", "waves", "set_aside"} <= set(deploy)
    assert field_paths(old.deploy["steps"]) <= field_paths(deploy["steps"])
    assert old.metrics <= metric_labels(old.cluster)


@since("k8s_rollout.backup")
def test_backup_passes_its_trial(old, deploy):
    output = salt_run(old.cluster, "k8s_rollout.restore", old.backup, *[f"identity={IDENTITY}"] * old.is_encrypted)
    assert "passed its rehearsal" in output
    assert "confirm=" in output


@since("k8s_rollout.backup")
def test_objects_are_extracted_from_its_backup(old, deploy):
    path = old.cluster.lab.master.root / "root/extracted.yaml"
    path.unlink(missing_ok=True)
    words = [old.backup, "name=precious", f"output=/root/{path.name}", *[f"identity={IDENTITY}"] * old.is_encrypted]
    salt_run(old.cluster, "k8s_rollout.extract", *words)
    assert [document["data"] for document in yaml.safe_load_all(path.read_text())] == [{"word": "c2VzYW1l"}]


@since("k8s_rollout.drill")
def test_backups_are_listed_and_go_on(old, deploy):
    assert {(old.scheduled, "controller-1"), (old.scheduled, "destination")} <= set(old.copies)
    assert any(copy["proven"] for copy in old.copies.values())
    name = run_timer(old.cluster)
    copies = list_backups(old.cluster)
    for place, copy in old.copies.items():
        fields = set(copy) - {"made"}
        assert {field: copies[place][field] for field in fields} == {field: copy[field] for field in fields}
    assert [copies[name, location]["complete"] for location in ("controller-1", "destination")] == [True, True]

    salt_run(old.cluster, "k8s_rollout.drill", old.scheduled, f"identity={IDENTITY}")
    assert list_backups(old.cluster)[old.scheduled, "destination"]["proven"]


@since("k8s_rollout.reboot")
def test_reboot_resumes(old, deploy):
    node = old.cluster.nodes[0]
    salt_run(old.cluster, "k8s_rollout.reboot", f"nodes={node.name}", "confirm=True")
    assert boot_id(node) == old.boot_id


@since("k8s_rollout.rehearse")
def test_next_change_of_the_kubelets_keeps_containerd_and_pods(old, deploy):
    before, change = worker_processes(old.cluster), {"worker": {"files": {"kubelet.yaml": {"maxPods": 200}}}}
    for arguments in ([f"pillar={json.dumps({'kubernetes_controller': change})}"], []):  # and back to the release's generation
        salt_run(old.cluster, "k8s_rollout.deploy", *arguments)
    units = {(node.name, unit) for node in old.cluster.lab.workers for unit in ("kubelet", "kube-proxy")}
    assert restarted_on_workers(old.cluster, before) == units


@since("k8s_rollout.rehearse")
def test_patch_that_cuts_off_the_pods_of_a_foreign_network_reaches_one_node(old, deploy):
    cluster, arguments = old.cluster, ["worker-*", "sls=patch", "if_required=True", "confirm=True"]
    write_patch(cluster, firewall.DROP)
    output = salt_run(cluster, "k8s_rollout.reboot", *arguments, once(**IMPATIENT), statuses=(1,))
    assert "worker-1: its pods reach no pod on another node" in output.partition("FAILED")[2]
    assert firewall.dropping(cluster) == ["worker-1"]
    write_patch(cluster, firewall.REMOVE)
    salt_run(cluster, "k8s_rollout.reboot", *arguments)
    assert firewall.dropping(cluster) == []


def test_rotation_resumes(old, deploy):
    authorities = old.cluster.lab.master.root / PKI[1:] / "authorities"
    next_ca = (authorities / "front-proxy-ca.next.crt").read_text()
    record = salt_run_json(old.cluster, "k8s_rollout.rotate_ca", "front-proxy")
    fields = {path for path in field_paths(old.rotation["rows"]) if not path.startswith("changes.files.")}  # those are names
    assert fields <= field_paths(record["rows"])
    assert (authorities / "front-proxy-ca.crt").read_text() == next_ca
    for node in old.cluster.nodes:
        assert node.exec(["cat", f"{HOME}/live/front-proxy-ca.crt"]).stdout == next_ca
    status, health = old.cluster.health(old.target)
    assert status == 0, health

    archived = salt_run_json(old.cluster, "salt.cmd", "k8s_archive.listed", PKI, "authorities/front-proxy-ca.key")
    assert old.keys["front-proxy-ca.key"] in [sha256(old.cluster.lab.master.root / path[1:]) for path in archived]
