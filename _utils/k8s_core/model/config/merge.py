"""Lay the pillar over ``defaults.yaml``, and find in the same walk what ``schema.TABLE`` does not allow."""

import copy
from typing import Any, cast

from k8s_core.model import messages
from k8s_core.model.config import consistency
from k8s_core.model.config.kinds import Number, Table, outline
from k8s_core.model.config.schema import PILLAR, TABLE
from k8s_core.model.config.sections import Declared

TYPES = {dict: "a dictionary", bool: "true or false", int: "a whole number", float: "a number", str: "a string", list: "a list"}


def over(defaults: dict[str, Any], pillar: dict[str, Any]) -> tuple[Declared, list[str]]:
    """
    Return ``pillar`` over ``defaults``, and a sentence for each fault of it, which names its key.

    defaults
        The content of ``defaults.yaml``. It stays as it is.
    pillar
        The pillar key ``kubernetes_controller``.
    """
    cfg = copy.deepcopy({key: value for key, value in defaults.items() if key != "version"})
    walk = Walk()
    walk.closed(cfg, pillar, TABLE, PILLAR)
    merged = cast(Declared, cfg)
    return merged, walk.faults + (consistency.of_keys(merged) if walk.understood else [])


class Walk:
    """
    One walk over the pillar.

    ``faults`` has a sentence for each fault so far; ``understood`` says whether at least all keys are known, with the right type.
    """

    def __init__(self) -> None:
        self.faults: list[str] = []
        self.understood = True

    def closed(self, cfg: dict[str, Any], given: Any, rows: Any, here: str) -> None:
        """Lay ``given`` over ``cfg``, where only keys can be that have a default; ``rows`` is this part of the table."""
        if not self._is(dict, given, here):
            return
        for key, value in ((str(key), value) for key, value in given.items()):
            row, place = rows.get(key), f"{here}:{key}"
            if isinstance(row, Table):
                self.open(cfg.setdefault(key, {}), value, row, place)
            elif key not in cfg:
                self._not_understood(f"{place}: no such key{messages.nearest(key, {**cfg, **rows})}.")
            elif isinstance(cfg[key], dict):
                self.closed(cfg[key], value, row or {}, place)
            elif self._is(float if isinstance(row, Number) and row.fraction else type(cfg[key]), value, place):
                cfg[key] = value
                self.faults += row(value, place) if row else []

    def open(self, table: dict[str, Any], given: Any, kind: Table, here: str) -> None:
        """Lay ``given`` over an open dictionary, and look at each entry as it is then."""
        if not self._is(dict, given, here):
            return
        for name, value in ((str(name), value) for name, value in given.items()):
            place = f"{here}:{name}"
            if value is None:
                table.pop(name, None)
                if kind.keeps_null:
                    table[name] = None
                continue
            table[name] = _laid(table.get(name), value)
            name_errors = kind.name(name, place) if kind.name else []
            self.faults += name_errors or (kind.entry(table[name], place) if kind.entry else [])

    def _is(self, wanted: type, value: Any, here: str) -> bool:
        """Tell whether a value has the type of its default; if not, note a fault."""
        right = (int, float) if wanted is float else wanted
        if isinstance(value, right) and (wanted is bool or not isinstance(value, bool)):
            return True
        hint = ". Quote it" if wanted is str and isinstance(value, (int, float)) else ""
        self._not_understood(f"{here}: expected {TYPES[wanted]}, found {outline(value)}{hint}.")
        return False

    def _not_understood(self, fault: str) -> None:
        self.faults.append(fault)
        self.understood = False


def _laid(default: Any, given: Any) -> Any:
    """Return ``given`` over ``default``: dictionaries merge, null removes, all else replaces."""
    if not isinstance(given, dict):
        return copy.deepcopy(given)
    merged = dict(default) if isinstance(default, dict) else {}
    for key, value in ((str(key), value) for key, value in given.items()):
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = _laid(merged.get(key), value)
    return merged
