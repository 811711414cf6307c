"""
Version skew rules. Aliases that keep callers of release 0.1.0 working.
"""

from collections.abc import Collection
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model import messages, skew


def version_refusals(
    declared: dict[str, str], live: dict[str, str | None], others: dict[str, str | None], ignore: Collection[str] = ()
) -> list[str]:
    """
    Return why the releases ``declared`` may not follow those that are ``live`` (both by component), given the API servers of the
    ``others`` (by minion). ``ignore`` may list skew and downgrade.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_skew.version_refusals '{"kube-apiserver": "1.37.2"}' '{"kube-apiserver": "1.35.4"}' '{}'
    """
    return skew.version_refusals(declared, live, others, ignore)


def override(name: str | dict[str, Any]) -> str:
    """
    Return the hint on how to override the check ``name`` for one run.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_skew.override skew
    """
    return messages.override(name)
