"""This module defines the three results that a check of a node can have."""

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
