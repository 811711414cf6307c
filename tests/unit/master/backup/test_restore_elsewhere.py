"""Restores onto other controllers than those that had the data, on the simulated cluster."""

import json
import re

import pytest

from tests.support.simulated import operator_machine
from tests.support.simulated.simulation import Machine


@pytest.fixture
def cluster(tmp_path):
    return operator_machine.healthy(tmp_path)


def restore(cluster, source):
    preview = cluster.run("restore", source=source)
    assert preview.errors == []
    token = re.search(r"confirm=(\w+)", preview.text)[1]
    assert (cluster.run("restore", source=source, token=token).errors, cluster.etcd.restore) == ([], token)


def assert_serves_with(cluster, nodes):
    recorded = json.loads((cluster.directory / "cluster.json").read_text())
    assert sorted(cluster.members) == sorted(recorded["members"]) == sorted(recorded["nodes"]) == nodes
    assert all(cluster.serving(node) for node in nodes)
    assert cluster.run("deploy").errors == []


def test_one_machine_that_is_left_serves_alone(cluster):
    cluster.etcd.writes.append(2)
    writes = [*cluster.etcd.writes]
    cluster.machines |= {node: Machine(responds=False) for node in ("c2", "c3")}
    cluster.declare(["c1"])
    restore(cluster, {"from": "c1"})
    assert cluster.etcd.writes == writes
    assert_serves_with(cluster, ["c1"])


def test_backup_is_restored_on_machines_with_other_ids_and_addresses(cluster):
    (backup,) = (cluster.state / "sets").glob("*.tar.age")
    writes, nodes = [*cluster.etcd.writes], ["c4", "c5", "c6"]
    cluster.machines |= {node: Machine(responds=False) for node in cluster.nodes}
    cluster.directory.rename(cluster.directory.with_name("lost"))
    cluster.directory.mkdir()
    cluster.declare(nodes)
    restore(cluster, {"file": str(backup)})
    assert cluster.etcd.writes == writes
    assert_serves_with(cluster, nodes)
