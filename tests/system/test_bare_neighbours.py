"""
A cluster that was named as docs/multi-cluster.md says, beside a new one with a worker. Nothing of the first reaches the second.

The tests go on from each other.
"""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml
from kclab import master, worker

from tests.support import TIMEOUT_S
from tests.support.nodes import released, stored
from tests.support.nodes.advice import follow, run
from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, merge

KEY, NEW, RECORDS = "kubernetes_controller", f"{master.HOME}/clusters/new", "/var/log/kubernetes_controller"
SCHEDULE = "/etc/salt/kubernetes_controller_schedule.json"


def on_master(cluster, path):
    return cluster.lab.master.root / path.lstrip("/")


@pytest.fixture(scope="module")
def cluster(bare_shared, code_blocks):
    """The lab's kubectl speaks to the new cluster."""
    lab = bare_shared.lab
    lab.boot_with_mirror(workers=1)
    worker.declare(lab, flannel=False, coredns=False)  # release 1.1.0 reads this pillar, too
    lab.nodes[2].kill()
    (recipe,) = [yaml.safe_load(text)[KEY] for _, text in code_blocks("docs/multi-cluster.md") if "record_dir" in text]
    workers = yaml.safe_load(on_master(bare_shared, "/srv/pillar/workers.sls").read_text())[KEY]
    layers = {"old": {**recipe, "admin": {"kubeconfig": f"{master.PKI}/admin/kubeconfig"}}, "new": workers}
    for (name, layer), node in zip(layers.items(), lab.nodes, strict=False):
        base = yaml.safe_load(master.PILLAR.format(controllers=f"    {node.name}: {node.address}"))[KEY]
        declared = merge(base, {"backups": {"schedule": master.distant_schedule()}}, layer, SHORT_REHEARSAL, NO_SHUTDOWN_DELAY)
        lab.master.write(f"/srv/pillar/clusters/{name}.sls", "#!yaml\n" + yaml.safe_dump({KEY: declared}))
    include = [{f"clusters.{name}": {"key": f"{KEY}_clusters:{name}"}} for name in layers]
    top = {"controller-1": ["clusters.old"], "controller-2": ["clusters.new"], "salt-master_master": ["clusters"]}
    lab.master.write("/srv/pillar/clusters/init.sls", yaml.safe_dump({"include": include}))
    lab.master.write("/srv/pillar/top.sls", yaml.safe_dump({"base": top}))
    try:
        for name in layers:
            assert run(bare_shared, "deploy", name).returncode == 0
        worker.connect(lab)
        yield bare_shared
    finally:
        for directory in (f"{master.HOME}/clusters", "/srv/pillar/clusters", RECORDS):
            shutil.rmtree(on_master(bare_shared, directory), ignore_errors=True)
        on_master(bare_shared, SCHEDULE).unlink(missing_ok=True)
        master.write_pillar(lab.master, lab.nodes)
        lab.boot(workers=0)


def state_of_new(cluster):
    files = {path: path.read_bytes() for path in on_master(cluster, f"{NEW}/pki").rglob("*") if path.is_file()}
    return files, cluster.lab.workers[0].exec(["systemctl", "show", "-p", "MainPID", "kubelet"]).stdout


def renewal(cluster, directory):
    return json.loads(on_master(cluster, f"{directory}/task-renewal.json").read_text())


def test_first_cluster_leaves_the_second_alone(cluster):
    before = state_of_new(cluster)
    for words in (["renew", "old"], ["deploy", "old", "confirm=True"], ["backup", "old"]):
        process = run(cluster, *words)
        assert (process.returncode, "worker-1" in process.stdout) == (0, False)
    assert "belongs to another cluster" in run(cluster, "evict", "worker-1", "cluster=old", "confirm=True").stdout
    assert state_of_new(cluster) == before
    names = stored.unpacked(cluster, on_master(cluster, stored.last_set(cluster)).read_bytes())
    assert any("controller-1" in name for name in names)
    assert [name for name in names if "controller-2" in name or "worker-1" in name] == []
    cluster.kubectl("create", "deployment", "hello", f"--image={worker.POD_IMAGE}")
    cluster.kubectl("rollout", "status", "deployment/hello", f"--timeout={TIMEOUT_S}s")


