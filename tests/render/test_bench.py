"""The benchmark's floor is rendered by the formula's own modules: what these ask of each other has to be there for it, too."""

import subprocess
from types import SimpleNamespace

import pytest
import yaml

from tests.bench import floor, speed


def test_the_floor_renders_scripts_that_bash_can_read(tmp_path):
    nodes = [SimpleNamespace(name=f"controller-{i}", address=f"10.8.0.10{i}") for i in (1, 2, 3)]
    written = {}
    floor.master.write_pillar(
        SimpleNamespace(root=tmp_path / "master", write=lambda path, text: written.update({path: text})), nodes
    )
    formula = floor.Formula(yaml.safe_load(written["/srv/pillar/kubernetes_controller.sls"])["kubernetes_controller"])
    scripts = [floor._pki(formula, formula.cluster())]
    scripts += [floor._node(formula, formula.node(node.name, node.address), first=node is nodes[0]) for node in nodes]
    for script in scripts:
        read = subprocess.run(["bash", "-n"], input=script, capture_output=True, text=True, check=False)
        assert (read.returncode, read.stderr) == (0, "")


def test_speed_table_ratios():
    seconds = {
        "floor": {"nop": [2, 9, 1], "nop-large": [3], "rollout": [10]},
        "release": {"deploy": [12], "deploy-large": [30], "rollout": [27], "silent": [55]},
        "tree": {"deploy": [5], "rollout": []},
    }
    samples = {
        contender: {work: [{"seconds": value} for value in values] for work, values in works.items()}
        for contender, works in seconds.items()
    }
    table = speed.summarize(samples, ["noop", "rollout", "growth", "silent"])
    assert [[tuple(line[contender].values()) for contender in speed.CONTENDERS] for line in table] == [
        [(2, None), (12, 6), (5, 2.5)],
        [(2, None), (None, None), (None, None)],
        [(2, None), (None, None), (None, None)],
        [(10, None), (27, 2.7), (None, None)],
        [(3, 1.5), (30, 2.5), (None, None)],
        [(None, None), (55, None), (None, None)],
    ]


@pytest.mark.parametrize(
    ("restarted", "accepted"),
    [
        ([], False),
        (["kube-apiserver"], True),
        (["kube-apiserver", "etcd"], False),
        (["kube-apiserver", "kube-controller-manager"], False),
        (["kube-apiserver", "kube-scheduler"], True),  # it has lost its lease
    ],
)
def test_speed_sample_needs_the_expected_restarts(monkeypatch, restarted, accepted):
    node = SimpleNamespace(name="controller-1", cgroup=SimpleNamespace(directories=[]))
    pids = {(node.name, name): "1" for name in speed.COMPONENTS}
    monkeypatch.setattr(speed, "running_processes", lambda lab: dict(pids))
    monkeypatch.setattr(speed.Cluster, "lost_lease", lambda self, node, component, properties: component == "kube-scheduler")
    bench = speed.Bench(SimpleNamespace(nodes=[node], master=node), options=None)
    with bench.keep_going("tree"), bench.timed("tree", "flag", restarts=["kube-apiserver"]):
        pids.update({(node.name, name): "2" for name in restarted})
    assert (bool(bench.samples["tree"]), not bench.errors) == (accepted, accepted)
