"""Words that several messages share: the nearest known name, and how to override a check for one run."""

import difflib
import json
import re
import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any


def closest(word: object, known: Iterable[str]) -> str:
    """Return the known name that is most like a word; "" if none is like it."""
    return next(iter(difflib.get_close_matches(str(word)[:200], map(str, known), n=1, cutoff=0.5)), "")


def hint(word: str, known: Iterable[str]) -> str:
    """Return what ``nearest`` does, but "" if the word is like nothing that is known."""
    return f" (nearest: {name})" if (name := closest(word, known)) else ""


def nearest(word: str, known: Iterable[str]) -> str:
    """Return the nearest known name, or else all of them, to add to a sentence on an unknown one."""
    return hint(word, known) or f" (known: {', '.join(sorted(map(str, known)))})"


def some(names: Collection[str], at_most: int) -> str:
    """Return so many of some names at most, joined by commas, with the number of the others."""
    return ", ".join([*names][:at_most]) + (f" and {len(names) - at_most} more" if len(names) > at_most else "")


def by_nodes(texts: Mapping[str, Sequence[str]]) -> list[tuple[tuple[str, ...], str]]:
    """Return each text of some nodes once, with all that have it. If each names itself in it, the first node's text counts."""
    groups = []
    for node, own in texts.items():
        for text in own:
            parts = re.split(rf"(?<![\w.-]){re.escape(node)}(?![\w-])", text)
            nodes = tuple(other for other in texts if text in texts[other] or other.join(parts) in texts[other])
            groups += [(nodes, text)] * (node == nodes[0])
    return groups


def make_pki(masterless: bool) -> str:
    """Return the sentence that tells this node's operator how the declared certificates are made."""
    if masterless:
        return "Run `salt-call --local state.apply kubernetes_controller.certificates`."
    return "On the master, run `salt-run state.orchestrate kubernetes_controller.orchestrate.pki`."


def override(name: str | dict[str, Any]) -> str:
    """Return how to override a refusal once. ``name`` goes into ``rollout:ignore``, and a dictionary below ``rollout``."""
    return f"To override this for one run: {once({'ignore': [name]} if isinstance(name, str) else name)}."


def once(rollout: dict[str, Any]) -> str:
    """Return the argument that gives one run other values below ``rollout``."""
    return f"pillar={shlex.quote(json.dumps({'kubernetes_controller': {'rollout': rollout}}))}"
