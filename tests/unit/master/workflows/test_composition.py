"""What the lists of phases must keep, whichever way they are composed."""

import pytest

from k8s_core.master.actions import phases as nodes
from k8s_core.master.addons import dns, manifests
from k8s_core.master.engine.step import When
from k8s_core.master.workflows.catalog import WORKFLOWS
from k8s_core.model.runs.request import Workflow

# Each phase, and the earlier one whose kept value it needs.
NEEDS = {
    "early DNS": (dns.update_early, dns.check),
    "DNS": (dns.update, dns.check),
    "manifests": (manifests.apply, manifests.check),
    "nodes": (nodes.plan, nodes.list_at_end),
    "former controllers": (nodes.remove_from_former_controllers, nodes.list_at_end),
}


def flat(phases):
    return [own for entry in phases for own in (entry, *(flat(entry.phases) if isinstance(entry, When) else ()))]


@pytest.mark.parametrize(("phase", "needed"), NEEDS.values(), ids=NEEDS)
def test_phase_runs_only_in_a_deploy_and_after_the_one_that_it_needs(phase, needed):
    deploy = WORKFLOWS[Workflow.DEPLOY].phases
    assert [workflow for workflow, entry in WORKFLOWS.items() if phase in flat(entry.phases)] == [Workflow.DEPLOY]
    assert phase not in flat(deploy[: deploy.index(needed)])
