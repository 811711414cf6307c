"""Deprecated. This module checks the version skew rules. Its functions keep callers of release 0.1.0 working."""

from collections.abc import Collection
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.checks import skew
from k8s_core.model.util import messages


def version_refusals(
    declared: dict[str, str], live: dict[str, str | None], others: dict[str, str | None], ignore: Collection[str] = ()
) -> list[str]:
    """
    Deprecated. Return why the releases ``declared`` may not follow those that are ``live`` (both by component), given the API
    servers of the ``others`` (by minion). ``ignore`` may list skew and downgrade.
    """
    return skew.version_refusals(declared, live, others, ignore)


def override(name: str | dict[str, Any]) -> str:
    """Deprecated. Return the hint on how to override the check ``name`` for one run."""
    return messages.override(name)
