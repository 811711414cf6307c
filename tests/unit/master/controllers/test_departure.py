"""Which controllers a pillar leaves out."""

import pytest

from k8s_core.master.controllers import departure
from k8s_core.model.controllers.status import ClusterStatus

NODES = {"a": "10.0.0.1", "b": "10.0.0.2"}
MARK = {"state": "founded", "nodes": NODES, "members": {"a": "1", "b": "2"}}
ALONE = {"a": "10.0.0.1"}


@pytest.mark.parametrize(
    ("declared", "mark", "empty", "members", "expected"),
    [
        pytest.param(NODES, MARK, [], [], [], id="none"),
        pytest.param(ALONE, MARK, [], [], ["b"], id="a missing line"),
        pytest.param({**ALONE, "b": "10.0.0.9"}, MARK, [], [], [], id="new address"),
        pytest.param({**ALONE, "c": "10.0.0.2"}, MARK, [], [], [], id="new minion ID"),
        pytest.param({**ALONE, "c": "10.0.0.2"}, MARK, ["c"], [], ["b"], id="new machine at the address"),
        pytest.param({"a": "10.0.0.2"}, MARK, [], [], ["b"], id="another has moved to the address"),
        pytest.param(NODES, {**MARK, "coming": {"c": "10.0.0.3"}}, [], [], ["c"], id="half added"),
        pytest.param(NODES, {**MARK, "coming": {"c": "10.0.0.2"}}, [], [], [], id="half renamed"),
        pytest.param(ALONE, {**MARK, "members": {}}, [], [], [], id="left out of a restore"),
        pytest.param(ALONE, {**MARK, "members": {}}, [], ["b"], ["b"], id="left out after a restore"),
        pytest.param(ALONE, {"state": "founding", "controllers": ["a", "b"]}, ["a"], [], [], id="no cluster yet"),
    ],
)
def test_omitted(declared, mark, empty, members, expected):
    member = {"changes": [{"minion": name} for name in members]}
    statuses = {name: {"live": {} if name in empty else {"etcd": "3.7.3"}, "member": member} for name in declared}
    assert departure.omitted(declared, ClusterStatus(statuses, state=mark)) == expected
