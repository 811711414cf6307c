"""Maintains the recorded pins on the master: pins.json in the PKI directory, and each controller's copy of it."""

import os
from collections.abc import Collection

from k8s_core.model.config.derive import pins
from k8s_core.model.config.derive.pins import FILE, SHARE, Pins
from k8s_core.system import files
from k8s_core.system.pki import tree


def path(directory: str) -> str:
    return os.path.join(directory, FILE)


def read(directory: str) -> Pins:
    """Return the recorded pins. A damaged file has none, so that it holds up no renewal; a deploy refuses it."""
    return pins.parse(files.text(path(directory))) or {}


def is_damaged(directory: str) -> bool:
    return pins.parse(files.text(path(directory))) is None


def is_stored(relative: str) -> bool:
    """Tell whether a path below ``pki:directory`` is the record or a copy of it."""
    return relative == FILE or relative.endswith(f"/{SHARE}/{FILE}")


def add(directory: str, new: Pins) -> list[str]:
    """Record pins, also in the copies that controllers have. Returns the minions whose pillar has changed."""
    files.write(path(directory), pins.dump(read(directory) | new))
    return hand_out(directory, tree.holders(directory, f"{SHARE}/{FILE}"))


def hand_out(directory: str, controllers: Collection[str]) -> list[str]:
    """Give the pins to these controllers, and take them from all others. Returns the minions whose pillar has changed."""
    former = [minion for minion in tree.holders(directory, f"{SHARE}/{FILE}") if minion not in controllers]
    for minion in former:
        share = os.path.dirname(copy := _copy(directory, minion))
        files.remove(copy)
        files.remove_empty(share, os.path.dirname(share))
    recorded, known = read(directory), tree.machines(directory)
    text = pins.dump(recorded)
    outdated = [minion for minion in controllers if recorded and minion in known and files.text(_copy(directory, minion)) != text]
    for minion in outdated:
        files.create(_copy(directory, minion), text)
    return [*former, *outdated]


def _copy(directory: str, minion: str) -> str:
    return os.path.join(directory, tree.HOSTS, minion, SHARE, FILE)
