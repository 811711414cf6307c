"""This module defines the three results that a check of a node can have."""

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True)
class Passed:
    """Says that a check has run, and has found nothing wrong."""


@dataclass(frozen=True)
class Failed:
    """Says that a check has run, and what it has found."""

    reason: str


@dataclass(frozen=True)
class NotChecked:
    """Says why a check could not run, or why its result tells nothing about the node. That is no pass."""

    reason: str


CheckResult = Passed | Failed | NotChecked
Results = dict[str, CheckResult]  # by the name of a check. One that nobody has asked for is missing


def passed(results: Mapping[str, CheckResult]) -> list[str]:
    """Return the names of the checks that have passed."""
    return [name for name, result in results.items() if isinstance(result, Passed)]


def failed(results: Mapping[str, CheckResult]) -> dict[str, str]:
    """Return the reasons of the checks that have failed."""
    return {name: result.reason for name, result in results.items() if isinstance(result, Failed)}


def not_checked(results: Mapping[str, CheckResult]) -> dict[str, str]:
    """Return the reasons of the checks that could not be made."""
    return {name: result.reason for name, result in results.items() if isinstance(result, NotChecked)}
