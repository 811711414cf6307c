"""The master goes on signing after an update of the formula, although no deploy has reached the controllers yet."""

import pytest

from k8s_core.errors import FormulaError
from k8s_core.master.minions.formula import Formula
from k8s_core.master.pki import signer

WAITING = "k8s_api.waiting_requests"


@pytest.fixture
def synced(minions, monkeypatch):
    synced = []
    monkeypatch.setattr(Formula, "install", lambda self, transport, nodes: synced.extend(nodes))
    minions.functions[WAITING] = lambda node: [] if node in synced else "'k8s_api.run' is not available."
    return synced


@pytest.fixture
def sign(new_run):
    run = new_run({"pki": {"authorities": {"signer": {"key_on_nodes": False}}}})
    return lambda test: signer.run(run.transport, run.declaration.formula, run.config, test)


def test_controller_gets_the_modules_that_it_lacks(sign, synced):
    assert (sign(test=False), synced) == ([], ["controller-1"])


def test_dry_run_names_the_sync_and_installs_nothing(sign, synced):
    with pytest.raises(FormulaError, match="salt -L controller-1 saltutil.sync_all"):
        sign(test=True)
    assert synced == []
