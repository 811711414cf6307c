"""A job imports only the part of the core that its module needs, on a minion that has all of it."""

import contextlib

import pytest

from tests.support import ROOT, forked_job

# What only controllers and the master need: the master's code, the control plane's, and the resolution of a pillar.
NOT_FOR_WORKERS = (
    *("k8s_core.master", "k8s_core.machine.backup", "k8s_core.machine.preflight", "k8s_core.machine.rehearsal"),
    *("k8s_core.machine.rollout", "k8s_core.machine.clients.etcdctl", "k8s_core.model.config.resolve"),
)


@pytest.fixture(scope="module")
def minion(tmp_path_factory):
    with contextlib.closing(forked_job.Parent(forked_job.install(ROOT, tmp_path_factory.mktemp("extmods")))) as parent:
        yield parent


def test_a_workers_job_imports_no_code_of_the_master_or_the_control_plane(minion):
    modules = minion.load("k8s_node.run").modules
    assert "k8s_core.machine.kubelet.lifecycle" in modules
    assert [name for name in modules if name.startswith(NOT_FOR_WORKERS)] == []


def test_a_controllers_survey_imports_neither_the_masters_code_nor_requests(minion):
    modules = minion.load("k8s_controller.run").modules
    assert [name for name in modules if name.startswith(("k8s_core.master", "requests"))] == []
