"""
This is the master's end of its calls: ``remote.api.cordon(names)`` is a ``Call``, which ``Transport.ask`` sends.

mypy takes arguments and results from the execution modules themselves. At run time the master needs only the names, so it imports
none of a machine's code.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Generic, TypeVar

from k8s_core.errors import FormulaError
from k8s_core.model.nodes.node_reports import has_type
from k8s_core.model.runs.call import Call
from k8s_core.model.util import messages
from k8s_core.system.run import last_line

__all__ = ["NO_RESPONSE", "Replies", "adoption", "api", "backup", "controller", "node", "operation"]
NO_RESPONSE = "the minion did not respond"
NO_FUNCTION = "is not available"  # Salt says only in these words that a minion lacks a function
Value = TypeVar("Value")


@dataclass(frozen=True)
class _Module:
    name: str

    def __getattr__(self, function: str) -> Callable[..., Call[object]]:
        return lambda *args, **kwargs: Call(self.name, function, args, kwargs)


if TYPE_CHECKING:
    from _modules import k8s_adoption as adoption
    from _modules import k8s_api as api
    from _modules import k8s_backup as backup
    from _modules import k8s_controller as controller
    from _modules import k8s_node as node
    from _modules import k8s_operation as operation
else:
    adoption, api, backup = _Module("k8s_adoption"), _Module("k8s_api"), _Module("k8s_backup")
    controller, node, operation = _Module("k8s_controller"), _Module("k8s_node"), _Module("k8s_operation")


@dataclass(frozen=True)
class Replies(Generic[Value]):
    """Holds what has become of a call. A minion with neither a result nor a failure has not responded."""

    asked: Sequence[str]
    results: dict[str, Value]
    failures: dict[str, str]  # whole messages

    @property
    def errors(self) -> dict[str, str]:
        """Return one line for each minion that has no result."""
        return {name: last_line(self.failures.get(name, NO_RESPONSE)) for name in self.asked if name not in self.results}

    @property
    def responses(self) -> dict[str, Value | str]:
        """Return the result or the failure of each minion that has responded."""
        both: dict[str, Value | str] = {**self.results, **self.failures}
        return {name: both[name] for name in self.asked if name in both}

    @property
    def unsynced(self) -> list[str]:
        """Return the minions that lack the function, as after an update of the formula."""
        return [name for name, failure in self.failures.items() if failure.rstrip().endswith(f"' {NO_FUNCTION}.")]

    def required(self) -> dict[str, Value]:
        """Return the results. Raises FormulaError unless each minion has one."""
        if errors := self.errors:
            raise FormulaError("\n".join(messages.grouped({name: [error] for name, error in errors.items()})))
        return self.results

    def renamed(self, minions: Mapping[str, str]) -> "Replies[Value]":
        """Return the replies under other names. ``minions`` has the minion for each name."""
        results = {name: self.results[minion] for name, minion in minions.items() if minion in self.results}
        failures = {name: self.failures[minion] for name, minion in minions.items() if minion in self.failures}
        return Replies([*minions], results, failures)

    def checked(self, kind: type[Value]) -> "Replies[Value]":
        """Count a result of another type as a failure. A worker is not trusted, and must not be able to fail a run."""
        results = {name: result for name, result in self.results.items() if has_type(result, kind)}
        malformed = dict.fromkeys(self.results.keys() - results.keys(), "its response is malformed")
        return Replies(self.asked, results, self.failures | malformed)
