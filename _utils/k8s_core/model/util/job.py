"""This module defines the Salt job that has called the core. Entry points pass it down, as an argument or in a component."""

from collections.abc import Callable, Mapping, MutableMapping
from dataclasses import dataclass
from typing import Any, TypeVar, cast

T = TypeVar("T")


@dataclass(frozen=True, repr=False, eq=False)
class Job:
    """Holds Salt's loader globals for one call. The pillar has secrets, so a job is never printed, returned or stored."""

    opts: MutableMapping[str, Any]
    pillar: MutableMapping[str, Any]
    grains: Mapping[str, Any]
    context: MutableMapping[str, Any]
    functions: Mapping[str, Callable[..., Any]]  # Salt's execution functions
    is_function: bool = False  # an execution function has called, which uses the deployed configuration; states use the pillar

    @property
    def minion(self) -> str:
        return str(self.opts["id"])

    @property
    def test(self) -> bool:
        return bool(self.opts.get("test"))

    @property
    def forbids_changes(self) -> bool:
        """Tell whether Salt is in test mode, which ``test: True`` in the grains or the pillar also turns on."""
        return self.test or self.functions["config.get"]("test", omit_opts=True) is True

    @property
    def has_master(self) -> bool:
        return self.opts.get("file_client") == "remote"

    def __deepcopy__(self, _: object) -> "Job":
        return self  # a copy of a component belongs to the same job

    def bind(self, value: T) -> T:
        """Return a copy of a component or download, or of a collection of them, in which each has this ``job``."""
        if isinstance(value, list):
            return cast(T, [self.bind(entry) for entry in value])
        if not isinstance(value, Mapping):
            return value
        is_single = "home" in value or "directory" in value
        return cast(T, {**value, "job": self} if is_single else {key: self.bind(entry) for key, entry in value.items()})
