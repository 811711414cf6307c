"""A printed override reaches no more nodes than its message says."""

from types import SimpleNamespace

from k8s_core.master.nodes import wording
from k8s_core.model.util import messages

RUN = SimpleNamespace(config={"rollout": {"ignore": []}})
NAMES = [f"w{number}" for number in range(wording.MAX_NAMES + 1)]


def advice(names):
    return messages.for_runner(wording.override(RUN, "node-gate", names))


def test_override_for_a_few_nodes_names_each():
    assert advice(NAMES[1:]) == f"To override this for one run: ignore={','.join(f'node-gate:{name}' for name in NAMES[1:])}."


def test_override_for_many_nodes_says_that_it_applies_to_all():
    assert advice(NAMES) == (
        "The following override applies to all nodes, not only to these 11. To limit it, write `node-gate:GLOB`. "
        "To override this for one run: ignore=node-gate."
    )
