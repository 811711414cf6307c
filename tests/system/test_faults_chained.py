"""The rows of the fault matrix that go on from each other: each is the correct rollout after the one before."""

import contextlib

import pytest

from tests.support.nodes.faults import inject, trial
from tests.support.nodes.faults.judge import Witness
from tests.support.nodes.faults.table import CHAINED


@pytest.fixture(scope="module")
def world(disposable_shared, new_authority):
    with contextlib.ExitStack() as lasting:
        yield inject.World(disposable_shared, Witness(disposable_shared), new_authority, lasting)


@pytest.mark.parametrize("fault", CHAINED, ids=lambda fault: fault.name)
def test_a_fault_ends_in_old_or_new_serving(world, fault):
    trial.attempt(world, fault)
