"""
This module defines the pins that the master records at a program's first use, and decides them from the machines' reports.

A recorded pin only ever refuses a file. It replaces neither the publisher's checksum nor TLS, as a pin in the pillar does. So a
false report can hold up a program, but cannot make any machine accept one.
"""

import json
import re
from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple, TypedDict

from k8s_core.errors import suppress
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.types import Download, RecordedPin
from k8s_core.model.util import grouping, messages

# The file is in pki:directory. Each controller has a copy in its host directory, which gives it this key of its pillar.
SHARE, FILE = "kubernetes_controller_recorded", "pins.json"
SHA256 = re.compile(r"[0-9a-f]{64}")
MAX_NAMES = 3  # of machines in a message
Pins = dict[str, RecordedPin]  # by ``Download.program``


class FetchedFile(TypedDict):
    """Describes what a machine has of one download."""

    program: str
    sha256: str  # of the file that it has fetched; "" if it has none that is intact
    key: str  # of a pin in the pillar
    is_declared: bool  # the pillar has that pin


class Witness(NamedTuple):
    """Holds one machine's report on one download."""

    machine: str
    is_controller: bool
    file: FetchedFile


def installed(download: Download, sha256: str) -> FetchedFile:
    """Return the report of a machine that has this file. Anything but a SHA-256 counts as no file."""
    return FetchedFile(
        program=download["program"],
        sha256=sha256 if SHA256.fullmatch(sha256) else "",
        key=download["checksum_key"],
        is_declared=bool(download["checksum"]),
    )


def parse(text: str) -> Pins | None:
    """Return the pins in the text of their file; None if it is damaged."""
    with suppress(ValueError):
        document = json.loads(text or "{}")
        if isinstance(document, dict) and all(map(_is_pin, document.values())):
            return document
    return None


def dump(pins: Pins) -> str:
    return json.dumps(pins, indent=1, sort_keys=True) + "\n"


def of_pillar(pillar: Mapping[str, Any]) -> Pins:
    """Return the pins that the master has handed to a controller."""
    text = value_at(pillar, SHARE, FILE)
    return (parse(text) or {}) if isinstance(text, str) else {}


def held(download: Download, pins: Pins) -> Download:
    """Return the download with its recorded pin, unless the pillar has one."""
    return {**download, "recorded": None if download["checksum"] else pins.get(download["program"])}


def agreed(pins: Pins, witnesses: Iterable[Witness], now: str, follows_pillar: bool = False) -> Pins:
    """
    Return the pins that are to be added or replaced.

    A program without a pin gets the checksum that its machines agree on. With ``follows_pillar``, a file that the pillar pins
    takes the place of the recorded one, so that it stays valid when its entry leaves the pillar.
    """
    counted = [
        witness
        for witness in witnesses
        if witness.file["sha256"] and (follows_pillar if witness.file["is_declared"] else witness.file["program"] not in pins)
    ]
    result: Pins = {}
    for program, own in grouping.by_key((witness.file["program"], witness) for witness in counted).items():
        if (winners := _winners(own)) and (sha256 := winners[0].file["sha256"]) != value_at(pins, program, "sha256"):
            result[program] = RecordedPin(sha256=sha256, by=_names(winners), at=now)
    return result


def errors(pins: Pins, witnesses: Collection[Witness]) -> dict[str, list[str]]:
    """Return by machine why it may not run its files: they differ from their pins, or have none because the machines differ."""
    judged = [witness for witness in witnesses if witness.file["sha256"] and not witness.file["is_declared"]]
    pins, result = pins | agreed(pins, judged, ""), dict[str, list[str]]()
    for program, own in grouping.by_key((witness.file["program"], witness) for witness in judged).items():
        pin, dispute = pins.get(program), _dispute(own)
        for machine, _, file in own:
            if not pin or pin["sha256"] != file["sha256"]:
                result.setdefault(machine, []).append(mismatch(program, file["sha256"], pin, file["key"]) if pin else dispute)
    return result


def mismatch(program: str, sha256: str, pin: RecordedPin, key: str) -> str:
    """Return the error for a file that differs from its recorded pin."""
    when = f" at {pin['at']}" if pin["at"] else ""
    return (
        f"{program} has sha256 {sha256}, but was pinned to {pin['sha256']} at its first use, on {pin['by']}{when}. Do not trust "
        f"this file, and check the mirror. If it was republished or you have built it, put its checksum into {key}: a pin in "
        "the pillar wins (docs/air-gap.md)."
    )


def _dispute(witnesses: list[Witness]) -> str:
    """Return the error for a program whose machines have got different files."""
    file, groups = witnesses[0].file, _by_checksum(witnesses)
    listed = messages.some([f"{sha256} on {_names(group)}" for sha256, group in groups.items()], MAX_NAMES)
    return (
        f"{file['program']} is not the same file on all machines, so it was not pinned: sha256 {listed}. Check the mirror, and "
        f"put the right checksum into {file['key']}: a pin in the pillar wins (docs/air-gap.md)."
    )


def _winners(witnesses: list[Witness]) -> list[Witness]:
    """
    Return the witnesses whose file is pinned; none if there is no agreement.

    If any controller has the program, only controllers count, and all must agree. Among workers a majority decides, so that one
    of them cannot hold up the others.
    """
    if controllers := [witness for witness in witnesses if witness.is_controller]:
        return controllers if len(_by_checksum(controllers)) == 1 else []
    return next((group for group in _by_checksum(witnesses).values() if 2 * len(group) > len(witnesses)), [])


def _by_checksum(witnesses: list[Witness]) -> dict[str, list[Witness]]:
    return grouping.by_key((witness.file["sha256"], witness) for witness in witnesses)


def _names(witnesses: list[Witness]) -> str:
    return messages.some([witness.machine for witness in witnesses], MAX_NAMES)


def _is_pin(value: object) -> bool:
    is_whole = isinstance(value, dict) and all(isinstance(value.get(field), str) for field in RecordedPin.__annotations__)
    return is_whole and bool(SHA256.fullmatch(str(value_at(value, "sha256"))))
