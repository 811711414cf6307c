"""
Two clusters on one salt-master, of one controller each: what happens to one is no matter of the other.

The tests go on from each other, on one lab.
"""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
import yaml
from kclab import master

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes.stored import unpacked

HOME = master.HOME.lstrip("/")
CLUSTERS = {"eu": "controller-1", "us": "controller-2"}
INCLUDE = [{f"clusters.{name}": {"key": f"kubernetes_controller_clusters:{name}"}} for name in CLUSTERS]


class Fleet:
    """The clusters, and what an operator of them does."""

    def __init__(self, cluster):
        self.all, self.lab = cluster, cluster.lab
        self.root, self.schedule = self.lab.master.root, master.distant_schedule()
        top = {minion: [f"clusters.{name}"] for name, minion in CLUSTERS.items()} | {"salt-master_master": ["clusters"]}
        self.lab.master.write("/srv/pillar/top.sls", yaml.safe_dump({"base": top}))
        for name in CLUSTERS:
            self.declare(name)
        self.lab.master.write("/srv/pillar/clusters/init.sls", yaml.safe_dump({"include": INCLUDE}))

    def declare(self, name, controllers=(), **more):
        """Write the pillar of a cluster: that of the lab for its own controller, and ``more`` over it."""
        nodes = [self.lab.node(minion) for minion in (CLUSTERS[name], *controllers)]
        text = master.PILLAR.format(controllers="\n".join(f"    {node.name}: {node.address}" for node in nodes))
        declared = yaml.safe_load(text)["kubernetes_controller"]
        del declared["admin"]
        declared["backups"] = {"schedule": self.schedule}
        self.lab.master.write(f"/srv/pillar/clusters/{name}.sls", yaml.safe_dump({"kubernetes_controller": {**declared, **more}}))

    def run(self, command, *words):
        """Run a command of the runner; return exit status and output."""
        done = self.lab.salt_run(f"k8s_rollout.{command}", *words, check=False, timeout=COMMAND_TIMEOUT_S)
        print(f"{command} {words}: {done.returncode}\n{done.stdout[-4000:]}{done.stderr[-2000:]}")
        return done.returncode, done.stdout

    def runs(self, name):
        """Return what runs on the controller of a cluster, as ``Cluster.processes`` does."""
        return {place: facts for place, facts in self.all.processes().items() if place[0] == CLUSTERS[name]}

    def records(self, name):
        return len(list((self.root / f"var/log/kubernetes_controller/{name}").glob("rollout-*.json")))


@pytest.fixture(scope="module")
def fleet(bare_shared):
    yield Fleet(bare_shared)
    shutil.rmtree(bare_shared.lab.master.root / HOME / "clusters")
    shutil.rmtree(bare_shared.lab.master.root / "srv/pillar/clusters")
    master.write_pillar(bare_shared.lab.master, bare_shared.nodes)


def test_both_are_founded_at_the_same_time_each_with_its_own_keys(fleet):
    status, said = fleet.run("fleet", "at_once=2")
    assert status == 0, said
    assert [line.split()[1:] for line in said.splitlines()[:2]] == [["eu", "starts"], ["us", "starts"]]
    for name, minion in CLUSTERS.items():
        assert fleet.all.health(minion)[0] == 0
        assert (fleet.root / HOME / f"clusters/{name}/pki/admin/kubeconfig").exists()
        assert fleet.records(name) == 1
    own = {name: (fleet.root / HOME / f"clusters/{name}/pki/authorities/kubernetes-ca.crt").read_text() for name in CLUSTERS}
    assert own["eu"] != own["us"]
    assert sorted(path.name for path in (fleet.root / HOME).iterdir()) == ["backup.key", "backup.key.stored", "clusters", "pki"]
    assert [path.name for path in (fleet.root / HOME / "pki").iterdir()] == ["hosts"]


