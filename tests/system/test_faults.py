"""
The fault matrix: whatever is put into the next configuration, or breaks meanwhile, what works goes on serving.

The rows are in ``faults/table.py``; test_faults_chained.py runs the rest. CI runs those that tests/scenarios.txt names.
"""

import pytest

from tests.support.nodes.faults import inject, trial
from tests.support.nodes.faults.judge import Witness
from tests.support.nodes.faults.table import REFUSED, SURVIVED


@pytest.fixture(scope="module")
def witness(cluster):
    witness = Witness(cluster)
    yield witness
    witness.undo()


@pytest.fixture
def world(cluster, witness, new_authority):
    yield inject.World(cluster, witness, new_authority, None)
    cluster.pillar(None)


@pytest.mark.parametrize("fault", REFUSED, ids=lambda fault: fault.name)
def test_a_refused_fault_restarts_nothing(world, fault):
    """The next test checks the health, and a correct run, after all of these."""
    trial.attempt(world, fault, check_health=False)


@pytest.mark.parametrize("fault", SURVIVED, ids=lambda fault: fault.name)
def test_a_fault_ends_in_old_or_new_serving(world, fault):
    cluster, target = world.cluster, "controller-*" if fault.nodes > 1 else world.node.name
    try:
        trial.attempt(world, fault)
    except BaseException:
        cluster.pillar(None)
        cluster.apply()  # so that the next fault meets the cluster as it was
        raise
    cluster.pillar(None)
    for component in fault.touched:  # so that the next test of the same fault finds none of it
        cluster.salt("k8s_component.retry", component, target=target)
    for answer in cluster.apply(target=target).values():
        assert answer.ok, answer.failures
        assert [name for name in answer.changes if name.endswith("runs as declared")] == []
    world.judge.new_serves(set())
