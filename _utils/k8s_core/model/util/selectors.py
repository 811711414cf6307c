"""This module writes Kubernetes' label selectors as a request takes them."""

from collections.abc import Mapping
from typing import Any

OPERATORS = {"In": "{} in ({})", "NotIn": "{} notin ({})", "Exists": "{}", "DoesNotExist": "!{}"}


def text(selector: Mapping[str, Any]) -> str:
    terms = [f"{key}={value}" for key, value in selector.get("matchLabels", {}).items()]
    for term in selector.get("matchExpressions", ()):
        terms.append(OPERATORS[term["operator"]].format(term["key"], ",".join(term.get("values", ()))))
    return ",".join(terms)