def test_status_has_a_line_for_each_cluster(fleet):
    fleet.all.wait_for("no problem", lambda: not fleet.run("status", "timeout_s=120")[0])
    node = fleet.lab.node(CLUSTERS["us"])
    node.exec(["systemctl", "stop", "kube-scheduler"])
    try:
        status, output = fleet.run("status", "timeout_s=120")
    finally:
        node.exec(["systemctl", "start", "kube-scheduler"])
    assert status == 1
    assert [line.split()[0] for line in output.splitlines()] == ["CLUSTER", "eu", "us", "Next:"]
    assert output.splitlines()[-1] == "Next: salt-run k8s_rollout.status us"
    fleet.all.wait_for("health", lambda: not fleet.all.health(node.name)[0])


def test_while_one_is_refused_the_other_one_is_rolled_out(fleet):
    fleet.declare("eu", scheduler={"settings": {"v": 3}})
    fleet.declare("us", apiserver={"settings": {"no-such-flag": 1}})
    before = {name: fleet.runs(name) for name in CLUSTERS}
    with ThreadPoolExecutor() as pool:
        (good, changed), (bad, refused) = pool.map(lambda name: fleet.run("deploy", name), CLUSTERS)
    assert (good, bad) == (0, 1)
    assert "1 component changed" in changed
    assert "no-such-flag" in refused and "no-such-flag" not in changed
    assert "controller-2" not in changed and "controller-1" not in refused
    after = fleet.runs("eu")
    assert [name for (_, name) in after if after[CLUSTERS["eu"], name] != before["eu"][CLUSTERS["eu"], name]] == [
        "kube-scheduler"
    ]
    assert fleet.runs("us") == before["us"]
    assert fleet.run("last", "eu")[0] == 0
    assert fleet.run("last", "us")[0] == 1


def test_after_a_cluster_that_fails_no_other_one_is_begun(fleet):
    before = fleet.records("eu")
    status, said = fleet.run("fleet", "us,eu")
    assert status == 1
    assert "\n  Next: salt-run k8s_rollout.last us\n" in said
    assert said.splitlines()[-1] == "Not started: eu"
    assert fleet.records("eu") == before


def test_without_a_name_nothing_is_done_whatever_is_asked(fleet):
    for words in (["deploy"], ["backup"], ["rotate_ca", "all"], ["last"], ["emergency_kubeconfig"], ["deploy", "uk"]):
        status, said = fleet.run(*words)
        assert status == 1
        assert "This master has eu, us: add `cluster=eu`" in said
    done = fleet.all.orchestrate()
    assert done.returncode == 1
    assert "This master has eu, us" in done.stdout


def test_all_steps_of_a_command_are_for_the_cluster_that_it_names(fleet):
    """A rotation applies other orchestrations within its own, and a schedule has the name in its pillar."""
    assert fleet.run("rotate_issuer", "eu")[0] == 0
    renew = ["state.orchestrate", "kubernetes_controller.orchestrate.renew"]
    done = fleet.all.orchestrate(f"pillar={json.dumps({'scheduled': True, 'kubernetes_controller_cluster': 'eu'})}", sls=renew)
    assert done.returncode == 0, done.stdout
    assert fleet.run("backup", "eu")[0] == 0
    (path,) = (fleet.root / HOME / "clusters/eu/backups").glob("*.tar.age")
    declared = yaml.safe_load(unpacked(fleet.all, path.read_bytes())["pillar.sls"])["kubernetes_controller"]
    assert list(declared["controllers"]) == ["controller-1"]
    status, said = fleet.run("worker", "worker-9", "10.8.0.209", "cluster=eu")
    assert status == 0, said
    assert f"/{HOME}/clusters/eu/pki/hosts/worker-9/kubernetes_worker" in said
    assert (fleet.root / HOME / "pki/hosts/worker-9").is_symlink()


def test_a_minion_in_two_clusters_is_refused_for_both(fleet):
    fleet.declare("us", controllers=["controller-1"])
    for name in CLUSTERS:
        status, said = fleet.run("plan", name)
        assert status == 1
        assert "controller-1 is a controller of " in said
    fleet.declare("us")
    status, said = fleet.run("plan", "us")
    assert status == 0, said