def test_changelog_repairs_what_the_previous_release_did(cluster):
    authority = cluster.lab.workers[0].root / "etc/kubernetes/ca.crt"
    own = authority.read_text()
    with released.formula(cluster.lab, "1.1.0"):
        run(cluster, "renew", "old", "pillar={kubernetes_controller: {worker: {ready_timeout_s: 10}}}")
    assert authority.read_text() != own
    assert "hosts/controller-2" in follow(cluster, f"ls -d {master.PKI}/kept/*/hosts/*")
    follow(cluster, "salt-run k8s_rollout.deploy new")
    follow(cluster, f"rm -rf {master.PKI}/kept/*/hosts/controller-2 {master.PKI}/kept/*/hosts/worker-1")
    follow(cluster, "salt-run k8s_rollout.deploy old")
    assert authority.read_text() == own
    cluster.kubectl("run", "afterwards", f"--image={worker.POD_IMAGE}")
    cluster.kubectl("wait", "--for=condition=Ready", f"--timeout={TIMEOUT_S}s", "pod/afterwards")
    assert cluster.kubectl("exec", "afterwards", "--", "hostname").stdout == "afterwards\n"
    cluster.kubectl("delete", "pod", "afterwards", "--now")


@pytest.mark.parametrize("typo", ["kubernetes_controler:", f"{KEY}: ["])
def test_typo_prevents_no_renewal(cluster, typo):
    path = on_master(cluster, "/srv/pillar/clusters/old.sls")
    text = path.read_text()
    path.write_text(text.replace(f"{KEY}:", typo, 1))
    try:
        process = run(cluster, "scheduled", "renewal", "--out=json")
    finally:
        path.write_text(text)
    results = {entry["cluster"]: entry["result"] for entry in json.loads(process.stdout)["runs"]}
    assert (process.returncode, results) == (0, {"old": "ok", "new": "ok"})


def test_hang_costs_the_other_no_renewal(cluster):
    machine, before = cluster.lab.master, renewal(cluster, f"{RECORDS}/new")["succeeded"]
    machine.write(SCHEDULE, json.dumps(json.loads(on_master(cluster, SCHEDULE).read_text()) | {"timeout_s": 100}))
    machine.exec(["systemd-run", "--unit=holder", "flock", f"{RECORDS}/running", "sleep", "600"])
    try:
        with ThreadPoolExecutor() as pool:
            future = pool.submit(run, cluster, "scheduled", "renewal")
            cluster.wait_for("the renewal of new", lambda: renewal(cluster, f"{RECORDS}/new")["succeeded"] > before)
    finally:
        machine.exec(["systemctl", "stop", "holder"])
    assert (future.result().returncode, bool(renewal(cluster, RECORDS)["failed"])) == (1, True)


def test_last_worker_is_removed_only_by_name(cluster):
    path = on_master(cluster, "/srv/pillar/clusters/new.sls")
    declared = yaml.safe_load(path.read_text())
    del declared[KEY]["workers"]
    path.write_text("#!yaml\n" + yaml.safe_dump(declared))
    process = run(cluster, "deploy", "new", "confirm=True")
    assert (process.returncode, cluster.kubectl("get", "nodes", "-o", "name").stdout) == (1, "node/worker-1\n")
    refusal = follow(cluster, "! " + process.stdout.partition("To remove them: ")[2].splitlines()[0])
    assert "Deployment default/hello would have no place" in refusal
    cluster.kubectl("delete", "deployment/hello", "--cascade=foreground")
    assert "Removed worker-1." in follow(cluster, refusal.partition("Next: ")[2].splitlines()[0])
    assert cluster.kubectl("get", "nodes", "-o", "name").stdout == ""
