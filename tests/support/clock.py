"""A clock for tests of code that waits."""

from types import ModuleType

import pytest

from k8s_core.system import waiting


class Clock:
    """This stands in for the module ``time``. It moves only when the code sleeps, or when a test sets ``now``."""

    def __init__(self) -> None:
        self.now, self.pauses = 1000.0, list[float]()

    def install(self, monkeypatch: pytest.MonkeyPatch, *modules: ModuleType) -> "Clock":
        """Let all waits use this clock, and also the ``modules`` that read the time themselves."""
        for module in (waiting, *modules):
            monkeypatch.setattr(module, "time", self)
        return self

    @property
    def slept_s(self) -> float:
        return sum(self.pauses)

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds
        self.pauses.append(seconds)
