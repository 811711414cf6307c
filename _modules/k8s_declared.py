"""Deprecated. This module merges the pillar over the defaults. Its functions keep callers of release 0.1.0 working."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.compat import functions
from k8s_core.model.config.sections import Declared
from k8s_core.model.util import messages


def over(defaults: dict[str, Any], pillar: dict[str, Any], node: dict[str, Any] | None = None) -> tuple[Declared, list[str]]:
    """Deprecated. Return ``pillar`` merged over ``defaults``, and a list of errors. ``node`` is as for ``k8s_config.resolve``."""
    return functions.merged_pillar(defaults, pillar, node)


def nearest(word: str, known: list[str]) -> str:
    """Deprecated. Return a hint at the name in ``known`` that is nearest to ``word``."""
    return messages.nearest(word, known)
