"""What the execution modules offer to the master, as Salt loads them."""

import collections.abc
import inspect
import types
import typing

import pytest
from salt.exceptions import CommandExecutionError

from k8s_core.master.minions import remote
from tests.support import calls

MODULES = [value.name for value in vars(remote).values() if isinstance(value, remote._Module)]
SCALARS = (str, int, float, bool, None, types.NoneType, object, typing.Any, ...)
CONTAINERS = (list, dict, tuple, types.UnionType, typing.Union)
CONTAINERS += tuple(getattr(collections.abc, name) for name in ("Collection", "Iterable", "Mapping", "Sequence"))


def changed_by_salt(hint):
    """Yield the types in an annotation that would not arrive as they were sent."""
    if typing.is_typeddict(hint) or typing.get_origin(hint) in CONTAINERS:
        for part in typing.get_args(hint) or typing.get_type_hints(hint).values():
            yield from changed_by_salt(part)
    elif hint not in SCALARS and typing.get_origin(hint) is not typing.Literal:
        yield hint


@pytest.mark.parametrize("module", MODULES)
def test_arguments_and_results_are_plain_data(node, module):
    names = node.modules[f"{module}.run"].func.__globals__
    offered = {name: value for name, value in names.items() if type(value).__name__ == "Offered"}
    changed = {
        (name, kind.__name__)
        for name, own in offered.items()
        for hint in [*inspect.get_annotations(inspect.unwrap(own.function)).values()][1 if own.first else 0 :]
        for kind in changed_by_salt(hint)
    }
    assert offered
    # The master restores each finding with ``Finding.load``, and a download gets its job only on the node.
    assert changed <= {("diagnose", "Finding"), ("survey", "Job"), ("fetch", "Job")}


@pytest.mark.parametrize("name", ["uninstall", "run", "files", "none"])
def test_only_offered_functions_can_be_called(node, name):
    with pytest.raises(CommandExecutionError, match="not available"):
        calls.run(node.modules, f"k8s_node.{name}")


def test_malformed_result_of_a_worker_is_its_failure():
    replies = remote.Replies(["good", "bad", "failed", "silent"], {"good": ["a"], "bad": [1]}, {"failed": "why"})
    checked = replies.checked(list[str])
    assert (checked.results, [*checked.errors]) == ({"good": ["a"]}, ["bad", "failed", "silent"])
