"""Reads tests/scenarios.txt, the tests on nodes that CI runs, and deals them out to lanes."""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

PATH = Path(__file__).parents[1] / "scenarios.txt"
DEFAULT_SECONDS = 240
LINE = re.compile(r"(?P<id>.+?)(?:\s+#\s*(?:(?P<seconds>\d+) s\b)?.*)?")


@dataclass(frozen=True)
class Scenario:
    id: str
    seconds: int

    @property
    def file(self) -> str:
        return self.id.partition("::")[0]

    def matches(self, nodeid: str) -> bool:
        return nodeid == self.id or nodeid.startswith((f"{self.id}::", f"{self.id}["))


def parse(text: str) -> list[Scenario]:
    lines = [line.strip() for line in text.splitlines()]
    matches = [LINE.fullmatch(line) for line in lines if not line.startswith("#")]
    return [Scenario(match["id"], int(match["seconds"] or DEFAULT_SECONDS)) for match in matches if match]


def load() -> list[Scenario]:
    return parse(PATH.read_text(encoding="utf-8"))


def find(scenarios: Iterable[Scenario], nodeid: str) -> Scenario | None:
    return next((scenario for scenario in scenarios if scenario.matches(nodeid)), None)


def assign_lanes(scenarios: Iterable[Scenario], count: int, together: Collection[str] = ()) -> Mapping[str, int]:
    """
    Return the lane of each file: the longest file first, each to the lane with the least work. A file shares fixtures.

    The files of ``together`` all get the first lane, so that the cluster which they share is built only once.
    """
    seconds: Counter[str] = Counter()
    for scenario in scenarios:
        seconds[scenario.file] += scenario.seconds
    loads, lanes = [0] * count, {}
    for file in sorted(seconds, key=lambda file: (file not in together, -seconds[file])):
        lanes[file] = 0 if file in together else loads.index(min(loads))
        loads[lanes[file]] += seconds[file]
    return lanes
